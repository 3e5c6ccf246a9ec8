//! Which values move in parts, and how much memory they may take on their way.

use super::LARGE_BYTES;
use super::Usage;
use std::sync::atomic::Ordering::Relaxed;

/// A value of more than so many parts moves in parts.
const WHOLE_PARTS_MAX: u64 = 4;
/// Scripts and transactions may take this share of what the system has beyond `maxmemory`.
const SYSTEM_SHARE: u64 = 2;

impl Usage {
    /// Makes smaller values move in parts, for simulations.
    pub(crate) fn set_part_bytes(&self, bytes: usize) {
        self.part_bytes.store(bytes, Relaxed);
    }

    pub(crate) fn part_bytes(&self) -> usize {
        self.part_bytes.load(Relaxed)
    }

    /// The most memory of values that a command copies in one step.
    pub(crate) fn whole_bytes_max(&self) -> u64 {
        if self.data.knows_parts.load(Relaxed) {
            self.part_bytes() as u64 * WHOLE_PARTS_MAX
        } else {
            u64::MAX
        }
    }

    pub(crate) fn excess_bytes_max(&self) -> u64 {
        self.data.excess_bytes_max()
    }

    /// Staged bytes that do not count as data.
    pub(crate) fn uncounted_bytes(&self) -> u64 {
        self.data.uncounted_bytes.load(Relaxed)
    }

    pub(crate) fn workspace_bytes(&self) -> u64 {
        self.data.workspace_bytes.load(Relaxed)
    }

    /// Whether a script or MULTI may keep so much until its end, where it needs so many copies of it.
    #[inline]
    pub(crate) fn may_keep_for_commit(&self, bytes: u64, copies: u64) -> bool {
        bytes <= 2 * LARGE_BYTES as u64
            || bytes / 2 <= self.whole_bytes_max()
            || bytes * copies <= self.room_up_to(self.excess_bytes_max())
            || self.fits_beside_data(bytes, copies)
    }

    /// As in Redis, the copies need not fit in `maxmemory` while the data does. But the system must have room for them.
    #[cold]
    fn fits_beside_data(&self, bytes: u64, copies: u64) -> bool {
        let spare = self.node.platform.system_memory().saturating_sub(self.limit() + self.excess_bytes_max());
        bytes.max(self.needed_bytes()) <= self.limit() && bytes * copies <= spare / SYSTEM_SHARE
    }

    /// What a command may allocate now, until the node is `excess` bytes above its limit.
    pub(crate) fn room_up_to(&self, excess: u64) -> u64 {
        match self.limit() {
            0 => u64::MAX,
            limit => limit
                .saturating_add(excess)
                .saturating_sub(self.needed_bytes() + self.uncounted_bytes() + self.workspace_bytes()),
        }
    }
}
