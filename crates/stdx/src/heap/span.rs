//! A span: 4 MB of blocks behind a lock that is only ever tried.
//!
//! Its holder may be a thread of low priority that was preempted. So an allocation that finds the lock taken
//! goes to another span, and a block that is freed meanwhile goes on a stack for the next holder.

use super::blocks::{Blocks, TAG_BYTES};
use super::sanitizer;
use std::cell::UnsafeCell;
use std::ptr::NonNull;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};

pub(super) const SPAN_BYTES: usize = 4 << 20;
/// Regions are aligned to their size, so that a block's address leads to its span's header.
pub(super) const REGION_BYTES: usize = 256 << 20;
/// The limit moves in such steps: the largest page of any platform.
const STEP_BYTES: u32 = 64 << 10;
/// A span offers its room again after so much was freed in it.
const OFFER_BYTES: u32 = 16 << 10;
/// Less room above the top is not worth splitting a huge page.
const PURGED_BYTES_MIN: u32 = 2 * STEP_BYTES;
/// Blocks up to this size lie in one or two cache lines, which they share with their neighbours.
const LINE_BYTES: u32 = 64;

/// The header of a span.
#[repr(C, align(64))]
pub(super) struct Span {
    base: NonNull<u8>,
    is_locked: AtomicBool,
    is_evacuating: AtomicBool,
    /// The offset of the last block that was freed without the lock, or 0. It holds the next and its size.
    deferred: AtomicU32,
    /// The size that it has room for; 0 once a thread has taken the offer.
    offer: AtomicU32,
    /// Identifies the thread that raises the limit, or 0.
    grower: AtomicUsize,
    /// Identifies the thread that chose it last. Others leave it, so that they do not share its lock.
    user: AtomicUsize,
    // Only the holder of the lock writes the rest.
    live: AtomicU32,
    top: AtomicU32,
    /// Nothing from here on is resident.
    limit: AtomicU32,
    freed_since_offer: AtomicU32,
    purges: AtomicU32,
    /// The place of the newest block of at most [`LINE_BYTES`].
    newest_small: AtomicU32,
    blocks: UnsafeCell<Blocks>,
}

// SAFETY: `base` never changes, only the holder of the lock uses `blocks`, and the rest is atomic.
unsafe impl Sync for Span {}

/// The lock of a span.
pub(super) struct Locked<'a>(&'a Span);

impl Span {
    /// Writes the header of a region's span. The headers lie where span 0 would.
    ///
    /// # Safety
    /// The region is mapped for ever, and has a span of this number, not 0, which is not open yet.
    pub(super) unsafe fn open(region: NonNull<Span>, number: usize, grower: usize) {
        // SAFETY: as the caller promises. The limit stays within the span.
        unsafe {
            let base = region.cast::<u8>().add(number * SPAN_BYTES);
            sanitizer::poison(base.as_ptr(), SPAN_BYTES);
            region.add(number).write(Span {
                base,
                is_locked: false.into(),
                is_evacuating: false.into(),
                deferred: 0.into(),
                offer: 0.into(),
                grower: grower.into(),
                user: 0.into(),
                live: 0.into(),
                top: 0.into(),
                limit: 0.into(),
                freed_since_offer: 0.into(),
                purges: 0.into(),
                newest_small: u32::MAX.into(),
                blocks: Blocks::new(base).into(),
            });
        }
    }

