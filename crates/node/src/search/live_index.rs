//! Keeps one index up to date with the partitions.
//!
//! A *round* takes the changes of all partitions and reads those keys. A query needs a round that began after it
//! did. It then shares the index, which changes only while no query has it. No writer of keys waits for either.
//!
//! Where any key may be new, as at first, a *scan* of the partition follows. Rounds go on beside it, so that keys
//! which are evicted for the index leave it at once.

use crate::memory::usage::Usage;
use crate::partition::{PartitionLocks, State};
use crate::shared::local_node::LocalNode;
use commands::search::{has_type_of, with_document};
use parking_lot::Mutex;
use search::{Extracted, Index, Schema};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;
use stdx::stores::IndexDefinition;
use stdx::{Mono, PartitionId, Wall};
use store::{IndexChanges, IndexedKeys};

/// About the nanoseconds of one step, and of listing a batch of keys.
const STEP_COST: usize = 400_000;
const LISTING_COST: usize = 10_000;
const LISTED_KEYS: usize = 64;
/// Without queries, a round begins only so often: a key in constant change is read once in each.
const ROUND_PAUSE: Duration = Duration::from_millis(5);
/// How soon the background tries again while the index is in use.
const BUSY_PAUSE: Duration = Duration::from_millis(1);

/// Scans wait while the node is above `maxmemory` by this share, which lets a full node build again what it had.
const SCAN_EXCESS_SHARE: u64 = 16;
/// While it is above by this share, changed keys are left to a scan too.
const ROUND_EXCESS_SHARE: u64 = 8;

pub(crate) struct LiveIndex {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    pub(crate) schema: Arc<Schema>,
    pub(crate) keys: Arc<IndexedKeys>,
    /// Its size by partition, and the sum over all indexes of the node.
    bytes: Box<[AtomicI64]>,
    bytes_of_all: Arc<AtomicI64>,
    /// Locked before any partition.
    state: Mutex<Indexing>,
}

struct Indexing {
    index: Arc<Index>,
    round: Round,
    scans: Scans,
    /// The background has found it in use, so the next query does that step first.
    is_step_owed: bool,
    round_at: Mono,
}

#[derive(Default)]
struct Round {
    begun: u64,
    ended: u64,
    /// The most partitions of any round, and those that this one has not come to.
    len: usize,
    waiting: Vec<PartitionId>,
    task: Option<Task>,
}

/// What is left to do in one partition.
struct Task {
    partition: PartitionId,
    keys: Vec<Box<[u8]>>,
    more: More,
}

/// If any key may have changed: those that the index has after this one.
enum More {
    Indexed(Option<Box<[u8]>>),
    None,
}

#[derive(Default)]
struct Scans {
    /// Each with the round that has asked for it. Only the first is under way.
    partitions: VecDeque<(PartitionId, u64)>,
    /// `None` until that has begun.
    cursor: Option<u64>,
    keys: Vec<Box<[u8]>>,
    /// A key has left the index for lack of memory, so every query needs all scans.
    has_lost_keys: bool,
}

impl Scans {
    fn add(&mut self, partition: PartitionId, round: u64) {
        if !self.partitions.iter().skip(self.cursor.is_some().into()).any(|(id, _)| *id == partition) {
            self.partitions.push_back((partition, round));
        }
    }

    fn have_ended_for(&self, round: u64) -> bool {
        self.partitions.front().is_none_or(|(_, of)| *of > round && !self.has_lost_keys)
    }
}

/// What a query has to wait for.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    round: u64,
    wall: Wall,
}

/// Why a query cannot have the index yet.
#[derive(PartialEq, Eq)]
pub(crate) enum NotYet {
    /// It has done a step, and there are more.
    Behind,
    /// Earlier queries have it.
    InUse,
    /// The node has no memory for the rest.
    NoRoom,
}

impl LiveIndex {
    pub(super) fn new(
        node: &Arc<LocalNode>,
        usage: &Arc<Usage>,
        bytes_of_all: &Arc<AtomicI64>,
        definition: &IndexDefinition,
    ) -> Result<LiveIndex, String> {
        let schema =
            Arc::new(Schema::parse(&definition.arguments.iter().map(String::as_bytes).collect::<Vec<_>>())?);
        let keys =
            IndexedKeys { db: definition.db, prefixes: schema.prefixes.clone(), changed: Mutex::default() };
        let index = Arc::new(Index::new(Arc::clone(&schema)));
        let state = Indexing {
            index,
            round: Round::default(),
            scans: Scans::default(),
            is_step_owed: false,
            round_at: Mono(0),
        };
        Ok(LiveIndex {
            node: Arc::clone(node),
            usage: Arc::clone(usage),
            schema,
            keys: Arc::new(keys),
            bytes: node.partition_locks().iter().map(|_| AtomicI64::new(0)).collect(),
            bytes_of_all: Arc::clone(bytes_of_all),
            state: Mutex::new(state),
        })
    }

