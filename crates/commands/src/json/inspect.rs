//! The commands that tell about values: types, lengths, names, positions and memory.

use super::array::{NO_ARRAY, bound, nearest};
use super::compare::{Numbers, equal};
use super::path::{Path, Work};
use super::{NO_KEY, READ, READS, last_path, reply_len, replying, root_of, text, type_name, wrong_value};
use crate::error::{CommandError, Outcome, integer};
use crate::table::{KeySpec, Keys};
use crate::{Args, Command, Flags, ReadCtx, Run};
use protocol::{Reply, Version};
use store::json::Json;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "json.type",
        arity: -2,
        summary: "Returns the types of the JSON values at a path.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| types(ctx, args, reply))),
        ..READ
    },
    Command {
        name: "json.strlen",
        arity: -2,
        summary: "Returns the lengths in bytes of the strings at a path.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| string_len(ctx, args, reply))),
        ..READ
    },
    Command {
        name: "json.arrlen",
        arity: -2,
        summary: "Returns the lengths of the arrays at a path.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| array_len(ctx, args, reply))),
        ..READ
    },
    Command {
        name: "json.arrindex",
        arity: -4,
        complexity: "O(N) where N is the size of the arrays.",
        summary: "Returns the first index of a JSON value in the arrays at a path.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| array_index(ctx, args, reply))),
        ..READ
    },
    Command {
        name: "json.objlen",
        arity: -2,
        summary: "Returns the numbers of members of the objects at a path.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| object_len(ctx, args, reply))),
        ..READ
    },
    Command {
        name: "json.objkeys",
        arity: -2,
        complexity: "O(N) where N is the number of members.",
        summary: "Returns the names in the objects at a path.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| object_names(ctx, args, reply))),
        ..READ
    },
    Command {
        name: "json.debug",
        arity: -2,
        complexity: "Depends on subcommand.",
        summary: "A container for JSON debugging commands.",
        subcommands: DEBUG,
        ..KEYLESS
    },
];

const KEYLESS: Command = Command { flags: Flags::NONE, keys: Keys::NONE, ..READ };
const DEBUG: &[Command] = &[
    KEYLESS.help("json.debug|help", "1.0.0", |_, _, reply| {
        reply.array(2);
        reply.bulk(b"MEMORY <key> [path] - the bytes that the values take");
        reply.bulk(b"HELP                - this text");
    }),
    Command {
        name: "json.debug|memory",
        arity: -3,
        keys: Keys(&[KeySpec::at(2, READS)]),
        summary: "Returns the bytes that the JSON values at a path take.",
        run: Run::Read(|ctx, args, reply| replying(reply, |reply| memory(ctx, args, reply))),
        ..READ
    },
];

const NO_OBJECT: &str = "not an object";

/// A read of each match of a path. RedisJSON's commands differ in what they answer if there is nothing to
/// read.
pub(super) struct Query<'a, 'p> {
    path: &'a Path<'p>,
    /// The error for JSONPath on a missing key; null otherwise.
    no_key: Option<fn(&Path<'_>) -> CommandError>,
    /// Whether a legacy path without a match gives null, and not an error.
    allows_no_match: bool,
    /// The error for a legacy path whose match has another type.
    wrong_type: fn(&Path<'_>, Json<'_>) -> CommandError,
}

impl<'a, 'p> Query<'a, 'p> {
    pub(super) fn of(path: &'a Path<'p>) -> Query<'a, 'p> {
        Query { path, no_key: None, allows_no_match: false, wrong_type: |path, _| path.missing() }
    }

