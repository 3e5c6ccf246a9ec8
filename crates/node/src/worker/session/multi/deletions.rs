//! `STORE DROP` and `FT.DROPINDEX ... DD` run after the keyed commands of their MULTI. They are refused where they
//! would then delete what a command behind them has written.

use crate::base::Queued;
use crate::memory::store_limits::grown_database;
use crate::worker::env::Env;
use commands::{Args, Flags, Run};

pub(super) const DELETES_LATER_WRITE: &str =
    "ERR this command could delete what a later one of the MULTI writes; send it before MULTI";

/// The positions of those to refuse.
pub(super) fn before_own_writes(env: &Env, queue: &[Queued]) -> Vec<usize> {
    let is_refused = |at: &usize| {
        queue[*at].waits_for_transactions()
            && deleted_keys(env, queue, *at)
                .is_some_and(|(db, prefixes)| queue[at + 1..].iter().any(|it| may_write(it, db, &prefixes)))
    };
    (0..queue.len()).filter(is_refused).collect()
}

/// Their database, or `None` for any, and their prefixes.
fn deleted_keys(env: &Env, queue: &[Queued], at: usize) -> Option<(Option<u8>, Vec<String>)> {
    let (queued, earlier) = (&queue[at], &queue[..at]);
    let (stores, argv, all) = (env.routing.map.stores(), queued.argv.slices(), || vec![String::new()]);
    if queued.deletes_documents() {
        // An earlier command may define the name anew.
        if earlier
            .iter()
            .any(|it| matches!(it.command.run, Run::Search(_)) && !it.command.flags.has(Flags::READONLY))
        {
            return Some((Some(queued.db), all()));
        }
        let index = env.shared.indexes.get(stores.index_named(queued.db, argv.get(1)?)?)?;
        Some((Some(queued.db), index.schema.prefixes.clone()))
    } else if queued.command.name != "store|drop" {
        None
    } else if queue.iter().filter(|it| it.changes_store()).count() > 1 {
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
