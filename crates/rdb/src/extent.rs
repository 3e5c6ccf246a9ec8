//! Finds the end of a value: skips one of any type without building it.

use super::{Head, Reader, Source, TYPE_FILTER};

/// Type byte of a value of a module.
pub(super) const MODULE: u8 = 7;
/// Type byte of an array of Redis 8.8.
pub(super) const ARRAY: u8 = 28;
/// Stands before the type byte of a key to which modules of Redis 8 have attached metadata.
pub(super) const KEY_METADATA: u8 = 243;

/// Special lengths of a score's text that stand for NaN and the infinities.
const SCORE_WITHOUT_TEXT: u8 = 253;

/// What the elements of a collection consist of.
#[derive(Clone, Copy)]
enum Piece {
    String,
    Length,
    Bytes(usize),
    /// A length of one byte and a text, or one of three lengths alone.
    Score,
}

/// A source whose bytes can be skipped.
pub(super) trait Passing: Source {
    /// Skips `length` bytes, if they are there.
    fn pass(&mut self, length: usize) -> Option<()>;
}

impl Passing for Reader<'_> {
    fn pass(&mut self, length: usize) -> Option<()> {
        self.take(length).map(drop)
    }
}

/// Whether this type byte belongs to a value that can be skipped.
pub(super) fn is_value(code: u8) -> bool {
    matches!(code, 0..=5 | MODULE | 9..=22 | 24..=ARRAY | TYPE_FILTER)
}

/// Skips the value that follows a type byte; `None` if it is truncated or damaged.
pub(super) fn pass_value(code: u8, source: &mut impl Passing) -> Option<()> {
    match code {
        0 | 9..=13 | 16 | 17 | 20 | TYPE_FILTER => pass_string(source),
        1 | 2 | 14 => pass_elements(&[Piece::String], source),
        3 => pass_elements(&[Piece::String, Piece::Score], source),
        4 => pass_elements(&[Piece::String, Piece::String], source),
        5 => pass_elements(&[Piece::String, Piece::Bytes(8)], source),
        MODULE => {
            source.length()?;
            pass_module_value(source)
        }
        15 | 19 | 21 | 26 | 27 => pass_stream(code, source),
        ARRAY => pass_array(source),
        18 => pass_elements(&[Piece::Length, Piece::String], source),
        22 => pass_elements(&[Piece::String, Piece::String, Piece::Bytes(8)], source),
        24 => {
            source.pass(8)?;
            pass_elements(&[Piece::Length, Piece::String, Piece::String], source)
        }
        25 => {
            source.pass(8)?;
            pass_string(source)
        }
        _ => None,
    }
}

pub(super) fn pass_string(source: &mut impl Passing) -> Option<()> {
    match source.head()? {
        Head::Length(length) => source.pass(length),
        Head::Encoded(0) => source.pass(1),
        Head::Encoded(1) => source.pass(2),
        Head::Encoded(2) => source.pass(4),
        Head::Encoded(3) => {
            let compressed = source.length()?;
            source.length()?;
            source.pass(compressed)
        }
        Head::Encoded(_) => None,
    }
}

/// Skips a count and that many elements, each made of `pieces`.
fn pass_elements(pieces: &[Piece], source: &mut impl Passing) -> Option<()> {
    for _ in 0..source.length()? {
        for piece in pieces {
            match piece {
                Piece::String => pass_string(source)?,
                Piece::Length => source.length().map(drop)?,
                Piece::Bytes(length) => source.pass(*length)?,
                Piece::Score => match source.byte()? {
                    SCORE_WITHOUT_TEXT.. => {}
                    length => source.pass(usize::from(length))?,
                },
            }
        }
    }
    Some(())
}

/// `count | 0, or 1 and the insert position | (index, tag, value) ...`
fn pass_array(source: &mut impl Passing) -> Option<()> {
    let count = source.length()?;
    match source.length()? {
        0 => {}
        1 => source.length().map(drop)?,
        _ => return None,
    }
    for _ in 0..count {
        source.length()?;
        match source.length()? {
            0 | 3 => pass_string(source)?,
            // An integer or a double.
            1 | 2 => source.pass(8)?,
            _ => return None,
        }
    }
    Some(())
}

/// Skips what follows [`KEY_METADATA`]: `count | (class: 4 bytes, a module's data) ...`
pub(super) fn pass_key_metadata(source: &mut impl Passing) -> Option<()> {
    (0..source.length()?).try_for_each(|_| source.pass(4).and_then(|()| pass_module_value(source)))
}

/// The type byte of a payload, after any metadata.
pub(super) fn type_byte(source: &mut impl Passing) -> Option<u8> {
    match source.byte()? {
        KEY_METADATA => pass_key_metadata(source).and_then(|()| source.byte()),
        code => Some(code),
    }
}

/// See [`super::streams`] for what a stream consists of.
fn pass_stream(code: u8, source: &mut impl Passing) -> Option<()> {
    pass_elements(&[Piece::String, Piece::String], source)?;
    // Length and last id; then first id, greatest deleted id and entries added.
    for _ in 0..if code == 15 { 3 } else { 8 } {
        source.length()?;
    }
    for _ in 0..source.length()? {
        pass_string(source)?;
        for _ in 0..if code == 15 { 2 } else { 3 } {
            source.length()?;
        }
        pass_elements(&[Piece::Bytes(16 + 8), Piece::Length], source)?;
        for _ in 0..source.length()? {
            pass_string(source)?;
            source.pass(if code >= 21 { 16 } else { 8 })?;
            pass_elements(&[Piece::Bytes(16)], source)?;
        }
        if code == 27 {
            pass_elements(&[Piece::Bytes(16)], source)?;
        }
    }
    if code >= 26 { pass_producers(source) } else { Some(()) }
}

/// Skips a stream's deduplication state for its producers' messages.
fn pass_producers(source: &mut impl Passing) -> Option<()> {
    for _ in 0..2 {
        source.length()?;
    }
    for _ in 0..source.length()? {
        pass_string(source)?;
        pass_elements(&[Piece::String, Piece::Length, Piece::Length], source)?;
    }
    for _ in 0..2 {
        source.length()?;
    }
    Some(())
}

/// Skips a module's data: tagged items up to an end mark.
pub(super) fn pass_module_value(source: &mut impl Passing) -> Option<()> {
    loop {
        match source.length()? {
            0 => return Some(()),
            1 | 2 => source.length().map(drop)?,
            3 => source.pass(4)?,
            4 => source.pass(8)?,
            5 => pass_string(source)?,
            _ => return None,
        }
    }
}
