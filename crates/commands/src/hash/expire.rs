//! Field TTLs, as in Redis 7.4 and later: HEXPIRE and its variants, and HPERSIST.
//!
//! The reply has a number for each field. An expiry time in the past deletes the field at once.

use super::extended::counted;
use super::ttl::fields_of;
use super::{ROW, hash_of};
use crate::distinct::distinct;
use crate::error::{CommandError, Outcome, answer, integer, reply_numbers};
use crate::string::Unit;
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, WriteCtx};
use effect::Kind;
use protocol::Reply;
use smallvec::SmallVec;
use std::collections::HashSet;
use stdx::Wall;

/// Reply for a field that does not exist.
pub(super) const NO_FIELD: i64 = -2;
/// Reply for a field without a TTL.
pub(super) const NO_DEADLINE: i64 = -1;
const NOT_MET: i64 = 0;
const SET: i64 = 1;
const DELETED: i64 = 2;

/// The latest expiry time of a field, in milliseconds since the Unix epoch (`EB_EXPIRE_TIME_MAX`).
const DEADLINE_MAX: i64 = (1 << 46) - 1;

const COST: &str = "O(N) where N is the number of specified fields";
const BASE: Command = Command {
    arity: -6,
    flags: Flags::WRITE.with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
    since: "7.4.0",
    complexity: COST,
    event: EventRule::TAKES.computed(expire_event),
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "hexpire",
        summary: "Sets the expiration time of fields of a hash in seconds.",
        run: Run::Write(|ctx, args, reply| expire(ctx, args, reply, Unit::Seconds, "hexpire")),
        ..BASE
    },
    Command {
        name: "hpexpire",
        summary: "Sets the expiration time of fields of a hash in milliseconds.",
        run: Run::Write(|ctx, args, reply| expire(ctx, args, reply, Unit::Milliseconds, "hpexpire")),
        ..BASE
    },
    Command {
        name: "hexpireat",
        summary: "Sets the expiration time of fields of a hash to a Unix timestamp.",
        run: Run::Write(|ctx, args, reply| expire(ctx, args, reply, Unit::UnixSeconds, "hexpireat")),
        ..BASE
    },
    Command {
        name: "hpexpireat",
        summary: "Sets the expiration time of fields of a hash to a Unix milliseconds timestamp.",
        run: Run::Write(|ctx, args, reply| expire(ctx, args, reply, Unit::UnixMilliseconds, "hpexpireat")),
        ..BASE
    },
    Command {
        name: "hpersist",
        arity: -5,
        summary: "Removes the expiration time of fields of a hash.",
        event: EventRule::OWN,
        run: Run::Write(hpersist),
        ..BASE
    },
];

/// NX, XX, GT or LT: a condition on the current expiry time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    NoneYet,
    OneAlready,
    Later,
    Earlier,
}

impl Condition {
    fn parse(arg: &[u8]) -> Option<Condition> {
        Some(match arg.to_ascii_lowercase().as_slice() {
            b"nx" => Condition::NoneYet,
            b"xx" => Condition::OneAlready,
            b"gt" => Condition::Later,
            b"lt" => Condition::Earlier,
            _ => return None,
        })
    }

    /// Whether `at` may replace `current`; no TTL counts as infinite.
    fn allows(self, current: Option<Wall>, at: Wall) -> bool {
        match self {
            Condition::Always => true,
            Condition::NoneYet => current.is_none(),
            Condition::OneAlready => current.is_some(),
            Condition::Later => current.is_some_and(|current| at > current),
            Condition::Earlier => current.is_none_or(|current| at < current),
        }
    }
}

fn expire(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>, unit: Unit, command: &'static str) {
    let outcome = set_deadlines(ctx, args, unit, command).map(|outcomes| reply_numbers(reply, &outcomes));
    answer(outcome, reply);
}

/// The expiry time of a field that `arg` gives in this unit.
pub(super) fn deadline_of(arg: &[u8], unit: Unit, now: Wall, command: &'static str) -> Outcome<Wall> {
    let amount = integer(arg)?;
    if amount < 0 {
        return Err(CommandError::Other("invalid expire time, must be >= 0"));
    }
    let at = unit.unix_milliseconds(amount, now);
    let at = at.filter(|at| *at <= DEADLINE_MAX).ok_or(CommandError::InvalidExpire(command))?;
    Ok(Wall(at.unsigned_abs()))
}

