//! Where a reply goes when it cannot be written at once.

use super::slab::SlabId;

/// Who waits for a reply.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Owner {
    /// A client connection; the slot is its place in the connection's order of replies.
    Connection(SlabId),
    /// A link; the slot is the request's id.
    Link(SlabId),
    /// A command split over nodes; the slot is the part.
    MultiNodeOp(SlabId),
    /// A caller outside the workers (HTTP, embedded); the slot is unused.
    Call(SlabId),
    /// A client whose command waits for data; the slot is the round of its attempts.
    Blocked(SlabId),
}

/// The worker, the owner and its slot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ReplyTo {
    pub(crate) worker: u16,
    pub(crate) owner: Owner,
    pub(crate) slot: u64,
}

impl ReplyTo {
    /// Whether both are of one client. Over a link, each request is of another.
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
    Released,
    /// One of them never will: what was written may or may not survive, what was read must not be told.
    Unconfirmed {
        /// Whether the command wrote.
        wrote: bool,
    },
}

/// What a client that waits for data gets when there may be some: nothing, so that it tries again.
pub(crate) fn wakes(reply_to: ReplyTo) -> (ReplyTo, Delivery) {
    (reply_to, Delivery::Bytes(Vec::new()))
}
