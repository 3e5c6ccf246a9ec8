//! Tells AddressSanitizer which bytes of a span have an owner. Without `--cfg address_sanitizer`, which
//! `cargo xtask sanitize` sets, all of this compiles to nothing.
//!
//! The sanitizer knows of each 8 aligned bytes how many of the first may be used, and rounds in favour of the
//! access. Blocks are not aligned, so each gets a red zone that keeps its bytes apart from the next block's.
//! There is no quarantine: a use after free is seen until the place is allocated again.

#[cfg(all(test, address_sanitizer))]
mod tests;

pub(super) use self::calls::{poison, unpoison, unpoisoned};

const GRANULE_BYTES: usize = 8;
/// Poisoned bytes after a block. They are not in its [count](super::block_bytes).
pub(super) const RED_ZONE_BYTES: usize = if cfg!(address_sanitizer) { 2 * GRANULE_BYTES } else { 0 };

/// Poisons the red zone that begins at `end`. The span is not locked, so this leaves out the last granule,
/// which the next block may share.
#[inline(always)]
pub(super) fn poison_red_zone(end: *const u8) {
    poison(end, RED_ZONE_BYTES.saturating_sub(end.addr() % GRANULE_BYTES));
}

#[cfg(address_sanitizer)]
mod calls {
    use super::GRANULE_BYTES;

    // SAFETY: these are the signatures of `sanitizer/asan_interface.h`. They touch only the sanitizer's own
    // record of the addresses.
    unsafe extern "C" {
        #[link_name = "__asan_poison_memory_region"]
        pub(crate) safe fn poison(start: *const u8, len: usize);
        #[link_name = "__asan_unpoison_memory_region"]
        pub(crate) safe fn unpoison(start: *const u8, len: usize);
        /// Null if there is none.
        #[link_name = "__asan_region_is_poisoned"]
        safe fn first_poisoned(start: *const u8, len: usize) -> *const u8;
    }

    /// Runs the heap's own access to a tag or to a field of a hole, and leaves the poison as it was.
    pub(crate) fn unpoisoned<T>(start: *const u8, len: usize, access: impl FnOnce() -> T) -> T {
        assert!(len <= GRANULE_BYTES);
        let granules =
            [start, start.wrapping_add(len - 1)].map(|it| it.wrapping_sub(it.addr() % GRANULE_BYTES));
        let poisoned = granules.map(|granule| first_poisoned(granule, GRANULE_BYTES));
        unpoison(start, len);
        let result = access();
        for first in poisoned.into_iter().filter(|first| !first.is_null()) {
            poison(first, GRANULE_BYTES - first.addr() % GRANULE_BYTES);
        }
        result
    }
}

#[cfg(not(address_sanitizer))]
mod calls {
    #[inline(always)]
    pub(crate) fn poison(_: *const u8, _: usize) {}

    #[inline(always)]
    pub(crate) fn unpoison(_: *const u8, _: usize) {}

    #[inline(always)]
    pub(crate) fn unpoisoned<T>(_: *const u8, _: usize, access: impl FnOnce() -> T) -> T {
        access()
    }
}
