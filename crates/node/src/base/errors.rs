//! The error replies of the cluster, and what each means for a retry (docs/use/guarantees.md).

/// The reply to a write that was executed but not confirmed.
pub(crate) const IN_DOUBT: &[u8] =
    b"-INDOUBT the write was executed but not confirmed by all in-sync replicas; it may or may not survive\r\n";

/// The reply to a write that has stopped its partition. It is not sent again, or it might stop every copy.
pub(crate) const STOPPED: &[u8] =
    b"-INDOUBT the partition has stopped during this command: see the log of its primary\r\n";

/// The reply to a command whose result was not confirmed.
pub(crate) fn unconfirmed(wrote: bool) -> &'static [u8] {
    if wrote { IN_DOUBT } else { TRY_AGAIN }
}

/// The reply to a command that found no primary in time.
pub(crate) const CLUSTER_DOWN: &[u8] = b"-CLUSTERDOWN The partition has no primary that can serve now\r\n";

/// Like `CLUSTER_DOWN`, when this node's own disk is the cause.
pub(crate) const FENCED: &[u8] =
    b"-CLUSTERDOWN This node serves no more because its disk has failed or is full or was lost, and no other has the partition: see its log\r\n";

/// The reply to any command while there is no quorum.
pub(crate) const NO_QUORUM: &[u8] =
    b"-CLUSTERDOWN This node has no contact with a quorum of the cluster and serves nothing until it has\r\n";

/// The reply while a script runs too long; the text is Redis's.
pub(crate) const BUSY: &[u8] =
    b"-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.\r\n";

/// The error for a call that needs a higher feature level than the cluster's.
pub(crate) const TOO_NEW: &str =
    "TRYAGAIN This command or option is refused until all nodes of the cluster are upgraded";

/// The error for a command that needs memory when `maxmemory` is reached.
pub(crate) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The reply to a read that timed out, or that saw a write that was never confirmed.
pub(crate) const TRY_AGAIN: &[u8] = b"-TRYAGAIN The node that owns the key could not answer in time\r\n";

/// The code is that of Redis.
pub(crate) const CANNOT_PERSIST: &str = "MISCONF Errors writing to disk: it is full, or the last save has failed. \
    Writes resume once that is mended; see the logs of the nodes.";
