//! Prefetching an object that spans several cache lines.

use stdx::prefetch::prefetch_address;

const LINE_BYTES: usize = 64;
/// Most bytes that are prefetched of one object; the CPU follows a longer scan by itself.
const OBJECT_BYTES_MAX: usize = 8 * LINE_BYTES;

/// Prefetches all lines of a small object, or the first ones of a large one.
#[inline(always)]
pub(crate) fn prefetch_lines<T: ?Sized>(object: &T) {
    let start = std::ptr::from_ref(object).cast::<u8>();
    let len = size_of_val(object).min(OBJECT_BYTES_MAX);
    let mut offset = 0;
    while offset < len {
        prefetch_address(start.wrapping_add(offset));
        offset += LINE_BYTES;
    }
    prefetch_address(start.wrapping_add(len.saturating_sub(1)));
}
