//! The thread that looks after the process's memory.
//!
//! Left to itself, the allocator gives free pages back to the system on whichever thread allocates next, and all at once: a worker
//! would stand still for as long as there is much to give. So it is told to wait, and this thread comes before it. The same thread
//! makes [huge pages](crate::huge_pages).
//!
//! It has the priority of any other thread, since it takes locks of the allocator and the kernel that all others need. With it at idle
//! priority, nodes on busy processors stood still for many seconds and lost their leases.

use crate::allocator::release_large_blocks;
use crate::huge_pages::HugePages;
use crate::usage::{Allocator, resident_bytes};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// How often memory is looked at.
const PERIOD: Duration = Duration::from_millis(100);
/// Periods after which what is free is given back: as often as mimalloc would. What is used again sooner costs no page faults.
const PERIODS_PER_PURGE: u64 = 10;
/// With a limit, it looks so often within a period whether much more is resident.
const LOOKS_PER_PERIOD: u32 = 10;
/// What is free is given back at once when the limit is passed by this share, and again whenever a quarter of that has been added.
const EXCESS_SHARE: u64 = 10;
/// For so long the allocator waits for the thread.
const PURGE_DELAY: Duration = Duration::from_secs(60);

/// The thread, which ends soon after this is dropped.
pub struct MemoryThread {
    _alive: mpsc::Sender<()>,
}

impl MemoryThread {
    /// Where there can be no further thread, the allocator is left to itself. `limit` gives `maxmemory`.
    pub fn start(
        allocator: Allocator,
        makes_huge_pages: bool,
        limit: impl Fn() -> u64 + Send + 'static,
    ) -> MemoryThread {
        let (alive, ended) = mpsc::channel();
        let started = std::thread::Builder::new().name("memory".into()).spawn(move || {
            let mut huge_pages = makes_huge_pages.then(HugePages::new).flatten();
            let (mut periods, mut least_resident) = (0, 0);
            while wait_a_period(&ended, allocator, limit(), &mut least_resident) {
                periods += 1;
                if periods % PERIODS_PER_PURGE == 0 {
                    (allocator.collect)();
                }
                if let Some(Err(error)) = huge_pages.as_mut().map(|it| it.look((allocator.held_bytes)())) {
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

/// Meanwhile keeps free pages from taking the process far above `limit`. `least_resident` is the least that it has had since they
/// were given back for that reason. False when the thread is to end.
fn wait_a_period(
    ended: &mpsc::Receiver<()>,
    allocator: Allocator,
    limit: u64,
    least_resident: &mut u64,
) -> bool {
    let sleeps = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
    if limit == 0 {
        release_large_blocks(false);
        return sleeps(PERIOD);
    }
    (0..LOOKS_PER_PERIOD).all(|_| {
        let (resident, excess) = (resident_bytes(), limit / EXCESS_SHARE);
        release_large_blocks(resident > limit - excess);
        *least_resident = resident.min(*least_resident);
        if resident > limit + excess && resident > *least_resident + excess / 4 {
            (allocator.collect)();
            *least_resident = resident_bytes();
        }
        sleeps(PERIOD / LOOKS_PER_PERIOD)
    })
}
