//! The background thread that returns free memory to the system.
//!
//! By default the allocator purges free pages on whichever thread allocates next, and all at once, which
//! would stall a worker. So its purges are delayed, and this thread purges first. On Linux it also makes
//! huge pages.
//!
//! It runs at normal priority, since it takes allocator and kernel locks that all threads need. At idle
//! priority, nodes on busy CPUs stall for many seconds and lose their leases.

use crate::allocator::release_large_blocks;
#[cfg(target_os = "linux")]
use crate::huge_pages::HugePages;
use crate::usage::{Allocator, resident_and_file_bytes, resident_bytes};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// How often memory is checked.
const PERIOD: Duration = Duration::from_millis(100);
/// Periods between purges: as often as mimalloc would. Memory reused sooner costs no page faults.
const PERIODS_PER_PURGE: u32 = 10;
/// With a limit, how often per period the resident size is checked.
const LOOKS_PER_PERIOD: u32 = 10;
/// At rest, all that is done only once in so many periods.
const PERIODS_AT_REST: u32 = 3;
/// Purge at once when the limit is exceeded by this share, and again after each further quarter of that.
const EXCESS_SHARE: u64 = 10;
/// Likewise near the limit, if this share of it is resident but not in use.
const IDLE_SHARE: u64 = 4;
/// The least time between two releases of the program's pages, since those in use have to be mapped again.
const PROGRAM_PERIOD: Duration = Duration::from_secs(60);
/// How long the allocator leaves purging to this thread.
const PURGE_DELAY: Duration = Duration::from_secs(60);

static IS_PURGE_WANTED: AtomicBool = AtomicBool::new(false);

/// Whether work has come since the thread last woke from its rest.
static HAS_WORK: Mutex<bool> = Mutex::new(false);
static WORK_HAS_COME: Condvar = Condvar::new();

/// Ends the thread's rest: one request can allocate more than the limit before the next look is due.
pub fn wake() {
    *HAS_WORK.lock().unwrap_or_else(PoisonError::into_inner) = true;
    WORK_HAS_COME.notify_all();
}

/// Sleeps for this long, or until [`wake`].
fn rest(time: Duration) {
    let has_work = HAS_WORK.lock().unwrap_or_else(PoisonError::into_inner);
    let woken = WORK_HAS_COME.wait_timeout_while(has_work, time, |has_work| !*has_work);
    *woken.unwrap_or_else(PoisonError::into_inner).0 = false;
}

/// Says that pages have become free: a process above its limit then purges without waiting to grow further.
pub fn purge_soon() {
    IS_PURGE_WANTED.store(true, Ordering::Relaxed);
}

/// Purges on the calling thread, which is about to allocate faster than the memory thread could react, if the
/// process is near `limit` and much of that is not in use.
pub fn purge_before_burst(allocator: Allocator, limit: u64) {
    let idle_max = limit / IDLE_SHARE;
    if limit > 0 && resident_bytes() > (limit - idle_max).max(allocator.used_bytes() + idle_max) {
        allocator.purge();
    }
}

/// The thread, which ends soon after this is dropped.
pub struct MemoryThread {
    _alive: mpsc::Sender<()>,
}

impl MemoryThread {
    /// Where there can be no further thread, the allocator is left to itself. `limit` gives `maxmemory`.
    /// `ask_for_pages` has the other threads release their free pages, which no purge reaches, and call [`purge_soon`].
    pub fn start(
        allocator: Allocator,
        #[cfg_attr(not(target_os = "linux"), allow(unused_variables))] makes_huge_pages: bool,
        limit: impl Fn() -> u64 + Send + 'static,
        is_at_rest: impl Fn() -> bool + Send + 'static,
        ask_for_pages: impl Fn() + Send + 'static,
    ) -> MemoryThread {
        let (alive, ended) = mpsc::channel();
        let started = std::thread::Builder::new().name("memory".into()).spawn(move || {
            #[cfg(target_os = "linux")]
            let mut huge_pages = makes_huge_pages.then(HugePages::new).flatten();
            let (mut periods, mut watch) = (0, Watch::new(allocator, ask_for_pages));
            loop {
                let (waited, period, looks) = if is_at_rest() {
                    rest(PERIOD * PERIODS_AT_REST);
                    (PERIODS_AT_REST, Duration::ZERO, 1)
                } else {
                    (1, PERIOD, LOOKS_PER_PERIOD)
                };
                if !watch.wait(period, &ended, limit(), looks) {
                    break;
                }
                periods += waited;
                if periods >= PERIODS_PER_PURGE {
                    periods -= PERIODS_PER_PURGE;
                    allocator.purge();
                }
                #[cfg(target_os = "linux")]
                if let Some(Err(error)) = huge_pages
                    .as_mut()
                    .map(|it| (0..waited).try_for_each(|_| it.look(allocator.used_bytes())))
                {
                    tracing::debug!(%error, "no huge pages");
                    huge_pages = None;
                }
            }
        });
        match started {
            Ok(_) => (allocator.delay_purges)(PURGE_DELAY),
            Err(error) => tracing::warn!(%error, "no thread to give memory back: clients will wait for that"),
        }
        MemoryThread { _alive: alive }
    }
}

/// Purges when the process goes far above its limit.
struct Watch<F> {
    allocator: Allocator,
    ask_for_pages: F,
    /// The lowest resident size since the last such purge.
    least_resident: u64,
    /// What is left of [`PROGRAM_PERIOD`]. Time at rest does not count.
    program_pause: Duration,
}