    /// # Safety
    /// The block is from a span.
    #[inline]
    pub(super) unsafe fn of(block: NonNull<u8>) -> &'static Span {
        let offset = block.addr().get() % REGION_BYTES;
        // SAFETY: `open` wrote the header there, in the same mapping.
        unsafe { block.sub(offset).cast::<Span>().add(offset / SPAN_BYTES).as_ref() }
    }

    #[inline]
    pub(super) fn try_lock(&self) -> Option<Locked<'_>> {
        if self.is_locked.swap(true, Acquire) {
            return None;
        }
        let mut locked = Locked(self);
        if self.deferred.load(Relaxed) != 0 {
            locked.free_deferred();
        }
        Some(locked)
    }

    /// # Safety
    /// This span made the block with this size, and it is not used again.
    pub(super) unsafe fn free(&self, block: NonNull<u8>, size: u32) {
        let offset = (block.addr().get() % SPAN_BYTES) as u32;
        if let Some(mut locked) = self.try_lock() {
            // SAFETY: as the caller promises.
            return unsafe { locked.free(offset, size) };
        }
        // The entry may reach into the red zone of a tiny block.
        sanitizer::unpoison(block.as_ptr(), size_of::<[u32; 2]>());
        self.deferred.update(Release, Relaxed, |next| {
            // SAFETY: the block is ours until it is on the stack, and the smallest has room for this.
            unsafe { block.cast().write_unaligned([next, size]) };
            offset
        });
    }

    /// Takes its offer, if that is enough, so that other threads look elsewhere.
    #[inline]
    pub(super) fn take_offer(&self, size: u32) -> bool {
        self.offer.load(Relaxed) >= size && self.offer.swap(0, Relaxed) != 0
    }

    /// Makes a thread its grower, if it has none and at least half of it is untouched.
    pub(super) fn claim(&self, grower: usize) -> bool {
        self.limit() <= SPAN_BYTES as u64 / 2
            && self.grower.load(Relaxed) == 0
            && !self.is_evacuating()
            && !self.is_locked.load(Relaxed)
            && self.grower.compare_exchange(0, grower, Relaxed, Relaxed).is_ok()
    }

    pub(super) fn is_claimed_by(&self, grower: usize) -> bool {
        self.grower.load(Relaxed) == grower
    }

    #[inline]
    pub(super) fn is_used_by(&self, thread: usize) -> bool {
        self.user.load(Relaxed) == thread
    }

    pub(super) fn set_user(&self, thread: usize) {
        self.user.store(thread, Relaxed);
    }

    pub(super) fn unclaim(&self) {
        self.grower.store(0, Relaxed);
    }

    #[inline]
    pub(super) fn is_evacuating(&self) -> bool {
        self.is_evacuating.load(Relaxed)
    }

    pub(super) fn begin_evacuation(&self) {
        self.is_evacuating.store(true, Relaxed);
    }

    pub(super) fn end_evacuation(&self) {
        if self.is_evacuating.swap(false, Relaxed)
            && let Some(mut locked) = self.try_lock()
        {
            locked.offer();
        }
    }

    /// Bytes of its blocks, and bytes between them.
    pub(super) fn live_and_holes(&self) -> (u64, u64) {
        let live = self.live.load(Relaxed);
        (live.into(), self.top.load(Relaxed).saturating_sub(live).into())
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit.load(Relaxed).into()
    }

    pub(super) fn purges(&self) -> u32 {
        self.purges.load(Relaxed)
    }

    /// Gives the pages above the top back to the system.
    pub(super) fn purge(&self) {
        let spare = || {
            let kept = self.top.load(Relaxed).next_multiple_of(STEP_BYTES);
            let limit = self.limit.load(Relaxed);
            (limit >= kept + PURGED_BYTES_MIN || (kept == 0 && limit > 0)).then_some(kept..limit)
        };
        if spare().is_none() && self.deferred.load(Relaxed) == 0 {
            return;
        }
        let Some(mut locked) = self.try_lock() else { return };
        let Some(spare) = spare() else { return };
        // SAFETY: whole pages of this span, where no block is and none is made while the lock is held.
        if unsafe { discard(self.base.add(spare.start as usize), spare.len()) } {
            self.limit.store(spare.start, Relaxed);
            self.purges.fetch_add(1, Relaxed);
            // Its grower may have ended.
            self.unclaim();
            locked.offer();
        }
    }
}

