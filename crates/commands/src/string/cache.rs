//! CACHE.GET, CACHE.FILL and CACHE.RELEASE: of all clients that miss a key one gets a token, with which it
//! may fill the key unless that has been invalidated since.

use super::{ROW, Unit};
use crate::attributes::AttributeOptions;
use crate::error::{CommandError, Outcome, answer, answer_integer};
use crate::table::{Blocking, EventRule, KeyFlags, KeySpec, Keys, Permission, Wait};
use crate::{Args, Command, Flags, Properties, ReadCtx, Run, Shortcut, WriteCtx};
use protocol::Reply;
use std::time::Duration;
use store::EntryRef;

const LEASE_MS_DEFAULT: u64 = 10_000;
/// The longest LEASE and WAIT: a day.
const TIME_MS_MAX: u64 = 86_400_000;
/// Begins every token, so that no client takes one for a number.
const TOKEN_PREFIX: &str = "t";

const BASE: Command = Command {
    keys: Keys(&[KeySpec::at(1, KeyFlags::OW.with(KeyFlags::UPDATE))]),
    since: "0.1.0",
    complexity: "O(1)",
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "cache.get",
        arity: -2,
        shortcut: Shortcut::Batch,
        flags: Flags::READONLY.with(Flags::BLOCKING).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        summary: "Returns a cached string and its state, and to one client the token to fill it.",
        tips: &["nondeterministic_output"],
        properties: Properties::GRANTS_TOKEN,
        permission: Permission::WritesWithToken,
        run: Run::Blocking(&GET),
        ..BASE
    },
    Command {
        name: "cache.fill",
        arity: -4,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM),
        summary: "Sets a string, unless its key was written or invalidated since the token was given.",
        event: EventRule { sets_ttl: true, ..EventRule::OWN.named("set") },
        run: Run::Write(|ctx, args, reply| answer_integer(fill(ctx, args), reply)),
        ..BASE
    },
    Command {
        name: "cache.release",
        arity: 3,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::FAST),
        summary: "Gives a token back, so that another client can fill the key.",
        run: Run::Write(release),
        ..BASE
    },
];

const GET: Blocking = Blocking {
    attempt: Run::Read(|ctx, args, reply| answer(get(ctx, args, reply), reply)),
    wait: |args| match Options::parse(args).map_err(|error| error.to_string())?.wait_ms {
        0 => Ok(Wait::No),
        milliseconds => Ok(Wait::For(Duration::from_millis(milliseconds))),
    },
    ready: |ctx, args| {
        let key = args.at(1);
        !ctx.is_leased(key) || ctx.peek(key).is_some() || stale_string(ctx, key).is_some()
    },
    nothing: |reply, _| {
        reply_state(reply, "busy", None);
        reply.null();
    },
    on_some: None,
    key_lookup: None,
    takes: None,
    group: None,
    kind: None,
    wants_token: Some(wants_token),
};

/// The options of CACHE.GET.
struct Options {
    lease_ms: u64,
    wait_ms: u64,
    early_ms: u64,
}

impl Options {
    fn parse(args: Args<'_>) -> Outcome<Options> {
        let mut options = Options { lease_ms: LEASE_MS_DEFAULT, wait_ms: 0, early_ms: 0 };
        let (pairs, []) = args.tail(2).as_chunks() else { return Err(CommandError::Syntax) };
        for [name, amount] in pairs {
            let amount = protocol::parse_i64(amount).and_then(|amount| u64::try_from(amount).ok());
            let milliseconds = |name: &str| {
                let error = || format!("{name} must be from 0 to {TIME_MS_MAX} milliseconds");
                amount.filter(|amount| *amount <= TIME_MS_MAX).ok_or_else(|| CommandError::Echo(error()))
            };
            if name.eq_ignore_ascii_case(b"lease") {
                options.lease_ms = milliseconds("LEASE")?;
            } else if name.eq_ignore_ascii_case(b"wait") {
                options.wait_ms = milliseconds("WAIT")?;
            } else if name.eq_ignore_ascii_case(b"early") {
                let seconds = amount.ok_or(CommandError::Other("EARLY must be 0 or more whole seconds"))?;
                options.early_ms = seconds.saturating_mul(1_000);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }
}

/// Whether this CACHE.GET takes a token if it can.
pub(crate) fn wants_token(args: Args<'_>) -> bool {
    Options::parse(args).is_ok_and(|options| options.lease_ms > 0)
}

/// Writes no reply if there is no value and another client is loading it.
fn get(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let key = args.at(1);
    let Options { lease_ms, early_ms, .. } = Options::parse(args)?;
    let soon = ctx.now.0.saturating_add(early_ms);
    let mut needs_fill = true;
    if let Some(entry) = ctx.get(key) {
        needs_fill = early_ms > 0 && entry.expire_at().is_some_and(|at| at.0 <= soon);
        reply_entry(reply, "hit", &entry)?;
    } else if let Some(entry) = stale_string(ctx, key) {
        reply_entry(reply, "stale", &entry)?;
    } else if ctx.is_leased(key) {
        return Ok(());
    } else {
        reply_state(reply, "miss", None);
    }
    match (needs_fill && lease_ms > 0).then(|| ctx.grant_token(key, lease_ms)).flatten() {
        Some(token) => reply.bulk(format!("{TOKEN_PREFIX}{token:016x}").as_bytes()),
        None => reply.null(),
    }
    Ok(())
}

/// A stale value of another type is missing, as it is for every other command.
fn stale_string<'c>(ctx: &'c ReadCtx<'_>, key: &[u8]) -> Option<EntryRef<'c>> {
    ctx.peek_stale(key).filter(|entry| entry.string_len().is_some())
}

fn reply_entry(reply: &mut Reply<'_>, state: &str, entry: &EntryRef<'_>) -> Outcome<()> {
    reply_state(reply, state, Some(&entry.whole_string().ok_or(CommandError::WrongType)?.bytes()));
    Ok(())
}

/// Writes all of the reply but the token.
fn reply_state(reply: &mut Reply<'_>, state: &str, value: Option<&[u8]>) {
    reply.array(3);
    reply.bulk(state.as_bytes());
    match value {
        Some(value) => reply.bulk(value),
        None => reply.null(),
    }
}

/// Tokens are opaque, so a malformed one is no error: it is merely not valid.
fn parse_token(arg: &[u8]) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(arg).ok()?.strip_prefix(TOKEN_PREFIX)?, 16).ok()
}

fn fill(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let mut attributes = AttributeOptions::default();
    let mut expire_at = None;
    let mut argv = args.tail(4).iter();
    while let Some(arg) = argv.next() {
        if !attributes.parse(arg, &mut argv)? {
            let unit = Unit::from_option(arg).filter(|_| expire_at.is_none());
            let (unit, amount) = unit.zip(argv.next()).ok_or(CommandError::Syntax)?;
            expire_at = Some(unit.deadline(amount, ctx.now, "cache.fill")?);
        }
    }
    let key = args.at(1);
    if !ctx.redeem_token(key, parse_token(args.at(2)), attributes.tags) {
        return Ok(0);
    }
    ctx.set_string(key, args.at(3), expire_at);
    attributes.apply(ctx, key);
    Ok(1)
}

fn release(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let was_valid = parse_token(args.at(2)).is_some_and(|token| ctx.release_token(args.at(1), token));
    reply.integer(i64::from(was_valid));
}
