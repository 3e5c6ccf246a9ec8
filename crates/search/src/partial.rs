//! What one primary has found, and its form between nodes (`docs/internals/formats/links.md`).

use crate::cell::{Cell, Row};
use crate::pace::Pace;

/// The buffer of a result begins with this size, which saves a small one its reallocations.
pub const SMALL_RESULT_BYTES: usize = 512;
/// Lists nest no deeper in any result.
const DEPTH_MAX: usize = 8;
const NUMBER: u8 = 0;
const TEXT: u8 = 1;
const LIST: u8 = 2;
const NULL: u8 = 3;
const TOO_LARGE: &str = "bytes to reserve for the result: ";
/// About the nanoseconds to encode or decode a cell, beside its text.
const CELL_COST: usize = 30;

/// What one primary has found, or the sum of several.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Partial {
    /// Counts that add up over primaries.
    pub(crate) sums: Vec<f64>,
    pub(crate) rows: Vec<Row>,
}

impl Partial {
    /// Its form between nodes.
    pub async fn encode(self, pace: &mut Pace) -> Vec<u8> {
        let (mut out, sums) =
            (Vec::with_capacity(SMALL_RESULT_BYTES), self.sums.into_iter().map(Cell::Number).collect());
        for row in std::iter::once(sums).chain(self.rows) {
            write_head(&mut out, LIST, row.len() as u64);
            let mut open = vec![row.iter()];
            while let Some(cells) = open.last_mut() {
                let Some(cell) = cells.next() else {
                    open.pop();
                    continue;
                };
                let text = cell.text().unwrap_or_default();
                let len = (text.len() + cell.items().len()) as u64;
                write_head(
                    &mut out,
                    cell.code(),
                    if let Cell::Number(it) = cell { it.to_bits() } else { len },
                );
                out.extend_from_slice(text);
                open.extend((!cell.items().is_empty()).then(|| cell.items().iter()));
                pace.spend(CELL_COST + text.len() / 4).await;
            }
        }
        out
    }

    /// Adds an encoded one; `None` if it is malformed.
    pub async fn add(&mut self, mut encoded: &[u8], pace: &mut Pace) -> Option<()> {
        let sums = read_row(&mut encoded, pace).await?;
        self.sums.resize(self.sums.len().max(sums.len()), 0.0);
        for (sum, more) in self.sums.iter_mut().zip(sums) {
            *sum += more.number()?;
        }
        while !encoded.is_empty() {
            self.rows.push(read_row(&mut encoded, pace).await?);
        }
        Some(())
    }

    pub(crate) fn sum(&self, at: usize) -> f64 {
        self.sums.get(at).copied().unwrap_or(0.0)
    }
}

/// The error that takes the place of a result of about this size, for which the client's node has no room yet.
pub fn too_large(result_bytes: usize) -> String {
    format!("{TOO_LARGE}{result_bytes}")
}

/// The size that an error names, if it is that one.
pub fn announced_bytes(error: &[u8]) -> Option<u64> {
    str::from_utf8(error.strip_prefix(TOO_LARGE.as_bytes())?).ok()?.trim_end().parse().ok()
}

fn write_head(out: &mut Vec<u8>, code: u8, word: u64) {
    out.push(code);
    out.extend_from_slice(&word.to_le_bytes());
}

fn read_head(input: &mut &[u8]) -> Option<(u8, u64)> {
    let code = *input.split_off_first()?;
    Some((code, u64::from_le_bytes(input.split_off(..size_of::<u64>())?.try_into().ok()?)))
}

pub(crate) async fn read_row(input: &mut &[u8], pace: &mut Pace) -> Option<Row> {
    let (LIST, mut len) = read_head(input)? else { return None };
    // The lists around the present one, each with its length.
    let (mut cells, mut outer) = (Vec::new(), Vec::new());
    loop {
        let cell = if cells.len() as u64 == len {
            let Some(around) = outer.pop() else { return Some(cells) };
            let list = Cell::List(cells.into());
            (cells, len) = around;
            list
        } else {
            match read_head(input)? {
                (NUMBER, bits) => Cell::Number(f64::from_bits(bits)),
                (TEXT, len) => Cell::of_text(input.split_off(..usize::try_from(len).ok()?)?),
                (LIST, inner) if outer.len() < DEPTH_MAX => {
                    outer.push((std::mem::take(&mut cells), std::mem::replace(&mut len, inner)));
                    continue;
                }
                (NULL, _) => Cell::Null,
                _ => return None,
            }
        };
        pace.spend(CELL_COST + cell.text().map_or(0, |it| it.len() / 4)).await;
        cells.push(cell);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pace::finish;

    fn added(mut sum: Partial, encoded: &[u8]) -> Option<Partial> {
        finish(sum.add(encoded, &mut Pace::default())).0.map(|()| sum)
    }

    #[test]
    fn partial_results_keep_their_form_and_add_up() {
        let one = Partial { sums: vec![2.0], rows: vec![vec![Cell::of_text("k"), Cell::Null]] };
        let encoded = b"\x02\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x40\x02\x02\0\0\0\0\0\0\0\x01\x01\0\0\0\0\0\0\0k\x03\0\0\0\0\0\0\0\0";
        assert_eq!(finish(one.clone().encode(&mut Pace::default())).0, encoded);
        let both = added(one.clone(), encoded).unwrap();
        assert_eq!((both.sum(0), &both.rows[1]), (4.0, &one.rows[0]));
        assert_eq!(added(both, &encoded[..30]), None);
    }

    #[test]
    fn a_long_list_keeps_its_nesting_and_takes_many_slices() {
        let inner = Cell::List([Cell::List([].into()), Cell::Number(1.0)].into());
        let one =
            Partial { sums: vec![], rows: vec![vec![Cell::List(vec![inner; 50_000].into()), Cell::Null]] };
        let (encoded, slices) = finish(one.clone().encode(&mut Pace::default()));
        assert!(added(Partial::default(), &encoded) == Some(one) && slices > 5, "{slices}");
    }
}
