//! CONFIG REWRITE: writes the changes made by CONFIG SET to the configuration file, keeping all other lines.
//!
//! The new text is loaded before it replaces the file, so a mistake cannot cost a node its configuration.

use super::source::{Place, Settings};
use super::table::{DIRECTIVES, index_of};
use super::value::Value;
use crate::acl_file::save;
use crate::{redis_conf, text_file};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use toml_edit::{DocumentMut, Item, TomlError};

/// Why the file was not rewritten.
#[derive(Debug, thiserror::Error)]
pub(super) enum RewriteError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("{}", .0.message())]
    NotToml(#[from] TomlError),
    #[error("the file has mistakes, change it by hand")]
    Mistakes,
    #[error("its line `user default` would override the new requirepass, change it by hand")]
    DefaultUser,
}

/// Writes the values of `settings` that came by CONFIG SET to the file at `path`.
/// Fails with the errors of the file, and when it cannot be changed without harm.
pub(super) fn rewrite(path: &Path, settings: &Settings) -> Result<(), RewriteError> {
    const PASSWORD: usize = index_of("requirepass");
    let mut text = text_file::read(path)?;
    let mut changed: Vec<usize> =
        (0..DIRECTIVES.len()).filter(|index| *settings.place(*index) == Place::Command).collect();
    let is_redis_file = redis_conf::is_format_of(path, &text);
    if is_redis_file {
        // The others were set to what they were, and a relative path would be resolved twice.
        changed.retain(|index| DIRECTIVES[*index].live);
        for index in &changed {
            text = redis_conf::with_value(&text, *index, settings.value(*index));
        }
    } else {
        let mut document: DocumentMut = text.parse()?;
        for index in &changed {
            document[DIRECTIVES[*index].name] = toml(settings.value(*index));
        }
        text = document.to_string();
    }
    let mut again = Settings::default();
    let mut mistakes = Vec::new();
    again.apply_text(path, &text, &mut mistakes);
    let is_there = |index: &usize| again.value(*index).to_string() == settings.value(*index).to_string();
    if !mistakes.is_empty() || !changed.iter().all(is_there) {
        return Err(RewriteError::Mistakes);
    }
    let has_password = changed.contains(&PASSWORD);
    let mut users = again.secret(const { index_of("user") }).expose().lines();
    if is_redis_file && has_password && users.any(|user| user.starts_with("default ")) {
        return Err(RewriteError::DefaultUser);
    }
    // A symbolic link stays one. The permissions stay too, unless others could read a new password.
    let path = path.canonicalize()?;
    let before = path.metadata()?;
    save(&path, &text_file::to_bytes(&text))?;
    // Under another group they would admit other people, so the file then stays private.
    if !has_password && chown(&path, None, Some(before.gid())).is_ok() {
        std::fs::set_permissions(&path, before.permissions())?;
    }
    Ok(())
}

/// A value as TOML writes it.
pub(super) fn toml(value: &Value) -> Item {
    let text = value.to_string();
    match (value, text.parse::<i64>()) {
        (Value::Number(_), Ok(number)) => toml_edit::value(number),
        _ => toml_edit::value(text),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    #[test]
    fn only_what_was_changed_is_written() {
        let path = std::env::temp_dir().join(format!("hypercache-rewrite-{}.toml", std::process::id()));
        std::fs::write(&path, "# mine\nmaxclients = 7 # few\nhz = 20\n").expect("written");
        let flags = [("config", &*path.display().to_string()), ("appendonly", "yes")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let load = || crate::load(&flags, &BTreeMap::new()).expect("a right file").config.directives;
        let directives = load();
        let changes =
            [("maxclients", "9"), ("requirepass", "a\"\\b"), ("maxmemory", "1gb"), ("save", "60 1")];
        directives.set_all(&changes).expect("right values");
        directives.rewrite_file().expect("rewritten");
        let text = std::fs::read_to_string(&path).expect("there");
        assert!(text.starts_with("# mine\nmaxclients = 9\nhz = 20\n"), "{text}");
        let again = load();
        assert_eq!(again.get(["*"]), directives.get(["*"]));

        std::fs::write(&path, "maxclients = 3\nunknown = 1\n").expect("written");
        assert!(directives.rewrite_file().expect_err("a mistake").contains("by hand"));
        std::fs::write(&path, "dir = '''\nodd\nmaxclients = 3'''\n").expect("written");
        directives.rewrite_file().expect("rewritten");
        let text = std::fs::read_to_string(&path).expect("there");
        assert!(text.contains("odd\nmaxclients = 3") && text.contains("\nmaxclients = 9\n"), "{text}");
        std::fs::remove_file(&path).expect("removed");
        assert!(directives.rewrite_file().expect_err("no file").starts_with("Rewriting config file: "));
    }
}
