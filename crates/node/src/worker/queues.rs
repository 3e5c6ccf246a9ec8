//! The queues of a worker's turn.

use crate::base::reply_to::{Delivery, ReplyTo};
use crate::base::slab::SlabId;
use crate::base::subscriptions::Outgoing;
use crate::worker::Flush;
use std::collections::VecDeque;
use stdx::PartitionId;

/// Work that is due in this turn or the next. Parts of a worker queue it instead of calling each other.
#[derive(Default)]
pub(crate) struct Queues {
    pub(super) flush: Vec<Flush>,
    pub(super) deliveries: VecDeque<(ReplyTo, Delivery)>,
    pub(super) to_replicate: Vec<PartitionId>,
    /// Buffer for the recipients of committed replies, reused for every link.
    pub(super) released: Vec<ReplyTo>,
    /// Connections and links with work left over from this turn, and from the previous one.
    pub(super) unfinished: Vec<Flush>,
    pub(super) overdue: Vec<Flush>,
    /// A blocked client was woken: serve it before the writer's next command.
    pub(super) has_woken: bool,
    /// Connections to process again.
    pub(super) ready: Vec<SlabId>,
    /// Messages for subscribers on this node.
    pub(super) outgoing: Vec<Outgoing>,
}
