//! Replacements for the `string` functions that Lua does not bound: `find`, `match`, `gmatch`, `gsub`, `rep`.
//!
//! Lua's matcher recurses as deep as a pattern is long and may try exponentially many ways, out of reach of
//! the hook that counts instructions. Results and error texts here are Lua 5.1's; new is only "pattern too
//! complex" for patterns that nest deeper than [`crate::limits::MATCH_DEPTH_MAX`], which is Lua 5.2's text.

mod gsub;
mod matcher;

use crate::bridge::native::{self, Call, Fault, Seen};
use crate::memory;
use matcher::{Captured, Matcher};
use mlua::{Lua, Result, Table};

/// Bytes that make a pattern more than a plain text.
const SPECIALS: &[u8] = b"^$*+?.([%-";

type Outcome = std::result::Result<(), Fault>;

/// Puts the functions in place of Lua's. `gmatch` is made of two of them in the prelude, since an iterator
/// must hold its strings where the garbage collector sees them.
pub(crate) fn install(lua: &Lua, string: &Table) -> Result<()> {
    string.raw_set("find", native::function(lua, |call| find(call, true))?)?;
    string.raw_set("match", native::function(lua, |call| find(call, false))?)?;
    string.raw_set("gsub", memory::callback(lua, gsub::gsub)?)?;
    string.raw_set("rep", native::function(lua, rep)?)
}

/// `string.find` and, without `wants_place`, `string.match`.
fn find(call: &mut Call<'_>, wants_place: bool) -> Outcome {
    let source = call.text(1)?;
    let pattern = call.text(2)?;
    let start = start_of(call.integer(3, Some(1))?, source.len());
    let is_plain = !matches!(call.argument(4), Seen::Nil | Seen::Boolean(false));
    if wants_place && (is_plain || is_plain_text(pattern)) {
        let rest = source.get(start..).unwrap_or_default();
        match memchr::memmem::find(rest, pattern) {
            Some(at) => give_places(call, start + at + 1, start + at + pattern.len()),
            None => call.give(Seen::Nil),
        }
        return Ok(());
    }
    let (pattern, is_anchored) = anchor(c_string(pattern));
    let mut matcher = Matcher::new(call.line(), source, pattern);
    for from in start..=source.len() {
        if let Some(end) = matcher.match_at(from)? {
            if wants_place {
                give_places(call, from + 1, end);
            }
            return give_captures(call, &matcher, (!wants_place).then_some((from, end)));
        }
        if is_anchored {
            break;
        }
    }
    call.give(Seen::Nil);
    Ok(())
}

/// Whether a pattern has no special characters. As in Lua, only the part before a zero byte counts.
fn is_plain_text(pattern: &[u8]) -> bool {
    !c_string(pattern).iter().any(|byte| SPECIALS.contains(byte))
}

fn give_places(call: &mut Call<'_>, start: usize, end: usize) {
    call.give(Seen::Number(start as f64));
    call.give(Seen::Number(end as f64));
}

/// The place to start at, from a position that may count from the end.
fn start_of(position: i64, length: usize) -> usize {
    let length = length as i64;
    let position = if position < 0 { position.saturating_add(length + 1).max(0) } else { position };
    (position - 1).clamp(0, length) as usize
}

/// Patterns end at their first zero byte.
fn c_string(pattern: &[u8]) -> &[u8] {
    let end = memchr::memchr(0, pattern).unwrap_or(pattern.len());
    pattern.get(..end).unwrap_or_default()
}

fn anchor(pattern: &[u8]) -> (&[u8], bool) {
    match pattern {
        [b'^', rest @ ..] => (rest, true),
        pattern => (pattern, false),
    }
}

/// Gives the captures of a match in the first argument, or the whole of it if there are none.
fn give_captures(call: &mut Call<'_>, matcher: &Matcher<'_>, whole: Option<(usize, usize)>) -> Outcome {
    if matcher.captures() == 0
        && let Some((start, end)) = whole
    {
        call.give_part(start, end - start);
    }
    for index in 0..matcher.captures() {
        match matcher.capture(index)? {
            Captured::Position(position) => call.give(Seen::Number(position as f64 + 1.0)),
            Captured::Range(start, end) => call.give_part(start, end - start),
        }
    }
    Ok(())
}

impl From<matcher::Fault> for Fault {
    fn from(fault: matcher::Fault) -> Fault {
        match fault {
            matcher::Fault::Pattern(text) => Fault::text(text),
            matcher::Fault::Ended(tick) => Fault::Ended(tick),
        }
    }
}

/// The arguments of `gmatch`, checked.
pub(crate) fn gmatch_arguments(call: &mut Call<'_>) -> Outcome {
    let source = call.text(1)?;
    let pattern = call.text(2)?;
    call.give(Seen::Text(source));
    call.give(Seen::Text(pattern));
    Ok(())
}

/// One step of `gmatch` from an offset: returns the next offset and the captures, or nothing at the end.
pub(crate) fn gmatch_step(call: &mut Call<'_>) -> Outcome {
    let source = call.text(1)?;
    let pattern = call.text(2)?;
    let start = usize::try_from(call.integer(3, None)?).unwrap_or(usize::MAX);
    let mut matcher = Matcher::new(call.line(), source, c_string(pattern));
    for from in start..=source.len() {
        if let Some(end) = matcher.match_at(from)? {
            // After an empty match go on one byte further.
            call.give(Seen::Number((end + usize::from(end == from)) as f64));
            return give_captures(call, &matcher, Some((from, end)));
        }
    }
    Ok(())
}

/// `string.rep`, whose result must fit the interpreter's memory.
fn rep(call: &mut Call<'_>) -> Outcome {
    let text = call.text(1)?;
    let count = usize::try_from(call.integer(2, None)? as i32).unwrap_or(0);
    if text.len().saturating_mul(count) > call.memory_bytes_max() {
        return Err(Fault::Memory);
    }
    *call.out() = text.repeat(count);
    call.give_written(0);
    Ok(())
}
