//! `WITHCURSOR`: what the client's node keeps between two reads.

use crate::Result;
use crate::arguments::Arguments;
use crate::cell::{ROWS_MAX, Row};
use crate::column::KEY;
use crate::context::Context;
use crate::pace::Pace;
use crate::partial::{Partial, read_row};
use std::time::Duration;

/// As in Redis.
const COUNT_DEFAULT: usize = 1_000;
const IDLE_MS_MAX: u64 = 300_000;
const UNREADABLE: &str = "the lists of a row nest too deeply for a cursor";

/// Where the reading of an aggregation stands.
#[derive(Clone, Debug)]
pub struct Cursor {
    /// The rows of one read.
    count: usize,
    /// It ends when it has not been read for so long.
    pub idle_max: Duration,
    rest: Rest,
}

#[derive(Clone, Debug)]
enum Rest {
    /// The request runs again for each read, on the keys after this one. So it may have any number of rows.
    After(Option<Vec<u8>>),
    /// The request sorts or groups, and has not run yet.
    Unknown,
    /// Its result as a [`Partial`] is sent, which takes a fraction of the memory, and the bytes left of that.
    Rows { encoded: Vec<u8>, left: usize, total: usize },
}

impl Cursor {
    /// Reads what follows `WITHCURSOR`.
    pub(crate) fn parse(rest: &mut Arguments<'_>) -> Result<Cursor> {
        let mut cursor = Cursor {
            count: COUNT_DEFAULT,
            idle_max: Duration::from_millis(IDLE_MS_MAX),
            rest: Rest::Unknown,
        };
        loop {
            if let Some(ms) = rest.named_number("MAXIDLE", 0..=u64::MAX)? {
                cursor.idle_max =
                    Duration::from_millis(if ms == 0 { IDLE_MS_MAX } else { ms.min(IDLE_MS_MAX) });
            } else if let Some(count) = rest.named_number("COUNT", 0..=usize::MAX)? {
                cursor.set_count(count);
            } else {
                return Ok(cursor);
            }
        }
    }

    pub(crate) fn streaming(self) -> Cursor {
        Cursor { rest: Rest::After(None), ..self }
    }

    /// For the reads from now on; 0 changes nothing.
    pub fn set_count(&mut self, count: usize) {
        self.count = if count == 0 { self.count } else { count.min(ROWS_MAX) };
    }

    /// What the primaries are asked with for the next read; `None` if it has the rows.
    pub fn context(&self) -> Option<Context> {
        match &self.rest {
            Rest::After(after) => {
                Some(Context { count: Some(self.count), after: after.clone(), ..Context::default() })
            }
            Rest::Unknown => Some(Context::default()),
            Rest::Rows { .. } => None,
        }
    }

    /// Whether it has given its last row.
    pub fn has_ended(&self) -> bool {
        matches!(self.rest, Rest::Rows { left: 0, .. })
    }

    /// Of the rows that it keeps.
    pub fn memory_bytes(&self) -> usize {
        if let Rest::Rows { encoded, .. } = &self.rest { encoded.len() } else { 0 }
    }

    /// Takes the result that [`Cursor::context`] has led to, if any, and gives the total and the rows of one read.
    pub(crate) async fn advance(
        &mut self,
        total: usize,
        mut rows: Vec<Row>,
        pace: &mut Pace,
    ) -> Result<(usize, Vec<Row>)> {
        if let Rest::Unknown = self.rest {
            let mut encoded =
                Partial { sums: Vec::new(), rows: std::mem::take(&mut rows) }.encode(pace).await;
            encoded.shrink_to_fit();
            let mut rest = &encoded[..];
            read_row(&mut rest, pace).await.ok_or(UNREADABLE)?;
            self.rest = Rest::Rows { left: rest.len(), encoded, total };
        }
        if let Rest::Rows { encoded, left, total } = &mut self.rest {
            let mut rest = &encoded[encoded.len() - *left..];
            while rows.len() < self.count && !rest.is_empty() {
                rows.push(read_row(&mut rest, pace).await.ok_or(UNREADABLE)?);
            }
            *left = rest.len();
            return Ok((*total, rows));
        }
        rows.truncate(self.count);
        let last = rows.get(self.count - 1).and_then(|row| Some(row[KEY].text()?.to_vec()));
        self.rest = if last.is_some() {
            Rest::After(last)
        } else {
            Rest::Rows { encoded: Vec::new(), left: 0, total: 0 }
        };
        Ok((rows.len(), rows))
    }
}
