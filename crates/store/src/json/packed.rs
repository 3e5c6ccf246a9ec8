//! The packed form of a JSON value, in memory and in effects. Format: `docs/internals/formats/effects.md`.
//!
//! A value is a head, which is a type and a number, and for some types a body of that many bytes. So any
//! value is skipped in constant time. The body of an array or object is a *run* of entries: values, in an
//! object each after its name.

use super::Json;
use super::node::Edit;
use crate::varint::{push_varint, split_varint, varint_len};
use std::ops::Range;

/// Null, false and true have the numbers 0, 1 and 2.
pub(super) const CONSTANT: u8 = 0;
pub(super) const POSITIVE: u8 = 1;
/// The number is -1 minus the integer.
pub(super) const NEGATIVE: u8 = 2;
/// A float with few digits: `digits << 4 | sign << 3 | decimal places`.
pub(super) const DECIMAL: u8 = 3;
/// This and the following types have a body.
pub(super) const DOUBLE: u8 = 4;
pub(super) const STRING: u8 = 5;
pub(super) const ARRAY: u8 = 6;
pub(super) const OBJECT: u8 = 7;

/// From this number on, the rest of it follows the first byte as a varint.
const LONG: usize = 31;
const POWERS_OF_TEN: [f64; 8] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7];
/// With more digits a decimal is no shorter than a double.
const DIGITS_END: f64 = (1u64 << 45) as f64;

/// One value, not yet interpreted.
#[derive(Clone, Copy, Default)]
pub(super) struct Item<'a> {
    pub(super) code: u8,
    pub(super) number: usize,
    pub(super) body: &'a [u8],
}

/// The first value of these bytes, and what follows.
#[inline]
pub(super) fn split(bytes: &[u8]) -> Option<(Item<'_>, &[u8])> {
    let (first, mut rest) = bytes.split_first()?;
    let code = first >> 5;
    let mut number = usize::from(*first) & LONG;
    if number == LONG {
        (number, rest) = split_varint(rest)?;
        number = number.checked_add(LONG)?;
    }
    let (body, rest) = rest.split_at_checked(if code >= DOUBLE { number } else { 0 })?;
    Some((Item { code, number, body }, rest))
}

pub(super) fn push_head(out: &mut Vec<u8>, code: u8, number: usize) {
    out.push(code << 5 | number.min(LONG) as u8);
    if number >= LONG {
        push_varint(out, number - LONG);
    }
}

pub(super) fn head_len(number: usize) -> usize {
    1 + number.checked_sub(LONG).map_or(0, varint_len)
}

/// A value whose body is these pieces.
pub(super) fn joined(code: u8, pieces: &[&[u8]]) -> Vec<u8> {
    let len = pieces.iter().map(|piece| piece.len()).sum();
    let mut out = Vec::with_capacity(head_len(len) + len);
    push_head(&mut out, code, len);
    pieces.iter().for_each(|piece| out.extend_from_slice(piece));
    out
}

/// The number of the [`DECIMAL`] that is exactly `float`, if there is one.
pub(super) fn to_decimal(float: f64) -> Option<usize> {
    POWERS_OF_TEN.iter().enumerate().find_map(|(places, power)| {
        let digits = (float.abs() * power).round();
        (digits < DIGITS_END && digits / power == float.abs())
            .then(|| (digits as usize) << 4 | usize::from(float.is_sign_negative()) << 3 | places)
    })
}

pub(super) fn from_decimal(number: usize) -> f64 {
    let magnitude = (number >> 4) as f64 / POWERS_OF_TEN[number & 7];
    if number & 8 == 0 { magnitude } else { -magnitude }
}

/// Whether these bytes are one value of at most `levels` levels.
pub(super) fn is_valid(bytes: &[u8], levels: usize) -> bool {
    after_valid(bytes, levels).is_some_and(<[u8]>::is_empty)
}

