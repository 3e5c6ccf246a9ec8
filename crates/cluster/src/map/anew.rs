//! Going on after a majority of the voters is lost for good: the map begins a new history.
//!
//! What the lost part has agreed on beyond what this copy of the map knows is not known. So every number that only rises
//! makes a leap that no lost history can have made, and whoever meets the new one takes it for newer.

use stdx::{Epoch, MapVersion};

use super::{ClusterMap, DesiredCache, MemberState};

/// The leap of everything that only rises.
pub(crate) const LEAP: u64 = 1_000_000_000;

impl ClusterMap {
    /// Makes this map the first of a new history. All members count as having failed together: whoever is there registers again
    /// and goes on with the partitions of which it has a copy, as after any such failure.
    pub(crate) fn begin_anew(&mut self) {
        self.version = MapVersion(self.version.0 + LEAP);
        self.users.version += LEAP;
        self.libraries.version += LEAP;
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
