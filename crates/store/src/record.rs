//! The memory layout of a record, be it a key's or a member's: an owned, tagged pointer that fills one slot.
//!
//! ```text
//! slot:  | tag (16) | address (48) |
//!
//!                                 address
//! packed: + - - - -+- - - - - - - +--------+-------+------------+--------------+=====+=======+
//!         | expiry | value length | access | bits  | key length | value length | key | value |
//!         | 5 / 13 |      2       |   4    |   1   |     1      |      1       |     |       |
//!         + - - - -+- - - - - - - +--------+-------+------------+--------------+=====+=======+
//! bits:   | encoding (5) | trailer | default TTL | expires |
//! large:  the same header, then the fields of `Large`
//! ```
//! A packed record is a block of [`stdx::heap`], whose size follows from its [`form`]. What only some records
//! have lies before the header, so that the key is always at the same offset.
//! The [`encoding`] says how to read the value. A small collection is packed like a string, in the format of
//! its kind. Long keys and values are in a [`Large`], which also takes only an address in the slot.
//! Either form may have a [`trailer`].
//!
//! `unsafe`: every access through the pointer is in this file. A block's size is computed again when it is
//! freed, so [`form`] and [`encoding`] must be right too. The other submodules use only safe methods.
#![allow(unsafe_code)]

mod alias;
mod encoding;
mod form;
mod large_value;
mod relocation;
#[cfg(test)]
mod tests;
mod trailer;
mod values;

pub(crate) use self::alias::Alias;
pub(crate) use self::encoding::Encoding;
use self::encoding::{ENCODING_MASK, LARGE, NOT_PLAIN};
use self::form::{FAR, FAR_BYTES, Form, LONG, LONG_BYTES, NEAR_BYTES, NEAR_START};
pub(crate) use self::large_value::LargeValue;
pub(crate) use self::values::SpliceUndo;
use crate::access::Access;
use crate::defrag::{Mover, Relocate};
use crate::memory::allocation_bytes;
use effect::Kind;
use std::cell::Cell;
use std::convert::Infallible;
use std::marker::PhantomData;
use std::ptr::{self, NonNull};
use stdx::Wall;
use stdx::heap;
use stdx::prefetch::prefetch_address;

/// Most bytes of a packed record's key and value together.
pub(crate) const PACKED_BYTES_MAX: usize = 4096;
/// Longest key of a packed record.
pub(crate) const PACKED_KEY_BYTES_MAX: usize = u8::MAX as usize;

/// The record has an expiry time. Always set in a large one, so that one test rules out both.
const EXPIRES: u8 = 1;
/// The expiry time is the default of a store.
const DEFAULT_TTL: u8 = 2;
/// The record has a [`trailer`].
const TRAILER: u8 = 4;

const HEADER_BYTES: usize = size_of::<Header>();
const TAG_SHIFT: u32 = 48;
const ADDRESS_MASK: usize = (1 << TAG_SHIFT) - 1;
const LINE_BYTES: usize = 64;
/// Slots that [`Record::tagged`] compares at once: as many as a cache line has.
pub(crate) const WINDOW_SLOTS: usize = 8;

const _: () = assert!(size_of::<usize>() == 8, "a tag needs the upper bits of an address");
const _: () = assert!(size_of::<Option<MemberRecord>>() == 8, "a slot of a segment is one word");
const _: () = assert!(PACKED_BYTES_MAX <= u16::MAX as usize, "the length of a value takes two bytes");
const _: () = assert!(HEADER_BYTES == 7);
const _: () = assert!((EXPIRES | DEFAULT_TTL | TRAILER) & ENCODING_MASK == 0);
const _: () =
    assert!(size_of::<[Option<MemberRecord>; WINDOW_SLOTS]>() == 4 * 16, "four registers hold a window");

/// An owned key with its value and metadata, plus the tag of its slot, which the table uses.
#[derive(Debug)]
#[repr(transparent)]
pub(crate) struct Record<O: Payload>(NonNull<u8>, PhantomData<O>);

/// A record whose value is always bytes: a member of a set, or a field of a hash.
pub(crate) type MemberRecord = Record<Infallible>;

/// What a large record may hold in place of bytes.
pub(crate) trait Payload: Relocate + 'static {
    /// Heap bytes.
    fn memory_bytes(&self) -> usize;
}

impl Payload for Infallible {
    fn memory_bytes(&self) -> usize {
        match *self {}
    }
}

impl Relocate for Infallible {
    fn relocate(&mut self, _: &mut Mover) {
        match *self {}
    }
}

