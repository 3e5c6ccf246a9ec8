//! Commands that are sent to several nodes and whose replies are merged.

mod invalidate;
mod metadata;
mod scan;
pub(crate) mod scatter_gather;

use self::scatter_gather::MultiNodeOp;
use crate::base::Slab;

/// Commands whose parts are in flight to several nodes.
#[derive(Default)]
pub(crate) struct MultiNodeOps {
    ops: Slab<MultiNodeOp>,
}
