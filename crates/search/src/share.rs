//! One primary's part of a request: it selects documents in the index, and then reads their keys.

use crate::Result;
use crate::aggregate::Collector;
use crate::cell::{Cell, Partial, ROWS_MAX, Row, check_size};
use crate::column::{DISTANCE, RANK, Source};
use crate::document::{Document, Extracted, digest};
use crate::filter::{Filter, VISIT_COST, tested};
use crate::index::Index;
use crate::info::Counts;
use crate::pace::Pace;
use crate::request::{Output, Request};
use crate::schema::{FieldKind, UNNORMALIZED};
use roaring::RoaringBitmap;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::Arc;
use stdx::PartitionId;

/// About the nanoseconds to read a key.
const READ_COST: usize = 2_000;
/// So few matches, or this share of all, are measured one by one rather than sought in a graph.
const SCANNED_MAX: u64 = 512;
const SCANNED_SHARE: u64 = 16;
/// So many more are ranked, in place of those that change before they are read.
const SPARE_RANKS: usize = 8;
/// A scan prefetches the vector so many documents ahead.
const PREFETCHED_AHEAD: usize = 2;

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
pub struct Share<'a> {
    /// It may have others too.
    pub index: &'a Index,
    /// By partition: whether it is among them.
    pub partitions: &'a [bool],
    /// Their keys.
    pub keys: &'a dyn Keys,
    /// The most memory of the result.
    pub bytes_max: usize,
}

impl Share<'_> {
    /// For [`crate::reply_info`]. `built` is the share of the existing keys that has been indexed.
    pub fn info(&self, built: f64) -> Partial {
        let Counts { documents, failures, words, bytes } = self.counts();
        let partitions = self.partitions.iter().filter(|it| **it).count() as f64;
        let is_busy = built < 1.0 || self.index.has_unlinked();
        let sums = [documents, failures, words, bytes].map(|it| it as f64).into_iter().chain([
            partitions,
            built * partitions,
            is_busy.into(),
        ]);
        let failure = self.index.last_failure.iter().filter(|(key, _)| self.keys.allows(key));
        Partial {
            sums: sums.collect(),
            rows: failure
                .map(|(key, why)| vec![Cell::Text(key.to_vec()), Cell::Text(why.clone().into())])
                .collect(),
        }
    }

    /// How common the words of the query are. Scores need the sum over all shares.
    pub async fn statistics(&self, request: &Request, pace: &mut Pace) -> Partial {
        let (filter, counts) = (Filter::new(self.index, &request.query, pace).await, self.counts());
        let mut sums = vec![counts.documents as f64, counts.words as f64];
        for text in 0..request.query.texts.len() {
            let found = filter.with_text(text, &self.index.all, pace).await;
            sums.push(self.visible(found, pace).await.len() as f64);
        }
        Partial { sums, rows: Vec::new() }
    }

    /// For [`crate::reply_found`]. Without `statistics`, it takes its own.
    pub async fn find(
        &self,
        request: &Request,
        statistics: Option<Partial>,
        pace: &mut Pace,
    ) -> Result<Partial> {
        let statistics = match statistics {
            None if request.needs_statistics() => self.statistics(request, pace).await,
            given => given.unwrap_or_default(),
        };
        let filter = Filter::new(self.index, &request.query, pace).await;
        let matches = filter.select(&request.query.condition, &self.index.all, pace).await;
        let reader = Reader { share: self, request, filter: &filter, statistics: &statistics };
        let pipeline = if let Output::Aggregate(pipeline) = &request.output { Some(pipeline) } else { None };
        let (mut total, wanted, ids) = match (request.query.nearest, &request.output) {
            (Some(nearest), _) => (0, nearest.count, self.nearest(&filter, matches, pace).await),
            (None, Output::Aggregate(_)) => {
                (0, usize::MAX, self.visible(matches, pace).await.iter().collect())
            }
            (None, Output::Page(page)) => {
                let matches = self.visible(matches, pace).await;
                let wanted =
                    if page.ranks.is_empty() { 0 } else { page.ranks.end.min(matches.len() as usize) };
                check_size(wanted, 0, self.bytes_max)?;
                (
                    matches.len() as usize,
                    wanted,
                    reader.ranked(&matches, wanted, page.is_descending, pace).await?,
                )
            }
        };

        let mut rows = Collector::default();
        for id in ids {
            if rows.passed == wanted {
                break;
            }
            match reader.row(id, pace).await? {
                Some(row) => rows.add(row, pipeline, self.bytes_max)?,
                None => total = total.saturating_sub(1),
            }
            pace.spend(pipeline.map_or(0, |it| it.row_cost)).await;
        }
        Ok(Partial { sums: vec![total.max(rows.passed) as f64], rows: rows.into_rows(pipeline) })
    }

    fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        (0..)
            .zip(self.partitions)
            .filter(|(_, is_own)| **is_own)
            .for_each(|(id, _)| counts.add(self.index.counts(PartitionId(id)), 1));
        counts
    }

    #[inline]
    fn is_visible(&self, id: u32) -> bool {
        self.partitions[usize::from(self.index.partitions[id as usize].0)]
            && (!self.keys.is_restricted() || self.keys.allows(&self.index.entry(id).key))
    }

    async fn visible(&self, all: RoaringBitmap, pace: &mut Pace) -> RoaringBitmap {
        if !self.keys.is_restricted() && !self.partitions.contains(&false) {
            return all;
        }
        tested(&all, VISIT_COST, pace, |id| self.is_visible(id)).await
    }

    /// The matches that `KNN` asks for, the nearest first.
    async fn nearest(&self, filter: &Filter<'_>, mut matches: RoaringBitmap, pace: &mut Pace) -> Vec<u32> {
        let Some((nearest, target)) = filter.query.nearest.zip(filter.query.targets.last()) else {
            return Vec::new();
        };
        let vectors = self.index.vectors(target.field);
        if !nearest.is_exact
            && matches.len() > SCANNED_MAX.max(self.index.all.len() / SCANNED_SHARE)
            && let Some(found) = vectors.candidates(&target.point, nearest.count, nearest.ef, &|id| {
                matches.contains(id) && self.is_visible(id)
            })
        {
            matches &= &vectors.unlinked;
            matches.extend(found);
        }

        let (mut best, mut farthest) = (Best::new(self.index, nearest.count, false), f64::INFINITY);
        let matches = self.visible(matches, pace).await;
        let mut ahead = matches.iter().skip(PREFETCHED_AHEAD);
        for id in &matches {
            ahead.next().and_then(|id| vectors.point(id)).inspect(|point| point.prefetch());
            if let Some(distance) =
                vectors.point(id).and_then(|it| it.distance_within(&target.point, farthest))
            {
                best.offer(id, Cell::Number(distance));
                farthest = best.last().and_then(Cell::number).unwrap_or(farthest);
            }
            pace.spend(target.point.cost()).await;
        }
        best.into_ids(pace).await
    }
}

