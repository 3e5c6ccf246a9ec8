//! How long requests wait for a transaction before they take it to be held up, by a long script or a fault.

use crate::transaction::worker::group::{Attempt, Effort};
use crate::worker::env::Env;
use std::time::Duration;

const SHARED_MIN: Duration = Duration::from_millis(100);
/// More than a transaction takes that meets only contention.
const SHARED_ROUND_TRIPS: u32 = 16;

/// How long the step of one client waits at a participant.
pub(super) fn of_one_client(env: &Env) -> Duration {
    env.node.config.forward_timeout * 3 / 4
}

/// How long the requests of several clients wait together, for one holder of a lock or for one of their scripts.
/// It grows with distance and load: taking them apart then would only add to both.
pub(super) fn shared(env: &Env) -> Duration {
    (env.node.round_trip() * SHARED_ROUND_TRIPS).min(of_one_client(env)).max(SHARED_MIN)
}

/// Whether the scripts of an attempt have taken long `since` some point, by their own doing and not by waiting.
pub(super) fn is_long(env: &Env, attempt: &Attempt, since: Effort) -> bool {
    let has_many_rounds = attempt.rounds.awaited - since.awaited_rounds > SHARED_ROUND_TRIPS;
    !attempt.script_time.is_zero()
        && env.now.since(attempt.began_at) > shared(env)
        && (has_many_rounds || attempt.script_time.saturating_sub(since.script_time) > shared(env) / 2)
}
