//! The errors for commands that the placement of a store rules out.

/// The error for a command that cannot wait for a closed database.
pub const CLOSED: &str = "TRYAGAIN The store of this database is being dropped or placed";
pub(crate) const APART: &str =
    "ERR MOVE, COPY and SWAPDB cannot take keys into or out of a store with PLACEMENT together";