#[repr(C, packed)]
#[derive(Clone, Copy)]
struct Header {
    access: u32,
    /// The encoding or [`LARGE`], and the flags.
    bits: u8,
    key_len: u8,
    /// Or [`LONG`].
    value_len: u8,
}

/// Parts of a record whose key or value is long.
#[repr(C)]
pub(crate) struct Large<O> {
    header: Cell<Header>,
    encoding: Encoding,
    /// The key, then the trailer if there is one.
    key: Box<[u8]>,
    pub(crate) value: LargeValue<O>,
    pub(crate) expire_at: Option<Wall>,
}

const fn is_send<T: Send>() {}
const _: () = is_send::<Large<Infallible>>();

// SAFETY: a record owns its block alone, and what lies in it is plain bytes, or a `Large`, which is `Send`.
unsafe impl<O: Payload + Send> Send for Record<O> {}

impl<O> Large<O> {
    /// The bytes of a string or of what is packed; others have none.
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        self.value.buffer().map_or(&[], |buffer| buffer)
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self.value.buffer_mut().map_or(&mut [], |buffer| buffer)
    }
}

impl<O: Payload> Record<O> {
    /// A packed record within the size limits.
    pub(crate) fn packed(
        key: &[u8],
        encoding: Encoding,
        value: &[u8],
        expire_at: Option<Wall>,
        access: Access,
    ) -> Record<O> {
        let key_len = u8::try_from(key.len()).expect("the caller makes a long key a large record");
        assert!(value.len() <= u16::MAX.into(), "the caller makes a long value a large record");
        let form = Form::new(encoding, key_len, value.len(), expire_at);
        // SAFETY: the block is new and as long as the form asks for. The sources cannot lie in it.
        unsafe {
            let start = heap::allocate(form.block_len()).add(form.prefix_len);
            start.cast().write(Header { access: access.bits(), bits: 0, key_len, value_len: 0 });
            ptr::copy_nonoverlapping(key.as_ptr(), start.add(HEADER_BYTES).as_ptr(), key.len());
            let mut record = Record::untagged(start);
            record.write(encoding, value, expire_at);
            record
        }
    }

    /// A large record.
    pub(crate) fn large(
        key: &[u8],
        encoding: Encoding,
        value: LargeValue<O>,
        expire_at: Option<Wall>,
        access: Access,
    ) -> Record<O> {
        let header = Header { access: access.bits(), bits: LARGE | EXPIRES, key_len: 0, value_len: 0 };
        let large =
            Box::new(Large { header: Cell::new(header), encoding, key: key.into(), value, expire_at });
        Record::untagged(NonNull::from(Box::leak(large)).cast())
    }

    /// The tag of its slot.
    #[inline]
    pub(crate) fn tag(&self) -> u16 {
        (self.0.addr().get() >> TAG_SHIFT) as u16
    }

    /// A bit mask of the slots in a window that have this tag. Unused slots match tag 0.
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    #[inline(always)]
    pub(crate) fn tagged(window: &[Option<Record<O>>; WINDOW_SLOTS], tag: u16) -> u32 {
        use std::arch::x86_64::{
            __m128, __m128i, _mm_castps_si128, _mm_castsi128_ps, _mm_cmpeq_epi16, _mm_loadu_ps,
            _mm_movemask_ps, _mm_set1_epi16, _mm_shuffle_ps,
        };
        const PAIRS: usize = WINDOW_SLOTS / 2;
        let pairs = window.as_ptr().cast::<[f32; 4]>();
        // SAFETY: SSE2 is part of every x86-64. Every slot is eight initialised bytes (an unused one is zero:
        // see the layout of `Option<NonNull>`), so a window has the 4 x 16 bytes read here.
        let pair = |at: usize| -> __m128 { unsafe { _mm_loadu_ps(pairs.add(at % PAIRS).cast()) } };
        // SAFETY: registers only. The upper halves of four slots, which end in the tags, are compared as
        // 16-bit words; the result for the tag is the sign bit of its half.
        unsafe {
            let tags = _mm_set1_epi16(tag.cast_signed());
            let upper = |low: usize| -> __m128i {
                _mm_castps_si128(_mm_shuffle_ps::<0b11_01_11_01>(pair(low), pair(low + 1)))
            };
            let found =
                |low: usize| -> i32 { _mm_movemask_ps(_mm_castsi128_ps(_mm_cmpeq_epi16(upper(low), tags))) };
            (found(0) | found(2) << 4).cast_unsigned()
        }
    }

    /// A bit mask of the slots in a window that have this tag. Unused slots match tag 0.
    #[cfg(not(all(target_arch = "x86_64", not(miri))))]
    #[inline(always)]
    pub(crate) fn tagged(window: &[Option<Record<O>>; WINDOW_SLOTS], tag: u16) -> u32 {
        Record::tagged_one_by_one(window, tag)
    }

