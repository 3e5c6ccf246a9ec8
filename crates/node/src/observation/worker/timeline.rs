//! When a client's requests have arrived, and where the time of the unanswered ones goes.
//!
//! Each event of a request, such as a response or a commit, is charged with the time since the event before it.
//! So the phases add up to the latency, and of waits in parallel the one that ends last takes the excess.
//! The commands of a batch share one record.

use super::kept::{Kept, KeptCommands};
use super::{Progress, Ran};
use crate::base::Cause;
use commands::Command;
use commands::latency::{Phase, PhaseNanos};
use std::collections::VecDeque;
use std::ops::Range;
use stdx::Mono;

/// With this many records, ready replies share the record of the reply that they wait for.
const FOLLOWING_MAX: usize = 256;
/// Records for which an idle client keeps memory.
const RECORDS_KEPT_MAX: usize = 16;
/// Most reads whose times are kept while their commands wait. Further ones replace the last.
const ARRIVALS_MAX: usize = 64;

/// The times of one client's requests.
#[derive(Default)]
pub(crate) struct Timeline {
    /// In the order of their slots.
    pub(super) open: VecDeque<Open>,
    pub(super) kept: KeptCommands,
    /// When the request that runs now has arrived.
    pub(super) arrived: Mono,
    /// For input that is left from earlier turns: where each read ends in it, and when that came.
    arrivals: Vec<(usize, Mono)>,
}

/// The times of a request up to the end of its first attempt, in nanoseconds.
#[derive(Clone, Copy)]
pub(super) struct Times {
    pub(super) queue: u64,
    pub(super) execution: u64,
    ended: Mono,
}

/// A request, or a batch, whose replies have not all left.
pub(super) struct Open {
    pub(super) slots: Range<u64>,
    pub(super) requests: u64,
    /// How many of them count as executed here when they end.
    pub(super) executed: u64,
    pub(super) nanos: PhaseNanos,
    /// The time up to which `nanos` accounts.
    pub(super) charged_until: Mono,
    /// The longest charge, with the later ones of the same cause.
    pub(super) longest: Charge,
    /// The part of its execution that other nodes have reported.
    pub(super) remote_nanos: u64,
    /// The command, if its duration is still to be recorded.
    pub(super) untimed: Option<&'static Command>,
    /// The last slot whose error has been counted.
    pub(super) failed_slot: Option<u64>,
    /// The slow log has one of the commands of this MULTI.
    pub(super) has_logged_call: bool,
    pub(super) kept: Kept,
}

/// Time that the request in a slot has spent on one cause.
#[derive(Clone, Copy)]
pub(super) struct Charge {
    pub(super) slot: u64,
    pub(super) cause: Cause,
    pub(super) nanos: u64,
}

impl Times {
    #[inline(always)]
    pub(super) fn new(arrived: Mono, started: Mono, ended: Mono) -> Times {
        Times { queue: started.0.saturating_sub(arrived.0), execution: ended.0 - started.0, ended }
    }

    #[inline(always)]
    pub(super) fn by_phase(self) -> PhaseNanos {
        let mut nanos = PhaseNanos::default();
        nanos[Phase::Queue as usize] = self.queue;
        nanos[Phase::Execution as usize] = self.execution;
        nanos
    }
}

impl Open {
    #[inline(always)]
    pub(super) fn new(slots: Range<u64>, requests: u64, times: Times) -> Open {
        Open {
            longest: Charge { slot: slots.end - 1, cause: Cause::EXECUTION, nanos: times.execution },
            slots,
            requests,
            executed: 0,
            nanos: times.by_phase(),
            charged_until: times.ended,
            remote_nanos: 0,
            untimed: None,
            failed_slot: None,
            has_logged_call: false,
            kept: Kept::default(),
        }
    }

