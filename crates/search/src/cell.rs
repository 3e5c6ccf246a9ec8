//! The values in rows of results, and their form between nodes (`docs/formats/links.md`).

use protocol::Reply;
use std::cmp::Ordering;

/// Most rows from one primary, with those before the offset of a `LIMIT`.
pub(crate) const ROWS_MAX: usize = 100_000;
/// Lists nest no deeper in any result.
const DEPTH_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) enum Cell {
    Number(f64),
    Text(Vec<u8>),
    List(Vec<Cell>),
    #[default]
    Null,
}

pub(crate) type Row = Vec<Cell>;

impl Cell {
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

    pub(crate) fn memory_bytes(&self) -> usize {
        let text_bytes = if let Cell::Text(text) = self { text.len() } else { 0 };
        size_of::<Cell>() + text_bytes + self.items().iter().map(Cell::memory_bytes).sum::<usize>()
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

    fn code(&self) -> u8 {
        match self {
            Cell::Number(_) => 0,
            Cell::Text(_) => 1,
            Cell::List(_) => 2,
            Cell::Null => 3,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let (word, text) = match self {
            Cell::Number(number) => (number.to_bits(), &[][..]),
            Cell::Text(text) => (text.len() as u64, &text[..]),
            _ => (self.items().len() as u64, &[][..]),
        };
        out.push(self.code());
        out.extend_from_slice(&word.to_le_bytes());
        out.extend_from_slice(text);
        self.items().iter().for_each(|item| item.encode(out));
    }

    fn decode(input: &mut &[u8], depth: usize) -> Option<Cell> {
        let code = *input.split_off_first()?;
        let word = u64::from_le_bytes(input.split_off(..size_of::<u64>())?.try_into().ok()?);
        Some(match code {
            0 => Cell::Number(f64::from_bits(word)),
            1 => Cell::Text(input.split_off(..usize::try_from(word).ok()?)?.to_vec()),
            2 if depth < DEPTH_MAX => {
                Cell::List((0..word).map(|_| Cell::decode(input, depth + 1)).collect::<Option<_>>()?)
            }
            3 => Cell::Null,
            _ => return None,
        })
    }
}

impl Ord for Cell {
    fn cmp(&self, other: &Cell) -> Ordering {
        match (self, other) {
            // Adding zero makes a negative zero positive.
            (Cell::Number(a), Cell::Number(b)) => (a + 0.0).total_cmp(&(b + 0.0)),
            (Cell::Text(a), Cell::Text(b)) => a.cmp(b),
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
    let rounded =
        if number.fract() == 0.0 { number + 0.0 } else { format!("{number:.11e}").parse().unwrap_or(number) };
    rounded.to_string().to_ascii_lowercase()
}

/// What one primary has found.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Partial {
    /// Counts that add up over primaries.
    pub(crate) sums: Vec<f64>,
    pub(crate) rows: Vec<Row>,
}

impl Partial {
    /// Its form between nodes.
    pub fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        let sums = self.sums.into_iter().map(Cell::Number).collect();
        std::iter::once(sums).chain(self.rows).for_each(|row| Cell::List(row).encode(&mut out));
        out
    }

    /// Adds an encoded one; `None` if it is malformed.
    pub fn add(&mut self, mut encoded: &[u8]) -> Option<()> {
        let sums = Cell::decode(&mut encoded, 0)?;
        self.sums.resize(self.sums.len().max(sums.items().len()), 0.0);
        for (sum, more) in self.sums.iter_mut().zip(sums.items()) {
            *sum += more.number()?;
        }
        while !encoded.is_empty() {
            let Cell::List(row) = Cell::decode(&mut encoded, 0)? else { return None };
            self.rows.push(row);
        }
        Some(())
    }

    pub(crate) fn sum(&self, at: usize) -> f64 {
        self.sums.get(at).copied().unwrap_or(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_results_keep_their_form_and_add_up() {
        let one = Partial { sums: vec![2.0], rows: vec![vec![Cell::Text(b"k".into()), Cell::Null]] };
        let encoded = b"\x02\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x40\x02\x02\0\0\0\0\0\0\0\x01\x01\0\0\0\0\0\0\0k\x03\0\0\0\0\0\0\0\0";
        assert_eq!(one.clone().encode(), encoded);
        let mut both = one.clone();
        assert_eq!((both.add(encoded), both.sum(0), &both.rows[1]), (Some(()), 4.0, &one.rows[0]));
        assert_eq!(both.add(&encoded[..30]), None);
    }
}