    /// Portable version of `tagged`.
    #[cfg(any(test, miri, not(target_arch = "x86_64")))]
    fn tagged_one_by_one(window: &[Option<Record<O>>; WINDOW_SLOTS], tag: u16) -> u32 {
        window.iter().enumerate().fold(0, |found, (place, slot)| {
            // An empty slot is the word zero: see the layout of `Option<NonNull>`.
            let word = slot.as_ref().map_or(0, |record| record.0.addr().get());
            found | u32::from(word >> TAG_SHIFT == usize::from(tag)) << place
        })
    }

    pub(crate) fn set_tag(&mut self, tag: u16) {
        self.0 = self.block().map_addr(|address| address | usize::from(tag) << TAG_SHIFT);
    }

    /// Prefetches expiry time, header, key and the start of the value.
    #[inline]
    pub(crate) fn prefetch(&self) {
        let block = self.block().as_ptr().wrapping_sub(NEAR_BYTES + LONG_BYTES);
        prefetch_address(block);
        // The next line too: a typical value ends there, and otherwise it costs only a hint.
        prefetch_address(block.wrapping_add(LINE_BYTES));
    }

    #[inline]
    pub(crate) fn is_large(&self) -> bool {
        self.header().is_large()
    }

    /// The parts, if it is large.
    #[inline]
    pub(crate) fn as_large(&self) -> Option<&Large<O>> {
        // SAFETY: the header says that the block is a `Large`, boxed by `Record::large` and owned by `self`.
        self.is_large().then(|| unsafe { self.block().cast().as_ref() })
    }

    pub(crate) fn as_large_mut(&mut self) -> Option<&mut Large<O>> {
        // SAFETY: as in `as_large`; the record is borrowed mutably.
        self.is_large().then(|| unsafe { self.block().cast().as_mut() })
    }

    #[inline]
    pub(crate) fn encoding(&self) -> Encoding {
        self.as_large().map_or_else(|| Encoding::from_bits(self.header().bits), |large| large.encoding)
    }

    /// The kind of collection that it holds, if any.
    #[inline]
    pub(crate) fn collection_kind(&self) -> Option<Kind> {
        self.encoding().collection_kind()
    }

    /// Notes whether a part of a string was overwritten.
    fn set_raw(&mut self, is_raw: bool) {
        assert!(matches!(self.encoding(), Encoding::STRING | Encoding::RAW));
        let encoding = if is_raw { Encoding::RAW } else { Encoding::STRING };
        if let Some(large) = self.as_large_mut() {
            large.encoding = encoding;
            return;
        }
        // SAFETY: all strings of one length have the same form.
        let header = unsafe { self.header_mut() };
        header.bits = header.bits & !ENCODING_MASK | encoding.bits();
    }

    /// Whether its TTL is the default of a store.
    #[inline]
    pub(crate) fn has_default_ttl(&self) -> bool {
        self.header().bits & DEFAULT_TTL != 0
    }

    #[inline]
    pub(crate) fn set_default_ttl(&mut self, is_default: bool) {
        self.set_flag::<DEFAULT_TTL>(is_default);
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        let header = self.header();
        if header.is_large() {
            let key = self.as_large().map_or(&[][..], |large| &large.key);
            return if self.has_trailer() { trailer::split(key).0 } else { key };
        }
        // SAFETY: a packed record's key was written there at creation.
        unsafe { self.bytes_at(HEADER_BYTES, header.key_len.into()) }
    }

    /// The value as it is stored: an integer's is 8 bytes.
    #[inline]
    pub(crate) fn stored(&self) -> &[u8] {
        let has_packed_trailer = self.has_trailer() && !self.is_large();
        if has_packed_trailer { trailer::split(self.body()).0 } else { self.body() }
    }

    /// The stored value and, in a packed record, the trailer.
    #[inline]
    fn body(&self) -> &[u8] {
        let header = self.header();
        if header.is_large() {
            return self.as_large().map_or(&[], Large::bytes);
        }
        // SAFETY: a packed record's value was written there, as many bytes as the header says.
        unsafe { self.bytes_at(header.value_start(), self.value_len()) }
    }

    /// The value of a packed record that is a string and kept as its bytes: most are.
    #[inline(always)]
    pub(crate) fn plain(&self) -> Option<&[u8]> {
        let header = self.header();
        // SAFETY: a packed record's value was written there, as many bytes as the header says.
        let value = || unsafe { self.bytes_at(header.value_start(), self.value_len()) };
        (header.bits & (NOT_PLAIN | TRAILER) == 0).then(value)
    }

