//! Branches: what transactions have done in one partition, at its primary.
//!
//! Until it commits, a branch's changes are only in the store. They are undone before any read that ignores
//! locks (a sync, a snapshot, a stale read), and applied again when the branch continues.
//!
//! Prepare and outcome records are replicated with the partition ([`effect::TransactionRecord`]). A new
//! primary opens a branch for each prepare record, and locks the whole partition until they are decided.

use super::branch_size::BranchSize;
use super::history::History;
use super::workspace::Workspace;
use crate::base::{ReplyTo, SlabId, TransactionId};
use crate::observation::base::stats::HeldLookups;
use crate::partition::LockName;
use crate::partition::replica_data::apply_all;
use crate::partition::stop::{PartitionStopped, Violation};
use crate::partition::{ALL_KEYS, State};
use crate::transaction::locks::Mode;
use crate::transaction::locks::{LockTable, Requester};
use commands::context::Touched;
use commands::events::Event;
use effect::{Effect, RecordBuilder, TransactionRecord};
use std::collections::VecDeque;
use std::time::Duration;
use stdx::{DatabaseSet, Mono, PartitionId, Wall, planted};
use store::Undo;

/// How long a fence is kept: no step stays in flight longer to a primary that keeps its lease.
const FENCE_LIFE: Duration = Duration::from_secs(3_600);
/// Shorter effects are not coalesced.
const COALESCED_BYTES_MIN: usize = 64 * 1024;

/// One transaction in one partition.
pub(crate) struct Branch {
    pub(crate) id: TransactionId,
    pub(crate) is_prepared: bool,
    pub(crate) opened_at: Mono,
    /// Last contact with its coordinator; `None` once that is known to be unreachable.
    pub(crate) heard_at: Option<Mono>,
    /// The worker and the link of that contact.
    pub(crate) link: Option<(u16, SlabId)>,
    /// The transaction's frozen time: a key does not expire between two of its operations.
    wall: Wall,
    /// False while it has only taken locks: its time is still open.
    has_time: bool,
    /// `None` while its effects are not in the store.
    undo: Option<Undo>,
    effects: Vec<u8>,
    touched: Vec<Touched>,
    pub(crate) events: Vec<Event>,
    pub(crate) lookups: HeldLookups,
    /// Tracking clients have been told of its changes.
    has_invalidated: bool,
    /// How many of its commands have drawn at random.
    draws: u64,
    size: BranchSize,
    /// The length at which its effects are coalesced next.
    coalesce_at: usize,
    pub(super) workspaces: Vec<Workspace>,
}

/// No transaction of this coordinator up to this sequence may open a branch any more.
struct Fence {
    up_to: TransactionId,
    set_at: Mono,
}

/// The transactions of one partition.
#[derive(Default)]
pub(crate) struct Branches {
    pub(crate) open: Vec<Branch>,
    pub(crate) locks: LockTable,
    /// Transactions that have committed here, and when, oldest first. Their records may be gone.
    pub(crate) outcomes: VecDeque<(TransactionId, Mono)>,
    pub(crate) history: History,
    fences: Vec<Fence>,
}

/// What a partition knows of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Vote {
    /// It has no record of it, and never will.
    Absent,
    Prepared,
    Committed,
}

/// The votes of several partitions, as a set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Votes(pub(crate) u8);

impl Votes {
    pub(crate) fn add(&mut self, vote: Vote) {
        self.0 |= 1 << vote as u8;
    }

    pub(crate) fn has(self, vote: Vote) -> bool {
        self.0 & 1 << vote as u8 != 0
    }
}

impl Branch {
    fn new(id: TransactionId, now: Mono, wall: Wall) -> Branch {
        Branch {
            id,
            is_prepared: false,
            opened_at: now,
            heard_at: Some(now),
            link: None,
            wall,
            has_time: false,
            undo: Some(Undo::default()),
            effects: Vec::new(),
            touched: Vec::new(),
            events: Vec::new(),
            lookups: HeldLookups::default(),
            has_invalidated: false,
            draws: 0,
            size: BranchSize::default(),
            coalesce_at: COALESCED_BYTES_MIN,
            workspaces: Vec::new(),
        }
    }

    /// Drops what later changes have replaced, so that a loop over a few keys takes little memory.
    #[cold]
    fn coalesce(&mut self) -> Result<(), effect::Corrupt> {
        self.effects = effect::coalesce(&self.effects)?;
        self.coalesce_at = COALESCED_BYTES_MIN.max(2 * self.effects.len());
        let mut seen = std::collections::HashSet::new();
        self.touched.retain(|it| seen.insert((it.place, it.ends_watches, it.wakes_clients)));
        Ok(())
    }

