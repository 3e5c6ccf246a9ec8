//! Memory accounting: data, overhead, or transit. Only the first two cause evictions.
//!
//! Partitions and the evictor count the data. The allocator counts everything, so the rest is overhead
//! (connections, scripts, statistics) or in transit (requests, replies, records, transactions). Overhead is
//! what lasts: the minimum of the rest over a second, less the buffers that workers know of. So no buffer has
//! to be counted as it changes, and none can be missed. See `docs/internals/design/0020-memory-in-a-cluster.md`.

mod large_values;
mod reservations;
mod steps;
mod workers;

pub use self::reservations::Reservation;
use self::reservations::Reservations;
use self::workers::WorkerMemory;
use crate::memory::eviction::EXCESS_SHARE;
use crate::memory::partition::data_meter::DataMeter;
use crate::shared::local_node::LocalNode;
use crate::shared::{Room, Waker};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;
use stdx::{Mono, planted};
use store::compression::Compressor;

/// A request or reply above this size is large: it may have to wait for memory.
pub const LARGE_BYTES: usize = 256 * 1024;
/// A client that holds memory that others wait for is disconnected after stalling this long.
pub const STALL_MAX: Duration = Duration::from_secs(5);
/// The budget for memory in transit is this share of `maxmemory`, but at least the minimum. In a cluster, the buffers
/// of one client with a pipeline can take half of that.
const BUDGET_SHARE: u64 = 50;
const BUDGET_BYTES_MIN: u64 = 2 * 1024 * 1024;
/// Up to this share is added while data leaves it free; as much again for what cannot wait, like Pub/Sub.
const BORROWED_SHARE: u64 = 8;
/// This many requests may arrive at once without a reservation.
pub(crate) const UNRESERVED_SHARE: u64 = 16;
/// Requests that pass slow holders of reservations have this share of the ceiling.
const PASSING_SHARE: u64 = 4;
/// How long memory has to be in use to count as overhead.
const OVERHEAD_WINDOW: Duration = Duration::from_secs(1);
/// Copies that a known buffer may have: a request is also kept by its link, a reply by its slot.
const COPIES: u64 = 2;
/// A transaction that has been open this long may have any amount of state.
pub(crate) const LONG_TRANSACTION: Duration = Duration::from_millis(250);
/// While memory is short, no records are kept for a learner that has been stalled this long.
const LEARNER_STALL_MAX: Duration = Duration::from_millis(500);

/// The memory accounting of a node.
pub(crate) struct Usage {
    node: Arc<LocalNode>,
    pub(crate) data: Arc<DataMeter>,
    pub(crate) evictor_bytes: AtomicU64,
    /// Its dictionaries count like data.
    pub(super) compressor: Arc<Compressor>,
    /// What running backups and the backlogs of followers held at their last count.
    pub(crate) backup_bytes: AtomicU64,
    pub(crate) backlog_bytes: AtomicU64,
    /// What followers may keep allocated beside that, without counting as overhead.
    pub(crate) idle_backlog_bytes: AtomicU64,
    /// The stages of the log, which have a fixed bound. Like the log's buffer in Redis, they take nothing from the keys.
    pub(crate) stage_bytes: AtomicU64,
    /// The changes that the link of a standby has yet to apply. If they counted, they could keep themselves out for ever.
    pub(crate) unapplied_bytes: AtomicU64,
    /// The rows that the cursors of searches keep, which have a fixed bound. They are replies that have yet to be read.
    pub(crate) cursor_bytes: AtomicU64,
    pub(super) overhead_bytes: AtomicU64,
    /// Lower bounds of the overhead within the window.
    samples: Mutex<VecDeque<(Mono, u64)>>,
    /// Bytes in each worker's buffers; `u64::MAX` if unknown.
    buffered_bytes: Box<[AtomicU64]>,
    workers: Box<[WorkerMemory]>,
    /// `maxmemory-clients`.
    pub(super) transit_limit: AtomicU64,
    part_bytes: AtomicUsize,
    /// Separate queues for local clients and forwarded requests. A client keeps its reservation while its
    /// request waits for one at another node: with a single queue, two nodes could deadlock.
    client_reservations: Arc<Reservations>,
    peer_reservations: Arc<Reservations>,
}

