//! The values in rows of results. A copy of a long one shares its memory.

use protocol::Reply;
use std::cmp::Ordering;
use std::sync::Arc;
use stdx::hash::{hash64, mix64};

/// Most rows from one primary, with those before the offset of a `LIMIT`.
pub(crate) const ROWS_MAX: usize = 100_000;
/// A text of so many bytes needs no allocation.
const INLINE_BYTES: usize = 22;

#[derive(Clone, Debug, Default)]
pub(crate) enum Cell {
    Number(f64),
    Text(Text),
    List(Arc<[Cell]>),
    #[default]
    Null,
}

#[derive(Clone, Debug)]
pub(crate) enum Text {
    Inline(u8, [u8; INLINE_BYTES]),
    Shared(Arc<[u8]>),
}

impl std::ops::Deref for Text {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Text::Inline(len, bytes) => &bytes[..usize::from(*len)],
            Text::Shared(bytes) => bytes,
        }
    }
}

pub(crate) type Row = Vec<Cell>;

impl Cell {
    #[inline]
    pub(crate) fn of_text(text: impl AsRef<[u8]>) -> Cell {
        let (text, mut inline) = (text.as_ref(), [0; INLINE_BYTES]);
        let Some(start) = inline.get_mut(..text.len()) else { return Cell::Text(Text::Shared(text.into())) };
        start.copy_from_slice(text);
        Cell::Text(Text::Inline(text.len() as u8, inline))
    }

    #[inline]
    pub(crate) fn text(&self) -> Option<&[u8]> {
        if let Cell::Text(text) = self { Some(text) } else { None }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Cell::Null)
    }

    /// Also of a text that is a number.
    pub(crate) fn number(&self) -> Option<f64> {
        match self {
            Cell::Number(number) => Some(*number),
            Cell::Text(text) => parse_number(text),
            _ => None,
        }
    }

    pub(crate) fn items(&self) -> &[Cell] {
        if let Cell::List(items) = self { items } else { &[] }
    }

    /// A list stands for its items, and any other value for itself.
    #[inline]
    pub(crate) fn flattened(&self) -> &[Cell] {
        if let Cell::List(items) = self { items } else { std::slice::from_ref(self) }
    }

    /// As if it shared nothing, as in a reply.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Cell>()
            + match self {
                Cell::Text(text) => text.len(),
                Cell::List(items) => memory_bytes(items),
                _ => 0,
            }
    }

    #[inline]
    pub(crate) fn hash(&self, seed: u64) -> u64 {
        match self {
            Cell::Number(number) => mix64(seed ^ (number + 0.0).to_bits()),
            Cell::Text(text) => hash64(seed, text),
            _ => self.items().iter().fold(mix64(!seed), |seed, item| item.hash(seed)),
        }
    }

    /// Missing values come last in either direction.
    pub(crate) fn order(&self, other: &Cell, is_descending: bool) -> Ordering {
        if is_descending && !self.is_null() && !other.is_null() { other.cmp(self) } else { self.cmp(other) }
    }

    pub(crate) fn reply(&self, reply: &mut Reply<'_>) {
        match self {
            Cell::Number(number) => reply.bulk(format_number(*number).as_bytes()),
            Cell::Text(text) => reply.bulk(text),
            Cell::List(items) => {
                reply.array(items.len());
                items.iter().for_each(|item| item.reply(reply));
            }
            Cell::Null => reply.null(),
        }
    }

    /// Its type between nodes, which also orders the types.
    pub(crate) fn code(&self) -> u8 {
        match self {
            Cell::Number(_) => 0,
            Cell::Text(_) => 1,
            Cell::List(_) => 2,
            Cell::Null => 3,
        }
    }
}

impl Ord for Cell {
    fn cmp(&self, other: &Cell) -> Ordering {
        match (self, other) {
            // Adding zero makes a negative zero positive.
            (Cell::Number(a), Cell::Number(b)) => (a + 0.0).total_cmp(&(b + 0.0)),
            (Cell::Text(a), Cell::Text(b)) => a[..].cmp(b),
            (Cell::List(a), Cell::List(b)) => a.cmp(b),
            _ => self.code().cmp(&other.code()),
        }
    }
}

impl PartialOrd for Cell {
    fn partial_cmp(&self, other: &Cell) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cell {
    fn eq(&self, other: &Cell) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Cell {}

pub(crate) fn memory_bytes(cells: &[Cell]) -> usize {
    cells.iter().map(Cell::memory_bytes).sum()
}

/// Refuses a result that is too large to hold.
pub(crate) fn check_size(rows: usize, bytes: usize, bytes_max: usize) -> crate::Result<()> {
    if rows > ROWS_MAX || bytes > bytes_max {
        return Err(format!(
            "a node may find {ROWS_MAX} rows and {bytes_max} bytes for one result: narrow the query, or its LIMIT or fields"
        ));
    }
    Ok(())
}

pub(crate) fn parse_number(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok().filter(|number: &f64| !number.is_nan())
}

/// Integers in full, and others with twelve digits, as Redis has them.
pub(crate) fn format_number(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string();
    }
    let rounded =
        if number.fract() == 0.0 { number } else { format!("{number:.11e}").parse().unwrap_or(number) };
    rounded.to_string().to_ascii_lowercase()
}
