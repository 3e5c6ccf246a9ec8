//! The thread that frees large values, so that no client waits for it.

use process::usage::Allocator;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use stdx::allocator::SHARED_PLACE;
use store::Garbage;

/// So nice to the workers is the thread: they get the processor from it at once, and it gets a tenth of one that is always busy.
const NICENESS: i32 = 10;
/// What a worker leaves to it when memory is short: enough for thousands of allocations.
const MOMENT: Duration = Duration::from_micros(200);

/// The line to the thread, which ends with it.
pub(crate) struct LazyFreeThread {
    sender: mpsc::Sender<(Garbage, u64)>,
    progress: Arc<Progress>,
    allocator: Allocator,
}

#[derive(Default)]
struct Progress {
    /// Of all that the thread was given and is not done with.
    given_bytes: AtomicU64,
    /// Where the allocator counts for the thread, and what it had counted there when the thread was last done with something.
    place: OnceLock<usize>,
    counted_bytes: AtomicI64,
}

impl LazyFreeThread {
    pub(crate) fn start(allocator: Allocator) -> LazyFreeThread {
        let (sender, receiver) = mpsc::channel::<(Garbage, u64)>();
        let progress = Arc::new(Progress::default());
        let own = Arc::clone(&progress);
        let freeing = std::thread::Builder::new().name("garbage".into()).spawn(move || {
            // To Linux every thread is a process of its own here. Where it refuses, clients wait for some of the work.
            if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
                tracing::debug!(%error, "large values are freed at full priority");
            }
            let place = *own.place.get_or_init(allocator.own_place);
            let count = || own.counted_bytes.store((allocator.bytes_of)(place), Ordering::Release);
            count();
            for (garbage, bytes) in receiver {
                drop(garbage);
                count();
                own.given_bytes.fetch_sub(bytes, Ordering::AcqRel);
            }
        });
        if let Err(error) = freeing {
            tracing::warn!(%error, "no thread to free large values: clients will wait for that");
        }
        LazyFreeThread { sender, progress, allocator }
    }

    /// Has it freed soon; without the thread, here and now.
    pub(crate) fn free(&self, garbage: Garbage) {
        let bytes = garbage.memory_bytes();
        self.progress.given_bytes.fetch_add(bytes, Ordering::AcqRel);
        if self.sender.send((garbage, bytes)).is_err() {
            self.progress.given_bytes.fetch_sub(bytes, Ordering::AcqRel);
        }
    }

    /// Bytes that it has yet to free; for a moment it may say more.
    pub(crate) fn pending_bytes(&self) -> u64 {
        let Progress { given_bytes, place, counted_bytes } = &*self.progress;
        let given = given_bytes.load(Ordering::Acquire);
        // What others count in the same place is not this thread's.
        let Some(place) = place.get().filter(|place| **place != SHARED_PLACE) else { return given };
        let counted = (self.allocator.bytes_of)(*place);
        given.saturating_add_signed((counted - counted_bytes.load(Ordering::Acquire)).min(0))
    }

    /// Leaves the calling thread's processor to it for a moment.
    pub(crate) fn give_way() {
        std::thread::sleep(MOMENT);
    }
}