fn after_valid(bytes: &[u8], levels: usize) -> Option<&[u8]> {
    let (Item { code, number, mut body }, rest) = split(bytes)?;
    let is_valid = match code {
        CONSTANT => number <= 2,
        NEGATIVE => i64::try_from(number).is_ok(),
        DOUBLE => f64::from_le_bytes(body.try_into().ok()?).is_finite(),
        ARRAY | OBJECT => {
            let levels = levels.checked_sub(1)?;
            while !body.is_empty() {
                if code == OBJECT {
                    body = split(body).filter(|(name, _)| name.code == STRING)?.1;
                }
                body = after_valid(body, levels)?;
            }
            true
        }
        _ => true,
    };
    is_valid.then_some(rest)
}

/// The entries of a run that are still to be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run<'a> {
    /// [`ARRAY`] or [`OBJECT`].
    pub(super) code: u8,
    pub(super) bytes: &'a [u8],
}

/// An element, or a member with its name.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    /// Empty in an array.
    pub(super) name: &'a [u8],
    /// The packed value.
    pub(super) value: &'a [u8],
    /// All of the entry.
    pub(super) bytes: &'a [u8],
}

impl<'a> Entry<'a> {
    /// What precedes the value.
    pub(super) fn packed_name(&self) -> &'a [u8] {
        &self.bytes[..self.bytes.len() - self.value.len()]
    }

    pub(super) fn read(self) -> (&'a [u8], Json<'a>) {
        (self.name, Json::of(self.value))
    }
}

impl<'a> Iterator for Run<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        let all = self.bytes;
        let (name, value) = if self.code == OBJECT { split(all)? } else { (Item::default(), all) };
        self.bytes = split(value)?.1;
        let left = self.bytes.len();
        Some(Entry { name: name.body, value: &value[..value.len() - left], bytes: &all[..all.len() - left] })
    }
}

impl<'a> Run<'a> {
    /// The bytes that the entries at these positions take, if there are that many.
    pub(super) fn span(mut self, positions: Range<usize>) -> Option<Range<usize>> {
        let len = self.bytes.len();
        let mut offset_after = |count: usize| {
            (0..count).try_for_each(|_| self.next().map(drop))?;
            Some(len - self.bytes.len())
        };
        Some(offset_after(positions.start)?..offset_after(positions.len())?)
    }

    /// Position and value of the member with this name.
    pub(super) fn member(self, name: &[u8]) -> Option<(usize, Json<'a>)> {
        let (position, entry) = self.enumerate().find(|(_, entry)| entry.name == name)?;
        Some((position, Json::of(entry.value)))
    }

    /// Edits a copy of the entry at `position`; returns the bytes that the entry takes now, and the copy.
    pub(super) fn edited(
        mut self,
        position: usize,
        path: &[[u8; 4]],
        edit: &Edit<'_>,
    ) -> Option<(Range<usize>, Vec<u8>)> {
        let len = self.bytes.len();
        let entry = self.nth(position)?;
        let end = len - self.bytes.len();
        Some((
            end - entry.bytes.len()..end,
            [entry.packed_name(), &spliced(entry.value, path, edit)?].concat(),
        ))
    }
}

/// A copy of a value with an edit at `path`; `None` if the edit does not fit.
pub(super) fn spliced(value: &[u8], path: &[[u8; 4]], edit: &Edit<'_>) -> Option<Vec<u8>> {
    let (Item { code, body, .. }, _) = split(value)?;
    let run = Run { code, bytes: body };
    let replaced = |span: Range<usize>, new: &[u8]| {
        Some(joined(code, &[body.get(..span.start)?, new, body.get(span.end..)?]))
    };
    match (path, code) {
        ([], _) if code != edit.code => None,
        ([], STRING) => replaced(edit.range.clone(), edit.body),
        ([], ARRAY | OBJECT) => replaced(run.span(edit.range.clone())?, edit.body),
        ([step, path @ ..], ARRAY | OBJECT) => {
            let (span, entry) = run.edited(u32::from_le_bytes(*step) as usize, path, edit)?;
            replaced(span, &entry)
        }
        _ => None,
    }
}
