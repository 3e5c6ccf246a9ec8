//! Collapses fully used 2 MB blocks of memory into huge pages.
//!
//! A look-up in a large table misses the TLB as well as the data cache, and huge pages avoid the former. But
//! a process that asks for them up front has two megabytes resident for every few kilobytes that it first
//! touches, free space among the data included: an eighth of everything with a million small keys. So memory
//! comes in small pages, and as usage grows, this collapses the blocks that are nearly fully resident. Not
//! during growth: page faults wait for a block that is being collapsed. It does nothing if the kernel cannot
//! (before Linux 6.1) or must not (`never` in `/sys/kernel/mm/transparent_hugepage/enabled`).
#![allow(unsafe_code)]

use crate::usage::thread_time;
use std::collections::HashMap;
use std::io;
use std::ptr::NonNull;
use std::time::Duration;
use stdx::heap;

/// Growth after which there may be new blocks to collapse, and below which a process counts as small.
const GROWTH_BYTES: u64 = 32 * 1024 * 1024;
/// Most growth in a period that does not postpone the work.
const QUIET_BYTES_MAX: u64 = 256 * 1024;
/// Periods without growth after which the blocks left since the last scan are scanned too.
const PERIODS_AT_REST: u32 = 10;
/// Regions of the allocator are larger than this; stacks and buffers are smaller.
const REGION_BYTES_MIN: usize = 32 * 1024 * 1024;
/// The only page size for which this pays. With pages of 16 or 64 KB, a huge page has 32 or 512 MB.
const PAGE_BYTES: usize = 4096;
/// A huge page.
const BLOCK_BYTES: usize = 2 * 1024 * 1024;
/// Resident pages needed to collapse a block. Most lack a few: the allocator's own pages lie in between.
const RESIDENT_PAGES_MIN: usize = BLOCK_BYTES / PAGE_BYTES * 15 / 16;
/// The same in the data heap, where only the end of a span is left out, if its values are large.
const HEAP_PAGES_MIN: usize = BLOCK_BYTES / PAGE_BYTES - 1;
/// Periods without growth between scans for blocks that were purged and filled again.
const PERIODS_PER_RESCAN: u32 = 100;
/// Work per period, give or take one block. In a VM a block can take milliseconds, and under a CPU quota (a
/// container's, say) commands would stall once the quota is used up.
const WORK_PER_PERIOD_MAX: Duration = Duration::from_millis(20);
/// Pause after each block, so that a worker on the same CPU waits for one block, not a whole time slice.
const PAUSE: Duration = Duration::from_millis(1);
/// The kernel's transparent huge page setting.
const MODE_FILE: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
/// `MADV_COLLAPSE` of Linux 6.1 (madvise(2)).
const MADV_COLLAPSE: i32 = 25;

/// Collapses blocks as memory grows.
pub(crate) struct HugePages {
    blocks: Blocks,
    /// Allocated bytes at which the next scan is due.
    next_bytes: u64,
    /// Allocated bytes at the last check.
    last_bytes: u64,
    /// Checks in a row that have found no growth, or hardly any.
    quiet: u32,
    /// Purges of the data heap before the last scan for them.
    purges: u64,
}

impl HugePages {
    /// `None` if the kernel has no transparent huge pages, or they are disabled or too large.
    pub(crate) fn new() -> Option<HugePages> {
        let mode = std::fs::read_to_string(MODE_FILE).ok()?;
        let blocks = Blocks::default();
        (has_small_pages() && !mode.contains("[never]")).then_some(HugePages {
            blocks,
            next_bytes: GROWTH_BYTES,
            last_bytes: 0,
            quiet: 0,
            purges: 0,
        })
    }

    /// Does what is due while the allocator has handed out `held` bytes; to be called ten times a second.
    /// Fails when it is of no use to try again.
    pub(crate) fn look(&mut self, held: u64) -> io::Result<()> {
        let grows = held > std::mem::replace(&mut self.last_bytes, held) + QUIET_BYTES_MAX;
        self.quiet = if grows { 0 } else { self.quiet.saturating_add(1) };
        let was_purged = self.quiet % PERIODS_PER_RESCAN == PERIODS_PER_RESCAN - 1
            && std::mem::replace(&mut self.purges, heap::purges()) != self.purges;
        let is_at_rest = (self.quiet == PERIODS_AT_REST || was_purged) && held >= GROWTH_BYTES;
        if !grows && (held >= self.next_bytes || is_at_rest) {
            self.next_bytes = if self.blocks.step()? { held + GROWTH_BYTES } else { 0 };
        }
        Ok(())
    }
}

