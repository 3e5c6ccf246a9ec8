//! A primary's share of a search, as a job that runs in steps and holds no lock between them.

mod own_writes;

use self::own_writes::Written;
use crate::Platform;
use crate::base::TransactionId;
use crate::execute::{Executed, Executor};
use crate::memory::usage::Usage;
use crate::partition::{PartitionLocks, Refusal};
use crate::search::wire::{Phase, Room};
use crate::search::{LiveIndex, NotYet};
use crate::wire::Route;
use commands::acl::FoundKeys;
use search::{Context, Document, Job, Keys, Pace, Partial, Request, Share};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use stdx::{Clock, Mono, PartitionId};

/// A search may take this share of `forward-timeout-ms`: after half, a peer's request would be returned.
pub(crate) const TIME_SHARE: f64 = 0.4;
/// The client's node asks again after an error with these words, also of release 0.2.0.
pub(crate) const BEING_BUILT: &str = "the index is being built";
/// `FT.INFO` helps with indexing for so long, and then reports the progress.
const INFO_WAIT_MAX: Duration = Duration::from_millis(50);
/// The searches in line are all tried again within this time.
const GIVING_UP_TIME: Duration = Duration::from_millis(20);
/// A result may take this share of `maxmemory`, within these bounds.
const RESULT_SHARE: u64 = 16;
const RESULT_BYTES_MIN: u64 = 8 << 20;
const RESULT_BYTES_MAX: u64 = 256 << 20;

/// The most memory of one result on this node.
pub(crate) fn result_bytes_max(usage: &Usage) -> usize {
    let limit = Some(usage.limit()).filter(|limit| *limit > 0).unwrap_or(u64::MAX);
    (limit / RESULT_SHARE).clamp(RESULT_BYTES_MIN, RESULT_BYTES_MAX) as usize
}

/// All that a job needs.
pub(crate) struct Search {
    pub(crate) clock: Clock,
    /// See [`result_bytes_max`].
    pub(crate) bytes_max: usize,
    pub(crate) room: Room,
    pub(crate) locks: Arc<PartitionLocks>,
    pub(crate) index: Arc<LiveIndex>,
    /// See [`partitions_of`].
    pub(crate) partitions: Vec<bool>,
    pub(crate) seed: u64,
    pub(crate) phase: Phase,
    /// `None` for `FT.INFO`.
    pub(crate) request: Option<Arc<Request>>,
    pub(crate) context: Context,
    pub(crate) transaction: Option<TransactionId>,
    pub(crate) allowed: Option<FoundKeys>,
    pub(crate) touch: bool,
    /// Transactions that were prepared when it began. Their clients may have their replies already.
    pub(crate) awaited: Vec<(PartitionId, TransactionId)>,
    pub(crate) status: Status,
}

/// What a job tells its driver.
#[derive(Default)]
pub(crate) struct Status {
    /// Its last step could only wait.
    is_waiting: AtomicBool,
    /// The index is up to date.
    has_begun: AtomicBool,
    /// That has taken a good part of its time.
    has_waited: AtomicBool,
}

pub(crate) struct SearchJob {
    pub(crate) search: Arc<Search>,
    /// Those of its request, if that has had to wait for it.
    pub(crate) routes: Vec<Route>,
    /// Until it has a result.
    running: Option<Job<'static, search::Result<Vec<u8>>>>,
    /// An encoded [`Partial`].
    pub(crate) result: Option<search::Result<Vec<u8>>>,
    pub(crate) began: Mono,
    /// What its steps have allocated and not freed, since the index was up to date.
    pub(crate) held_bytes: i64,
    time_max: Duration,
}

impl SearchJob {
    /// It ends after `time_max`, or its own `TIMEOUT`.
    pub(crate) fn new(search: Search, now: Mono, time_max: Duration) -> SearchJob {
        let time_max =
            search.request.as_ref().and_then(|it| it.timeout).map_or(time_max, |own| own.min(time_max));
        let search = Arc::new(search);
        let own = Arc::clone(&search);
        SearchJob {
            running: Some(search::job(move || async move {
                let room_bytes = own.room_bytes();
                let found = own.run(time_max).await?.encode(&mut Pace::default()).await;
                // The size of groups is known only now.
                if found.len() > room_bytes { Err(search::too_large(found.len())) } else { Ok(found) }
            })),
            search,
            routes: Vec::new(),
            result: None,
            began: now,
            held_bytes: 0,
            time_max,
        }
    }

