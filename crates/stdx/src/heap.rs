//! The data heap: blocks of exactly the size asked for, which their owners move when asked to.
//!
//! ```text
//! region (256 MB of addresses): | headers of its spans | span | span | ... |
//! span (4 MB):                  | block | hole | block | block | ... top | free ... limit | untouched |
//! ```
//! There are no size classes: a block takes its bytes and one more, and freed neighbours merge into one hole
//! that any size can use (`blocks`). Each span has its own lock, for which no thread waits (`span`). A thread
//! stays with a span while that has room, and fills holes before it touches new memory (`spans`). What holes
//! remain, an [`Evacuation`] removes. See `docs/internals/design/0026-data-heap.md`.
//!
//! There is one heap per process. What a block [counts as](block_bytes) depends only on its size, so
//! accounting is the same in every run.
#![allow(unsafe_code)]

mod blocks;
mod evacuation;
mod owned;
mod sanitizer;
mod span;
mod spans;
#[cfg(all(test, not(miri)))]
mod tests;

pub use self::evacuation::{Evacuation, Usage};
pub use self::owned::{Array, Buffer, rebox};
use self::sanitizer::RED_ZONE_BYTES;
use self::span::Span;
use self::spans::{Cursor, Spans};
use crate::allocator::{Counting, SHARED_PLACE, class_bytes};
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::NonNull;

/// Longer blocks come from the global allocator, in whole pages. Under Miri all do: it checks
/// the owners of blocks, and only the [`sanitizer`] checks spans.
const LEN_MAX: usize = if cfg!(miri) { 0 } else { crate::allocator::CLASSED_BYTES_MAX };

static SPANS: Spans = Spans::new();
static COUNTERS: Counting<()> = Counting::new(());

thread_local! {
    static CURSOR: Cursor = const { Cursor::new() };
}

/// The memory that a block of `len` bytes takes.
#[inline]
pub const fn block_bytes(len: usize) -> usize {
    if len > LEN_MAX { class_bytes(len) } else { blocks::size_for(len) }
}

/// A block of `len` bytes, neither aligned nor initialised.
#[inline]
pub fn allocate(len: usize) -> NonNull<u8> {
    if len > LEN_MAX {
        // SAFETY: the size is not zero.
        return checked(unsafe { alloc(layout(len)) }, len);
    }
    let size = blocks::size_for(len);
    COUNTERS.count(size.cast_signed());
    let block = CURSOR.with(|cursor| SPANS.allocate(cursor, (size + RED_ZONE_BYTES) as u32));
    sanitizer::poison_red_zone(block.as_ptr().wrapping_add(len));
    block
}

/// Frees a block, on any thread.
///
/// # Safety
/// [`allocate`] returned it for this `len`, and it is not used again.
#[inline]
pub unsafe fn free(block: NonNull<u8>, len: usize) {
    if len > LEN_MAX {
        // SAFETY: the global allocator made it, with this layout.
        return unsafe { dealloc(block.as_ptr(), layout(len)) };
    }
    let size = blocks::size_for(len);
    COUNTERS.count(-size.cast_signed());
    // SAFETY: a span made it, with this size.
    unsafe { Span::of(block).free(block, (size + RED_ZONE_BYTES) as u32) }
}

/// Whether an [`Evacuation`] asks the owner of this block to replace it by a copy.
///
/// # Safety
/// [`allocate`] returned it for this `len`.
#[inline]
pub unsafe fn should_move(block: NonNull<u8>, len: usize) -> bool {
    // SAFETY: a span made a block of such a length.
    len <= LEN_MAX && unsafe { Span::of(block) }.is_evacuating()
}

/// Bytes of all blocks, except those that the global allocator made and counts.
pub fn held_bytes() -> u64 {
    COUNTERS.held_bytes()
}

/// The part of [`held_bytes`] that one thread has counted: see [`Counting::bytes_of`].
pub fn bytes_of(place: usize) -> i64 {
    // An embedding program may number its threads otherwise.
    if place <= SHARED_PLACE { COUNTERS.bytes_of(place) } else { 0 }
}

/// Gives empty spans, and the free ends of others, back to the system.
pub fn purge() {
    SPANS.iter().for_each(Span::purge);
}

/// How often any span has given memory back.
pub fn purges() -> u64 {
    SPANS.iter().map(|span| u64::from(span.purges())).sum()
}

/// How often the span around this address has given memory back; `None` if it is in no span.
pub fn purges_at(address: usize) -> Option<u32> {
    SPANS.around(address).map(Span::purges)
}

fn layout(len: usize) -> Layout {
    Layout::array::<u8>(len).expect("no value is half as long as the address space")
}

fn checked(block: *mut u8, len: usize) -> NonNull<u8> {
    NonNull::new(block).unwrap_or_else(|| handle_alloc_error(layout(len)))
}
