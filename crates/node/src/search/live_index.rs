//! Keeps one index up to date with the partitions.
//!
//! What is left to do is a queue of tasks, each for one partition. A query waits for those of its own partitions that
//! are older than it, and works on them meanwhile. It then takes a snapshot, so the index can go on at once.
//!
//! Where any key may be new, as at first, a *scan* of the partition is among them. Other tasks pass it, so that keys
//! which are evicted for the index leave it at once.

use crate::memory::store_limits::StoreLimits;
use crate::memory::usage::Usage;
use crate::partition::PartitionLocks;
use crate::shared::local_node::LocalNode;
use commands::search::{has_type_of, with_document};
use parking_lot::{Mutex, MutexGuard};
use search::{Extracted, Index, Schema, Snapshot};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;
use stdx::stores::IndexDefinition;
use stdx::{Mono, PartitionId, Wall};
use store::{IndexChanges, IndexNews, IndexedKeys};

/// About the nanoseconds of one step, of taking up a task, and of listing a batch of keys.
const STEP_COST: usize = 400_000;
const TASK_COST: usize = 1_000;
const LISTING_COST: usize = 10_000;
const LISTED_KEYS: usize = 64;
/// Without queries, changes are collected only so often: a key in constant change is read once each time.
const COLLECTING_PAUSE: Duration = Duration::from_millis(5);
/// How soon the background tries again while a query works on the index, or while there is no room.
const BUSY_PAUSE: Duration = Duration::from_millis(1);

/// Scans wait while the node or the store is above `maxmemory` by this share, which lets a full node build again what it had.
const SCAN_EXCESS_SHARE: u64 = 16;
/// While it is above by this share, changed keys are left to a scan too.
const CHANGES_EXCESS_SHARE: u64 = 8;
/// A merge makes no segment larger than this share of `maxmemory`, within these bounds.
const SEGMENT_SHARE: u64 = 32;
const SEGMENT_BYTES_MIN: u64 = 256 << 10;
const SEGMENT_BYTES_MAX: u64 = 64 << 20;

/// The kinds of work that take turns in the background.
const BACKGROUND: [Background; 4] =
    [Background::Changes, Background::Merging, Background::Scans, Background::Linking];

enum Background {
    Changes,
    Merging,
    Scans,
    Linking,
}

/// What the indexes of a node have in common.
pub(super) struct Common {
    pub(super) node: Arc<LocalNode>,
    pub(super) usage: Arc<Usage>,
    pub(super) store_limits: Arc<StoreLimits>,
    /// Their sizes together.
    pub(super) bytes: AtomicI64,
    pub(super) news: Arc<IndexNews>,
}

pub(crate) struct LiveIndex {
    common: Arc<Common>,
    pub(crate) schema: Arc<Schema>,
    pub(crate) keys: Arc<IndexedKeys>,
    /// Its size by partition.
    bytes: Box<[AtomicI64]>,
    /// Searches that wait in line for it give up until then, since one that had its turn has.
    pub(crate) giving_up_until: Mutex<Mono>,
    /// No partition counts its memory any more, so searches have to let go of it.
    pub(super) is_dropped: AtomicBool,
    /// Locked before any partition, and for one step at a time.
    state: Mutex<Indexing>,
}

struct Indexing {
    index: Index,
    tasks: Vec<Task>,
    /// Rises whenever changes are collected.
    clock: u64,
    collect_at: Mono,
    /// The place in [`BACKGROUND`] of the last step.
    turn: usize,
}

struct Task {
    partition: PartitionId,
    /// The clock when its changes were collected; 0 if every query needs it.
    since: u64,
    work: Work,
}

enum Work {
    /// The partition has changes.
    Take,
    Read(Vec<Box<[u8]>>),
    /// The keys that the index has, by their slots; `None` until they are listed.
    Recheck(Option<Vec<u32>>),
    /// The cursor is `None` until it has begun.
    Scan {
        cursor: Option<u64>,
        keys: Vec<Box<[u8]>>,
    },
    /// What it has read has yet to reach the snapshot.
    Flush,
}

/// What a query has to wait for.
#[derive(Clone, Copy)]
pub(crate) struct Ticket<'a> {
    clock: u64,
    wall: Wall,
    /// By partition: whether it reads that. `None` for all.
    partitions: Option<&'a [bool]>,
}

/// Why a query cannot have the index yet.
#[derive(PartialEq, Eq)]
pub(crate) enum NotYet {
    /// It has done a step, and there are more.
    Behind,
    /// The node has no memory for the rest.
    NoRoom,
}

