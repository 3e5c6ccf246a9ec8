//! Clients that remember what was acknowledged, and check what they read against that.

pub(crate) mod contenders;
pub(crate) mod mixed;
pub(crate) mod registers;
