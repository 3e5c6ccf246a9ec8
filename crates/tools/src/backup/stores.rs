//! The stores of a backup: they are defined before their keys are loaded, and get their limits afterwards.

use super::contents::Contents;
use crate::import::address::Address;
use crate::import::target::Target;
use anyhow::{Context, Result, ensure};
use commands::stores::definition::describe;
use stdx::limits::DATABASES_DEFAULT;
use stdx::stores::{Compression, DEFAULT_STORE, StoreDefinition, StoreRules};

/// The feature level from which a cluster takes the rule `COMPRESSION`.
const COMPRESSION_LEVEL: u32 = 8;

/// Where a store of the backup goes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    /// The target's store of that name.
    Existing,
    /// A new store in the same database.
    Same,
    /// A new store in a free database, because another has its own.
    Free,
}

/// The stores of a backup, each with its database there.
pub(super) struct Stores(Vec<(Destination, usize, StoreDefinition)>);

impl Stores {
    /// Fails if the target has no place for a store or a database. Changes nothing.
    pub(super) fn plan(contents: &Contents, target: &Target, address: &Address) -> Result<Stores> {
        let mut plain = contents.databases.clone();
        plain.retain(|db| !contents.metadata.stores.contains_key(db));
        if let Some(last) = plain.last() {
            ensure!(
                *last < target.databases,
                "the backup uses database {last}, and {address} has {}: raise `databases` there",
                target.databases
            );
        }
        // Applications select these by number.
        let is_numbered = |db: usize| db < usize::from(DATABASES_DEFAULT) || plain.contains(&db);
        let mut stores = Vec::new();
        for (&db, store) in &contents.metadata.stores {
            let name = &store.name;
            let other = target.stores.iter().find(|(other, at)| **at == db && *other != DEFAULT_STORE);
            let destination = match (target.stores.get(name), other) {
                _ if name == DEFAULT_STORE => Destination::Existing,
                (Some(&at), _) => {
                    ensure!(
                        at == db || !(is_numbered(at) || is_numbered(db)),
                        "the store {name} has database {db} in the backup and {at} at {address}: drop it"
                    );
                    Destination::Existing
                }
                (None, Some((other, _))) => {
                    ensure!(
                        !is_numbered(db),
                        "database {db} is the store {name} in the backup and {other} at {address}: drop it"
                    );
                    Destination::Free
                }
                (None, None) => Destination::Same,
            };
            stores.push((destination, db, store.clone()));
        }
        stores.sort_by_key(|(destination, ..)| *destination);
        Ok(Stores(stores))
    }

    /// Fails if a database with keys would have to change its placement, which only an empty one can.
    pub(super) fn must_fit_existing_keys(&self, target: &Target, address: &Address) -> Result<()> {
        for (destination, db, StoreDefinition { name, rules, .. }) in &self.0 {
            let db = target.stores.get(name).unwrap_or(db);
            let is_placed = *destination != Destination::Free && !stays(*destination, target);
            ensure!(
                !is_placed || target.filled.get(db).is_none_or(|it| *it == rules.placement),
                "the store {name} needs PLACEMENT {}, but database {db} at {address} has keys: empty it, or use --flush; nothing was changed",
                rules.placement.name()
            );
        }
        Ok(())
    }

    /// Defines the stores without the rules that would evict or expire the keys being loaded.
    pub(super) fn create(&self, target: &mut Target) -> Result<()> {
        for (destination, db, StoreDefinition { name, rules, .. }) in &self.0 {
            let command = match destination {
                Destination::Existing => format!("SET {name}"),
                Destination::Same => format!("CREATE {name} DB {db}"),
                Destination::Free => format!("CREATE {name}"),
            };
            if !stays(*destination, target) {
                let compression = compresses_near_limit(target, rules)?
                    .then_some(Compression::Always)
                    .or(rules.compression);
                send(
                    target,
                    &command,
                    &StoreRules { maxmemory: 0, ttl_seconds: 0, compression, ..rules.clone() },
                )?;
            }
            target.load_into_store(*db, name)?;
        }
        Ok(())
    }

    /// Gives the stores all their rules; returns the line of the report.
    pub(super) fn finish(&self, target: &mut Target) -> Result<String> {
        for (destination, _, store) in &self.0 {
            if !stays(*destination, target) {
                let is_reset =
                    store.rules.compression.is_none() && compresses_near_limit(target, &store.rules)?;
                let reset = if is_reset { " COMPRESSION default" } else { "" };
                send(target, &format!("SET {}{reset}", store.name), &store.rules)?;
            }
        }
        // The default store is listed for its rules or indexes, and nobody has created it.
        let count = self.0.iter().filter(|(.., store)| store.name != DEFAULT_STORE).count();
        Ok(if count == 0 { String::new() } else { format!("stores restored: {count}\n") })
    }
}

/// Such a store may hold far more than its limit in plain bytes. It is loaded without the limit, and so with `always`.
fn compresses_near_limit(target: &mut Target, rules: &StoreRules) -> Result<bool> {
    if rules.maxmemory == 0 || rules.compression.is_some() {
        return Ok(rules.maxmemory > 0 && rules.compression == Some(Compression::Auto));
    }
    let info = target.ask(&[b"INFO", b"memory", b"hypercache"])?;
    let info = String::from_utf8_lossy(info.as_bytes().unwrap_or_default());
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
    Ok(field("compression:") == Some("auto")
        && field("feature_level:").and_then(|it| it.parse().ok()) >= Some(COMPRESSION_LEVEL))
}

fn send(target: &mut Target, command: &str, rules: &StoreRules) -> Result<()> {
    let line = format!("STORE {command} {}", describe(rules));
    target.ask(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()).map(drop).context(line)
}

/// Whether a store of the target keeps its rules.
fn stays(destination: Destination, target: &Target) -> bool {
    destination == Destination::Existing && target.refusals.keeps_existing
}
