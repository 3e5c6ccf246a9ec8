//! Keeps one index up to date with the partitions.
//!
//! A *round* takes the changes of all partitions and reads those keys. A query needs a round that began after it
//! did. It then shares the index, which changes only while no query has it. No writer of keys waits for either.

use crate::partition::{PartitionLocks, State};
use crate::shared::Shared;
use commands::search::{has_type_of, with_document};
use parking_lot::Mutex;
use search::{Extracted, Index, Schema};
use std::sync::Arc;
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

pub(crate) struct LiveIndex {
    pub(crate) schema: Arc<Schema>,
    pub(crate) keys: Arc<IndexedKeys>,
    /// Locked before any partition.
    state: Mutex<Indexing>,
}

struct Indexing {
    index: Arc<Index>,
    round: Round,
    /// The background has found it in use, so the next query does that step first.
    is_step_owed: bool,
    round_at: Mono,
}

#[derive(Default)]
struct Round {
    begun: u64,
    ended: u64,
    /// How many partitions it has, and those that it has not come to.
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

/// If any key may have changed: those that the index has after this one, and then the partition's from this cursor.
enum More {
    Indexed(Option<Box<[u8]>>),
    Stored(u64),
    None,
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
}

impl LiveIndex {
    pub(super) fn new(definition: &IndexDefinition) -> Result<LiveIndex, String> {
        let schema =
            Arc::new(Schema::parse(&definition.arguments.iter().map(String::as_bytes).collect::<Vec<_>>())?);
        let keys =
            IndexedKeys { db: definition.db, prefixes: schema.prefixes.clone(), changed: Mutex::default() };
        let index = Arc::new(Index::new(Arc::clone(&schema)));
        let state = Indexing { index, round: Round::default(), is_step_owed: false, round_at: Mono(0) };
        Ok(LiveIndex { schema, keys: Arc::new(keys), state: Mutex::new(state) })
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
    pub(crate) fn try_share(&self, shared: &Shared, ticket: Ticket) -> Result<Arc<Index>, NotYet> {
        let state = &mut *self.state.lock();
        if state.is_step_owed || !state.meets(ticket) {
            self.step(state, shared, ticket)?;
        }
        if state.meets(ticket) { Ok(Arc::clone(&state.index)) } else { Err(NotYet::Behind) }
    }

    /// The index as it is.
    pub(crate) fn share_now(&self) -> Arc<Index> {
        Arc::clone(&self.state.lock().index)
    }

    /// How far the current round has come, from 0 to 1.
    pub(crate) fn progress(&self) -> f64 {
        let Round { len, waiting, task, .. } = &self.state.lock().round;
        let of_task = task.as_ref().map_or(0.0, |task| match task.more {
            More::Stored(cursor) => 1.0 - cursor as f64 / f64::from(u32::MAX),
            More::Indexed(_) => 1.0,
            More::None => 0.01,
        });
        1.0 - (waiting.len() as f64 + of_task) / (*len).max(1) as f64
    }

    /// Returns `now` if it has done a step, and a later time if it has to wait.
    pub(super) fn work_in_background(&self, shared: &Shared, now: Mono) -> Option<Mono> {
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
        Some(if self.step(&mut state, shared, ticket).is_ok() { now } else { now + BUSY_PAUSE })
    }

    fn has_changes(&self) -> bool {
        !self.keys.changed.lock().is_empty()
    }

    /// Works towards a ticket, or else on the graphs.
    fn step(&self, state: &mut Indexing, shared: &Shared, ticket: Ticket) -> Result<(), NotYet> {
        let index = Arc::get_mut(&mut state.index).ok_or(NotYet::InUse)?;
        let locks = &shared.partition_locks();
        let mut step = Step { live: self, index, locks, wall: shared.clock.wall().max(ticket.wall), cost: 0 };
        while step.cost < STEP_COST && state.round.ended < ticket.round {
            step.advance(&mut state.round);
        }
        while step.cost < STEP_COST
            && let Some((partition, key)) = step.index.first_due(ticket.wall)
        {
            step.read(partition, &key);
        }
        if std::mem::take(&mut state.is_step_owed) && step.cost < STEP_COST {
            step.index.link_one();
        }
        Ok(())
    }
}

impl Indexing {
    fn meets(&self, ticket: Ticket) -> bool {
        self.round.ended >= ticket.round && self.index.first_due(ticket.wall).is_none()
    }
}

struct Step<'a> {
    live: &'a LiveIndex,
    index: &'a mut Index,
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
            round.task = self.committed(partition).store.take_index_changes(&self.live.keys).map(|changes| {
                match changes {
                    IndexChanges::Keys(keys) => {
                        Task { partition, keys: keys.into_iter().collect(), more: More::None }
                    }
                    IndexChanges::All => Task { partition, keys: Vec::new(), more: More::Indexed(None) },
                }
            });
        } else if round.ended < round.begun {
            round.ended = round.begun;
        } else {
            round.waiting = std::mem::take(&mut self.live.keys.changed.lock());
            (round.begun, round.len) = (round.begun + 1, round.waiting.len());
        }
    }

    /// Gives a task its next keys; false if it has ended.
    fn list(&mut self, task: &mut Task) -> bool {
        let LiveIndex { keys, schema, .. } = self.live;
        task.more = match &task.more {
            More::None => return false,
            More::Indexed(after) => {
                task.keys.extend(
                    self.index.keys_after(task.partition, after.as_deref()).take(LISTED_KEYS).map(Box::from),
                );
                task.keys.last().map_or(More::Stored(0), |last| More::Indexed(Some(last.clone())))
            }
            More::Stored(cursor) => {
                self.cost += LISTING_COST;
                let next = self.committed(task.partition).store.scan(
                    keys.db,
                    *cursor,
                    LISTED_KEYS,
                    self.wall,
                    &mut |key, entry| {
                        task.keys.extend((keys.has(key) && has_type_of(entry, schema)).then(|| key.into()));
                    },
                );
                if next == 0 { More::None } else { More::Stored(next) }
            }
        };
        true
    }

    fn read(&mut self, partition: PartitionId, key: &[u8]) {
        let LiveIndex { keys, schema, .. } = self.live;
        let (state, mut extracted) = (self.committed(partition), None);
        if let Some(entry) = state.store.peek(keys.db, key, state.store.hash(key), self.wall) {
            with_document(entry, schema, &mut |document| extracted = Some(Extracted::of(document, schema)));
        }
        drop(state);
        self.cost += self.index.update(partition, key, extracted);
    }

    fn report_bytes(&self, partition: PartitionId) {
        let (counts, mut state) = (self.index.counts(partition), self.committed(partition));
        state.store.set_index_bytes(&self.live.keys, counts.bytes, counts.documents + counts.failures);
        state.recount_data();
    }

    fn committed(&self, partition: PartitionId) -> parking_lot::MappedMutexGuard<'_, State> {
        self.locks.without_branches(partition)
    }
}