    /// For a query that must see all that the partitions have now.
    pub(crate) fn ticket(&self, wall: Wall) -> Ticket {
        let state = self.state.lock();
        Ticket {
            round: state.round.begun
                + u64::from(self.has_changes() && !stdx::planted("search-a-stale-index")),
            wall,
        }
    }

    /// The index once it is as the ticket asks; until then each call does a step.
    pub(crate) fn try_share(&self, ticket: Ticket) -> Result<Arc<Index>, NotYet> {
        let state = &mut *self.state.lock();
        if state.is_step_owed || !state.meets(ticket) {
            self.step(state, ticket)?;
        }
        if state.meets(ticket) { Ok(Arc::clone(&state.index)) } else { Err(NotYet::Behind) }
    }

    /// The index as it is.
    pub(crate) fn share_now(&self) -> Arc<Index> {
        Arc::clone(&self.state.lock().index)
    }

    /// How far the current round and the scans have come, from 0 to 1.
    pub(crate) fn progress(&self) -> f64 {
        let Indexing { round, scans, .. } = &*self.state.lock();
        let left = round.waiting.len() + usize::from(round.task.is_some()) + scans.partitions.len();
        let of_scan = scans.cursor.unwrap_or(0) as f64 / f64::from(u32::MAX);
        (1.0 - (left as f64 - of_scan) / round.len.max(1) as f64).clamp(0.0, 1.0)
    }

    /// Whether it cannot be completed until memory is freed.
    pub(crate) fn lacks_room(&self) -> bool {
        !self.has_room(SCAN_EXCESS_SHARE) && !self.state.lock().scans.partitions.is_empty()
    }

    /// Returns `now` if it has done a step, and a later time if it has to wait.
    pub(super) fn work_in_background(&self, now: Mono) -> Option<Mono> {
        let Some(mut state) = self.state.try_lock() else { return Some(now + BUSY_PAUSE) };
        let begins = now >= state.round_at && self.has_changes();
        let ticket =
            Ticket { round: state.round.begun.max(state.round.ended + u64::from(begins)), wall: Wall(0) };
        if state.meets(ticket) && !state.index.has_unlinked() {
            return (now < state.round_at).then_some(state.round_at);
        } else if begins {
            state.round_at = now + ROUND_PAUSE;
        }
        state.is_step_owed = true;
        Some(if self.step(&mut state, ticket).is_ok() { now } else { now + BUSY_PAUSE })
    }

    /// The indexes together may always take that share: copies, a log or overhead can take a node above its limit first.
    fn has_room(&self, excess_share: u64) -> bool {
        let limit = self.usage.limit();
        let excess = self.usage.needed_bytes_with_new_overhead().saturating_sub(limit);
        limit == 0 || excess.min(self.bytes_of_all.load(Relaxed).max(0) as u64) <= limit / excess_share
    }

    fn has_changes(&self) -> bool {
        !self.keys.changed.lock().is_empty()
    }

    /// Works towards a ticket, or else on the graphs.
    fn step(&self, state: &mut Indexing, ticket: Ticket) -> Result<(), NotYet> {
        let index = Arc::get_mut(&mut state.index).ok_or(NotYet::InUse)?;
        let locks = &self.node.partition_locks();
        let mut step = Step {
            live: self,
            index,
            scans: &mut state.scans,
            has_room: self.has_room(ROUND_EXCESS_SHARE),
            locks,
            wall: self.node.clock.wall().max(ticket.wall),
            cost: 0,
        };
        while step.cost < STEP_COST && state.round.ended < ticket.round {
            step.advance(&mut state.round);
        }
        while step.cost < STEP_COST
            && let Some((partition, key)) = step.index.first_due(ticket.wall)
        {
            step.read(partition, &key);
        }
        // Rounds without end must not stop the scans.
        let (may_scan, cost_max) =
            (step.has_room && self.has_room(SCAN_EXCESS_SHARE), STEP_COST.max(step.cost + STEP_COST / 4));
        while may_scan && step.cost < cost_max && step.scan() {}
        let unfinished = state.round.task.as_ref().map(|task| task.partition);
        step.index
            .take_recounted()
            .into_iter()
            .filter(|id| Some(*id) != unfinished)
            .for_each(|id| step.report_bytes(id));
        if std::mem::take(&mut state.is_step_owed) && step.cost < STEP_COST {
            step.index.link_one();
        }
        if step.cost == 0 && !step.scans.have_ended_for(ticket.round) { Err(NotYet::NoRoom) } else { Ok(()) }
    }
}

