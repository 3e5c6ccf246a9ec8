//! `cmsgpack.unpack` and its siblings.
//!
//! Open arrays and maps are kept on a stack of our own, so that nesting takes no more of the thread's stack
//! than a flat text; what a header announces is never allocated before it has come.

use crate::bridge::native::{Call, Fault, Seen};
use crate::limits::{RESULTS_MAX, UNPACK_DEPTH_MAX};

type Outcome<T> = Result<T, Fault>;

pub(super) fn unpack(call: &mut Call<'_>) -> Outcome<()> {
    unpack_some(call, 0, 0)
}

pub(super) fn unpack_one(call: &mut Call<'_>) -> Outcome<()> {
    let offset = call.integer(2, Some(0))?;
    unpack_some(call, 1, offset)
}

pub(super) fn unpack_limit(call: &mut Call<'_>) -> Outcome<()> {
    let limit = call.integer(2, None)?;
    let offset = call.integer(3, Some(0))?;
    unpack_some(call, limit, offset)
}

/// Unpacks up to `limit` values from `offset` on, preceded by the offset of the rest. If both are zero,
/// unpacks everything and returns no offset.
fn unpack_some(call: &mut Call<'_>, limit: i64, offset: i64) -> Outcome<()> {
    let text = call.text(1)?;
    let length = text.len();
    if offset < 0 || limit < 0 {
        // The second number is the length, whatever the text says.
        return Err(Fault::text(format!(
            "Invalid request to unpack with offset of {} and limit of {}.",
            offset as i32, length as i32
        )));
    }
    let start = usize::try_from(offset).unwrap_or(usize::MAX);
    let Some(rest) = text.get(start..) else {
        return Err(Fault::text(format!(
            "Start offset {} greater than input length {}.",
            offset as i32, length as i32
        )));
    };
    let takes_all = limit == 0 && offset == 0;
    let mut unpacker = Unpacker { call, length, rest };
    while !unpacker.rest.is_empty() && (takes_all || (unpacker.call.given() as i64) < limit) {
        if unpacker.call.given() >= RESULTS_MAX {
            return Err(too_many());
        }
        unpacker.value()?;
    }
    if !takes_all {
        let rest = unpacker.rest;
        call.give_first(if rest.is_empty() { -1.0 } else { (length - rest.len()) as f64 });
    }
    Ok(())
}

fn too_many() -> Fault {
    Fault::text("stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)")
}

fn missing() -> Fault {
    Fault::text("Missing bytes in input.")
}

/// A table whose last element has not come yet.
struct Open {
    /// Elements to come: values of an array, pairs of a map.
    missing: usize,
    filled: u32,
    is_map: bool,
    has_key: bool,
    /// The error if the key is not a valid table key.
    refused: Option<&'static str>,
}

/// What a head announces.
enum Head<'a> {
    Value(Seen<'a>),
    Open { length: usize, is_map: bool },
}

struct Unpacker<'u, 'a> {
    call: &'u mut Call<'a>,
    /// Of the whole text.
    length: usize,
    rest: &'a [u8],
}

