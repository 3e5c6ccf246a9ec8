//! A primary's share of a search, as a job that runs in steps and holds no lock between them.

use crate::base::TransactionId;
use crate::execute::{Executed, Executor};
use crate::memory::usage::Usage;
use crate::partition::{PartitionLocks, Refusal};
use crate::search::wire::Phase;
use crate::search::{LiveIndex, NotYet};
use crate::wire::Route;
use commands::acl::FoundKeys;
use search::{Document, Keys, Pace, Partial, Request, Share};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use stdx::{Clock, Mono, PartitionId};

/// `FT.INFO` helps with indexing for so long, and then reports the progress.
const INFO_WAIT_MAX: Duration = Duration::from_millis(50);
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
    pub(crate) locks: Arc<PartitionLocks>,
    pub(crate) index: Arc<LiveIndex>,
    pub(crate) routes: Vec<Route>,
    pub(crate) phase: Phase,
    /// `None` for `FT.INFO`.
    pub(crate) request: Option<Request>,
    pub(crate) statistics: Option<Partial>,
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
}

pub(crate) struct SearchJob {
    pub(crate) search: Arc<Search>,
    /// Until it has a result.
    running: Option<Pin<Box<dyn Future<Output = search::Result<Partial>> + Send>>>,
    pub(crate) result: Option<search::Result<Partial>>,
    pub(crate) began: Mono,
    time_max: Duration,
}

impl SearchJob {
    /// It ends after `time_max`, or its own `TIMEOUT`.
    pub(crate) fn new(search: Search, now: Mono, time_max: Duration) -> SearchJob {
        let time_max =
            search.request.as_ref().and_then(|it| it.timeout).map_or(time_max, |own| own.min(time_max));
        let search = Arc::new(search);
        SearchJob {
            running: Some(Box::pin(Arc::clone(&search).run())),
            search,
            result: None,
            began: now,
            time_max,
        }
    }

    /// Does a step; true if that has ended it.
    pub(crate) fn advance(&mut self, now: Mono) -> bool {
        let Some(running) = &mut self.running else { return false };
        self.search.status.is_waiting.store(false, Relaxed);
        self.result = Some(match running.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending if now.since(self.began) < self.time_max => return false,
            Poll::Pending => {
                let progress = self.search.index.progress();
                let is_behind = !self.search.status.has_begun.load(Relaxed) && progress < 1.0;
                let cause = if is_behind && self.search.index.lacks_room() {
                    ": the index does not fit in maxmemory; raise that, delete keys, or drop the index"
                        .to_owned()
                } else if is_behind {
                    format!(
                        ": the index is being built ({:.0}% at one node), see FT.INFO",
                        (100.0 * progress).floor()
                    )
                } else {
                    String::new()
                };
                Err(format!("Timeout limit was reached after {} ms{cause}", self.time_max.as_millis()))
            }
        });
        self.running = None;
        true
    }

    /// Whether another step would do work.
    pub(crate) fn is_runnable(&self) -> bool {
        self.running.is_some() && !self.search.status.is_waiting.load(Relaxed)
    }
}

impl Search {
    async fn run(self: Arc<Search>) -> search::Result<Partial> {
        let pace = &mut Pace::default();
        while self.awaits_transaction() {
            self.status.is_waiting.store(true, Relaxed);
            pace.pause().await;
        }
        let (ticket, began) = (self.index.ticket(self.clock.wall()), self.clock.mono());
        let (index, built) = loop {
            match self.index.try_share(ticket) {
                Ok(index) => break (index, 1.0),
                Err(_) if self.request.is_none() && self.clock.mono().since(began) > INFO_WAIT_MAX => {
                    break (self.index.share_now(), self.index.progress().min(0.99));
                }
                Err(why) => self.status.is_waiting.store(why != NotYet::Behind, Relaxed),
            }

            pace.pause().await;
        };
        self.status.has_begun.store(true, Relaxed);

        let mut partitions = vec![false; self.locks.len().into()];
        self.routes.iter().for_each(|route| partitions[usize::from(route.partition.0)] = true);
        let share = Share { index: &index, partitions: &partitions, keys: &*self, bytes_max: self.bytes_max };
        match &self.request {
            None => Ok(share.info(built)),
            Some(request) if self.phase == Phase::Statistics => Ok(share.statistics(request, pace).await),
            Some(request) => share.find(request, self.statistics.clone(), pace).await,
        }
    }

    fn awaits_transaction(&self) -> bool {
        self.awaited.iter().any(|(partition, id)| {
            self.locks
                .get(*partition)
                .is_some_and(|it| it.state.lock().branches.open.iter().any(|branch| branch.id == *id))
        })
    }
}

impl Keys for Search {
    fn read(&self, partition: PartitionId, key: &[u8], is_use: bool, visit: &mut dyn FnMut(&dyn Document)) {
        let store = &self.locks.without_branches(partition).store;
        let reader =
            store::Reader { db: self.index.keys.db, touch: is_use && self.touch, now: self.clock.wall() };
        if let Some(entry) = store.look_up(reader, key, store.hash(key).into()) {
            commands::search::with_document(entry, &self.index.schema, visit);
        }
    }

    fn is_restricted(&self) -> bool {
        self.allowed.is_some()
    }

    fn allows(&self, key: &[u8]) -> bool {
        self.allowed.as_ref().is_none_or(|allowed| allowed.allows(key))
    }
}

impl Executor<'_> {
    /// Checks that this node serves the partitions, and returns their prepared transactions.
    pub(crate) fn begin_search(
        &self,
        routes: &[Route],
    ) -> Result<Vec<(PartitionId, TransactionId)>, Refusal> {
        let mut prepared = Vec::new();
        self.each_served(routes, |id, state| {
            let open = state
                .branches
                .open
                .iter()
                .filter(|it| it.is_prepared && !stdx::planted("search-past-prepared-writes"));
            prepared.extend(open.map(|branch| (id, branch.id)));
        })?;
        Ok(prepared)
    }

    /// Checks that again, and has the reply wait for the commit of all that the search may have seen.
    pub(crate) fn end_search(&mut self, routes: &[Route]) -> Result<Executed, Refusal> {
        let (db, mut unsettled) = (self.db, Vec::new());
        self.each_served(routes, |id, _| {
            unsettled.extend(routes.iter().find(|route| route.partition == id));
        })?;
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
        mut visit: impl FnMut(PartitionId, &crate::partition::State),
    ) -> Result<(), Refusal> {
        let mut guard = crate::partition::CachedGuard::default();
        for route in routes {
            let state = guard.switch_to(self.partition_locks, route.partition).ok_or(Refusal::Behind)?;
            if !state.is_open_to_reads(Some(route.primary_epoch)) {
                state.check_primary(route.primary_epoch)?;
                crate::partition::serving::check_available(state.is_handing_over, true)?;
                visit(route.partition, state);
            }
        }
        crate::partition::serving::check_available(false, self.shared.node.may_serve(self.now))
    }
}
