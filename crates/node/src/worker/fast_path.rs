//! The fast path: batches of single-key commands that share one lock, clock read and lease check.

pub(crate) mod batch;
pub(crate) mod forwarder;
pub(crate) mod parsed_batch;
pub(crate) mod peer_batch;
mod reads;

use self::batch::Replies;
use self::parsed_batch::ParsedBatch;

/// Buffers that every batch reuses.
#[derive(Default)]
pub(crate) struct FastPath {
    /// Buffer for commands parsed ahead, reused for every connection.
    pub(super) batch: Option<Box<ParsedBatch>>,
    /// Reused buffer for the replies of a batch.
    replies: Replies,
}
