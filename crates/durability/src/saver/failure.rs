//! Why a save does not complete.

use super::PARTITION_TIMEOUT;
use persistence::{Failure, RecoveryError, SnapshotError};
use stdx::PartitionId;

/// Why a save that had begun did not complete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaveFailure {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Directory(#[from] RecoveryError),
    #[error(transparent)]
    Log(#[from] Failure),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error("partition {0} has been syncing for {PARTITION_TIMEOUT:?}")]
    Syncing(PartitionId),
    #[error("aborted because the server is stopping")]
    Stopping,
    #[error("cancelled")]
    Cancelled,
    #[error("the disk is nearly full: the remaining space is reserved for the log")]
    DiskFull,
    #[error("a node or a partition has failed during the save")]
    Interrupted,
    #[error("this node has no quorum")]
    NoQuorum,
    #[error("{node} cannot save: {reason}")]
    Elsewhere { node: String, reason: String },
}

impl SaveFailure {
    /// Whether this node's disk is to blame.
    pub(super) fn is_of_disk(&self) -> bool {
        use SaveFailure::{Directory, DiskFull, Io, Log, Snapshot};
        matches!(self, Io(_) | Directory(_) | Log(_) | Snapshot(_) | DiskFull)
    }
}
