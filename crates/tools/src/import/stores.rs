//! Finds the stores of a server, and counts the keys of all its databases.

use super::link::{Link, LinkError};
use super::target::sizes;
use anyhow::{Context, Result};
use protocol::Value;
use std::collections::BTreeMap;
use stdx::stores::Placement;

/// What a server holds.
pub(super) struct Census {
    /// How many databases from 0 on can be selected.
    pub(super) databases: usize,
    /// The database of each store.
    pub(super) stores: BTreeMap<String, usize>,
    pub(super) keys: u64,
    /// The databases that have keys.
    pub(super) filled: BTreeMap<usize, Placement>,
}

impl Census {
    /// Leaves database 0 selected.
    pub(super) fn take(link: &mut Link) -> Result<Census> {
        let sizes = sizes(link)?;
        let filled =
            (0..).zip(&sizes).filter(|(_, keys)| **keys > 0).map(|(db, _)| (db, Placement::Spread)).collect();
        let mut census =
            Census { databases: sizes.len(), stores: BTreeMap::new(), keys: sizes.iter().sum(), filled };
        let names = match link.ask(&["STORES"]) {
            Ok(Value::Array(names)) => names,
            // An older release has none, and a user who may not list them has no use for them.
            Ok(_) | Err(LinkError::Rejected { .. }) => return Ok(census),
            Err(error) => return Err(error.into()),
        };
        for name in names.iter().filter_map(Value::as_bytes).map(String::from_utf8_lossy) {
            let info = link.ask(&["STORE", "INFO", &name])?;
            let db = database_in(&info)?;
            if db >= census.databases {
                link.ask(&["SELECT", &name])?;
                let keys = link.ask(&["DBSIZE"])?.as_integer().unwrap_or_default().unsigned_abs();
                census.keys += keys;
                census.filled.extend((keys > 0).then_some((db, Placement::Spread)));
            }
            if field_in(&info, b"placement").and_then(Value::as_bytes)
                == Some(Placement::Together.name().as_bytes())
            {
                census.filled.entry(db).and_modify(|placement| *placement = Placement::Together);
            }
            census.stores.insert(name.into_owned(), db);
        }
        link.ask(&["SELECT", "0"])?;
        Ok(census)
    }
}

/// The database in a reply to `STORE INFO`.
pub(super) fn database_in(info: &Value) -> Result<usize> {
    field_in(info, b"db")
        .and_then(|db| usize::try_from(db.as_integer()?).ok())
        .context("STORE INFO names no database")
}

fn field_in<'a>(info: &'a Value, wanted: &[u8]) -> Option<&'a Value> {
    let fields = if let Value::Array(fields) = info { &fields[..] } else { &[] };
    fields.as_chunks().0.iter().find(|[name, _]| name.as_bytes() == Some(wanted)).map(|[_, value]| value)
}
