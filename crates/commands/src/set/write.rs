//! Commands that add, remove and move members.

use super::{ROW, set_of};
use crate::distinct::distinct;
use crate::error::{Outcome, answer_integer};
use crate::events::adds;
use crate::table::{CrossShard, EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use effect::Kind;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "sadd",
        arity: -3,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::INSERT))]),
        since: "1.0.0",
        complexity: "O(1) for each element added, so O(N) to add N elements when the command is called with multiple arguments.",
        summary: "Adds one or more members to a set. Creates the key if it doesn't exist.",
        event: EventRule::ADDS,
        run: Run::Write(|ctx, args, reply| answer_integer(add(ctx, args), reply)),
        ..ROW
    },
    Command {
        name: "srem",
        arity: -3,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::DELETE))]),
        since: "1.0.0",
        complexity: "O(N) where N is the number of members to be removed.",
        summary: "Removes one or more members from a set. Deletes the set if the last member was removed.",
        event: EventRule::TAKES,
        run: Run::Write(|ctx, args, reply| answer_integer(remove(ctx, args), reply)),
        ..ROW
    },
    Command {
        name: "smove",
        arity: 4,
        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[
            KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::RW.with(KeyFlags::INSERT)),
        ]),
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Moves a member from one set to another.",
        event: EventRule::TAKES.computed(|_, effect| if adds(effect) { "sadd" } else { "srem" }),
        cross_shard: CrossShard::SetMove,
        run: Run::Write(|ctx, args, reply| answer_integer(move_member(ctx, args).map(i64::from), reply)),
        ..ROW
    },
];

fn add(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let key = args.at(1);
    let set = set_of(ctx.get(key))?;
    let is_new = |member: &&[u8]| set.is_none_or(|set| !set.contains(member));
    let members = distinct(args.tail(2).iter().copied().filter(is_new));
    let exists = set.is_some();
    if !members.is_empty() {
        ctx.put_elements(key, Kind::Set, exists, &members);
    }
    Ok(members.len() as i64)
}

fn remove(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let key = args.at(1);
    let Some(set) = set_of(ctx.get(key))? else { return Ok(0) };
    let members = distinct(args.tail(2).iter().copied().filter(|member| set.contains(member)));
    let len = set.len();
    if !members.is_empty() {
        ctx.drop_elements(key, Kind::Set, &members, len);
    }
    Ok(members.len() as i64)
}

fn move_member(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<bool> {
    let (from, to, member) = (args.at(1), args.at(2), args.at(3));
    let Some(source) = ctx.get(from) else { return Ok(false) };
    let source = set_of(Some(source))?.map(|set| (set.contains(member), set.len()));
    let target = set_of(ctx.get(to))?;
    let exists = target.is_some();
    let is_there = target.is_some_and(|set| set.contains(member));
    match source {
        Some((true, len)) if from != to => {
            ctx.drop_elements(from, Kind::Set, &[member], len);
            if !is_there {
                ctx.put_elements(to, Kind::Set, exists, &[member]);
            }
            Ok(true)
        }
        Some((contains, _)) => Ok(contains),
        None => Ok(false),
    }
}