    /// Whether it has changed such a database.
    pub(crate) fn writes_to(&self, is_it: impl Fn(u8) -> bool) -> bool {
        self.touched.iter().any(|touched| is_it(touched.place.0))
    }

    /// Whether one of its effects is like this.
    pub(crate) fn has_effect(&self, is_it: impl Fn(&Effect<'_>) -> bool) -> bool {
        self.effects().any(|effect| is_it(&effect))
    }

    pub(crate) fn effects(&self) -> impl Iterator<Item = Effect<'_>> {
        effect::decode(&self.effects).flatten()
    }

    /// The keys that it has changed.
    pub(crate) fn touched(&self) -> &[Touched] {
        &self.touched
    }

    /// Whether the store shows its changes.
    pub(crate) fn is_applied(&self) -> bool {
        self.undo.is_some()
    }

    /// Bytes of what it has changed.
    pub(crate) fn effects_len(&self) -> usize {
        self.effects.len()
    }
}

impl Branches {
    pub(crate) fn get_mut(&mut self, id: TransactionId) -> Option<&mut Branch> {
        self.open.iter_mut().find(|branch| branch.id == id)
    }

    /// The time of a transaction that has run an operation here.
    pub(crate) fn time_of(&self, id: TransactionId) -> Option<Wall> {
        self.open.iter().find(|branch| branch.id == id && branch.has_time).map(|branch| branch.wall)
    }

    pub(crate) fn has(&self, id: TransactionId) -> bool {
        self.open.iter().any(|branch| branch.id == id)
    }

    /// Whether a transaction without a branch has lost one, or was promised never to get one.
    pub(crate) fn is_fenced(&self, id: TransactionId) -> bool {
        let covers = |fence: &Fence| fence.up_to.coordinator == id.coordinator && fence.up_to >= id;
        self.fences.iter().any(covers) && !planted("prepare-behind-the-fence")
    }

    fn fence(&mut self, id: TransactionId, now: Mono) {
        self.fences.retain(|fence| now.since(fence.set_at) < FENCE_LIFE);
        match self.fences.iter_mut().find(|fence| fence.up_to.coordinator == id.coordinator) {
            Some(fence) => *fence = Fence { up_to: fence.up_to.max(id), set_at: now },
            None => self.fences.push(Fence { up_to: id, set_at: now }),
        }
    }

    fn take(&mut self, id: TransactionId) -> Option<Branch> {
        let at = self.open.iter().position(|branch| branch.id == id)?;
        Some(self.open.swap_remove(at))
    }
}

impl State {
    /// A transaction has been granted a lock here.
    pub(crate) fn open_branch(
        &mut self,
        id: TransactionId,
        link: Option<(u16, SlabId)>,
        now: Mono,
        wall: Wall,
    ) {
        if !self.branches.has(id) {
            debug_assert!(!self.branches.is_fenced(id), "a fenced transaction opens no branch");
            self.branches.open.push(Branch::new(id, now, wall));
            self.refresh_access_state();
        }
        if let Some(branch) = self.branches.get_mut(id) {
            (branch.heard_at, branch.link) = (Some(now), link);
        }
    }

    /// Attributes changes to this transaction until [`State::leave_branch`], and freezes its `time`.
    pub(crate) fn enter_branch(&mut self, id: TransactionId, time: Wall) -> Result<(), PartitionStopped> {
        debug_assert!(
            self.record.is_empty() && self.touched.is_empty(),
            "earlier changes are logged, or the branch would take them for its own"
        );
        let Some(branch) = self.branches.get_mut(id) else { return Err(self.stop(Violation::MissingBranch)) };
        (branch.wall, branch.has_time) = (time, true);
        let is_applied = branch.undo.is_some();
        self.store.begin_undo(branch.undo.take().unwrap_or_default());
        if !is_applied && !apply_all(&mut self.store, &branch.effects, branch.wall) {
            branch.undo = Some(self.store.end_undo());
            return Err(self.stop(Violation::CorruptEffects));
        }
        Ok(())
    }

    /// Moves what has been changed since [`State::enter_branch`] to the branch.
    pub(crate) fn leave_branch(&mut self, id: TransactionId) -> Result<(), PartitionStopped> {
        let branch = self.branches.get_mut(id).expect("the mutex has been held since it was entered");
        branch.undo = Some(self.store.end_undo());
        branch.effects.extend_from_slice(self.record.bytes());
        branch.touched.append(&mut self.touched);
        self.check_effects()?;
        self.record.clear();
        Ok(())
    }

