//! SET, the commands that are a SET with fixed options, and MSETEX, which shares its options.

use super::compare::Comparison;
use super::{ROW, Unit, reply_string};
use crate::attributes::AttributeOptions;
use crate::error::{CommandError, Outcome, answer, answer_integer};
use crate::table::{CrossShard, EventRule, KeyFlags, KeySpec, Keys, Permission, Stores};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use effect::Effect;
use protocol::Reply;
use stdx::Wall;
use store::EntryRef;

/// What the rows of this file share, unless a row says otherwise.
const BASE: Command =
    Command { flags: Flags::WRITE.with(Flags::DENYOOM), since: "1.0.0", complexity: "O(1)", ..ROW };

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "set",
        arity: -3,
        shortcut: Shortcut::Set,
        keys: Keys(&[KeySpec::at(
            1,
            KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE).with(KeyFlags::VARIABLE_FLAGS),
        )
        .noted("RW and ACCESS due to the optional `GET` argument")]),
        summary: "Sets the string value of a key, ignoring its type. The key is created if it doesn't \
            exist.",
        event: EventRule { sets_ttl: true, ..EventRule::ADDS },
        permission: Permission::ReadsWithGet,
        stores: set_stores,
        run: Run::Write(set),
        ..BASE
    },
    Command {
        name: "setnx",
        arity: 3,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::OW.with(KeyFlags::INSERT))]),
        summary: "Set the string value of a key only when the key doesn't exist.",
        event: EventRule::ADDS.named("set"),
        run: Run::Write(setnx),
        ..BASE
    },
    Command {
        name: "setex",
        arity: 4,
        shortcut: Shortcut::Batch,
        keys: Keys(&[KeySpec::at(1, KeyFlags::OW.with(KeyFlags::UPDATE))]),
        since: "2.0.0",
        summary: "Sets the string value and expiration time of a key. Creates the key if it doesn't exist.",
        event: EventRule { sets_ttl: true, ..EventRule::OWN.named("set") },
        stores: |args| stores_with_ttl(args.at(2)),
        run: Run::Write(setex),
        ..BASE
    },
    Command {
        name: "psetex",
        arity: 4,
        shortcut: Shortcut::Batch,
        keys: Keys(&[KeySpec::at(1, KeyFlags::OW.with(KeyFlags::UPDATE))]),
        since: "2.6.0",
        summary: "Sets both string value and expiration time in milliseconds of a key. The key is \
            created if it doesn't exist.",
        event: EventRule { sets_ttl: true, ..EventRule::OWN.named("set") },
        stores: |args| stores_with_ttl(args.at(2)),
        run: Run::Write(psetex),
        ..BASE
    },
    Command {
        name: "getset",
        arity: 3,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
        summary: "Returns the previous string value of a key after setting it to a new value.",
        event: EventRule::ADDS.named("set"),
        run: Run::Write(getset),
        ..BASE
    },
    Command {
        name: "msetex",
        arity: -4,
        flags: BASE.flags.with(Flags::MOVABLE_KEYS),
        keys: Keys(&[KeySpec::counted_pairs(1, KeyFlags::OW.with(KeyFlags::UPDATE))]),
        since: "8.4.0",
        complexity: "O(N) where N is the number of keys to set.",
        summary: "Sets several strings with one expiration time: all of them, or none if NX or XX fails.",
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        event: EventRule { repeats: true, follows_expire: true, ..EventRule::OWN.named("set") },
        cross_shard: CrossShard::CopiesKeepingTtl(|args| {
            parse_msetex(args).is_ok_and(|(_, options)| options.keep_deadline)
        }),
        run: Run::Write(|ctx, args, reply| answer_integer(msetex(ctx, args), reply)),
        ..BASE
    },
];

