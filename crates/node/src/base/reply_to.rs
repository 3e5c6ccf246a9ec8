//! Where a reply goes when it cannot be written at once.

use super::slab::Key;

/// Who waits for a reply.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Owner {
    /// A client connection; the slot is its place in the connection's order of replies.
    Connection(Key),
    /// A link; the slot is the request's id.
    Link(Key),
    /// A command split over nodes; the slot is the part.
    Gathering(Key),
    /// A caller outside the workers (HTTP, embedded); the slot is unused.
    Call(Key),
    /// A client whose command waits for data; the slot is the round of its attempts.
    Blocked(Key),
}

/// The worker, the owner and its slot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Target {
    pub(crate) worker: u16,
    pub(crate) owner: Owner,
    pub(crate) slot: u64,
}

impl Target {
    /// Whether both are of one client. Over a link, each request is of another.
    pub(crate) fn is_same_client(self, other: Target) -> bool {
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
pub(crate) fn wakes(target: Target) -> (Target, Delivery) {
    (target, Delivery::Bytes(Vec::new()))
}
