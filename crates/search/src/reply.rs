//! Merges the rows of all primaries into a reply.

use crate::Result;
use crate::aggregate::sort;
use crate::cell::{Cell, Row, format_number};
use crate::column::{Column, DISTANCE, KEY, RANK, Source};
use crate::cursor::Cursor;
use crate::pace::Pace;
use crate::partial::Partial;
use crate::request::{Output, Page, Request};
use crate::schema::Schema;
use crate::score::Scorer;
use protocol::{Reply, Version};
use std::time::Duration;

/// About the nanoseconds to write a row, beside one for every few of its bytes.
const ROW_COST: usize = 200;

/// The part of the client's node in a request.
pub struct Merge<'a> {
    /// What was asked.
    pub request: &'a Request,
    /// That of its index.
    pub schema: &'a Schema,
    /// The most memory that it may add to the rows.
    pub bytes_max: usize,
    /// See [`crate::Share::seed`].
    pub seed: u64,
    /// How long the primaries have taken.
    pub elapsed: Duration,
}

impl Merge<'_> {
    /// Writes the reply from the sum of all [`crate::Share::find`], or one read of a cursor with this id.
    pub async fn reply(
        &self,
        found: Partial,
        cursor: Option<(&mut Cursor, u64)>,
        reply: &mut Reply<'_>,
        pace: &mut Pace,
    ) -> Result<()> {
        let (mut total, mut rows) = self.merged(found, pace).await?;
        let mut id = None;
        if let Some((cursor, open_id)) = cursor {
            (total, rows) = cursor.advance(total, rows, pace).await?;
            reply.array(2);
            id = Some(if cursor.has_ended() { 0 } else { open_id });
        }
        match &self.request.output {
            Output::Page(page) => write(total, rows, &self.request.columns, Some(page), reply, pace).await,
            Output::Aggregate(it) if self.request.fusion.is_some() => {
                self.write_hybrid(total, rows, &it.columns, reply, pace).await;
            }
            Output::Aggregate(pipeline) => write(total, rows, &pipeline.columns, None, reply, pace).await,
            Output::Tags(_) => {
                reply.set(rows.len());
                for row in rows {
                    row[0].reply(reply);
                    pace.spend(ROW_COST).await;
                }
            }
        }
        id.into_iter().for_each(|id| reply.integer(id.cast_signed()));
        Ok(())
    }

    async fn merged(&self, found: Partial, pace: &mut Pace) -> Result<(usize, Vec<Row>)> {
        let (request, mut total, mut rows) = (self.request, found.sum(0) as usize, found.rows);
        let group_width =
            if let Output::Aggregate(pipeline) = &request.output { pipeline.group_width() } else { None };
        if rows.iter().any(|row| row.len() != group_width.unwrap_or(request.columns.len())) {
            return Err("a node has answered with other fields than were asked for".to_owned());
        } else if request.scorer == Scorer::Bm25Norm {
            normalize_scores(&mut rows, &request.columns);
        }
        if let Some(fusion) = &request.fusion {
            rows = fusion.fuse(rows, &request.columns, pace).await;
            total = rows.len();
        } else if let Some(nearest) = request.selections.first().and_then(|it| it.query.nearest) {
            sort(&mut rows, &[(DISTANCE, false)], pace).await;
            rows.truncate(nearest.count);
            total = rows.len();
        } else if group_width.is_none() && !matches!(request.output, Output::Page(_)) {
            sort(&mut rows, &[], pace).await;
        }
        match &request.output {
            Output::Page(page) => {
                sort(&mut rows, &[(RANK, page.is_descending)], pace).await;
                rows = rows.into_iter().take(page.ranks.end).skip(page.ranks.start).collect();
                self.highlight(page, &mut rows, pace).await?;
            }
            Output::Aggregate(pipeline) => {
                rows = pipeline.finish(rows, &mut total, self.bytes_max, self.seed, pace).await?;
            }
            Output::Tags(_) => rows.dedup(),
        }
        Ok((total, rows))
    }

    async fn highlight(&self, page: &Page, rows: &mut [Row], pace: &mut Pace) -> Result<()> {
        let (query, room) = (&self.request.selections[0].query, &mut self.bytes_max.clone());
        for row in rows.iter_mut().filter(|_| page.highlighting.is_wanted()) {
            for (cell, column) in row.iter_mut().zip(&self.request.columns) {
                if let Source::Path(path) = &column.source {
                    *cell = page
                        .highlighting
                        .apply(path.as_bytes(), cell, query, self.schema, room, pace)
                        .await?;
                } else if column.source == Source::Whole {
                    let mut all = cell.items().to_vec();
                    for [name, value] in all.as_chunks_mut().0 {
                        let path = name.text().unwrap_or_default();
                        *value = page.highlighting.apply(path, value, query, self.schema, room, pace).await?;
                    }
                    *cell = Cell::List(all.into());
                }
            }
        }
        Ok(())
    }

    async fn write_hybrid(
        &self,
        total: usize,
        rows: Vec<Row>,
        columns: &[Column],
        reply: &mut Reply<'_>,
        pace: &mut Pace,
    ) {
        reply.map(4);
        reply.simple("total_results");
        reply.integer(total as i64);
        reply.simple("results");
        reply.array(rows.len());
        for row in rows {
            write_fields(&row, columns, true, reply, pace).await;
        }
        reply.simple("warnings");
        reply.array(0);
        reply.simple("execution_time");
        reply.double(self.elapsed.as_secs_f64() * 1e3);
    }
}

