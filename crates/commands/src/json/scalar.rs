//! The commands that change numbers, booleans and strings.

use super::compare::as_float;
use super::get::write_resp;
use super::path::Path;
use super::{WRITE, change_each, reply_each, reply_len, replying, wrong_value};
use crate::error::{CommandError, Outcome};
use crate::{Args, Command, Run, WriteCtx};
use protocol::{Reply, Version};
use store::json::Json;
use store::json::text::{self, Writer};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "json.numincrby",
        arity: 4,
        summary: "Adds a number to the numbers at a path.",
        run: Run::Write(|ctx, args, reply| replying(reply, |reply| calculate(ctx, args, ADD, reply))),
        ..WRITE
    },
    Command {
        name: "json.nummultby",
        arity: 4,
        summary: "Multiplies the numbers at a path by a number.",
        run: Run::Write(|ctx, args, reply| replying(reply, |reply| calculate(ctx, args, MULTIPLY, reply))),
        ..WRITE
    },
    Command {
        name: "json.toggle",
        arity: 3,
        since: "2.0.0",
        summary: "Negates the booleans at a path.",
        run: Run::Write(|ctx, args, reply| replying(reply, |reply| toggle(ctx, args, reply))),
        ..WRITE
    },
    Command {
        name: "json.strappend",
        arity: -3,
        summary: "Appends a JSON string to the strings at a path.",
        run: Run::Write(|ctx, args, reply| replying(reply, |reply| append(ctx, args, reply))),
        ..WRITE
    },
];

/// An operation on two integers, and on any other two numbers.
struct Operation {
    exact: fn(i64, i64) -> Option<i64>,
    inexact: fn(f64, f64) -> f64,
}

const ADD: Operation = Operation { exact: i64::checked_add, inexact: |x, y| x + y };
const MULTIPLY: Operation = Operation { exact: i64::checked_mul, inexact: |x, y| x * y };

fn calculate(
    ctx: &mut WriteCtx<'_>,
    args: Args<'_>,
    Operation { exact, inexact }: Operation,
    reply: &mut Reply<'_>,
) -> Outcome<()> {
    let path = Path::parse(args.at(2))?;
    let packed = text::parse(args.at(3))?;
    let operand = Json::of(&packed);
    let float = as_float(operand).ok_or(CommandError::Other("bad input number"))?;
    let results = change_each(ctx, args.at(1), &path, |plan, found| {
        let result = match (found.value, operand, as_float(found.value).map(|old| inexact(old, float))) {
            (Json::Integer(x), Json::Integer(y), _) => {
                Json::Integer(exact(x, y).ok_or(CommandError::Other("numeric overflow"))?)
            }
            (.., Some(result)) if result.is_finite() => Json::Float(result),
            (.., Some(_)) => return Err(CommandError::Other("result is not a number")),
            (.., None) => return Ok(None),
        };
        plan.replace(found, result).map(|()| Some(result))
    })?;
    let mut all = results.iter().map(|it| it.unwrap_or(Json::Null));
    let mut writer = Writer::default();
    if reply.version() == Version::Resp3 {
        reply.array(results.len());
        all.for_each(|result| write_resp(reply, result));
        return Ok(());
    }
    if path.is_legacy() {
        let last = all.rfind(|result| !matches!(result, Json::Null));
        writer.value(last.ok_or_else(|| path.missing_or("does not contains a number"))?)?;
    } else {
        writer.array(all)?;
    }
    reply.bulk(&writer.out);
    Ok(())
}

fn toggle(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let path = Path::parse(args.at(2))?;
    let results = change_each(ctx, args.at(1), &path, |plan, found| {
        let Json::Bool(old) = found.value else { return Ok(None) };
        plan.replace(found, Json::Bool(!old)).map(|()| Some(!old))
    })?;
    reply_each(reply, &path, "not a bool", results, |reply, new| {
        if path.is_legacy() {
            reply.bulk(new.to_string().as_bytes());
        } else {
            reply.integer(new.into());
        }
    })
}

fn append(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let (path, packed) = match args.tail(2) {
        [value] => (Path::parse(b".")?, text::parse(value)?),
        [path, value] => (Path::parse(path)?, text::parse(value)?),
        _ => return Err(CommandError::Syntax),
    };
    let Json::String(suffix) = Json::of(&packed) else {
        return Err(wrong_value("string", Json::of(&packed)));
    };
    let results = change_each(ctx, args.at(1), &path, |plan, found| {
        let Json::String(old) = found.value else { return Ok(None) };
        plan.splice(found, old.len()..old.len(), packed.clone()).map(|()| Some(old.len() + suffix.len()))
    })?;
    reply_each(reply, &path, "not a string", results, reply_len)
}
