//! Sets of the documents of a segment. Queries work on a window of consecutive documents at a time.

use std::ops::{BitAnd, BitOr, Sub};

/// The bits of a window fill one cache line.
pub(crate) const WINDOW_DOCUMENTS: u32 = 512;
const WORDS: usize = (WINDOW_DOCUMENTS / u64::BITS) as usize;

/// Some documents of one window. Its methods take their numbers in the segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Window([u64; WORDS]);

impl Window {
    pub(crate) const EMPTY: Window = Window([0; WORDS]);
    pub(crate) const FULL: Window = Window([u64::MAX; WORDS]);

    /// The offsets from `start` up to `end` within any window.
    pub(crate) fn between(start: u32, end: u32) -> Window {
        let below = |end: u32, word: usize| {
            let bits = end.saturating_sub(word as u32 * u64::BITS);
            1u64.checked_shl(bits).map_or(u64::MAX, |bit| bit - 1)
        };
        Window(std::array::from_fn(|word| below(end, word) & !below(start, word)))
    }

    pub(crate) fn only(document: u32) -> Window {
        let mut window = Window::EMPTY;
        window.insert(document);
        window
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().fold(0, |all, word| all | word) == 0
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    #[inline]
    pub(crate) fn contains(&self, document: u32) -> bool {
        self.0[word_of(document)] >> (document % u64::BITS) & 1 == 1
    }

    #[inline]
    pub(crate) fn insert(&mut self, document: u32) {
        self.0[word_of(document)] |= 1 << (document % u64::BITS);
    }

    #[inline]
    pub(crate) fn remove(&mut self, document: u32) {
        self.0[word_of(document)] &= !(1 << (document % u64::BITS));
    }

    /// Its documents in order, if it is the window with this number.
    #[inline]
    pub(crate) fn documents(self, number: u32) -> impl Iterator<Item = u32> + use<> {
        let (Window(mut words), mut at) = (self, 0);
        std::iter::from_fn(move || {
            while *words.get(at)? == 0 {
                at += 1;
            }
            let offset = at as u32 * u64::BITS + words[at].trailing_zeros();
            words[at] &= words[at] - 1;
            Some(number * WINDOW_DOCUMENTS + offset)
        })
    }

    /// The offset of its first document from this offset on.
    #[inline]
    pub(super) fn first_from(&self, offset: u32) -> Option<u32> {
        let mut at = (offset / u64::BITS) as usize;
        let mut word = self.0.get(at)? & u64::MAX << (offset % u64::BITS);
        while word == 0 {
            at += 1;
            word = *self.0.get(at)?;
        }
        Some(at as u32 * u64::BITS + word.trailing_zeros())
    }

    /// Those that pass a test.
    #[inline]
    pub(crate) fn filter(mut self, number: u32, mut passes: impl FnMut(u32) -> bool) -> Window {
        self.documents(number).filter(|document| !passes(*document)).for_each(|it| self.remove(it));
        self
    }

    #[inline]
    fn combine(self, other: Window, word: impl Fn(u64, u64) -> u64) -> Window {
        Window(std::array::from_fn(|at| word(self.0[at], other.0[at])))
    }
}

#[inline]
fn word_of(document: u32) -> usize {
    (document / u64::BITS) as usize % WORDS
}

impl BitAnd for Window {
    type Output = Window;

    #[inline]
    fn bitand(self, other: Window) -> Window {
        self.combine(other, |a, b| a & b)
    }
}

impl BitOr for Window {
    type Output = Window;

    #[inline]
    fn bitor(self, other: Window) -> Window {
        self.combine(other, |a, b| a | b)
    }
}

impl Sub for Window {
    type Output = Window;

    #[inline]
    fn sub(self, other: Window) -> Window {
        self.combine(other, |a, b| a & !b)
    }
}

/// Any documents of a segment. It grows as they are inserted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bits(Vec<Window>);

impl Bits {
    /// All of a segment with so many.
    pub(crate) fn full(len: u32) -> Bits {
        let starts = (0..len).step_by(WINDOW_DOCUMENTS as usize);
        Bits(starts.map(|start| Window::between(0, len - start)).collect())
    }

    #[inline]
    pub(crate) fn window(&self, number: u32) -> Window {
        self.0.get(number as usize).copied().unwrap_or_default()
    }

    /// The first window from this one on that has a document.
    pub(crate) fn next_window(&self, from: u32) -> Option<u32> {
        (from..self.0.len() as u32).find(|number| !self.0[*number as usize].is_empty())
    }

    #[inline]
    pub(crate) fn contains(&self, document: u32) -> bool {
        self.0.get((document / WINDOW_DOCUMENTS) as usize).is_some_and(|window| window.contains(document))
    }

    #[inline]
    pub(crate) fn insert(&mut self, document: u32) {
        self.window_mut(document / WINDOW_DOCUMENTS).insert(document);
    }

    pub(crate) fn remove(&mut self, document: u32) {
        self.window_mut(document / WINDOW_DOCUMENTS).remove(document);
    }

    #[inline]
    pub(crate) fn window_mut(&mut self, number: u32) -> &mut Window {
        if self.0.len() <= number as usize {
            self.0.resize(number as usize + 1, Window::EMPTY);
        }
        &mut self.0[number as usize]
    }

    /// Keeps only the documents that the other has too.
    pub(crate) fn intersect(&mut self, other: &Bits) {
        self.0.truncate(other.0.len());
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own = *own & *other);
    }

    /// How many documents it shares with two others, from a window on.
    pub(crate) fn count_common(&self, second: &Bits, third: &Bits, from: u32) -> usize {
        let all = self.0.iter().zip(&second.0).zip(&third.0).skip(from as usize);
        all.map(|((a, b), c)| (*a & *b & *c).len()).sum()
    }

    pub(crate) fn documents(&self) -> impl Iterator<Item = u32> {
        (0..).zip(&self.0).flat_map(|(number, window)| window.documents(number))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.capacity() * size_of::<Window>()
    }
}

impl FromIterator<u32> for Bits {
    fn from_iter<I: IntoIterator<Item = u32>>(documents: I) -> Bits {
        let mut bits = Bits::default();
        documents.into_iter().for_each(|document| bits.insert(document));
        bits.0.shrink_to_fit();
        bits
    }
}