/// Addresses of the blocks that were collapsed, or could not be: each is tried once. A block that the
/// allocator later releases in part is split again, and stays so. One of the data heap is tried again after
/// each purge of its span, whose number is kept here.
#[derive(Default)]
struct Blocks(HashMap<usize, Option<u32>>);

impl Blocks {
    /// Collapses resident blocks for a bounded time; true if none are left.
    /// Fails when it is of no use to try again.
    fn step(&mut self) -> io::Result<bool> {
        let maps = std::fs::read_to_string("/proc/self/maps")?;
        let blocks = maps.lines().filter_map(region).flat_map(|(start, len)| {
            let first = start.next_multiple_of(BLOCK_BYTES);
            (first..start + len).step_by(BLOCK_BYTES).take_while(move |at| at + BLOCK_BYTES <= start + len)
        });
        let spare = Spare::new()?;
        let began = thread_time();
        for block in blocks {
            let purges = heap::purges_at(block);
            if self.0.get(&block) == Some(&purges) || !is_resident(block) {
                continue;
            }
            spare.prepare();
            collapse(block)?;
            self.0.insert(block, purges);
            if thread_time().saturating_sub(began) >= WORK_PER_PERIOD_MAX {
                return Ok(false);
            }
            std::thread::sleep(PAUSE);
        }
        Ok(true)
    }
}

/// Start and length of a large, private, anonymous, writable region, from its `/proc/self/maps` line.
fn region(line: &str) -> Option<(usize, usize)> {
    let mut fields = line.split_ascii_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;
    let (access, offset, device, inode) = (fields.next()?, fields.next()?, fields.next()?, fields.next()?);
    let name = fields.next().unwrap_or_default();
    let anonymous = offset == "00000000" && device == "00:00" && inode == "0";
    if access != "rw-p" || !anonymous || !(name.is_empty() || name.starts_with("[anon")) {
        return None;
    }
    let (start, end) = (usize::from_str_radix(start, 16).ok()?, usize::from_str_radix(end, 16).ok()?);
    let len = end.checked_sub(start)?;
    (len >= REGION_BYTES_MIN).then_some((start, len))
}

fn has_small_pages() -> bool {
    rustix::param::page_size() == PAGE_BYTES
}

/// Whether enough pages of a block are resident to be worth the memory of the rest.
fn is_resident(block: usize) -> bool {
    let mut pages = [0u8; BLOCK_BYTES / PAGE_BYTES];
    if !has_small_pages() {
        return false;
    }
    // SAFETY: one byte is written per page of the range (mincore(2)); an unmapped range is an error.
    let result = unsafe {
        libc::mincore(std::ptr::without_provenance_mut(block), BLOCK_BYTES, pages.as_mut_ptr().cast())
    };
    let least = if heap::purges_at(block).is_some() { HEAP_PAGES_MIN } else { RESIDENT_PAGES_MIN };
    result == 0 && pages.iter().filter(|page| *page & 1 == 1).count() >= least
}

/// A huge page that is touched and freed just before a collapse, so that the kernel reuses it. In a VM the
/// first touch of a block can cost milliseconds, which must not happen while the kernel blocks access to the
/// memory that it collapses.
struct Spare(NonNull<libc::c_void>);

