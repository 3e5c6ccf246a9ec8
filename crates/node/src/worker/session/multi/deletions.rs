//! `STORE DROP` and `FT.DROPINDEX ... DD` run after the keyed commands of their MULTI. They are refused where they
//! would then delete what a command behind them has written.

use crate::base::Queued;
use crate::memory::store_limits::grown_database;
use crate::worker::env::Env;
use commands::{Args, Flags, Run};
use std::collections::BTreeMap;

pub(super) const DELETES_LATER_WRITE: &str =
    "ERR this command could delete what a later one of the MULTI writes; send it before MULTI";

/// The positions of those to refuse.
pub(super) fn before_own_writes(env: &Env, queue: &[Queued]) -> Vec<usize> {
    let Some(first) = queue.iter().position(Queued::waits_for_transactions) else { return Vec::new() };
    let defines =
        |it: &Queued| matches!(it.command.run, Run::Search(_)) && !it.command.flags.has(Flags::READONLY);
    let first_definition = queue.iter().position(defines).unwrap_or(queue.len());
    let store_changes = queue.iter().filter(|it| it.changes_store()).count();
    // Any number of drops name only a few sets of keys: one for each database, and those of one index.
    let mut last_writes = BTreeMap::new();
    let is_refused = |at: &usize| {
        // Another command may give the name to another index or store.
        let may_be_renamed =
            if queue[*at].deletes_documents() { first_definition < *at } else { store_changes > 1 };
        deleted_keys(env, &queue[*at], may_be_renamed).is_some_and(|keys| {
            let last_write = last_writes.entry(keys).or_insert_with_key(|(db, prefixes)| {
                queue.iter().rposition(|it| may_write(it, *db, prefixes))
            });
            *last_write > Some(*at)
        })
    };
    (first..queue.len()).filter(|at| queue[*at].waits_for_transactions()).filter(is_refused).collect()
}

/// Their database, or `None` for any, and their prefixes.
fn deleted_keys(env: &Env, queued: &Queued, may_be_renamed: bool) -> Option<(Option<u8>, Vec<String>)> {
    let (stores, argv, all) = (env.routing.map.stores(), queued.argv.slices(), || vec![String::new()]);
    if queued.deletes_documents() {
        if may_be_renamed {
            return Some((Some(queued.db), all()));
        }
        let index = env.shared.indexes.get(stores.index_named(queued.db, argv.get(1)?)?)?;
        Some((Some(queued.db), index.schema.prefixes.clone()))
    } else if queued.command.name != "store|drop" {
        None
    } else if may_be_renamed {
        Some((None, all()))
    } else {
        // Any other database ends with its store, so no order would keep the write.
        let db = stores.named(argv.get(2)?)?.db;
        (u16::from(db) < env.shared.databases()).then(|| (Some(db), all()))
    }
}

/// A script may write any key.
fn may_write(queued: &Queued, db: Option<u8>, prefixes: &[String]) -> bool {
    let (command, argv) = (queued.command, queued.argv.slices());
    let args = Args::new(&argv);
    let is_covered = |at| prefixes.iter().any(|prefix| args.at(at).starts_with(prefix.as_bytes()));
    match command.run {
        Run::Script(_) => !command.flags.has(Flags::READONLY),
        _ => {
            command.flags.has(Flags::WRITE)
                && db.is_none_or(|db| db == grown_database(command, args, queued.db).unwrap_or(queued.db))
                && command.key_positions(args).any(is_covered)
        }
    }
}
