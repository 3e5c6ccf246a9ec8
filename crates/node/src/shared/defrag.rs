//! The state of a pass of `activedefrag`, which all workers share.

use crate::base::platform::Fragmentation;
use stdx::PartitionId;
use store::DefragCursor;

/// Where a node's defragmentation is.
#[derive(Default)]
pub(crate) struct Defrag {
    /// Position of the pass in progress.
    pub(crate) next: Option<(PartitionId, DefragCursor)>,
    /// The least fragmentation since the last pass began, in bytes: what passes cannot reclaim.
    pub(crate) stubborn_bytes: u64,
}

impl Defrag {
    pub(crate) fn is_under_way(&self) -> bool {
        self.next.is_some()
    }

    /// Begins a pass if there is something new to gain.
    pub(crate) fn look(&mut self, Fragmentation { bytes, threshold_bytes }: Fragmentation) {
        self.stubborn_bytes = self.stubborn_bytes.min(bytes);
        if bytes - self.stubborn_bytes >= threshold_bytes {
            (self.next, self.stubborn_bytes) = (Some((PartitionId(0), DefragCursor::default())), bytes);
        }
    }
}
