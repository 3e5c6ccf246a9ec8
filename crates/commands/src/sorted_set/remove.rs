//! Commands that remove: members by name, by range, or from either end.

use super::bounds::Selection;
use super::{ROW, reply_element, sorted_set_of};
use crate::blocking::PopFirst;
use crate::distinct::distinct;
use crate::error::{CommandError, Outcome, answer, answer_integer, at_least, copies};
use crate::table::{CrossShard, EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use effect::{Effect, ElementsBuilder, Kind};
use protocol::{Reply, Version};
use std::ops::Range;
use store::SortedSetRef;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "zrem",
        arity: -3,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::DELETE))]),
        since: "1.2.0",
        complexity: "O(M*log(N)) with N being the number of elements in the sorted set and M the number of elements to be removed.",
        summary: "Removes one or more members from a sorted set. Deletes the sorted set if all members were removed.",
        event: EventRule::TAKES,
        run: Run::Write(|ctx, args, reply| answer_integer(remove(ctx, args), reply)),
        ..ROW
    },
    Command {
        name: "zremrangebyrank",
        since: "2.0.0",
        summary: "Removes members in a sorted set within a range of indexes. Deletes the sorted set if all members were removed.",
        event: EventRule::TAKES,
        run: Run::Write(zremrangebyrank),
        ..REMOVE_RANGE
    },
    Command {
        name: "zremrangebyscore",
        since: "1.2.0",
        summary: "Removes members in a sorted set within a range of scores. Deletes the sorted set if all members were removed.",
        event: EventRule::TAKES,
        run: Run::Write(zremrangebyscore),
        ..REMOVE_RANGE
    },
    Command {
        name: "zremrangebylex",
        since: "2.8.9",
        summary: "Removes members in a sorted set within a lexicographical range. Deletes the sorted set if all members were removed.",
        event: EventRule::TAKES,
        run: Run::Write(zremrangebylex),
        ..REMOVE_RANGE
    },
    Command {
        name: "zpopmin",
        shortcut: Shortcut::Batch,
        summary: "Returns the lowest-scoring members from a sorted set after removing them. Deletes the sorted set if the last member was popped.",
        event: EventRule::TAKES,
        run: Run::Write(|ctx, args, reply| answer(pop(ctx, args, End::Lowest, reply), reply)),
        ..POP
    },
    Command {
        name: "zpopmax",
        shortcut: Shortcut::Batch,
        summary: "Returns the highest-scoring members from a sorted set after removing them. Deletes the sorted set if the last member was popped.",
        event: EventRule::TAKES,
        run: Run::Write(|ctx, args, reply| answer(pop(ctx, args, End::Highest, reply), reply)),
        ..POP
    },
    Command {
        name: "zmpop",
        arity: -4,
        flags: Flags::WRITE.with(Flags::MOVABLE_KEYS),
        keys: Keys(&[KeySpec::counted(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::DELETE))]),
        since: "7.0.0",
        complexity: "O(K) + O(M*log(N)) where K is the number of provided keys, N being the number of elements in the sorted set, and M being the number of elements popped.",
        summary: "Returns the highest- or lowest-scoring members from one or more sorted sets after removing them. Deletes the sorted set if the last member was popped.",
        event: EventRule::TAKES.computed(mpop_event),
        cross_shard: CrossShard::AsBlocking("bzmpop"),
        run: Run::Write(zmpop),
        ..ROW
    },
];

const REMOVE_RANGE: Command = Command {
    arity: 4,
    flags: Flags::WRITE,
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::DELETE))]),
    complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements removed by the operation.",
    ..ROW
};
const POP: Command = Command {
    arity: -2,
    flags: Flags::WRITE.with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::DELETE))]),
    since: "5.0.0",
    complexity: "O(log(N)*M) with N being the number of elements in the sorted set, and M being the number of elements popped.",
    ..ROW
};

fn remove(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let key = args.at(1);
    let Some(set) = sorted_set_of(ctx.get(key))? else { return Ok(0) };
    let members = distinct(args.tail(2).iter().copied().filter(|member| set.score(member).is_some()));
    let len = set.len();
    if !members.is_empty() {
        ctx.drop_elements(key, Kind::SortedSet, &members, len);
    }
    Ok(members.len() as i64)
}

fn zremrangebyrank(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = Selection::ranks(args.at(2), args.at(3));
    answer_integer(outcome.and_then(|selection| remove_range(ctx, args.at(1), selection)), reply);
}

fn zremrangebyscore(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = Selection::scores(args.at(2), args.at(3));
    answer_integer(outcome.and_then(|selection| remove_range(ctx, args.at(1), selection)), reply);
}

fn zremrangebylex(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = Selection::members(args.at(2), args.at(3));
    answer_integer(outcome.and_then(|selection| remove_range(ctx, args.at(1), selection)), reply);
}

/// Members of one effect, which are copied for it.
const REMOVED_AT_ONCE: usize = 4_096;

