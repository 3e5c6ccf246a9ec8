//! Recovery after a majority of the voters is permanently lost: the map begins a new history.
//!
//! The lost majority may have committed changes that this map lacks. So every monotonic counter jumps further
//! than any lost history could have advanced, and any node that sees the new map treats it as newer.

use stdx::{Epoch, MapVersion};

use super::{ClusterMap, DesiredCache, FeatureLevel, MemberState};

/// The jump applied to every monotonic counter.
pub(crate) const LEAP: u64 = 1_000_000_000;

impl ClusterMap {
    /// Makes this map the first of a new history. All members count as having failed together: each survivor
    /// registers again and resumes the partitions that it has a copy of, as after any such failure.
    pub(crate) fn begin_anew(&mut self) {
        self.version = MapVersion(self.version.0 + LEAP);
        self.users.version += LEAP;
        self.libraries.version += LEAP;
        self.leap_stores();
        self.note_setback(LEAP);
        if self.feature_level >= FeatureLevel::V0_3 {
            self.saves.leap();
        }
        for member in self.members.values_mut() {
            member.state = MemberState::Down;
        }
        for assignment in &mut self.assignments {
            assignment.epoch = Epoch(assignment.epoch.0 + LEAP);
            assignment.reign = assignment.epoch;
            assignment.learners.clear();
            assignment.slow = None;
        }
        self.desired = DesiredCache::default();
    }
}
