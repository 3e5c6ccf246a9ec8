//! Reads the directive `store`.

use crate::Settings;
use crate::table::index_of;
use commands::stores::definition;
use stdx::limits::DATABASES_MAX;
use stdx::stores::{DEFAULT_STORE, StoreDefinition};

pub(crate) const STORE: usize = index_of("store");

/// The stores that `settings` describe; first those that name their database, so that no other takes it.
pub(crate) fn of(settings: &Settings) -> Result<Vec<StoreDefinition>, String> {
    let mut stores: Vec<StoreDefinition> = Vec::new();
    for line in settings.secret(STORE).expose().lines().filter(|line| !line.trim().is_empty()) {
        let mut store =
            definition::parse_line(line.as_bytes()).map_err(|why| format!("store {line}: {why}"))?;
        if store.name == DEFAULT_STORE && *store.db.get_or_insert(0) != 0 {
            return Err(format!("store {line}: the name {DEFAULT_STORE} always means database 0"));
        }
        if let Some(other) =
            stores.iter().find(|it| it.name == store.name || (it.db.is_some() && it.db == store.db))
        {
            return Err(format!("store {line}: the store {} has this name or database already", other.name));
        }
        stores.push(store);
    }
    let databases = settings.number(const { index_of("databases") });
    let above = stores.iter().filter(|store| store.db.is_none_or(|db| i64::from(db) >= databases)).count();
    let free = i64::from(DATABASES_MAX) - databases;
    if above as i64 > free {
        return Err(format!(
            "too many stores: {above} need a database, and `databases {databases}` leaves {free}"
        ));
    }
    stores.sort_by_key(|store| store.db.is_none());
    Ok(stores)
}