/// The condition and `FIELDS count field ...`, in any order.
fn parse_options<'a>(mut argv: &'a [&'a [u8]]) -> Outcome<(Condition, &'a [&'a [u8]])> {
    let mut condition = None;
    let mut fields = None;
    let mut is_ambiguous = false;
    while let Some((arg, rest)) = argv.split_first() {
        argv = rest;
        if let Some(next) = Condition::parse(arg) {
            is_ambiguous |= condition.replace(next).is_some_and(|former| former != next);
        } else if !arg.eq_ignore_ascii_case(b"FIELDS") {
            return Err(CommandError::Echo(format!("unknown argument: {}", String::from_utf8_lossy(arg))));
        } else if fields.is_some() {
            return Err(CommandError::Other("FIELDS keyword specified multiple times"));
        } else if rest.len() < 2 {
            return Err(CommandError::Other("FIELDS requires at least numfields and one field argument"));
        } else {
            let named = counted(rest[0], 1, &rest[1..], "Parameter `numFields` should be greater than 0")?;
            (fields, argv) = (Some(named), &rest[1 + named.len()..]);
        }
    }
    let fields = fields.ok_or(CommandError::Other("missing FIELDS argument"))?;
    if is_ambiguous {
        return Err(CommandError::Other("Multiple condition flags specified"));
    }
    Ok((condition.unwrap_or(Condition::Always), fields))
}

/// `HEXPIRE key time [NX|XX|GT|LT] FIELDS count field ...`: what became of each field.
fn set_deadlines(
    ctx: &mut WriteCtx<'_>,
    args: Args<'_>,
    unit: Unit,
    command: &'static str,
) -> Outcome<Vec<i64>> {
    let now = ctx.now;
    let key = args.at(1);
    let hash = hash_of(ctx.get(key))?;
    let at = deadline_of(args.at(2), unit, now, command)?;
    let (condition, fields) = parse_options(args.tail(3))?;
    let is_past = at <= now;
    let mut changed = HashSet::new();
    let mut outcomes = Vec::with_capacity(fields.len());
    for field in fields {
        // A field that is named twice sees the result of its first mention.
        let is_changed = changed.contains(field);
        let found = hash.filter(|hash| hash.get(field).is_some() && !(is_past && is_changed));
        outcomes.push(match found {
            None => NO_FIELD,
            Some(hash) => {
                let current = if is_changed { Some(at) } else { hash.deadline(field) };
                if condition.allows(current, at) {
                    changed.insert(*field);
                    if is_past { DELETED } else { SET }
                } else {
                    NOT_MET
                }
            }
        });
    }
    let len = hash.map_or(0, |hash| hash.len());
    // Subkey events name a field once for each change.
    let changed = fields.iter().zip(&outcomes).filter(|(_, outcome)| matches!(**outcome, SET | DELETED));
    let changed: SmallVec<&[u8], 4> = changed.map(|(field, _)| *field).collect();
    if !changed.is_empty() {
        if is_past {
            ctx.drop_elements(key, Kind::Hash, &changed, len);
        } else {
            ctx.expire_fields(key, &changed, Some(at));
        }
    }
    Ok(outcomes)
}

fn hpersist(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = persist(ctx, args).map(|outcomes| reply_numbers(reply, &outcomes));
    answer(outcome, reply);
}

/// `HPERSIST key FIELDS count field ...`: what became of each field.
fn persist(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<Vec<i64>> {
    let key = args.at(1);
    let hash = hash_of(ctx.get(key))?;
    let fields = fields_of(args)?;
    let mut changed = HashSet::new();
    let outcomes = fields.iter().map(|field| match hash.filter(|hash| hash.get(field).is_some()) {
        None => NO_FIELD,
        Some(hash) if hash.deadline(field).is_some() && changed.insert(*field) => SET,
        Some(_) => NO_DEADLINE,
    });
    let outcomes = outcomes.collect();
    let changed = distinct(fields.iter().copied().filter(|field| changed.contains(field)));
    if !changed.is_empty() {
        ctx.expire_fields(key, &changed, None);
    }
    Ok(outcomes)
}

/// The keyspace event of HEXPIRE and its variants: a time in the past deletes the fields.
fn expire_event(_: Args<'_>, effect: &effect::Effect<'_>) -> &'static str {
    if matches!(effect, effect::Effect::ExpireFields { .. }) { "hexpire" } else { "hdel" }
}
