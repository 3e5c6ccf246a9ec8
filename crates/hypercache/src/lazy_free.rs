//! The thread that frees large values, so that no client waits for it.

use commands::info::MemoryInfo;
use process::usage::Allocator;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use stdx::allocator::SHARED_PLACE;
use store::Garbage;

/// The thread's nice value: workers preempt it at once, and it gets a tenth of a fully busy CPU.
const NICENESS: i32 = 10;
/// The time a worker yields to it under memory pressure: enough to free thousands of allocations.
const MOMENT: Duration = Duration::from_micros(200);

/// The handle of the thread, which ends when this is dropped.
pub(crate) struct LazyFreeThread {
    sender: mpsc::Sender<(Garbage, u64)>,
    progress: Arc<Progress>,
    allocator: Allocator,
}

#[derive(Default)]
struct Progress {
    /// Bytes handed to the thread that it has not finished freeing.
    given_bytes: AtomicU64,
    /// The [objects](Garbage::objects) handed to it that it has yet to free, and those that it has freed.
    pending_objects: AtomicU64,
    freed_objects: AtomicU64,
    /// The thread's allocator counter slot, and that counter's value when the thread last finished an item.
    place: OnceLock<usize>,
    counted_bytes: AtomicI64,
}

impl LazyFreeThread {
    pub(crate) fn start(allocator: Allocator) -> LazyFreeThread {
        let (sender, receiver) = mpsc::channel::<(Garbage, u64)>();
        let progress = Arc::new(Progress::default());
        let own = Arc::clone(&progress);
        let freeing = std::thread::Builder::new().name("garbage".into()).spawn(move || {
            // Only Linux confines this to the calling thread. If it fails, clients wait for some work.
            if cfg!(target_os = "linux")
                && let Err(error) = rustix::process::setpriority_process(None, NICENESS)
            {
                tracing::debug!(%error, "large values are freed at full priority");
            }
            let place = *own.place.get_or_init(allocator.own_place);
            let count = || own.counted_bytes.store(allocator.used_bytes_of(place), Ordering::Release);
            count();
            for (garbage, bytes) in receiver {
                let objects = garbage.objects();
                drop(garbage);
                count();
                own.freed_objects.fetch_add(objects, Ordering::Relaxed);
                own.pending_objects.fetch_sub(objects, Ordering::Release);
                own.given_bytes.fetch_sub(bytes, Ordering::AcqRel);
            }
        });
        if let Err(error) = freeing {
            tracing::warn!(%error, "no lazy-free thread: freeing large values will block clients");
        }
        LazyFreeThread { sender, progress, allocator }
    }

    /// Frees `garbage` in the background, or at once if there is no thread.
    pub(crate) fn free(&self, garbage: Garbage) {
        let bytes = garbage.memory_bytes();
        let objects = garbage.objects();
        self.progress.pending_objects.fetch_add(objects, Ordering::Relaxed);
        self.progress.given_bytes.fetch_add(bytes, Ordering::AcqRel);
        if self.sender.send((garbage, bytes)).is_err() {
            self.progress.given_bytes.fetch_sub(bytes, Ordering::AcqRel);
            self.progress.pending_objects.fetch_sub(objects, Ordering::Relaxed);
        }
    }

    /// Adds its counts of objects to INFO.
    pub(crate) fn complete_info(&self, memory: &mut MemoryInfo) {
        memory.lazyfree_pending = self.progress.pending_objects.load(Ordering::Acquire);
        memory.lazyfreed = self.progress.freed_objects.load(Ordering::Relaxed);
    }

    /// Bytes of the values that it has not finished freeing.
    pub(crate) fn given_bytes(&self) -> u64 {
        self.progress.given_bytes.load(Ordering::Acquire)
    }

    /// Bytes that it has yet to free; for a moment it may say more.
    pub(crate) fn pending_bytes(&self) -> u64 {
        let Progress { given_bytes, place, counted_bytes, .. } = &*self.progress;
        let given = given_bytes.load(Ordering::Acquire);
        // The shared slot also counts other threads.
        let Some(place) = place.get().filter(|place| **place != SHARED_PLACE) else { return given };
        let counted = self.allocator.used_bytes_of(*place);
        given.saturating_add_signed((counted - counted_bytes.load(Ordering::Acquire)).min(0))
    }

    /// Yields the calling thread's CPU to it for a moment.
    pub(crate) fn give_way() {
        std::thread::sleep(MOMENT);
    }
}