impl LiveIndex {
    pub(super) fn new(
        common: &Arc<Common>,
        id: u64,
        definition: &IndexDefinition,
    ) -> Result<LiveIndex, String> {
        let schema =
            Arc::new(Schema::parse(&definition.arguments.iter().map(String::as_bytes).collect::<Vec<_>>())?);
        let keys = IndexedKeys {
            id,
            db: definition.db,
            prefixes: schema.prefixes.clone(),
            is_json: schema.is_json,
            changed: Mutex::default(),
            news: Arc::clone(&common.news),
        };
        let index = Index::new(Arc::clone(&schema), stdx::random::entropy_u64());
        Ok(LiveIndex {
            common: Arc::clone(common),
            schema,
            keys: Arc::new(keys),
            bytes: common.node.partition_locks().iter().map(|_| AtomicI64::new(0)).collect(),
            giving_up_until: Mutex::new(Mono(0)),
            is_dropped: AtomicBool::new(false),
            state: Mutex::new(Indexing { index, tasks: Vec::new(), clock: 1, collect_at: Mono(0), turn: 0 }),
        })
    }

    /// For a query that must see all that these partitions have now.
    pub(crate) fn ticket<'a>(&self, partitions: &'a [bool], wall: Wall) -> Ticket<'a> {
        let state = &mut *self.state.lock();
        if !stdx::planted("search-a-stale-index") {
            self.collect(state);
        }
        let partitions = (!stdx::planted("search-awaits-other-partitions")).then_some(partitions);
        Ticket { clock: state.clock, wall, partitions }
    }

    /// The index once it is as the ticket asks; until then each call does a step.
    pub(crate) fn try_snapshot(&self, ticket: Ticket<'_>) -> Result<Arc<Snapshot>, NotYet> {
        let state = &mut *self.state.lock();
        if !state.meets(ticket) {
            self.common.news.add(self.keys.id);
            let has_worked = self.step(state, ticket, false) || self.step(state, ticket, true);
            if !state.meets(ticket) {
                return Err(if has_worked { NotYet::Behind } else { NotYet::NoRoom });
            }
        }
        Ok(Arc::clone(state.index.snapshot()))
    }

    /// The index as it is.
    pub(crate) fn snapshot_now(&self) -> Arc<Snapshot> {
        Arc::clone(self.state.lock().index.snapshot())
    }

    /// The keys that it has of a partition.
    pub(crate) fn keys_of(&self, partition: PartitionId) -> Vec<Box<[u8]>> {
        let index = &self.state.lock().index;
        index.slots_of(partition).into_iter().filter_map(|slot| Some(index.key(slot)?.1)).collect()
    }

    /// How far it has come with these partitions, from 0 to 1.
    pub(crate) fn progress(&self, partitions: &[bool]) -> f64 {
        let mut left = vec![0.0; partitions.len()];
        for task in self.state.lock().tasks.iter().filter(|it| partitions[usize::from(it.partition.0)]) {
            let done = if let Work::Scan { cursor: Some(cursor), .. } = task.work { cursor } else { 0 };
            left[usize::from(task.partition.0)] = 1.0 - done as f64 / f64::from(u32::MAX);
        }
        (1.0 - left.iter().sum::<f64>() / partitions.iter().filter(|it| **it).count().max(1) as f64)
            .clamp(0.0, 1.0)
    }

    /// Visits each partition that it has more than so many keys of left to read.
    pub(super) fn visit_behind(&self, keys_max: usize, mut visit: impl FnMut(PartitionId)) {
        for Task { partition, work, .. } in &self.state.lock().tasks {
            match work {
                Work::Take | Work::Flush => {}
                Work::Read(keys) if keys.len() <= keys_max => {}
                _ => visit(*partition),
            }
        }
    }

    /// Whether it cannot be completed until memory is freed.
    pub(crate) fn lacks_room(&self) -> bool {
        !self.has_room(SCAN_EXCESS_SHARE) && self.state.lock().tasks.iter().any(Task::is_scan)
    }

    /// Returns `now` if it has done a step, and a later time if it has to wait.
    pub(super) fn work_in_background(&self, now: Mono) -> Option<Mono> {
        let Some(mut guard) = self.state.try_lock() else { return Some(now + BUSY_PAUSE) };
        let (state, has_changes) = (&mut *guard, !self.keys.changed.lock().is_empty());
        if has_changes && now >= state.collect_at {
            self.collect(state);
            state.collect_at = now + COLLECTING_PAUSE;
        }
        let ticket = Ticket { clock: u64::MAX, wall: Wall(0), partitions: None };
        let mut turns = BACKGROUND.iter().enumerate().cycle().skip(state.turn + 1).take(BACKGROUND.len());
        let chosen = turns.find(|(_, kind)| match kind {
            Background::Changes => self.step(state, ticket, false),
            Background::Merging => self.merge(state),
            Background::Scans => self.step(state, ticket, true),
            Background::Linking => state.index.snapshot().has_unlinked(),
        });
        state.turn = chosen.map_or(state.turn, |(turn, _)| turn);
        let to_link =
            matches!(chosen, Some((_, Background::Linking))).then(|| Arc::clone(state.index.snapshot()));
        let idle_until = if state.tasks.is_empty() {
            has_changes.then_some(state.collect_at)
        } else {
            Some(now + BUSY_PAUSE)
        };
        // A query on another worker comes before the next step, and need not wait for a graph.
        MutexGuard::unlock_fair(guard);
        match to_link {
            Some(snapshot) if !snapshot.link_one() => Some(now + BUSY_PAUSE),
            _ => chosen.map_or(idle_until, |_| Some(now)),
        }
    }

    /// The indexes together may always take that share: copies, a log or overhead can take a node above its limit first.
    fn has_room(&self, excess_share: u64) -> bool {
        let Common { usage, store_limits, bytes, .. } = &*self.common;
        let fits = |used: u64, limit: u64| {
            used.saturating_sub(limit).min(bytes.load(Relaxed).max(0) as u64) <= limit / excess_share
        };
        let store_limit = store_limits.bytes_max(self.keys.db);
        let store_fits = |fill: f64| fits((fill * store_limit as f64) as u64, store_limit);
        (usage.limit() == 0 || fits(usage.needed_bytes_with_new_overhead(), usage.limit()))
            && (store_limit == u64::MAX || store_limits.fill(self.keys.db).is_none_or(store_fits))
    }

    fn collect(&self, state: &mut Indexing) {
        let changed = std::mem::take(&mut *self.keys.changed.lock());
        state.tasks.extend(changed.into_iter().map(|partition| Task {
            partition,
            since: state.clock,
            work: Work::Take,
        }));
        state.clock += 1;
    }

    /// Works on the scans that a ticket needs, or else on its other tasks. False if it had nothing to do.
    fn step(&self, state: &mut Indexing, ticket: Ticket<'_>, scans: bool) -> bool {
        let is_due = state.index.first_due(ticket.wall).is_some();
        if !is_due && !state.tasks.iter().any(|it| it.is_scan() == scans && ticket.needs(it))
            || scans && !self.has_room(SCAN_EXCESS_SHARE)
        {
            return false;
        }
        let (locks, wall) =
            (&self.common.node.partition_locks(), self.common.node.clock.wall().max(ticket.wall));
        let mut step =
            Step { live: self, state, locks, has_room: self.has_room(CHANGES_EXCESS_SHARE), wall, cost: 0 };
        step.run(ticket, scans);
        self.report_bytes(state, locks);
        true
    }

    fn merge(&self, state: &mut Indexing) -> bool {
        let limit = Some(self.common.usage.limit()).filter(|limit| *limit > 0).unwrap_or(u64::MAX);
        let has_merged =
            state.index.merge((limit / SEGMENT_SHARE).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX));
        if has_merged {
            self.report_bytes(state, &self.common.node.partition_locks());
        }
        has_merged
    }

    /// Not for a partition whose changes it has taken and not worked through: that counts them itself until then.
    fn report_bytes(&self, Indexing { index, tasks, .. }: &mut Indexing, locks: &PartitionLocks) {
        for partition in index.take_recounted() {
            let mut own =
                tasks.iter().filter(|it| it.partition == partition && !matches!(it.work, Work::Take));
            let Some(handle) = locks.get(partition).filter(|_| own.clone().all(Task::is_scan)) else {
                continue;
            };
            let (counts, mut state) = (index.snapshot().counts(partition), handle.state.lock());
            let before = self.bytes[usize::from(partition.0)].swap(counts.bytes, Relaxed);
            self.common.bytes.fetch_add(counts.bytes - before, Relaxed);
            state.store.set_index_bytes(
                &self.keys,
                counts.bytes,
                counts.documents + counts.failures,
                own.next().is_some(),
            );
            state.recount_data();
        }
    }
}

