//! Distances of documents. The index gives an estimate, and a key is read only where that does not decide.

use super::rows::{Hit, Rows};
use super::{READ_COST, Share};
use crate::Result;
use crate::cell::Cell;
use crate::document::Values;
use crate::index::Place;
use crate::matcher::Compiler;
use crate::pace::Pace;
use crate::query::{Nearest, Target};
use crate::segment::{Bits, WINDOW_DOCUMENTS, Window};
use crate::vector::{Estimate, Point, Vectors};
use std::collections::BinaryHeap;

/// So few matches, or this share of all, are measured one by one rather than sought in a graph.
const SCANNED_MAX: usize = 512;
const SCANNED_SHARE: usize = 16;
/// So many more are kept, in place of those that change before they are read.
const SPARE_NEIGHBOURS: usize = 4;
/// About the nanoseconds to find the place of a slot.
const PLACE_COST: usize = 20;

/// Whether an estimate rounds the vector of the query too.
#[derive(Clone, Copy)]
enum Precision {
    Rough,
    Close,
}

impl Share<'_> {
    /// About the nanoseconds for a document, of which few are read.
    pub(crate) fn measuring_cost(target: &Target) -> usize {
        target.point.cost() + READ_COST / 8
    }

    /// The candidates within a radius, in the window with this number.
    pub(crate) fn within(
        &self,
        target: &Target,
        radius: f64,
        segment: u32,
        number: u32,
        candidates: Window,
        cost: &mut usize,
    ) -> Window {
        let (mut found, mut unsure) = (Window::EMPTY, candidates);
        for precision in [Precision::Rough, Precision::Close] {
            let open = std::mem::take(&mut unsure);
            self.estimate_each(
                target,
                precision,
                segment,
                number,
                open,
                |document, estimate| match estimate {
                    _ if estimate.most() <= radius => found.insert(document),
                    _ if estimate.least() <= radius => unsure.insert(document),
                    _ => {}
                },
            );
        }
        *cost += candidates.len() * target.point.cost() + unsure.len() * READ_COST;
        let is_within =
            |document| self.distance(target, Place { segment, document }).is_some_and(|it| it <= radius);
        found | unsure.filter(number, is_within)
    }

    /// What the graph proposes for a range, by segment; `None` if it is better to measure this share of all documents.
    pub(crate) async fn proposed_within(
        &self,
        target: &Target,
        radius: f64,
        share: f64,
        pace: &mut Pace,
    ) -> Option<Vec<Bits>> {
        let candidates = (self.snapshot.len() as f64 * share) as usize;
        let walk = |vectors: &Vectors| vectors.within(&target.point, radius, target.epsilon);
        if candidates > SCANNED_MAX && !target.is_negated {
            self.proposed(target, walk, pace).await
        } else {
            None
        }
    }

    /// The number of matches, and those that may be among the nearest, each behind the least distance that it may have,
    /// in that order.
    pub(super) async fn nearest(
        &self,
        rows: &Rows<'_>,
        nearest: Nearest,
        pace: &mut Pace,
    ) -> Result<(usize, Vec<(f64, Hit)>)> {
        let target = rows.query.targets.last().expect("KNN has one");
        let (mut matches, len) = self.matches(rows, pace).await?;
        let mut error_share = 1.0;
        if len == 0 {
            return Ok((0, Vec::new()));
        } else if !nearest.is_exact && len > SCANNED_MAX.max(self.snapshot.len() / SCANNED_SHARE) {
            let is_match = |place: &Place| matches[place.segment as usize].contains(place.document);
            let accepts = |slot| self.snapshot.place(slot).as_ref().is_some_and(is_match);
            let walk = |vectors: &Vectors| vectors.near(&target.point, nearest.count, nearest.ef, &accepts);
            if let Some(mut proposed) = self.proposed(target, walk, pace).await {
                proposed.iter_mut().zip(&matches).for_each(|(proposed, matches)| proposed.intersect(matches));
                matches = proposed;
                error_share = target.point.likely_error_share();
            }
        }

        // The greatest distances that the best so far may have. What cannot be nearer than all of those is left out.
        let (mut bounds, mut bar, mut all) = (BinaryHeap::new(), f64::INFINITY, Vec::new());
        for (segment, documents) in (0..).zip(&matches) {
            let mut next = 0;
            while let Some(number) = documents.next_window(next) {
                let window = documents.window(number);
                self.estimate_each(
                    target,
                    Precision::Rough,
                    segment,
                    number,
                    window,
                    |document, estimate| {
                        let estimate = Estimate { error: estimate.error * error_share, ..estimate };
                        if estimate.least() <= bar {
                            all.push((
                                estimate.least(),
                                Hit { place: Place { segment, document }, score: 0.0 },
                            ));
                            bounds.push(Cell::Number(estimate.most()));
                            if bounds.len() > nearest.count + SPARE_NEIGHBOURS {
                                bar = bounds.pop().and_then(|it| it.number()).unwrap_or(bar);
                            }
                        }
                    },
                );
                pace.spend(window.len() * target.point.cost()).await;
                next = number + 1;
            }
        }
        all.retain(|(least, _)| *least <= bar);
        pace.sort(&mut all, |a, b| a.0.total_cmp(&b.0)).await;
        rows.add_scores(all.iter_mut().map(|(_, hit)| hit).collect(), pace).await?;
        Ok((len, all))
    }

    pub(super) fn estimate(&self, target: &Target, Place { segment, document }: Place) -> Estimate {
        let mut found = Estimate::UNKNOWN;
        self.estimate_each(
            target,
            Precision::Rough,
            segment,
            document / WINDOW_DOCUMENTS,
            Window::only(document),
            |_, it| {
                found = it;
            },
        );
        found
    }

    /// By segment, and how many they are.
    async fn matches(&self, rows: &Rows<'_>, pace: &mut Pace) -> Result<(Vec<Bits>, usize)> {
        let (mut all, mut len) = (vec![Bits::default(); self.snapshot.segments.len()], 0);
        let mut compiler = Compiler::new(self, rows.query, None);
        for segment in self.snapshot.by_size() {
            let Some(mut scan) = compiler.scan(segment, pace).await? else { continue };
            while let Some((number, found)) = scan.next(pace).await {
                let window = all[segment as usize].window_mut(number);
                (*window, len) = (*window | found, len + found.len());
            }
        }
        Ok((all, len))
    }

    /// What a walk finds, and all that no walk can find, by segment.
    async fn proposed(
        &self,
        target: &Target,
        walk: impl Fn(&Vectors) -> Option<Vec<u32>>,
        pace: &mut Pace,
    ) -> Option<Vec<Bits>> {
        let (walked, unlinked) = {
            let vectors = self.snapshot.vectors(target.field).read();
            (walk(&vectors)?, vectors.unlinked().collect::<Vec<u32>>())
        };
        let mut all = vec![Bits::default(); self.snapshot.segments.len()];
        for place in walked.into_iter().chain(unlinked).filter_map(|slot| self.snapshot.place(slot)) {
            all[place.segment as usize].insert(place.document);
            pace.spend(PLACE_COST).await;
        }
        if let Some((segment, documents)) = &self.snapshot.overlay {
            all[*segment as usize] = Bits::full(documents.len() as u32);
        }
        Some(all)
    }

    /// Visits the documents of a window that have a vector.
    #[inline]
    fn estimate_each(
        &self,
        target: &Target,
        precision: Precision,
        at: u32,
        number: u32,
        documents: Window,
        mut visit: impl FnMut(u32, Estimate),
    ) {
        let segment = &self.snapshot.live(at).segment;
        let documents = documents & segment.field(target.field).present.window(number);
        if documents.is_empty() || self.snapshot.overlay.as_ref().is_some_and(|it| it.0 == at) {
            return documents.documents(number).for_each(|document| visit(document, Estimate::UNKNOWN));
        }
        let keys = documents.documents(number).map(|document| {
            let record = &segment.records[document as usize];
            (document, record.slot, record.digest)
        });
        let estimate = |point: &Point| match precision {
            Precision::Rough => point.estimate(&target.point),
            Precision::Close => point.closer_estimate(&target.point, &target.vector),
        };
        self.snapshot.vectors(target.field).read().estimate_each(keys, estimate, visit);
    }

    /// The exact one.
    fn distance(&self, target: &Target, place: Place) -> Option<f64> {
        let (schema, mut distance) = (&self.snapshot.schema, None);
        if let Some((_, documents)) = self.snapshot.overlay.as_ref().filter(|it| it.0 == place.segment) {
            return target.distance(&documents[place.document as usize].values().get(target.field)?.vectors);
        }
        self.read(place, false, &mut |document| {
            // A key whose vector has become unfit has none.
            let values = Values::of(document, &schema.fields[target.field], schema.is_json, &mut 0);
            distance = values.ok().and_then(|it| target.distance(&it.vectors));
        });
        distance
    }
}
