//! Pushes and pops: the commands on the ends of one list.

use super::{End, Found, ROW, list_of};
use crate::blocking::PopFirst;
use crate::error::{CommandError, Outcome, answer, answer_integer};
use crate::events::{adds, list_event};
use crate::table::{CrossShard, EventRule, KeyFlags, KeySpec, Keys, Stores};
use crate::{Args, Command, Flags, Properties, Run, Shortcut, WriteCtx};
use effect::Effect;
use protocol::Reply;
use store::ListRef;

const PUSH: Command = Command {
    arity: -3,
    flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::INSERT))]),
    complexity: "O(1) for each element added, so O(N) to add N elements when the command is called \
        with multiple arguments.",
    ..ROW
};

const POP: Command = Command {
    arity: -2,
    flags: Flags::WRITE.with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::DELETE))]),
    since: "1.0.0",
    complexity: "O(N) where N is the number of elements returned",
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "lpush",
        shortcut: Shortcut::Batch,
        properties: PUSH.properties.with(Properties::PUSHES_LEFT),
        since: "1.0.0",
        summary: "Prepends one or more elements to a list. Creates the key if it doesn't exist.",
        stores: |_| Stores::UnlessWrongType,
        run: Run::Write(|ctx, args, reply| answer_integer(push(ctx, args, End::Left, true), reply)),
        ..PUSH
    },
    Command {
        name: "rpush",
        shortcut: Shortcut::Batch,
        properties: PUSH.properties.with(Properties::PUSHES_RIGHT),
        since: "1.0.0",
        summary: "Appends one or more elements to a list. Creates the key if it doesn't exist.",
        stores: |_| Stores::UnlessWrongType,
        run: Run::Write(|ctx, args, reply| answer_integer(push(ctx, args, End::Right, true), reply)),
        ..PUSH
    },
    Command {
        name: "lpushx",
        shortcut: Shortcut::Batch,
        properties: PUSH.properties.with(Properties::PUSHES_LEFT),
        since: "2.2.0",
        summary: "Prepends one or more elements to a list only when the list exists.",
        event: EventRule::TAKES.named("lpush"),
        run: Run::Write(|ctx, args, reply| answer_integer(push(ctx, args, End::Left, false), reply)),
        ..PUSH
    },
    Command {
        name: "rpushx",
        shortcut: Shortcut::Batch,
        properties: PUSH.properties.with(Properties::PUSHES_RIGHT),
        since: "2.2.0",
        summary: "Appends an element to a list only when the list exists.",
        event: EventRule::TAKES.named("rpush"),
        run: Run::Write(|ctx, args, reply| answer_integer(push(ctx, args, End::Right, false), reply)),
        ..PUSH
    },
    Command {
        name: "lpop",
        shortcut: Shortcut::Batch,
        summary: "Returns the first elements in a list after removing it. Deletes the list if the last \
            element was popped.",
        run: Run::Write(lpop),
        ..POP
    },
    Command {
        name: "rpop",
        shortcut: Shortcut::Batch,
        summary: "Returns and removes the last elements of a list. Deletes the list if the last element \
            was popped.",
        run: Run::Write(rpop),
        ..POP
    },
    Command {
        name: "lmpop",
        arity: -4,
        flags: Flags::WRITE.with(Flags::MOVABLE_KEYS),
        keys: Keys(&[KeySpec::counted(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::DELETE))]),
        since: "7.0.0",
        complexity: "O(N+M) where N is the number of provided keys and M is the number of elements returned.",
        summary: "Returns multiple elements from a list after removing them. Deletes the list if the last \
            element was popped.",
        event: EventRule::TAKES.computed(mpop_event),
        cross_shard: CrossShard::AsBlocking("blmpop"),
        run: Run::Write(lmpop),
        ..ROW
    },
];

