//! The messages between the node that sends a backup or feeds a follower, and the primaries.

pub(crate) mod backup;
pub(crate) mod feed;