impl Drop for LiveIndex {
    fn drop(&mut self) {
        self.common.bytes.fetch_sub(self.bytes.iter().map(|it| it.load(Relaxed)).sum(), Relaxed);
    }
}

impl Task {
    fn is_scan(&self) -> bool {
        matches!(self.work, Work::Scan { .. })
    }
}

impl Ticket<'_> {
    fn needs(&self, task: &Task) -> bool {
        task.since < self.clock && self.partitions.is_none_or(|all| all[usize::from(task.partition.0)])
    }
}

impl Indexing {
    fn meets(&self, ticket: Ticket<'_>) -> bool {
        !self.tasks.iter().any(|task| ticket.needs(task)) && self.index.first_due(ticket.wall).is_none()
    }

    /// One that has not begun stands for a later one of its kind too.
    fn add(&mut self, partition: PartitionId, since: u64, work: Work) {
        let is_like = |task: &&mut Task| {
            let is_new =
                matches!(task.work, Work::Recheck(None) | Work::Scan { cursor: None, .. } | Work::Flush);
            is_new
                && task.partition == partition
                && std::mem::discriminant(&task.work) == std::mem::discriminant(&work)
        };
        match self.tasks.iter_mut().find(is_like) {
            Some(task) => task.since = task.since.min(since),
            None => self.tasks.push(Task { partition, since, work }),
        }
    }
}

