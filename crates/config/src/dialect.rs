//! Reads `databases` and `rename-command`.

use crate::Settings;
use crate::table::index_of;
use commands::dialect::Dialect;

pub(crate) const RENAME: usize = index_of("rename-command");

/// The dialect that `settings` describe. An error never has a new name.
pub(crate) fn of(settings: &Settings) -> Result<Dialect, String> {
    let databases = settings.number(const { index_of("databases") });
    let mut dialect = Dialect::new(u16::try_from(databases).expect("the table's range fits u16"));
    for line in settings.secret(RENAME).expose().lines() {
        let words =
            protocol::split_words(line.as_bytes()).map_err(|_| "rename-command has unbalanced quotes")?;
        let (name, renamed) = match &words[..] {
            [] => continue,
            [name] => (name, dialect.rename(name, b"")),
            [name, new_name] => (name, dialect.rename(name, new_name)),
            [name, ..] => (name, Err("it takes a command and one new name")),
        };
        renamed.map_err(|why| format!("rename-command {}: {why}", name.escape_ascii()))?;
    }
    Ok(dialect)
}
