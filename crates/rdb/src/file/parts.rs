//! Large values of a backup are read in parts, so that no size is too large for memory or for RESTORE.

use super::super::collections::{HASH, LIST, SET, ZSET_2};
use super::super::extent::{Passing, pass_string};
use super::super::{Reader, Source, TYPE_STRING};
use super::{RdbError, RdbReader, Record};
use effect::Attributes;
use std::io::BufRead;

/// A part ends with the element that reaches this size.
const PART_BYTES: usize = 512 * 1024;

/// Some elements of a collection, or bytes of a string.
#[derive(PartialEq, Eq, Debug)]
pub struct Part<'a> {
    /// Number of the key's database.
    pub db: usize,
    /// Its name.
    pub key: &'a [u8],
    /// When it expires, in milliseconds since 1970.
    pub expire_at: Option<u64>,
    /// Whether the value begins with this part.
    pub is_first: bool,
    /// Whether it ends with this part.
    pub is_last: bool,
    /// Its number of elements, or of bytes of a string.
    pub length: usize,
    code: u8,
    encoded: &'a [u8],
}

/// A value of which `left` elements or bytes are unread.
#[derive(Clone, Copy)]
pub(super) struct Unfinished {
    pub(super) code: u8,
    pub(super) expire_at: Option<u64>,
    pub(super) left: usize,
}

/// Whether values of this type can be read in parts.
pub(super) fn has_parts(code: u8) -> bool {
    matches!(code, TYPE_STRING | LIST | SET | HASH | ZSET_2)
}

/// The options of SET and RESTORE that give a key these attributes.
pub fn options_for(attributes: Attributes<'_>) -> Vec<Vec<u8>> {
    let Attributes { tags, content_type, stale_ms, .. } = attributes;
    let mut words = vec![b"TAGS".to_vec(), tags.len().to_string().into_bytes()];
    words.extend(tags.iter().map(<[u8]>::to_vec));
    if !content_type.is_empty() {
        words.extend([b"CONTENTTYPE".to_vec(), content_type.to_vec()]);
    }
    if stale_ms > 0 {
        words.extend([b"STALE".to_vec(), (stale_ms / 1_000).to_string().into_bytes()]);
    }
    words
}

impl Part<'_> {
    /// Whether it is a part of a string, and not of a collection.
    pub fn is_string(&self) -> bool {
        self.code == TYPE_STRING
    }

    /// The command that returns the sum of the lengths of all parts.
    pub fn length_command(&self) -> [&[u8]; 2] {
        let name = match self.code {
            LIST => "LLEN",
            SET => "SCARD",
            HASH => "HLEN",
            ZSET_2 => "ZCARD",
            _ => "STRLEN",
        };
        [name.as_bytes(), self.key]
    }

    /// The commands for the first part of a key that has attributes.
    pub fn commands_with(&self, attributes: Attributes<'_>) -> Option<Vec<Vec<Vec<u8>>>> {
        let key = self.key.to_vec();
        if self.code == TYPE_STRING {
            return Some(vec![
                [vec![b"SET".to_vec(), key, self.encoded.to_vec()], options_for(attributes)].concat(),
            ]);
        }
        let tags = attributes.tags.iter().map(<[u8]>::to_vec);
        Some(vec![self.command()?, [b"TAG.ADD".to_vec(), key].into_iter().chain(tags).collect()])
    }

    /// The command that adds this part to those before it; `None` if the part is damaged.
    pub fn command(&self) -> Option<Vec<Vec<u8>>> {
        let name = match self.code {
            LIST => "RPUSH",
            SET => "SADD",
            HASH => "HSET",
            ZSET_2 => "ZADD",
            _ => return Some(vec![b"APPEND".to_vec(), self.key.to_vec(), self.encoded.to_vec()]),
        };
        let mut words = vec![name.into(), self.key.to_vec()];
        let mut reader = Reader(self.encoded);
        while !reader.0.is_empty() {
            let element = reader.string()?;
            if self.code == ZSET_2 {
                words.push(format!("{:e}", f64::from_le_bytes(reader.array()?)).into_bytes());
            }
            words.push(element);
        }
        Some(words)
    }
}

impl<R: BufRead> RdbReader<R> {
    /// The next part of a value. If the value began at `begun` in this record and ends in it, the whole key.
    pub(super) fn part(&mut self, value: Unfinished, begun: Option<usize>) -> Result<Record<'_>, RdbError> {
        let Unfinished { code, expire_at, .. } = value;
        let start = self.input.record.len();
        let Some(left) = self.pass_part(value) else { return Err(self.damaged_value()) };
        self.unfinished = (left > 0).then_some(Unfinished { left, ..value });
        let db = self.db;
        let key = self.key.as_slice();
        let from = |start: usize| self.input.record.get(start..).unwrap_or_default();
        Ok(match begun {
            _ if !self.input.is_kept => {
                Record::Unreadable { db, key, expire_at, why: "an element is too large".to_owned() }
            }
            Some(begun) if left == 0 => Record::Key { db, key, expire_at, code, value: from(begun) },
            _ => {
                let is_first = begun.is_some();
                let is_last = left == 0;
                let length = value.left - left;
                Record::Part(Part {
                    db,
                    key,
                    expire_at,
                    is_first,
                    is_last,
                    length,
                    code,
                    encoded: from(start),
                })
            }
        })
    }

    /// Reads a part and returns what is left.
    fn pass_part(&mut self, Unfinished { code, mut left, .. }: Unfinished) -> Option<usize> {
        if code == TYPE_STRING {
            return self.input.pass(left.min(PART_BYTES)).map(|()| left.saturating_sub(PART_BYTES));
        }
        let end = self.input.offset + PART_BYTES as u64;
        while left > 0 && self.input.offset < end {
            pass_string(&mut self.input)?;
            match code {
                HASH => pass_string(&mut self.input)?,
                ZSET_2 => self.input.pass(size_of::<f64>())?,
                _ => {}
            }
            left -= 1;
        }
        Some(left)
    }
}
