//! Reads the directive `store`.

use crate::Settings;
use crate::table::index_of;
use commands::stores::definition::StoreLine;
use stdx::limits::DATABASES_MAX;
use stdx::stores::DEFAULT_STORE;

pub(crate) const STORE: usize = index_of("store");

/// The stores that `settings` describe; first those that name their database, so that no other takes it.
pub(crate) fn of(settings: &Settings) -> Result<Vec<StoreLine>, String> {
    let mut stores: Vec<StoreLine> = Vec::new();
    for line in settings.secret(STORE).expose().lines().filter(|line| !line.trim().is_empty()) {
        let mut store = StoreLine::parse(line.as_bytes()).map_err(|why| format!("store {line}: {why}"))?;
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

/// The lines of the environment, completed by the stores and options of the file that they do not name.
/// Applications read `HYPERCACHE_STORE` too, so it may be no more than the name of a store in the file.
pub(crate) fn overlaid(of_file: &str, of_environment: &str) -> String {
    let mut lines = words_of(of_environment);
    if lines.is_empty() {
        return String::new();
    }
    let named = lines.len();
    for kept in words_of(of_file) {
        let Some(line) = lines[..named].iter_mut().find(|line| line[0] == kept[0]) else {
            lines.push(kept);
            continue;
        };
        // An option without a value stays last, so that the error is about it.
        if line.len().is_multiple_of(2) {
            continue;
        }
        for option in kept[1..].chunks(2) {
            if !line[1..].iter().step_by(2).any(|name| name.eq_ignore_ascii_case(option[0])) {
                line.extend(option);
            }
        }
    }
    lines.iter().map(|words| words.join(" ")).collect::<Vec<_>>().join("\n")
}

/// The words of each line that has any.
fn words_of(text: &str) -> Vec<Vec<&str>> {
    let lines = text.lines().map(|line| line.split_ascii_whitespace().collect::<Vec<_>>());
    lines.filter(|words| !words.is_empty()).collect()
}
