//! The read leases of a partition as its primary sees them (docs/internals/design/0027-replica-reads.md).
//!
//! While one runs, no replica is dropped, and a write has not taken effect until it is confirmed.

use crate::partition::LockName;
use crate::partition::read_lease::READ_LEASE;
use crate::partition::{Role, State};
use crate::wire::replica_reads::{Ask, Grant};
use replication::{Peer, Stage};
use std::time::Duration;
use stdx::{Epoch, Mono, NodeId, Wall, planted};

/// How long a primary honours a lease: a fifth longer than its holder, for clocks of different rates.
pub(crate) const HONOURED: Duration = READ_LEASE.saturating_add(Duration::from_millis(100));
/// No lease is granted while a replica has confirmed nothing for this long: it may have to be dropped.
pub(crate) const GRANT_LAG_MAX: Duration = Duration::from_millis(500);

/// The leases of one partition's replicas.
#[derive(Default)]
pub(crate) struct Readers {
    /// When the last lease ends, own or inherited. Zero once that has passed and all writes are confirmed.
    until: Mono,
    /// Those leases are an earlier primary's, so they also end when every replica knows of this one.
    is_inherited: bool,
    /// None is granted in this epoch before this time.
    barred: (Epoch, Mono),
}

impl Readers {
    /// Those of a primary that takes over at `now` from one that may have granted leases.
    pub(crate) fn inherited(now: Mono) -> Readers {
        Readers { until: now + HONOURED, is_inherited: true, ..Readers::default() }
    }

    /// Whether replicas may answer reads.
    #[inline]
    pub(crate) fn exist(&self, now: Mono) -> bool {
        now < self.until
    }

    /// Whether they may have done so since the oldest unconfirmed write.
    #[inline]
    pub(super) fn are_recent(&self) -> bool {
        self.until.0 != 0
    }
}

impl State {
    /// Grants `node` a lease, if all followers keep up, are in sync, and would wait for replicas as primaries.
    pub(crate) fn grant_read_lease(
        &mut self,
        node: NodeId,
        ask: Ask,
        now: Mono,
        horizon: Wall,
        waits_for_in_sync: impl Fn(NodeId) -> bool,
    ) -> Option<Grant> {
        let Role::Primary(primary) = &self.role else { return None };
        let last = primary.last().counter;
        let is_sound = |peer: &Peer| {
            let keeps_up = peer.acked >= last || now.since(peer.progress_at) < GRANT_LAG_MAX;
            peer.in_sync && peer.stage == Stage::Streaming && keeps_up && waits_for_in_sync(peer.node)
        };
        let is_granted = ask.epoch == self.epoch
            && (self.epoch, now) >= self.readers.barred
            && !self.is_handing_over
            && primary.peers().iter().all(is_sound)
            && primary.peers().iter().any(|peer| peer.node == node);
        is_granted.then(|| {
            debug_assert!(
                primary.peers().iter().all(|peer| peer.required),
                "commits wait for every replica that may read"
            );
            (self.readers.until, self.readers.is_inherited) = (self.readers.until.max(now + HONOURED), false);
            Grant { ask, last, committed: primary.committed(), horizon }
        })
    }

    /// Stops granting leases; true once all have ended. None is granted in this epoch from then on.
    pub(crate) fn end_read_leases(&mut self, now: Mono) -> bool {
        let have_ended = !self.readers.exist(now) || planted("drop-a-reading-replica");
        self.readers.barred = (self.epoch, if have_ended { Mono(u64::MAX) } else { now + HONOURED });
        have_ended
    }

    /// After a replica's answer, while [`Readers::are_recent`]: dates what it has confirmed, and forgets leases
    /// that have ended.
    #[inline(never)]
    pub(super) fn review_readers(&mut self, now: Mono) {
        let Role::Primary(primary) = &self.role else { return };
        self.change_times.stamp(|| now);
        let has_answered =
            |peer: &Peer| !peer.in_sync || matches!(peer.stage, Stage::Streaming | Stage::Diverged);
        if self.readers.is_inherited && primary.peers().iter().all(has_answered) {
            self.readers.until = self.readers.until.min(now);
        }
        if !self.readers.exist(now) && self.is_settled() {
            self.readers.until = Mono(0);
        }
    }

    /// Whether a replica that answers reads may lack the record of this counter.
    pub(crate) fn awaits_readers(&self, counter: u64) -> bool {
        let Role::Primary(primary) = &self.role else { return false };
        self.readers.are_recent()
            && primary.committed() < counter
            && counter <= primary.last().counter
            && !planted("announce-an-unconfirmed-write")
    }

    /// The last write to the key of this hash, in any database, that a replica which answers reads may lack.
    #[inline]
    pub(crate) fn unseen_write(&self, hash: u64, now: Mono) -> Option<u64> {
        self.unseen_write_under(LockName { db: None, hash }, now)
    }

    /// The same for the keys of a lock, which does not keep writes to other databases from coming.
    #[inline]
    pub(crate) fn unseen_write_under(&self, lock: LockName, now: Mono) -> Option<u64> {
        if self.readers.exist(now) { self.unconfirmed_write(lock) } else { None }
    }

    /// A lower bound on how long the key of this hash, or every key, has read the same on all copies.
    #[inline]
    pub(crate) fn unchanged_for(&mut self, hash: u64, now: Mono) -> Duration {
        if self.readers.are_recent() && self.unconfirmed_write(LockName { db: None, hash }).is_some() {
            return Duration::ZERO;
        }
        self.change_times.unchanged_for(hash, now)
    }

    pub(super) fn unconfirmed_write(&self, lock: LockName) -> Option<u64> {
        let newest =
            self.uncommitted.iter().rfind(|(_, db, hash)| lock.overlaps(LockName::in_database(*db, *hash)));
        newest.map(|(counter, ..)| *counter).filter(|_| !planted("build-on-an-unconfirmed-write"))
    }
}