    /// The value as it is stored, to be overwritten in parts.
    pub(crate) fn stored_mut(&mut self) -> &mut [u8] {
        let header = self.header();
        if header.is_large() {
            return self.as_large_mut().map_or(&mut [], Large::bytes_mut);
        }
        let len = self.stored().len();
        // SAFETY: as in `body`; the record is borrowed mutably.
        unsafe {
            let start = self.block().add(header.value_start());
            std::slice::from_raw_parts_mut(start.as_ptr(), len)
        }
    }

    #[inline]
    pub(crate) fn expire_at(&self) -> Option<Wall> {
        if self.header().bits & EXPIRES == 0 {
            return None;
        }
        if let Some(large) = self.as_large() {
            return large.expire_at;
        }
        // SAFETY: the flag says that an expiry time lies there. The word ends within the header.
        Some(Wall(unsafe {
            let near = self.near_deadline();
            match u64::from_le_bytes(near.cast().read()) & FAR {
                FAR => near.sub(FAR_BYTES).cast::<u64>().read_unaligned(),
                offset => NEAR_START + offset,
            }
        }))
    }

    #[inline]
    pub(crate) fn access(&self) -> Access {
        Access::from_bits(self.header().access)
    }

    /// The only thing that readers change, as in a [`Cell`]. Written even if unchanged, because a branch on
    /// that would be unpredictable.
    #[inline]
    pub(crate) fn set_access(&self, access: Access) {
        // SAFETY: the header begins with it. No shared reference to the header of a packed record is kept,
        // that of a large one is a `Cell`, and no other thread has the record, which is not `Sync`.
        unsafe { self.block().cast::<u32>().write_unaligned(access.bits()) }
    }

    /// Overwrites value and expiry time of a packed record in place; `false`, and nothing is changed, if it
    /// is large, has a trailer or would need another block. The new TTL is no default.
    #[inline]
    pub(crate) fn overwrite(&mut self, encoding: Encoding, value: &[u8], expire_at: Option<Wall>) -> bool {
        let header = self.header();
        // SAFETY: the form stays, or fits the same block. `value` cannot overlap this borrowed record.
        unsafe {
            if header.bits == encoding.bits() && expire_at.is_none() && value.len() == self.value_len() {
                let to = self.block().add(header.value_start());
                ptr::copy_nonoverlapping(value.as_ptr(), to.as_ptr(), value.len());
                return true;
            }
            let fits = !header.is_large()
                && header.bits & TRAILER == 0
                && value.len() <= u16::MAX.into()
                && Form::new(encoding, header.key_len, value.len(), expire_at).fits(self.form());
            if fits {
                self.write(encoding, value, expire_at);
            }
            fits
        }
    }

    /// Overwrites the expiry time in place; `false`, and no change, if it would need another block.
    pub(crate) fn overwrite_deadline(&mut self, expire_at: Option<Wall>) -> bool {
        if let Some(large) = self.as_large_mut() {
            large.expire_at = expire_at;
            return true;
        }
        let fits = form::deadline_bytes(expire_at) == form::deadline_bytes(self.expire_at());
        if let Some(at) = expire_at.filter(|_| fits) {
            // SAFETY: it takes as many bytes as the one that is there.
            unsafe { self.write_deadline(at) };
        }
        fits
    }

    /// Whether it is a packed record that an evacuation asks to be replaced by a copy.
    #[inline]
    pub(crate) fn should_move(&self) -> bool {
        !self.is_large() && {
            let form = self.form();
            // SAFETY: `packed` allocated the block so.
            unsafe { heap::should_move(self.block().sub(form.prefix_len), form.block_len()) }
        }
    }

