//! The context of a worker, which its parts take as their first parameter.

use crate::admit::NodeView;
use crate::base::Limits;
use crate::partition::PartitionLocks;
use crate::shared::shortcuts::Reason;
use crate::shared::{Routing, Shared};
use crate::worker::CHOKE_BYTES;
use std::sync::Arc;
use stdx::{Mono, Random, Wall};

/// What every part of a worker reads: the node, its configuration and routing, and the time of this turn.
pub(crate) struct Env {
    pub(super) index: usize,
    pub(super) shared: Arc<Shared>,
    pub(super) partition_locks: Arc<PartitionLocks>,
    pub(super) routing: Arc<Routing>,
    pub(super) limits: Limits,
    /// The configuration version that `limits` was read from.
    pub(super) limits_version: u64,
    pub(super) now: Mono,
    pub(super) wall: Wall,
    pub(super) random: Random,
    /// When this turn began; `now` advances during the turn.
    pub(super) turn_began: Mono,
    /// Whether transit memory was over budget at the last check; a connection's limit on unparsed input.
    pub(super) is_pressed: bool,
    pub(super) input_bytes_max: usize,
    /// The traffic of this worker, in bytes, at which the next check is due.
    pub(super) pressure_due_at: u64,
    /// Clients have read keys of this node's replicas lately, so prefetching those pays.
    pub(super) reads_replicas: bool,
    /// Until then, a reply of this worker may wait for the messages of its script or MULTI.
    pub(super) awaits_messages_until: Mono,
    /// Commands on keys wait for the stores of this node's configuration.
    pub(super) is_configuring: bool,
    /// By a connection's index: whether the node is one shard to it, where `redirect` does not decide that.
    /// Kept here because a command is routed while its connection is taken out of `Clients`.
    pub(super) shard_views: Vec<Option<bool>>,
}

impl Env {
    pub(super) fn new(index: usize, shared: Arc<Shared>, now: Mono) -> Env {
        Env {
            index,
            partition_locks: shared.partition_locks(),
            routing: shared.routing(),
            limits: shared.platform.limits(),
            limits_version: 0,
            now,
            wall: shared.clock.wall(),
            random: Random::system(),
            turn_began: now,
            is_pressed: false,
            input_bytes_max: CHOKE_BYTES,
            pressure_due_at: 0,
            reads_replicas: false,
            awaits_messages_until: Mono::default(),
            is_configuring: shared.shortcuts.has(Reason::ConfiguringStores),
            shard_views: Vec::new(),
            shared,
        }
    }

    /// What admission needs of it.
    #[inline(always)]
    pub(crate) fn view(&self) -> NodeView<'_> {
        NodeView {
            shared: &self.shared,
            routing: &self.routing,
            limits: &self.limits,
            worker: self.worker(),
            now: self.now,
        }
    }
}
