//! A replica's read lease, and which keys it may answer under it (docs/internals/design/0027-replica-reads.md).

use crate::partition::{Role, State};
use crate::wire::replica_reads::Grant;
use effect::{Effect, TransactionRecord};
use replication::{Follower, FollowerStage};
use std::time::Duration;
use stdx::{Mono, Wall, planted};
use store::{Locator, Partition};

/// How long a read lease lasts from when the replica asks for it.
pub(crate) const READ_LEASE: Duration = Duration::from_millis(500);
/// How often a partition that is being read asks.
const RENEWAL: Duration = Duration::from_millis(200);
/// The same while it forwards reads: a grant also says what has been confirmed.
const RETRY: Duration = Duration::from_millis(50);
/// With more unconfirmed effects or bytes than this, all keys count as unconfirmed.
const SEARCHED_EFFECTS_MAX: usize = 64;
const SEARCHED_BYTES_MAX: usize = 64 * 1024;

/// The lease of one replica in one epoch.
#[derive(Default)]
pub(crate) struct ReadLease {
    until: Mono,
    asked_at: Option<Mono>,
    /// The record that the replica must have first.
    from: u64,
    /// See [`Grant::horizon`].
    horizon: Wall,
    /// The [`bucket`]s of unconfirmed keys, and the confirmed and last counters that they were found for.
    unconfirmed: u64,
    searched: Option<(u64, u64)>,
}

/// A key's bit in a set that may have false positives.
#[inline(always)]
pub(crate) fn bucket(hash: u64) -> u64 {
    1 << (hash % u64::from(u64::BITS))
}

impl ReadLease {
    /// Whether to ask the primary now, after a read that the replica has answered or not.
    #[inline]
    pub(crate) fn asks(&mut self, is_answered: bool, now: Mono) -> bool {
        let is_due =
            self.asked_at.is_none_or(|at| now >= if is_answered { at + RENEWAL } else { at + RETRY });
        if is_due {
            self.asked_at = Some(now);
        }
        is_due
    }
}

impl State {
    /// Takes a lease, unless the partition's epoch has changed since it was asked for.
    pub(crate) fn take_read_lease(&mut self, grant: &Grant) {
        if let Role::Follower { follower, .. } = &mut self.role
            && grant.ask.epoch == self.epoch
            && !self.unpersisted.is_partial
        {
            follower.confirm(grant.committed);
            let lease = &mut self.read_lease;
            if grant.ask.until > lease.until {
                (lease.until, lease.from, lease.horizon) = (grant.ask.until, grant.last, grant.horizon);
            }
        }
    }

    /// Whether this replica would answer a read of the key as its primary does. `now` must have been read
    /// after the request arrived.
    #[inline]
    pub(crate) fn is_readable(&mut self, db: u8, key: &[u8], at: Locator, now: Mono, wall: Wall) -> bool {
        let (Role::Follower { follower, .. }, lease) = (&self.role, &mut self.read_lease) else {
            return false;
        };
        let counters = (follower.confirmed(), follower.last().counter);
        let is_held = now < lease.until || planted("read-without-a-read-lease");
        if !is_held || counters.1 < lease.from || follower.stage() != FollowerStage::Usable {
            return false;
        }
        if lease.searched != Some(counters) {
            lease.unconfirmed = unconfirmed_keys(follower, &self.store).unwrap_or(u64::MAX);
            lease.searched = Some(counters);
        }
        let until = if planted("expire-by-the-replicas-clock") { wall } else { wall.max(lease.horizon) };
        lease.unconfirmed & bucket(at.hash()) == 0 && self.store.is_steady(db, key, at, until)
    }
}

/// The buckets of the keys that unconfirmed records and prepared transactions change; `None` for all keys.
#[inline(never)]
fn unconfirmed_keys(follower: &Follower, store: &Partition) -> Option<u64> {
    let mut buckets = 0;
    let mut effects_left = SEARCHED_EFFECTS_MAX;
    let mut bytes_left = SEARCHED_BYTES_MAX;
    let mut add = |effects: &[u8]| {
        bytes_left = bytes_left.checked_sub(effects.len())?;
        effects_left = effects_left.checked_sub(usize::from(effects.is_empty()))?;
        for effect in effect::decode(effects) {
            if let Ok(Effect::Metadata { kind: effect::Metadata::Completions, .. }) = effect {
                break;
            }
            effects_left = effects_left.checked_sub(1)?;
            match effect.ok()? {
                Effect::Transaction { .. } | Effect::Metadata { .. } | Effect::Stage { .. } => {}
                effect => buckets |= bucket(store.hash(effect.key()?)),
            }
        }
        Some(())
    };
    if !planted("read-unconfirmed-at-a-replica") {
        follower.unconfirmed()?.iter().try_for_each(|(_, effects)| add(effects))?;
    }
    if !planted("read-past-a-prepare") {
        for record in store.transaction_records() {
            add(TransactionRecord::decode(record).ok()?.prepared.unwrap_or_default())?;
        }
    }
    Some(buckets)
}
