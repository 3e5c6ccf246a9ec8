//! The frames that nodes send each other over links.

pub(crate) mod changes;
pub(crate) mod frame;
pub(crate) mod memory_budget;
