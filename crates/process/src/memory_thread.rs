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
use crate::usage::{Allocator, resident_bytes};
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

/// Whether the process is near `limit`, and much of that is not in use.
pub fn has_idle_pages(allocator: Allocator, limit: u64) -> bool {
    let idle_max = limit / IDLE_SHARE;
    limit > 0 && resident_bytes() > (limit - idle_max).max(allocator.used_bytes() + idle_max)
}

/// Purges those on the calling thread, which is about to allocate faster than the memory thread could react.
pub fn purge_before_burst(allocator: Allocator, limit: u64) {
    if has_idle_pages(allocator, limit) {
        allocator.purge();
    }
}

/// The thread, which ends soon after this is dropped.
pub struct MemoryThread {
    _alive: mpsc::Sender<()>,
}

impl MemoryThread {
    /// Where there can be no further thread, the allocator is left to itself. `limit` gives `maxmemory`.
    pub fn start(
        allocator: Allocator,
        #[cfg_attr(not(target_os = "linux"), allow(unused_variables))] makes_huge_pages: bool,
        limit: impl Fn() -> u64 + Send + 'static,
        is_at_rest: impl Fn() -> bool + Send + 'static,
    ) -> MemoryThread {
        let (alive, ended) = mpsc::channel();
        let started = std::thread::Builder::new().name("memory".into()).spawn(move || {
            #[cfg(target_os = "linux")]
            let mut huge_pages = makes_huge_pages.then(HugePages::new).flatten();
            let (mut periods, mut least_resident) = (0, 0);
            loop {
                let (waited, period, looks) = if is_at_rest() {
                    rest(PERIOD * PERIODS_AT_REST);
                    (PERIODS_AT_REST, Duration::ZERO, 1)
                } else {
                    (1, PERIOD, LOOKS_PER_PERIOD)
                };
                if !wait(period, &ended, allocator, limit(), looks, &mut least_resident) {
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

/// Waits for `period`, purging if the process goes far above `limit`. `least_resident` is the lowest resident
/// size since the last such purge. Returns false when the thread is to end.
fn wait(
    period: Duration,
    ended: &mpsc::Receiver<()>,
    allocator: Allocator,
    limit: u64,
    looks: u32,
    least_resident: &mut u64,
) -> bool {
    let sleeps = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
    if limit == 0 {
        release_large_blocks(u64::MAX);
        return sleeps(period);
    }
    (0..looks).all(|_| {
        let resident = resident_bytes();
        let excess = limit / EXCESS_SHARE;
        release_large_blocks(if resident > limit - excess { 0 } else { excess });
        *least_resident = resident.min(*least_resident);
        let is_wanted = IS_PURGE_WANTED.swap(false, Ordering::Relaxed);
        let is_high = resident > limit + excess
            || resident > limit - excess && resident > allocator.used_bytes() + limit / IDLE_SHARE;
        if is_high && (is_wanted || resident > *least_resident + excess / 4) {
            allocator.purge();
            *least_resident = resident_bytes();
        }
        sleeps(period / looks)
    })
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

    #[test]
    fn a_burst_is_preceded_by_a_purge_only_near_the_limit_with_idle_pages() {
        static HAS_PURGED: AtomicBool = AtomicBool::new(false);
        let purges = |held_bytes: fn() -> u64, limit| {
            let allocator = Allocator {
                name: "mock",
                held_bytes,
                own_place: || 0,
                bytes_of: |_| 0,
                collect: || HAS_PURGED.store(true, Ordering::Relaxed),
                delay_purges: drop,
                report: String::new,
            };
            purge_before_burst(allocator, limit);
            HAS_PURGED.swap(false, Ordering::Relaxed)
        };
        assert!(purges(|| 0, 4_096));
        assert!(!purges(|| 1 << 50, 4_096), "all is in use");
        assert!(!purges(|| 0, 1 << 50), "the limit is far");
        assert!(!purges(|| 0, 0), "there is no limit");
    }
}