fn remove_range(ctx: &mut WriteCtx<'_>, key: &[u8], selection: Selection<'_>) -> Outcome<i64> {
    let Some(set) = sorted_set_of(ctx.get(key))? else { return Ok(0) };
    let ranks = selection.resolve(set, false);
    let len = set.len();
    if ranks.len() == len {
        // Nothing is left: the members need not be named.
        ctx.remove(key);
        return Ok(len as i64);
    }
    copies(set.range(ranks.clone()).map(|(_, member)| member.len()).sum())?;
    // From the end, so that the ranks stay.
    for start in ranks.clone().step_by(REMOVED_AT_ONCE).rev() {
        let mut members = ElementsBuilder::new();
        let entries =
            sorted_set_of(ctx.peek(key))?.map(|set| set.range(start..ranks.end.min(start + REMOVED_AT_ONCE)));
        entries.into_iter().flatten().for_each(|(_, member)| members.push(member));
        ctx.emit(Effect::DropElements {
            db: ctx.db,
            key,
            kind: Kind::SortedSet,
            elements: members.elements(),
        });
    }
    Ok(ranks.len() as i64)
}

/// Which end elements are taken from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Lowest,
    Highest,
}

impl End {
    /// The ranks of `count` elements at this end.
    fn ranks(self, set: SortedSetRef<'_>, count: usize) -> Range<usize> {
        let len = set.len();
        let count = count.min(len);
        match self {
            End::Lowest => 0..count,
            End::Highest => len - count..len,
        }
    }
}

fn pop(ctx: &mut WriteCtx<'_>, args: Args<'_>, end: End, reply: &mut Reply<'_>) -> Outcome<()> {
    if args.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let count = match args.get(2) {
        None => 1,
        Some(arg) => at_least(0, arg, "value is out of range, must be positive")?,
    };
    let nested = args.len() == 3 && reply.version() == Version::Resp3;
    let (popped, len) = match sorted_set_of(ctx.get(args.at(1)))? {
        None => (Vec::new(), 0),
        Some(set) => (popped(set, end, count), set.len()),
    };
    take(ctx, args.at(1), &popped, len)?;
    reply.array(if nested { popped.len() } else { popped.len() * 2 });
    show(&popped, nested, reply);
    Ok(())
}

/// Elements at one end, the outermost first.
pub(super) fn popped(set: SortedSetRef<'_>, end: End, count: usize) -> Vec<(f64, Vec<u8>)> {
    let elements = set.range(end.ranks(set, count)).map(|(score, member)| (score, member.to_vec()));
    match end {
        End::Lowest => elements.collect(),
        End::Highest => elements.rev().collect(),
    }
}

/// Writes each of these elements.
pub(super) fn show(popped: &[(f64, Vec<u8>)], nested: bool, reply: &mut Reply<'_>) {
    for (score, member) in popped {
        reply_element(reply, (*score, member), true, nested);
    }
}

/// Removes these elements out of `len`.
pub(super) fn take(ctx: &mut WriteCtx<'_>, key: &[u8], popped: &[(f64, Vec<u8>)], len: usize) -> Outcome<()> {
    let members: Vec<&[u8]> = popped.iter().map(|(_, member)| member.as_slice()).collect();
    ctx.take_members(key, Kind::SortedSet, &members, len)
}

fn zmpop(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = pop_from_first(ctx, args.tail(1), reply).map(|popped| {
        if !popped {
            reply.null_array();
        }
    });
    answer(outcome, reply);
}

/// Pops from the first existing sorted set, given `numkeys key ... MIN|MAX [COUNT count]`. Returns false and
/// writes nothing if none exists.
pub(super) fn pop_from_first(ctx: &mut WriteCtx<'_>, argv: &[&[u8]], reply: &mut Reply<'_>) -> Outcome<bool> {
    let PopFirst { keys, end, count } = PopFirst::parse(argv, parse_end)?;
    for key in keys {
        let Some(set) = sorted_set_of(ctx.get(key))? else { continue };
        let popped = popped(set, end, count);
        let len = set.len();
        take(ctx, key, &popped, len)?;
        reply.array(2);
        reply.bulk(key);
        reply.array(popped.len());
        show(&popped, true, reply);
        return Ok(true);
    }
    Ok(false)
}

/// Parses MIN or MAX.
pub(super) fn parse_end(arg: &[u8]) -> Outcome<End> {
    match () {
        () if arg.eq_ignore_ascii_case(b"min") => Ok(End::Lowest),
        () if arg.eq_ignore_ascii_case(b"max") => Ok(End::Highest),
        () => Err(CommandError::Syntax),
    }
}

/// The keyspace event of ZMPOP and BZMPOP.
pub(super) fn mpop_event(args: Args<'_>, _: &Effect<'_>) -> &'static str {
    // The side follows the keys, which may be called `min` or `max` too.
    let side = (0..args.len()).rfind(|at| args.is(*at, "min") || args.is(*at, "max"));
    if side.is_some_and(|at| args.is(at, "max")) { "zpopmax" } else { "zpopmin" }
}