impl Locked<'_> {
    /// A block below the limit. Without room for it, the span offers what it has to other requests.
    #[inline]
    pub(super) fn allocate(&mut self, size: u32) -> Option<NonNull<u8>> {
        let span = self.0;
        if span.is_evacuating() {
            return None;
        }
        let Some(at) = self.blocks().allocate(size, span.limit.load(Relaxed)) else {
            self.offer();
            return None;
        };
        span.live.store(span.live.load(Relaxed) + size, Relaxed);
        span.top.store(self.blocks().top(), Relaxed);
        if size <= LINE_BYTES {
            span.newest_small.store(at, Relaxed);
        }
        // SAFETY: the block lies within the span.
        Some(unsafe { span.base.add(at as usize + TAG_BYTES) })
    }

    /// Like [`Locked::allocate`], for a thread that takes the span over. Its block and the newest of the former
    /// user are likely to be used at the same time, so they get different cache lines if there is room.
    pub(super) fn allocate_first(&mut self, thread: usize, size: u32) -> Option<NonNull<u8>> {
        if size > LINE_BYTES || self.0.is_used_by(thread) {
            return self.allocate(size);
        }
        self.allocate_away_from(self.0.newest_small.load(Relaxed), size).or_else(|| self.allocate(size))
    }

    /// Holds the blocks that are too near `other` until one is not: at most 16 of the smallest.
    fn allocate_away_from(&mut self, other: u32, size: u32) -> Option<NonNull<u8>> {
        let block = self.allocate(size)?;
        let offset = (block.addr().get() % SPAN_BYTES) as u32;
        if offset.abs_diff(other) >= 2 * LINE_BYTES {
            return Some(block);
        }
        let further = self.allocate_away_from(other, size);
        // SAFETY: the block was made above with this size, and is not handed out.
        unsafe { self.free(offset, size) };
        further
    }

    /// Raises the limit so that a block fits above the top, unless the span ends before.
    pub(super) fn grow(&mut self, size: u32) {
        let limit = (self.blocks().top() + size).next_multiple_of(STEP_BYTES);
        if limit as usize <= SPAN_BYTES {
            self.0.limit.fetch_max(limit, Relaxed);
        }
    }

    #[inline]
    pub(super) fn blocks(&mut self) -> &mut Blocks {
        // SAFETY: this is the only holder of the lock, and it is borrowed mutably.
        unsafe { &mut *self.0.blocks.get() }
    }

    /// # Safety
    /// As for [`Span::free`], with the offset of the block's address.
    #[inline]
    unsafe fn free(&mut self, offset: u32, size: u32) {
        let span = self.0;
        // SAFETY: as the caller promises.
        unsafe { self.blocks().free(offset - TAG_BYTES as u32, size) };
        let live = span.live.load(Relaxed) - size;
        let freed = span.freed_since_offer.load(Relaxed) + size;
        span.live.store(live, Relaxed);
        span.top.store(self.blocks().top(), Relaxed);
        span.freed_since_offer.store(freed, Relaxed);
        if freed >= OFFER_BYTES || live == 0 {
            self.offer();
        }
    }

    #[cold]
    fn free_deferred(&mut self) {
        let mut offset = self.0.deferred.swap(0, Acquire);
        while offset != 0 {
            // SAFETY: `Span::free` was given this block, and wrote both numbers before it pushed it.
            unsafe {
                let [next, size] = self.0.base.add(offset as usize).cast::<[u32; 2]>().read_unaligned();
                self.free(offset, size);
                offset = next;
            }
        }
    }

    #[cold]
    fn offer(&mut self) {
        let span = self.0;
        let top = self.blocks().top();
        if top == 0 {
            span.is_evacuating.store(false, Relaxed);
        }
        let room = self.blocks().largest_hole().max(span.limit.load(Relaxed) - top);
        span.offer.store(if span.is_evacuating() { 0 } else { room }, Relaxed);
        span.freed_since_offer.store(0, Relaxed);
    }
}

impl Drop for Locked<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.is_locked.store(false, Release);
    }
}

/// Makes pages non-resident; false if the system refuses, as it does for locked memory.
///
/// # Safety
/// They are pages of a region whose content is not needed.
unsafe fn discard(start: NonNull<u8>, len: usize) -> bool {
    let start = start.as_ptr().cast();
    // SAFETY: both calls leave the range mapped and writable.
    unsafe {
        if cfg!(target_os = "linux") {
            return libc::madvise(start, len, libc::MADV_DONTNEED) == 0;
        }
        // Elsewhere that advice is only a hint.
        let kind = libc::MAP_PRIVATE | libc::MAP_ANON | libc::MAP_FIXED;
        libc::mmap(start, len, libc::PROT_READ | libc::PROT_WRITE, kind, -1, 0) == start
    }
}
