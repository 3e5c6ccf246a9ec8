//! Commands that are sent to several nodes and whose replies are merged.

mod invalidate;
mod metadata;
mod scan;
pub(crate) mod scatter;

use self::scatter::MultiNodeOp;
use crate::base::Slab;

/// Commands whose parts are in flight to several nodes.
#[derive(Default)]
pub(crate) struct FanOuts {
    ops: Slab<MultiNodeOp>,
}