    /// Counts a branch that has been entered, with its latest command: see [`BranchSize::report`].
    #[inline]
    pub(crate) fn measure_branch(&mut self, id: TransactionId) -> Option<u64> {
        let branch = self.branches.get_mut(id)?;
        if branch.effects.len() >= branch.coalesce_at && branch.touched.len() > 1 && !self.record.is_empty() {
            branch.coalesce().unwrap_or_else(|_| self.record.mark_corrupt());
        }
        let bytes = branch.effects.len()
            + self.record.bytes().len()
            + size_of_val(&branch.touched[..])
            + size_of_val(&branch.events[..]);
        branch.size.report(id, bytes as u64, &self.meter)
    }

    /// Takes the changes of all branches out of the store.
    pub(crate) fn hide_branches(&mut self) {
        for branch in self.branches.open.iter_mut().filter(|branch| !branch.effects.is_empty()) {
            if let Some(mut undo) = branch.undo.take_if(|_| !planted("copy-what-is-not-committed")) {
                self.store.keep_cache_leases(&mut undo);
                self.store.roll_back(undo, branch.wall);
            }
        }
    }

    /// Takes the changes to these databases out of all branches, so that no commit brings their keys back.
    pub(crate) fn strip_branches(
        &mut self,
        void: DatabaseSet,
        is_void_key: impl Fn(u8, &[u8]) -> bool,
        now: Mono,
    ) -> Result<(), PartitionStopped> {
        let has_void_key =
            |effect: &Effect<'_>| effect.key().is_some_and(|key| is_void_key(effect.db(), key));
        let is_affected = |it: &Branch| it.writes_to(|db| void.contains(db)) || it.has_effect(has_void_key);
        while let Some(at) = self.branches.open.iter().position(is_affected) {
            self.hide_branches();
            let branch = &mut self.branches.open[at];
            let mut kept = RecordBuilder::new();
            let Ok(effects) = effect::decode(&branch.effects).collect::<Result<Vec<_>, _>>() else {
                return Err(self.stop(Violation::CorruptEffects));
            };
            effects
                .into_iter()
                .filter(|effect| !has_void_key(effect))
                .filter_map(|effect| effect.without(void))
                .for_each(|effect| kept.push(&effect));
            branch.effects = kept.take();
            branch.touched.retain(|touched| !void.contains(touched.place.0));
            if branch.is_prepared {
                let id = branch.id;
                let participants = self.recorded_participants(id)?;
                let publication = self.publication_of(id).to_vec();
                self.prepare(id, &participants, &publication, now)?;
            }
        }
        Ok(())
    }

    /// Voids the tokens of these databases although keys may be locked; no abort brings one back.
    pub(crate) fn void_cache_leases(&mut self, void: DatabaseSet) {
        for undo in self.branches.open.iter_mut().filter_map(|branch| branch.undo.as_mut()) {
            self.store.keep_cache_leases(undo);
        }
        for db in void.iter() {
            self.store.cache_leases.void_prefix(Some(db), b"");
        }
    }

    /// Logs the prepare record of a branch.
    pub(crate) fn prepare(
        &mut self,
        id: TransactionId,
        participants: &[PartitionId],
        publication: &[u8],
        now: Mono,
    ) -> Result<(), PartitionStopped> {
        let Some(branch) = self.branches.get_mut(id) else { return Err(self.stop(Violation::MissingBranch)) };
        branch.is_prepared = true;
        let len = branch.effects.len() + 2 * participants.len() + publication.len() + 7;
        let mut record = Vec::with_capacity(len);
        TransactionRecord {
            participants: participants.to_vec(),
            prepared: Some(&branch.effects),
            publication,
        }
        .encode(&mut record);
        self.set_record(id, &record);
        self.log(now);
        Ok(())
    }

    /// Tells tracking clients of a prepared branch's changes. The writer gets its reply before the commit comes
    /// here, and must not find old values in its cache then. The locks keep reads from seeing them again.
    #[inline]
    pub(crate) fn invalidate_prepared(&mut self, id: TransactionId, partition: PartitionId, by: ReplyTo) {
        // The keys of a tag or prefix are looked up in the store, which a sync may have left without the effects.
        // A branch without a time has only taken locks.
        let Some(time) = self.branches.time_of(id) else { return };
        if self.invalidations.is_none()
            || self.enter_branch(id, time).and_then(|()| self.leave_branch(id)).is_err()
        {
            return;
        }
        if let (Some(invalidations), Some(branch)) = (&mut self.invalidations, self.branches.get_mut(id)) {
            invalidations.note(&branch.effects, &self.store);
            branch.has_invalidated = true;
            self.note_writer(partition, by);
        }
    }