    /// `read` writes the reply for one value, or returns false if that has another type.
    pub(super) fn answer(
        &self,
        root: Option<Json<'_>>,
        reply: &mut Reply<'_>,
        read: impl Fn(&mut Reply<'_>, Json<'_>, &mut Work) -> Outcome<bool>,
    ) -> Outcome<()> {
        let path = self.path;
        let start = reply.len();
        let work = &mut Work::default();
        let values = root.map(|root| path.select(root, work)).transpose()?;
        match (values.as_deref(), path.is_legacy(), self.no_key) {
            (None, false, Some(error)) => return Err(error(path)),
            (Some([]), true, _) if !self.allows_no_match => return Err(path.missing()),
            (None, ..) | (Some([]), true, _) => reply.null(),
            (Some([first, ..]), true, _) => {
                if !read(reply, *first, work)? {
                    return Err((self.wrong_type)(path, *first));
                }
            }
            (Some(values), false, _) => {
                let limit = text::OutputLimit::of_read(root.map_or(0, Json::packed_len));
                reply.array(values.len());
                for value in values {
                    if !read(reply, *value, work)? {
                        reply.null();
                    }
                    limit.check(reply.len() - start)?;
                }
            }
        }
        Ok(())
    }
}

fn types(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let path = last_path(args, 2)?;
    if reply.version() == Version::Resp3 {
        reply.array(1);
    }
    let query = Query { allows_no_match: true, ..Query::of(&path) };
    query.answer(root_of(ctx.get(args.at(1)))?, reply, |reply, value, _| {
        reply.bulk(type_name(value).as_bytes());
        Ok(true)
    })
}

fn string_len(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let path = last_path(args, 2)?;
    let query = Query {
        no_key: Some(|_| NO_KEY),
        wrong_type: |_, found| wrong_value("string", found),
        ..Query::of(&path)
    };
    query.answer(root_of(ctx.get(args.at(1)))?, reply, |reply, value, _| {
        let Json::String(bytes) = value else { return Ok(false) };
        reply_len(reply, bytes.len());
        Ok(true)
    })
}

fn array_len(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let path = last_path(args, 2)?;
    let query = Query {
        no_key: Some(|_| NO_KEY),
        wrong_type: |path, _| path.missing_or(NO_ARRAY),
        ..Query::of(&path)
    };
    query.answer(root_of(ctx.get(args.at(1)))?, reply, |reply, value, work| {
        let Json::Array(elements) = value else { return Ok(false) };
        reply_len(reply, work.count(elements)?);
        Ok(true)
    })
}

fn object_len(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let path = last_path(args, 2)?;
    let query = Query {
        path: &path,
        no_key: Some(|path| path.missing_or(NO_OBJECT)),
        allows_no_match: true,
        wrong_type: |_, found| wrong_value("object", found),
    };
    query.answer(root_of(ctx.get(args.at(1)))?, reply, |reply, value, work| {
        let Json::Object(members) = value else { return Ok(false) };
        reply_len(reply, work.count(members)?);
        Ok(true)
    })
}

fn object_names(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let path = last_path(args, 2)?;
    let query = Query {
        path: &path,
        no_key: Some(|_| NO_KEY),
        allows_no_match: true,
        wrong_type: |path, _| path.missing_or(NO_OBJECT),
    };
    query.answer(root_of(ctx.get(args.at(1)))?, reply, |reply, value, _| {
        let Json::Object(members) = value else { return Ok(false) };
        reply.array(members.len());
        members.iter().for_each(|(name, _)| reply.bulk(name));
        Ok(true)
    })
}

/// The end of the range is exclusive, and 0 stands for the end of the array.
fn array_index(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    if args.len() > 6 {
        return Err(CommandError::Arity("json.arrindex"));
    }
    let path = Path::parse(args.at(2))?;
    let wanted = text::parse(args.at(3))?;
    let (start, stop) = (args.get(4).map_or(Ok(0), integer)?, args.get(5).map_or(Ok(0), integer)?);
    let root = root_of(ctx.get(args.at(1)))?.ok_or_else(|| path.missing())?;
    let query = Query { wrong_type: |_, found| wrong_value("array", found), ..Query::of(&path) };
    query.answer(Some(root), reply, |reply, value, work| {
        let Json::Array(elements) = value else { return Ok(false) };
        let len = work.count(elements)?;
        let start = nearest(start, len);
        let end = if stop == 0 { len } else { bound(stop, len) };
        for (position, (_, element)) in (start..end).zip(elements.iter_from(start)) {
            if equal(element, Json::of(&wanted), Numbers::ByType, work)? {
                reply_len(reply, position);
                return Ok(true);
            }
        }
        reply.integer(-1);
        Ok(true)
    })
}

fn memory(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let path = last_path(args, 3)?;
    match root_of(ctx.get(args.at(2)))? {
        None if path.is_legacy() => reply.integer(0),
        None => reply.array(0),
        root => Query::of(&path).answer(root, reply, |reply, value, _| {
            reply_len(reply, value.memory_bytes());
            Ok(true)
        })?,
    }
    Ok(())
}
