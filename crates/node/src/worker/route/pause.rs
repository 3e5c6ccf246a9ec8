//! Asks the other nodes for a `CLIENT PAUSE` or UNPAUSE that this one may have missed
//! ([`crate::shared::clients::pause`]). The first worker does so for the whole node.

use crate::wire::query::Query;
use crate::worker::Worker;
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::queries::partners;
use crate::worker::fan_out::then::AfterQuery;
use cluster::FeatureLevel;
use commands::other_nodes::Answers;
use std::time::Duration;
use stdx::Mono;

/// Time between two rounds, in which the other nodes get the map that has this one alive.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// When to ask.
#[derive(Default)]
pub(crate) struct PauseRounds {
    is_open: bool,
    due_at: Option<Mono>,
    /// When this node last had reason to think that it had missed something.
    missed_at: Mono,
    /// The end of the lease, as last seen.
    lease_until: Mono,
}

/// Begins a round if one is due.
pub(crate) fn ask_for_pause(worker: &mut Worker) {
    let env = &worker.env;
    let rounds = &mut worker.pause_rounds;
    if env.index != 0 || rounds.is_open {
        return;
    }
    let unknown_since = env.node.is_paused().then(|| env.shared.clients.pauses.lock().unknown_since());
    let is_unknown = match unknown_since.flatten() {
        // The map that names the nodes to ask is about to come.
        Some(returned) if env.routing.version().0 < returned.map_version => return,
        returned => returned.is_some(),
    };
    // A node without a lease may have been declared failed, even if no map that it gets says so.
    let lease_until = env.shared.lease().until();
    let had_lapsed = std::mem::replace(&mut rounds.lease_until, lease_until) <= env.now;
    if is_unknown || (had_lapsed && lease_until > env.now) {
        (rounds.missed_at, rounds.due_at) = (env.now, Some(env.now));
    }
    let is_due = rounds.due_at.take_if(|at| *at <= env.now).is_some();
    let can_ask = env.routing.has_partners() && env.routing.map.feature_level() >= FeatureLevel::V0_2;
    if is_due && (can_ask || is_unknown) {
        rounds.is_open = true;
        let after = AfterQuery::Pause { requested_at: env.now };
        worker.queues.fan_outs.push(FanOut::of_query(env, partners(env), Query::Pause, after));
    }
}

pub(crate) fn end_pause_round(worker: &mut Worker, requested_at: Mono, answers: &Answers) {
    let shared = &worker.env.shared;
    let rounds = &mut worker.pause_rounds;
    rounds.is_open = false;
    // A node whose map is behind sends its clients' commands to all but this one for a moment longer.
    if !answers.silent.is_empty() || requested_at < rounds.missed_at + REPEAT_AFTER {
        rounds.due_at = Some(worker.env.now + REPEAT_AFTER);
    }
    // A node that reaches no other lets its commands go on to their errors.
    let unknown_since = shared.clients.pauses.lock().unknown_since();
    let is_overdue =
        unknown_since.is_some_and(|it| worker.env.now >= it.at + shared.node.config.forward_timeout);
    let is_answered = !answers.replies.is_empty() || answers.silent.is_empty();
    let reports = answers.replies.iter().map(|(_, report)| report);
    shared.clients.take_pause_reports(
        reports,
        requested_at,
        is_answered || is_overdue || shared.node.serving.is_cut_off(),
    );
}
