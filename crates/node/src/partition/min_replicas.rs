//! `min-replicas-to-write`: writes to a partition with too few good replicas are refused.
//!
//! The receiving node checks its map; the primary checks again, under the partition's lock. A request that it
//! has to refuse is rerun as a transaction, so that no part of it is executed anywhere.

use crate::base::Limits;
use crate::partition::{Role, State};
use stdx::{Mono, planted};

/// The error text, as in Redis.
pub(crate) const NO_REPLICAS: &str = "NOREPLICAS Not enough good replicas to write.";

impl State {
    /// Whether this node, as primary, refuses writes.
    #[inline]
    pub(crate) fn lacks_replicas(&self, limits: &Limits, now: Mono) -> bool {
        let (Role::Primary(primary), 1..) = (&self.role, limits.replicas_min) else { return false };
        let is_good = |peer: &&replication::Peer| {
            peer.in_sync
                && (peer.acked >= primary.last().counter
                    || now.since(peer.progress_at) <= limits.replica_lag_max
                    || planted("count-a-lagging-replica"))
        };
        primary.peers().iter().filter(is_good).count() < limits.replicas_min
    }
}
