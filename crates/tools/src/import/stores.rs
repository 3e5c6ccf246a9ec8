//! Finds the stores of a server, and counts the keys of all its databases.

use super::link::{Link, LinkError};
use super::target::sizes;
use anyhow::{Context, Result};
use protocol::Value;
use std::collections::BTreeMap;

/// What a server holds.
pub(super) struct Census {
    /// How many databases from 0 on can be selected.
    pub(super) databases: usize,
    /// The database of each store.
    pub(super) stores: BTreeMap<String, usize>,
    pub(super) keys: u64,
}

impl Census {
    /// Leaves database 0 selected.
    pub(super) fn take(link: &mut Link) -> Result<Census> {
        let sizes = sizes(link)?;
        let mut census = Census { databases: sizes.len(), stores: BTreeMap::new(), keys: sizes.iter().sum() };
        let names = match link.ask(&["STORES"]) {
            Ok(Value::Array(names)) => names,
            // An older release has none, and a user who may not list them has no use for them.
            Ok(_) | Err(LinkError::Rejected { .. }) => return Ok(census),
            Err(error) => return Err(error.into()),
        };
        for name in names.iter().filter_map(Value::as_bytes).map(String::from_utf8_lossy) {
            let db = database_in(&link.ask(&["STORE", "INFO", &name])?)?;
            if db >= census.databases {
                link.ask(&["SELECT", &name])?;
                census.keys += link.ask(&["DBSIZE"])?.as_integer().unwrap_or_default().unsigned_abs();
            }
            census.stores.insert(name.into_owned(), db);
        }
        link.ask(&["SELECT", "0"])?;
        Ok(census)
    }
}

/// The database in a reply to `STORE INFO`.
pub(super) fn database_in(info: &Value) -> Result<usize> {
    let fields = if let Value::Array(fields) = info { &fields[..] } else { &[] };
    let db = fields.as_chunks().0.iter().find(|[name, _]| name.as_bytes() == Some(b"db"));
    db.and_then(|[_, db]| usize::try_from(db.as_integer()?).ok()).context("STORE INFO names no database")
}