    /// Does a step; true if that has ended it.
    pub(crate) fn advance(&mut self, now: Mono, platform: &dyn Platform) -> bool {
        let Some(running) = &mut self.running else { return false };
        self.search.status.is_waiting.store(false, Relaxed);
        let Search { index, partitions, status, .. } = &*self.search;
        let before = platform.thread_bytes();
        let result = search::advance(running);
        if status.has_begun.load(Relaxed) {
            self.held_bytes += platform.thread_bytes() - before;
        }
        self.result = Some(match result {
            Some(result) => result,
            None if now.since(self.began) < self.time_max => return false,
            None if status.has_waited.load(Relaxed)
                || !self.has_begun() && index.progress(partitions) < 1.0 =>
            {
                *index.giving_up_until.lock() = now + GIVING_UP_TIME;
                Err(timed_out_waiting(index, partitions, self.time_max))
            }
            None => Err(timed_out(self.time_max)),
        });
        self.running = None;
        true
    }

    /// Whether the index is up to date for it.
    pub(crate) fn has_begun(&self) -> bool {
        self.search.status.has_begun.load(Relaxed)
    }

    /// Whether another step would do work.
    pub(crate) fn is_runnable(&self) -> bool {
        self.running.is_some() && !self.search.status.is_waiting.load(Relaxed)
    }
}

/// The error of a request that has taken so long, without its code.
pub(crate) fn timed_out(time: Duration) -> String {
    format!("Timeout limit was reached after {} ms", time.as_millis())
}

/// The same for one that has waited for the index of these partitions.
pub(crate) fn timed_out_waiting(index: &LiveIndex, partitions: &[bool], time: Duration) -> String {
    let cause = match index.lacks_room() {
        true => "the index does not fit in maxmemory, of the node or its store; raise that, delete keys, or drop the index".to_owned(),
        false => format!(
            "{BEING_BUILT} ({:.0}% at one node), see FT.INFO",
            (99.9 * index.progress(partitions)).floor()
        ),
    };
    format!("{}: {cause}", timed_out(time))
}

/// By partition: whether it has one of the routes.
pub(crate) fn partitions_of(routes: &[Route], locks: &PartitionLocks) -> Vec<bool> {
    let mut partitions = vec![false; locks.len().into()];
    for route in routes.iter().filter(|route| route.partition.0 < locks.len()) {
        partitions[usize::from(route.partition.0)] = true;
    }
    partitions
}

impl Search {
    async fn run(self: Arc<Search>, time_max: Duration) -> search::Result<Partial> {
        let pace = &mut Pace::default();
        while self.awaits_transaction() {
            self.status.is_waiting.store(true, Relaxed);
            pace.pause().await;
        }
        let (ticket, began) = (self.index.ticket(&self.partitions, self.clock.wall()), self.clock.mono());
        let (mut snapshot, built) = loop {
            match self.index.try_snapshot(ticket) {
                Ok(snapshot) => break (snapshot, 1.0),
                Err(_) if self.request.is_none() && self.clock.mono().since(began) > INFO_WAIT_MAX => {
                    break (self.index.snapshot_now(), self.index.progress(&self.partitions).min(0.99));
                }
                Err(why) => self.status.is_waiting.store(why != NotYet::Behind, Relaxed),
            }
            self.status.has_waited.store(self.clock.mono().since(began) > time_max / 4, Relaxed);
            pace.pause().await;
        };
        self.status.has_begun.store(true, Relaxed);

        let mut keys = SearchedKeys { search: &self, written: None };
        if let Some(id) = self.transaction.filter(|_| self.request.is_some()) {
            let (with_own_writes, written) = self.with_own_writes(&snapshot, id, pace).await?;
            (snapshot, keys.written) = (Arc::new(with_own_writes), Some((id, written)));
        }
        let Search { ref partitions, bytes_max, seed, .. } = *self;
        let share = Share {
            snapshot: &snapshot,
            partitions,
            keys: &keys,
            bytes_max,
            room_bytes: self.room_bytes(),
            seed,
        };
        match &self.request {
            None => Ok(share.info(built)),
            Some(request) if self.phase == Phase::Statistics => share.statistics(request, pace).await,
            Some(request) => share.find(request, &self.context, pace).await,
        }
    }

