//! Where a reply goes when it cannot be written at once.

use crate::base::ReleasedBy;
use crate::base::SlabId;

/// What a reply is destined for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Owner {
    /// A client connection; the slot is its place in the connection's order of replies.
    Connection(SlabId),
    /// A link; the slot is the request's id.
    Link(SlabId),
    /// A command split over nodes; the slot is the part.
    FanOut(SlabId),
    /// A caller outside the workers (HTTP, embedded); the slot is unused.
    Call(SlabId),
    /// A blocked client; the slot is the number of its attempt.
    Blocked(SlabId),
    /// No reply: the worker retries the requests and steps that wait.
    Retry,
    /// No reply: the worker sends the invalidations that it holds back in this partition; the slot is a counter.
    Invalidations(stdx::PartitionId),
}

/// The worker, the owner and its slot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ReplyTo {
    pub(crate) worker: u16,
    pub(crate) owner: Owner,
    pub(crate) slot: u64,
}

impl ReplyTo {
    /// Whether both belong to one client. On a link, each request counts as a different client.
    pub(crate) fn is_same_client(self, other: ReplyTo) -> bool {
        self.owner == other.owner && (self.slot == other.slot || !matches!(self.owner, Owner::Link(_)))
    }
}

/// What happens to a waiting reply.
#[derive(Debug)]
pub(crate) enum Delivery {
    /// The reply itself.
    Bytes(Vec<u8>),
    /// One of the commits it waited for has happened.
    Released(ReleasedBy),
    /// A commit never will: a write may or may not survive, and a read's result must not be sent.
    Unconfirmed {
        /// Whether the command wrote.
        wrote: bool,
    },
}

/// What the blocked clients of a key let go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wake {
    /// A blocked client that may find data, or a worker that has held commands back.
    Waiter(ReplyTo),
    /// The reply of a write, now that the client which it has woken has moved its element.
    Writer(ReplyTo),
}

/// The delivery for it. An empty reply tells a waiter to try again.
pub(crate) fn wakes(wake: Wake) -> (ReplyTo, Delivery) {
    match wake {
        Wake::Waiter(reply_to) => (reply_to, Delivery::Bytes(Vec::new())),
        Wake::Writer(reply_to) => (reply_to, Delivery::Released(ReleasedBy::Cluster)),
    }
}
