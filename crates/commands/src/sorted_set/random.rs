//! ZRANDMEMBER.

use super::{ROW, reply_scored, sorted_set_of};
use crate::error::{Outcome, answer};
use crate::sample::{Sample, count_and_option};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Properties, ReadCtx, Run};
use protocol::Reply;

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "zrandmember",
    arity: -2,
    flags: Flags::READONLY,
    keys: Keys(&[KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
    since: "6.2.0",
    complexity: "O(N) where N is the number of members returned",
    summary: "Returns one or more random members from a sorted set.",
    tips: &["nondeterministic_output"],
    properties: Properties::DRAWS_AT_RANDOM,
    run: Run::Read(zrandmember),
    ..ROW
}];

fn zrandmember(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = if args.len() == 2 { one(ctx, args, reply) } else { several(ctx, args, reply) };
    answer(outcome, reply);
}

fn one(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let mut random = ctx.random(args.at(1));
    match sorted_set_of(ctx.get(args.at(1)))?.and_then(|set| set.random(&mut random)) {
        Some((_, member)) => reply.bulk(member),
        None => reply.null(),
    }
    Ok(())
}

fn several(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let (count, with_scores) = count_and_option(args, "WITHSCORES")?;
    let mut random = ctx.random(args.at(1));
    let elements = match sorted_set_of(ctx.get(args.at(1)))? {
        None => Vec::new(),
        Some(set) => Sample::of(count, set.len()).draw(
            set.iter(),
            set.len(),
            |random| set.random(random),
            |it| it.1,
            &mut random,
        ),
    };
    reply_scored(reply, elements.into_iter(), with_scores);
    Ok(())
}
