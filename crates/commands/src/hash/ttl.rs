//! Commands that read the expiry times of fields.

use super::expire::{NO_DEADLINE, NO_FIELD};
use super::{ROW, hash_of};
use crate::error::{CommandError, Outcome, answer, integer, reply_numbers};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, ReadCtx, Run};
use protocol::Reply;

const BASE: Command = Command {
    arity: -5,
    flags: Flags::READONLY.with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
    since: "7.4.0",
    complexity: "O(N) where N is the number of specified fields",
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "httl",
        tips: &["nondeterministic_output"],
        summary: "Returns the expiration time in seconds of fields of a hash.",
        run: Run::Read(|ctx, args, reply| ttl(ctx, args, reply, 1_000, true)),
        ..BASE
    },
    Command {
        name: "hpttl",
        tips: &["nondeterministic_output"],
        summary: "Returns the expiration time in milliseconds of fields of a hash.",
        run: Run::Read(|ctx, args, reply| ttl(ctx, args, reply, 1, true)),
        ..BASE
    },
    Command {
        name: "hexpiretime",
        summary: "Returns the expiration time of fields of a hash as a Unix timestamp.",
        run: Run::Read(|ctx, args, reply| ttl(ctx, args, reply, 1_000, false)),
        ..BASE
    },
    Command {
        name: "hpexpiretime",
        summary: "Returns the expiration time of fields of a hash as a Unix milliseconds timestamp.",
        run: Run::Read(|ctx, args, reply| ttl(ctx, args, reply, 1, false)),
        ..BASE
    },
];

/// The fields of `FIELDS count field ...`, which follows the key and ends the command.
pub(super) fn fields_of<'a>(args: Args<'a>) -> Outcome<&'a [&'a [u8]]> {
    if !args.is(2, "FIELDS") {
        return Err(CommandError::Other("Mandatory argument FIELDS is missing or not at the right position"));
    }
    let count = integer(args.at(3)).ok().and_then(|count| usize::try_from(count).ok());
    let count = count
        .filter(|count| *count > 0)
        .ok_or(CommandError::Other("Number of fields must be a positive integer"))?;
    let fields = args.tail(4);
    if fields.len() != count {
        return Err(CommandError::Other("The `numfields` parameter must match the number of arguments"));
    }
    Ok(fields)
}

/// `HTTL key FIELDS count field ...` and its variants, rounded up to `unit` milliseconds.
fn ttl(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>, unit: u64, is_relative: bool) {
    let outcome = times(ctx, args, unit, is_relative).map(|times| reply_numbers(reply, &times));
    answer(outcome, reply);
}

fn times(ctx: &mut ReadCtx<'_>, args: Args<'_>, unit: u64, is_relative: bool) -> Outcome<Vec<i64>> {
    let from = if is_relative { ctx.now.0 } else { 0 };
    let hash = hash_of(ctx.get(args.at(1)))?;
    let fields = fields_of(args)?;
    let time = |field: &&[u8]| match hash.filter(|hash| hash.get(field).is_some()) {
        None => NO_FIELD,
        Some(hash) => match hash.deadline(field) {
            None => NO_DEADLINE,
            Some(at) => at.0.saturating_sub(from).div_ceil(unit) as i64,
        },
    };
    Ok(fields.iter().map(time).collect())
}
