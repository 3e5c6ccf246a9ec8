//! What a partition keeps for transactions beside their [locks](super::locks), under its mutex.

pub(crate) mod branch;
pub(crate) mod branch_size;
pub(crate) mod change_times;
pub(crate) mod history;
mod workspace;
