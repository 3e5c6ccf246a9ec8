//! The fast path: batches of single-key commands that share one lock, clock read and lease check.

pub(crate) mod batch;
pub(crate) mod forwarder;
pub(crate) mod parsed_batch;
pub(crate) mod peer_batch;
mod reads;
