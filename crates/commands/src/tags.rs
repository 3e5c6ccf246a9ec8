//! Tags and prefixes: the TAG commands and DELPREFIX.

use crate::attributes::{check_tags, stale_ms};
use crate::distinct::distinct;
use crate::error::{CommandError, Outcome, answer_integer};
use crate::table::{Categories, EventRule, KeyFlags, KeySpec, Keys, Permission};
use crate::{Args, Command, Flags, Gather, Merge, Properties, ReadCtx, Run, WriteCtx};
use effect::{Attributes, Effect, Elements};
use protocol::Reply;
use std::collections::BTreeSet;
use stdx::Wall;
use store::Probed;

/// Longest prefix of DELPREFIX: every partition keeps a copy until its keys are gone.
pub const PREFIX_BYTES_MAX: usize = 4_096;

/// What the rows of this file share, unless a row says otherwise.
const BASE: Command = Command {
    flags: Flags::WRITE,
    categories: Categories::KEYSPACE,
    event: EventRule { changes_tags: true, ..EventRule::OWN },
    since: "0.1.0",
    complexity: "O(N) where N is the number of tags.",
    ..Command::BLANK
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "tag.add",
        arity: -3,
        flags: Flags::WRITE.with(Flags::DENYOOM),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::INSERT))]),
        summary: "Adds tags to a key of any type.",
        run: Run::Write(|ctx, args, reply| answer_integer(retag(ctx, args, with), reply)),
        ..BASE
    },
    Command {
        name: "tag.remove",
        arity: -3,
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::DELETE))]),
        summary: "Removes tags from a key.",
        run: Run::Write(|ctx, args, reply| answer_integer(retag(ctx, args, without), reply)),
        ..BASE
    },
    Command {
        name: "tag.list",
        arity: 2,
        flags: Flags::READONLY,
        keys: Keys(&[KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        summary: "Returns the tags of a key.",
        run: Run::Read(list),
        ..BASE
    },
    Command {
        name: "tag.keys",
        arity: -3,
        flags: Flags::READONLY,
        complexity: "O(1) for every call. O(N) for a complete iteration, where N is the number of keys with \
            the tag.",
        summary: "Iterates over the keys that have a tag.",
        tips: &["nondeterministic_output"],
        properties: Properties::SCANS_TAG,
        permission: Permission::AnyKey,
        run: Run::Scan,
        ..BASE
    },
    Command {
        name: "tag.invalidate",
        arity: -2,
        summary: "Deletes all keys that have one of the tags, or makes them stale.",
        permission: Permission::AnyKey,
        properties: Properties::INVALIDATES,
        run: Run::Partitions { local: invalidate, merge: Merge::Ok, validate: check_invalidation },
        ..BASE
    },
    Command {
        name: "delprefix",
        arity: 2,
        complexity: "O(1), then O(N) in the background, where N is the number of keys in the database.",
        summary: "Deletes all keys that begin with a prefix.",
        permission: Permission::Prefix,
        properties: Properties::INVALIDATES,
        run: Run::Partitions { local: delprefix, merge: Merge::Ok, validate: check_prefix },
        ..BASE
    },
];

/// A key's new tags, from its present ones and those in the command.
type Retag = for<'a> fn(Elements<'a>, &[&'a [u8]]) -> Vec<&'a [u8]>;

fn with<'a>(present: Elements<'a>, named: &[&'a [u8]]) -> Vec<&'a [u8]> {
    distinct(present.iter().chain(named.iter().copied())).into_vec()
}

fn without<'a>(present: Elements<'a>, named: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let named: BTreeSet<&[u8]> = named.iter().copied().collect();
    present.iter().filter(|tag| !named.contains(tag)).collect()
}

/// Returns how many tags the key has gained or lost.
fn retag(ctx: &mut WriteCtx<'_>, args: Args<'_>, change: Retag) -> Outcome<i64> {
    let key = args.at(1);
    check_tags(args.tail(2))?;
    if ctx.peek(key).is_none() {
        return Ok(0);
    }
    let former = ctx.attributes(key).unwrap_or_default();
    let tags = change(former.tags.elements(), args.tail(2));
    check_tags(&tags)?;
    let changed = tags.len().abs_diff(former.tags.elements().len());
    if changed > 0 {
        let attributes = Attributes { tags: Elements::words(&tags), ..former.borrowed() };
        ctx.emit(Effect::SetAttributes { db: ctx.db, key, attributes });
    }
    Ok(changed as i64)
}

fn list(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let tags = ctx.attributes(args.at(1)).unwrap_or_default().tags;
    reply.array(tags.elements().len());
    tags.elements().iter().for_each(|tag| reply.bulk(tag));
}

/// The tags of TAG.INVALIDATE, and its stale window in milliseconds.
fn parse_invalidation(args: Args<'_>) -> Outcome<(&[&[u8]], u64)> {
    let (tags, stale_ms) = match args.tail(1) {
        [tags @ .., option, seconds] if option.eq_ignore_ascii_case(b"stale") => (tags, stale_ms(seconds)?),
        tags => (tags, 0),
    };
    if tags.is_empty() { Err(CommandError::Arity("tag.invalidate")) } else { Ok((tags, stale_ms)) }
}

/// The tags or the prefix that a command with [`Properties::INVALIDATES`] names.
pub fn invalidated<'a>(command: &Command, args: Args<'a>) -> Vec<Probed<'a>> {
    if matches!(command.permission, Permission::Prefix) {
        return vec![Probed::Prefix(args.at(1))];
    }
    invalidated_tags(command, args).iter().map(|tag| Probed::Tag(tag)).collect()
}

/// The tags among [`invalidated`].
pub fn invalidated_tags<'a>(command: &Command, args: Args<'a>) -> &'a [&'a [u8]] {
    match command.permission {
        Permission::Prefix => &[],
        _ => parse_invalidation(args).map_or(&[], |(tags, _)| tags),
    }
}

fn check_invalidation(args: Args<'_>) -> Result<(), String> {
    parse_invalidation(args).and_then(|(tags, _)| check_tags(tags)).map_err(|error| error.to_string())
}

fn invalidate(ctx: &mut WriteCtx<'_>, args: Args<'_>, gather: &mut Gather) {
    let Ok((tags, stale_ms)) = parse_invalidation(args) else { return };
    let db = ctx.db;
    let stale_until = (stale_ms > 0).then_some(Wall(ctx.now.0.saturating_add(stale_ms)));
    ctx.void_tokens_of_tags(tags);
    for tag in tags {
        ctx.probe(Probed::Tag(tag), gather);
        if ctx.only().tag_outlasts(db, tag, stale_until) {
            ctx.emit(Effect::InvalidateTag { db, tag, stale_until });
        }
    }
}

fn check_prefix(args: Args<'_>) -> Result<(), String> {
    match args.at(1).len() {
        0 => Err("ERR prefix is empty: FLUSHDB deletes all keys".to_owned()),
        1..=PREFIX_BYTES_MAX => Ok(()),
        _ => Err(format!("ERR prefix is too long: at most {PREFIX_BYTES_MAX} bytes")),
    }
}

fn delprefix(ctx: &mut WriteCtx<'_>, args: Args<'_>, gather: &mut Gather) {
    ctx.void_tokens_of_prefix(Some(ctx.db), args.at(1));
    let is_done = ctx.probe(Probed::Prefix(args.at(1)), gather);
    if !is_done && ctx.only().len(ctx.db) > 0 {
        ctx.emit(Effect::RemovePrefix { db: ctx.db, prefix: args.at(1) });
    }
}
