//! Commands that are sent to several nodes and whose replies are merged.

mod metadata;
mod scan;
pub(crate) mod scatter_gather;
