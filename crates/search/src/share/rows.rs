//! Makes the row of a document: from the columns of the index where it can, and else from its key.

use super::{READ_COST, Share};
use crate::Result;
use crate::cell::{Cell, Row, check_size};
use crate::column::Source;
use crate::document::{Document, Extracted, Values, digest};
use crate::index::{Place, Snapshot};
use crate::matcher::Compiler;
use crate::pace::Pace;
use crate::query::Query;
use crate::request::{Output, Request};
use crate::schema::{FieldKind, SORTED_BYTES_MAX};
use crate::score::Scoring;
use std::sync::Arc;

/// About the nanoseconds for a value of the index.
const CELL_COST: usize = 15;

/// A match. Its score is 0 unless scores are needed.
#[derive(Clone, Copy)]
pub(super) struct Hit {
    pub(super) place: Place,
    pub(super) score: f64,
}

pub(super) struct Rows<'a> {
    pub(super) share: &'a Share<'a>,
    pub(super) request: &'a Request,
    pub(super) query: &'a Query,
    pub(super) scoring: &'a Scoring,
    pub(super) has_scores: bool,
}

impl<'a> Rows<'a> {
    pub(super) fn compiler(&self) -> Compiler<'a> {
        Compiler::new(self.share, self.query, self.has_scores.then_some(self.scoring.scorer))
    }

    /// False if its key has gone or no longer matches.
    #[inline]
    pub(super) async fn fill(&self, hit: Hit, row: &mut Row, pace: &mut Pace) -> Result<bool> {
        let (columns, mut bytes) = (&self.request.columns, 0);
        row.clear();
        // A search counts as a use of the keys that it returns.
        if !matches!(self.request.output, Output::Page(_)) {
            for cell in columns.iter().map_while(|column| self.indexed(&column.source, hit)) {
                bytes += cell.memory_bytes();
                check_size(0, bytes, self.share.bytes_max)?;
                row.push(cell);
            }
            pace.spend(row.len() * CELL_COST + bytes / 16).await;
        }
        if row.len() == columns.len() { Ok(true) } else { self.fill_from_key(hit, row, pace).await }
    }

    async fn fill_from_key(&self, hit: Hit, row: &mut Row, pace: &mut Pace) -> Result<bool> {
        let (snapshot, columns) = (self.share.snapshot, &self.request.columns);
        let (record, key) = (snapshot.record(hit.place), snapshot.key(hit.place));
        let (mut outcome, mut changed, mut bytes) = (Ok(false), None, 0);
        row.clear();
        self.share.read(hit.place, matches!(self.request.output, Output::Page(_)), &mut |document| {
            let is_changed = digest(document, &snapshot.schema) != record.digest;
            changed = is_changed.then(|| Extracted::of(key, document, &snapshot.schema));
            outcome = columns.iter().enumerate().try_fold(true, |_, (at, column)| {
                let source = &column.source;
                // Several columns have the distance, which takes long.
                let earlier = matches!(source, Source::Distance(_))
                    .then(|| columns[..at].iter().position(|it| it.source == *source));
                let known = earlier.flatten().map(|at| row[at].clone());
                let cell = known.or_else(|| self.indexed(source, hit).filter(|_| !is_changed));
                let cell = cell.map_or_else(|| self.stored(source, hit, document), Ok)?;
                bytes += cell.memory_bytes();
                row.push(cell);
                check_size(0, bytes, self.share.bytes_max).map(|()| true)
            });
        });
        pace.spend(READ_COST + record.size as usize / 4 + bytes).await;
        let (true, Some(changed)) = (outcome.clone()?, changed) else { return outcome };

        // It was written during this search, and is judged as it is now.
        let alone = vec![(record.partition, key.into(), changed)];
        let alone = Snapshot::new(Arc::clone(&snapshot.schema)).with(alone, self.share.seed, pace).await;
        let share = Share { snapshot: &alone, ..*self.share };
        let mut compiler = Compiler::new(&share, self.query, Some(self.scoring.scorer));
        let scan = if alone.overlay.is_some() { compiler.scan(0, pace).await? } else { None };
        let Some(mut scan) = scan else { return Ok(false) };
        let Some(score) = scan.score_of(0, self.scoring, pace).await else { return Ok(false) };
        let scores =
            row.iter_mut().zip(columns).filter(|(_, it)| it.source == Source::Score && self.has_scores);
        scores.for_each(|(cell, _)| *cell = Cell::Number(score));
        Ok(true)
    }

    /// Gives some matches their scores, if those are needed.
    pub(super) async fn add_scores(&self, mut hits: Vec<&mut Hit>, pace: &mut Pace) -> Result<()> {
        hits.retain(|_| self.has_scores);
        pace.sort(&mut hits, |a, b| a.place.cmp(&b.place)).await;
        let mut compiler = self.compiler();
        for of_segment in hits.chunk_by_mut(same_segment) {
            let Some(mut scan) = compiler.scan(of_segment[0].place.segment, pace).await? else { continue };
            for hit in of_segment {
                hit.score = scan.score_of(hit.place.document, self.scoring, pace).await.unwrap_or(0.0);
            }
        }
        Ok(())
    }

    /// One value. It is null if the key has gone.
    pub(super) async fn value(&self, source: &Source, hit: Hit, pace: &mut Pace) -> Result<Cell> {
        let mut value = self.indexed(source, hit).map(Ok);
        if value.is_none() {
            self.share
                .read(hit.place, false, &mut |document| value = Some(self.stored(source, hit, document)));
            pace.spend(READ_COST).await;
        }
        let value = value.transpose()?.unwrap_or_default();
        pace.spend(CELL_COST + value.memory_bytes()).await;
        Ok(value)
    }

    /// A value that the index has; `None` if only the key does.
    #[inline]
    fn indexed(&self, source: &Source, hit: Hit) -> Option<Cell> {
        let (snapshot, document) = (self.share.snapshot, hit.place.document);
        Some(match source {
            Source::Key => Cell::of_text(snapshot.key(hit.place)),
            Source::Score if self.has_scores => Cell::Number(hit.score),
            // No estimate from a rounded vector is exact.
            Source::Distance(at) if self.query.targets.get(*at).is_some_and(|it| it.point.is_rounded()) => {
                return None;
            }
            Source::Distance(at) if *at < self.query.targets.len() => {
                let estimate = self.share.estimate(&self.query.targets[*at], hit.place);
                return (estimate.error == 0.0).then(|| Cell::Number(estimate.distance.into()));
            }
            Source::Comparable(at) => {
                let (field, data) =
                    (&snapshot.schema.fields[*at], snapshot.live(hit.place.segment).segment.field(*at));
                match field.kind {
                    FieldKind::Numeric => {
                        data.numbers.of(document).first().map_or(Cell::Null, |it| Cell::Number(*it))
                    }
                    FieldKind::Vector(_) => return None,
                    _ => match data.texts.of(document) {
                        Some(text) if text.len() > SORTED_BYTES_MAX && field.is_truncated() => return None,
                        text => text.map_or(Cell::Null, Cell::of_text),
                    },
                }
            }
            Source::Path(_) | Source::Values(_) | Source::Whole => return None,
            Source::Score | Source::Distance(_) | Source::Fused(_) | Source::Nothing => Cell::Null,
        })
    }

    fn stored(&self, source: &Source, hit: Hit, document: &dyn Document) -> Result<Cell> {
        let schema = &self.share.snapshot.schema;
        // A value that does not fit its field is none. The key has been changed, and is judged afterwards.
        let values =
            |at: usize| Values::of(document, &schema.fields[at], schema.is_json, &mut 0).unwrap_or_default();
        let text = match source {
            Source::Path(path) => document.text(path)?,
            Source::Values(path) => document.texts(path)?,
            Source::Comparable(at) if matches!(schema.fields[*at].kind, FieldKind::Numeric) => {
                return Ok(values(*at).numbers.first().map_or(Cell::Null, |it| Cell::Number(*it)));
            }
            Source::Comparable(at) => {
                document.text(&schema.fields[*at].path)?.map(|it| schema.fields[*at].comparable(it))
            }
            Source::Distance(at) if *at < self.query.targets.len() => {
                let target = &self.query.targets[*at];
                return Ok(target.distance(&values(target.field).vectors).map_or(Cell::Null, Cell::Number));
            }
            Source::Whole if schema.is_json && self.request.has_all_values => {
                return Ok(Cell::List(
                    [Some(b"$".to_vec()), document.texts("$")?]
                        .into_iter()
                        .flatten()
                        .map(Cell::of_text)
                        .collect(),
                ));
            }
            Source::Whole => {
                let mut all = Vec::new();
                document.whole(&mut |name, value| all.extend([name, value].map(Cell::of_text)))?;
                return Ok(Cell::List(all.into()));
            }
            _ => return Ok(self.indexed(source, hit).unwrap_or_default()),
        };
        Ok(text.map_or(Cell::Null, Cell::of_text))
    }
}

fn same_segment(a: &&mut Hit, b: &&mut Hit) -> bool {
    a.place.segment == b.place.segment
}