    /// Commits a branch and returns its keyspace events. Its effects are left pending like those of a command
    /// that has just run, followed by its outcome record if it was prepared. Its locks are still held.
    pub(crate) fn commit(&mut self, id: TransactionId, now: Mono) -> Result<Vec<Event>, PartitionStopped> {
        let is_prepared = self.branches.get_mut(id).is_some_and(|branch| branch.is_prepared);
        let participants = if is_prepared { Some(self.recorded_participants(id)?) } else { None };
        let Some(mut branch) = self.branches.take(id) else {
            return Err(self.stop(Violation::MissingBranch));
        };
        match branch.undo.take() {
            Some(undo) => self.store.discard_undo(undo),
            // Its changes were hidden for a sync, or prepared under another primary.
            None if apply_all(&mut self.store, &branch.effects, branch.wall) => {}
            None => return Err(self.stop(Violation::CorruptEffects)),
        }
        if let Some(invalidations) = self.invalidations.as_mut().filter(|_| branch.has_invalidated) {
            invalidations.skip_next_record();
        }
        self.record.extend(&branch.effects);
        self.drop_unfinished(id, branch.workspaces);
        self.touched.append(&mut branch.touched);
        if let Some(participants) = participants {
            // A participant that missed the commit will ask, and would take a missing record for an abort.
            let mut record = Vec::with_capacity(2 * participants.len() + 3);
            if !planted("forget-the-outcome-at-once") {
                TransactionRecord::new(participants, None).encode(&mut record);
            }
            self.set_record(id, &record);
            self.branches.outcomes.push_back((id, now));
        }
        self.refresh_access_state();
        Ok(branch.events)
    }

    /// Ends a branch without a trace. Its locks are still held.
    pub(crate) fn abort(&mut self, id: TransactionId, now: Mono) {
        let Some(branch) = self.branches.take(id) else { return };
        if let Some(undo) = branch.undo.filter(|_| !planted("abort-without-undo")) {
            self.store.roll_back(undo, branch.wall);
        }
        self.drop_unfinished(id, branch.workspaces);
        if branch.is_prepared {
            self.set_record(id, &[]);
        }
        if !self.record.is_empty() {
            self.log(now);
        }
        self.refresh_access_state();
    }

    /// Before a command such as SPOP: makes it draw the same again after [`State::undo_branch`].
    #[cold]
    pub(crate) fn seed_draws(&mut self, id: TransactionId, key_hash: u64) {
        if let Some(branch) = self.branches.get_mut(id).filter(|_| !planted("draw-anew-after-an-undo")) {
            branch.draws += 1;
            self.store.seed_draws(stdx::hash::hash64(key_hash ^ branch.draws, &id.to_bytes()));
        }
    }

    /// Undoes what an unprepared branch has done. It stays open, with its locks and its time.
    pub(crate) fn undo_branch(&mut self, id: TransactionId, now: Mono) {
        let Some(&mut Branch { opened_at, link, wall, has_time, is_prepared, .. }) =
            self.branches.get_mut(id)
        else {
            return;
        };
        debug_assert!(!is_prepared, "no operation follows a prepare");
        if !self.blocked.is_empty() {
            let branch = self.branches.get_mut(id).into_iter();
            branch.flat_map(|it| &it.touched).for_each(|it| self.blocked.forget_writer(it.place));
        }
        self.abort(id, now);
        self.branches.open.push(Branch { opened_at, link, has_time, ..Branch::new(id, now, wall) });
        self.refresh_access_state();
    }

    /// Aborts an unprepared branch without its coordinator's knowledge, and refuses its later steps.
    pub(crate) fn abort_and_fence(&mut self, id: TransactionId, now: Mono) {
        self.abort(id, now);
        self.branches.fence(id, now);
    }

