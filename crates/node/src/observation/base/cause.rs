//! What a request spends time on, and on which node.

use commands::latency::Phase;
use stdx::NodeId;

/// The cause of a part of a request's latency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Cause {
    pub(crate) phase: Phase,
    /// `None` stands for this node; in [`Phase::Node`], for no node in particular.
    pub(crate) node: Option<NodeId>,
}

impl Cause {
    pub(crate) const EXECUTION: Cause = Cause { phase: Phase::Execution, node: None };
    pub(crate) const QUEUE: Cause = Cause { phase: Phase::Queue, node: None };
    pub(crate) const LOCK: Cause = Cause { phase: Phase::Lock, node: None };
    /// Several nodes, or a new cluster map.
    pub(crate) const CLUSTER: Cause = Cause { phase: Phase::Node, node: None };

    /// The response of this node.
    pub(crate) fn node(node: NodeId) -> Cause {
        Cause { phase: Phase::Node, node: Some(node) }
    }

    /// The node to name to an operator, if this one is `me`.
    pub(crate) fn location(self, me: NodeId) -> Option<NodeId> {
        self.node.or((self.phase != Phase::Node).then_some(me))
    }
}

/// What has let a gated reply go.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReleasedBy {
    Replica(NodeId),
    Disk,
    /// A change of the map, or other nodes' receipt of a message.
    Cluster,
}

impl From<ReleasedBy> for Cause {
    #[inline]
    fn from(by: ReleasedBy) -> Cause {
        match by {
            ReleasedBy::Replica(node) => Cause { phase: Phase::Replica, node: Some(node) },
            ReleasedBy::Disk => Cause { phase: Phase::Disk, node: None },
            ReleasedBy::Cluster => Cause::CLUSTER,
        }
    }
}
