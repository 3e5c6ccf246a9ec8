//! Commands that add to a number in a field.

use super::{ROW, hash_of};
use crate::error::{CommandError, Outcome, answer, answer_integer, integer};
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use effect::Kind;
use protocol::{FloatError, Reply};
use stdx::Wall;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "hincrby",
        arity: 4,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
        since: "2.0.0",
        complexity: "O(1)",
        summary: "Increments the integer value of a field in a hash by a number. Uses 0 as initial value if the field doesn't exist.",
        event: EventRule::ADDS,
        run: Run::Write(|ctx, args, reply| answer_integer(add(ctx, args), reply)),
        ..ROW
    },
    Command {
        name: "hincrbyfloat",
        arity: 4,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
        since: "2.6.0",
        complexity: "O(1)",
        summary: "Increments the floating point value of a field by a number. Uses 0 as initial value if the field doesn't exist.",
        event: EventRule::ADDS,
        run: Run::Write(hincrbyfloat),
        ..ROW
    },
];

fn add(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let key = args.at(1);
    let field = args.at(2);
    let by = integer(args.at(3))?;
    let hash = hash_of(ctx.get(key))?;
    let (value, deadline) = match hash.and_then(|hash| Some((hash.get(field)?, hash.deadline(field)))) {
        None => (0, None),
        Some((value, deadline)) => {
            let value = protocol::parse_i64(value);
            (value.ok_or(CommandError::Other("hash value is not an integer"))?, deadline)
        }
    };
    let sum = value.checked_add(by).ok_or(CommandError::Other("increment or decrement would overflow"))?;
    let exists = hash.is_some();
    change(ctx, key, exists, field, sum.to_string().as_bytes(), deadline);
    Ok(sum)
}

/// Sets a field and keeps its TTL; `exists` says whether the hash exists.
fn change(
    ctx: &mut WriteCtx<'_>,
    key: &[u8],
    exists: bool,
    field: &[u8],
    value: &[u8],
    deadline: Option<Wall>,
) {
    ctx.put_elements(key, Kind::Hash, exists, &[field, value]);
    if deadline.is_some() {
        ctx.expire_fields(key, &[field], deadline);
    }
}

fn hincrbyfloat(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = add_float(ctx, args).map(|sum| reply.bulk(&sum));
    answer(outcome, reply);
}

fn add_float(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<Vec<u8>> {
    let (key, field, by) = (args.at(1), args.at(2), args.at(3));
    let mut sum = Vec::new();
    protocol::add_floats(b"0", by, &mut sum).map_err(|error| match error {
        FloatError::NotFloat => CommandError::NotFloat,
        FloatError::NotFinite => CommandError::Other("value is NaN or Infinity"),
    })?;
    let hash = hash_of(ctx.get(key))?;
    let mut deadline = None;
    if let Some((hash, value)) = hash.and_then(|hash| Some((hash, hash.get(field)?))) {
        deadline = hash.deadline(field);
        sum.clear();
        protocol::add_floats(value, by, &mut sum).map_err(|error| match error {
            FloatError::NotFloat => CommandError::Other("hash value is not a float"),
            FloatError::NotFinite => CommandError::Other("increment would produce NaN or Infinity"),
        })?;
    }
    let exists = hash.is_some();
    change(ctx, key, exists, field, &sum, deadline);
    Ok(sum)
}
