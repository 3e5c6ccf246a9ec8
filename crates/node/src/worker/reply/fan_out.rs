//! The end of an operation: its replies become one, or go to the code that begins its next phase.

use crate::base::{Delivery, IN_DOUBT, SlabId, merge_parts};
use crate::followers::worker::backup::backup_answered;
use crate::followers::worker::feed::pull_answered;
use crate::worker::Worker;
use crate::worker::fan_out::operations::Operation;
use crate::worker::fan_out::then::Then;
use crate::worker::reply::answers::take_answers;
use crate::worker::request::Outcome;
use crate::worker::route::doubts::resolve_doubts;
use crate::worker::route::fan_out::{advance_query, is_half_done, start_fan_out};
use crate::worker::route::invalidate::invalidation_answered;
use crate::worker::route::subjects::{search_answered, with_feeder};
use crate::worker::session::multi::keyless::finish_exec;
use crate::worker::session::watch::finish_watch;
use cluster::FeatureLevel;
use protocol::Reply;

fn finish_fan_out(worker: &mut Worker, key: SlabId) {
    let mut operation = worker.fan_outs.remove(key).expect("an operation ends once");
    let mut parts = operation.take_replies();
    let Operation { reply_to, version, then, targets, repeat, .. } = operation;
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, version);
    match then {
        Then::MergePartitions { writes: true, .. } if is_half_done(&parts) => reply.raw(IN_DOUBT),
        Then::MergePartitions { merge, .. } => merge_parts(merge, &parts, &[], false, &mut reply),
        // The reply must wait until another node knows of the gap, in case this one fails.
        Then::MergeNodes { merge, is_publish: true }
            if parts.iter().any(|part| part.starts_with(b"-"))
                && worker.env.routing.map.feature_level() >= FeatureLevel::V0_2 =>
        {
            merge_parts(merge, &parts, &[], true, &mut reply);
            debug_assert_eq!(targets[0].node, worker.env.routing.me);
            let others = targets[1..].iter().map(|target| target.node);
            let reached = others.clone().zip(&parts[1..]).filter(|(_, part)| !part.starts_with(b"-"));
            let reached = reached.map(|(node, _)| node).collect();
            return worker.sender().answer_partial_publish(others.collect(), reached, reply_to, bytes);
        }
        Then::MergeNodes { merge, .. } => {
            // Prefer the replies of nodes that are running a script to NOTBUSY.
            parts.sort_by_key(|part| part.starts_with(b"-NOTBUSY"));
            merge_parts(merge, &parts, &[], true, &mut reply);
        }
        Then::Scan(plan) => plan.merge(&parts, &mut reply),
        Then::Reply(prepared) => reply.raw(&prepared),
        Then::ReplyToAll(all) => {
            let replies = all.into_iter().map(|it| (it, Delivery::Bytes(parts[0].clone())));
            return worker.queues.deliveries.extend(replies);
        }
        Then::Watch { connection, keys } => {
            finish_watch(&mut worker.clients, connection, keys, &parts, &mut reply);
        }
        Then::Round(transaction) => return worker.transaction_runner().round_ended(transaction, &parts),
        Then::SplitRead(read) => return worker.transaction_runner().split_read_ended(read, &parts),
        Then::Commit(commit) => return worker.transaction_runner().commit_ended(commit, &parts),
        Then::Recovery(recovery) => return worker.transaction_runner().recovery_ended(recovery, &parts),
        Then::Doubts(asked) => return resolve_doubts(worker, &asked, &parts),
        Then::Backup { connection, from } => {
            return with_feeder(worker, |it| {
                backup_answered(it, connection, from, parts.pop().unwrap_or_default());
            });
        }
        Then::Pull(connection) => return with_feeder(worker, |it| pull_answered(it, connection, parts)),
        Then::Invalidation(state) => return invalidation_answered(worker, &state, reply_to, &parts),
        Then::Search(state) => return search_answered(worker, state, reply_to, parts),
        Then::Exec(plan) => return finish_exec(worker, plan, reply_to, version, parts),
        Then::Answers(after) => {
            let repeat = repeat.expect("every query is repeated");
            return take_answers(worker, &repeat.query, &targets, &parts, *after);
        }
    }
    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
}

/// Starts the operations that parts of the worker have queued.
#[inline]
pub(crate) fn start_queued_fan_outs(worker: &mut Worker) {
    if worker.queues.fan_outs.is_empty() {
        return;
    }
    for fan_out in std::mem::take(&mut worker.queues.fan_outs) {
        let outcome = start_fan_out(worker, fan_out);
        debug_assert_eq!(outcome, Outcome::Elsewhere, "a client's later commands could overtake it");
        finish_ended_fan_outs(worker);
    }
}

pub(super) fn deliver_to_fan_out(worker: &mut Worker, key: SlabId, part: u64, delivery: Delivery) {
    if worker.fan_outs.collect(key, part as usize, delivery) {
        finish_fan_out(worker, key);
    }
}

/// Resends the queries that were lost, and ends those that are overdue.
pub(crate) fn advance_fan_outs(worker: &mut Worker) {
    for key in worker.fan_outs.repeating() {
        advance_query(worker, key);
        finish_ended_fan_outs(worker);
    }
}

/// Finishes the operations that have ended without a last reply.
pub(crate) fn finish_ended_fan_outs(worker: &mut Worker) {
    while let Some(key) = worker.queues.ended_fan_outs.pop() {
        finish_fan_out(worker, key);
    }
}
