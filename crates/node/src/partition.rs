//! One partition on this node: its store, its role, and the replies that wait for its commits.
//!
//! One lock guards all of a partition's state, so that a command, its effect record, its place in the log and
//! the registration of the waiting reply are one step. Methods here assume that the lock is held.

pub(crate) mod blocked_clients;
mod cache_leases;
pub(crate) mod closed_prefix;
mod commit_gate;
pub(crate) mod completions;
mod emptied;
pub(crate) mod expiry;
pub(crate) mod journal;
pub(crate) mod min_replicas;
pub(crate) mod mutexes;
pub(crate) mod pending_invalidations;
pub(crate) mod read_lease;
pub(crate) mod readers;
pub(crate) mod replica_data;
mod role;
pub(crate) mod running_invalidations;
pub(crate) mod serving;
pub(crate) mod stop;
pub(crate) mod unpersisted;
mod watched_keys;

pub(crate) use self::journal::{Copying, HeldAnswer, Journal, Kept};
pub(crate) use self::min_replicas::NO_REPLICAS;
pub(crate) use self::mutexes::{CachedGuard, Locked, LockedState, PartitionLocks};
pub(crate) use self::serving::Refusal;
pub(crate) use self::watched_keys::WatchToken;
pub(crate) use crate::transaction::locks::{ALL_KEYS, Blocker, LockName, locked_out};
pub(crate) use crate::transaction::partition::branch::{Vote, Votes};

use self::blocked_clients::BlockedClients;
use self::pending_invalidations::PendingInvalidations;
use self::read_lease::ReadLease;
use self::readers::Readers;
use self::replica_data::{Chunks, Copy, apply_all};
use self::running_invalidations::RunningInvalidations;
use self::stop::Stopped;
use self::unpersisted::Unpersisted;
use self::watched_keys::Watches;
use crate::base::{ReplyTo, Wake};
use crate::cuts::partition::OpenCuts;
use crate::followers::backlog::Backlog;
use crate::memory::partition::credit::Credit;
use crate::memory::partition::data_meter::{DataMeter, Pooled};
use crate::transaction::partition::branch::Branches;
use crate::transaction::partition::change_times::ChangeTimes;
use commands::context::Touched;
use effect::RecordBuilder;
use replication::{ChunkSource, Follower, FollowerStage, Message, Primary};
use std::collections::VecDeque;
use std::sync::Arc;
use stdx::limits::QUEUE_KEPT_MAX;
use stdx::{Cursor, Epoch, Mono, NodeId, Seq, Wall, planted};
use store::{Garbage, Partition};

/// Most unconfirmed writes that a read searches for its key.
const WRITES_LOOKED_AT_MAX: usize = 64;

/// What a command has to check before it runs, besides role and primary epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AccessState {
    /// Nothing.
    Open,
    /// Whether a hand-over is in progress, and whether its keys are locked, reserved or being invalidated.
    Guarded,
}

/// This node's role for the partition, with the state that goes with it.
pub(crate) enum Role {
    /// Nothing: the store is empty.
    None,
    /// Executes commands.
    Primary(Primary),
    /// Applies the stream of `primary`.
    Follower { follower: Follower, primary: NodeId },
    /// A primary that has found an invariant broken: see [`stop`].
    Stopped(Box<Stopped>),
}

