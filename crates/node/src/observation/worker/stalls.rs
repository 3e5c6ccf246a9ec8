//! Notices when the worker itself has stood still, so that its peers are not blamed for that time.

use crate::worker::env::Env;
use std::ops::Range;
use std::time::Duration;
use stdx::Mono;

/// A tick that is later than this ends a stall.
const DELAY_MAX: Duration = Duration::from_millis(30);

/// The gaps between a worker's ticks.
#[derive(Default)]
pub(crate) struct Stalls {
    /// The last tick, and the longest planned wait for the next; `None` without peers.
    ticked: Option<(Mono, Duration)>,
    last: Range<Mono>,
}

impl Stalls {
    pub(super) fn tick(&mut self, env: &Env, period: Option<Duration>) {
        if let Some(stall) = self.ending_at(env.now) {
            env.shared.telemetry.delays.lock().add_stall(stall.start, env.now);
            self.last = stall;
        }
        self.ticked = period.map(|period| (env.now, period));
    }

    /// The nanoseconds from `since` to `now` that belong to the latest stall.
    #[cold]
    pub(crate) fn within(&self, since: Mono, now: Mono) -> u64 {
        // After a stall, input is handled before the overdue tick.
        let stall = self.ending_at(now).unwrap_or_else(|| self.last.clone());
        stall.end.min(now).0.saturating_sub(stall.start.max(since).0)
    }

    fn ending_at(&self, now: Mono) -> Option<Range<Mono>> {
        self.ticked.filter(|(at, period)| now.since(*at) > *period + DELAY_MAX).map(|(at, _)| at..now)
    }
}
