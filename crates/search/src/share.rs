//! One primary's part of a request: it selects documents in a snapshot of the index, and then makes their rows.

mod rows;
mod top;
mod vectors;

use self::rows::{Hit, Rows};
use crate::Result;
use crate::aggregate::Collector;
use crate::cell::{Cell, Row, check_size};
use crate::column::{DISTANCE, Source};
use crate::context::Context;
use crate::document::Document;
use crate::index::{Place, Snapshot};
use crate::info::Counts;
use crate::matcher::Compiler;
use crate::pace::Pace;
use crate::partial::{Partial, too_large};
use crate::query::Query;
use crate::request::{Output, Request, Selection, Wanted};
use crate::score::{Scoring, Statistics};
use std::collections::{BTreeSet, BinaryHeap};
use stdx::PartitionId;

/// About the nanoseconds to read a key.
const READ_COST: usize = 2_000;

/// The keys of a node, as one user sees them.
pub trait Keys: Sync {
    /// Visits a key if it exists and has the index's type. `is_use`: that keeps it from eviction.
    fn read(&self, partition: PartitionId, key: &[u8], is_use: bool, visit: &mut dyn FnMut(&dyn Document));
    /// Whether [`Keys::allows`] is false for any key.
    fn is_restricted(&self) -> bool;
    /// Whether the user may see a key.
    fn allows(&self, key: &[u8]) -> bool;
}

/// The partitions that one primary answers for.
#[derive(Clone, Copy)]
pub struct Share<'a> {
    /// It may have others too.
    pub snapshot: &'a Snapshot,
    /// By partition: whether it is among them.
    pub partitions: &'a [bool],
    /// Their keys.
    pub keys: &'a dyn Keys,
    /// The most memory of the result.
    pub bytes_max: usize,
    /// Once its rows take more, it stops with the error [`crate::too_large`] and an estimate of their size.
    pub room_bytes: usize,
    /// For hash tables and samples. Clients must not know it.
    pub seed: u64,
}

