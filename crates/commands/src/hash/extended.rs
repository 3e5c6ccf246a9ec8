//! HGETEX, HSETEX and HGETDEL: reading or writing fields together with a change of their lifetime.

use super::expire::deadline_of;
use super::read::reply_value;
use super::ttl::fields_of;
use super::{ROW, hash_of};
use crate::distinct::distinct;
use crate::error::{CommandError, Outcome, answer, answer_integer};
use crate::string::Unit;
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use effect::{Effect, Kind};
use protocol::Reply;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use stdx::Wall;

const BASE: Command = Command {
    arity: -5,
    flags: Flags::WRITE.with(Flags::FAST),
    since: "8.0.0",
    complexity: "O(N) where N is the number of specified fields",
    event: EventRule::TAKES.per_effect(|_, effect| Some(event_of(effect))),
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "hgetex",
        shortcut: Shortcut::Batch,
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))
            .noted("RW and UPDATE because it changes the TTL")]),
        summary: "Returns the values of fields of a hash, and sets or removes their expiration time.",
        run: Run::Write(|ctx, args, reply| answer(hgetex(ctx, args, reply), reply)),
        ..BASE
    },
    Command {
        name: "hsetex",
        arity: -6,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
        summary: "Sets the values and the expiration time of fields of a hash.",
        event: EventRule::TAKES.per_effect(hsetex_event),
        run: Run::Write(|ctx, args, reply| answer_integer(hsetex(ctx, args).map(i64::from), reply)),
        ..BASE
    },
    Command {
        name: "hgetdel",
        shortcut: Shortcut::Batch,
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::DELETE))]),
        summary: "Returns the values of fields of a hash and deletes them.",
        run: Run::Write(|ctx, args, reply| answer(hgetdel(ctx, args, reply), reply)),
        ..BASE
    },
];

/// What becomes of the fields' TTLs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ttl {
    Keep,
    Clear,
    Until(Wall),
}

/// The arguments of HGETEX or HSETEX, which may come in any order.
#[derive(Default)]
struct Request<'a> {
    ttl: Option<Ttl>,
    /// Whether the key must exist (XX) or must not (NX), as in Valkey.
    key_exists: Option<bool>,
    /// Whether all fields must exist (FXX), or none (FNX).
    fields_exist: Option<bool>,
    /// The fields, in HSETEX each followed by its value.
    fields: &'a [&'a [u8]],
}

impl<'a> Request<'a> {
    fn parse(args: Args<'a>, sets: bool, now: Wall) -> Outcome<Request<'a>> {
        let (command, ttl_flag, flag_means) =
            if sets { ("hsetex", "KEEPTTL", Ttl::Keep) } else { ("hgetex", "PERSIST", Ttl::Clear) };
        let mut request = Request::default();
        let mut at = 2;
        while let Some(arg) = args.get(at) {
            let is = |option: &str| arg.eq_ignore_ascii_case(option.as_bytes());
            let unit = Unit::from_option(arg);
            at += 1;
            if is("FIELDS") {
                if !request.fields.is_empty() {
                    return Err(CommandError::Other("FIELDS keyword specified multiple times"));
                }
                let count = args.get(at).ok_or(CommandError::Arity(command))?;
                request.fields =
                    counted(count, 1 + usize::from(sets), args.tail(at + 1), "invalid number of fields")?;
                at += 1 + request.fields.len();
            } else if request.ttl.is_some() && (unit.is_some() || is(ttl_flag)) {
                return Err(CommandError::Echo(format!(
                    "Only one of EX, PX, EXAT, PXAT or {ttl_flag} arguments can be specified"
                )));
            } else if let Some(unit) = unit {
                let amount = args.get(at).ok_or(CommandError::Other("missing expire time"))?;
                request.ttl = Some(Ttl::Until(deadline_of(amount, unit, now, command)?));
                at += 1;
            } else if is(ttl_flag) {
                request.ttl = Some(flag_means);
            } else if sets && (is("FNX") || is("FXX")) {
                if request.fields_exist.replace(is("FXX")).is_some() {
                    return Err(CommandError::Other("Only one of FXX or FNX arguments can be specified"));
                }
            } else if sets && (is("NX") || is("XX")) {
                if request.key_exists.replace(is("XX")) == Some(is("NX")) {
                    return Err(CommandError::Syntax);
                }
            } else {
                return Err(CommandError::Echo(format!(
                    "unknown argument: {}",
                    String::from_utf8_lossy(arg)
                )));
            }
        }
        if request.fields.is_empty() {
            return Err(CommandError::Other("missing FIELDS argument"));
        }
        Ok(request)
    }
}

/// The first `count` groups of `width` arguments.
pub(super) fn counted<'a>(
    count: &[u8],
    width: usize,
    rest: &'a [&'a [u8]],
    bad_count: &'static str,
) -> Outcome<&'a [&'a [u8]]> {
    let count = protocol::parse_i64(count).filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    let count = count.ok_or(CommandError::Other(bad_count))?;
    rest.get(..count as usize * width).ok_or(CommandError::Other("wrong number of arguments"))
}

