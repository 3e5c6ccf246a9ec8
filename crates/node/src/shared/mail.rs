//! What one thread sends to a worker.

use crate::base::proposal::ProposalOutcome;
use crate::base::reply_to::{Delivery, ReplyTo};
use crate::base::slab::SlabId;
use crate::wire::frame::Request;
use commands::agree::Subject;
use stdx::NodeId;

/// Mail between workers, and from the control plane to workers.
pub(crate) enum Mail {
    /// Something happened to waiting replies.
    Deliver(Vec<(ReplyTo, Delivery)>),
    /// The partition has something to send to its peers.
    Replicate(stdx::PartitionId),
    /// Locks that requests of this worker wait for were released in the partition.
    Unlocked(stdx::PartitionId),
    /// The map, the lease or a pause changed: look at what is held.
    Changed,
    /// Messages for subscribers on this worker.
    Publish(Vec<crate::base::subscriptions::Outgoing>),
    /// Changes of keys, for this worker's clients or for the other end of one of its links.
    Changes(Option<SlabId>, std::sync::Arc<[crate::base::invalidation::Change]>),
    /// What a client of another connection may no longer trust, for the one that is told in its place.
    Invalidation(SlabId, crate::base::invalidation::Invalidation),
    /// A command for a client that listens to commands.
    Monitor(SlabId, std::sync::Arc<[u8]>),
    /// A connection has got the room that it has waited for.
    Resume(SlabId),
    /// A held request has.
    RetryDeferred,
    /// A long request on a link has.
    Admit(SlabId),
    /// Close a connection.
    Kill(SlabId),
    /// Tell the other nodes which keyspace events are wanted.
    WantEvents,
    /// Tell them that this node wants to stop, and waits for them to take its last copies.
    AskForCopies,
    /// Another node has said so.
    TakeCopies,
    /// End the waiting of a connection's command.
    Unblock(SlabId, commands::host::Unblock),
    /// A proposal to change users or libraries was answered.
    Agreed(Box<self::Answered>),
    /// Run a request for somebody outside.
    Call(crate::base::local_call::Call),
    /// The member is gone from the map or is another incarnation now: drop links to it.
    Forget(NodeId),
    /// An answer to a primary may leave.
    Answer {
        /// Over which link.
        link: SlabId,
        /// About which partition.
        partition: stdx::PartitionId,
        /// The answer.
        answer: replication::Message<'static>,
    },
}

/// A proposal that has been answered.
pub(crate) struct Answered {
    pub(crate) outcome: ProposalOutcome,
    /// What it was about, and the version that it makes.
    pub(crate) agreed: (Subject, u64),
    /// The command, to be planned anew.
    pub(crate) request: Request,
    pub(crate) reply_to: ReplyTo,
    pub(crate) deadline: stdx::Mono,
    /// The reply when all has been done.
    pub(crate) reply: Vec<u8>,
}