impl Usage {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Usage {
        Usage {
            node: Arc::clone(node),
            data: Arc::new(DataMeter::new()),
            evictor_bytes: AtomicU64::new(0),
            compressor: Arc::default(),
            backup_bytes: AtomicU64::new(0),
            backlog_bytes: AtomicU64::new(0),
            idle_backlog_bytes: AtomicU64::new(0),
            stage_bytes: AtomicU64::new(0),
            unapplied_bytes: AtomicU64::new(0),
            cursor_bytes: AtomicU64::new(0),
            overhead_bytes: AtomicU64::new(0),
            samples: Mutex::default(),
            workers: (0..node.config.workers).map(|_| WorkerMemory::default()).collect(),
            buffered_bytes: (0..node.config.workers).map(|_| AtomicU64::new(0)).collect(),
            transit_limit: AtomicU64::new(0),
            part_bytes: LARGE_BYTES.into(),
            client_reservations: Arc::default(),
            peer_reservations: Arc::default(),
        }
    }

    /// `maxmemory`.
    pub(crate) fn limit(&self) -> u64 {
        self.data.limit.load(Relaxed)
    }

    fn reserved_bytes(&self) -> u64 {
        self.client_reservations.granted_bytes() + self.peer_reservations.granted_bytes()
    }

    pub(crate) fn of_worker(&self, worker: usize) -> &WorkerMemory {
        &self.workers[worker]
    }

    pub(crate) fn note_buffered(&self, worker: usize, bytes: u64) {
        self.buffered_bytes[worker].store(bytes, Relaxed);
    }

    /// Has the next measurement count at once. For when the node has made something large that lasts.
    pub(crate) fn forget_measurements(&self) {
        self.samples.lock().clear();
    }

    /// Takes one measurement: `rest` is in use beside data, and at most `transit` of it is in transit.
    fn estimate_overhead(&self, now: Mono, rest: u64, transit: u64) {
        let mut samples = self.samples.lock();
        samples.push_back((now, rest.saturating_sub(transit)));
        while samples.get(1).is_some_and(|(at, _)| now.since(*at) >= OVERHEAD_WINDOW) {
            samples.pop_front();
        }
        let least = samples.iter().map(|(_, bytes)| *bytes).min().unwrap_or(0);
        self.overhead_bytes.store(self.overhead_bytes.load(Relaxed).max(least).min(rest), Relaxed);
    }

    /// The memory state without evicting. Bytes waiting for lazy free cause no eviction and no refusal.
    pub(crate) fn room_at_hand(&self, limit: u64) -> Room {
        match limit.checked_sub(self.kept_bytes()) {
            None => Room::None,
            Some(free)
                if self.node.platform.discarded_bytes() > free.saturating_add(limit / EXCESS_SHARE) =>
            {
                Room::Soon
            }
            Some(_) => Room::Enough,
        }
    }

    /// What counts against `maxmemory`: data and overhead.
    pub(crate) fn kept_bytes(&self) -> u64 {
        if planted("evict-for-what-is-in-transit") {
            return self.allocated_bytes();
        }
        self.data.bytes.get() + self.bytes_beside_data() + self.overhead_bytes.load(Relaxed)
    }

    /// About how much of that compression would free, if room were needed.
    pub(crate) fn reducible_bytes(&self) -> u64 {
        self.data.reducible_bytes.load(Relaxed)
    }

    /// What is left then. Whether more data fits depends on this.
    pub(crate) fn needed_bytes(&self) -> u64 {
        self.kept_bytes().saturating_sub(self.reducible_bytes())
    }

    /// The same with the overhead that is too new to count, unless eviction can make up for it later.
    pub(crate) fn needed_bytes_with_new_overhead(&self) -> u64 {
        let latest = self.data.bytes.get() + self.data.other_bytes.load(Relaxed);
        latest.max(self.kept_bytes()).saturating_sub(self.reducible_bytes())
    }

