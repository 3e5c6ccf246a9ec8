//! A worker's upkeep of the completion records in this node's partitions.

use crate::base::completion::REPLY_BYTES_MAX;
use crate::base::{Completion, IN_DOUBT, RequestId, TRY_AGAIN};
use crate::partition::completions::Retention;
use crate::shared::senders::AllOpen;
use crate::wire::Route;
use crate::worker::env::Env;

/// Records of a sender that has fallen silent are kept for so many request timeouts.
const TIMEOUTS_KEPT: u64 = 4;
/// The most that one partition keeps. Under `maxmemory` it is no more than may be in transit, or one long reply.
const BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Records the reply of a request that has changed nothing, in case a later write of its client overtakes it.
pub(crate) fn record_read(env: &Env, id: RequestId, routes: &[Route], reply: &[u8]) {
    // A blocked client, whose attempt has found nothing, sends no later write.
    if reply.is_empty() || reply == IN_DOUBT {
        return;
    }
    let is_kept = reply != TRY_AGAIN && reply.len() * routes.len() <= REPLY_BYTES_MAX;
    for route in routes {
        let Some(mut state) = env.partition_locks.get(route.partition).map(|it| it.state.lock()) else {
            continue;
        };
        if state.check_primary(route.primary_epoch).is_ok() {
            state.completions.add(Completion::of_read(id, is_kept.then_some(reply)));
        }
    }
}

/// Drops the records that are no longer needed, in the partitions that fall to one worker.
pub(crate) fn sweep_completions(env: &Env, worker: usize, open: &AllOpen, passed_seconds: u16) {
    let config = &env.node.config;
    let retention = Retention {
        passed_seconds,
        seconds_max: u16::try_from(config.forward_timeout.as_secs().max(1) * TIMEOUTS_KEPT)
            .unwrap_or(u16::MAX - 1),
        bytes_max: env.memory.usage.transit_ceiling().clamp(2 * REPLY_BYTES_MAX as u64, BYTES_MAX) as usize,
    };

    let is_done = |id: RequestId| {
        open.binary_search_by_key(&id.sender, |it| it.0).is_ok_and(|at| !open[at].1.has(id.sequence))
    };
    for handle in env.partition_locks.iter().skip(worker).step_by(config.workers) {
        if let Some(mut state) = handle.state.try_lock() {
            state.completions.sweep(env.now, retention, is_done);
        }
    }
}