/// The keys that the primaries have returned for a search, and whether more match.
pub fn keys_found(found: &Partial) -> (Vec<&[u8]>, bool) {
    (
        found.rows.iter().filter_map(|row| row.get(KEY)?.text()).collect(),
        found.sum(0) as usize > found.rows.len(),
    )
}

/// Writes the reply of `FT.EXPLAIN`, or that of `FT.EXPLAINCLI`, which has a string for each line.
pub fn reply_explained(request: &Request, schema: &Schema, has_lines: bool, reply: &mut Reply<'_>) {
    let mut lines = crate::query::explain(&request.selections[0].query, schema);
    lines.push(String::new());
    if !has_lines {
        return reply.bulk(lines.join("\n").as_bytes());
    }
    reply.array(lines.len());
    lines.iter().for_each(|line| reply.bulk(line.as_bytes()));
}

/// As shares of the best one.
fn normalize_scores(rows: &mut [Row], columns: &[Column]) {
    for at in (0..columns.len()).filter(|at| columns[*at].source == Source::Score) {
        let best = rows.iter().filter_map(|row| row[at].number()).fold(f64::MIN_POSITIVE, f64::max);
        rows.iter_mut()
            .for_each(|row| row[at] = row[at].number().map_or(Cell::Null, |it| Cell::Number(it / best)));
    }
}

async fn write(
    total: usize,
    rows: Vec<Row>,
    columns: &[Column],
    page: Option<&Page>,
    reply: &mut Reply<'_>,
    pace: &mut Pace,
) {
    let has_maps = reply.version() != Version::Resp2;
    let label = |reply: &mut Reply<'_>, name| has_maps.then(|| reply.simple(name));
    let empty = |reply: &mut Reply<'_>, name| label(reply, name).map(|()| reply.array(0));
    let parts = page
        .map_or([false, false, false, true], |it| [true, it.has_scores, it.has_sort_keys, it.has_content]);
    let ([has_key, has_scores, has_sort_keys, has_content], len) =
        (parts, parts.iter().filter(|it| **it).count());
    if has_maps {
        reply.map(5);
        empty(reply, "attributes");
        ["format", "STRING", "total_results"].into_iter().for_each(|word| reply.simple(word));
    } else {
        reply.array(1 + len * rows.len());
    }
    reply.integer(total as i64);
    label(reply, "results").inspect(|()| reply.array(rows.len()));
    for row in rows {
        has_maps.then(|| reply.map(len + 1));
        if has_key {
            label(reply, "id");
            row[KEY].reply(reply);
        }
        if has_scores {
            label(reply, "score");
            reply.double(row.last().and_then(Cell::number).unwrap_or(0.0));
        }
        if has_sort_keys {
            label(reply, "sortkey");
            match &row[RANK] {
                Cell::Number(number) => reply.bulk(format!("#{}", format_number(*number)).as_bytes()),
                Cell::Text(text) => reply.bulk(&[b"$", &text[..]].concat()),
                _ => reply.null(),
            }
        }
        if has_content {
            label(reply, "extra_attributes");
            write_fields(&row, columns, page.is_none(), reply, pace).await;
        }
        empty(reply, "values");
        pace.spend(ROW_COST).await;
    }
    empty(reply, "warning");
}

/// A value that a key lacks is left out. One that a step of an aggregation has made is shown as null.
async fn write_fields(
    row: &Row,
    columns: &[Column],
    is_aggregate: bool,
    reply: &mut Reply<'_>,
    pace: &mut Pace,
) {
    let mut fields: Vec<(&[u8], &Cell)> = Vec::new();
    for (cell, column) in row.iter().zip(columns).filter(|(_, column)| column.is_shown) {
        if column.source == Source::Whole {
            let is_taken = |name: &[u8]| {
                !name.is_empty() && columns.iter().any(|it| it.is_shown && it.name.as_bytes() == name)
            };
            let pairs =
                cell.items().as_chunks().0.iter().filter_map(|[name, value]| Some((name.text()?, value)));
            fields.extend(pairs.filter(|(name, _)| !is_taken(name)));
        } else if !cell.is_null() || is_aggregate && column.source == Source::Nothing {
            fields.push((column.name.as_bytes(), cell));
        }
    }
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name);
        value.reply(reply);
        pace.spend(value.memory_bytes()).await;
    }
}
