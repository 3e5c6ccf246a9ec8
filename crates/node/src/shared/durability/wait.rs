//! What one node can tell WAIT and WAITAOF without asking the others.

use super::Durability;
use crate::base::wait::{Confirmed, Wanted};
use crate::shared::local_node::LocalNode;
use commands::blocking::milliseconds;
use commands::{Args, ConnectionOp, transaction as texts};
use std::sync::atomic::Ordering;

impl Durability {
    /// Whether this node has a log that is synced only after its replies.
    pub(crate) fn syncs_later(&self) -> bool {
        self.journal.read().as_ref().is_some_and(|journal| !journal.confirms())
    }

    /// Whether it has one that is synced before them.
    pub(crate) fn waits_for_disk(&self) -> bool {
        self.journal.read().as_ref().is_some_and(|journal| journal.confirms())
    }

    /// How far this node's own writes have come; `replicas` counts those that have them in memory.
    pub(crate) fn confirmed_here(&self, wanted: Wanted, replicas: impl FnOnce() -> i64) -> Confirmed {
        let Wanted::Logs { position, .. } = wanted else {
            return Confirmed { is_on_disk: false, replicas: replicas() };
        };
        // Only with `appendfsync always` does a replica's confirmation say that its log is on disk.
        let confirms = self.journal.read().as_ref().is_some_and(|journal| journal.confirms());
        Confirmed { is_on_disk: self.is_durable(position), replicas: if confirms { replicas() } else { 0 } }
    }

    fn log_position(&self) -> Option<u64> {
        self.journal.read().as_ref().map(|journal| journal.position())
    }

    fn is_durable(&self, position: u64) -> bool {
        position <= self.durable_up_to.load(Ordering::Acquire)
    }

    /// Parses the arguments of WAIT or WAITAOF: the condition, and the timeout in milliseconds.
    pub(crate) fn parse_wait(&self, op: ConnectionOp, args: Args<'_>) -> Result<(Wanted, u64), String> {
        if op == ConnectionOp::Wait {
            let replicas = protocol::parse_i64(args.at(1)).ok_or(texts::NOT_AN_INTEGER)?;
            let timeout = milliseconds(args.at(2)).map_err(|error| error.to_string())?;
            return Ok((Wanted::Replicas(replicas), timeout));
        }
        let position = self.log_position();
        let (own, replicas, timeout) = texts::parse_waitaof(args, position.is_some())?;
        Ok((Wanted::Logs { own, position: position.unwrap_or(u64::MAX), replicas }, timeout))
    }

    /// Whether the replies to writes on other nodes prove less than the command reports.
    pub(crate) fn depends_on_other_nodes(&self, node: &LocalNode, wanted: Wanted) -> bool {
        let is_logged_later = matches!(wanted, Wanted::Logs { .. }) && self.syncs_later();
        (is_logged_later || !node.config.wait_for_in_sync) && has_partners(node)
    }

    /// The answer to [`crate::wire::query::Query::Confirmed`].
    pub(crate) fn confirmed_so_far(&self, node: &LocalNode) -> Confirmed {
        // A log that is synced before each reply has all writes that a client knows of.
        let is_on_disk = self.log_position().is_some_and(|end| !self.syncs_later() || self.is_durable(end));
        Confirmed { is_on_disk, replicas: node.replicas_in_sync(|| node.replication_lag()) }
    }

    /// What is certain for writes on any node, for a caller that can ask none. It locks no partition.
    pub(crate) fn confirmed_for_certain(&self, node: &LocalNode, wanted: Wanted) -> Confirmed {
        let replicas = || if node.config.wait_for_in_sync { node.fewest_replicas() } else { 0 };
        let here = self.confirmed_here(wanted, replicas);
        Confirmed { is_on_disk: here.is_on_disk && !(self.syncs_later() && has_partners(node)), ..here }
    }
}

fn has_partners(node: &LocalNode) -> bool {
    node.map().partners_of(node.me()).next().is_some()
}
