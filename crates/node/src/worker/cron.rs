//! Background work between turns: expiry, defragmentation, compression and indexing.

mod expiry;

use self::expiry::Expiry;
use crate::memory::worker::defrag::Defragmenter;
use crate::wire::query::Query;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::then::AfterQuery;
use crate::worker::notify::Notifications;
use crate::worker::queues::Queues;
use stdx::Mono;

/// How often the cursors of searches are looked at, and the handovers that wait for indexes.
const LOOK_PERIOD: std::time::Duration = std::time::Duration::from_millis(20);

/// The state and timers of background work.
#[derive(Default)]
pub(crate) struct Cron {
    expiry: Expiry,
    defragmenter: Defragmenter,
    /// When compression is due, and whether that is worth waking an idle worker.
    compress_at: Mono,
    is_compressing: bool,
    /// When a search index has work.
    index_at: Option<Mono>,
    look_at: Mono,
}

impl Cron {
    /// When `tick` has work.
    pub(crate) fn next_tick(&self, env: &Env) -> Mono {
        let next = if self.expiry.is_under_way() { env.now } else { self.defragmenter.next_tick(env.now) };
        let next = if self.is_compressing { next.min(self.compress_at) } else { next };
        self.index_at.map_or(next, |at| next.min(at))
    }

    /// Whether values are being compressed or indexed.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_compressing || self.index_at.is_some()
    }

    /// Does a short step of each kind of work that is due.
    pub(crate) fn tick(&mut self, env: &Env, queues: &mut Queues, notify: &mut Notifications) {
        if self.expiry.is_under_way() {
            self.expire_slice(env, queues, notify);
        }
        self.defragmenter.tick(env);
        if env.now >= self.compress_at {
            (self.compress_at, self.is_compressing) = env.memory.compression.work_in_background(env.now);
        }
        let indexes = &env.shared.indexes;
        if self.index_at.map_or_else(|| indexes.take_news(), |at| env.now >= at) {
            self.index_at = indexes.work_in_background(env.now);
        }
        if env.index == 0 && env.now >= self.look_at && !env.routing.map.stores().indexes().is_empty() {
            self.look_at = env.now + LOOK_PERIOD;
            indexes.sweep_cursors(env.now);
            let asked = indexes.handovers.due(env.now).into_iter();
            queues.fan_outs.extend(
                asked.map(|node| {
                    FanOut::of_query(env, [node], Query::Indexed, AfterQuery::Deliver(Vec::new()))
                }),
            );
        }
    }
}
