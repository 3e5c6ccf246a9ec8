//! Where the words of a matching document stand: phrases, `SLOP`, and the distance that some scorers divide by.

use super::terms::{ENTRY_COST, Expansion, TermReader};
use super::{Kind, Matcher};
use crate::query::Proximity;
use crate::segment::Reader;

/// About the nanoseconds to find the positions of a term in a document.
const SEEK_COST: usize = 40;

/// Positions, each with its field, in order.
type Places = Vec<(u32, u32)>;

pub(super) struct Positions<'a> {
    pub(super) proximity: Proximity,
    /// Those of the fields, for an anchored phrase.
    pub(super) bounds: Option<Reader<'a>>,
    /// Buffers, one for each part.
    pub(super) places: Vec<Places>,
}

impl Positions<'_> {
    /// Whether the words of a document that all parts have found stand as they should.
    pub(super) fn fit(&mut self, parts: &mut [Matcher<'_>], document: u32, cost: &mut usize) -> bool {
        let len = places_of_each(parts, document, &mut self.places, cost);
        let all = &self.places[..len];
        match self.proximity {
            Proximity::Near { slop, is_in_order } => len < 2 || are_near(all, slop, is_in_order),
            Proximity::Phrase { is_open, .. } => {
                let mut bounds = Places::new();
                self.bounds
                    .iter_mut()
                    .for_each(|it| it.visit_positions(document, |at, field| bounds.push((at, field))));
                let is_bound = |place| self.bounds.is_none() || bounds.contains(&place);
                all[0].iter().any(|&(start, field)| {
                    (1..)
                        .zip(&all[1..])
                        .all(|(nth, places)| places.binary_search(&(start + nth, field)).is_ok())
                        && is_bound((start, field))
                        && (is_open || is_bound((start + len as u32, field)))
                })
            }
        }
    }
}

impl Matcher<'_> {
    /// The root of the sum of the squared distances between the words of a document that it has found, as in Redis.
    pub(super) fn spread(&mut self, document: u32, buffers: &mut Vec<Places>, cost: &mut usize) -> f64 {
        let len = match &mut self.kind {
            Kind::Weighted(_, inner) => return inner.spread(document, buffers, cost),
            Kind::And { parts, .. } | Kind::Or(parts) => places_of_each(parts, document, buffers, cost),
            _ => 0,
        };
        let nearest = |pair: &[Places]| {
            let after = |at: u32| pair[1].partition_point(|it| it.0 < at).saturating_sub(1);
            let each = pair[0]
                .iter()
                .flat_map(|(at, _)| pair[1][after(*at)..].iter().take(2).map(|it| it.0.abs_diff(*at)));
            f64::from(each.min().unwrap_or(0))
        };
        let squares: f64 = buffers[..len].windows(2).map(|pair| nearest(pair).powi(2)).sum();
        if squares > 0.0 { squares.sqrt().floor() } else { len.saturating_sub(1).max(1) as f64 }
    }

    fn add_places(&mut self, document: u32, places: &mut Places) {
        match &mut self.kind {
            _ if !self.found.contains(document) => {}
            Kind::Term(TermReader { reader, sought: Some(sought) }) => {
                reader.visit_positions(document, |at, field| {
                    places.extend(sought.term.is_in(field).then_some((at, field)));
                });
            }
            Kind::Expansion(Expansion { places: all, .. }) => {
                let own =
                    all[all.partition_point(|it| it.0 < document)..].iter().take_while(|it| it.0 == document);
                places.extend(own.map(|it| (it.1, it.2)));
            }
            Kind::And { parts, .. } | Kind::Or(parts) => {
                parts.iter_mut().for_each(|part| part.add_places(document, places));
                places.sort_unstable();
            }
            Kind::Optional(inner) | Kind::Weighted(_, inner) => inner.add_places(document, places),
            _ => {}
        }
    }
}

/// Fills a buffer for each part that has words in the document, and returns how many those are.
fn places_of_each(
    parts: &mut [Matcher<'_>],
    document: u32,
    buffers: &mut Vec<Places>,
    cost: &mut usize,
) -> usize {
    buffers.resize_with(buffers.len().max(parts.len()), Places::new);
    parts.iter_mut().fold(0, |len, part| {
        buffers[len].clear();
        part.add_places(document, &mut buffers[len]);
        *cost += SEEK_COST + buffers[len].len() * ENTRY_COST;
        len + usize::from(!buffers[len].is_empty())
    })
}

/// Whether there is one position of each list, such that at most `slop` other words lie between them.
fn are_near(all: &[Places], slop: u32, is_in_order: bool) -> bool {
    let width = u64::from(slop) + all.len() as u64;
    let from = |places: &Places, least: u32| Some(places.get(places.partition_point(|it| it.0 < least))?.0);
    // As in Redis, one word may stand for several parts, but not for all.
    let fits = |start: u32, end: u32| start < end && u64::from(end - start) < width;
    if is_in_order {
        let end = |start: u32| all[1..].iter().try_fold(start, |last, places| from(places, last + 1));
        return all[0].iter().any(|(start, _)| end(*start).is_some_and(|end| fits(*start, end)));
    }
    all.iter().flatten().any(|(start, _)| {
        let end = all.iter().try_fold(*start, |end, places| Some(end.max(from(places, *start)?)));
        let next = || all.iter().filter_map(|places| from(places, start + 1)).min();
        end.and_then(|end| if end == *start { next() } else { Some(end) })
            .is_some_and(|end| fits(*start, end))
    })
}
