//! What one thread sends to a worker.

use crate::base::{Delivery, ProposalOutcome, ReplyTo, SlabId};
use crate::wire::Request;
use commands::agree::Subject;
use stdx::NodeId;

/// Mail between workers, and from the control plane to workers.
pub(crate) enum Mail {
    /// Something happened to waiting replies.
    Deliver(Vec<(ReplyTo, Delivery)>),
    /// The partition has something to send to its peers.
    Replicate(stdx::PartitionId),
    /// Like `Replicate`, and it is time to retry the peers that were lost.
    Attach(stdx::PartitionId),
    /// Locks that requests of this worker wait for were released in the partition.
    Unlocked(stdx::PartitionId),
    /// The map, the lease or a pause changed: retry deferred commands.
    Changed,
    /// Messages for subscribers on this worker.
    Publish(Vec<crate::base::subscriptions::Outgoing>),
    /// For the worker that publishes keyspace events: those of another node, or a mark among them.
    Events(Box<crate::wire::Notice>),
    /// Changes of keys, for this worker's clients or for the other end of one of its links.
    Changes(Option<SlabId>, std::sync::Arc<[crate::base::invalidation::Change]>),
    /// An invalidation for the connection that a tracking client redirects to.
    Invalidation(SlabId, crate::base::invalidation::Invalidation),
    /// A line for a MONITOR client.
    Monitor(SlabId, std::sync::Arc<[u8]>),
    /// A connection's memory reservation was granted.
    Resume(SlabId),
    /// A deferred request's memory reservation was granted.
    RetryDeferred,
    /// The memory reservation of a long request on a link was granted.
    Admit(SlabId),
    /// Return the free memory of this thread to the system (`MEMORY PURGE`).
    PurgeMemory,
    /// Leave the free pages of this thread to the memory thread, which purges them.
    ReleasePages,
    /// Close a connection.
    Kill(SlabId),
    /// Send the other nodes the keyspace events that are enabled.
    WantEvents,
    /// Ask the other nodes to replicate the partitions that only this stopping node has.
    AskForCopies,
    /// Another node has asked for that.
    TakeCopies,
    /// Unblock a connection (`CLIENT UNBLOCK`).
    Unblock(SlabId, commands::host::Unblock),
    /// A proposal to change users or libraries was answered.
    Agreed(Box<self::Answered>),
    /// Run a request for a caller outside the workers.
    Call(crate::base::local_call::PostedCall),
    /// The caller of a pipe has sent, read or dropped it.
    Pipe(std::sync::Arc<crate::shared::pipe::Channel>),
    /// Send a correlation id to this primary.
    Correlation(NodeId, Box<crate::wire::message::Correlation>),
    /// The member is gone from the map or is another incarnation now: drop links to it.
    Forget(NodeId),
    /// A deferred answer to a primary may be sent.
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
    /// Its table, and the version that it produces.
    pub(crate) agreed: (Subject, u64),
    /// The command, to be planned anew.
    pub(crate) request: Request,
    pub(crate) reply_to: ReplyTo,
    pub(crate) deadline: stdx::Mono,
    /// The reply when all has been done.
    pub(crate) reply: Vec<u8>,
    /// What else that reply waits for.
    pub(crate) awaited: Option<commands::site::Awaited>,
}
