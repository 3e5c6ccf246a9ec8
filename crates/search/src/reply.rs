//! Merges the rows of all primaries into the reply of `FT.SEARCH` or `FT.AGGREGATE`.

use crate::Result;
use crate::cell::{Cell, Partial, Row};
use crate::column::{Column, DISTANCE, KEY, RANK, Source};
use crate::request::{Output, Page, Request};
use protocol::{Reply, Version};

/// Writes the reply from the sum of all [`crate::Share::find`].
pub fn reply_found(request: &Request, found: Partial, bytes_max: usize, reply: &mut Reply<'_>) -> Result<()> {
    let (mut total, mut rows) = (found.sum(0) as usize, found.rows);
    let group_width =
        if let Output::Aggregate(pipeline) = &request.output { pipeline.group_width() } else { None };
    if rows.iter().any(|row| row.len() != group_width.unwrap_or(request.columns.len())) {
        return Err("a node has answered with other fields than were asked for".to_owned());
    }
    let sort = |rows: &mut Vec<Row>, at: usize, descends| {
        rows.sort_by(|a, b| a[at].order(&b[at], descends).then_with(|| a[KEY].cmp(&b[KEY])));
    };
    if let Some(nearest) = request.query.nearest {
        sort(&mut rows, DISTANCE, false);
        rows.truncate(nearest.count);
        total = rows.len();
    }
    match &request.output {
        Output::Page(page) => {
            sort(&mut rows, RANK, page.is_descending);
            rows.truncate(page.ranks.end);
            write(
                total,
                rows.get(page.ranks.start..).unwrap_or_default(),
                &request.columns,
                Some(page),
                reply,
            );
        }
        Output::Aggregate(pipeline) => {
            if group_width.is_none() {
                sort(&mut rows, DISTANCE, false);
            }
            let rows = pipeline.finish(rows, &mut total, bytes_max)?;
            write(total, &rows, &pipeline.columns, None, reply);
        }
    }
    Ok(())
}

/// The keys that the primaries have returned for a search, and whether more match.
pub fn keys_found(found: &Partial) -> (Vec<&[u8]>, bool) {
    let keys = found
        .rows
        .iter()
        .filter_map(|row| if let Some(Cell::Text(key)) = row.get(KEY) { Some(&key[..]) } else { None });
    (keys.collect(), found.sum(0) as usize > found.rows.len())
}

fn write(total: usize, rows: &[Row], columns: &[Column], page: Option<&Page>, reply: &mut Reply<'_>) {
    let has_maps = reply.version() != Version::Resp2;
    let label = |reply: &mut Reply<'_>, name| has_maps.then(|| reply.simple(name));
    let empty = |reply: &mut Reply<'_>, name| label(reply, name).map(|()| reply.array(0));
    let (has_scores, has_content) = page.map_or((false, true), |page| (page.has_scores, page.has_content));
    let parts = usize::from(page.is_some()) + usize::from(has_scores) + usize::from(has_content);
    if has_maps {
        reply.map(5);
        empty(reply, "attributes");
        ["format", "STRING", "total_results"].into_iter().for_each(|word| reply.simple(word));
    } else {
        reply.array(1 + parts * rows.len());
    }
    reply.integer(total as i64);
    label(reply, "results").inspect(|()| reply.array(rows.len()));
    for row in rows {
        has_maps.then(|| reply.map(parts + 1));
        if page.is_some() {
            label(reply, "id");
            row[KEY].reply(reply);
        }
        if has_scores {
            label(reply, "score");
            reply.double(row.last().and_then(Cell::number).unwrap_or(0.0));
        }
        if has_content {
            label(reply, "extra_attributes");
            write_fields(row, columns, page.is_none(), reply);
        }
        empty(reply, "values");
    }
    empty(reply, "warning");
}

/// A value that a key lacks is left out. One that a step of an aggregation has made is shown as null.
fn write_fields(row: &Row, columns: &[Column], is_aggregate: bool, reply: &mut Reply<'_>) {
    let mut fields: Vec<(&[u8], &Cell)> = Vec::new();
    for (cell, column) in row.iter().zip(columns).filter(|(_, column)| column.is_shown) {
        if column.source == Source::Whole {
            let is_taken =
                |name: &[u8]| !name.is_empty() && columns.iter().any(|it| it.name.as_bytes() == name);
            fields.extend(cell.items().as_chunks().0.iter().filter_map(|pair| match pair {
                [Cell::Text(name), value] if !is_taken(name) => Some((&name[..], value)),
                _ => None,
            }));
        } else if !cell.is_null() || is_aggregate && column.source == Source::Nothing {
            fields.push((column.name.as_bytes(), cell));
        }
    }
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name);
        value.reply(reply);
    }
}