/// The options of SET.
#[derive(Default)]
struct Options<'a> {
    /// Whether the key must exist (XX) or must not (NX).
    exists: Option<bool>,
    /// The value must compare with this argument (IFEQ, IFNE, IFDEQ, IFDNE).
    compared: Option<(Comparison, &'a [u8])>,
    get: bool,
    keep_deadline: bool,
    deadline: Option<(Unit, &'a [u8])>,
    attributes: AttributeOptions<'a>,
}

impl<'a> Options<'a> {
    #[inline]
    fn set(&self, ctx: &mut WriteCtx<'_>, key: &[u8], value: &[u8], expire_at: Option<Wall>) {
        match self.keep_deadline {
            true => ctx.set_string_keeping_ttl(key, value, expire_at),
            false => ctx.set_string(key, value, expire_at),
        }
    }

    /// Reads the arguments after the value. An option may be repeated, the last counts; one that contradicts
    /// an earlier one is a syntax error (Redis's `parseExtendedStringArgumentsOrReply`).
    fn parse(args: &'a [&'a [u8]]) -> Outcome<Options<'a>> {
        let mut options = Options::default();
        let mut argv = args.iter();
        while let Some(arg) = argv.next() {
            if arg.eq_ignore_ascii_case(b"nx") && options.exists != Some(true) {
                options.exists = Some(false);
            } else if arg.eq_ignore_ascii_case(b"xx") && options.exists != Some(false) {
                options.exists = Some(true);
            } else if options.exists.is_none()
                && let Some(comparison) = Comparison::from_option(arg)
                && options.compared.is_none_or(|(earlier, _)| earlier == comparison)
            {
                options.compared = Some((comparison, argv.next().ok_or(CommandError::Syntax)?));
            } else if arg.eq_ignore_ascii_case(b"get") {
                options.get = true;
            } else if arg.eq_ignore_ascii_case(b"keepttl") && options.deadline.is_none() {
                options.keep_deadline = true;
            } else if let Some(unit) = Unit::from_option(arg) {
                let amount = argv.next().ok_or(CommandError::Syntax)?;
                let another = options.deadline.is_some_and(|(earlier, _)| earlier != unit);
                if options.keep_deadline || another {
                    return Err(CommandError::Syntax);
                }
                options.deadline = Some((unit, amount));
            } else if !options.attributes.parse(arg, &mut argv)? {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }

    fn allow(&self, entry: Option<&EntryRef<'_>>) -> Outcome<bool> {
        if self.exists.is_some_and(|exists| exists != entry.is_some()) {
            return Ok(false);
        }
        self.compared.map_or(Ok(true), |(comparison, operand)| comparison.is_met(entry, operand))
    }
}

/// The options of a valid SET that has TAGS, CONTENTTYPE or STALE.
fn options_with_attributes(args: Args<'_>) -> Option<Options<'_>> {
    Options::parse(args.tail(3)).ok().filter(|options| options.attributes.is_given)
}

fn set_stores(args: Args<'_>) -> Stores {
    match Options::parse(args.tail(3)) {
        Ok(Options { exists: None, compared: None, get: false, deadline, .. }) => match deadline {
            None => Stores::Always,
            Some((Unit::Seconds | Unit::Milliseconds, ttl)) => stores_with_ttl(ttl),
            // The time may have passed.
            Some(_) => Stores::Perhaps,
        },
        _ => Stores::Perhaps,
    }
}

fn stores_with_ttl(ttl: &[u8]) -> Stores {
    // A far greater one may overflow the expiry time, which is an error.
    let is_valid = protocol::parse_i64(ttl).is_some_and(|ttl| (1..=i64::from(u32::MAX)).contains(&ttl));
    if is_valid { Stores::Always } else { Stores::Perhaps }
}

/// Whether a SET may have the option GET. A tag of that name is none.
pub(crate) fn has_get(args: Args<'_>) -> bool {
    (3..args.len()).any(|at| args.is(at, "get")) && options_with_attributes(args).is_none_or(|it| it.get)
}

/// Likewise KEEPTTL.
pub(crate) fn has_keepttl(args: Args<'_>) -> bool {
    (3..args.len()).any(|at| args.is(at, "keepttl"))
        && options_with_attributes(args).is_none_or(|it| it.keep_deadline)
}

pub(crate) fn set(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if args.len() == 3 {
        ctx.set_string(args.at(1), args.at(2), None);
        reply.ok();
        return;
    }
    let outcome = Options::parse(args.tail(3)).and_then(|options| set_with(ctx, args, &options, reply));
    answer(outcome, reply);
}

fn set_with(
    ctx: &mut WriteCtx<'_>,
    args: Args<'_>,
    options: &Options<'_>,
    reply: &mut Reply<'_>,
) -> Outcome<()> {
    let (key, value) = (args.at(1), args.at(2));
    let mut expire_at = match options.deadline {
        Some((unit, amount)) => Some(unit.deadline(amount, ctx.now, "set")?),
        None => None,
    };
    let looks =
        options.get || options.exists.is_some() || options.compared.is_some() || options.keep_deadline;
    if looks {
        let is_read = options.get || (options.compared.is_some() && ctx.peek(key).is_some());
        let entry = if is_read { ctx.read(key) } else { ctx.get(key) };
        let is_met = options.allow(entry.as_ref())?;
        if options.keep_deadline {
            expire_at = entry.as_ref().and_then(|entry| entry.expire_at());
        }
        if options.get {
            reply_string(reply, entry)?;
        }
        if !is_met {
            if !options.get {
                reply.null();
            }
            return Ok(());
        }
    }
    if expire_at.is_some_and(|at| at <= ctx.now) && !options.keep_deadline {
        set_expired(ctx, key, value, expire_at, &options.attributes);
    } else {
        options.set(ctx, key, value, expire_at);
        options.attributes.apply(ctx, key);
    }
    if !options.get {
        reply.ok();
    }
    Ok(())
}

/// A write whose expiry time has passed deletes the key, unless the value may still be served as stale.
#[cold]
fn set_expired(
    ctx: &mut WriteCtx<'_>,
    key: &[u8],
    value: &[u8],
    expire_at: Option<Wall>,
    attributes: &AttributeOptions<'_>,
) {
    if attributes.stale_ms > 0 {
        ctx.set_string(key, value, expire_at);
        attributes.apply(ctx, key);
    } else if ctx.peek(key).is_some() {
        ctx.remove(key);
    } else {
        ctx.remove_stale(key);
    }
}

fn setnx(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let free = ctx.get(args.at(1)).is_none();
    if free {
        ctx.set_string(args.at(1), args.at(2), None);
    }
    reply.integer(i64::from(free));
}

fn setex(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    set_until(ctx, args, Unit::Seconds.deadline(args.at(2), ctx.now, "setex"), reply);
}

fn psetex(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    set_until(ctx, args, Unit::Milliseconds.deadline(args.at(2), ctx.now, "psetex"), reply);
}

fn set_until(ctx: &mut WriteCtx<'_>, args: Args<'_>, deadline: Outcome<Wall>, reply: &mut Reply<'_>) {
    let outcome = deadline.map(|at| {
        ctx.set_string(args.at(1), args.at(3), Some(at));
        reply.ok();
    });
    answer(outcome, reply);
}

fn getset(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = reply_string(reply, ctx.read(args.at(1)));
    if outcome.is_ok() {
        ctx.set_string(args.at(1), args.at(2), None);
    }
    answer(outcome, reply);
}

/// The keys and values of MSETEX, and its options.
fn parse_msetex(args: Args<'_>) -> Outcome<(&[&[u8]], Options<'_>)> {
    let count = protocol::parse_i64(args.at(1)).filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    let count = count.ok_or(CommandError::Other("invalid numkeys value"))? as usize;
    let parts = args.tail(2).split_at_checked(2 * count);
    let (pairs, options) = parts.ok_or(CommandError::Other("wrong number of key-value pairs"))?;
    let options = Options::parse(options)?;
    if options.get || options.compared.is_some() || options.attributes.is_given {
        return Err(CommandError::Syntax);
    }
    Ok((pairs, options))
}

fn msetex(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let (pairs, options) = parse_msetex(args)?;
    let at = options.deadline.map(|(unit, amount)| unit.deadline(amount, ctx.now, "msetex")).transpose()?;
    if options.exists.is_some() {
        for key in pairs.iter().step_by(2) {
            if !options.allow(ctx.get(key).as_ref())? {
                return Ok(0);
            }
        }
    }
    for pair in pairs.as_chunks::<2>().0 {
        let (key, value) = (pair[0], pair[1]);
        let kept = if options.keep_deadline { ctx.peek(key).and_then(|it| it.expire_at()) } else { None };
        options.set(ctx, key, value, kept);
        // A separate effect: another primary gets only the effects, and must tell a new TTL from a kept one.
        if at.is_some() {
            ctx.emit(Effect::ExpireAt { db: ctx.db, key, at });
        }
    }
    Ok(1)
}
