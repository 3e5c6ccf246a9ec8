//! The connections that get a backup or a stream of changes.

pub(crate) mod backup;
pub(crate) mod feed;
