//! Safe owners of blocks of the data heap: a byte string and an array.

use super::{LEN_MAX, allocate, block_bytes, checked, free, layout, should_move};
use crate::allocator::class_bytes;
use crate::copying::PIECE_BYTES;
use std::alloc::{alloc_zeroed, realloc};
use std::mem::MaybeUninit;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;

const LINE_BYTES: usize = 64;
/// Arrays of this size or more start on a cache line.
const ALIGNED_BYTES_MIN: usize = 16 * LINE_BYTES;

/// A byte string of less than 4 GB, with exactly the capacity that it is given.
#[derive(Debug)]
pub struct Buffer {
    /// Dangling without capacity.
    block: NonNull<u8>,
    len: u32,
    capacity: u32,
}

// SAFETY: it owns its block alone, and any thread may free a block.
unsafe impl Send for Buffer {}
// SAFETY: nothing changes it through a shared reference.
unsafe impl Sync for Buffer {}

impl Default for Buffer {
    fn default() -> Buffer {
        Buffer { block: NonNull::dangling(), len: 0, capacity: 0 }
    }
}

fn narrow(len: usize) -> u32 {
    u32::try_from(len).expect("a value is at most `BULK_BYTES_MAX` long")
}

impl Buffer {
    /// A copy of the bytes, without spare capacity.
    pub fn of(bytes: &[u8]) -> Buffer {
        Buffer::with_capacity(bytes, bytes.len())
    }

    /// So many zeros. Many come from the system untouched, and cost nothing until they are used.
    pub fn zeroed(len: usize) -> Buffer {
        if len > LEN_MAX {
            // SAFETY: the size is not zero. A block of this length belongs to the global allocator.
            let block = checked(unsafe { alloc_zeroed(layout(len)) }, len);
            return Buffer { block, len: narrow(len), capacity: narrow(len) };
        }
        let mut buffer = Buffer::with_capacity(&[], len);
        buffer.write_at(len, &[]);
        buffer
    }

    fn with_capacity(bytes: &[u8], capacity: usize) -> Buffer {
        let block = if capacity == 0 { NonNull::dangling() } else { allocate(capacity) };
        let mut buffer = Buffer { block, len: 0, capacity: narrow(capacity) };
        buffer.write_at(0, bytes);
        buffer
    }

    /// The length that it has room for.
    pub fn capacity(&self) -> usize {
        self.capacity as usize
    }

    /// Changes the capacity, but not to less than the length.
    pub fn set_capacity(&mut self, capacity: usize) {
        let former = self.capacity();
        let capacity = capacity.max(self.len());
        if capacity == former {
            return;
        }
        if former.min(capacity) > LEN_MAX {
            self.capacity = narrow(capacity);
            // SAFETY: blocks of both lengths belong to the global allocator, with these layouts.
            self.block = checked(unsafe { realloc(self.block.as_ptr(), layout(former), capacity) }, capacity);
        } else {
            *self = Buffer::with_capacity(self, capacity);
        }
    }

    /// Overwrites or appends, with zeros in any gap before `offset`.
    ///
    /// # Panics
    /// If the bytes end beyond the capacity.
    pub fn write_at(&mut self, offset: usize, bytes: &[u8]) {
        let len = self.len();
        let end = offset.saturating_add(bytes.len());
        assert!(end <= self.capacity(), "the caller makes room");
        // SAFETY: all up to `end` is within the block, which `bytes` cannot overlap while it is borrowed.
        unsafe {
            self.block.add(len).write_bytes(0, offset.saturating_sub(len));
            for (index, piece) in bytes.chunks(PIECE_BYTES).enumerate() {
                let to = self.block.add(offset + index * PIECE_BYTES).as_ptr();
                to.copy_from_nonoverlapping(piece.as_ptr(), piece.len());
            }
        }
        self.len = narrow(len.max(end));
    }

    /// Keeps at most `len` bytes.
    pub fn truncate(&mut self, len: usize) {
        self.len = narrow(self.len().min(len));
    }

    /// The memory that it takes.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        if self.capacity == 0 { 0 } else { block_bytes(self.capacity()) }
    }

    /// Whether an evacuation asks for it to be replaced by a clone.
    pub fn should_move(&self) -> bool {
        // SAFETY: the block was allocated for the capacity.
        self.capacity > 0 && unsafe { should_move(self.block, self.capacity()) }
    }
}

impl Clone for Buffer {
    /// With the same capacity.
    fn clone(&self) -> Buffer {
        Buffer::with_capacity(self, self.capacity())
    }
}

impl Deref for Buffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        // SAFETY: so many bytes are written.
        unsafe { std::slice::from_raw_parts(self.block.as_ptr(), self.len as usize) }
    }
}