/// Makes the rows of a request.
struct Reader<'a> {
    share: &'a Share<'a>,
    request: &'a Request,
    filter: &'a Filter<'a>,
    statistics: &'a Partial,
}

impl Reader<'_> {
    /// The first matches in the order of the result.
    async fn ranked(
        &self,
        matches: &RoaringBitmap,
        wanted: usize,
        is_descending: bool,
        pace: &mut Pace,
    ) -> Result<Vec<u32>> {
        let (index, source) = (self.share.index, &self.request.columns[RANK].source);
        let mut best = Best::new(index, wanted, is_descending);
        for id in matches.iter().take(if wanted == 0 { 0 } else { usize::MAX }) {
            let mut rank = self.indexed(self.filter, source, id).map(Ok);
            pace.spend(if rank.is_none() { READ_COST } else { self.cost(id) }).await;
            if rank.is_none() {
                self.read(id, false, &mut |document| rank = Some(self.stored(document, source)));
            }
            best.offer(id, rank.transpose()?.unwrap_or_default());
        }
        Ok(best.into_ids(pace).await)
    }

    /// `None` if its key has gone or no longer matches.
    async fn row(&self, id: u32, pace: &mut Pace) -> Result<Option<Row>> {
        let (index, columns) = (self.share.index, &self.request.columns);
        let (mut row, mut changed, mut bytes) = (None, None, 0);
        self.read(id, matches!(self.request.output, Output::Page(_)), &mut |document| {
            changed = (digest(document, &index.schema) != index.entry(id).digest)
                .then(|| Extracted::of(document, &index.schema));
            let cells = columns.iter().map(|column| {
                check_size(0, bytes, self.share.bytes_max)?;
                self.stored(document, &column.source).inspect(|cell| bytes += cell.memory_bytes())
            });
            row = Some(cells.collect::<Result<Row>>());
        });
        pace.spend(READ_COST + bytes + self.cost(id)).await;
        let Some(row) = row.transpose()? else { return Ok(None) };
        if changed.is_none() {
            return Ok(Some(self.completed(row, self.filter, id)));
        }

        // It was written during this search, and is judged as it is now.
        let mut alone = Index::new(Arc::clone(&index.schema));
        pace.spend(alone.update(PartitionId(0), &index.entry(id).key, changed)).await;
        let filter = Filter::new(&alone, &self.request.query, pace).await;
        let id = filter.select(&self.request.query.condition, &alone.all, pace).await.min();
        Ok(id
            .map(|id| self.completed(row, &filter, id))
            .filter(|row| self.request.query.nearest.is_none() || !row[DISTANCE].is_null()))
    }

    fn completed(&self, row: Row, filter: &Filter<'_>, id: u32) -> Row {
        row.into_iter()
            .zip(&self.request.columns)
            .map(|(cell, column)| self.indexed(filter, &column.source, id).unwrap_or(cell))
            .collect()
    }

    /// A value that the index has; `None` if only the key does.
    fn indexed(&self, filter: &Filter<'_>, source: &Source, id: u32) -> Option<Cell> {
        let index = filter.index;
        let number = match source {
            Source::Key => return Some(Cell::Text(index.entry(id).key.to_vec())),
            Source::Score => Some(self.request.scorer.score(filter, self.statistics, id)),
            Source::Distance(target) => filter.distance(*target, id).map(f64::from),
            Source::Comparable(at) => match (&index.schema.fields[*at], &index.entry(id).fields[*at]) {
                (field, stored) if matches!(field.kind, FieldKind::Numeric) => {
                    stored.numbers().first().copied()
                }
                (field, stored)
                    if matches!(field.kind, FieldKind::Tag { .. })
                        && !field.has(UNNORMALIZED)
                        && stored.terms().len() == 1 =>
                {
                    return Some(Cell::Text(
                        index.lookups[*at].terms.text(stored.terms()[0]).to_lowercase().into(),
                    ));
                }
                _ => return None,
            },
            Source::Nothing => None,
            Source::Path(_) | Source::Whole => return None,
        };
        Some(number.map_or(Cell::Null, Cell::Number))
    }

    /// A value that the key has.
    fn stored(&self, document: &dyn Document, source: &Source) -> Result<Cell> {
        let text = match source {
            Source::Path(path) => document.text(path)?,
            Source::Comparable(at) => {
                let field = &self.share.index.schema.fields[*at];
                let normalized = |text: Vec<u8>| {
                    if field.has(UNNORMALIZED) {
                        text
                    } else {
                        String::from_utf8_lossy(&text).to_lowercase().into()
                    }
                };
                document.text(&field.path)?.map(normalized)
            }
            Source::Whole => {
                let mut all = Vec::new();
                document
                    .whole(&mut |name, value| all.extend([name, value].map(|it| Cell::Text(it.to_vec()))))?;
                return Ok(Cell::List(all));
            }
            _ => None,
        };
        Ok(text.map_or(Cell::Null, Cell::Text))
    }

    fn read(&self, id: u32, is_use: bool, visit: &mut dyn FnMut(&dyn Document)) {
        let Share { index, keys, .. } = self.share;
        keys.read(index.partitions[id as usize], &index.entry(id).key, is_use, visit);
    }

    /// Of a score or a distance.
    fn cost(&self, id: u32) -> usize {
        let query = &self.request.query;
        let words = self.share.index.entry(id).words as usize;
        2 * VISIT_COST
            + query.texts.len() * (VISIT_COST + 4 * words)
            + query.targets.first().map_or(0, |it| it.point.cost())
    }
}

