//! Commands over every key of a database: they run in each partition and gather.

use super::ROW;
use crate::acl::Permission;
use crate::error::CommandError;
use crate::table::{Categories, Group};
use crate::{Args, Command, Flags, Gather, Merge, Properties, Run, WriteCtx, glob};
use effect::{Effect, RecordBuilder};
use stdx::{Slot, limits};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "keys",
        arity: 2,
        flags: Flags::READONLY,
        categories: Categories::KEYSPACE.with(Categories::DANGEROUS),
        since: "1.0.0",
        complexity: "O(N) with N being the number of keys in the database, under the assumption that \
            the key names in the database and the given pattern have limited length.",
        summary: "Returns all key names that match a pattern.",
        tips: &["request_policy:all_shards", "nondeterministic_output_order"],
        run: Run::Partitions { local: keys, merge: Merge::Concat, validate: accept_any },
        ..ROW
    },
    Command {
        name: "randomkey",
        arity: 1,
        flags: Flags::READONLY,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Returns a random key name from the database.",
        tips: &["request_policy:all_shards", "response_policy:special", "nondeterministic_output"],
        properties: Properties::DRAWS_AT_RANDOM,
        run: Run::Partitions { local: randomkey, merge: Merge::AnyOne, validate: accept_any },
        ..ROW
    },
    Command {
        name: "dbsize",
        arity: 1,
        flags: Flags::READONLY.with(Flags::FAST),
        group: Group::Server,
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Returns the number of keys in the database.",
        tips: &["request_policy:all_shards", "response_policy:agg_sum"],
        run: Run::Partitions { local: dbsize, merge: Merge::Sum, validate: accept_any },
        ..ROW
    },
    Command {
        name: "flushdb",
        arity: -1,
        flags: Flags::WRITE,
        categories: Categories::KEYSPACE.with(Categories::DANGEROUS),
        group: Group::Server,
        since: "1.0.0",
        complexity: "O(N) where N is the number of keys in the selected database",
        summary: "Remove all keys from the current database.",
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        run: Run::Partitions { local: flushdb, merge: Merge::Ok, validate: flush_arguments },
        ..ROW
    },
    Command {
        name: "flushall",
        arity: -1,
        flags: Flags::WRITE,
        categories: Categories::KEYSPACE.with(Categories::DANGEROUS),
        group: Group::Server,
        since: "1.0.0",
        complexity: "O(N) where N is the total number of keys in all databases",
        summary: "Removes all keys from all databases.",
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        permission: Permission::AllDatabases,
        run: Run::Partitions { local: flushall, merge: Merge::Ok, validate: flush_arguments },
        ..ROW
    },
    Command {
        name: "swapdb",
        arity: 3,
        flags: Flags::WRITE.with(Flags::FAST),
        categories: Categories::KEYSPACE.with(Categories::DANGEROUS),
        group: Group::Server,
        since: "4.0.0",
        complexity: "O(N) where N is the count of clients watching or blocking on keys from both databases.",
        summary: "Swaps two Redis databases.",
        permission: Permission::DatabasesFrom(1),
        run: Run::Partitions { local: swapdb, merge: Merge::Ok, validate: swap_arguments },
        ..ROW
    },
];

/// Entries that one call of the store's scan looks at.
const SCAN_COUNT: usize = 1_024;
/// Most bytes of effects that SWAPDB has in one partition: they travel as one record.
const SWAP_BYTES_MAX: usize = limits::BULK_BYTES_MAX;
const SWAP_TOO_LARGE: &str = "ERR a partition holds more than SWAPDB can swap in one step; what is in other partitions \
    may be swapped";

fn accept_any(_args: Args<'_>) -> Result<(), String> {
    Ok(())
}

/// FLUSHDB and FLUSHALL take one argument, SYNC or ASYNC; both run alike, since flushed tables are dropped
/// outside the partition's lock.
fn flush_arguments(args: Args<'_>) -> Result<(), String> {
    let known = args.len() == 1 || (args.len() == 2 && (args.is(1, "sync") || args.is(1, "async")));
    if known { Ok(()) } else { Err(CommandError::Syntax.to_string()) }
}

fn keys(ctx: &mut WriteCtx<'_>, args: Args<'_>, gather: &mut Gather) {
    let db = ctx.db;
    let now = ctx.now;
    let pattern = args.at(1);
    let all = pattern == b"*";
    ctx.only().visit_all(db, now, &mut |key, _| {
        if all || glob::matches(pattern, key) {
            gather.items.push(key.to_vec());
        }
    });
}

