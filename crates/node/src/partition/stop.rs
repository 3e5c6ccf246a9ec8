//! A primary that finds one of its invariants broken stops the partition.
//!
//! Its store can no longer be trusted, so it serves, logs, replicates and saves nothing more. What it has
//! logged before is sound. The node's other partitions are not affected.
//!
//! The coordinator reports it and hands it over to an in-sync replica (`shared::coordinator`). This node's
//! data then counts as incomplete, and is synced anew. Without such a replica it stays stopped.

use crate::partition::{Role, State};
use replication::{Log, Stage};
use std::fmt;
use stdx::NodeId;

/// An invariant that does not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Violation {
    /// A transaction that holds locks has no branch.
    MissingBranch,
    /// The effects of a branch cannot be decoded or applied.
    CorruptEffects,
    /// The store has refused an effect of a command.
    RefusedEffect,
    /// A prepare or outcome record is missing or cannot be decoded.
    CorruptRecord,
    /// The map has made this node primary although its data is incomplete.
    IncompleteCopy,
}

/// The error of an operation that has stopped its partition, or found it stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PartitionStopped;

/// What is left of a primary that has stopped.
pub(crate) struct Stopped {
    pub(crate) violation: Violation,
    /// An in-sync replica that was following this primary.
    pub(crate) successor: Option<NodeId>,
    pub(crate) is_reported: bool,
    pub(super) log: Log,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Violation::MissingBranch => "a transaction has lost its changes",
            Violation::CorruptEffects => "the effects of a transaction are corrupt",
            Violation::RefusedEffect => "a command has made an invalid value",
            Violation::CorruptRecord => "the record of a transaction is missing or corrupt",
            Violation::IncompleteCopy => "this node became primary with an incomplete copy",
        })
    }
}

impl State {
    /// Stops the partition, and discards whatever has not been logged yet.
    #[cold]
    pub(crate) fn stop(&mut self, violation: Violation) -> PartitionStopped {
        self.role = match std::mem::replace(&mut self.role, Role::None) {
            Role::Primary(primary) => {
                // A primary that stops as it takes over has no peers yet. So a record that is corrupt in
                // every copy does not send the partition from one node to the next for ever.
                let follower = primary.peers().iter().find(|it| it.in_sync && it.stage == Stage::Streaming);
                let successor = follower.map(|peer| peer.node);
                let stopped = Stopped { violation, successor, is_reported: false, log: primary.into_log() };
                Role::Stopped(Box::new(stopped))
            }
            other => other,
        };
        self.drop_branches();
        self.record.clear();
        self.touched.clear();
        self.copying = None;
        PartitionStopped
    }

    /// Stops the partition if the store has refused one of the pending effects. Call it before they are logged.
    #[inline]
    pub(crate) fn check_effects(&mut self) -> Result<(), PartitionStopped> {
        if self.record.is_corrupt() { Err(self.stop(Violation::RefusedEffect)) } else { Ok(()) }
    }

    /// Whether this node has stopped the partition.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.role, Role::Stopped(_))
    }
}
