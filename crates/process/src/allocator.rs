//! mimalloc as the process's allocator.
//!
//! The usual binding passes the alignment with every request, and mimalloc then rounds most sizes that are
//! not a power of two up a class: 64 bytes for 48. Its blocks are 8-byte aligned anyway, so only a larger
//! alignment is passed here, and a block takes what `stdx::allocator::class_bytes` says.
#![allow(unsafe_code)]

use libmimalloc_sys as ffi;
use std::alloc::{GlobalAlloc, Layout};
use std::any::Any;
use std::ffi::{CStr, c_char, c_long, c_void};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use stdx::allocator::{CLASSED_BYTES_MAX, class_bytes};

/// Buffer size for a report, which is some four thousand bytes long.
const REPORT_BYTES: usize = 16 * 1024;

/// From this size on a block is large: a request or a value of its own.
const LARGE_BYTES: usize = 4 * 1024 * 1024;

/// The pages of a large block of at least this size go back to the system as it is freed.
static RELEASED_BYTES_MIN: AtomicUsize = AtomicUsize::new(usize::MAX);

#[cfg(target_os = "linux")]
static HAS_REFUSED_HUGE_PAGES: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// The allocator.
#[derive(Clone, Copy, Debug)]
pub struct Mimalloc;

/// Whether a block is aligned well enough without being asked to.
#[inline]
fn is_plain(layout: Layout) -> bool {
    layout.align() <= size_of::<usize>()
}

