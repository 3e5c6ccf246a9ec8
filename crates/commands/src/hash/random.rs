//! HRANDFIELD.

use super::{ROW, hash_of};
use crate::error::{Outcome, answer};
use crate::sample::{Sample, count_and_option};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Properties, ReadCtx, Run};
use protocol::{Reply, Version};
use stdx::Random;
use store::HashRef;

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "hrandfield",
    arity: -2,
    flags: Flags::READONLY,
    keys: Keys(&[KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
    since: "6.2.0",
    complexity: "O(N) where N is the number of fields returned",
    summary: "Returns one or more random fields from a hash.",
    tips: &["nondeterministic_output"],
    properties: Properties::DRAWS_AT_RANDOM,
    run: Run::Read(hrandfield),
    ..ROW
}];

fn hrandfield(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = if args.len() == 2 { one(ctx, args, reply) } else { several(ctx, args, reply) };
    answer(outcome, reply);
}

fn one(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let mut random = ctx.random(args.at(1));
    match hash_of(ctx.get(args.at(1)))?.and_then(|hash| hash.random(&mut random)) {
        Some((field, _)) => reply.bulk(field),
        None => reply.null(),
    }
    Ok(())
}

fn several(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let (count, with_values) = count_and_option(args, "WITHVALUES")?;
    let mut random = ctx.random(args.at(1));
    let Some(hash) = hash_of(ctx.get(args.at(1)))? else {
        reply.array(0);
        return Ok(());
    };
    let nested = with_values && reply.version() == Version::Resp3;
    let fields = sampled(hash, count, &mut random);
    reply.array(if with_values && !nested { fields.len() * 2 } else { fields.len() });
    for (field, value) in fields {
        if nested {
            reply.array(2);
        }
        reply.bulk(field);
        if with_values {
            reply.bulk(value);
        }
    }
    Ok(())
}

/// `count` random fields with their values; a negative count allows repeats.
fn sampled<'h>(hash: HashRef<'h>, count: i64, random: &mut Random) -> Vec<(&'h [u8], &'h [u8])> {
    let sample = Sample::of(count, hash.len());
    if !hash.has_many_due() {
        return sample.draw(hash.iter(), hash.len(), |random| hash.random(random), |pair| pair.0, random);
    }
    // Drawing from the hash would mostly meet expired fields, so the live ones are collected first.
    let fields: Vec<_> = hash.iter().collect();
    let sample = if let Sample::Few(count) = sample { Sample::Many(count) } else { sample };
    let one = |random: &mut Random| fields.get(random.below(fields.len() as u64) as usize).copied();
    sample.draw(fields.iter().copied(), fields.len(), one, |pair| pair.0, random)
}
