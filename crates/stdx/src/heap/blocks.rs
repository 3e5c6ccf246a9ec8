//! The blocks and holes of one span: segregated fits with boundary tags, as in TLSF, in steps of one byte.
//!
//! ```text
//! block: | tag (1) | the owner's bytes | slack |
//! hole:  | tag (1) | size (3) | next (4) | previous (4) | ... | size (4) |
//! ```
//! The owner knows a block's size, so the tag has only two check bits of it, the slack (a remainder too small
//! for a hole) and whether a hole comes before. No hole borders on another, or on the top. All steps take
//! constant time.

use super::sanitizer::{poison, unpoison, unpoisoned};
use std::ptr::NonNull;

pub(super) const TAG_BYTES: usize = 1;
/// Every block can become a hole.
const SIZE_MIN: u32 = 16;
const IS_HOLE: u8 = 0x80;
const AFTER_HOLE: u8 = 0x40;
const CHECK_MASK: u8 = 0x30;
const SLACK_MASK: u8 = SIZE_MIN as u8 - 1;
const NEXT: u32 = 4;
const PREVIOUS: u32 = 8;
const FOOTER_BYTES: u32 = 4;
const NONE: u32 = u32::MAX;

/// Holes are listed by size, in 16 bins per doubling. The last bin takes all from about 1 MB on.
const STEP_BITS: u32 = 4;
const BINS: usize = 256;
const WORD_BINS: usize = u64::BITS as usize;
/// Holes tried in the bin of a request's own size, where some are too small.
const TRIES_MAX: usize = 4;

/// The size of a block with room for `len` bytes.
#[inline]
pub(super) const fn size_for(len: usize) -> usize {
    if len < SIZE_MIN as usize { SIZE_MIN as usize } else { len + TAG_BYTES }
}

/// Places are offsets from `base`. Blocks and holes cover all up to `top`.
#[repr(C)]
pub(super) struct Blocks {
    base: NonNull<u8>,
    top: u32,
    /// A bit for each bin that has a hole.
    filled: [u64; BINS / WORD_BINS],
    heads: [u32; BINS],
}

#[inline]
fn bin_of(size: u32) -> usize {
    let shift = (size | SIZE_MIN).ilog2() - STEP_BITS;
    (((shift << STEP_BITS) + (size >> shift) - SIZE_MIN) as usize).min(BINS - 1)
}

/// Two bits of a hash of a block's size, at their place in its tag. They tell three of four wrong sizes.
#[inline]
fn check_bits(size: u32) -> u8 {
    (size.wrapping_mul(0x9e37_79b1) >> 26) as u8 & CHECK_MASK
}

impl Blocks {
    /// # Safety
    /// The memory from `base` to every limit given later is writable, and used only through this.
    pub(super) unsafe fn new(base: NonNull<u8>) -> Blocks {
        Blocks { base, top: 0, filled: [0; _], heads: [NONE; _] }
    }

    #[inline]
    pub(super) fn top(&self) -> u32 {
        self.top
    }

    /// Makes a block in about the smallest hole that fits, or else between the top and `limit`.
    #[inline]
    pub(super) fn allocate(&mut self, size: u32, limit: u32) -> Option<u32> {
        if let Some(hole) = self.find(size) {
            let at = self.carve(hole, size);
            unpoison(self.address(at), size as usize);
            return Some(at);
        }
        let at = self.top;
        (at + size <= limit).then(|| {
            self.top += size;
            unpoison(self.address(at), size as usize);
            self.set_tag(at, check_bits(size));
            at
        })
    }

    /// # Safety
    /// `allocate` returned this place for this size, and the block is not used again.
    #[inline]
    pub(super) unsafe fn free(&mut self, at: u32, size: u32) {
        let tag = self.tag(at);
        let mut start = at;
        let mut end = at + size + u32::from(tag & SLACK_MASK);
        // Also in release builds: going on would corrupt other keys.
        assert!(
            tag & (IS_HOLE | CHECK_MASK) == check_bits(size) && end <= self.top,
            "a heap block is freed twice, with a wrong size, or after its tag was overwritten"
        );
        poison(self.address(at), size as usize);
        if tag & AFTER_HOLE != 0 {
            // The tag ends up within a hole, where a second `free` must not take it for a block's.
            self.set_tag(at, IS_HOLE);
            start -= self.word(at - FOOTER_BYTES);
            self.unlink(start);
        }
        if end == self.top {
            self.top = start;
            return;
        }
        match self.tag(end) {
            IS_HOLE => {
                self.unlink(end);
                end += self.hole_size(end);
            }
            tag => self.set_tag(end, tag | AFTER_HOLE),
        }
        self.link(start, end - start);
    }

    /// A size up to which every request finds a hole; within a sixteenth of the largest.
    pub(super) fn largest_hole(&self) -> u32 {
        let Some(word) = self.filled.iter().rposition(|bits| *bits != 0) else { return 0 };
        self.hole_size(self.heads[word * WORD_BINS + self.filled[word].ilog2() as usize])
    }

    #[inline]
    fn find(&self, size: u32) -> Option<u32> {
        let bin = bin_of(size);
        let mut hole = self.heads[bin];
        for _ in 0..TRIES_MAX {
            if hole == NONE {
                break;
            }
            if self.hole_size(hole) >= size {
                return Some(hole);
            }
            hole = self.word(hole + NEXT);
        }
        let mut word = bin / WORD_BINS;
        let mut larger = self.filled[word] & (!1 << (bin % WORD_BINS));
        while larger == 0 {
            word += 1;
            larger = *self.filled.get(word)?;
        }
        Some(self.heads[word * WORD_BINS + larger.trailing_zeros() as usize])
    }

