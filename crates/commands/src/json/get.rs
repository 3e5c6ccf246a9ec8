//! The commands that return values: JSON.GET, JSON.MGET and JSON.RESP.

use super::inspect::Query;
use super::path::{Path, Work};
use super::{READ, READS, last_path, replying, root_of};
use crate::error::{CommandError, Outcome};
use crate::table::{KeySpec, Keys};
use crate::{Args, Command, ReadCtx, Run};
use protocol::{Reply, Version};
use std::collections::BTreeSet;
use store::json::Json;
use store::json::text::{OutputLimit, Writer};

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

/// The option FORMAT of JSON.GET.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    /// One JSON text.
    String,
    /// For each path a list of its matches, of which strings, arrays and objects are JSON text.
    Expand1,
    /// The same, with all values in the types of RESP3.
    Expand,
}

impl Format {
    fn parse(word: &[u8], version: Version) -> Outcome<Format> {
        let format = match word.to_ascii_uppercase().as_slice() {
            b"STRING" => return Ok(Format::String),
            b"EXPAND1" => Format::Expand1,
            b"EXPAND" => Format::Expand,
            _ => return Err(CommandError::Other("wrong reply format: use STRING, EXPAND1 or EXPAND")),
        };
        match version {
            Version::Resp2 => {
                Err(CommandError::Other("FORMAT EXPAND and EXPAND1 are not supported on RESP2"))
            }
            Version::Resp3 => Ok(format),
        }
    }
}

fn get(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let mut writer = Writer::default();
    let mut paths = Vec::new();
    let work = &mut Work::default();
    let mut format = Format::String;
    let mut rest = args.tail(2).iter();
    while let Some(arg) = rest.next() {
        let is_last = rest.len() == 0;
        let mut value = || rest.next().ok_or(CommandError::Arity("json.get"));
        match arg {
            _ if arg.eq_ignore_ascii_case(b"indent") => writer.indent = value()?,
            _ if arg.eq_ignore_ascii_case(b"newline") => writer.newline = value()?,
            _ if arg.eq_ignore_ascii_case(b"space") => writer.space = value()?,
            // Without a value it is the legacy path to a member of that name.
            _ if arg.eq_ignore_ascii_case(b"format") && !is_last => {
                format = Format::parse(value()?, reply.version())?;
            }
            // Clients of RedisJSON 1 ask for what is now always so.
            _ if arg.eq_ignore_ascii_case(b"noescape") => {}
            path => paths.push(Path::one_of_many(path, work)?),
        }
    }
    let Some(root) = root_of(ctx.get(args.at(1)))? else {
        reply.null();
        return Ok(());
    };
    writer.limit = OutputLimit::of_read(root.packed_len());
    if format != Format::String {
        if paths.is_empty() {
            paths.push(Path::parse(b"$")?);
        }
        let mut expander = Expander { format, writer, start: reply.len() };
        reply.array(paths.len());
        return paths.iter().try_for_each(|path| expander.list(reply, &path.select(root, work)?));
    }
    let is_legacy = paths.iter().all(Path::is_legacy);
    let mut write = |writer: &mut Writer<'_>, path: &Path<'_>| -> Outcome<()> {
        let values = path.select(root, work)?;
        if is_legacy {
            writer.value(*values.first().ok_or_else(|| path.missing())?)?;
        } else {
            writer.array(values)?;
        }
        Ok(())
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
    reply.bulk_owned(writer.out);
    Ok(())
}

/// Writes values in the types of RESP3.
struct Expander<'a> {
    format: Format,
    writer: Writer<'a>,
    /// Where the command's reply begins.
    start: usize,
}

impl Expander<'_> {
    fn list(&mut self, reply: &mut Reply<'_>, values: &[Json<'_>]) -> Outcome<()> {
        reply.array(values.len());
        values.iter().try_for_each(|value| self.value(reply, *value))
    }

    fn value(&mut self, reply: &mut Reply<'_>, value: Json<'_>) -> Outcome<()> {
        match value {
            Json::Bool(value) => reply.boolean(value),
            Json::String(_) | Json::Array(_) | Json::Object(_) if self.format == Format::Expand1 => {
                self.writer.out.clear();
                self.writer.value(value)?;
                reply.bulk(&self.writer.out);
            }
            Json::Array(elements) => {
                reply.array(elements.len());
                elements.iter().try_for_each(|(_, element)| self.value(reply, element))?;
            }
            Json::Object(members) => {
                reply.map(members.len());
                for (name, member) in members.iter() {
                    reply.bulk(name);
                    self.value(reply, member)?;
                }
            }
            scalar => write_resp(reply, scalar),
        }
        Ok(self.writer.limit.check(reply.len() - self.start)?)
    }
}

fn get_many(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let keys = &args.as_slice()[1..args.len() - 1];
    let path = Path::parse(args.at(args.len() - 1))?;
    let mut writer = Writer::default();
    let start = reply.len();
    let work = &mut Work::default();
    reply.array(keys.len());
    let mut read_bytes = 0;
    for key in keys {
        // As in MGET, a key of another type reads as null.
        let root = root_of(ctx.get(key)).unwrap_or(None);
        read_bytes += root.map_or(0, Json::packed_len);
        writer.limit = OutputLimit::of_read(read_bytes);
        match root.map(|root| path.select(root, work)).transpose()? {
            Some(values) if !path.is_legacy() => writer.array(values)?,
            Some(values) if !values.is_empty() => writer.value(values[0])?,
            _ => {
                reply.null();
                continue;
            }
        }
        writer.limit.check(reply.len() - start + writer.out.len())?;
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
