//! Commands that set or remove the TTL of a key. Whatever the command's unit, the effect carries the absolute
//! expiry time; a time in the past removes the key.

use super::ROW;
use crate::error::{CommandError, Outcome, answer_integer, integer};
use crate::string::{Unit, signed};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use effect::Effect;
use protocol::Reply;
use stdx::Wall;

/// What the rows of this file share, unless a row says otherwise.
const BASE: Command = Command {
    flags: Flags::WRITE.with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
    complexity: "O(1)",
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "expire",
        arity: -3,
        shortcut: Shortcut::Batch,
        since: "1.0.0",
        summary: "Sets the expiration time of a key in seconds.",
        run: Run::Write(expire),
        ..BASE
    },
    Command {
        name: "pexpire",
        arity: -3,
        shortcut: Shortcut::Batch,
        since: "2.6.0",
        summary: "Sets the expiration time of a key in milliseconds.",
        run: Run::Write(pexpire),
        ..BASE
    },
    Command {
        name: "expireat",
        arity: -3,
        shortcut: Shortcut::Batch,
        since: "1.2.0",
        summary: "Sets the expiration time of a key to a Unix timestamp.",
        run: Run::Write(expireat),
        ..BASE
    },
    Command {
        name: "pexpireat",
        arity: -3,
        shortcut: Shortcut::Batch,
        since: "2.6.0",
        summary: "Sets the expiration time of a key to a Unix milliseconds timestamp.",
        run: Run::Write(pexpireat),
        ..BASE
    },
    Command {
        name: "persist",
        arity: 2,
        shortcut: Shortcut::Batch,
        since: "2.2.0",
        summary: "Removes the expiration time of a key.",
        run: Run::Write(persist),
        ..BASE
    },
];

/// NX, XX, GT and LT: conditions on the current expiry time.
#[derive(Clone, Copy, Default)]
struct Conditions {
    none_yet: bool,
    one_already: bool,
    later: bool,
    earlier: bool,
}

impl Conditions {
    fn parse(args: Args<'_>) -> Outcome<Conditions> {
        let mut conditions = Conditions::default();
        for arg in args.tail(3) {
            match arg.to_ascii_lowercase().as_slice() {
                b"nx" => conditions.none_yet = true,
                b"xx" => conditions.one_already = true,
                b"gt" => conditions.later = true,
                b"lt" => conditions.earlier = true,
                _ => {
                    let arg = String::from_utf8_lossy(arg).replace(['\r', '\n'], " ");
                    return Err(CommandError::Echo(format!("Unsupported option {arg}")));
                }
            }
        }
        let Conditions { none_yet, one_already, later, earlier } = conditions;
        if none_yet && (one_already || later || earlier) {
            return Err(CommandError::Other(
                "NX and XX, GT or LT options at the same time are not compatible",
            ));
        }
        if later && earlier {
            return Err(CommandError::Other("GT and LT options at the same time are not compatible"));
        }
        Ok(conditions)
    }

    /// Whether `deadline` may replace `current`; no TTL counts as infinite.
    fn allow(self, current: Option<Wall>, deadline: i64) -> bool {
        let current = current.map(signed);
        let refused = (self.none_yet && current.is_some())
            || (self.one_already && current.is_none())
            || (self.later && current.is_none_or(|current| deadline <= current))
            || (self.earlier && current.is_some_and(|current| deadline >= current));
        !refused
    }
}

fn expire(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(set_deadline(ctx, args, Unit::Seconds, "expire"), reply);
}

fn pexpire(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(set_deadline(ctx, args, Unit::Milliseconds, "pexpire"), reply);
}

fn expireat(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(set_deadline(ctx, args, Unit::UnixSeconds, "expireat"), reply);
}

fn pexpireat(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(set_deadline(ctx, args, Unit::UnixMilliseconds, "pexpireat"), reply);
}

/// Unlike SET's, these expiry times may be negative: that is a way to remove a key.
fn deadline_of(arg: &[u8], unit: Unit, now: Wall, command: &'static str) -> Outcome<i64> {
    let amount = integer(arg)?;
    let milliseconds = match unit {
        Unit::Seconds | Unit::UnixSeconds => amount.checked_mul(1_000),
        Unit::Milliseconds | Unit::UnixMilliseconds => Some(amount),
    };
    let deadline = milliseconds.and_then(|milliseconds| match unit {
        Unit::Seconds | Unit::Milliseconds => milliseconds.checked_add(signed(now)),
        Unit::UnixSeconds | Unit::UnixMilliseconds => Some(milliseconds),
    });
    deadline.ok_or(CommandError::InvalidExpire(command))
}

fn set_deadline(ctx: &mut WriteCtx<'_>, args: Args<'_>, unit: Unit, command: &'static str) -> Outcome<i64> {
    let conditions = Conditions::parse(args)?;
    let db = ctx.db;
    let now = ctx.now;
    let key = args.at(1);
    let deadline = deadline_of(args.at(2), unit, now, command)?;
    let Some(entry) = ctx.get(key) else {
        ctx.remove_stale(key);
        return Ok(0);
    };
    // A rate limiter sends NX to start its window once, and knows nothing of the store's TTL.
    let current = entry.expire_at().filter(|_| !(conditions.none_yet && entry.has_default_ttl()));
    if !conditions.allow(current, deadline) {
        return Ok(0);
    }
    match u64::try_from(deadline).map(Wall) {
        Ok(at) if at > now => ctx.emit(Effect::ExpireAt { db, key, at: Some(at) }),
        _ => ctx.remove(key),
    }
    Ok(1)
}

fn persist(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let db = ctx.db;
    let key = args.at(1);
    let had_deadline = ctx.get(key).is_some_and(|entry| entry.expire_at().is_some());
    if had_deadline {
        ctx.emit(Effect::ExpireAt { db, key, at: None });
    }
    reply.integer(i64::from(had_deadline));
}
