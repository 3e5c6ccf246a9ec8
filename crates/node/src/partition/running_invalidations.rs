//! Invalidations that have made their first pass over this partition and not yet their second.
//!
//! The second pass would hit what is written or leased in between, since that may stem from old data in a
//! partition that the first had not reached. So such commands wait for it, and take effect after the
//! invalidation. Correctness never depends on that: when a hold ends early, further passes catch what it missed.

use crate::base::{Owner, ReplyTo, Wake};
use crate::partition::State;
use commands::{Args, Command, Flags, Run};
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;
use store::Probed;

/// Longest that an invalidation holds commands. Its next pass may be waiting for a failover.
const HOLD_MAX: Duration = Duration::from_millis(200);
/// Commands that have waited this long are not held by further invalidations, which might never end.
const OVERLAP_MAX: Duration = Duration::from_millis(20);
/// Most invalidations that hold commands in one partition.
const RUNNING_MAX: usize = 256;

/// The keys that an invalidation hits.
#[derive(PartialEq, Eq)]
pub(crate) struct Target {
    db: u8,
    prefix: Option<Box<[u8]>>,
    tags: BTreeSet<Box<[u8]>>,
}

impl Target {
    pub(crate) fn of(db: u8, command: &Command, args: Args<'_>) -> Target {
        let mut target = Target { db, prefix: None, tags: BTreeSet::new() };
        for named in commands::tags::invalidated(command, args) {
            match named {
                Probed::Prefix(prefix) => target.prefix = Some(prefix.into()),
                Probed::Tag(tag) => target.tags.extend([tag.into()]),
            }
        }
        target
    }

    /// Whether it hits this key as it is now.
    pub(super) fn hits(&self, store: &store::Partition, db: u8, key: &[u8], now: stdx::Wall) -> bool {
        let entry = store.peek(db, key, store.hash(key), now).filter(|_| db == self.db);
        entry.is_some_and(|entry| match &self.prefix {
            Some(prefix) => key.starts_with(prefix),
            None => store
                .attributes(db, entry)
                .is_some_and(|it| it.tags.elements().iter().any(|tag| self.tags.contains(tag))),
        })
    }
}

/// The running invalidations of one partition.
#[derive(Default)]
pub(crate) struct RunningInvalidations {
    /// Each with the end of its hold, oldest first.
    running: Vec<(Arc<Target>, Mono)>,
    /// Workers with held commands, and since when there have been any.
    held_workers: SmallVec<u16, 2>,
    held_since: Option<Mono>,
}

impl RunningInvalidations {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether one of them, for which `is_it` holds, makes a command wait; if so, `worker` is told to retry.
    pub(crate) fn hold(&mut self, is_it: impl Fn(&Target) -> bool, worker: u16, now: Mono) -> bool {
        let is_held = self.running.iter().any(|(target, until)| now < *until && is_it(target));
        if is_held {
            self.held_since.get_or_insert(now);
            if !self.held_workers.contains(&worker) {
                self.held_workers.push(worker);
            }
        }
        is_held
    }
}

/// A command's use of one key.
pub(crate) struct KeyUse<'a> {
    pub(crate) command: &'a Command,
    pub(crate) args: Args<'a>,
    pub(crate) db: u8,
    pub(crate) key: &'a [u8],
}

impl KeyUse<'_> {
    /// Whether the command would take a token for a missing key.
    pub(crate) fn takes_token(&self, store: &store::Partition, now: stdx::Wall) -> bool {
        let Run::Blocking(blocking) = self.command.run else { return false };
        let hash = store.hash(self.key);
        blocking.wants_token.is_some_and(|wants| wants(self.args))
            && store.peek(self.db, self.key, hash, now).is_none()
            && !store.cache_leases.is_held((self.db, hash), now)
    }

    /// Whether a later pass may hit what the command makes. The tags of a token are not known before its fill.
    pub(crate) fn is_exposed_to(&self, target: &Target, takes_token: bool) -> bool {
        let writes = self.command.flags.has(Flags::WRITE);
        let names_tag = || self.args.iter().skip(2).any(|arg| target.tags.contains(arg));
        self.db == target.db
            && match &target.prefix {
                Some(prefix) => (takes_token || writes) && self.key.starts_with(prefix),
                None => takes_token || (writes && names_tag()),
            }
    }
}

impl State {
    /// An invalidation has made its first pass.
    pub(crate) fn begin_invalidation(&mut self, target: &Arc<Target>, now: Mono) {
        let all = &mut *self.running_invalidations;
        if all.running.len() < RUNNING_MAX && all.held_since.is_none_or(|at| now.since(at) < OVERLAP_MAX) {
            all.running.push((Arc::clone(target), now + HOLD_MAX));
            self.refresh_access_state();
        }
    }

    /// An invalidation has made a later pass. `woken` gets the workers that are to retry.
    pub(crate) fn end_invalidation(&mut self, target: &Target, woken: &mut Vec<Wake>) {
        // Equal invalidations need not be told apart: as many holds remain as second passes are to come.
        let all = &mut *self.running_invalidations;
        let Some(at) = all.running.iter().position(|(other, _)| **other == *target) else { return };
        all.running.remove(at);
        woken.extend(
            all.held_workers
                .drain(..)
                .map(|worker| ReplyTo { worker, owner: Owner::Retry, slot: 0 })
                .map(Wake::Waiter),
        );
        self.note_fewer_invalidations();
    }

    /// Drops the holds that have run out. Their commands have gone on with their periodic retry.
    pub(crate) fn expire_invalidations(&mut self, now: Mono) {
        if !self.running_invalidations.is_empty() {
            self.running_invalidations.running.retain(|(_, until)| now < *until);
            self.note_fewer_invalidations();
        }
    }

    fn note_fewer_invalidations(&mut self) {
        if self.running_invalidations.is_empty() {
            self.running_invalidations.held_workers.clear();
            self.running_invalidations.held_since = None;
            self.refresh_access_state();
        }
    }
}