    /// What is counted exactly, but in no partition.
    #[inline]
    fn bytes_beside_data(&self) -> u64 {
        self.evictor_bytes.load(Relaxed) + self.compressor.dictionary_bytes()
    }

    /// The buffers of the log, of a standby's link and of cursors, which count neither as overhead nor against the budget.
    pub(crate) fn exempt_bytes(&self) -> u64 {
        self.stage_bytes.load(Relaxed) + self.unapplied_bytes.load(Relaxed) + self.cursor_bytes.load(Relaxed)
    }

    /// What is allocated and not about to be freed, staged beside the data, exempt, or kept for followers.
    fn allocated_bytes(&self) -> u64 {
        // In this order: what is freed in between must not be missed by both.
        let discarded = self.node.platform.discarded_bytes();
        self.node
            .platform
            .memory_used()
            .unwrap_or(0)
            .saturating_sub(discarded + self.uncounted_bytes() + self.backlog_bytes.load(Relaxed))
            .saturating_sub(self.exempt_bytes())
    }

    /// Memory in transit now, if there is a budget for it.
    pub(crate) fn transit_bytes(&self) -> u64 {
        self.transit_bytes_beside(self.data.bytes.get())
    }

    /// Memory in transit, given that partitions hold `data_bytes`.
    pub(crate) fn transit_bytes_beside(&self, data_bytes: u64) -> u64 {
        let others = self.bytes_beside_data() + self.overhead_bytes.load(Relaxed);
        self.allocated_bytes().saturating_sub(data_bytes + others + self.compressor.sample_bytes())
    }

    /// How much may be in transit before clients have to wait; `u64::MAX` without a limit.
    pub(crate) fn transit_budget(&self) -> u64 {
        match (self.transit_limit.load(Relaxed), self.limit()) {
            (0, 0) => u64::MAX,
            (0, limit) => {
                let free = limit.saturating_sub(self.kept_bytes());
                (limit / BUDGET_SHARE).max(BUDGET_BYTES_MIN) + free.min(limit / BORROWED_SHARE)
            }
            (transit_limit, _) => transit_limit,
        }
    }

    /// How much may be in transit before clients that cannot be made to wait are disconnected. Reservations
    /// beyond the budget come on top.
    pub(crate) fn transit_ceiling(&self) -> u64 {
        let more = match self.transit_limit.load(Relaxed) {
            0 => self.limit() / BORROWED_SHARE,
            _ => 0,
        };
        self.transit_budget().saturating_add(more)
    }

    /// Bytes in transit above that ceiling.
    pub(crate) fn bytes_above_ceiling(&self) -> u64 {
        let beyond_budget = self.reserved_bytes().saturating_sub(self.transit_budget());
        self.transit_bytes().saturating_sub(self.transit_ceiling().saturating_add(beyond_budget))
    }

    /// Whether more may be read from a client that can only continue once it has sent everything: up to the
    /// ceiling, and without `maxmemory-clients` as long as data leaves memory free.
    pub(crate) fn has_room_for_input(&self) -> bool {
        let free = match self.transit_limit.load(Relaxed) {
            0 => self.limit().saturating_sub(self.kept_bytes()),
            _ => 0,
        };
        self.transit_bytes().saturating_sub(self.reserved_bytes()) <= self.transit_ceiling().max(free)
    }

    /// Reserves `bytes` for a large request or reply, all its copies included; `None` if there is plenty of
    /// memory. `waker` is called if the reservation is granted later.
    pub(crate) fn reserve(&self, bytes: u64, waker: impl FnOnce() -> Waker) -> Option<Reservation> {
        self.reserve_in(&self.client_reservations, bytes, waker)
    }

    /// Like [`Usage::reserve`], for a request that another node forwards.
    pub(crate) fn reserve_for_peer(&self, bytes: u64, waker: impl FnOnce() -> Waker) -> Option<Reservation> {
        self.reserve_in(&self.peer_reservations, bytes, waker)
    }