    /// Takes the end of a hole, so that a large one keeps its place in its list.
    #[inline]
    fn carve(&mut self, hole: u32, size: u32) -> u32 {
        let whole = self.hole_size(hole);
        let rest = whole - size;
        self.set_tag(hole + whole, self.tag(hole + whole) & !AFTER_HOLE);
        if rest < SIZE_MIN {
            self.unlink(hole);
            self.set_tag(hole, rest as u8 | check_bits(size));
            return hole;
        }
        if bin_of(rest) == bin_of(whole) {
            self.set_hole_size(hole, rest);
        } else {
            self.unlink(hole);
            self.link(hole, rest);
        }
        self.set_tag(hole + rest, AFTER_HOLE | check_bits(size));
        hole + rest
    }

    #[inline]
    fn link(&mut self, hole: u32, size: u32) {
        let bin = bin_of(size);
        let next = std::mem::replace(&mut self.heads[bin], hole);
        self.set_hole_size(hole, size);
        self.set_word(hole + NEXT, next);
        if next == NONE {
            self.filled[bin / WORD_BINS] |= 1 << (bin % WORD_BINS);
        } else {
            self.set_word(next + PREVIOUS, hole);
        }
    }

    /// The first hole of a list has no valid link back, which spares a cache miss when it is taken.
    #[inline]
    fn unlink(&mut self, hole: u32) {
        let bin = bin_of(self.hole_size(hole));
        let next = self.word(hole + NEXT);
        if self.heads[bin] == hole {
            self.heads[bin] = next;
            if next == NONE {
                self.filled[bin / WORD_BINS] &= !(1 << (bin % WORD_BINS));
            }
            return;
        }
        let previous = self.word(hole + PREVIOUS);
        self.set_word(previous + NEXT, next);
        if next != NONE {
            self.set_word(next + PREVIOUS, previous);
        }
    }

    #[inline]
    fn hole_size(&self, hole: u32) -> u32 {
        self.word(hole) >> u8::BITS
    }

    #[inline]
    fn set_hole_size(&mut self, hole: u32, size: u32) {
        self.set_word(hole, size << u8::BITS | u32::from(IS_HOLE));
        self.set_word(hole + size - FOOTER_BYTES, size);
    }

    #[inline]
    fn address(&self, at: u32) -> *const u8 {
        self.base.as_ptr().wrapping_add(at as usize)
    }

    #[inline]
    fn tag(&self, at: u32) -> u8 {
        debug_assert!(at < self.top);
        // SAFETY: this file passes only the start of a block or hole. No owner touches a tag.
        unpoisoned(self.address(at), TAG_BYTES, || unsafe { self.base.add(at as usize).read() })
    }

    #[inline]
    fn set_tag(&mut self, at: u32, tag: u8) {
        debug_assert!(at < self.top);
        // SAFETY: as in `tag`.
        unpoisoned(self.address(at), TAG_BYTES, || unsafe { self.base.add(at as usize).write(tag) });
    }

    #[inline]
    fn word(&self, at: u32) -> u32 {
        debug_assert!(at < self.top);
        // SAFETY: this file passes only fields of holes, which have no owner.
        let read = || unsafe { self.base.add(at as usize).cast().read() };
        u32::from_le_bytes(unpoisoned(self.address(at), size_of::<u32>(), read))
    }

    #[inline]
    fn set_word(&mut self, at: u32, word: u32) {
        debug_assert!(at < self.top);
        // SAFETY: as in `word`.
        unpoisoned(self.address(at), size_of::<u32>(), || unsafe {
            self.base.add(at as usize).cast().write(word.to_le_bytes());
        });
    }

    /// Verifies tags, holes and lists against the sizes of the blocks in use, by their places.
    #[cfg(all(test, not(miri)))]
    pub(super) fn check(&self, mut sizes: std::collections::BTreeMap<u32, u32>) {
        let mut at = 0;
        let mut is_after_hole = false;
        let mut holes = std::collections::BTreeSet::new();
        while at < self.top {
            let tag = self.tag(at);
            if let Some(size) = sizes.remove(&at) {
                assert_eq!(tag & !SLACK_MASK, check_bits(size) | if is_after_hole { AFTER_HOLE } else { 0 });
                at += size + u32::from(tag & SLACK_MASK);
            } else {
                let size = self.hole_size(at);
                assert!(tag == IS_HOLE && !is_after_hole && size >= SIZE_MIN);
                assert_eq!(self.word(at + size - FOOTER_BYTES), size);
                holes.insert(at);
                at += size;
            }
            is_after_hole = tag == IS_HOLE;
        }
        assert!(at == self.top && !is_after_hole && sizes.is_empty());
        for (bin, &head) in self.heads.iter().enumerate() {
            assert_eq!(self.filled[bin / WORD_BINS] >> (bin % WORD_BINS) & 1 == 1, head != NONE);
            let (mut previous, mut hole) = (NONE, head);
            while hole != NONE {
                assert!(holes.remove(&hole) && bin_of(self.hole_size(hole)) == bin);
                assert!(previous == NONE || self.word(hole + PREVIOUS) == previous);
                (previous, hole) = (hole, self.word(hole + NEXT));
            }
        }
        assert!(holes.is_empty(), "every hole is listed");
    }
}
