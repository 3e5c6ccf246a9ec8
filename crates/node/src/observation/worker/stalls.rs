//! Notices when the worker itself has stood still, so that its peers are not blamed for that time.

use crate::worker::env::Env;
use std::ops::Range;
use std::time::Duration;
use stdx::Mono;

/// A longer gap between two ticks is a stall. A worker with peers ticks at least every 20 ms.
const GAP_MAX: Duration = Duration::from_millis(50);

/// The gaps between a worker's ticks.
#[derive(Default)]
pub(crate) struct Stalls {
    /// `None` without peers.
    ticked_at: Option<Mono>,
    last: Range<Mono>,
}

impl Stalls {
    pub(super) fn tick(&mut self, env: &Env, has_peers: bool) {
        if let Some(stall) = self.ending_at(env.now) {
            env.shared.telemetry.delays.lock().add_stall(stall.start, env.now);
            self.last = stall;
        }
        self.ticked_at = has_peers.then_some(env.now);
    }

    /// The nanoseconds from `since` to `now` that belong to the latest stall.
    #[cold]
    pub(crate) fn within(&self, since: Mono, now: Mono) -> u64 {
        // After a stall, input is handled before the overdue tick.
        let stall = self.ending_at(now).unwrap_or_else(|| self.last.clone());
        stall.end.min(now).0.saturating_sub(stall.start.max(since).0)
    }

    fn ending_at(&self, now: Mono) -> Option<Range<Mono>> {
        self.ticked_at.filter(|at| now.since(*at) > GAP_MAX).map(|at| at..now)
    }
}
