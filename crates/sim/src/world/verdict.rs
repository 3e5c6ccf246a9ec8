//! What the checkers of histories have found.
//!
//! With `acks primary`, a failure may cost acknowledged writes, and so may a blackout under `appendfsync everysec`. Histories
//! are then checked up to that fault. After it, impossible replies still count, and so does all that is checked of the cluster itself.

use crate::world::World;
use crate::world::clients::{Clients, name};
use crate::{counters, ttl_keys};
use history::{End, Seen, linear};
use workload::{Anomaly, Violation};

pub(crate) struct Verdict {
    pub(crate) of_keys: Vec<String>,
    pub(crate) of_workloads: Vec<Violation>,
}

impl World {
    /// From now on, acknowledged writes may be lost.
    pub(crate) fn allow_loss(&mut self) {
        if !self.may_have_lost() {
            self.log_event("acknowledged writes may be lost from here on");
            self.verdict_before_loss = Some(self.take_verdict());
        }
    }

    pub(super) fn may_have_lost(&self) -> bool {
        self.verdict_before_loss.is_some()
    }

    /// Checks all that clients have seen.
    pub(crate) fn take_verdict(&mut self) -> Verdict {
        let mut of_replies = self.multi_key.workloads.take_unexpected();
        of_replies.append(&mut self.multi_key.violations);
        of_replies.retain(|it| !self.may_have_lost() || it.anomaly == Anomaly::UnexpectedReply);
        let mut verdict = self.verdict_before_loss.take().unwrap_or_else(|| Verdict {
            of_keys: judge(&self.clients),
            of_workloads: [self.multi_key.workloads.check_so_far(), self.pubsub.checker.check()].concat(),
        });
        verdict.of_keys.append(&mut self.clients.unexpected);
        verdict.of_workloads.append(&mut of_replies);
        verdict
    }
}

/// Checks the history of every key and returns the violations.
fn judge(clients: &Clients) -> Vec<String> {
    let mut violations = Vec::new();
    for key in clients.history.keys() {
        let operations = clients.history.of(key);
        let verdict = if Clients::is_counter(key) {
            let last = operations.iter().rev().find_map(|operation| match operation.end {
                End::Answered(_, Seen::Value(value)) => Some(value.unwrap_or(0)),
                _ => None,
            });
            counters::check(operations, last)
        } else if ttl_keys::is_ttl_key(operations) {
            ttl_keys::check(operations)
        } else {
            match linear::check(operations, linear::STEPS_MAX) {
                linear::Verdict::Linearizable => Ok(()),
                linear::Verdict::Violated => {
                    Err("no order of the operations explains the answers".to_owned())
                }
                linear::Verdict::Undecided => Err("the search for an order was given up".to_owned()),
            }
        };
        if let Err(broken) = verdict {
            violations.push(format!("{}: {broken}\n{}", name(key), history::show(operations)));
        }
    }
    violations
}