impl Share<'_> {
    /// For [`crate::reply_info`]. `built` is the share of the existing keys that has been indexed.
    pub fn info(&self, built: f64) -> Partial {
        let Counts { documents, failures, words, bytes, .. } = self.counts();
        let partitions = self.partitions.iter().filter(|it| **it).count() as f64;
        let is_busy = built < 1.0 || self.snapshot.has_unlinked();
        let sums = [documents, failures, words, bytes].map(|it| it as f64);
        let failure = self.snapshot.last_failure.iter().filter(|(key, ..)| self.keys.allows(key));
        Partial {
            sums: sums.into_iter().chain([partitions, built * partitions, is_busy.into()]).collect(),
            rows: failure
                .map(|(key, why, at)| {
                    vec![Cell::of_text(key), Cell::of_text(&**why), Cell::Number(at.0 as f64)]
                })
                .collect(),
        }
    }

    /// How common the words of the query are. Scores need a [`Context`] from those of all shares.
    pub async fn statistics(&self, request: &Request, pace: &mut Pace) -> Result<Partial> {
        let statistics = Some(self.own_statistics(&request.selections[0].query, pace).await?);
        Ok(Context { statistics, ..Context::default() }.into())
    }

    /// For [`crate::Merge`]. Without statistics, it takes its own.
    pub async fn find(&self, request: &Request, context: &Context, pace: &mut Pace) -> Result<Partial> {
        if let Output::Tags(field) = request.output {
            return self.tags(field, pace).await;
        }
        let query = &request.selections[0].query;
        let statistics = match &context.statistics {
            None if request.needs_statistics() => self.own_statistics(query, pace).await?,
            given => given.clone().unwrap_or_default(),
        };
        let scoring = Scoring::new(request.scorer, request.tanh_factor, query.terms.len(), &statistics);
        let mut found = Partial { sums: vec![0.0], rows: Vec::new() };
        for (nth, selection) in request.selections.iter().enumerate() {
            let has_scores = nth == 0 && request.columns.iter().any(|it| it.source == Source::Score);
            let rows = Rows { share: self, request, query: &selection.query, scoring: &scoring, has_scores };
            let mut collector = Collector::new(request, selection, context, self);
            let total = self.collect(&rows, selection, context, &mut collector, pace).await;
            if let Some(row_bytes) = collector.row_bytes_beyond_room() {
                let len = self.count(&rows, pace).await?.min(collector.kept());
                return Err(too_large(len.saturating_mul(row_bytes).min(self.bytes_max)));
            }
            let total = total?;
            found.sums[0] += total.max(collector.passed) as f64;
            found.rows.append(&mut collector.finish(pace).await);
        }
        Ok(found)
    }

    /// Returns the number of matches, where that is not the number of rows.
    async fn collect(
        &self,
        rows: &Rows<'_>,
        selection: &Selection,
        context: &Context,
        collector: &mut Collector<'_>,
        pace: &mut Pace,
    ) -> Result<usize> {
        let mut row = Row::new();
        if let Some(nearest) = selection.nearest() {
            // The distances so far, the greatest first.
            let mut distances = BinaryHeap::new();
            let (mut total, hits) = self.nearest(rows, nearest, pace).await?;
            for (least, hit) in hits {
                if distances.len() == nearest.count
                    && distances.peek().is_none_or(|it| *it < Cell::Number(least))
                {
                    break;
                } else if rows.fill(hit, &mut row, pace).await? && !row[DISTANCE].is_null() {
                    distances.push(row[DISTANCE].clone());
                    (distances.len() > nearest.count).then(|| distances.pop());
                    collector.add(&mut row, pace).await?;
                } else {
                    total -= 1;
                }
            }
            return Ok(if selection.query.nearest.is_some() { 0 } else { total });
        }
        let Wanted::First { count, order } = &selection.wanted else {
            let stops = selection.wanted == Wanted::UntilLimit;
            return self.collect_all(rows, context, stops, collector, pace).await.map(|()| 0);
        };
        let (mut total, hits) = self.top(rows, order, *count, pace).await?;
        for hit in hits {
            if collector.passed == *count {
                break;
            } else if rows.fill(hit, &mut row, pace).await? {
                collector.add(&mut row, pace).await?;
            } else {
                total -= 1;
            }
        }
        Ok(total)
    }

    /// Makes a row of every match, or if it `stops` only of those that can be among the first by key.
    async fn collect_all(
        &self,
        rows: &Rows<'_>,
        context: &Context,
        stops: bool,
        collector: &mut Collector<'_>,
        pace: &mut Pace,
    ) -> Result<()> {
        let (mut compiler, mut row) = (rows.compiler(), Row::new());
        for segment in self.snapshot.by_size() {
            let Some(mut scan) = compiler.scan(segment, pace).await? else { continue };
            let (keys, passed) = (&scan.segment().keys, collector.passed);
            scan.next = context
                .after
                .as_ref()
                .map_or(0, |after| keys.partition_point(0, |it| it <= after.as_slice()));
            let last = if stops { collector.last_key(pace).await } else { None };
            let end = last.map_or(keys.len(), |last| keys.partition_point(0, |it| Some(it) <= last.text()));
            let mut known = collector.known_groups(scan.segment());
            'segment: while scan.next < end
                && let Some((number, found)) = scan.next(pace).await
            {
                if rows.has_scores {
                    scan.compute_scores(number, found, rows.scoring);
                }
                for document in found.documents(number) {
                    if document >= end || stops && collector.passed - passed >= collector.kept() {
                        break 'segment;
                    } else if known.as_ref().is_some_and(|known| collector.add_document(known, document)) {
                        continue;
                    }
                    let hit = Hit { place: Place { segment, document }, score: scan.score(document) };
                    if rows.fill(hit, &mut row, pace).await? {
                        collector.add(&mut row, pace).await?;
                        known.iter_mut().for_each(|known| collector.remember_group(known, document));
                    }
                }
                pace.spend(known.as_ref().map_or(0, |it| it.cost() * found.len())).await;
            }
        }
        Ok(())
    }

    async fn count(&self, rows: &Rows<'_>, pace: &mut Pace) -> Result<usize> {
        let (mut compiler, mut count) = (Compiler::new(self, rows.query, None), 0);
        for segment in self.snapshot.by_size() {
            let Some(scan) = compiler.scan(segment, pace).await? else { continue };
            count += scan.count(usize::MAX, pace).await;
        }
        Ok(count)
    }

    async fn own_statistics(&self, query: &Query, pace: &mut Pace) -> Result<Statistics> {
        let (counts, mut compiler) = (self.counts(), Compiler::new(self, query, None));
        let mut with_term = vec![0.0; query.terms.len()];
        for (segment, _) in self.snapshot.live_segments() {
            for (at, sum) in with_term.iter_mut().enumerate().filter(|(at, _)| !query.terms[*at].is_negated) {
                *sum += compiler.count(segment, at, pace).await? as f64;
            }
        }
        Ok(Statistics { documents: counts.documents as f64, length: counts.length, with_term })
    }

    /// For `FT.TAGVALS`.
    async fn tags(&self, field: usize, pace: &mut Pace) -> Result<Partial> {
        let (query, mut all, mut bytes) = (Query::default(), BTreeSet::new(), 0);
        let mut compiler = Compiler::new(self, &query, None);
        for (segment, live) in self.snapshot.live_segments() {
            let tags = &live.segment.field(field).tags;
            for (at, tag) in (0..tags.terms.len()).map(|at| (at, tags.terms.get(at))) {
                if !all.contains(tag) && compiler.count_any(segment, tags, &[at], 1, pace).await? > 0 {
                    all.insert(tag);
                    bytes += size_of::<Cell>() + tag.len();
                    check_size(0, bytes, self.bytes_max)?;
                }
                pace.spend(READ_COST / 4).await;
            }
        }
        Ok(Partial { sums: Vec::new(), rows: all.into_iter().map(|tag| vec![Cell::of_text(tag)]).collect() })
    }

    fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        let own = (0..).zip(self.partitions).filter(|(_, is_own)| **is_own);
        own.for_each(|(id, _)| counts.add(self.snapshot.counts(PartitionId(id)), 1));
        counts
    }

    fn read(&self, place: Place, is_use: bool, visit: &mut dyn FnMut(&dyn Document)) {
        self.keys.read(self.snapshot.record(place).partition, self.snapshot.key(place), is_use, visit);
    }
}