    /// There was no data for it until `at`, so the waits of its attempts so far have delayed nothing.
    pub(super) fn excuse_waits(&mut self, at: Mono) {
        for phase in [Phase::Node, Phase::Lock, Phase::Replica, Phase::Disk] {
            self.nanos[phase as usize] = 0;
        }
        if self.longest.cause.phase != Phase::Execution {
            self.longest.nanos = 0;
        }
        self.charged_until = at;
    }

    /// The nanoseconds up to `now` that have no cause yet.
    #[inline(always)]
    pub(super) fn uncharged(&self, now: Mono) -> u64 {
        now.0.saturating_sub(self.charged_until.0)
    }

    #[inline(always)]
    pub(super) fn charge(&mut self, charge: Charge) {
        self.nanos[charge.cause.phase as usize] += charge.nanos;
        self.charged_until.0 += charge.nanos;
        if charge.nanos > self.longest.nanos {
            self.longest = charge;
        } else if charge.cause == self.longest.cause {
            self.longest.nanos += charge.nanos;
        }
    }
}

impl Timeline {
    /// Turns to the command that ends at this offset of the input. It has come `now`, unless it was left over.
    #[inline(always)]
    pub(crate) fn begin(&mut self, end: usize, now: Mono) {
        self.arrived = self.arrivals.iter().find(|(read_end, _)| end <= *read_end).map_or(now, |(_, at)| *at);
    }

    /// Notes that `taken` bytes have left the input, and that `left` wait for a later turn.
    #[inline(always)]
    pub(crate) fn consume(&mut self, taken: usize, left: usize, turn_began: Mono) {
        if left == 0 {
            self.arrivals.clear();
        } else {
            self.keep_arrival(taken, left, turn_began);
        }
    }

    #[inline(never)]
    fn keep_arrival(&mut self, taken: usize, left: usize, at: Mono) {
        self.arrivals.retain_mut(|(end, _)| {
            *end = end.saturating_sub(taken);
            *end > 0
        });
        if self.arrivals.last().is_none_or(|(end, _)| *end < left) {
            self.arrivals.truncate(ARRIVALS_MAX - 1);
            self.arrivals.push((left, at));
        }
    }

    /// The client has asked to wait, so what it has sent behind that request is not late either.
    pub(super) fn excuse_backlog(&mut self) {
        self.arrivals.clear();
    }

    /// Opens the record of a request of the general path.
    #[inline(never)]
    pub(super) fn open_request(&mut self, slot: u64, times: Times, ran: &Ran<'_>) {
        let kept = self.kept.keep_one(ran.command, ran.args);
        self.open.push_back(Open {
            executed: 1,
            untimed: (ran.progress == Progress::Unknown).then_some(ran.command),
            failed_slot: ran.has_failed.then_some(slot),
            kept,
            ..Open::new(slot..slot + 1, 1, times)
        });
    }

    /// Adds requests that only wait for the replies before them.
    #[inline(never)]
    pub(super) fn follow(&mut self, followers: Open) {
        if self.open.len() >= FOLLOWING_MAX
            && let Some(last) = self.open.back_mut()
        {
            last.requests += followers.requests;
        } else {
            self.open.push_back(followers);
        }
    }

    /// The record of the request in this slot.
    #[inline(always)]
    pub(super) fn find(&mut self, slot: u64) -> Option<&mut Open> {
        if self.open.front()?.slots.contains(&slot) { self.open.front_mut() } else { self.search(slot) }
    }

    #[inline(never)]
    fn search(&mut self, slot: u64) -> Option<&mut Open> {
        let at = self.open.partition_point(|open| open.slots.end <= slot);
        self.open.get_mut(at).filter(|open| open.slots.contains(&slot))
    }

    /// Drops the oldest record.
    #[inline(always)]
    pub(super) fn close_first(&mut self) {
        let Some(Open { kept, .. }) = self.open.pop_front() else { return };
        if !self.open.is_empty() {
            return self.kept.forget_before(kept);
        }
        self.kept.clear();
        if self.open.capacity() > RECORDS_KEPT_MAX {
            self.open = VecDeque::new();
        }
    }
}