fn push(ctx: &mut WriteCtx<'_>, args: Args<'_>, end: End, makes: bool) -> Outcome<i64> {
    let key = args.at(1);
    let found = list_of(ctx.get(key))?.map(|list| Found::of(&list));
    if found.is_none() && !makes {
        return Ok(0);
    }
    let mut found = found.unwrap_or_default();
    found.push(ctx, key, end, args.tail(2));
    Ok(found.len as i64)
}

fn lpop(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = pop(ctx, args, End::Left, "lpop", reply);
    answer(outcome, reply);
}

fn rpop(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = pop(ctx, args, End::Right, "rpop", reply);
    answer(outcome, reply);
}

fn pop(
    ctx: &mut WriteCtx<'_>,
    args: Args<'_>,
    end: End,
    name: &'static str,
    reply: &mut Reply<'_>,
) -> Outcome<()> {
    let key = args.at(1);
    let count = match args.tail(2) {
        [] => None,
        [count] => Some(count_of(count)?),
        _ => return Err(CommandError::Arity(name)),
    };
    let Some(list) = list_of(ctx.get(key))? else {
        match count {
            None => reply.null(),
            Some(_) => reply.null_array(),
        }
        return Ok(());
    };
    let mut found = Found::of(&list);
    let count = match count {
        None => {
            reply_popped(&list, end, 1, reply);
            1
        }
        Some(count) => {
            let count = count.min(found.len);
            reply.array(count);
            reply_popped(&list, end, count, reply);
            count
        }
    };
    if count > 0 {
        found.pop(ctx, key, end, count);
    }
    Ok(())
}

/// How many elements to pop, as Redis's `getPositiveLongFromObjectOrReply` wants it.
fn count_of(arg: &[u8]) -> Outcome<usize> {
    let count = protocol::parse_i64(arg).and_then(|count| usize::try_from(count).ok());
    count.ok_or(CommandError::Other("value is out of range, must be positive"))
}

/// Writes `count` elements from one end, the outermost first.
pub(super) fn reply_popped(list: &ListRef<'_>, end: End, count: usize, reply: &mut Reply<'_>) {
    match end {
        End::Left if count == 1 => list.first().into_iter().for_each(|element| reply.bulk(element)),
        End::Right if count == 1 => list.last().into_iter().for_each(|element| reply.bulk(element)),
        End::Left => list.iter().take(count).for_each(|element| reply.bulk(element)),
        End::Right => list.iter_back_from(usize::MAX).take(count).for_each(|element| reply.bulk(element)),
    }
}

fn lmpop(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = pop_first(ctx, args.tail(1), reply).map(|popped| {
        if !popped {
            reply.null_array();
        }
    });
    answer(outcome, reply);
}

/// Pops from the first existing list, given `numkeys key ... LEFT|RIGHT [COUNT count]`. Returns false and
/// writes nothing if none exists.
pub(super) fn pop_first(ctx: &mut WriteCtx<'_>, argv: &[&[u8]], reply: &mut Reply<'_>) -> Outcome<bool> {
    let PopFirst { keys, end, count } = PopFirst::parse(argv, End::parse)?;
    for key in keys {
        let Some(list) = list_of(ctx.get(key))? else { continue };
        let mut found = Found::of(&list);
        let count = count.min(list.len());
        reply.array(2);
        reply.bulk(key);
        reply.array(count);
        reply_popped(&list, end, count, reply);
        found.pop(ctx, key, end, count);
        return Ok(true);
    }
    Ok(false)
}

/// The keyspace event of LMPOP and BLMPOP.
pub(super) fn mpop_event(args: Args<'_>, effect: &Effect<'_>) -> &'static str {
    let end =
        args.iter().rfind(|arg| arg.eq_ignore_ascii_case(b"LEFT") || arg.eq_ignore_ascii_case(b"RIGHT"));
    list_event(adds(effect), end.is_some_and(|end| end.eq_ignore_ascii_case(b"LEFT")))
}