impl DerefMut for Buffer {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`; the owner is borrowed mutably.
        unsafe { std::slice::from_raw_parts_mut(self.block.as_ptr(), self.len as usize) }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.capacity > 0 {
            // SAFETY: the block was allocated for the capacity.
            unsafe { free(self.block, self.capacity()) }
        }
    }
}

/// Like a boxed slice, in twelve bytes. The byte before the elements says how far into its block they start.
///
/// One shorter than a cache line is a boxed slice indeed: the padding and the tag of a block could double its size.
#[repr(C, packed(4))]
pub struct Array<T> {
    first: NonNull<T>,
    len: u32,
}

// SAFETY: it owns its elements and its block alone, and any thread may free a block.
unsafe impl<T: Send> Send for Array<T> {}

impl<T: Default> Array<T> {
    /// So many default elements.
    pub fn new(len: usize) -> Array<T> {
        if Self::is_boxed_at(len) {
            let elements: Box<[T]> = (0..len).map(|_| T::default()).collect();
            return Array { first: NonNull::from(Box::leak(elements)).cast(), len: len as u32 };
        }
        let (block_len, align) = Self::block_len_and_align(len);
        let block = allocate(block_len);
        let padding = align - block.addr().get() % align;
        // SAFETY: the padding is 1 to `align` bytes, for which the block has room beside the elements.
        unsafe {
            block.add(padding - 1).write(padding as u8);
            let first = block.add(padding).cast::<T>();
            (0..len).for_each(|index| first.add(index).write(T::default()));
            Array { first, len: u32::try_from(len).expect("no table has so many slots in one piece") }
        }
    }

    /// Moves the elements to a new block.
    pub fn relocate(&mut self) {
        let mut new = Array::new(self.len());
        new.swap_with_slice(self);
        *self = new;
    }
}

impl<T> Array<T> {
    /// The memory that it takes.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        if self.is_boxed() {
            class_bytes(size_of_val(&**self))
        } else {
            block_bytes(Self::block_len_and_align(self.len()).0)
        }
    }

    /// Whether the global allocator holds it, because it is short.
    #[inline]
    pub fn is_boxed(&self) -> bool {
        Self::is_boxed_at(self.len())
    }

    #[inline]
    fn is_boxed_at(len: usize) -> bool {
        len < const { LINE_BYTES / size_of::<T>() }
    }

    /// Whether an evacuation asks for it to be relocated.
    pub fn should_move(&self) -> bool {
        if self.is_boxed() {
            return false;
        }
        let (block, len) = self.block();
        // SAFETY: `new` allocated it so.
        unsafe { should_move(block, len) }
    }

    #[inline]
    fn block_len_and_align(len: usize) -> (usize, usize) {
        const { assert!(align_of::<T>() <= LINE_BYTES) };
        let bytes = len.saturating_mul(size_of::<T>());
        let align = if bytes >= ALIGNED_BYTES_MIN { LINE_BYTES } else { align_of::<T>() };
        (bytes.saturating_add(align), align)
    }

    #[inline(always)]
    fn elements(&self) -> NonNull<[T]> {
        NonNull::slice_from_raw_parts(self.first, self.len as usize)
    }

    fn block(&self) -> (NonNull<u8>, usize) {
        let first = self.elements().cast::<u8>();
        // SAFETY: `new` wrote the length of the padding there.
        (unsafe { first.sub(first.sub(1).read().into()) }, Self::block_len_and_align(self.len()).0)
    }
}

impl<T: std::fmt::Debug> std::fmt::Debug for Array<T> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (**self).fmt(out)
    }
}

impl<T> Deref for Array<T> {
    type Target = [T];

    #[inline(always)]
    fn deref(&self) -> &[T] {
        // SAFETY: the elements are aligned, written and owned.
        unsafe { self.elements().as_ref() }
    }
}

impl<T> DerefMut for Array<T> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut [T] {
        // SAFETY: as in `deref`; the owner is borrowed mutably.
        unsafe { self.elements().as_mut() }
    }
}

impl<T> Drop for Array<T> {
    fn drop(&mut self) {
        if self.is_boxed() {
            // SAFETY: `new` leaked this box, and it is not used again.
            return drop(unsafe { Box::from_raw(self.elements().as_ptr()) });
        }
        let (block, len) = self.block();
        // SAFETY: neither the elements nor the block, which `new` allocated so, are used again.
        unsafe {
            self.elements().drop_in_place();
            free(block, len);
        }
    }
}

/// Moves the content of a box to a new allocation of the global allocator.
pub fn rebox<T>(boxed: &mut Box<T>) {
    let new = Box::new_uninit();
    // SAFETY: the value is read once, and its former box is freed without dropping it. Nothing can unwind.
    unsafe {
        let new = Box::write(new, std::ptr::read(&raw const **boxed));
        let former = Box::into_raw(std::mem::replace(boxed, new));
        drop(Box::from_raw(former.cast::<MaybeUninit<T>>()));
    }
}