/// The state behind the lock. Fields that every command reads come first, within one cache line.
#[repr(C)]
pub(crate) struct State {
    /// Primary epoch of the assignment this state reflects.
    pub(crate) primary_epoch: Epoch,
    /// Follows from `is_handing_over`, `branches`, `blocked` and `running_invalidations`.
    pub(crate) access_state: AccessState,
    /// Keys written but not committed: counter, database, hash.
    uncommitted: VecDeque<(u64, u8, u64)>,
    pub(crate) role: Role,
    pub(crate) store: Partition,
    pub(crate) record: RecordBuilder,
    pub(crate) touched: Vec<Touched>,
    /// When keys have changed last.
    pub(crate) change_times: ChangeTimes,
    /// At a primary: the read leases of its replicas.
    pub(crate) readers: Readers,
    /// At a replica: its own.
    pub(crate) read_lease: ReadLease,
    /// Commands are deferred, and transactions drained.
    pub(crate) is_handing_over: bool,
    /// What transactions have done and locked here.
    pub(crate) branches: Box<Branches>,
    /// Epoch of the assignment this state reflects.
    pub(crate) epoch: Epoch,
    /// Epoch in which the data held began.
    born: Epoch,
    /// Replies that wait until the counter is committed, oldest first.
    waiters: VecDeque<Waiter>,
    /// Keys that transactions watch.
    pub(crate) watches: Watches,
    pub(crate) completions: completions::Completions,
    /// Already in its worker's replication queue.
    pub(crate) is_replication_queued: bool,
    /// The worker whose links carry its records, if one has taken that over from its owner.
    pub(crate) sender: Option<u16>,
    /// Its keys are reported to the evictor.
    pub(crate) watched: bool,
    /// Its journal, if the node has persistence.
    pub(crate) kept: Option<Kept>,
    /// What is kept off the disk.
    pub(crate) unpersisted: Box<Unpersisted>,
    /// Records that are not durable yet: the journal position after each, and its counter.
    awaited: VecDeque<(u64, u64)>,
    pub(crate) open_cuts: OpenCuts,
    /// `Some` while the cluster has followers.
    pub(crate) backlog: Option<Box<Backlog>>,
    /// Clients blocked on its keys.
    pub(crate) blocked: BlockedClients,
    /// Invalidations of tags and prefixes that are between their passes.
    pub(crate) running_invalidations: Box<RunningInvalidations>,
    /// How far the last search for a closed prefix has come.
    prefix_search: Option<Box<closed_prefix::Search>>,
    /// Invalidations not sent yet; `Some` while any client tracks keys.
    pub(crate) invalidations: Option<Box<PendingInvalidations>>,
    /// The snapshot in progress.
    pub(crate) copying: Option<Copying>,
    /// Snapshots in a row that were given up for the writes during them.
    pub(crate) outrun_snapshots: u8,
    /// The epoch of the last [`State::log_latest_uses`].
    pub(crate) uses_logged_in: Epoch,
    /// The last record of complete data that is held without a role: restored at startup, or kept when the
    /// role ended because it is likely to be needed again.
    unowned: Option<Seq>,
    /// The store has the beginning of a copy that is being read from a snapshot while the node runs.
    pub(crate) is_restoring: bool,
    /// Where the bytes of the store are counted, and how many are.
    pub(crate) meter: Arc<DataMeter>,
    pub(crate) counted_bytes: u64,
    pub(crate) uncounted_bytes: u64,
    /// At a primary, those of its in-sync replicas.
    pub(crate) credits: Box<[Arc<Credit>]>,
    /// `Some` while any store has an eviction policy of its own.
    pub(crate) pooled: Option<Box<Pooled>>,
    /// Its size when the primary attached it last; `None` if it was empty.
    pub(crate) bytes_when_attached: Option<u64>,
    /// Size that the data had reached when a sync was abandoned for lack of memory, and when that was.
    pub(crate) abandoned_sync: Option<(u64, Mono)>,
}

/// A reply that waits for a commit.
struct Waiter {
    counter: u64,
    reply_to: ReplyTo,
    /// Whether its command changed anything, here or in another partition.
    wrote: bool,
}

/// What a change of role leaves behind, to be dealt with outside the lock.
#[derive(Default)]
pub(crate) struct RoleChange {
    /// Replies that will never be confirmed, and whether their commands wrote.
    pub(crate) unconfirmed: Vec<(ReplyTo, bool)>,
    /// Replies whose writes are committed after all.
    pub(crate) released: Vec<ReplyTo>,
    /// Blocked clients that have to retry at the new primary.
    pub(crate) woken: Vec<Wake>,
    /// Data to drop.
    pub(crate) garbage: Option<Garbage>,
    /// Whether there is something to send.
    pub(crate) to_replicate: bool,
}

impl State {
    /// An empty partition that has no role yet.
    pub(crate) fn new(hash_seed: u64) -> State {
        State {
            store: Partition::new(hash_seed),
            record: RecordBuilder::new(),
            touched: Vec::new(),
            role: Role::None,
            epoch: Epoch(0),
            primary_epoch: Epoch(0),
            born: Epoch(0),
            waiters: VecDeque::new(),
            uncommitted: VecDeque::new(),
            watches: Watches::default(),
            completions: completions::Completions::default(),
            access_state: AccessState::Open,
            change_times: ChangeTimes::default(),
            readers: Readers::default(),
            read_lease: ReadLease::default(),
            is_handing_over: false,
            branches: Box::default(),
            is_replication_queued: false,
            sender: None,
            watched: false,
            kept: None,
            awaited: VecDeque::new(),
            open_cuts: VecDeque::new(),
            backlog: None,
            blocked: BlockedClients::default(),
            running_invalidations: Box::default(),
            prefix_search: None,
            invalidations: None,
            copying: None,
            outrun_snapshots: 0,
            uses_logged_in: Epoch(0),
            unowned: None,
            is_restoring: false,
            meter: Arc::new(DataMeter::unused()),
            pooled: None,
            unpersisted: Box::default(),
            counted_bytes: 0,
            uncounted_bytes: 0,
            credits: Box::default(),
            bytes_when_attached: None,
            abandoned_sync: None,
        }
    }

