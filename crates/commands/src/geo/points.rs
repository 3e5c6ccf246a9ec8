//! GEOADD, and what is asked of single members.

use super::area::distance;
use super::{Position, ROW, cell, parse_position, position_of_member, reply_distance, reply_position, unit};
use crate::error::{CommandError, Outcome, answer, answer_integer};
use crate::sorted_set::add::{Conditions, add};
use crate::sorted_set::{Scored, sorted_set_of};
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, ReadCtx, Run, Shortcut, WriteCtx};
use protocol::Reply;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "geoadd",
        arity: -5,
        flags: Flags::WRITE.with(Flags::DENYOOM),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
        since: "3.2.0",
        complexity: "O(log(N)) for each item added, where N is the number of elements in the sorted set.",
        summary: "Adds one or more members to a geospatial index. The key is created if it doesn't exist.",
        event: EventRule::OWN.named("zadd"),
        run: Run::Write(|ctx, args, reply| answer_integer(add_positions(ctx, args), reply)),
        ..ROW
    },
    Command {
        name: "geodist",
        arity: -4,
        shortcut: Shortcut::Batch,
        complexity: "O(1)",
        summary: "Returns the distance between two members of a geospatial index.",
        run: Run::Read(|ctx, args, reply| answer(show_distance(ctx, args, reply), reply)),
        ..READ
    },
    Command {
        name: "geohash",
        arity: -2,
        complexity: "O(1) for each member requested.",
        summary: "Returns members from a geospatial index as geohash strings.",
        run: Run::Read(geohash),
        ..READ
    },
    Command {
        name: "geopos",
        arity: -2,
        complexity: "O(1) for each member requested.",
        summary: "Returns the longitude and latitude of members from a geospatial index.",
        run: Run::Read(geopos),
        ..READ
    },
];

const READ: Command = Command {
    flags: Flags::READONLY,
    keys: Keys(&[KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
    since: "3.2.0",
    ..ROW
};

fn add_positions(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let mut conditions = Conditions::default();
    let mut with_changed = false;
    let mut argv = args.tail(2);
    while let Some((arg, rest)) = argv.split_first() {
        if arg.eq_ignore_ascii_case(b"nx") {
            conditions.only_new = true;
        } else if arg.eq_ignore_ascii_case(b"xx") {
            conditions.only_existing = true;
        } else if arg.eq_ignore_ascii_case(b"ch") {
            with_changed = true;
        } else {
            break;
        }
        argv = rest;
    }
    let contradicts = conditions.only_new && conditions.only_existing;
    if contradicts || argv.is_empty() || !argv.len().is_multiple_of(3) {
        return Err(CommandError::Syntax);
    }
    let mut elements: Vec<Scored<'_>> = Vec::with_capacity(argv.len() / 3);
    for triple in argv.as_chunks::<3>().0 {
        let position = parse_position(triple[0], triple[1])?;
        elements.push((cell::score_of(position), triple[2]));
    }
    Ok(add(ctx, args.at(1), &elements, conditions)?.count(with_changed))
}

fn show_distance(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let metres = match args.tail(4) {
        [] => 1.0,
        [arg] => unit(arg)?,
        _ => return Err(CommandError::Syntax),
    };
    let positions = sorted_set_of(ctx.get(args.at(1)))?
        .and_then(|set| Some((position_of_member(set, args.at(2))?, position_of_member(set, args.at(3))?)));
    match positions {
        None => reply.null(),
        Some((from, to)) => reply_distance(reply, distance(from, to) / metres),
    }
    Ok(())
}

fn geohash(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = show_each(ctx, args, reply, |reply, position| match position {
        Some(position) => reply.bulk(&cell::text_of(position)),
        None => reply.null(),
    });
    answer(outcome, reply);
}

fn geopos(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = show_each(ctx, args, reply, |reply, position| match position {
        Some(position) => reply_position(reply, position),
        None => reply.null_array(),
    });
    answer(outcome, reply);
}

fn show_each(
    ctx: &mut ReadCtx<'_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    show: fn(&mut Reply<'_>, Option<Position>),
) -> Outcome<()> {
    let set = sorted_set_of(ctx.get(args.at(1)))?;
    let members = args.tail(2);
    reply.array(members.len());
    for member in members {
        show(reply, set.and_then(|set| position_of_member(set, member)));
    }
    Ok(())
}
