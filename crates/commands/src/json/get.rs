//! The commands that return values: JSON.GET, JSON.MGET and JSON.RESP.

use super::inspect::Query;
use super::path::{Path, Work};
use super::text::{Writer, check_output};
use super::{READ, READS, last_path, replying, root_of};
use crate::error::{CommandError, Outcome};
use crate::table::{KeySpec, Keys};
use crate::{Args, Command, ReadCtx, Run};
use protocol::Reply;
use std::collections::BTreeSet;
use store::json::Json;

const COST: &str = "O(N+M) where N is the number of values that the path visits and M the size of the reply.";

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "json.get",
        arity: -2,
        complexity: COST,
        summary: "Returns the values at one or more paths as JSON text.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| get(ctx, args, reply))),
        ..READ
    },
    Command {
        name: "json.mget",
        arity: -3,
        keys: Keys(&[KeySpec::range(1, -2, READS)]),
        complexity: COST,
        summary: "Atomically returns the JSON values at a path in one or more keys.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| get_many(ctx, args, reply))),
        ..READ
    },
    Command {
        name: "json.resp",
        arity: -2,
        complexity: COST,
        summary: "Returns the JSON values at a path as nested replies.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| resp(ctx, args, reply))),
        ..READ
    },
];

fn get(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let (mut writer, mut paths, work) = (Writer::default(), Vec::new(), &mut Work::default());
    let mut rest = args.tail(2).iter();
    while let Some(arg) = rest.next() {
        let mut value = || rest.next().ok_or(CommandError::Arity("json.get"));
        match arg {
            _ if arg.eq_ignore_ascii_case(b"indent") => writer.indent = value()?,
            _ if arg.eq_ignore_ascii_case(b"newline") => writer.newline = value()?,
            _ if arg.eq_ignore_ascii_case(b"space") => writer.space = value()?,
            // Clients of RedisJSON 1 ask for what is now always so.
            _ if arg.eq_ignore_ascii_case(b"noescape") => {}
            path => paths.push(Path::one_of_many(path, work)?),
        }
    }
    let Some(root) = root_of(ctx.get(args.at(1)))? else {
        reply.null();
        return Ok(());
    };
    let is_legacy = paths.iter().all(Path::is_legacy);
    let mut write = |writer: &mut Writer<'_>, path: &Path<'_>| {
        let values = path.select(root, work)?;
        if is_legacy {
            writer.value(*values.first().ok_or_else(|| path.missing())?)
        } else {
            writer.array(values)
        }
    };
    match &paths[..] {
        [] => writer.value(root)?,
        [path] => write(&mut writer, path)?,
        several => {
            let mut seen = BTreeSet::new();
            let distinct = several.iter().filter(|path| seen.insert(path.text()));
            writer.object(distinct.map(|path| (path.text(), path)), write)?;
        }
    }
    reply.bulk(&writer.out);
    Ok(())
}

fn get_many(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let (keys, path) = (&args.as_slice()[1..args.len() - 1], Path::parse(args.at(args.len() - 1))?);
    let (mut writer, start, work) = (Writer::default(), reply.len(), &mut Work::default());
    reply.array(keys.len());
    for key in keys {
        // As in MGET, a key of another type reads as null.
        let root = root_of(ctx.get(key)).unwrap_or(None);
        match root.map(|root| path.select(root, work)).transpose()? {
            Some(values) if !path.is_legacy() => writer.array(values)?,
            Some(values) if !values.is_empty() => writer.value(values[0])?,
            _ => {
                reply.null();
                continue;
            }
        }
        check_output(reply.len() - start + writer.out.len())?;
        reply.bulk(&writer.out);
        writer.out.clear();
    }
    Ok(())
}

fn resp(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    Query::of(&last_path(args, 2)?).answer(root_of(ctx.get(args.at(1)))?, reply, |reply, value, _| {
        write_resp(reply, value);
        Ok(true)
    })
}

/// An array or object is a reply array that begins with its bracket.
pub(super) fn write_resp(reply: &mut Reply<'_>, value: Json<'_>) {
    match value {
        Json::Null => reply.null(),
        Json::Bool(value) => reply.simple(if value { "true" } else { "false" }),
        Json::Integer(number) => reply.integer(number),
        Json::Unsigned(number) => reply.double(number as f64),
        Json::Float(number) => reply.double(number),
        Json::String(bytes) => reply.bulk(bytes),
        Json::Array(elements) => {
            reply.array(1 + elements.len());
            reply.simple("[");
            elements.iter().for_each(|(_, element)| write_resp(reply, element));
        }
        Json::Object(members) => {
            reply.array(1 + 2 * members.len());
            reply.simple("{");
            for (name, value) in members.iter() {
                reply.bulk(name);
                write_resp(reply, value);
            }
        }
    }
}