impl<'a> Unpacker<'_, 'a> {
    fn value(&mut self) -> Outcome<()> {
        let mut open: Vec<Open> = Vec::new();
        loop {
            self.call.check_memory()?;
            let value = match self.head()? {
                Head::Value(value) => value,
                Head::Open { length: 0, .. } => Seen::Table,
                Head::Open { length, is_map } => {
                    if open.len() >= UNPACK_DEPTH_MAX {
                        return Err(too_many());
                    }
                    self.call.give(Seen::Table);
                    open.push(Open { missing: length, filled: 0, is_map, has_key: false, refused: None });
                    continue;
                }
            };
            match value {
                // These are the bytes that were just read.
                Seen::Text(text) => {
                    self.call.give_part(self.length - self.rest.len() - text.len(), text.len());
                }
                value => self.call.give(value),
            }
            // A complete value may complete the tables around it, and a table is always a valid key.
            let mut refused = refused_key(value);
            loop {
                let Some(last) = open.last_mut() else { return Ok(()) };
                if !last.add(self.call, refused.take())? {
                    break;
                }
                open.pop();
            }
        }
    }

    fn head(&mut self) -> Outcome<Head<'a>> {
        let [tag] = self.take::<1>()?;
        Ok(Head::Value(match tag {
            0x00..=0x7f => Seen::Number(f64::from(tag)),
            0xe0..=0xff => Seen::Number(f64::from(tag as i8)),
            0x80..=0x8f => return Ok(Head::Open { length: usize::from(tag & 0xf), is_map: true }),
            0x90..=0x9f => return Ok(Head::Open { length: usize::from(tag & 0xf), is_map: false }),
            0xa0..=0xbf => self.string(usize::from(tag & 0x1f))?,
            0xc0 => Seen::Nil,
            0xc2 => Seen::Boolean(false),
            0xc3 => Seen::Boolean(true),
            0xca => Seen::Number(f64::from(f32::from_be_bytes(self.take()?))),
            0xcb => Seen::Number(f64::from_be_bytes(self.take()?)),
            0xcc => Seen::Number(f64::from(u8::from_be_bytes(self.take()?))),
            0xcd => Seen::Number(f64::from(u16::from_be_bytes(self.take()?))),
            0xce => Seen::Number(f64::from(u32::from_be_bytes(self.take()?))),
            // Unsigned numbers of 64 bits pass through a signed one, as in Redis.
            0xcf | 0xd3 => Seen::Number(i64::from_be_bytes(self.take()?) as f64),
            0xd0 => Seen::Number(f64::from(i8::from_be_bytes(self.take()?))),
            0xd1 => Seen::Number(f64::from(i16::from_be_bytes(self.take()?))),
            0xd2 => Seen::Number(f64::from(i32::from_be_bytes(self.take()?))),
            0xd9 => {
                let length = u8::from_be_bytes(self.take()?);
                self.string(usize::from(length))?
            }
            0xda => {
                let length = u16::from_be_bytes(self.take()?);
                self.string(usize::from(length))?
            }
            0xdb => {
                let length = u32::from_be_bytes(self.take()?);
                self.string(length as usize)?
            }
            0xdc | 0xde => {
                let length = usize::from(u16::from_be_bytes(self.take()?));
                return Ok(Head::Open { length, is_map: tag == 0xde });
            }
            0xdd | 0xdf => {
                let length = u32::from_be_bytes(self.take()?) as usize;
                return Ok(Head::Open { length, is_map: tag == 0xdf });
            }
            _ => return Err(Fault::text("Bad data format in input.")),
        }))
    }

    fn take<const N: usize>(&mut self) -> Outcome<[u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk::<N>().ok_or_else(missing)?;
        self.rest = rest;
        Ok(*bytes)
    }

    fn string(&mut self, length: usize) -> Outcome<Seen<'a>> {
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or_else(missing)?;
        self.rest = rest;
        Ok(Seen::Text(bytes))
    }
}

/// Why a value cannot be a key.
fn refused_key(value: Seen<'_>) -> Option<&'static str> {
    match value {
        Seen::Nil => Some("table index is nil"),
        Seen::Number(number) if number.is_nan() => Some("table index is NaN"),
        _ => None,
    }
}

impl Open {
    /// Puts in the key or value that was given last; true if that was the last one.
    fn add(&mut self, call: &mut Call<'_>, refused: Option<&'static str>) -> Outcome<bool> {
        if self.is_map && !self.has_key {
            (self.has_key, self.refused) = (true, refused);
            return Ok(false);
        }
        if !self.is_map {
            self.filled += 1;
            call.put_item(self.filled);
        } else if let Some(text) = self.refused {
            return Err(Fault::Plain(text));
        } else {
            call.put_field();
        }
        self.has_key = false;
        self.missing -= 1;
        Ok(self.missing == 0)
    }
}