    /// Heap bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        match self.as_large() {
            None => heap::block_bytes(self.form().block_len()),
            Some(large) => {
                allocation_bytes(size_of::<Large<O>>())
                    + allocation_bytes(large.key.len())
                    + match &large.value {
                        LargeValue::Bytes(bytes) => bytes.memory_bytes(),
                        LargeValue::Shared(bytes) => {
                            allocation_bytes(size_of::<([usize; 2], heap::Buffer)>()) + bytes.memory_bytes()
                        }
                        LargeValue::Object(object) => object.memory_bytes(),
                    }
            }
        }
    }

    fn untagged(block: NonNull<u8>) -> Record<O> {
        assert!(
            block.addr().get() & !ADDRESS_MASK == 0,
            "addresses of this system do not leave room for a tag"
        );
        Record(block, PhantomData)
    }

    #[inline]
    fn block(&self) -> NonNull<u8> {
        // SAFETY: the address that `untagged` got was not null and is within the mask.
        unsafe { NonNull::new_unchecked(self.0.as_ptr().map_addr(|address| address & ADDRESS_MASK)) }
    }

    #[inline]
    fn header(&self) -> Header {
        let header = self.block().cast::<Header>().as_ptr();
        // SAFETY: every record has a header there. Field by field, so that only those in use are loaded.
        let Header { access, bits, key_len, value_len } = *unsafe { &*header };
        Header { access, bits, key_len, value_len }
    }

    #[inline]
    fn set_flag<const FLAG: u8>(&mut self, is_set: bool) {
        const { assert!(FLAG == DEFAULT_TTL || FLAG == TRAILER) };
        // SAFETY: the form depends on neither of these.
        let header = unsafe { self.header_mut() };
        header.bits = header.bits & !FLAG | if is_set { FLAG } else { 0 };
    }

    /// # Safety
    /// After the change, the record's form fits its block: that is the size which is freed.
    #[inline]
    unsafe fn header_mut(&mut self) -> &mut Header {
        // SAFETY: as in `header`; the record is borrowed mutably.
        unsafe { self.block().cast().as_mut() }
    }

    /// The length of a packed record's value with its trailer.
    #[inline(always)]
    fn value_len(&self) -> usize {
        match self.header().value_len {
            // SAFETY: `write` has put the length there.
            LONG => unsafe { self.block().sub(LONG_BYTES).cast::<u16>().read_unaligned().into() },
            len => len.into(),
        }
    }

    /// The form of a packed record.
    #[inline]
    fn form(&self) -> Form {
        Form::new(
            Encoding::from_bits(self.header().bits),
            self.header().key_len,
            self.value_len(),
            self.expire_at(),
        )
    }

    /// # Safety
    /// It is a packed record whose block fits the form that it has afterwards.
    #[inline]
    unsafe fn write(&mut self, encoding: Encoding, value: &[u8], expire_at: Option<Wall>) {
        // SAFETY: as the caller promises.
        let header = unsafe { self.header_mut() };
        header.bits = encoding.bits() | if expire_at.is_some() { EXPIRES } else { 0 };
        header.value_len = u8::try_from(value.len()).unwrap_or(LONG);
        // SAFETY: as the caller promises.
        unsafe {
            if header.value_len == LONG {
                self.block().sub(LONG_BYTES).cast().write_unaligned(value.len() as u16);
            }
            if let Some(at) = expire_at {
                self.write_deadline(at);
            }
            let to = self.block().add(self.header().value_start());
            ptr::copy_nonoverlapping(value.as_ptr(), to.as_ptr(), value.len());
        }
    }

    /// # Safety
    /// It is a packed record with room for this expiry time.
    #[inline]
    unsafe fn write_deadline(&mut self, at: Wall) {
        let offset = form::near_offset(at);
        // SAFETY: as the caller promises.
        unsafe {
            let near = self.near_deadline();
            ptr::copy_nonoverlapping(offset.to_le_bytes().as_ptr(), near.as_ptr(), NEAR_BYTES);
            if offset == FAR {
                near.sub(FAR_BYTES).cast().write_unaligned(at.0);
            }
        }
    }

    /// # Safety
    /// It is a packed record with an expiry time.
    #[inline]
    unsafe fn near_deadline(&self) -> NonNull<u8> {
        // SAFETY: its prefix is at least that long.
        unsafe { self.block().sub(form::length_bytes(self.header().value_len.into()) + NEAR_BYTES) }
    }

    /// # Safety
    /// These bytes of the block are written.
    #[inline]
    unsafe fn bytes_at(&self, start: usize, len: usize) -> &[u8] {
        // SAFETY: as the caller promises.
        unsafe { std::slice::from_raw_parts(self.block().add(start).as_ptr(), len) }
    }
}

impl<O: Payload> Drop for Record<O> {
    fn drop(&mut self) {
        let header = self.header();
        // SAFETY: the block was made by `large` from a box, or by `packed` for a form that the present one
        // fits; nothing uses the record after its drop.
        unsafe {
            if header.is_large() {
                drop(Box::from_raw(self.block().cast::<Large<O>>().as_ptr()));
            } else {
                let form = self.form();
                heap::free(self.block().sub(form.prefix_len), form.block_len());
            }
        }
    }
}

impl Header {
    #[inline]
    fn is_large(self) -> bool {
        self.bits >= LARGE
    }

    #[inline]
    fn value_start(self) -> usize {
        HEADER_BYTES + usize::from(self.key_len)
    }
}
