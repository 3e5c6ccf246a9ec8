//! The receive buffers that a ring shares with the kernel.

use super::Filled;
use crate::io::uring::sizing::{BUFFERS_COUNT, BufferId, MEMORY_BYTES};
use io_uring::types::BufRingEntry;
use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::io;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering};

/// Fresh pages from the system, which cost nothing until they are used. Not the allocator's, and never huge
/// ones: most buffers of a quiet ring are not touched for a long time.
fn map(len: usize) -> io::Result<NonNull<u8>> {
    let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: a new mapping, at an address of the kernel's choice.
    let address = unsafe { libc::mmap(std::ptr::null_mut(), len, access, kind, -1, 0) };
    if address == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: exactly the mapping just made. A failure (no huge pages in this kernel) is harmless.
    let _ = unsafe { libc::madvise(address, len, libc::MADV_NOHUGEPAGE) };
    NonNull::new(address.cast()).ok_or_else(|| io::Error::from(io::ErrorKind::OutOfMemory))
}

/// The memory that the kernel fills, and the ring of entries through which it learns of it.
pub(super) struct Buffers {
    pub(super) entries: NonNull<BufRingEntry>,
    pub(super) memory: NonNull<u8>,
    tail: u16,
    used_bytes_max: usize,
}

// SAFETY: the pointers are owned: nothing else refers to what they point to but the kernel, which does not
// care for threads.
unsafe impl Send for Buffers {}

impl Buffers {
    fn layout() -> Layout {
        let entries =
            Layout::array::<BufRingEntry>(usize::from(BUFFERS_COUNT)).and_then(|l| l.align_to(4096));
        entries.expect("a small constant")
    }

    pub(super) fn new(used_bytes_max: usize) -> io::Result<Buffers> {
        let memory = map(MEMORY_BYTES)?;
        // SAFETY: the layout is not empty. All-zero bytes are a valid `BufRingEntry`, a record of integers.
        let entries = unsafe { alloc_zeroed(Buffers::layout()) };
        let Some(entries) = NonNull::new(entries) else { handle_alloc_error(Buffers::layout()) };
        let mut buffers = Buffers { entries: entries.cast(), memory, tail: 0, used_bytes_max };
        (0..BUFFERS_COUNT).for_each(|number| buffers.give(BufferId(number)));
        Ok(buffers)
    }

    /// Gives a buffer to the kernel: once at first, then once per `Filled` that named it or its twin.
    pub(super) fn give(&mut self, buffer: BufferId) {
        let (start, len) = buffer.extent();
        let place = usize::from(self.tail % BUFFERS_COUNT);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the place is below BUFFERS_COUNT and every extent within MEMORY_BYTES, so both pointers
        // stay in their allocations. The kernel does not read this entry before the tail has passed it, and
        // only we write the tail, which lies in the first entry's padding.
        unsafe {
            let memory = self.memory.add(start);
            let entry = self.entries.add(place).as_mut();
            entry.set_addr(memory.as_ptr() as u64);
            entry.set_len(len.min(self.used_bytes_max) as u32);
            entry.set_bid(buffer.0);
            let tail = BufRingEntry::tail(self.entries.as_ptr()).cast_mut();
            AtomicU16::from_ptr(tail).store(self.tail, Ordering::Release);
        }
    }

    pub(super) fn bytes(&self, filled: &Filled) -> &[u8] {
        // SAFETY: the kernel has filled `len` bytes, at most a buffer's, and does not write to this buffer
        // again before it is given back, which consumes the `Filled` that is borrowed here.
        unsafe {
            let start = self.memory.add(filled.buffer.extent().0);
            std::slice::from_raw_parts(start.as_ptr(), filled.len)
        }
    }
}

impl Drop for Buffers {
    fn drop(&mut self) {
        // SAFETY: made in `new` with this layout and this length, and the kernel has no buffer any more.
        // Unmapping a whole mapping of ours cannot fail.
        unsafe {
            dealloc(self.entries.as_ptr().cast(), Buffers::layout());
            libc::munmap(self.memory.as_ptr().cast(), MEMORY_BYTES);
        }
    }
}
