//! `cjson.encode`.
//!
//! The encoder keeps its own stack of open tables, so nesting uses none of the thread's stack.

use super::config::{Config, InvalidNumbers};
use crate::bridge::native::{Call, Fault, Seen};
use crate::limits::{JSON_DEPTH_MAX, TICK_STEPS};
use crate::number;
use std::io::Write as _;

/// Whole numbers below this are written by their digits at the usual precision.
const WHOLE_MAX: f64 = 100_000_000_000_000.0;
const PRECISION_USUAL: i32 = 14;

type Outcome<T> = Result<T, Fault>;

pub(super) fn encode(call: &mut Call<'_>, config: Config) -> Outcome<()> {
    if call.arguments() != 1 {
        return Err(Fault::Argument(1, "expected 1 argument".to_owned()));
    }
    Encoder { call, config, open: Vec::new(), steps: 0 }.run()
}

/// A table of which something is still to be written.
enum Open {
    /// The index written last, and the highest.
    Array {
        index: i32,
        length: i32,
    },
    Object {
        is_begun: bool,
    },
}

struct Encoder<'e, 'a> {
    call: &'e mut Call<'a>,
    config: Config,
    open: Vec<Open>,
    steps: u32,
}

impl Encoder<'_, '_> {
    fn run(mut self) -> Outcome<()> {
        let value = self.call.see(1);
        self.begin(value)?;
        while let Some(open) = self.open.last_mut() {
            let value = match open {
                Open::Array { index, length } if index == length => {
                    self.end(b']');
                    continue;
                }
                Open::Array { index, .. } => {
                    *index += 1;
                    if *index > 1 {
                        self.call.out().push(b',');
                    }
                    self.call.item(*index)
                }
                Open::Object { is_begun } => {
                    let Some((key, value)) = self.call.next() else {
                        self.end(b'}');
                        continue;
                    };
                    if std::mem::replace(is_begun, true) {
                        self.call.out().push(b',');
                    }
                    self.key(key)?;
                    value
                }
            };
            self.step()?;
            self.begin(value)?;
        }
        self.call.give_written(0);
        Ok(())
    }

    fn end(&mut self, bracket: u8) {
        self.call.out().push(bracket);
        self.call.leave();
        self.open.pop();
    }

    /// Writes a scalar, or opens a table.
    fn begin(&mut self, value: Seen<'_>) -> Outcome<()> {
        match value {
            Seen::Text(text) => write_string(text, self.call.out()),
            Seen::Number(number) => self.number(number)?,
            Seen::Boolean(true) => self.call.out().extend_from_slice(b"true"),
            Seen::Boolean(false) => self.call.out().extend_from_slice(b"false"),
            Seen::Table => return self.begin_table(),
            Seen::Nil | Seen::Null => self.call.out().extend_from_slice(b"null"),
            Seen::Other(name) => return Err(refuse(name, "type not supported")),
        }
        Ok(())
    }

    fn begin_table(&mut self) -> Outcome<()> {
        let depth = self.open.len() + 1;
        if depth > (self.config.encode_max_depth as usize).min(JSON_DEPTH_MAX) {
            return Err(Fault::text(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        self.call.enter()?;
        match self.array_length()? {
            Some(length) if length > 0 => {
                self.call.out().push(b'[');
                self.open.push(Open::Array { index: 0, length });
            }
            _ => {
                self.call.out().push(b'{');
                self.open.push(Open::Object { is_begun: false });
            }
        }
        Ok(())
    }

    /// Bounds memory, which is not Lua's here, and lets the host interrupt.
    fn step(&mut self) -> Outcome<()> {
        self.steps += 1;
        if self.steps >= TICK_STEPS {
            self.steps = 0;
            self.call.pause()?;
        }
        self.call.check_memory()
    }

    /// The highest index of a table all of whose keys are whole numbers from one on.
    fn array_length(&mut self) -> Outcome<Option<i32>> {
        let mut highest = 0i32;
        let mut items = 0i64;
        while let Some((key, _)) = self.call.next() {
            match array_index(key) {
                Some(index) if index > f64::from(highest) => highest = truncate_int(index),
                Some(_) => {}
                None => {
                    self.call.rewind();
                    return Ok(None);
                }
            }
            items += 1;
        }
        let Config { sparse_ratio, sparse_safe, sparse_convert, .. } = self.config;
        let is_sparse = sparse_ratio > 0
            && i64::from(highest) > items.saturating_mul(i64::from(sparse_ratio))
            && highest > sparse_safe;
        if is_sparse && !sparse_convert {
            return Err(Fault::text("Cannot serialise table: excessively sparse array"));
        }
        Ok((!is_sparse).then_some(highest))
    }

    fn key(&mut self, key: Seen<'_>) -> Outcome<()> {
        match key {
            Seen::Text(text) => write_string(text, self.call.out()),
            Seen::Number(number) => {
                self.call.out().push(b'"');
                self.number(number)?;
                self.call.out().push(b'"');
            }
            other => return Err(refuse(other.type_name(), "table key must be a number or string")),
        }
        self.call.out().push(b':');
        Ok(())
    }

    fn number(&mut self, number: f64) -> Outcome<()> {
        let precision = self.config.number_precision;
        let out = self.call.out();
        let is_whole = number.trunc() == number && number.abs() < WHOLE_MAX;
        if is_whole && precision == PRECISION_USUAL && !(number == 0.0 && number.is_sign_negative()) {
            write!(out, "{}", number as i64).expect("a vector takes any bytes");
            return Ok(());
        }
        match self.config.encode_invalid_numbers {
            InvalidNumbers::Refused if !number.is_finite() => {
                return Err(refuse("number", "must not be NaN or Inf"));
            }
            InvalidNumbers::Null if !number.is_finite() => out.extend_from_slice(b"null"),
            InvalidNumbers::Written if number.is_nan() => out.extend_from_slice(b"nan"),
            _ => number::format_g(number, precision as usize, out),
        }
        Ok(())
    }
}

fn refuse(name: &str, reason: &str) -> Fault {
    Fault::text(format!("Cannot serialise {name}: {reason}"))
}

fn write_string(text: &[u8], out: &mut Vec<u8>) {
    out.reserve(text.len() + 2);
    out.push(b'"');
    let mut rest = text;
    while let Some(at) = rest.iter().position(|byte| matches!(byte, 0..=0x1f | 0x7f | b'"' | b'\\' | b'/')) {
        let (plain, escaped) = rest.split_at(at);
        out.extend_from_slice(plain);
        let Some((byte, tail)) = escaped.split_first() else { break };
        rest = tail;
        match byte {
            b'"' | b'\\' | b'/' => out.extend_from_slice(&[b'\\', *byte]),
            0x08 => out.extend_from_slice(b"\\b"),
            b'\t' => out.extend_from_slice(b"\\t"),
            b'\n' => out.extend_from_slice(b"\\n"),
            0x0c => out.extend_from_slice(b"\\f"),
            b'\r' => out.extend_from_slice(b"\\r"),
            byte => write!(out, "\\u{byte:04x}").expect("a vector takes any bytes"),
        }
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

/// A key of an array: a whole number from one on.
fn array_index(key: Seen<'_>) -> Option<f64> {
    let Seen::Number(index) = key else { return None };
    (index >= 1.0 && index.floor() == index).then_some(index)
}

/// C's cast to an int as x86-64 carries it out: an index beyond the range becomes the smallest number, which
/// makes an object of its table.
fn truncate_int(value: f64) -> i32 {
    if value <= f64::from(i32::MAX) { value as i32 } else { i32::MIN }
}