/// The first so many documents by a value, and then by their keys.
struct Best<'a> {
    index: &'a Index,
    heap: BinaryHeap<Ranked<'a>>,
    len_max: usize,
    is_descending: bool,
}

#[derive(PartialEq, Eq)]
struct Ranked<'a> {
    value: Cell,
    is_descending: bool,
    key: &'a [u8],
    id: u32,
}

impl Ord for Ranked<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.value.order(&other.value, self.is_descending).then_with(|| self.key.cmp(other.key))
    }
}

impl PartialOrd for Ranked<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<'a> Best<'a> {
    fn new(index: &'a Index, wanted: usize, is_descending: bool) -> Best<'a> {
        Best { index, heap: BinaryHeap::new(), len_max: wanted.min(ROWS_MAX) + SPARE_RANKS, is_descending }
    }

    fn offer(&mut self, id: u32, value: Cell) {
        let new = Ranked { value, is_descending: self.is_descending, key: &self.index.entry(id).key, id };
        if self.heap.len() < self.len_max {
            self.heap.push(new);
        } else if let Some(mut last) = self.heap.peek_mut().filter(|last| new < **last) {
            *last = new;
        }
    }

    /// The value to beat, once it is full.
    fn last(&self) -> Option<&Cell> {
        self.heap.peek().filter(|_| self.heap.len() == self.len_max).map(|last| &last.value)
    }

    async fn into_ids(mut self, pace: &mut Pace) -> Vec<u32> {
        let mut ids = vec![0; self.heap.len()];
        while let Some(last) = self.heap.pop() {
            ids[self.heap.len()] = last.id;
            pace.spend(8 * VISIT_COST).await;
        }
        ids
    }
}
