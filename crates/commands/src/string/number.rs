//! Strings as counters. The effect of an increment is the resulting string, so that a replica never computes.

use super::{ROW, string_of};
use crate::error::{CommandError, Outcome, answer, answer_integer, integer};
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use protocol::{FloatError, Reply};
use store::EntryRef;

/// What the rows of this file share, unless a row says otherwise.
const BASE: Command = Command {
    flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
    since: "1.0.0",
    complexity: "O(1)",
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "incr",
        arity: 2,
        shortcut: Shortcut::Batch,
        summary: "Increments the integer value of a key by one. Uses 0 as initial value if the key \
            doesn't exist.",
        event: EventRule::ADDS.named("incrby"),
        run: Run::Write(incr),
        ..BASE
    },
    Command {
        name: "decr",
        arity: 2,
        shortcut: Shortcut::Batch,
        summary: "Decrements the integer value of a key by one. Uses 0 as initial value if the key \
            doesn't exist.",
        event: EventRule::ADDS.named("incrby"),
        run: Run::Write(decr),
        ..BASE
    },
    Command {
        name: "incrby",
        arity: 3,
        shortcut: Shortcut::Batch,
        summary: "Increments the integer value of a key by a number. Uses 0 as initial value if the key \
            doesn't exist.",
        event: EventRule::ADDS,
        run: Run::Write(incrby),
        ..BASE
    },
    Command {
        name: "decrby",
        arity: 3,
        shortcut: Shortcut::Batch,
        summary: "Decrements a number from the integer value of a key. Uses 0 as initial value if the \
            key doesn't exist.",
        event: EventRule::ADDS.named("incrby"),
        run: Run::Write(decrby),
        ..BASE
    },
    Command {
        name: "incrbyfloat",
        arity: 3,
        shortcut: Shortcut::Batch,
        since: "2.6.0",
        summary: "Increment the floating point value of a key by a number. Uses 0 as initial value if \
            the key doesn't exist.",
        event: EventRule::ADDS,
        run: Run::Write(incrbyfloat),
        ..BASE
    },
];

fn incr(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(add(ctx, args.at(1), 1), reply);
}

fn decr(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(add(ctx, args.at(1), -1), reply);
}

fn incrby(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = integer(args.at(2)).and_then(|by| add(ctx, args.at(1), by));
    answer_integer(outcome, reply);
}

fn decrby(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = integer(args.at(2))
        .and_then(|by| by.checked_neg().ok_or(CommandError::Other("decrement would overflow")))
        .and_then(|by| add(ctx, args.at(1), by));
    answer_integer(outcome, reply);
}

/// The integer that an entry holds.
#[inline(always)]
pub(super) fn integer_of(entry: &EntryRef<'_>) -> Outcome<i64> {
    let string = string_of(entry)?;
    match string.as_integer() {
        Some(value) => Ok(value),
        // A spliced string may read as a number without being stored as one.
        None => integer(&string.bytes()),
    }
}

/// Adds `by` to the integer at `key` (0 if missing); the TTL stays.
fn add(ctx: &mut WriteCtx<'_>, key: &[u8], by: i64) -> Outcome<i64> {
    let (value, expire_at, has_attributes) = match ctx.get(key) {
        None => (0, None, false),
        Some(entry) => (integer_of(&entry)?, entry.expire_at(), entry.has_attributes()),
    };
    let sum = value.checked_add(by).ok_or(CommandError::Other("increment or decrement would overflow"))?;
    let mut buffer = itoa::Buffer::new();
    let text = buffer.format(sum).as_bytes();
    if has_attributes {
        ctx.update_string(key, text, expire_at);
    } else {
        ctx.set_string_keeping_ttl(key, text, expire_at);
    }
    Ok(sum)
}

fn incrbyfloat(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = add_float(ctx, args.at(1), args.at(2)).map(|sum| reply.bulk(&sum));
    answer(outcome, reply);
}

fn add_float(ctx: &mut WriteCtx<'_>, key: &[u8], by: &[u8]) -> Outcome<Vec<u8>> {
    let mut sum = Vec::new();
    let (added, expire_at) = match ctx.get(key) {
        None => (protocol::add_floats(b"0", by, &mut sum), None),
        Some(entry) => {
            let string = string_of(&entry)?;
            (protocol::add_floats(&string.bytes(), by, &mut sum), entry.expire_at())
        }
    };
    added.map_err(|error| match error {
        FloatError::NotFloat => CommandError::NotFloat,
        FloatError::NotFinite => CommandError::Other("increment would produce NaN or Infinity"),
    })?;
    ctx.update_string(key, &sum, expire_at);
    Ok(sum)
}
