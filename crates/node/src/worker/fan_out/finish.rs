//! The end of an operation: its replies become one, or go to the code that begins its next phase.

use super::Then;
use super::operations::Operation;
use crate::base::{Delivery, IN_DOUBT, SlabId, merge_parts};
use crate::worker::Worker;
use cluster::FeatureLevel;
use protocol::Reply;

impl Worker {
    pub(super) fn finish_fan_out(&mut self, key: SlabId) {
        let mut operation = self.fan_outs.remove(key).expect("an operation ends once");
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
                    && self.env.routing.map.feature_level() >= FeatureLevel::V0_2 =>
            {
                merge_parts(merge, &parts, &[], true, &mut reply);
                debug_assert_eq!(targets[0].node, self.env.routing.me);
                let others = targets[1..].iter().map(|target| target.node);
                let reached = others.clone().zip(&parts[1..]).filter(|(_, part)| !part.starts_with(b"-"));
                let reached = reached.map(|(node, _)| node).collect();
                return self.sender().answer_partial_publish(others.collect(), reached, reply_to, bytes);
            }
            Then::MergeNodes { merge, .. } => {
                // Prefer the replies of nodes that are running a script to NOTBUSY.
                parts.sort_by_key(|part| part.starts_with(b"-NOTBUSY"));
                merge_parts(merge, &parts, &[], true, &mut reply);
            }
            Then::Scan(plan) => plan.merge(&parts, &mut reply),
            Then::Reply(prepared) => reply.raw(&prepared),
            Then::Watch { connection, keys } => {
                self.clients.finish_watch(connection, keys, &parts, &mut reply)
            }
            Then::Round(transaction) => return self.transaction_runner().round_ended(transaction, parts),
            Then::SplitRead(read) => return self.transaction_runner().split_read_ended(read, &parts),
            Then::Commit(commit) => return self.transaction_runner().commit_ended(commit, &parts),
            Then::Recovery(recovery) => return self.transaction_runner().recovery_ended(&recovery, &parts),
            Then::Backup { connection, from } => {
                return self.backup_answered(connection, from, parts.pop().unwrap_or_default());
            }
            Then::Invalidation(state) => return self.invalidation_answered(&state, reply_to, &parts),
            Then::Exec(plan) => return self.finish_exec(plan, reply_to, version, parts),
            Then::Answers(after) => {
                let repeat = repeat.expect("every query is repeated");
                return self.take_answers(&repeat.query, &targets, &parts, *after);
            }
        }
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
    }
}

/// Whether some parts of a write were executed, or may have been, and others not: an error that says "not
/// executed" would then be wrong.
pub(super) fn is_half_done(parts: &[Vec<u8>]) -> bool {
    let failed = |part: &Vec<u8>| part.first() == Some(&b'-');
    parts.iter().any(failed) && parts.iter().any(|part| !failed(part) || part == IN_DOUBT)
}
