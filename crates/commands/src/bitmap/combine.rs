//! BITOP: one string out of several, bit by bit.

use super::ROW;
use crate::error::{CommandError, Outcome, answer_integer};
use crate::string::string_of;
use crate::table::{EventRule, KeyFlags, KeySpec, Keys, ValueFrom};
use crate::{Args, Command, Flags, Run, WriteCtx};
use std::ops::Range;

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "bitop",
    arity: -4,
    flags: Flags::WRITE.with(Flags::DENYOOM),
    keys: Keys(&[
        KeySpec::at(2, KeyFlags::OW.with(KeyFlags::UPDATE)),
        KeySpec::range(3, -1, KeyFlags::RO.with(KeyFlags::ACCESS)),
    ]),
    since: "2.6.0",
    complexity: "O(N)",
    summary: "Performs bitwise operations on multiple strings, and stores the result.",
    event: EventRule::OWN.named("set"),
    value_from: ValueFrom::Keys,
    run: Run::Write(|ctx, args, reply| answer_integer(store_combined(ctx, args), reply)),
    ..ROW
}];

const ONE_SOURCE: CommandError = CommandError::Other("BITOP NOT must be called with a single source key.");

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// Bits of the first source that no other has.
    Diff,
    /// Bits of any other source that the first lacks.
    Diff1,
    /// Bits of the first source that some other has.
    AndOr,
    /// Bits that exactly one source has.
    One,
}

impl Operation {
    fn parse(arg: &[u8]) -> Outcome<Operation> {
        let names = [
            ("and", Operation::And),
            ("or", Operation::Or),
            ("xor", Operation::Xor),
            ("not", Operation::Not),
            ("diff", Operation::Diff),
            ("diff1", Operation::Diff1),
            ("andor", Operation::AndOr),
            ("one", Operation::One),
        ];
        let found = names.iter().find(|(name, _)| arg.eq_ignore_ascii_case(name.as_bytes()));
        found.map(|(_, operation)| *operation).ok_or(CommandError::Syntax)
    }

    /// Combines the result so far with the next string. The shorter one is padded with zeros.
    fn combine(self, result: &mut Vec<u8>, next: &[u8]) {
        if next.len() > result.len() {
            result.resize(next.len(), 0);
        }
        let (both, alone) = result.split_at_mut(next.len());
        let pairs = both.iter_mut().zip(next);
        match self {
            Operation::And | Operation::AndOr => {
                pairs.for_each(|(byte, other)| *byte &= other);
                alone.fill(0);
            }
            Operation::Or => pairs.for_each(|(byte, other)| *byte |= other),
            Operation::Xor | Operation::One => pairs.for_each(|(byte, other)| *byte ^= other),
            Operation::Not => pairs.for_each(|(byte, other)| *byte = !other),
            Operation::Diff => pairs.for_each(|(byte, other)| *byte &= !other),
            Operation::Diff1 => {
                pairs.for_each(|(byte, other)| *byte = !*byte & other);
                alone.fill(0);
            }
        }
    }
}

fn store_combined(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let operation = Operation::parse(args.at(1))?;
    let sources = args.tail(3);
    if operation == Operation::Not && sources.len() != 1 {
        return Err(ONE_SOURCE);
    }
    if matches!(operation, Operation::Diff | Operation::Diff1 | Operation::AndOr) && sources.len() < 2 {
        let name = String::from_utf8_lossy(args.at(1)).to_ascii_uppercase();
        return Err(CommandError::Echo(format!(
            "BITOP {name} must be called with at least two source keys."
        )));
    }
    let mut len = 0;
    for key in sources {
        if let Some(entry) = ctx.read(key) {
            len = len.max(string_of(&entry)?.bytes().len());
        }
    }
    let destination = args.at(2);
    if len > 0 {
        ctx.store_string(destination, len, |ctx, range| combined(ctx, operation, sources, range));
    } else if ctx.peek(destination).is_some() {
        ctx.remove(destination);
    } else {
        ctx.remove_stale(destination);
    }
    Ok(len as i64)
}

/// A range of the result. The caller has checked the types of the sources.
fn combined(ctx: &WriteCtx<'_>, operation: Operation, sources: &[&[u8]], range: Range<usize>) -> Vec<u8> {
    // The mask is applied last: the union of the later sources or, for ONE, the bits seen more than once.
    let mut result = Vec::new();
    let mut mask = Vec::new();
    for (index, key) in sources.iter().enumerate() {
        let entry = ctx.peek(key);
        let whole = entry.as_ref().and_then(|entry| Some(string_of(entry).ok()?.bytes())).unwrap_or_default();
        let bytes = whole.get(range.start..range.end.min(whole.len())).unwrap_or_default();
        match operation {
            _ if index == 0 && operation != Operation::Not => result.extend_from_slice(bytes),
            Operation::Diff1 | Operation::AndOr => Operation::Or.combine(&mut mask, bytes),
            Operation::One => {
                mask.resize(result.len(), 0);
                for ((repeated, seen), byte) in mask.iter_mut().zip(&result).zip(bytes) {
                    *repeated |= seen & byte;
                }
                operation.combine(&mut result, bytes);
            }
            _ => operation.combine(&mut result, bytes),
        }
    }
    match operation {
        Operation::Diff1 | Operation::AndOr => operation.combine(&mut result, &mask),
        Operation::One => Operation::Diff.combine(&mut result, &mask),
        _ => {}
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(operation: Operation, first: &[u8], next: &[u8], expected: &[u8]) {
        let mut result = first.to_vec();
        operation.combine(&mut result, next);
        assert_eq!(result, expected, "{operation:?}");
    }

    #[test]
    fn the_shorter_string_goes_on_with_zeros() {
        check(Operation::And, b"\xff\x0f\xff", b"\x81\xff", b"\x81\x0f\0");
        check(Operation::And, b"\xff", b"\x81\xff", b"\x81\0");
        check(Operation::Or, b"\x80\x01\x02", b"\x01", b"\x81\x01\x02");
        check(Operation::Or, b"\x80", b"\x01\x02", b"\x81\x02");
        check(Operation::Xor, b"\xff\x01", b"\x0f\x01\x80", b"\xf0\0\x80");
        check(Operation::Not, b"", b"\x0f\xff", b"\xf0\0");
        check(Operation::Xor, b"", b"", b"");
    }
}
