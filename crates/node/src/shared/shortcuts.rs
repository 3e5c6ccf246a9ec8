//! The one word of reasons that closes all shortcuts.
//!
//! A shortcut skips admission and observes a batch as a whole. That is right only while no rule could refuse
//! a command and nothing needs to see each by itself. So a feature that adds such a rule adds a [`Reason`],
//! and sets it while it is on; no shortcut has a list of its own.

use crate::base::Limits;
use cluster::{Assignment, ClusterMap};
use std::sync::atomic::{AtomicU32, Ordering};

/// A longer command or reply ends its batch, so that its duration and size are measured.
pub(crate) const BATCHED_BYTES_MAX: usize = 16 * 1024;
/// With a slow log threshold below this, every command is timed by itself.
const BATCH_TIME_US: i64 = 1_000;

/// Why commands must take the general path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reason {
    /// A `CLIENT PAUSE` is in force, or may be.
    Paused,
    /// Data is being loaded.
    Loading,
    /// The stores of this node's configuration do not exist yet.
    ConfiguringStores,
    /// Some partition may be short of `min-replicas-to-write`.
    MissingReplicas,
    /// The log lacks space.
    FullDisk,
    /// That of too many members does.
    FullDisks,
    /// The last save has failed, and that stops writes.
    FailedSave,
    /// A standby is syncing in full or being promoted, or a planned switch is about to make the cluster one.
    StandbyBusy,
    /// This process has yet to ask the cluster's standbys whether one was promoted while it was down.
    MayBeReplaced,
    /// A client has run MONITOR.
    Monitored,
    /// `HOTKEYS START` times every command.
    HotKeyTracking,
    /// A threshold of the slow log, or of the logs of large commands, is finer than a batch.
    CommandLog,
    /// Reads raise `keymiss` events.
    KeyMissEvents,
    /// Writes raise keyspace events. This and the next leave the shortcuts open to reads.
    WriteEvents,
    /// The cluster follows a source.
    Standby,
}

impl Reason {
    const fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// The reasons that are in force. For most features, their bit is also the record that they are on.
#[derive(Default)]
pub(crate) struct Shortcuts {
    reasons: AtomicU32,
}

impl Shortcuts {
    #[inline]
    pub(crate) fn are_open_to_reads(&self) -> bool {
        self.reasons.load(Ordering::Acquire) & !(Reason::WriteEvents.bit() | Reason::Standby.bit()) == 0
    }

    #[inline]
    pub(crate) fn are_open(&self) -> bool {
        self.reasons.load(Ordering::Acquire) == 0
    }

    #[inline]
    pub(crate) fn has(&self, reason: Reason) -> bool {
        self.reasons.load(Ordering::Acquire) & reason.bit() != 0
    }

    /// Whether the cluster is a standby, or is changing its role. Its keys then neither expire nor are evicted.
    #[inline]
    pub(crate) fn concern_site(&self) -> bool {
        self.reasons.load(Ordering::Acquire) & (Reason::Standby.bit() | Reason::StandbyBusy.bit()) != 0
    }

    /// Whether writes are refused because they could not be persisted.
    #[inline]
    pub(crate) fn cannot_persist(&self) -> bool {
        self.reasons.load(Ordering::Acquire)
            & (Reason::FullDisk.bit() | Reason::FullDisks.bit() | Reason::FailedSave.bit())
            != 0
    }

    /// Sets or clears a reason; returns whether it was set.
    pub(crate) fn set(&self, reason: Reason, applies: bool) -> bool {
        // Every worker reads this cache line for every batch, so write only what changes.
        if self.has(reason) == applies {
            return applies;
        }
        let before = match applies {
            true => self.reasons.fetch_or(reason.bit(), Ordering::AcqRel),
            false => self.reasons.fetch_and(!reason.bit(), Ordering::AcqRel),
        };
        before & reason.bit() != 0
    }

    /// Sets the reasons that follow from directives and the map.
    pub(super) fn follow(&self, limits: &Limits, map: &ClusterMap) {
        let is_short = |it: &Assignment| it.slow.is_some() || it.replicas().count() < limits.replicas_min;
        self.set(Reason::MissingReplicas, limits.replicas_min > 0 && map.assignments.iter().any(is_short));
        self.set(Reason::FullDisks, map.has_too_many_full_disks());
        let logs_brief = (0..BATCH_TIME_US).contains(&limits.slowlog_slower_than_us);
        let logs_small = limits.large_request_bytes.min(limits.large_reply_bytes) <= BATCHED_BYTES_MAX;
        self.set(Reason::CommandLog, logs_brief || logs_small);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortcuts_open_when_the_last_reason_ends() {
        let shortcuts = Shortcuts::default();
        for reason in [Reason::Paused, Reason::Monitored, Reason::WriteEvents] {
            assert!(!shortcuts.set(reason, true));
        }
        assert!(shortcuts.set(Reason::Paused, false));
        assert!(!shortcuts.are_open_to_reads());
        shortcuts.set(Reason::Monitored, false);
        assert!(shortcuts.are_open_to_reads() && !shortcuts.are_open());
        shortcuts.set(Reason::WriteEvents, false);
        assert!(shortcuts.are_open());
    }
}