fn randomkey(ctx: &mut WriteCtx<'_>, _args: Args<'_>, gather: &mut Gather) {
    /// A weight need not be exact.
    const EXAMINED_KEYS_MAX: usize = 128;
    let store = ctx.only();
    let weight = i64::try_from(store.remaining_len(ctx.db, EXAMINED_KEYS_MAX)).unwrap_or(i64::MAX);
    if weight > 0
        && gather.chooses(weight)
        && let Some(key) = store.random_key(ctx.db, &mut gather.random, ctx.now)
    {
        gather.items = vec![key.to_vec()];
    }
}

fn dbsize(ctx: &mut WriteCtx<'_>, _args: Args<'_>, gather: &mut Gather) {
    /// In each partition. With 256 of them, the count is exact up to a million invalidated keys.
    const EXAMINED_KEYS_MAX: usize = 4_096;
    let keys = i64::try_from(ctx.only().remaining_len(ctx.db, EXAMINED_KEYS_MAX)).unwrap_or(i64::MAX);
    gather.absorb(Merge::Sum, keys, Vec::new());
}

fn flushdb(ctx: &mut WriteCtx<'_>, _args: Args<'_>, _gather: &mut Gather) {
    announce_empty_flush(ctx);
    flush(ctx, ctx.db);
}

fn flushall(ctx: &mut WriteCtx<'_>, _args: Args<'_>, _gather: &mut Gather) {
    ctx.void_tokens_of_prefix(None, b"");
    announce_empty_flush(ctx);
    for db in ctx.only().used_databases() {
        flush(ctx, db);
    }
}

/// Tracking clients get an invalidation even if there are no keys. The effect of one partition is enough.
fn announce_empty_flush(ctx: &mut WriteCtx<'_>) {
    if ctx.only().len(ctx.db) == 0 && ctx.holds(Some(Slot(0))) {
        ctx.emit(Effect::Flush { db: ctx.db });
    }
}

fn flush(ctx: &mut WriteCtx<'_>, db: u8) {
    ctx.void_tokens_of_prefix(Some(db), b"");
    if ctx.only().len(db) > 0 {
        ctx.emit(Effect::Flush { db });
    }
}

/// The databases of SWAPDB, read as Redis reads them.
fn swapped(args: Args<'_>) -> Result<(u8, u8), String> {
    let number = |at: usize, error: &str| {
        let number = protocol::parse_i64(args.at(at)).and_then(|number| i32::try_from(number).ok());
        number.ok_or_else(|| error.to_owned())
    };
    let first = number(1, "ERR invalid first DB index")?;
    let second = number(2, "ERR invalid second DB index")?;
    let database = |number: i32| u8::try_from(number).map_err(|_| CommandError::DatabaseRange.to_string());
    Ok((database(first)?, database(second)?))
}

fn swap_arguments(args: Args<'_>) -> Result<(), String> {
    swapped(args).map(|_| ())
}

/// Every partition gets the effects, even an empty one: a follower swaps all of its keys or none.
fn swapdb(ctx: &mut WriteCtx<'_>, args: Args<'_>, gather: &mut Gather) {
    let Ok((first, second)) = swapped(args) else { return };
    if first == second {
        return;
    }
    if !ctx.only().may_swap(first, second) {
        return rewrite(ctx, first, second, gather);
    }
    for (db, other) in [(first.min(second), first.max(second)), (first.max(second), first.min(second))] {
        ctx.void_tokens_of_prefix(Some(db), b"");
        ctx.emit(Effect::Swap { db, other });
    }
}

/// Flushes both databases, then gives each the other's keys, one by one. That is for nodes of an earlier release, and
/// for keys that have to come onto the disk or leave it.
fn rewrite(ctx: &mut WriteCtx<'_>, first: u8, second: u8, gather: &mut Gather) {
    let mut record = RecordBuilder::new();
    for (from, to) in [(first, second), (second, first)] {
        let mut cursor = 0;
        loop {
            cursor = ctx.only().scan(from, cursor, SCAN_COUNT, ctx.now, &mut |key, entry| {
                entry.with_effect(to, &mut |effect| record.push(&effect));
                if let Some(attributes) = ctx.only().attributes(from, entry) {
                    record.push(&Effect::SetAttributes { db: to, key, attributes: attributes.borrowed() });
                }
            });
            if cursor == 0 {
                break;
            }
            if record.bytes().len() > SWAP_BYTES_MAX {
                gather.refusal = Some(SWAP_TOO_LARGE);
                return;
            }
        }
    }
    flush(ctx, first);
    flush(ctx, second);
    for effect in effect::decode(record.bytes()).flatten() {
        ctx.emit(effect);
    }
}
