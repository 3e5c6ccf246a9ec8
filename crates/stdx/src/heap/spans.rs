//! All spans of a heap, and how a thread chooses among them: the one it used last, then one that offers
//! room, and only then untouched memory.

use super::layout;
use super::span::{REGION_BYTES, SPAN_BYTES, Span};
use std::alloc::handle_alloc_error;
use std::cell::Cell;
use std::ptr::{self, NonNull};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicPtr, AtomicUsize};
use std::sync::{Mutex, PoisonError};

const REGION_SPANS: usize = REGION_BYTES / SPAN_BYTES - 1;
/// Enough for 16 TB.
const REGIONS_MAX: usize = 1 << 16;
/// Spans that one search for an offer looks at. The next search goes on from there.
const SEARCHED_MAX: usize = 256;
/// Sizes that differ by a factor of eight choose their spans separately, so that small blocks use up the
/// small holes that large ones pass by.
const BAND_BITS: u32 = 3;
const BANDS: usize = (u32::BITS / BAND_BITS) as usize + 1;
/// Tries for the lock of a thread's own span, before it takes the holder to be preempted.
const SPINS_MAX: usize = 64;

/// The spans. Their addresses are never unmapped.
pub(super) struct Spans {
    len: AtomicUsize,
    regions: [AtomicPtr<Span>; REGIONS_MAX],
    opening: Mutex<()>,
}

/// Where one thread allocates. It owns no memory, so nothing is lost when the thread ends.
pub(super) struct Cursor {
    recent: [Cell<Option<&'static Span>>; BANDS],
    growing: Cell<Option<&'static Span>>,
    searched: Cell<usize>,
}

impl Cursor {
    pub(super) const fn new() -> Cursor {
        Cursor { recent: [const { Cell::new(None) }; _], growing: Cell::new(None), searched: Cell::new(0) }
    }
}

impl Spans {
    pub(super) const fn new() -> Spans {
        Spans {
            len: AtomicUsize::new(0),
            regions: [const { AtomicPtr::new(ptr::null_mut()) }; _],
            opening: Mutex::new(()),
        }
    }

    pub(super) fn allocate(&self, cursor: &Cursor, size: u32) -> NonNull<u8> {
        let recent = &cursor.recent[((size | 1).ilog2() / BAND_BITS) as usize];
        let thread = ptr::from_ref(cursor).addr();
        let own = recent.get().filter(|span| span.is_used_by(thread));
        own.and_then(|span| span.try_lock()?.allocate(size)).unwrap_or_else(|| {
            let (span, block) = self.search(cursor, size).unwrap_or_else(|| self.grow(cursor, size));
            span.set_user(thread);
            recent.set(Some(span));
            block
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &'static Span> {
        (0..).map_while(|index| self.get(index))
    }

    pub(super) fn around(&self, address: usize) -> Option<&'static Span> {
        let offset = address % REGION_BYTES;
        let regions = self.len.load(Acquire).div_ceil(REGION_SPANS);
        let region =
            self.regions[..regions].iter().position(|it| it.load(Relaxed).addr() == address - offset)?;
        self.get(region * REGION_SPANS + (offset / SPAN_BYTES).checked_sub(1)?)
    }

    #[inline]
    fn get(&self, index: usize) -> Option<&'static Span> {
        // SAFETY: `open` wrote the region's address and the header before it raised the length.
        let span =
            || unsafe { &*self.regions[index / REGION_SPANS].load(Relaxed).add(index % REGION_SPANS + 1) };
        (index < self.len.load(Acquire)).then(span)
    }

    #[cold]
    fn search(&self, cursor: &Cursor, size: u32) -> Option<(&'static Span, NonNull<u8>)> {
        let next = cursor.searched.get();
        let len = self.len.load(Acquire);
        (next..len).chain(0..next).take(SEARCHED_MAX).find_map(|index| {
            cursor.searched.set(index + 1);
            let span = self.get(index).filter(|span| span.take_offer(size))?;
            Some((span, span.try_lock()?.allocate_first(ptr::from_ref(cursor).addr(), size)?))
        })
    }

    #[cold]
    fn grow(&self, cursor: &Cursor, size: u32) -> (&'static Span, NonNull<u8>) {
        let grower = ptr::from_ref(cursor).addr();
        loop {
            if let Some(span) = cursor.growing.get().filter(|span| span.is_claimed_by(grower)) {
                let mut tries = (0..SPINS_MAX).inspect(|_| std::hint::spin_loop());
                if let Some(mut locked) = tries.find_map(|_| span.try_lock()) {
                    locked.grow(size);
                    if let Some(block) = locked.allocate_first(grower, size) {
                        return (span, block);
                    }
                }
                span.unclaim();
            }
            cursor
                .growing
                .set(self.iter().find(|span| span.claim(grower)).or_else(|| self.get(self.open(grower))));
        }
    }

    /// Adds a span, and returns its index.
    fn open(&self, grower: usize) -> usize {
        let _opening = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        let index = self.len.load(Relaxed);
        let region = self.regions.get(index / REGION_SPANS).and_then(|slot| {
            NonNull::new(slot.load(Relaxed))
                .or_else(|| map_region().inspect(|new| slot.store(new.as_ptr(), Relaxed)))
        });
        let Some(region) = region else { handle_alloc_error(layout(REGION_BYTES)) };
        // SAFETY: under the lock, each index is opened once.
        unsafe { Span::open(region, index % REGION_SPANS + 1, grower) };
        self.len.store(index + 1, Release);
        index
    }
}

/// Reserves the addresses of a region. Its pages become resident when they are first written.
fn map_region() -> Option<NonNull<Span>> {
    let kind = libc::MAP_PRIVATE | libc::MAP_ANON | libc::MAP_NORESERVE;
    // SAFETY: a new mapping touches no other. Twice the size holds an aligned region; the rest is unmapped,
    // or else stays inaccessible, which costs only addresses.
    unsafe {
        let start = libc::mmap(ptr::null_mut(), 2 * REGION_BYTES, libc::PROT_NONE, kind, -1, 0);
        if start == libc::MAP_FAILED {
            return None;
        }
        let before = start.addr().next_multiple_of(REGION_BYTES) - start.addr();
        let region = start.byte_add(before);
        if before > 0 {
            libc::munmap(start, before);
        }
        libc::munmap(region.byte_add(REGION_BYTES), REGION_BYTES - before);
        // The unused addresses behind the headers stay inaccessible, so the headers never get a huge page.
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let is_writable = libc::mprotect(region, (REGION_SPANS + 1) * size_of::<Span>(), access) == 0
            && libc::mprotect(region.byte_add(SPAN_BYTES), REGION_SPANS * SPAN_BYTES, access) == 0;
        NonNull::new(region.cast()).filter(|_| is_writable)
    }
}