// SAFETY: mimalloc's functions keep the promises of malloc, which are those of `GlobalAlloc`: blocks of at
// least the size asked for, aligned to 8 bytes or as asked (mimalloc's types.h, `MI_MAX_ALIGN_SIZE`);
// `mi_free` takes both kinds. None of them unwinds.
unsafe impl GlobalAlloc for Mimalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: any size and any power of two as alignment are allowed.
        unsafe {
            if is_plain(layout) {
                ffi::mi_malloc(layout.size()).cast()
            } else {
                // A size that is no multiple of the alignment takes a slow path.
                ffi::mi_malloc_aligned(layout.pad_to_align().size(), layout.align()).cast()
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if cfg!(target_os = "linux") && is_released(layout) {
            // SAFETY: the caller's promises are passed on.
            return unsafe { zeroed_large(layout) };
        }
        // SAFETY: as in `alloc`.
        unsafe {
            if is_plain(layout) {
                ffi::mi_zalloc(layout.size()).cast()
            } else {
                ffi::mi_zalloc_aligned(layout.size(), layout.align()).cast()
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        if is_released(layout) {
            // SAFETY: the caller owns the block, and gives up what is in it.
            unsafe { release(pointer, layout.size()) };
        }
        // SAFETY: the caller gives back a block of this allocator, once.
        unsafe { ffi::mi_free(pointer.cast::<c_void>()) };
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // mimalloc shrinks a block only once half of it is unused, but our callers want the space back.
        if layout.size() <= CLASSED_BYTES_MAX && class_bytes(new_size) < class_bytes(layout.size()) {
            // SAFETY: the caller owns the block, which exceeds `new_size`, and promises a non-zero size.
            unsafe {
                let smaller = self.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
                if !smaller.is_null() {
                    pointer.copy_to_nonoverlapping(smaller, new_size);
                    self.dealloc(pointer, layout);
                }
                return smaller;
            }
        }
        // SAFETY: the caller owns this block of this allocator.
        let usable_size = || unsafe { ffi::mi_usable_size(pointer.cast()) };
        if is_released(layout) && !(layout.size() / 2..=usable_size()).contains(&new_size) {
            // SAFETY: the same, and the caller promises a valid size.
            return unsafe { move_large(pointer, layout, new_size) };
        }
        // SAFETY: the caller owns this block of this allocator; a smaller one may need the alignment too.
        unsafe {
            if layout.align() <= size_of::<usize>() {
                ffi::mi_realloc(pointer.cast::<c_void>(), new_size).cast()
            } else {
                ffi::mi_realloc_aligned(pointer.cast::<c_void>(), new_size, layout.align()).cast()
            }
        }
    }
}

#[inline]
fn is_released(layout: Layout) -> bool {
    layout.size() >= LARGE_BYTES && layout.size() >= RELEASED_BYTES_MIN.load(Ordering::Relaxed)
}

/// Releases each piece of the old block once it is copied, so that a buffer that grows is never resident twice.
///
/// # Safety
/// As for [`GlobalAlloc::realloc`].
#[cold]
unsafe fn move_large(block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
    let kept = layout.size().min(new_size);
    // SAFETY: the blocks are distinct, and both have `kept` bytes. No piece is read after its release.
    unsafe {
        let moved = Mimalloc.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
        if !moved.is_null() {
            for start in (0..kept).step_by(LARGE_BYTES) {
                let len = LARGE_BYTES.min(kept - start);
                block.add(start).copy_to_nonoverlapping(moved.add(start), len);
                release(block.add(start), len);
            }
            Mimalloc.dealloc(block, layout);
        }
        moved
    }
}

/// Linux gives zeros for released pages, so the block becomes resident only as it is written.
///
/// # Safety
/// As for [`GlobalAlloc::alloc_zeroed`].
#[cold]
unsafe fn zeroed_large(layout: Layout) -> *mut u8 {
    // SAFETY: the block is new, and the released range lies within it.
    unsafe {
        let block = Mimalloc.alloc(layout);
        if !block.is_null() {
            let released = release(block, layout.size());
            block.write_bytes(0, released.start);
            block.add(released.end).write_bytes(0, layout.size() - released.end);
        }
        block
    }
}

/// Gives the whole pages of a block back to the system, and returns their place in it.
///
/// # Safety
/// The caller owns the block, and does not need its contents.
#[cold]
unsafe fn release(block: *mut u8, size: usize) -> std::ops::Range<usize> {
    // The largest page of any platform that this runs on.
    const PAGE_BYTES: usize = 64 * 1024;
    let start = block.align_offset(PAGE_BYTES).min(size);
    let len = (size - start) / PAGE_BYTES * PAGE_BYTES;
    // SAFETY: the range lies within the block and stays mapped. On failure mimalloc purges it later.
    let is_released = unsafe { libc::madvise(block.add(start).cast(), len, libc::MADV_DONTNEED) } == 0;
    if is_released { start..start + len } else { 0..0 }
}

/// Frees a block of any size, and gives its whole pages back to the system at once.
pub fn release_block(mut block: Vec<u8>) {
    // SAFETY: the block is owned here, and is freed without being read.
    unsafe { release(block.as_mut_ptr(), block.len()) };
}

/// Sets from which size on large blocks are released when freed: under a limit, they add up between purges.
pub(crate) fn release_large_blocks(bytes_min: u64) {
    RELEASED_BYTES_MIN.store(usize::try_from(bytes_min).unwrap_or(usize::MAX), Ordering::Relaxed);
}

/// Gives back to the system what the calling thread holds free, and the pages that no thread holds.
pub fn collect() {
    // SAFETY: both may be called at any time. The second needs the first on a thread yet to allocate.
    unsafe {
        ffi::mi_thread_init();
        ffi::mi_collect(true);
    }
}

/// Releases the calling thread's free pages for the next [`collect`], which cannot reach those of other threads.
pub fn release_thread_pages() {
    // mimalloc keeps the last page of a size class, up to 4 MB, for this many collections. A forced one
    // would take it at once, but would also purge all free pages of the process on this thread.
    const RETIRE_CYCLES: usize = 8;
    for _ in 0..RETIRE_CYCLES {
        // SAFETY: it may be called at any time, and does nothing on a thread that has not allocated.
        unsafe { ffi::mi_collect(false) };
    }
}

/// Whether moving the block around this value helps to empty a page. True if another allocator made it.
pub fn is_in_sparse_page(value: &dyn Any) -> bool {
    unsafe extern "C" {
        fn hypercache_is_in_sparse_page(address: *const c_void) -> bool;
    }
    // SAFETY: it takes any address whose page is not freed meanwhile, and the value keeps its page in use.
    size_of_val(value) > 0 && unsafe { hypercache_is_in_sparse_page(std::ptr::from_ref(value).cast()) }
}

/// Sets how long mimalloc keeps free pages before it purges them; `MIMALLOC_PURGE_DELAY` overrides this.
pub fn delay_purges(delay: Duration) {
    let millis = c_long::try_from(delay.as_millis()).unwrap_or(c_long::MAX);
    // SAFETY: it stores one aligned word, of which other threads read the former value or this one.
    unsafe { ffi::mi_option_set_default(ffi::mi_option_purge_delay, millis) };
}

/// Under a limit of the address space, keeps the allocators from reserving it all: mimalloc takes a gigabyte at a
/// time, and glibc 64 MB for each thread. To be called before the first allocation.
pub fn fit_address_space() {
    const ARENA_KIB: c_long = 64 * 1024;
    if rustix::process::getrlimit(rustix::process::Resource::As).current.is_none() {
        return;
    }
    // SAFETY: each call only stores a setting of its allocator.
    unsafe {
        ffi::mi_option_set_default(ffi::mi_option_arena_reserve, ARENA_KIB);
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        libc::mallopt(libc::M_ARENA_MAX, 2);
    }
}

/// Keeps the kernel from giving this process huge pages, also where it is set to `always`. To be called before the
/// first allocations, each of which could take one for good.
pub fn refuse_huge_pages() {
    // SAFETY: they read and set a flag of the process, and take no pointer (prctl(2)).
    #[cfg(target_os = "linux")]
    unsafe {
        let were_allowed = libc::prctl(libc::PR_GET_THP_DISABLE, 0usize, 0usize, 0usize, 0usize) == 0;
        let has_changed =
            were_allowed && libc::prctl(libc::PR_SET_THP_DISABLE, 1usize, 0usize, 0usize, 0usize) == 0;
        HAS_REFUSED_HUGE_PAGES.store(has_changed, Ordering::Relaxed);
    }
}

/// Undoes [`refuse_huge_pages`]. A refusal that the process has inherited stays.
pub fn allow_huge_pages() {
    #[cfg(target_os = "linux")]
    if HAS_REFUSED_HUGE_PAGES.swap(false, Ordering::Relaxed)
        // SAFETY: it sets a flag of the process, and takes no pointer (prctl(2)).
        && unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 0usize, 0usize, 0usize, 0usize) } != 0
    {
        tracing::warn!(error = %std::io::Error::last_os_error(), "huge pages could not be enabled");
    }
}