    fn reserve_in(
        &self,
        queue: &Arc<Reservations>,
        bytes: u64,
        waker: impl FnOnce() -> Waker,
    ) -> Option<Reservation> {
        let budget = self.transit_budget();
        if budget == u64::MAX {
            return None;
        }
        let transit = self.transit_bytes();
        if bytes <= budget / UNRESERVED_SHARE && transit <= budget / 2 {
            return None;
        }
        Some(queue.request(bytes, waker(), budget.saturating_sub(transit)))
    }

    /// Recounts all partitions, to catch unreported changes, and estimates the overhead.
    pub(crate) fn survey(&self, now: Mono) {
        let is_short = self.transit_bytes() > self.transit_budget();
        let workers = self.buffered_bytes.iter().map(|bytes| bytes.load(Relaxed));
        let mut buffered = workers.fold(
            self.reserved_bytes() + self.backup_bytes.load(Relaxed) + self.idle_backlog_bytes.load(Relaxed),
            u64::saturating_add,
        );
        for handle in self.node.partition_locks().iter() {
            // A long command holds the lock, and may use any amount of memory.
            let Some(mut state) = handle.state.try_lock_for(Duration::from_millis(1)) else {
                buffered = u64::MAX;
                break;
            };
            state.recount_data();
            state.resize_backlog(self.limit());
            if let Some(primary) = state.primary().filter(|_| is_short) {
                primary.drop_stalled_learners(now - LEARNER_STALL_MAX);
            }
            let is_long =
                state.branches.open.iter().any(|branch| now.since(branch.opened_at) > LONG_TRANSACTION);
            buffered = buffered.saturating_add(if is_long {
                u64::MAX
            } else {
                (state.record_bytes() + state.store.snapshot_bytes()) as u64
            });
        }
        self.data.bytes.flush();
        if self.node.longest_turn(now) > LONG_TRANSACTION {
            buffered = u64::MAX;
        }
        let rest = self.allocated_bytes().saturating_sub(self.data.bytes.get() + self.bytes_beside_data());
        // The trainer states only the most that it needs. Taken from the rest, that would lower the overhead.
        let transit = buffered.saturating_mul(COPIES).saturating_add(self.compressor.sample_bytes());
        self.estimate_overhead(now, rest, transit);
        // New overhead counts only a second later. Without eviction, nothing gives back what is taken meanwhile.
        let latest = if self.data.evicts.load(Relaxed) { 0 } else { rest.saturating_sub(transit) };
        let overhead = self.overhead_bytes.load(Relaxed).max(latest);
        self.data.other_bytes.store(overhead + self.bytes_beside_data(), Relaxed);
    }

    /// Grants the reservations that there is room for now.
    pub(crate) fn grant_reservations(&self) {
        for queue in [&self.client_reservations, &self.peer_reservations] {
            queue.grant(self.transit_budget().saturating_sub(self.transit_bytes()));
            queue.pass_slow_holders(self.transit_ceiling() / PASSING_SHARE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_lasts_and_is_in_no_buffer_is_overhead() {
        let memory = Usage::new(&crate::shared::testing::node(1).node);
        let mut now = Mono(0);
        let mut after = |seconds: u32, rest, transit| {
            for _ in 0..20 * seconds + 1 {
                now = now + Duration::from_millis(50);
                memory.estimate_overhead(now, rest, transit);
            }
            memory.overhead_bytes.load(Relaxed)
        };
        assert_eq!(after(2, 1_000, 0), 1_000);
        assert_eq!(after(0, 90_000, 0), 1_000, "a burst that no worker knows of");
        assert_eq!(after(60, 90_000, 100_000), 1_000, "replies that a client does not read");
        assert_eq!(after(60, 90_000, u64::MAX), 1_000, "a long transaction");
        assert_eq!(after(2, 5_000, 0), 5_000, "more connections");
        assert_eq!(after(0, 700, 0), 700, "fewer");
        memory.forget_measurements();
        assert_eq!(after(0, 9_000, 0), 9_000, "new partitions");
    }
}