impl Drop for LiveIndex {
    fn drop(&mut self) {
        self.bytes_of_all.fetch_sub(self.bytes.iter().map(|it| it.load(Relaxed)).sum(), Relaxed);
    }
}

impl Indexing {
    fn meets(&self, ticket: Ticket) -> bool {
        self.round.ended >= ticket.round
            && self.scans.have_ended_for(ticket.round)
            && self.index.first_due(ticket.wall).is_none()
    }
}

struct Step<'a> {
    live: &'a LiveIndex,
    index: &'a mut Index,
    scans: &'a mut Scans,
    has_room: bool,
    locks: &'a PartitionLocks,
    wall: Wall,
    cost: usize,
}

impl Step<'_> {
    fn advance(&mut self, round: &mut Round) {
        if let Some(task) = &mut round.task {
            if let Some(key) = task.keys.pop() {
                self.read(task.partition, &key);
            } else if !self.list(task) {
                self.report_bytes(task.partition);
                round.task = None;
            }
        } else if let Some(partition) = round.waiting.pop() {
            let changes = self.committed(partition).store.take_index_changes(&self.live.keys);
            round.task = changes.map(|changes| match changes {
                IndexChanges::Keys(keys) => {
                    Task { partition, keys: keys.into_iter().collect(), more: More::None }
                }
                IndexChanges::All => {
                    self.scans.add(partition, round.begun);
                    Task { partition, keys: Vec::new(), more: More::Indexed(None) }
                }
            });
        } else if round.ended < round.begun {
            round.ended = round.begun;
        } else {
            round.waiting = std::mem::take(&mut self.live.keys.changed.lock());
            (round.begun, round.len) = (round.begun + 1, round.len.max(round.waiting.len()));
        }
    }

    /// Gives a task its next keys; false if it has ended.
    fn list(&self, task: &mut Task) -> bool {
        let More::Indexed(after) = &task.more else { return false };
        task.keys
            .extend(self.index.keys_after(task.partition, after.as_deref()).take(LISTED_KEYS).map(Box::from));
        task.more = task.keys.last().map_or(More::None, |last| More::Indexed(Some(last.clone())));
        true
    }

    /// Advances the first scan; false if there is none.
    fn scan(&mut self) -> bool {
        let Some(&(partition, _)) = self.scans.partitions.front() else { return false };
        if let Some(key) = self.scans.keys.pop() {
            self.read(partition, &key);
        } else if self.scans.cursor.take_if(|cursor| *cursor == 0).is_some() {
            self.scans.partitions.pop_front();
            self.scans.has_lost_keys &= !self.scans.partitions.is_empty();
            self.report_bytes(partition);
        } else {
            let (LiveIndex { keys, schema, .. }, state) = (self.live, self.locks.without_branches(partition));
            let next = state.store.scan(
                keys.db,
                self.scans.cursor.unwrap_or(0),
                LISTED_KEYS,
                self.wall,
                &mut |key, entry| {
                    self.scans.keys.extend((keys.has(key) && has_type_of(entry, schema)).then(|| key.into()));
                },
            );
            self.scans.cursor = Some(next);
            self.cost += LISTING_COST;
        }
        true
    }

    fn read(&mut self, partition: PartitionId, key: &[u8]) {
        let LiveIndex { keys, schema, .. } = self.live;
        let (state, mut extracted) = (self.committed(partition), None);
        if let Some(entry) = state.store.peek(keys.db, key, state.store.hash(key), self.wall) {
            with_document(entry, schema, &mut |document| extracted = Some(Extracted::of(document, schema)));
        }
        drop(state);
        if extracted.take_if(|it| !self.has_room && !self.index.has(partition, key, it)).is_some() {
            self.scans.add(partition, 0);
            self.scans.has_lost_keys = true;
        }
        self.cost += self.index.update(partition, key, extracted);
    }

    fn report_bytes(&self, partition: PartitionId) {
        let is_scanning = self.scans.partitions.iter().any(|(id, _)| *id == partition);
        let (counts, mut state) = (self.index.counts(partition), self.committed(partition));
        let before = self.live.bytes[usize::from(partition.0)].swap(counts.bytes, Relaxed);
        self.live.bytes_of_all.fetch_add(counts.bytes - before, Relaxed);
        state.store.set_index_bytes(
            &self.live.keys,
            counts.bytes,
            counts.documents + counts.failures,
            is_scanning,
        );
        state.recount_data();
    }

    fn committed(&self, partition: PartitionId) -> parking_lot::MappedMutexGuard<'_, State> {
        self.locks.without_branches(partition)
    }
}