    /// Epoch in which the data held began.
    pub(crate) fn born(&self) -> Epoch {
        self.born
    }

    /// The last record that is part of the data held.
    pub(crate) fn last(&self) -> Seq {
        match &self.role {
            Role::None => self.unowned.unwrap_or_default(),
            Role::Primary(primary) => primary.last(),
            Role::Follower { follower, .. } => follower.last(),
            Role::Stopped(stopped) => stopped.log.last(),
        }
    }

    /// Whether the data held is complete; `None` if there is none.
    pub(crate) fn is_whole(&self) -> Option<bool> {
        match &self.role {
            Role::None => self.unowned.map(|_| true),
            Role::Primary(_) => Some(true),
            Role::Follower { follower, .. } => Some(follower.stage() == FollowerStage::Usable),
            Role::Stopped(_) => Some(false),
        }
    }

    /// Whether this node has a role here, and complete data.
    pub(crate) fn has_whole_copy(&self) -> bool {
        !matches!(self.role, Role::None) && self.is_whole() == Some(true)
    }

    /// Notes that the data was restored at startup, as of record `at`.
    pub(crate) fn restored(&mut self, born: Epoch, at: Seq) {
        debug_assert!(matches!(self.role, Role::None), "data is restored before the partition has a role");
        (self.born, self.unowned) = (born, Some(at));
    }

    /// Drops the beginning of a copy that was being read from a snapshot, if there is one.
    pub(crate) fn abandon_restore(&mut self) {
        if std::mem::take(&mut self.is_restoring) {
            self.store.clear();
        }
    }

    /// Drops data that is held without a role, if any, and returns it to be freed.
    pub(crate) fn drop_unowned(&mut self) -> Option<Garbage> {
        self.unowned.take()?;
        debug_assert!(matches!(self.role, Role::None), "a role takes over the data that it finds");
        self.copying = None;
        self.store.clear();
        self.unpersisted.start_over(None, self.born);
        if let Some(Kept { journal, partition, .. }) = &self.kept {
            journal.dropped(*partition);
        }
        Some(self.store.take_garbage())
    }

    /// The primary, if this node is it.
    pub(crate) fn primary(&mut self) -> Option<&mut Primary> {
        match &mut self.role {
            Role::Primary(primary) => Some(primary),
            _ => None,
        }
    }

    /// Begins or ends a hand-over.
    pub(crate) fn set_handing_over(&mut self, is_handing_over: bool) {
        self.is_handing_over = is_handing_over;
        self.refresh_access_state();
    }

    pub(crate) fn refresh_access_state(&mut self) {
        let is_guarded = self.is_handing_over
            || !self.branches.open.is_empty()
            || self.blocked.has_reservations()
            || !self.running_invalidations.is_empty();
        self.access_state = if is_guarded { AccessState::Guarded } else { AccessState::Open };
    }

    /// Whether a replica, a disk or a follower keeps what is logged here.
    pub(crate) fn is_kept(&self) -> bool {
        self.kept.is_some()
            || self.backlog.is_some()
            || matches!(&self.role, Role::Primary(primary) if primary.has_peers())
    }

    /// Whether effects have to be encoded: for the journal, a snapshot, replicas or invalidations.
    #[inline]
    pub(crate) fn is_logged(&self) -> bool {
        self.kept.is_some() || self.backlog.is_some() || self.copying.is_some() || self.has_peers()
    }

    /// Whether changes have to be sent on: to replicas, or to tracking clients.
    #[inline]
    pub(crate) fn has_peers(&self) -> bool {
        matches!(&self.role, Role::Primary(primary) if primary.has_peers() || self.invalidations.is_some())
    }

    /// Whether a peer can be sent something now.
    pub(crate) fn has_work_for_peers(&self) -> bool {
        let Role::Primary(primary) = &self.role else { return false };
        let last = primary.last().counter;
        primary.peers().iter().any(|peer| match peer.stage {
            replication::Stage::Streaming => peer.sent < last || peer.keeps_much(primary.committed()),
            replication::Stage::Syncing { sent_all, .. } => !sent_all || peer.sent < last,
            _ => false,
        })
    }

