//! `WITHCURSOR`: what the client's node keeps between two reads.

use crate::Result;
use crate::arguments::Arguments;
use crate::cell::{ROWS_MAX, Row, memory_bytes};
use crate::column::KEY;
use crate::context::Context;
use std::collections::VecDeque;
use std::time::Duration;

/// As in Redis.
const COUNT_DEFAULT: usize = 1_000;
const IDLE_MS_MAX: u64 = 300_000;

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
    /// What is left of its result, with the memory of that, and its total.
    Rows(VecDeque<Row>, usize, usize),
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
            Rest::Rows(..) => None,
        }
    }

    /// Whether it has given its last row.
    pub fn has_ended(&self) -> bool {
        matches!(&self.rest, Rest::Rows(rows, ..) if rows.is_empty())
    }

    /// Of the rows that it keeps.
    pub fn memory_bytes(&self) -> usize {
        if let Rest::Rows(_, bytes, _) = self.rest { bytes } else { 0 }
    }

    /// Takes the result that [`Cursor::context`] has led to, if any, and gives the total and the rows of one read.
    pub(crate) fn advance(&mut self, total: usize, mut rows: Vec<Row>) -> (usize, Vec<Row>) {
        match &mut self.rest {
            Rest::After(_) => {
                rows.truncate(self.count);
                let last = rows.get(self.count - 1).and_then(|row| Some(row[KEY].text()?.to_vec()));
                self.rest =
                    if last.is_some() { Rest::After(last) } else { Rest::Rows(VecDeque::new(), 0, 0) };
                (rows.len(), rows)
            }
            Rest::Unknown => {
                let bytes = rows.iter().map(|row| memory_bytes(row)).sum();
                self.rest = Rest::Rows(rows.into(), bytes, total);
                self.advance(0, Vec::new())
            }
            Rest::Rows(kept, bytes, total) => {
                rows.extend(
                    kept.drain(..self.count.min(kept.len())).inspect(|row| *bytes -= memory_bytes(row)),
                );
                (*total, rows)
            }
        }
    }
}