    /// This partition's vote for a recovering participant; valid once the last log record is confirmed.
    pub(crate) fn vote(&mut self, id: TransactionId, now: Mono) -> Result<Vote, PartitionStopped> {
        match self.store.transaction(id.to_bytes()).map(TransactionRecord::decode) {
            Some(Ok(TransactionRecord { prepared: Some(_), .. })) => Ok(Vote::Prepared),
            Some(Ok(_)) => Ok(Vote::Committed),
            // "Absent" would undo a transaction that may have been acknowledged.
            Some(Err(_)) => Err(self.stop(Violation::CorruptRecord)),
            None => {
                self.abort_and_fence(id, now);
                // A replica with a former primary's prepare record cannot confirm this, so cannot take over.
                self.set_record(id, &[]);
                self.log(now);
                Ok(Vote::Absent)
            }
        }
    }

    /// Removes an outcome record, with the next record that is logged.
    pub(crate) fn forget(&mut self, id: TransactionId) {
        if !self.branches.has(id) && self.store.transaction(id.to_bytes()).is_some() {
            self.set_record(id, &[]);
        }
    }

    /// The participants of a transaction that has a record here.
    pub(crate) fn participants_of(&self, id: TransactionId) -> Option<Vec<PartitionId>> {
        Some(TransactionRecord::decode(self.store.transaction(id.to_bytes())?).ok()?.participants)
    }

    /// The messages in a transaction's prepare record, if any ([`crate::transaction::publication`]).
    pub(crate) fn publication_of(&self, id: TransactionId) -> &[u8] {
        let record = self.store.transaction(id.to_bytes()).map(TransactionRecord::decode);
        record.and_then(Result::ok).map_or(&[], |record| record.publication)
    }

    /// Whether this partition keeps the messages of an attempt, by the number that its completion records have.
    pub(crate) fn has_unpublished(&self, attempt: u32) -> bool {
        let mut ids = self.branches.open.iter().map(|branch| branch.id);
        ids.any(|id| id.sequence as u32 == attempt && !self.publication_of(id).is_empty())
            && !planted("answer-ahead-of-recovered-messages")
    }

    /// Like [`State::participants_of`], for a transaction that must have a record.
    pub(crate) fn recorded_participants(
        &mut self,
        id: TransactionId,
    ) -> Result<Vec<PartitionId>, PartitionStopped> {
        self.participants_of(id).ok_or_else(|| self.stop(Violation::CorruptRecord))
    }

    /// This node is no longer the primary: only the records stay.
    pub(crate) fn drop_branches(&mut self) {
        self.hide_branches();
        *self.branches = Branches::default();
        self.refresh_access_state();
    }

    /// This node has become the primary: takes over the transactions that have records.
    pub(crate) fn recover_branches(&mut self, now: Mono, wall: Wall) {
        debug_assert!(self.branches.open.is_empty(), "branches end with the role that opened them");
        self.inherit_history(wall);
        if let Err(violation) = self.open_recorded_branches(now, wall) {
            self.stop(violation);
        }
        self.refresh_access_state();
    }

    fn open_recorded_branches(&mut self, now: Mono, wall: Wall) -> Result<(), Violation> {
        for (id, record) in self.store.transactions() {
            let id = TransactionId::from_bytes(id);
            let effects = match TransactionRecord::decode(record) {
                Ok(TransactionRecord { prepared: Some(_), .. })
                    if planted("forget-a-prepare-at-failover") =>
                {
                    continue;
                }
                Ok(TransactionRecord { prepared: Some(effects), .. }) => effects,
                Ok(_) => {
                    self.branches.outcomes.push_back((id, now));
                    continue;
                }
                Err(_) => return Err(Violation::CorruptRecord),
            };
            let touched = |effect: Effect<'_>| {
                Touched::by(&effect, effect.key().map_or(ALL_KEYS, |key| self.store.hash(key)))
            };
            let touched: Result<_, _> = effect::decode(effects).map(|effect| effect.map(touched)).collect();
            self.branches.open.push(Branch {
                is_prepared: true,
                heard_at: None,
                undo: None,
                effects: effects.to_vec(),
                touched: touched.map_err(|_| Violation::CorruptEffects)?,
                ..Branch::new(id, now, wall)
            });
            // The record does not name the keys that were only read, so all keys are locked.
            if !planted("recover-without-locks") {
                let oldest = Requester { age: (0, id), holds_locks: true, is_long: false, is_script: false };
                self.branches.locks.grant(
                    LockName { db: None, hash: ALL_KEYS },
                    Mode::Exclusive,
                    oldest,
                    now,
                );
                self.branches.locks.prepared(id, true);
            }
        }
        Ok(())
    }

    fn set_record(&mut self, id: TransactionId, record: &[u8]) {
        let effect = Effect::Transaction { id: id.to_bytes(), record };
        self.store.apply(&effect, 0, Wall(0));
        self.record.push(&effect);
    }
}
