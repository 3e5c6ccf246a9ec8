//! How long the operations of a transaction have run, by the command that each belongs to.

use smallvec::SmallVec;
use stdx::NodeId;

/// The index of a timer.
pub(crate) type Timer = usize;

/// The time of one command.
#[derive(Clone, Copy, Default)]
pub(crate) struct Spent {
    pub(crate) nanos: u64,
    /// The participant that has taken most of it, if any.
    pub(crate) node: Option<NodeId>,
}

impl Spent {
    pub(crate) fn add(&mut self, more: Spent) {
        if more.nanos > self.nanos {
            self.node = more.node;
        }
        self.nanos = self.nanos.saturating_add(more.nanos);
    }
}

/// The timers of one attempt.
#[derive(Default)]
pub(crate) struct Timers {
    all: SmallVec<Spent, 4>,
    /// The timer of the command that is being planned.
    pub(crate) current: Timer,
}

impl Timers {
    /// Adds `count` timers, and returns the first.
    pub(crate) fn open(&mut self, count: usize) -> Timer {
        let first = self.all.len();
        self.all.resize(first + count, Spent::default());
        first
    }

    /// Locks that are taken before the first command have no timer.
    pub(crate) fn add(&mut self, timer: Timer, more: Spent) {
        if let Some(spent) = self.all.get_mut(timer) {
            spent.add(more);
        }
    }

    /// Adds time that the coordinator has spent on the current command.
    pub(crate) fn add_own(&mut self, nanos: u64) {
        self.add(self.current, Spent { nanos, node: None });
    }

    /// Resets them all.
    pub(crate) fn reset(&mut self) {
        self.all.fill(Spent::default());
    }

    /// Reads a timer, and resets it.
    pub(crate) fn take(&mut self, timer: Timer) -> Spent {
        std::mem::take(&mut self.all[timer])
    }
}