struct Step<'a> {
    live: &'a LiveIndex,
    state: &'a mut Indexing,
    locks: &'a PartitionLocks,
    has_room: bool,
    wall: Wall,
    cost: usize,
}

impl Step<'_> {
    /// It ends with a slice of a flush, once it has read all or the batch is full.
    fn run(&mut self, ticket: Ticket<'_>, scans: bool) {
        let is_open =
            |task: &Task| task.is_scan() == scans && !matches!(task.work, Work::Flush) && ticket.needs(task);
        let mut at = 0;
        while !self.state.index.is_batch_full() {
            if self.cost >= STEP_COST {
                return;
            } else if let Some((partition, key)) =
                self.state.index.first_due(ticket.wall).and_then(|it| self.state.index.key(it))
            {
                self.read(partition, &key);
                self.state.add(partition, 0, Work::Flush);
                continue;
            }
            let Some(skipped) = self.state.tasks[at..].iter().position(is_open) else { break };
            at += skipped;
            if !self.advance(at) {
                break;
            }
        }
        if self.state.index.flush(self.wall) {
            let Indexing { index, tasks, .. } = self.state;
            tasks
                .extract_if(.., |task| matches!(task.work, Work::Flush))
                .for_each(|task| index.recount(task.partition));
        }
    }

    /// Does the next thing for a task; false if that needs a flush first.
    fn advance(&mut self, at: usize) -> bool {
        let Indexing { index, tasks, .. } = self.state;
        let Task { partition, since, ref mut work } = tasks[at];
        let key = match work {
            Work::Read(keys) | Work::Scan { keys, .. } if !keys.is_empty() => {
                keys.pop().map(|key| (partition, key))
            }
            Work::Recheck(Some(slots)) if !slots.is_empty() => slots.pop().and_then(|slot| index.key(slot)),
            // Keys in the batch have no slots yet.
            Work::Recheck(None) if index.has_batch() => return false,
            Work::Recheck(slots @ None) => {
                self.cost += TASK_COST + slots.insert(index.slots_of(partition)).len();
                None
            }
            Work::Scan { cursor, keys } if *cursor != Some(0) => {
                *cursor = Some(self.live.list(
                    &self.locks.without_branches(partition).store,
                    cursor.unwrap_or(0),
                    self.wall,
                    keys,
                ));
                self.cost += LISTING_COST;
                None
            }
            Work::Take => {
                self.cost += TASK_COST;
                match self.locks.without_branches(partition).store.take_index_changes(&self.live.keys) {
                    Some(IndexChanges::Keys(keys)) => *work = Work::Read(keys.into_iter().collect()),
                    None => *work = Work::Flush,
                    Some(IndexChanges::All) => {
                        *work = Work::Flush;
                        self.state.add(partition, since, Work::Recheck(None));
                        self.state.add(partition, since, Work::Scan { cursor: None, keys: Vec::new() });
                    }
                }
                None
            }
            _ => {
                *work = Work::Flush;
                None
            }
        };
        key.into_iter().for_each(|(partition, key)| self.read(partition, &key));
        true
    }

    fn read(&mut self, partition: PartitionId, key: &[u8]) {
        let mut extracted = self.live.extract(&self.locks.without_branches(partition).store, key, self.wall);
        if extracted.take_if(|it| !self.has_room && !self.state.index.has(partition, key, it)).is_some() {
            self.state.add(partition, 0, Work::Scan { cursor: None, keys: Vec::new() });
        }
        self.cost += self.state.index.update(partition, key, extracted);
    }
}

impl LiveIndex {
    /// Adds some of its keys in a partition, and returns the next cursor.
    pub(super) fn list(
        &self,
        store: &store::Partition,
        cursor: u64,
        wall: Wall,
        found: &mut Vec<Box<[u8]>>,
    ) -> u64 {
        store.scan(self.keys.db, cursor, LISTED_KEYS, wall, &mut |key, entry| {
            found.extend((self.keys.has(key) && has_type_of(entry, &self.schema)).then(|| key.into()));
        })
    }

    /// What it would have of a key.
    pub(super) fn extract(&self, store: &store::Partition, key: &[u8], wall: Wall) -> Option<Extracted> {
        let (entry, mut extracted) = (store.peek(self.keys.db, key, store.hash(key), wall)?, None);
        with_document(entry, &self.schema, &mut |document| {
            extracted = Extracted::of(key, document, &self.schema);
        });
        extracted
    }
}
