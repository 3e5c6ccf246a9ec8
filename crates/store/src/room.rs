//! What a partition knows of its node's memory, for short commands that allocate much.

use std::fmt;

/// The memory limit of a node.
pub trait Room: Send + Sync {
    /// Whether a value may grow from so many bytes to so many.
    fn allows(&self, from: u64, to: u64) -> bool;
    /// Whether the node is above its limit, as commands that a full node does not refuse could take it by
    /// decompressing values.
    fn is_exceeded(&self) -> bool {
        false
    }
    /// Whether it evicts keys then.
    fn evicts(&self) -> bool {
        false
    }
    /// Asks the node to call [`crate::Partition::enrol`] again.
    fn expect_enrolment(&self) {}
    /// Whether the node is far above its limit, as one script or MULTI could take it.
    fn is_overdrawn(&self) -> bool {
        false
    }
}

impl fmt::Debug for dyn Room {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Room")
    }
}
