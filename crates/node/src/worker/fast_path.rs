//! The fast path: batches of single-key commands that share one lock, clock read and lease check.

mod batch;
pub(crate) mod peer_batch;

use self::batch::replies::Replies;
use crate::memory::worker::LimitEnforcer;
use crate::worker::env::Env;
use crate::worker::parse::ParsedBatch;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;

/// Buffers that every batch reuses.
#[derive(Default)]
pub(crate) struct BatchBuffers {
    /// Buffer for commands parsed ahead, reused for every connection.
    batch: Option<Box<ParsedBatch>>,
    /// Reused buffer for the replies of a batch.
    replies: Replies,
}

/// Runs the batches of clients and of links.
pub(crate) struct FastPath<'w> {
    pub(super) buffers: &'w mut BatchBuffers,
    pub(super) env: &'w mut Env,
    pub(super) queues: &'w mut Queues,
    pub(super) peers: &'w mut PeerLinks,
    pub(super) enforcer: &'w mut LimitEnforcer,
}

impl BatchBuffers {
    #[inline]
    pub(super) fn take_batch(&mut self) -> Box<ParsedBatch> {
        self.batch.take().unwrap_or_default()
    }

    #[inline]
    pub(super) fn put_back(&mut self, batch: Box<ParsedBatch>) {
        self.batch = Some(batch);
    }
}
