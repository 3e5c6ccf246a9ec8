//! Commands that set and delete fields.

use super::{ROW, hash_of};
use crate::distinct::distinct;
use crate::error::{CommandError, Outcome, answer, answer_integer};
use crate::table::{EventRule, KeyFlags, KeySpec, Keys, Stores};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use effect::Kind;
use protocol::Reply;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "hset",
        arity: -4,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
        since: "2.0.0",
        complexity: "O(1) for each field/value pair added, so O(N) to add N field/value pairs when the command is called with multiple field/value pairs.",
        summary: "Creates or modifies the value of a field in a hash.",
        stores: |args| if args.len().is_multiple_of(2) { Stores::UnlessWrongType } else { Stores::Perhaps },
        event: EventRule::ADDS,
        run: Run::Write(|ctx, args, reply| answer_integer(set_fields(ctx, args, "hset"), reply)),
        ..ROW
    },
    Command {
        name: "hmset",
        arity: -4,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
        since: "2.0.0",
        complexity: "O(N) where N is the number of fields being set.",
        summary: "Sets the values of multiple fields.",
        event: EventRule::ADDS.named("hset"),
        run: Run::Write(hmset),
        ..ROW
    },
    Command {
        name: "hsetnx",
        arity: 4,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::INSERT))]),
        since: "2.0.0",
        complexity: "O(1)",
        summary: "Sets the value of a field in a hash only when the field doesn't exist.",
        event: EventRule::ADDS.named("hset"),
        run: Run::Write(|ctx, args, reply| answer_integer(set_new_field(ctx, args).map(i64::from), reply)),
        ..ROW
    },
    Command {
        name: "hdel",
        arity: -3,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::DELETE))]),
        since: "2.0.0",
        complexity: "O(N) where N is the number of fields to be removed.",
        summary: "Deletes one or more fields and their values from a hash. Deletes the hash if no fields remain.",
        event: EventRule::TAKES,
        run: Run::Write(|ctx, args, reply| answer_integer(delete_fields(ctx, args), reply)),
        ..ROW
    },
];

fn hmset(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = set_fields(ctx, args, "hmset").map(|_| reply.ok());
    answer(outcome, reply);
}

/// Sets all fields; how many of them are new.
fn set_fields(ctx: &mut WriteCtx<'_>, args: Args<'_>, command: &'static str) -> Outcome<i64> {
    let key = args.at(1);
    let pairs = args.tail(2);
    if !pairs.len().is_multiple_of(2) {
        return Err(CommandError::Arity(command));
    }
    let hash = hash_of(ctx.get(key))?;
    let exists = hash.is_some();
    let is_new = |field: &[u8]| hash.is_none_or(|hash| hash.get(field).is_none());
    let created = match pairs {
        [field, _] => usize::from(is_new(field)),
        _ => distinct(pairs.iter().step_by(2).copied().filter(|field| is_new(field))).len(),
    };
    ctx.put_elements(key, Kind::Hash, exists, pairs);
    Ok(created as i64)
}

fn set_new_field(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<bool> {
    let (key, field) = (args.at(1), args.at(2));
    let hash = hash_of(ctx.get(key))?;
    if hash.is_some_and(|hash| hash.get(field).is_some()) {
        return Ok(false);
    }
    let exists = hash.is_some();
    ctx.put_elements(key, Kind::Hash, exists, args.tail(2));
    Ok(true)
}

fn delete_fields(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let key = args.at(1);
    let Some(hash) = hash_of(ctx.get(key))? else { return Ok(0) };
    let fields = args.tail(2).iter().copied().filter(|field| hash.get(field).is_some());
    let fields = distinct(fields);
    let len = hash.len();
    if !fields.is_empty() {
        ctx.drop_elements(key, Kind::Hash, &fields, len);
    }
    Ok(fields.len() as i64)
}
