//! Finds all databases and stores of a source that is read with SCAN, and a place for each in the target.
//!
//! The databases that can be selected need not follow each other: a store that was dropped leaves a gap, and
//! so does the rule `db=` of the import's user.

use super::link::{Link, LinkError};
use super::stores::Census;
use super::target::Target;
use anyhow::Result;
use std::collections::BTreeSet;
use stdx::stores::DEFAULT_STORE;

/// A database of the source that holds keys.
pub(super) struct Database {
    pub(super) at_source: usize,
    pub(super) at_target: usize,
    /// The store that it is, other than the default one.
    pub(super) store: Option<String>,
}

/// The databases to copy. Those that cannot be read, or have no place, become refusals of the `target`.
pub(super) fn plan(source: &mut Link, census: &Census, target: &mut Target) -> Result<Vec<Database>> {
    let mut numbers: BTreeSet<usize> = (0..census.databases).chain(census.stores.values().copied()).collect();
    numbers.extend(in_keyspace_section(source)?);
    let mut filled = Vec::new();
    for db in numbers {
        match source.ask(&["SELECT", &db.to_string()]).and_then(|_| source.ask(&["DBSIZE"])) {
            Ok(size) if size.as_integer() == Some(0) => {}
            Ok(_) => filled.push(db),
            Err(error @ LinkError::Rejected { .. }) => {
                target.refusals.add(&[b"database", db.to_string().as_bytes()], error);
            }
            Err(error) => return Err(error.into()),
        }
    }
    let mut spare = (1..target.databases).filter(|db| !filled.contains(db));
    let mut databases = Vec::new();
    for &db in &filled {
        let store = census.stores.iter().find(|(name, at)| **at == db && *name != DEFAULT_STORE);
        let store = store.map(|(name, _)| name.clone());
        let at_target = match &store {
            Some(name) => place_of_store(name, db, &mut spare, target)?,
            None => Some(db),
        };
        databases.extend(at_target.map(|at_target| Database { at_source: db, at_target, store }));
    }
    Ok(databases)
}

/// The target's database for the store `name`, which has the number `db` at the source.
fn place_of_store(
    name: &str,
    db: usize,
    spare: &mut impl Iterator<Item = usize>,
    target: &mut Target,
) -> Result<Option<usize>> {
    if let Some(own) = target.stores.get(name) {
        return Ok(Some(*own));
    }
    if db < target.databases {
        return Ok(Some(db));
    }
    if !target.stores.is_empty() {
        let advice = "the target has no store of this name: create it there, or use backup and restore";
        target.refusals.add(&[b"store", name.as_bytes()], advice);
        return Ok(None);
    }
    // Clients select such a store by name, which Redis cannot do, so one number is as good as another.
    for other in spare {
        if target.is_empty(other)? {
            return Ok(Some(other));
        }
    }
    target
        .refusals
        .add(&[b"store", name.as_bytes()], "the target has no empty database: raise `databases` there");
    Ok(None)
}

/// The databases that `INFO keyspace` names; none if the user may not ask.
fn in_keyspace_section(source: &mut Link) -> Result<Vec<usize>> {
    let text = match source.ask_text(&["INFO", "keyspace"]) {
        Err(LinkError::Rejected { .. }) => String::new(),
        answer => answer?,
    };
    Ok(text.lines().filter_map(|line| line.strip_prefix("db")?.split_once(':')?.0.parse().ok()).collect())
}
