//! The scores of what a matcher has found, a term at a time, and the bounds that let a query skip a window.

use super::terms::{ENTRY_COST, Expansion, TermReader};
use super::{Kind, Matcher};
use crate::score::{Scorer, Scoring};
use crate::segment::{Impact, Segment, WINDOW_DOCUMENTS, Window};

/// By the offset of a document in its window.
pub(super) type Scores = [f64; WINDOW_DOCUMENTS as usize];

pub(super) struct Scored<'a> {
    pub(super) scoring: &'a Scoring,
    pub(super) segment: &'a Segment,
    /// That of the window.
    pub(super) number: u32,
    pub(super) cost: usize,
}

#[inline]
pub(super) fn offset(document: u32) -> usize {
    (document % WINDOW_DOCUMENTS) as usize
}

impl Matcher<'_> {
    /// Adds its part to the scores of some documents of its last window.
    pub(super) fn add_scores(
        &mut self,
        wanted: Window,
        weight: f64,
        scores: &mut Scores,
        of: &mut Scored<'_>,
    ) {
        let (wanted, &Scored { scoring, segment, number, .. }) = (wanted & self.found, &*of);
        let mut add = |term: usize, document: u32, frequency: f32| {
            scores[offset(document)] +=
                weight * scoring.of_term(term, frequency, segment.lengths[document as usize]);
        };
        match &mut self.kind {
            _ if wanted.is_empty() => {}
            Kind::All => wanted.documents(number).for_each(|document| scores[offset(document)] += weight),
            Kind::Term(TermReader { reader, sought: Some(sought) }) => {
                // A document has an entry for each field with the term.
                let mut last = None;
                let entries = reader.visit_among(number, wanted, |entry| {
                    last.take_if(|(it, _)| *it != entry.document)
                        .into_iter()
                        .for_each(|(it, sum)| add(sought.index, it, sum));
                    last.get_or_insert((entry.document, 0.0)).1 +=
                        entry.count as f32 * sought.weights[entry.field as usize];
                });
                last.into_iter().for_each(|(document, sum)| add(sought.index, document, sum));
                of.cost += 2 * entries * ENTRY_COST;
            }
            Kind::Expansion(Expansion { sought, frequencies, .. }) => {
                wanted.documents(number).for_each(|it| add(sought.index, it, frequencies[it as usize]));
                of.cost += wanted.len() * ENTRY_COST;
            }
            Kind::Or(parts) if scoring.scorer == Scorer::DisMax => {
                let mut best: Box<Scores> = Box::new([0.0; _]);
                for part in parts {
                    let mut own = Box::new([0.0; _]);
                    part.add_scores(wanted, weight, &mut own, of);
                    best.iter_mut().zip(*own).for_each(|(best, own)| *best = best.max(own));
                    of.cost += WINDOW_DOCUMENTS as usize;
                }
                scores.iter_mut().zip(*best).for_each(|(score, best)| *score += best);
            }
            Kind::And { parts, .. } | Kind::Or(parts) => {
                parts.iter_mut().for_each(|it| it.add_scores(wanted, weight, scores, of));
            }
            Kind::Optional(inner) => inner.add_scores(wanted, weight, scores, of),
            Kind::Weighted(own, inner) => inner.add_scores(wanted, weight * *own, scores, of),
            _ => {}
        }
    }

    /// Adds what [`Matcher::add_scores`] gives no document more than, in the same order, so that it rounds alike.
    pub(super) fn add_bound(&self, weight: f64, bound: &mut f64, of: &Scored<'_>) {
        let of_term = |term, impact: Option<Impact>| weight * of.scoring.bound_of_term(term, impact);
        match &self.kind {
            _ if self.found.is_empty() => {}
            Kind::All => *bound += weight,
            Kind::Term(TermReader { reader, sought: Some(sought) }) => {
                *bound += of_term(sought.index, reader.impact(of.number));
            }
            Kind::Expansion(Expansion { sought, .. }) => *bound += of_term(sought.index, None),
            Kind::And { parts, .. } | Kind::Or(parts) => {
                parts.iter().for_each(|it| it.add_bound(weight, bound, of));
            }
            Kind::Optional(inner) => inner.add_bound(weight, bound, of),
            Kind::Weighted(own, inner) => inner.add_bound(weight * own, bound, of),
            _ => {}
        }
    }

    /// Of a union, it leaves out the documents that have only parts whose bounds together stay below `least` (MaxScore).
    pub(super) fn essential(&self, least: f64, of: &Scored<'_>) -> Window {
        /// Covers the rounding of a sum in another order.
        const MARGIN: f64 = 1.0 + 1e-9;
        /// A union of no more parts is worth looking at their combinations, of up to so many.
        const COMBINED_PARTS_MAX: usize = 32;
        const COMBINATION_MAX: usize = 5;
        let Kind::Or(parts) = &self.kind else { return self.found };
        let bounded = parts.iter().filter(|it| !it.found.is_empty()).map(|part| {
            let mut bound = 0.0;
            part.add_bound(1.0, &mut bound, of);
            BoundedPart { found: &part.found, bound, sum: 0.0 }
        });
        let (mut parts, mut sum) = (Vec::from_iter(bounded), 0.0);
        parts.sort_by(|a, b| a.bound.total_cmp(&b.bound));
        for part in &mut parts {
            sum += part.bound;
            part.sum = sum;
        }
        let depth = if parts.len() <= COMBINED_PARTS_MAX { COMBINATION_MAX } else { 1 };
        reaching(&parts, least / MARGIN, self.found, depth)
    }
}

struct BoundedPart<'a> {
    found: &'a Window,
    bound: f64,
    /// Of its bound and those of the parts before it.
    sum: f64,
}

/// Those among some documents whose parts have bounds that add up to `least`, or that have `depth` parts which may.
fn reaching(parts: &[BoundedPart<'_>], least: f64, mut among: Window, depth: usize) -> Window {
    if least <= 0.0 || depth == 0 {
        return among;
    }
    let mut reached = Window::EMPTY;
    for (at, part) in parts.iter().enumerate().rev().take_while(|(_, part)| part.sum >= least) {
        let with_it = among & *part.found;
        if !with_it.is_empty() {
            reached = reached | reaching(&parts[..at], least - part.bound, with_it, depth - 1);
            among = among - with_it;
        }
    }
    reached
}
