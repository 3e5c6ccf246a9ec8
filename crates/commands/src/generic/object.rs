//! OBJECT and MEMORY USAGE: what the store knows about one key. None of them counts as an access.

use super::ROW;
use crate::error::{CommandError, Outcome, answer, integer};
use crate::session::SessionCtx;
use crate::table::{Categories, Group, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, ReadCtx, Run};
use protocol::Reply;
use store::ValueRef;

/// What the rows of this file share, unless a row says otherwise.
const BASE: Command = Command {
    arity: 3,
    flags: Flags::READONLY,
    keys: Keys(&[KeySpec::at(2, KeyFlags::RO)]),
    since: "2.2.3",
    complexity: "O(1)",
    tips: &["nondeterministic_output"],
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "object",
    arity: -2,
    categories: Categories::NONE,
    since: "2.2.3",
    complexity: "Depends on subcommand.",
    summary: "A container for object introspection commands.",
    subcommands: SUBCOMMANDS,
    run: Run::Container,
    ..ROW
}];

const SUBCOMMANDS: &[Command] = &[
    Command {
        name: "object|encoding",
        summary: "Returns the internal encoding of a Redis object.",
        run: Run::Read(encoding),
        ..BASE
    },
    Command {
        name: "object|freq",
        since: "4.0.0",
        summary: "Returns the logarithmic access frequency counter of a Redis object.",
        run: Run::Read(freq),
        ..BASE
    },
    Command {
        name: "object|idletime",
        summary: "Returns the time since the last access to a Redis object.",
        run: Run::Read(idletime),
        ..BASE
    },
    Command {
        name: "object|refcount",
        summary: "Returns the reference count of a value of a key.",
        run: Run::Read(refcount),
        ..BASE
    },
    Command {
        name: "object|contenttype",
        since: "0.1.0",
        summary: "Returns the content type that a value was stored with.",
        tips: &[],
        run: Run::Read(content_type),
        ..BASE
    },
    Command {
        name: "object|pttl",
        since: "0.1.0",
        summary: "Returns what PTTL does, without counting a hit or a miss.",
        run: Run::Read(pttl),
        ..BASE
    },
    ROW.help("object|help", "6.2.0", help),
];

/// The row of MEMORY USAGE, for the MEMORY container.
pub(crate) const MEMORY_USAGE: Command = Command {
    name: "memory|usage",
    arity: -3,
    flags: Flags::READONLY,
    keys: Keys(&[KeySpec::at(2, KeyFlags::RO)]),
    categories: Categories::NONE,
    group: Group::Server,
    since: "4.0.0",
    complexity: "O(N) where N is the number of samples.",
    summary: "Estimates the memory usage of a key.",
    run: Run::Read(usage),
    ..ROW
};

/// Reference count that Redis reports for the small integers it shares.
const SHARED_REFERENCES: i64 = i32::MAX as i64;
/// Integers below this are shared in Redis.
const SHARED_INTEGERS: i64 = 10_000;

/// Redis 7.2's errors for OBJECT FREQ and OBJECT IDLETIME on an existing key. The idle time is also kept
/// under LFU, but clients use these errors to detect the eviction policy.
const FREQUENCY_NOT_TRACKED: &str = "ERR An LFU maxmemory policy is not selected, access frequency not tracked. \
     Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";
const IDLE_TIME_NOT_TRACKED: &str = "ERR An LFU maxmemory policy is selected, idle time not tracked. \
     Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";

fn encoding(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    match ctx.inspect_quietly(args.at(2)) {
        None => reply.null(),
        Some(entry) => reply.bulk(entry.encoding().as_bytes()),
    }
}

/// Also of a stale value, for the client that serves one.
fn content_type(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let key = args.at(2);
    match ctx.peek(key).or_else(|| ctx.peek_stale(key)).and_then(|entry| ctx.attributes_of(key, entry)) {
        Some(attributes) if !attributes.content_type.is_empty() => reply.bulk(&attributes.content_type),
        _ => reply.null(),
    }
}

fn pttl(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    reply.integer(match ctx.peek(args.at(2)).map(|entry| entry.expire_at()) {
        None => -2,
        Some(None) => -1,
        Some(Some(at)) => at.0.saturating_sub(ctx.now.0).cast_signed(),
    });
}

fn freq(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let is_lfu = ctx.policy.counts_frequency();
    match ctx.inspect_quietly(args.at(2)) {
        None => reply.null(),
        Some(_) if !is_lfu => reply.error(FREQUENCY_NOT_TRACKED),
        Some(entry) => reply.integer(i64::from(entry.frequency())),
    }
}

fn idletime(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let now = ctx.now;
    let is_lfu = ctx.policy.counts_frequency();
    match ctx.inspect_quietly(args.at(2)) {
        None => reply.null(),
        Some(_) if is_lfu => reply.error(IDLE_TIME_NOT_TRACKED),
        Some(entry) => reply.integer(i64::try_from(entry.idle_seconds(now)).unwrap_or(i64::MAX)),
    }
}

fn refcount(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    match ctx.inspect_quietly(args.at(2)) {
        None => reply.null(),
        Some(entry) => {
            let shared = match entry.value() {
                ValueRef::String(string) => string.as_integer(),
                _ => None,
            };
            let shared = shared.is_some_and(|value| (0..SHARED_INTEGERS).contains(&value));
            reply.integer(if shared { SHARED_REFERENCES } else { 1 });
        }
    }
}

const HELP: &[&str] = &[
    "OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ENCODING <key>",
    "    Return the kind of internal representation used in order to store the value",
    "    associated with a <key>.",
    "FREQ <key>",
    "    Return the access frequency index of the <key>. The returned integer is",
    "    proportional to the logarithm of the recent access frequency of the key.",
    "IDLETIME <key>",
    "    Return the idle time of the <key>, that is the approximated number of",
    "    seconds elapsed since the last access to the key.",
    "REFCOUNT <key>",
    "    Return the number of references of the value associated with the specified",
    "    <key>.",
    "HELP",
    "    Print this help.",
];

fn help(_ctx: &mut SessionCtx<'_>, _args: Args<'_>, reply: &mut Reply<'_>) {
    reply.array(HELP.len());
    for line in HELP {
        reply.simple(line);
    }
}

fn usage(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = is_plain_wanted(args).map(|is_plain| match ctx.peek(args.at(2)) {
        None => reply.null(),
        Some(entry) => {
            let bytes = if is_plain { entry.plain_memory_bytes() } else { entry.memory_bytes() };
            reply.integer(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
    });
    answer(outcome, reply);
}

/// SAMPLES is only validated: the size of an entry is known without sampling.
fn is_plain_wanted(args: Args<'_>) -> Outcome<bool> {
    let mut is_plain = false;
    let mut argv = args.tail(3).iter();
    while let Some(arg) = argv.next() {
        if arg.eq_ignore_ascii_case(b"plain") {
            is_plain = true;
        } else if !arg.eq_ignore_ascii_case(b"samples")
            || integer(argv.next().ok_or(CommandError::Syntax)?)? < 0
        {
            return Err(CommandError::Syntax);
        }
    }
    Ok(is_plain)
}
