//! The cuts that recoveries of the whole cluster have given up (`docs/internals/design/0031-cuts.md`).

use super::ClusterMap;
use serde::{Deserialize, Serialize};

/// A node that has missed more outages finds its copies compared with the others', as their logs have gone on.
const OUTAGES_KEPT: usize = 16;

/// Records of these cuts count as empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VoidCuts {
    /// The cut to which the cluster went back.
    pub after: u64,
    /// Later cuts came after the outage.
    pub through: u64,
}

/// The cuts at the end of a returning node's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogEnd {
    /// Its in-sync copies are complete up to this one.
    pub sealed: u64,
    /// No recovery goes back beyond this one.
    pub settled: u64,
    /// The last of which it has anything.
    pub newest: u64,
    /// It has lost nothing.
    pub is_whole: bool,
    /// The last in which it has a part of a transaction.
    pub last_transaction: u64,
    /// Only its process has ended, which loses a few milliseconds.
    pub has_kept_power: bool,
}

impl VoidCuts {
    /// Whether that is one of them.
    pub fn contains(self, cut: u64) -> bool {
        self.after < cut && cut <= self.through
    }
}

impl ClusterMap {
    /// Oldest first.
    pub fn void_cuts(&self) -> &[VoidCuts] {
        &self.void_cuts
    }

    /// Those that include this cut.
    pub fn void_around(&self, cut: u64) -> Option<VoidCuts> {
        self.void_cuts.iter().copied().find(|it| it.contains(cut))
    }

    /// Returns whether anything has changed: the first decision on an outage stands.
    pub(super) fn rewind(&mut self, mut void: VoidCuts, newest: u64) -> bool {
        if self.void_cuts.last().is_some_and(|last| newest <= last.through) {
            return false;
        }
        while let Some(earlier) = self.void_cuts.pop_if(|it| it.through >= void.after) {
            void.after = void.after.min(earlier.after);
        }
        self.void_cuts.push(void);
        self.void_cuts.drain(..self.void_cuts.len().saturating_sub(OUTAGES_KEPT));
        true
    }
}