impl<F: Fn()> Watch<F> {
    fn new(allocator: Allocator, ask_for_pages: F) -> Watch<F> {
        Watch { allocator, ask_for_pages, least_resident: 0, program_pause: Duration::ZERO }
    }

    /// Looks so often in this `period`. Returns false when the thread is to end.
    fn wait(&mut self, period: Duration, ended: &mpsc::Receiver<()>, limit: u64, looks: u32) -> bool {
        let sleeps = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
        if limit == 0 {
            release_large_blocks(u64::MAX);
            return sleeps(period);
        }
        (0..looks).all(|_| {
            let ([resident, files], excess) = (resident_and_file_bytes(), limit / EXCESS_SHARE);
            if self.releases_program(limit, resident, files, period / looks) {
                crate::executable::release_pages();
            }
            release_large_blocks(if resident > limit - excess { 0 } else { excess });
            self.look(limit, resident, IS_PURGE_WANTED.swap(false, Ordering::Relaxed), resident_bytes);
            sleeps(period / looks)
        })
    }

    /// Whether the program is a good part of an excess. Much of it ran only while the node joined, loaded and filled.
    fn releases_program(&mut self, limit: u64, resident: u64, files: u64, passed: Duration) -> bool {
        let excess = limit / EXCESS_SHARE;
        let is_due = self.program_pause.is_zero() && resident > limit + excess && files > excess / 4;
        self.program_pause = if is_due { PROGRAM_PERIOD } else { self.program_pause.saturating_sub(passed) };
        is_due
    }

    fn look(&mut self, limit: u64, resident: u64, is_wanted: bool, resident_now: impl Fn() -> u64) {
        let excess = limit / EXCESS_SHARE;
        let has_idle_pages = |resident| {
            resident > limit - excess && resident > self.allocator.used_bytes() + limit / IDLE_SHARE
        };
        self.least_resident = resident.min(self.least_resident);
        let has_grown = resident > self.least_resident + excess / 4;
        if (is_wanted || has_grown) && (resident > limit + excess || has_idle_pages(resident)) {
            self.allocator.purge();
            self.least_resident = resident_now();
            // The pages of a deleted value stay with the thread that has allocated them.
            if has_grown && has_idle_pages(self.least_resident) {
                (self.ask_for_pages)();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_ends_a_rest_whether_it_comes_before_or_after_its_start() {
        let (rested, has_rested) = mpsc::channel();
        wake();
        std::thread::spawn(move || {
            for _ in 0..2 {
                rest(Duration::from_secs(3_600));
                rested.send(()).unwrap();
            }
        });
        has_rested.recv_timeout(Duration::from_secs(60)).unwrap();
        assert!(has_rested.recv_timeout(Duration::from_millis(20)).is_err(), "it rests again");
        wake();
        has_rested.recv_timeout(Duration::from_secs(60)).unwrap();
    }

    fn mock(held_bytes: fn() -> u64, collect: fn()) -> Allocator {
        Allocator {
            name: "mock",
            held_bytes,
            own_place: || 0,
            bytes_of: |_| 0,
            collect,
            delay_purges: drop,
            report: String::new,
        }
    }

    #[test]
    fn the_program_is_released_seldom_and_only_where_it_weighs() {
        let mut watch = Watch::new(mock(|| 0, || ()), || ());
        let mut releases = |limit, resident| watch.releases_program(limit, resident, 17, PROGRAM_PERIOD / 2);
        assert!(!releases(200, 220) && !releases(2_000, 2_400));
        assert_eq!([(); 4].map(|()| releases(200, 221)), [true, false, false, true]);
    }

    #[test]
    fn other_threads_are_asked_for_their_pages_while_the_process_grows_beside_pages_that_a_purge_leaves() {
        const PERCENT: u64 = 1 << 40;
        let asks = std::cell::Cell::new(0);
        let ask_for_pages = || asks.set(asks.get() + 1);
        let mut watch = Watch::new(mock(|| 60 * PERCENT, || ()), ask_for_pages);
        let mut look = |resident, is_wanted, purged| {
            watch.look(100 * PERCENT, resident * PERCENT, is_wanted, || purged * PERCENT);
            asks.take()
        };
        assert_eq!(look(88, false, 88), 0, "the limit is far");
        assert_eq!(look(105, false, 70), 0, "the purge was enough");
        assert_eq!(look(105, false, 105), 1);
        assert_eq!(look(106, true, 106), 0, "an answer leads to no further question");
        assert_eq!(look(109, false, 109), 1);
    }

    #[test]
    fn a_burst_is_preceded_by_a_purge_only_near_the_limit_with_idle_pages() {
        static HAS_PURGED: AtomicBool = AtomicBool::new(false);
        let purges = |held_bytes: fn() -> u64, limit| {
            purge_before_burst(mock(held_bytes, || HAS_PURGED.store(true, Ordering::Relaxed)), limit);
            HAS_PURGED.swap(false, Ordering::Relaxed)
        };
        assert!(purges(|| 0, 4_096));
        assert!(!purges(|| 1 << 50, 4_096), "all is in use");
        assert!(!purges(|| 0, 1 << 50), "the limit is far");
        assert!(!purges(|| 0, 0), "there is no limit");
    }
}
