//! The matchers that read an inverted index or a column.

use crate::query::Term;
use crate::segment::{Bits, Numbers, Reader, WINDOW_DOCUMENTS, Window};
use std::ops::RangeInclusive;
use stdx::geo::area::Area;
use stdx::geo::cell::position_of_score;

/// About the nanoseconds for an entry of a list or a number, and for the distance of a position.
pub(super) const ENTRY_COST: usize = 6;
const POSITION_COST: usize = 60;

/// A term of the query, with its index there, and the weights of its fields.
#[derive(Clone, Copy)]
pub(super) struct Sought<'a> {
    pub(super) term: &'a Term,
    pub(super) index: usize,
    pub(super) weights: &'a [f32],
}

/// One word or tag.
pub(super) struct TermReader<'a> {
    pub(super) reader: Reader<'a>,
    /// `None` for a tag, and where only the documents count.
    pub(super) sought: Option<Sought<'a>>,
}

/// All words that a pattern stands for. They count as one.
pub(super) struct Expansion<'a> {
    pub(super) documents: Bits,
    pub(super) sought: Sought<'a>,
    /// By document; empty unless scores are needed.
    pub(super) frequencies: Vec<f32>,
    /// Each as its document, position and field, in order; empty unless positions are needed.
    pub(super) places: Vec<(u32, u32, u32)>,
}

/// Numbers in some ranges, which may be the geohashes of an area.
pub(super) struct Ranges<'a> {
    pub(super) numbers: &'a Numbers,
    pub(super) ranges: Vec<RangeInclusive<f64>>,
    pub(super) area: Option<&'a Area>,
    /// Candidates are tested one by one, until that has cost more than to list all documents.
    pub(super) tests_left: usize,
    pub(super) documents: Option<Bits>,
}

impl TermReader<'_> {
    #[inline]
    pub(super) fn find(&mut self, number: u32, candidates: Window, cost: &mut usize) -> Window {
        let restricted = self.sought.map(|it| it.term).filter(|term| term.fields.is_some());
        let candidates = self.reader.dense.map_or(candidates, |dense| candidates & dense.window(number));
        if self.reader.dense.is_some() && restricted.is_none() {
            return candidates;
        }
        let mut found = Window::EMPTY;
        *cost += ENTRY_COST
            * self.reader.visit_among(number, candidates, |entry| {
                if restricted.is_none_or(|term| term.is_in(entry.field)) {
                    found.insert(entry.document);
                }
            });
        found
    }

    #[inline]
    pub(super) fn next_window(&mut self, from: u32) -> Option<u32> {
        match self.reader.dense {
            Some(dense) => dense.next_window(from),
            None => Some(self.reader.seek(from * WINDOW_DOCUMENTS)? / WINDOW_DOCUMENTS),
        }
    }
}

impl Ranges<'_> {
    pub(super) fn find(&mut self, number: u32, candidates: Window, cost: &mut usize) -> Window {
        if self.documents.is_none() && candidates.len() > self.tests_left {
            let all = self.ranges.iter().flat_map(|range| self.numbers.within(range));
            self.documents = Some(all.inspect(|_| *cost += ENTRY_COST).collect());
        }
        let candidates = self.documents.as_ref().map_or(candidates, |all| candidates & all.window(number));
        if self.documents.is_some() && self.area.is_none() {
            return candidates;
        }
        self.tests_left = self.tests_left.saturating_sub(candidates.len());
        *cost += candidates.len() * if self.area.is_some() { POSITION_COST } else { ENTRY_COST };
        let is_inside = |value: &f64| {
            self.ranges.iter().any(|range| range.contains(value))
                && self.area.is_none_or(|area| area.distance_inside(position_of_score(*value)).is_some())
        };
        candidates.filter(number, |document| self.numbers.of(document).iter().any(is_inside))
    }
}