    /// Closes a command that has just run: logs its effects, notes what is uncommitted, bumps watches.
    /// Returns the counter of its record, if it wrote anything.
    #[inline]
    pub(crate) fn conclude(&mut self, now: Mono) -> Option<u64> {
        if self.touched.is_empty() { None } else { Some(self.log(now)) }
    }

    /// Whether the command that has just run only removes data here.
    pub(crate) fn only_loses(&self) -> bool {
        !self.touched.is_empty()
            && effect::decode(self.record.bytes())
                .all(|effect| effect.is_ok_and(|effect| effect.takes_away()))
    }

    /// Logs the effects that have been noted as one record, and returns its counter.
    pub(crate) fn log(&mut self, now: Mono) -> u64 {
        self.log_with(None, now)
    }

    /// Like [`State::log`]. Replicas get `for_replicas` in place of the effects.
    #[inline(always)]
    pub(crate) fn log_with(&mut self, for_replicas: Option<&[u8]>, now: Mono) -> u64 {
        if self.meter.clock.get() > 0 {
            self.mark_cut(!self.record.is_empty(), now);
            if let Some(backlog) = &mut self.backlog {
                backlog.note(self.record.bytes(), &self.store);
            }
        }
        self.log_marked(for_replicas, now)
    }

    #[inline(always)]
    pub(crate) fn log_marked(&mut self, for_replicas: Option<&[u8]>, now: Mono) -> u64 {
        let record = &mut self.record;
        debug_assert!(!record.is_corrupt(), "the effects of a handler are checked first");
        let Role::Primary(primary) = &mut self.role else {
            unreachable!("only a primary runs commands");
        };
        debug_assert_eq!(primary.primary_epoch(), self.primary_epoch, "a primary ends with its epoch");

        let mut is_omitted = false;
        if let Some(kept) = &self.kept {
            let Kept { journal, partition, .. } = kept;
            let effects = self.unpersisted.for_journal(&self.store, record.bytes());
            is_omitted = effects.is_empty() && !record.is_empty();
            let confirms = journal.confirms() && !is_omitted;
            if confirms && self.awaited.is_empty() {
                // Register first: once appended, the record may become durable at any time.
                kept.awaits();
            }
            let seq @ Seq { counter, .. } = primary.next_seq();
            let position = journal.record(*partition, seq, &effects);
            if confirms {
                debug_assert!(
                    self.awaited.back().is_none_or(|newest| *newest < (position, counter)),
                    "the journal has records in log order"
                );
                self.awaited.push_back((position, counter));
            }
        }
        if let Some(copying) = &mut self.copying {
            copying.note(primary.next_seq(), self.store.cut(), record.bytes());
        }
        if let Some(invalidations) = &mut self.invalidations {
            invalidations.note(record.bytes(), &self.store);
        }
        let counter = match for_replicas {
            None if record.bytes().len() > replication::RECORDS_BYTES_MAX => {
                primary.append_owned(record.take(), now)
            }
            _ => primary.append(for_replicas.unwrap_or(record.bytes()), now),
        };
        if is_omitted {
            // It waits only for the records before it.
            match self.awaited.back_mut() {
                Some(newest) => newest.1 = counter,
                None => primary.durable(counter),
            }
        }
        record.clear();
        // A failover could still lose this write, so reads of its keys have to wait for its commit.
        if primary.committed() < counter {
            self.uncommitted.extend(self.touched.iter().map(|it| (counter, it.place.0, it.place.1)));
        }
        if !self.watches.is_empty() {
            self.watches.note(&self.touched, primary.last());
        }
        if !self.blocked.is_empty() {
            self.blocked.note(&self.touched);
        }
        self.touched.iter().for_each(|touched| self.change_times.note(touched.place.1));
        self.touched.clear();
        self.touched.shrink_to(QUEUE_KEPT_MAX);
        self.count_data();
        counter
    }

