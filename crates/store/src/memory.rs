//! What a block of the global allocator costs. Records, strings and slots are in [`stdx::heap`] instead.
//!
//! A memory limit that counted only requested bytes would be overrun by a third with small blocks. The model
//! is that of mimalloc, the server's allocator (`mi_good_size`): multiples of a word up to eight words, then
//! four size classes per doubling. Vectors request exactly such a size, so no padding is wasted.

pub(crate) use stdx::allocator::class_bytes as allocation_bytes;

/// How many elements, from `len` on, fill a block.
#[inline]
pub(crate) const fn filling_len<T>(len: usize) -> usize {
    allocation_bytes(len * size_of::<T>()) / size_of::<T>()
}

/// Allocated bytes for `capacity` elements, whether or not that is a [`filling_len`].
#[inline]
pub(crate) const fn slice_bytes<T>(capacity: usize) -> usize {
    allocation_bytes(capacity * size_of::<T>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_idempotent_and_rise() {
        let mut former = 0;
        for requested in 0..=1 << 20 {
            let bytes = allocation_bytes(requested);
            assert!(bytes >= requested && bytes >= former);
            assert_eq!(allocation_bytes(bytes), bytes);
            former = bytes;
            if cfg!(miri) && requested == 2_000 {
                break;
            }
        }
        assert_eq!(
            [1, 9, 17, 33, 56, 65, 129, 7_000].map(allocation_bytes),
            [8, 16, 24, 40, 56, 80, 160, 7_168]
        );
        assert!(allocation_bytes(usize::MAX) > 1 << 40, "no overflow");
    }

    #[test]
    fn a_filling_slice_fills_its_block() {
        for len in 1..2_000 {
            let filling = filling_len::<u64>(len);
            assert!(filling >= len);
            assert_eq!(slice_bytes::<u64>(filling), filling * 8);
            assert_eq!(filling_len::<u64>(filling), filling);
        }
        assert_eq!((filling_len::<u32>(3), slice_bytes::<u32>(3), slice_bytes::<u64>(0)), (4, 16, 0));
    }
}
