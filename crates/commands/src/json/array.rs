//! The commands that change arrays.

use super::path::Path;
use super::{WRITE, change_each, reply_each, reply_len, replying, text};
use crate::error::{CommandError, Outcome, integer};
use crate::{Args, Command, Flags, Run, WriteCtx};
use protocol::Reply;
use store::json::{Builder, Json};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "json.arrappend",
        arity: -4,
        summary: "Appends JSON values to the arrays at a path.",
        run: Run::Write(|ctx, args, reply| replying(reply, |reply| insert(ctx, args, None, reply))),
        ..WRITE
    },
    Command {
        name: "json.arrinsert",
        arity: -5,
        summary: "Inserts JSON values before an index of the arrays at a path.",
        run: Run::Write(|ctx, args, reply| {
            replying(reply, |reply| insert(ctx, args, Some(integer(args.at(3))?), reply));
        }),
        ..WRITE
    },
    Command {
        name: "json.arrpop",
        arity: -2,
        flags: Flags::WRITE,
        summary: "Removes and returns an element of the arrays at a path, by default the last.",
        run: Run::Write(|ctx, args, reply| replying(reply, |reply| pop(ctx, args, reply))),
        ..WRITE
    },
    Command {
        name: "json.arrtrim",
        arity: 5,
        flags: Flags::WRITE,
        summary: "Trims the arrays at a path to an inclusive range.",
        run: Run::Write(|ctx, args, reply| replying(reply, |reply| trim(ctx, args, reply))),
        ..WRITE
    },
];

pub(super) const NO_ARRAY: &str = "not an array";

/// An index, counted from the end if it is negative.
fn absolute(index: i64, len: usize) -> i64 {
    if index < 0 { len as i64 + index } else { index }
}

/// The nearest position from 0 to `len`.
pub(super) fn bound(index: i64, len: usize) -> usize {
    absolute(index, len).clamp(0, len as i64) as usize
}

/// The position of the nearest element; 0 if there is none.
pub(super) fn nearest(index: i64, len: usize) -> usize {
    bound(index, len).min(len.saturating_sub(1))
}

/// Appends if there is no index.
fn insert(ctx: &mut WriteCtx<'_>, args: Args<'_>, index: Option<i64>, reply: &mut Reply<'_>) -> Outcome<()> {
    let path = Path::parse(args.at(2))?;
    let values = args.tail(3 + usize::from(index.is_some()));
    let mut builder = Builder::default();
    builder.begin_array()?;
    for value in values {
        builder.push(Json::of(&text::parse(value)?))?;
    }
    builder.end()?;
    let part = builder.finish();
    let results = change_each(ctx, args.at(1), &path, |plan, found| {
        let Json::Array(elements) = found.value else { return Ok(None) };
        let len = plan.work.count(elements)?;
        let at = index.map_or(Some(len), |index| usize::try_from(absolute(index, len)).ok());
        let at = at.filter(|at| *at <= len).ok_or(CommandError::Other("index out of bounds"))?;
        plan.splice(found, at..at, part.clone()).map(|()| Some(len + values.len()))
    })?;
    reply_each(reply, &path, NO_ARRAY, results, reply_len)
}

fn pop(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    if args.len() > 4 {
        return Err(CommandError::Syntax);
    }
    let path = Path::parse(args.get(2).unwrap_or(b"."))?;
    let index = args.get(3).map_or(Ok(-1), integer)?;
    let mut output_bytes = 0;
    let results = change_each(ctx, args.at(1), &path, |plan, found| {
        let Json::Array(elements) = found.value else { return Ok(None) };
        let at = nearest(index, plan.work.count(elements)?);
        let Some((_, element)) = elements.iter_from(at).next() else { return Ok(Some(None)) };
        let popped = text::compact(element)?;
        output_bytes += popped.len();
        text::OutputLimit::default().check(output_bytes)?;
        plan.splice(found, at..at + 1, elements.part([])).map(|()| Some(Some(popped)))
    })?;
    reply_each(reply, &path, NO_ARRAY, results, |reply, popped| match popped {
        Some(text) => reply.bulk(&text),
        None => reply.null(),
    })
}

fn trim(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let path = Path::parse(args.at(2))?;
    let start = integer(args.at(3))?;
    let stop = integer(args.at(4))?;
    let results = change_each(ctx, args.at(1), &path, |plan, found| {
        let Json::Array(elements) = found.value else { return Ok(None) };
        let len = plan.work.count(elements)?;
        let start = bound(start, len);
        let end = (bound(stop, len) + 1).clamp(start, len);
        for cut in [0..start, end..len].into_iter().filter(|cut| !cut.is_empty()) {
            plan.splice(found, cut, elements.part([]))?;
        }
        Ok(Some(end - start))
    })?;
    reply_each(reply, &path, NO_ARRAY, results, reply_len)
}
