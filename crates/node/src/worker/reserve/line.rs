//! The transactions of one worker's clients take turns before they ask for anything.
//!
//! A reservation that has to wait at a primary holds up all that is behind it on its link, and keeps what it has at other primaries. Here waiting
//! costs nobody anything. So only a few are under way, and no two of them want the same partition.

use super::ReservePlan;
use crate::target::Target;
use std::collections::VecDeque;

/// Transactions that reserve or run at a time.
const UNDER_WAY_MAX: usize = 16;

/// Whose turn it is.
#[derive(Default)]
pub(in crate::worker) struct Line {
    /// Oldest first.
    waiting: VecDeque<(ReservePlan, Target)>,
    under_way: usize,
    /// By partition: whether one of those wants it.
    wanted: Vec<bool>,
}

impl Line {
    /// One more waits, in a cluster of so many partitions.
    pub(super) fn join(&mut self, plan: ReservePlan, target: Target, partitions: u16) {
        self.wanted.resize(usize::from(partitions), false);
        self.waiting.push_back((plan, target));
    }

    /// The oldest, if it may begin. It is under way until [`Line::end`].
    pub(super) fn begin(&mut self) -> Option<(ReservePlan, Target)> {
        let (plan, _) = self.waiting.front()?;
        if self.under_way == UNDER_WAY_MAX || partitions_of(plan).any(|index| self.wanted[index]) {
            return None;
        }
        partitions_of(plan).for_each(|index| self.wanted[index] = true);
        self.under_way += 1;
        self.waiting.pop_front()
    }

    pub(super) fn end(&mut self, plan: &ReservePlan) {
        partitions_of(plan).for_each(|index| self.wanted[index] = false);
        self.under_way -= 1;
    }
}

fn partitions_of(plan: &ReservePlan) -> impl Iterator<Item = usize> {
    plan.shares.iter().flat_map(|share| &share.partitions).map(|id| usize::from(id.0))
}
