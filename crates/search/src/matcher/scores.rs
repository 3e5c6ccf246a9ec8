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
        let Kind::Or(parts) = &self.kind else { return self.found };
        let mut bounds: Vec<(f64, Window)> = parts.iter().map(|it| (0.0, it.found)).collect();
        parts.iter().zip(&mut bounds).for_each(|(part, (bound, _))| part.add_bound(1.0, bound, of));
        bounds.sort_by(|a, b| a.0.total_cmp(&b.0));
        let mut sum = 0.0;
        let essential = bounds.into_iter().skip_while(|(bound, _)| {
            sum += bound;
            sum * MARGIN < least
        });
        essential.fold(Window::EMPTY, |all, (_, found)| all | found)
    }
}
