//! Unions, intersections and differences of sorted sets and sets, shown, counted or stored.
//!
//! The members of a set have the score 1. All keys must be at one primary.

mod combine;
mod rows;

use super::reply_scored;
use crate::error::{CommandError, Outcome, answer, answer_integer, integer};
use crate::{Args, ReadCtx, WriteCtx};
use combine::{Aggregate, Input, Operation, combine, count_intersection};
use effect::Kind;
use protocol::Reply;
pub(crate) use rows::COMMANDS;
use std::cmp::Ordering;
use std::ops::Range;
use store::EntryRef;

/// Which options an operation has.
#[derive(Clone, Copy)]
struct Form {
    operation: Operation,
    stores: bool,
    counts: bool,
}

const fn shown(operation: Operation) -> Form {
    Form { operation, stores: false, counts: false }
}

const fn stored(operation: Operation) -> Form {
    Form { operation, stores: true, counts: false }
}

/// The options after the keys.
struct Options {
    /// Of each key.
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    /// 0: none.
    limit: u64,
}

impl Options {
    fn parse(argv: &[&[u8]], keys: usize, form: Form) -> Outcome<Options> {
        let mut options =
            Options { weights: vec![1.0; keys], aggregate: Aggregate::Sum, with_scores: false, limit: 0 };
        let weighs = form.operation != Operation::Difference && !form.counts;
        let mut rest = argv;
        while let Some((option, argv)) = rest.split_first() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            rest = match argv {
                _ if weighs && argv.len() >= keys && is("weights") => {
                    let (weights, argv) = argv.split_at(keys);
                    for (weight, arg) in options.weights.iter_mut().zip(weights) {
                        let number = protocol::parse_f64(arg);
                        *weight = number.ok_or(CommandError::Other("weight value is not a float"))?;
                    }
                    argv
                }
                [how, argv @ ..] if weighs && is("aggregate") => {
                    options.aggregate = Aggregate::parse(how).ok_or(CommandError::Syntax)?;
                    argv
                }
                _ if !form.stores && !form.counts && is("withscores") => {
                    options.with_scores = true;
                    argv
                }
                [limit, argv @ ..] if form.counts && is("limit") => {
                    let limit = protocol::parse_i64(limit).and_then(|limit| u64::try_from(limit).ok());
                    options.limit = limit.ok_or(CommandError::Other("LIMIT can't be negative"))?;
                    argv
                }
                _ => return Err(CommandError::Syntax),
            };
        }
        Ok(options)
    }
}

/// Some of the arguments of a command.
type Words<'a> = &'a [&'a [u8]];

/// Splits the arguments after the key count at `count_at` into the keys and the rest.
fn keys_of<'a>(args: Args<'a>, count_at: usize, command: &str) -> Outcome<(Words<'a>, Words<'a>)> {
    let count = integer(args.at(count_at))?;
    if count < 1 {
        return Err(CommandError::Echo(format!("at least 1 input key is needed for '{command}' command")));
    }
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    args.tail(count_at + 1).split_at_checked(count).ok_or(CommandError::Syntax)
}

/// What the keys hold; the caller has seen that none of them holds anything else.
fn inputs<'e>(
    keys: &[&[u8]],
    options: &Options,
    look: impl Fn(&[u8]) -> Option<EntryRef<'e>>,
) -> Vec<Input<'e>> {
    let weighted = keys.iter().zip(&options.weights);
    weighted.filter_map(|(key, weight)| Input::of(look(key), *weight).ok()).collect()
}

fn zunion(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = show(ctx, args, "zunion", shown(Operation::Union), reply);
    answer(outcome, reply);
}

fn zinter(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = show(ctx, args, "zinter", shown(Operation::Intersection), reply);
    answer(outcome, reply);
}

fn zdiff(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = show(ctx, args, "zdiff", shown(Operation::Difference), reply);
    answer(outcome, reply);
}

fn show(
    ctx: &mut ReadCtx<'_>,
    args: Args<'_>,
    command: &str,
    form: Form,
    reply: &mut Reply<'_>,
) -> Outcome<()> {
    let (keys, argv) = keys_of(args, 1, command)?;
    for key in keys {
        Input::of(ctx.get(key), 1.0)?;
    }
    let options = Options::parse(argv, keys.len(), form)?;
    let (mut members, mut elements) = (Vec::new(), Vec::new());
    combine(
        inputs(keys, &options, |key| ctx.peek(key)),
        form.operation,
        options.aggregate,
        &mut |score, member| {
            elements.push((score, members.len()..members.len() + member.len()));
            members.extend_from_slice(member);
        },
    );
    let element = |(score, range): &(f64, Range<usize>)| (*score, &members[range.clone()]);
    elements.sort_unstable_by(|a, b| element(a).partial_cmp(&element(b)).unwrap_or(Ordering::Equal));
    let elements = elements.iter().map(element);
    reply_scored(reply, elements, options.with_scores);
    Ok(())
}

fn zintercard(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(count(ctx, args), reply);
}

fn count(ctx: &mut ReadCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let (keys, argv) = keys_of(args, 1, "zintercard")?;
    for key in keys {
        Input::of(ctx.get(key), 1.0)?;
    }
    let form = Form { counts: true, ..shown(Operation::Intersection) };
    let options = Options::parse(argv, keys.len(), form)?;
    let mut keys = keys.to_vec();
    keys.sort_unstable();
    keys.dedup();
    Ok(count_intersection(inputs(&keys, &options, |key| ctx.peek(key)), options.limit) as i64)
}

fn zunionstore(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(store(ctx, args, "zunionstore", stored(Operation::Union)), reply);
}

fn zinterstore(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(store(ctx, args, "zinterstore", stored(Operation::Intersection)), reply);
}

fn zdiffstore(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    answer_integer(store(ctx, args, "zdiffstore", stored(Operation::Difference)), reply);
}

fn store(ctx: &mut WriteCtx<'_>, args: Args<'_>, command: &str, form: Form) -> Outcome<i64> {
    let (keys, argv) = keys_of(args, 2, command)?;
    for key in keys {
        Input::of(ctx.read(key), 1.0)?;
    }
    let options = Options::parse(argv, keys.len(), form)?;
    let mut value = ctx.new_value(Kind::SortedSet);
    let inputs = inputs(keys, &options, |key| ctx.peek(key));
    combine(inputs, form.operation, options.aggregate, &mut |score, member| value.push_scored(score, member));
    ctx.store_value(args.at(1), value)
}