fn hgetex(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let key = args.at(1);
    let now = ctx.now;
    let hash = hash_of(ctx.get(key))?;
    let Request { ttl, fields, .. } = Request::parse(args, false, now)?;
    let at = if let Some(Ttl::Until(at)) = ttl { Some(at) } else { None };
    if at.is_some_and(|at| at <= now) {
        return take_fields(ctx, key, fields, reply);
    }
    reply.array(fields.len());
    fields.iter().for_each(|field| reply_value(reply, hash.and_then(|hash| hash.get(field))));
    let (Some(hash), Some(_)) = (hash, ttl) else { return Ok(()) };
    let changes =
        |field: &&[u8]| hash.get(field).is_some() && (at.is_some() || hash.deadline(field).is_some());
    let changed = fields.iter().copied().filter(changes);
    // Subkey events name a field once for each change, and a TTL can be removed only once.
    let changed = if at.is_some() { changed.collect() } else { distinct(changed) };
    if !changed.is_empty() {
        ctx.expire_fields(key, &changed, at);
    }
    Ok(())
}

fn hgetdel(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    hash_of(ctx.get(args.at(1)))?;
    take_fields(ctx, args.at(1), fields_of(args)?, reply)
}

/// Replies with the values of fields and deletes them. A field that is named again is gone by then.
fn take_fields(ctx: &mut WriteCtx<'_>, key: &[u8], fields: &[&[u8]], reply: &mut Reply<'_>) -> Outcome<()> {
    let hash = hash_of(ctx.peek(key))?;
    let value_of = |field: &[u8]| hash.and_then(|hash| hash.get(field));
    let taken = distinct(fields.iter().copied().filter(|field| value_of(field).is_some()));
    let mut left = taken.iter().peekable();
    reply.array(fields.len());
    for field in fields {
        reply_value(reply, left.next_if_eq(&field).and_then(|field| value_of(field)));
    }
    let len = hash.map_or(0, |hash| hash.len());
    if !taken.is_empty() {
        ctx.drop_elements(key, Kind::Hash, &taken, len);
    }
    Ok(())
}

/// Sets all fields or none; whether it has set them.
fn hsetex(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<bool> {
    let key = args.at(1);
    let request = Request::parse(args, true, ctx.now)?;
    let hash = hash_of(ctx.get(key))?;
    let names: SmallVec<&[u8], 4> = request.fields.iter().step_by(2).copied().collect();
    let has = |field: &[u8]| hash.is_some_and(|hash| hash.get(field).is_some());
    // A hash whose fields have all expired may still be stored.
    let is_stored = hash.is_some();
    let len = hash.map_or(0, |hash| hash.len());
    if request.key_exists.is_some_and(|wanted| wanted != (len > 0))
        || request.fields_exist.is_some_and(|wanted| names.iter().any(|field| has(field) != wanted))
    {
        return Ok(false);
    }
    // Setting a field clears its TTL, so KEEPTTL sets that again.
    let mut kept: BTreeMap<Wall, Vec<&[u8]>> = BTreeMap::new();
    if let (Some(hash), Some(Ttl::Keep)) = (hash, request.ttl) {
        for field in names.iter().filter(|field| has(field)) {
            if let Some(at) = hash.deadline(field) {
                kept.entry(at).or_default().push(field);
            }
        }
    }
    ctx.put_elements(key, Kind::Hash, is_stored, request.fields);
    match request.ttl {
        Some(Ttl::Until(at)) if at <= ctx.now => {
            let len = hash_of(ctx.peek(key))?.map_or(0, |hash| hash.len());
            ctx.drop_elements(key, Kind::Hash, &distinct(names.into_iter()), len);
        }
        Some(Ttl::Until(at)) => ctx.expire_fields(key, &names, Some(at)),
        _ => kept.iter().for_each(|(at, fields)| ctx.expire_fields(key, fields, Some(*at))),
    }
    Ok(true)
}

fn event_of(effect: &Effect<'_>) -> &'static str {
    match effect {
        Effect::PutElements { .. } => "hset",
        Effect::ExpireFields { at: Some(_), .. } => "hexpire",
        Effect::ExpireFields { at: None, .. } => "hpersist",
        _ => "hdel",
    }
}

/// A TTL that was only kept has no event.
fn hsetex_event(args: Args<'_>, effect: &Effect<'_>) -> Option<&'static str> {
    let is_kept = matches!(effect, Effect::ExpireFields { .. })
        && Request::parse(args, true, Wall(0)).is_ok_and(|request| request.ttl == Some(Ttl::Keep));
    (!is_kept).then(|| event_of(effect))
}
