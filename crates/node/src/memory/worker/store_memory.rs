//! Enforcing the `MAXMEMORY` of stores: before commands that add data, and at the end of a turn.

use crate::memory::partition::data_meter::Pool;
use crate::memory::store_limits::{Verdict, grown_database};
use crate::memory::worker::LimitEnforcer;
use crate::memory::worker::maxmemory::{EVICTING_MAX, evict};
use crate::partition::Refusal;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOut;
use crate::worker::queues::Queues;
use commands::{Args, Command, Run};
use std::time::Duration;

impl LimitEnforcer {
    /// Evicts a batch from every store that is above its limit, and starts a round if one is needed.
    #[inline(never)]
    pub(crate) fn keep_store_limits(&mut self, env: &Env, queues: &mut Queues) {
        self.is_evicting_stores = false;
        for db in env.memory.store_limits.tight_stores().iter() {
            if env.memory.compression.compress_store(db, env.now) {
                self.is_evicting_stores = true;
            } else if let Verdict::Evict(bytes) = env.memory.store_limits.verdict(db) {
                let (_, count) = evict(env, queues, (Pool::Store(db), bytes), Duration::ZERO);
                self.is_evicting_stores |= count > 0 && env.memory.store_limits.verdict(db) != Verdict::Go;
            }
        }
        if env.routing.has_partners()
            && let Some(report) = env.memory.store_limits.begin_usage_round(&env.memory.compression, env.now)
        {
            queues.fan_outs.push(FanOut::of_usage(env, &report));
        }
    }
}

/// Makes room for a command of a client in `db`. Returns its error if the store is full; `Err` if it has
/// to wait for the other primaries' figures.
pub(crate) fn admit_to_store(
    env: &Env,
    queues: &mut Queues,
    command: &Command,
    args: Args<'_>,
    db: u8,
) -> Result<Option<String>, Refusal> {
    // A script is refused only when it comes to add data.
    let is_script = matches!(command.run, Run::Script(_));
    let Some(grown) = grown_database(command, args, db).or(is_script.then_some(db)) else {
        return Ok(None);
    };
    let mut is_shrinking = false;
    if env.memory.store_limits.is_tight(grown) {
        env.memory.usage.count_exactly();
        is_shrinking = env.memory.compression.compress_store(grown, env.now);
    }
    match env.memory.store_limits.verdict(grown) {
        Verdict::Go if !env.memory.store_limits.exceeds_store(grown, args.tail(1)) => return Ok(None),
        Verdict::Wait => return Err(Refusal::NotNow),
        Verdict::Evict(bytes) if !is_shrinking => {
            evict(env, queues, (Pool::Store(grown), bytes), EVICTING_MAX);
        }
        Verdict::Go | Verdict::Evict(_) | Verdict::Full => {}
    }
    Ok(env.memory.store_limits.refusal(command, args, db))
}
