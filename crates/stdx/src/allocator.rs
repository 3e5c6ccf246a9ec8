//! Counting of allocated memory: the source of `used_memory`.
//!
//! [`Counting`] wraps an allocator and adds up the size classes of its allocations. Each thread has its own
//! counter (a *place*) and needs no atomic read-modify-write; a reader sums the counters. One may be
//! negative: memory is often freed by a thread other than the one that allocated it.
//!
//! The size classes are mimalloc's (`mi_bin` of its `page-queue.c`): words up to 8, then four steps per power
//! of two, as `process/build.rs` compiles it. They are computed here rather than queried, because freeing
//! must subtract exactly what allocating added, and because the same function gives the cost of one entry.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering::Relaxed};

/// Threads that count alone; later ones share the last place. Enough for 64 workers, and as many threads
/// each for HTTP and for loading.
const PLACES: usize = 256;

/// The last place: all threads that found no place of their own count there.
pub const SHARED_PLACE: usize = PLACES - 1;

/// Largest size that has a class; beyond, sizes are whole pages.
pub const CLASSED_BYTES_MAX: usize = 512 * 1024;
/// The smallest page of any platform.
const PAGE_BYTES: usize = 4096;
const WORD_BYTES: usize = 8;
/// Up to here blocks come in whole words, above in quarters of a power of two.
const WORDS_BYTES_MAX: usize = 64;

/// Bytes that an allocation of `requested` bytes takes with pages of 4 KB: the same on every machine.
#[inline]
pub const fn class_bytes(requested: usize) -> usize {
    if requested <= WORDS_BYTES_MAX {
        return requested.next_multiple_of(WORD_BYTES);
    }
    if requested > CLASSED_BYTES_MAX {
        return requested.saturating_add(PAGE_BYTES - 1) & !(PAGE_BYTES - 1);
    }
    let quarter_log = (requested - 1).ilog2() - 2;
    (((requested - 1) >> quarter_log) + 1) << quarter_log
}

/// Bytes that an allocation takes on this machine, whose pages may have 16 or 64 KB.
#[inline]
pub fn block_bytes(requested: usize) -> usize {
    if requested > CLASSED_BYTES_MAX { whole_pages(requested) } else { class_bytes(requested) }
}

#[cold]
fn whole_pages(bytes: usize) -> usize {
    // SAFETY: it reads a constant of the process, and does not allocate.
    let page = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(PAGE_BYTES);
    bytes.checked_next_multiple_of(page).unwrap_or(bytes)
}

/// An allocator that counts.
pub struct Counting<A> {
    inner: A,
    places: [Place; PLACES],
}

/// Bytes counted by one thread; a cache line of its own.
#[repr(align(64))]
struct Place(AtomicIsize);

/// How many threads have asked for a place.
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Number of this thread's place. Needs neither memory nor a destructor, so an allocator may use it.
    static PLACE: Cell<usize> = const { Cell::new(usize::MAX) };
}

impl<A> Counting<A> {
    /// Counts what `inner` hands out.
    pub const fn new(inner: A) -> Counting<A> {
        Counting { inner, places: [const { Place(AtomicIsize::new(0)) }; PLACES] }
    }

    /// Bytes held now, as size classes.
    pub fn held_bytes(&self) -> u64 {
        let taken = self.places.iter().take(THREADS.load(Relaxed));
        let sum: isize = taken.map(|place| place.0.load(Relaxed)).sum();
        // The counters are not read at one instant, so the sum may be off for a moment.
        u64::try_from(sum).unwrap_or(0)
    }

    /// Bytes allocated minus bytes freed by the thread with this place; it may free other threads' memory.
    pub fn bytes_of(&self, place: usize) -> i64 {
        self.places[place].0.load(Relaxed) as i64
    }

    #[inline]
    pub(crate) fn count(&self, by: isize) {
        let index = own_place();
        let place = &self.places[index].0;
        if index == SHARED_PLACE {
            place.fetch_add(by, Relaxed);
        } else {
            // No other thread writes here, so nothing can be lost between load and store.
            place.store(place.load(Relaxed) + by, Relaxed);
        }
    }
}

/// The number of the calling thread's place: its own, if there are not too many threads.
#[inline]
pub fn own_place() -> usize {
    PLACE.with(|place| match place.get() {
        usize::MAX => {
            let index = THREADS.fetch_add(1, Relaxed).min(SHARED_PLACE);
            place.set(index);
            index
        }
        index => index,
    })
}

#[inline]
fn counted(size: usize) -> isize {
    block_bytes(size).cast_signed()
}

// SAFETY: every call is handed on to `inner` as it came, and its result comes back as it is; counting neither
// allocates nor unwinds.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Counting<A> {
    // A copy at each of its callers would crowd the caches of the processor.
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that `inner` asks for.
        let pointer = unsafe { self.inner.alloc(layout) };
        if !pointer.is_null() {
            self.count(counted(layout.size()));
        }
        pointer
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        let pointer = unsafe { self.inner.alloc_zeroed(layout) };
        if !pointer.is_null() {
            self.count(counted(layout.size()));
        }
        pointer
    }

    #[inline(never)]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        self.count(-counted(layout.size()));
        // SAFETY: as in `alloc`.
        unsafe { self.inner.dealloc(pointer, layout) };
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: as in `alloc`.
        let moved = unsafe { self.inner.realloc(pointer, layout, new_size) };
        if !moved.is_null() {
            self.count(counted(new_size) - counted(layout.size()));
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::alloc::System;

    #[test]
    fn classes_are_those_of_the_allocator() {
        let expected = [
            (0, 0),
            (1, 8),
            (8, 8),
            (9, 16),
            (17, 24),
            (56, 56),
            (64, 64),
            (65, 80),
            (124, 128),
            (129, 160),
            (161, 192),
            (1_025, 1_280),
            (65_537, 81_920),
            (524_288, 524_288),
            (524_289, 528_384),
        ];
        for (requested, class) in expected {
            assert_eq!(class_bytes(requested), class, "{requested}");
        }
        assert!(
            (1..if cfg!(miri) { 300 } else { 200_000 })
                .all(|size| class_bytes(size) >= size && class_bytes(class_bytes(size)) == class_bytes(size))
        );
    }

    #[test]
    fn what_is_held_is_what_was_asked_for_and_not_given_back() {
        static ALLOCATOR: Counting<System> = Counting::new(System);
        let layout = |size| Layout::from_size_align(size, 8).expect("small");
        // SAFETY: sizes are not zero, and every pointer is given back once with the layout it has at the end.
        unsafe {
            let first = ALLOCATOR.alloc(layout(100));
            let second = ALLOCATOR.alloc_zeroed(layout(64));
            assert_eq!(ALLOCATOR.held_bytes(), 112 + 64);
            assert_eq!(second.read(), 0);
            let first = ALLOCATOR.realloc(first, layout(100), 300);
            assert_eq!(ALLOCATOR.held_bytes(), 320 + 64);
            let address = first.expose_provenance();
            std::thread::spawn(move || {
                ALLOCATOR.dealloc(std::ptr::with_exposed_provenance_mut(address), layout(300));
            })
            .join()
            .expect("nothing panics there");
            assert_eq!(ALLOCATOR.held_bytes(), 64, "another thread gave it back");
            ALLOCATOR.dealloc(second, layout(64));
        }
        assert_eq!(ALLOCATOR.held_bytes(), 0);
    }
}