/// The allocator's own statistics as a table for people.
pub fn report() -> String {
    unsafe extern "C" fn take(text: *const c_char, out: *mut c_void) {
        // SAFETY: mimalloc hands on the pointer that it was given below, and a text that ends with a NUL.
        let (out, text) = unsafe { (&mut *out.cast::<Vec<u8>>(), CStr::from_ptr(text)) };
        out.extend_from_slice(text.to_bytes());
    }
    let mut out: Vec<u8> = Vec::with_capacity(REPORT_BYTES);
    // SAFETY: `take` is called before this returns, with the pointer to `out`, otherwise unused meanwhile.
    unsafe { ffi::mi_stats_print_out(Some(take), (&raw mut out).cast()) };
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_block_keeps_its_content_although_its_pages_are_released() {
        release_large_blocks(0);
        let len = 2 * LARGE_BYTES + 100;
        let layout = |len| Layout::array::<u8>(len).unwrap();
        for _ in 0..3 {
            // SAFETY: each block is used within its layout, and freed once.
            unsafe {
                let block = Mimalloc.alloc_zeroed(layout(len));
                assert!(std::slice::from_raw_parts(block, len).iter().all(|byte| *byte == 0));
                block.write_bytes(7, len);
                let block = Mimalloc.realloc(block, layout(len), 3 * len);
                assert!(std::slice::from_raw_parts(block, len).iter().all(|byte| *byte == 7));
                Mimalloc.dealloc(block, layout(3 * len));
            }
        }
    }

    use stdx::allocator::block_bytes;

    /// Fails if the mimalloc that is linked is not the one of `build.rs`.
    #[test]
    fn what_is_counted_is_what_mimalloc_takes() {
        for requested in (1..=256 * 1024).chain((256 * 1024..=8 << 20).step_by(1_013)) {
            // SAFETY: a pure function of a number (mimalloc.h, `mi_good_size`).
            let (taken, counted) = (unsafe { ffi::mi_good_size(requested) }, block_bytes(requested));
            // A larger block ends with address space that is never touched.
            let untouched = if requested > CLASSED_BYTES_MAX { requested / 8 } else { 0 };
            assert!((counted..=counted + untouched).contains(&taken), "{requested}: {taken}");
        }
    }

    #[test]
    fn it_reports_and_gives_back() {
        let layout = Layout::from_size_align(1 << 20, 8).expect("small");
        // SAFETY: the size is not zero, and the block is given back once with its layout.
        unsafe {
            let block = Mimalloc.alloc(layout);
            assert!(!block.is_null());
            let report = report();
            assert!(report.contains("committed") && report.len() > 200, "{report}");
            Mimalloc.dealloc(block, layout);
        }
        collect();
    }

    #[test]
    fn a_page_is_sparse_once_most_of_its_blocks_are_freed() {
        let layout = Layout::new::<[u8; 3_000]>();
        // SAFETY: each block is read while it is allocated, and given back once with its layout.
        unsafe {
            let blocks: Vec<_> = (0..2_000).map(|_| Mimalloc.alloc_zeroed(layout)).collect();
            let sparse = || blocks.chunks(4).filter(|four| is_in_sparse_page(&*four[0])).count();
            assert_eq!(sparse(), 0);
            blocks.chunks(4).flat_map(|four| &four[1..]).for_each(|block| Mimalloc.dealloc(*block, layout));
            assert!(sparse() > 450, "{}", sparse());
            blocks.chunks(4).for_each(|four| Mimalloc.dealloc(four[0], layout));
        }
        assert!(is_in_sparse_page(&layout), "it is not mimalloc's");
    }

    #[test]
    fn blocks_of_a_power_of_two_fill_their_pages() {
        const SLICE_BYTES: usize = 64 * 1024;
        const SLICES: usize = 400;
        for size in [4_096, 8_192, 16_384, 32_768] {
            let layout = Layout::array::<u8>(size).unwrap();
            // SAFETY: the size is not zero, and each block is given back once with its layout.
            let slices: std::collections::BTreeSet<usize> = unsafe {
                let blocks: Vec<_> =
                    (0..SLICES * SLICE_BYTES / size).map(|_| Mimalloc.alloc(layout)).collect();
                blocks.iter().for_each(|block| Mimalloc.dealloc(*block, layout));
                blocks.iter().map(|block| block.addr() / SLICE_BYTES).collect()
            };
            assert!(slices.len() <= SLICES + SLICES / 50, "{size}: {}", slices.len());
        }
    }

    #[test]
    fn the_delay_of_purges_is_the_option_that_is_set() {
        // SAFETY: it reads one word.
        let delay = || unsafe { ffi::mi_option_get(ffi::mi_option_purge_delay) };
        assert_eq!(delay(), 1_000);
        delay_purges(Duration::from_secs(2));
        assert_eq!(delay(), 2_000);
    }

    #[test]
    fn blocks_are_aligned_and_take_their_class() {
        for size in (1..1_100).chain([4_096, 5_000, 65_536, 70_000, 524_288, 600_000, 3 << 20]) {
            for align in [1, 8, 16, 64, 4096] {
                let layout = Layout::from_size_align(size, align).expect("small");
                // SAFETY: the size is not zero, and each block is given back once with its layout.
                unsafe {
                    let block = Mimalloc.alloc(layout);
                    assert!(!block.is_null() && block.addr().is_multiple_of(align), "{layout:?}");
                    if is_plain(layout) {
                        assert!(ffi::mi_usable_size(block.cast()) >= block_bytes(size), "{layout:?}");
                    }
                    block.write_bytes(7, size);
                    let grown = Mimalloc.realloc(block, layout, size * 2);
                    assert!(!grown.is_null() && grown.addr().is_multiple_of(align), "{layout:?}");
                    assert_eq!((grown.read(), grown.add(size - 1).read()), (7, 7));
                    let layout = Layout::from_size_align(size * 2, align).expect("small");
                    Mimalloc.dealloc(grown, layout);
                    let zeroed = Mimalloc.alloc_zeroed(layout);
                    assert_eq!((zeroed.read(), zeroed.add(size * 2 - 1).read()), (0, 0));
                    zeroed.write_bytes(9, size);
                    let shrunk = Mimalloc.realloc(zeroed, layout, size);
                    assert_eq!((shrunk.read(), shrunk.add(size - 1).read()), (9, 9));
                    let layout = Layout::from_size_align(size, align).expect("small");
                    if is_plain(layout) && size * 2 <= CLASSED_BYTES_MAX {
                        assert_eq!(ffi::mi_usable_size(shrunk.cast()), class_bytes(size), "{layout:?}");
                    }
                    Mimalloc.dealloc(shrunk, layout);
                }
            }
        }
    }
}