impl Spare {
    /// Reserves the addresses.
    fn new() -> io::Result<Spare> {
        let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        // SAFETY: a new mapping at an address of the kernel's choice touches no other (mmap(2)).
        let start = unsafe { libc::mmap(std::ptr::null_mut(), 2 * BLOCK_BYTES, access, kind, -1, 0) };
        match NonNull::new(start) {
            Some(start) if start.as_ptr() != libc::MAP_FAILED => Ok(Spare(start)),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Touches a huge page and frees it again. Harmless if none is available.
    fn prepare(&self) {
        let padding = self.0.as_ptr().align_offset(BLOCK_BYTES);
        // SAFETY: the reservation is two blocks long, so it contains an aligned block; nothing else uses it.
        unsafe {
            let block = self.0.as_ptr().cast::<u8>().add(padding);
            libc::madvise(block.cast(), BLOCK_BYTES, libc::MADV_HUGEPAGE);
            block.write_volatile(1);
            libc::madvise(block.cast(), BLOCK_BYTES, libc::MADV_DONTNEED);
        }
    }
}

impl Drop for Spare {
    fn drop(&mut self) {
        // SAFETY: this is the mapping that `new` made, and nothing refers to it any more.
        unsafe { libc::munmap(self.0.as_ptr(), 2 * BLOCK_BYTES) };
    }
}

/// Makes a block one huge page, if it can be done now.
/// Fails when the kernel does not support `MADV_COLLAPSE`.
fn collapse(block: usize) -> io::Result<()> {
    // SAFETY: MADV_COLLAPSE changes neither the content nor the extent of any mapping (madvise(2)); if the
    // region is gone by now the call fails, or collapses whatever has taken its place, which is as harmless.
    let result =
        unsafe { libc::madvise(std::ptr::without_provenance_mut(block), BLOCK_BYTES, MADV_COLLAPSE) };
    match io::Error::last_os_error() {
        error if result != 0 && error.raw_os_error() == Some(libc::EINVAL) => Err(error),
        // Done; or no memory, or a page that is busy or has gone.
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_anonymous_regions_are_found_and_nothing_else() {
        let arena = "20000000000-20040000000 rw-p 00000000 00:00 0";
        assert_eq!(region(arena), Some((0x200_0000_0000, 1 << 30)));
        assert_eq!(
            region("20000000000-20040000000 rw-p 00000000 00:00 0 [anon:data]").map(|r| r.1),
            Some(1 << 30)
        );
        for other in [
            "20000000000-20040000000 r--p 00000000 00:00 0",
            "20000000000-20040000000 rw-p 00000000 fe:00 17 /usr/lib/libc.so.6",
            "7ffd00000000-7ffd40000000 rw-p 00000000 00:00 0 [stack]",
            "20000000000-20000400000 rw-p 00000000 00:00 0",
            "20040000000-20000000000 rw-p 00000000 00:00 0",
            "nonsense",
            "",
        ] {
            assert_eq!(region(other), None, "{other}");
        }
    }

    #[test]
    fn blocks_in_use_are_put_together_and_keep_their_content() {
        let bytes = vec![7u8; 2 * REGION_BYTES_MIN];
        let maps = std::fs::read_to_string("/proc/self/maps").expect("Linux");
        let address = bytes.as_ptr().addr();
        assert!(maps.lines().filter_map(region).any(|(at, len)| (at..at + len).contains(&address)));
        let block = address.next_multiple_of(BLOCK_BYTES);
        assert_eq!(is_resident(block), has_small_pages());
        let mut blocks = Blocks::default();
        let finished = (0..1_000).find_map(|_| match blocks.step() {
            Ok(finished) => finished.then_some(Ok(())),
            Err(error) => Some(Err(error)),
        });
        if let Err(error) = finished.expect("every step that does not finish puts blocks together") {
            assert_eq!(error.raw_os_error(), Some(libc::EINVAL), "{error}");
        }
        assert!(bytes.iter().all(|byte| *byte == 7));
        assert!(!is_resident(BLOCK_BYTES), "nothing is mapped at the bottom of the address space");
    }

    #[test]
    fn no_block_is_put_together_while_memory_grows() {
        let _resident = std::hint::black_box(vec![7u8; 2 * REGION_BYTES_MIN]);
        let mut pages = HugePages {
            blocks: Blocks::default(),
            next_bytes: GROWTH_BYTES,
            last_bytes: 0,
            quiet: 0,
            purges: 0,
        };
        let mut held = 2 * GROWTH_BYTES;
        for _ in 0..2 * PERIODS_AT_REST {
            held += QUIET_BYTES_MAX + 1;
            pages.look(held).expect("the kernel is not asked");
            assert!(pages.blocks.0.is_empty());
        }
        match pages.look(held + QUIET_BYTES_MAX) {
            Ok(()) => assert_eq!(!pages.blocks.0.is_empty(), has_small_pages()),
            Err(error) => assert_eq!(error.raw_os_error(), Some(libc::EINVAL), "{error}"),
        }
    }

    #[test]
    fn memory_that_was_never_touched_stays_away() {
        let bytes: Vec<u8> = vec![0; 2 * REGION_BYTES_MIN];
        assert!(!is_resident(bytes.as_ptr().addr().next_multiple_of(BLOCK_BYTES)));
    }
}
