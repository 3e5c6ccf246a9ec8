//! The thread that looks after the process's memory.
//!
//! Left to itself, the allocator gives free pages back to the system on whichever thread allocates next, and all at once: a worker
//! would stand still for as long as there is much to give. So it is told to wait, and this thread comes before it. The same thread
//! makes [huge pages](crate::huge_pages).
//!
//! It has the priority of any other thread, since it takes locks of the allocator and the kernel that all others need. With it at idle
//! priority, nodes on busy processors stood still for many seconds and lost their leases.

use crate::huge_pages::HugePages;
use crate::platform::Allocator;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// How often memory is looked at.
const PERIOD: Duration = Duration::from_millis(100);
/// Periods after which what is free is given back: as often as mimalloc would. What is used again sooner costs no page faults.
const PERIODS_PER_PURGE: u64 = 10;
/// For so long the allocator waits for the thread.
const PURGE_DELAY: Duration = Duration::from_secs(60);

/// The thread, which ends soon after this is dropped.
pub(crate) struct MemoryThread {
    _alive: mpsc::Sender<()>,
}

impl MemoryThread {
    /// Where there can be no further thread, the allocator is left to itself.
    pub(crate) fn start(allocator: Allocator, makes_huge_pages: bool) -> MemoryThread {
        let (alive, ended) = mpsc::channel();
        let started = std::thread::Builder::new().name("memory".into()).spawn(move || {
            let mut huge_pages = makes_huge_pages.then(HugePages::new).flatten();
            let mut periods = 0;
            while ended.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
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