    /// Handles a primary's message about this partition and returns the answer, if any.
    pub(crate) fn follow(&mut self, message: Message<'_>, now: Wall) -> Option<Message<'static>> {
        let (theirs, stream) = message.sent_by_primary()?;
        // A map that has yet to arrive may drop this data, and so void the position reported now.
        if matches!(message, Message::Attach { epoch, .. } if epoch > self.epoch)
            && !planted("attach-by-an-old-map")
        {
            return Some(Message::Behind { primary_epoch: self.primary_epoch, stream });
        }
        let State {
            store,
            role,
            primary_epoch,
            born,
            kept,
            copying,
            unpersisted,
            watches,
            completions,
            backlog,
            ..
        } = self;
        match role {
            Role::Follower { follower, .. } => {
                let mut answer = follower.step(
                    message,
                    &mut Copy {
                        store,
                        now,
                        born: *born,
                        kept: kept.as_ref(),
                        copying,
                        unpersisted,
                        watches,
                        completions,
                        backlog,
                    },
                );
                if let Some(Message::Position { usable, .. }) = &mut answer {
                    *usable &= !unpersisted.is_partial;
                }
                answer
            }
            _ if theirs < *primary_epoch => Some(Message::Fenced { primary_epoch: *primary_epoch }),
            // Our map does not know that role yet.
            _ => Some(Message::Behind { primary_epoch: *primary_epoch, stream }),
        }
    }

    /// Abandons an unfinished sync and drops its data; the answer informs the primary.
    pub(crate) fn give_up_copy(&mut self, now: Wall) -> Option<Message<'static>> {
        let State {
            store,
            role: Role::Follower { follower, .. },
            born,
            kept,
            copying,
            unpersisted,
            watches,
            completions,
            backlog,
            ..
        } = self
        else {
            return None;
        };
        follower.give_up_copy(&mut Copy {
            store,
            now,
            born: *born,
            kept: kept.as_ref(),
            copying,
            unpersisted,
            watches,
            completions,
            backlog,
        })
    }

    /// Bytes of records that are kept until replicas or a snapshot have them, or until their outcome is known.
    pub(crate) fn record_bytes(&self) -> usize {
        let logged = match &self.role {
            Role::None => 0,
            Role::Primary(primary) => primary.kept_bytes(),
            Role::Follower { follower, .. } => follower.kept_bytes(),
            Role::Stopped(stopped) => stopped.log.bytes(),
        };
        logged
            + self.store.transaction_bytes()
            + self.completions.len_bytes()
            + self.copying.as_ref().map_or(0, |copying| copying.written.len())
    }

    /// Applies effects from the journal; false if they are corrupt.
    pub(crate) fn apply_all(&mut self, effects: &[u8], now: Wall) -> bool {
        apply_all(&mut self.store, effects, now)
    }

    /// A chunk of the partition's data from `cursor` on, and the next cursor. Staged values come first, by their own.
    pub(crate) fn piece(&mut self, staged: &mut Option<Cursor>, cursor: Cursor) -> (Vec<u8>, Option<Cursor>) {
        self.hide_branches();
        let mut chunks = Chunks::of(&self.store, &self.meter);
        while let Some(from) = *staged {
            let (effects, next) = chunks.leading_chunk(from);
            *staged = next;
            if !effects.is_empty() {
                return (effects, Some(cursor));
            }
        }
        chunks.piece(cursor)
    }

    fn syncs_a_peer(&mut self) -> bool {
        let syncs = |peer: &replication::Peer| matches!(peer.stage, replication::Stage::Syncing { .. });
        self.primary().is_some_and(|primary| primary.peers().iter().any(syncs))
    }

    /// Frees what the store keeps for saves and syncs, once none is in progress.
    pub(crate) fn end_abandoned_snapshots(&mut self) {
        if self.copying.is_none() && !self.syncs_a_peer() {
            self.store.end_snapshots();
        }
    }

    /// Sends what the peers can take.
    pub(crate) fn send_to_peers(&mut self, attach: bool, send: &mut dyn FnMut(NodeId, Message<'_>) -> bool) {
        if attach {
            self.end_abandoned_snapshots();
        }
        if self.access_state == AccessState::Guarded && self.syncs_a_peer() {
            self.hide_branches();
        }
        if let Role::Primary(primary) = &mut self.role {
            primary.send_to_peers(&mut Chunks::of(&self.store, &self.meter), attach, send);
        }
    }
}

/// Notes the keys of inherited records that a new primary cannot know to be committed. Another in-sync
/// replica may lack them and become primary next, so no client may see them until it has confirmed them.
fn note_uncommitted(primary: &Primary, store: &Partition, uncommitted: &mut VecDeque<(u64, u8, u64)>) {
    for (seq, effects) in primary.unconfirmed().iter() {
        let is_data = |it: &effect::Effect<'_>| {
            !matches!(
                it,
                effect::Effect::Metadata { kind: effect::Metadata::Completions | effect::Metadata::Cut, .. }
            )
        };
        for effect in effect::decode(effects).flatten().filter(is_data) {
            let hash = effect.key().map_or(commands::context::TOUCHED_ALL, |key| store.hash(key));
            uncommitted.push_back((seq.counter, effect.db(), hash));
        }
    }
}