    fn room_bytes(&self) -> usize {
        if let Room::UpTo(bytes) = self.room { bytes as usize } else { usize::MAX }
    }

    fn awaits_transaction(&self) -> bool {
        self.awaited.iter().any(|(partition, id)| {
            self.locks
                .get(*partition)
                .is_some_and(|it| it.state.lock().branches.open.iter().any(|branch| branch.id == *id))
        })
    }
}

struct SearchedKeys<'a> {
    search: &'a Search,
    /// By its own transaction.
    written: Option<(TransactionId, Written)>,
}

impl Keys for SearchedKeys<'_> {
    fn read(&self, partition: PartitionId, key: &[u8], is_use: bool, visit: &mut dyn FnMut(&dyn Document)) {
        let Search { index, clock, locks, touch, .. } = self.search;
        let mut read = |store: &store::Partition| {
            let reader = store::Reader { db: index.keys.db, touch: is_use && *touch, now: clock.wall() };
            if let Some(entry) = store.look_up(reader, key, store.hash(key).into()) {
                commands::search::with_document(entry, &index.schema, visit);
            }
        };
        // Once a transaction is aborted, its keys are as they are committed.
        let own = self.written.as_ref().filter(|(_, written)| written.contains(key));
        if own.is_none_or(|(id, _)| self.search.in_branch(partition, *id, &mut read).is_err()) {
            read(&locks.without_branches(partition).store);
        }
    }

    fn is_restricted(&self) -> bool {
        self.search.allowed.is_some()
    }

    fn allows(&self, key: &[u8]) -> bool {
        self.search.allowed.as_ref().is_none_or(|allowed| allowed.allows(key))
    }
}

impl Executor<'_> {
    /// Checks that this node serves the partitions, and returns their prepared transactions.
    pub(crate) fn begin_search(
        &self,
        routes: &[Route],
    ) -> Result<Vec<(PartitionId, TransactionId)>, Refusal> {
        let mut prepared = Vec::new();
        self.each_served(routes, |route, state| {
            let open = state
                .branches
                .open
                .iter()
                .filter(|it| it.is_prepared && !stdx::planted("search-past-prepared-writes"));
            prepared.extend(open.map(|branch| (route.partition, branch.id)));
        })?;
        Ok(prepared)
    }

    /// Checks that again, and has the reply wait for the commit of all that the search may have seen.
    pub(crate) fn end_search(&mut self, routes: &[Route]) -> Result<Executed, Refusal> {
        let (db, mut unsettled) = (self.db, Vec::new());
        self.each_served(routes, |route, _| unsettled.push(route))?;
        let mut locked = self.lock(&unsettled)?;
        let mut states = locked.states(&unsettled);
        self.admit(&unsettled, &states)?;
        let executed = self.close(&mut states, |_, state| state.dirty_counter_of_all(db));
        drop(states);
        Ok(self.finish(locked, executed))
    }

    /// Locks one partition at a time, and visits those that have transactions or uncommitted writes.
    fn each_served(
        &self,
        routes: &[Route],
        mut visit: impl FnMut(Route, &crate::partition::State),
    ) -> Result<(), Refusal> {
        let mut guard = crate::partition::CachedGuard::default();
        // Under a single lock, the leading ones that need no closer look are passed in a tight loop.
        let passed = guard.all(self.partition_locks).map_or(0, |all| {
            let state = |route: &Route| all.get(usize::from(route.partition.0));
            routes
                .iter()
                .take_while(|it| {
                    state(it).is_some_and(|state| state.is_open_to_reads(Some(it.primary_epoch)))
                })
                .count()
        });
        for route in &routes[passed..] {
            let state = guard.switch_to(self.partition_locks, route.partition).ok_or(Refusal::Behind)?;
            if !state.is_open_to_reads(Some(route.primary_epoch)) {
                state.check_primary(route.primary_epoch)?;
                crate::partition::serving::check_available(state.is_handing_over, true)?;
                visit(*route, state);
            }
        }
        crate::partition::serving::check_available(false, self.shared.node.may_serve(self.now))
    }
}
