//! CONFIG REWRITE: writes the changes made by CONFIG SET to the configuration file, keeping all other lines.
//!
//! The new text is parsed before it replaces the file, so that a line which only looks like a directive
//! (within a string of several lines) can never cost a node its configuration.

use super::source::{Place, Settings};
use super::table::DIRECTIVES;
use super::value::Value;
use crate::acl_file::save;
use std::fmt::Write;
use std::path::Path;

/// Writes the values of `settings` that came by CONFIG SET to the file at `path`.
///
/// # Errors
/// Those of the file, and when it cannot be changed without harm.
pub(super) fn rewrite(path: &Path, settings: &Settings) -> Result<(), String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let changed: Vec<usize> =
        (0..DIRECTIVES.len()).filter(|index| *settings.place(*index) == Place::Command).collect();
    let lines: Vec<(&str, String)> = changed
        .iter()
        .map(|index| {
            let name = DIRECTIVES[*index].name;
            (name, format!("{name} = {}", toml(settings.value(*index))))
        })
        .collect();
    let text = rewritten(&text, &lines);
    let (mut again, mut mistakes) = (Settings::default(), Vec::new());
    again.apply_toml(path, &text, &mut mistakes);
    let is_there = |index: &usize| again.value(*index).to_string() == settings.value(*index).to_string();
    if !mistakes.is_empty() || !changed.iter().all(is_there) {
        return Err("a directive is not on a line of its own, change the file by hand".to_owned());
    }
    save(path, text.as_bytes()).map_err(|error| error.to_string())
}

/// The text with these lines replacing those of the same directives, or appended if there are none.
fn rewritten(text: &str, lines: &[(&str, String)]) -> String {
    let mut left: Vec<&(&str, String)> = lines.iter().collect();
    let mut out = String::with_capacity(text.len());
    for line in text.lines() {
        let name = line.split_once('=').map(|(name, _)| name.trim().trim_matches('"'));
        let new = left.iter().position(|(changed, _)| Some(*changed) == name);
        out.push_str(new.map_or(line, |at| &left.remove(at).1));
        out.push('\n');
    }
    for (_, line) in left {
        out.push_str(line);
        out.push('\n');
    }
    out
}

/// A value as TOML writes it.
fn toml(value: &Value) -> String {
    let text = value.to_string();
    if matches!(value, Value::Number(_)) && text.parse::<i64>().is_ok() {
        return text;
    }
    let mut quoted = String::from("\"");
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            control if control.is_control() => {
                let _ = write!(quoted, "\\u{:04x}", u32::from(control));
            }
            plain => quoted.push(plain),
        }
    }
    quoted + "\""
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

        std::fs::write(&path, "user = '''\nalice on\nmaxclients = 3\n'''\n").expect("written");
        assert!(directives.rewrite_file().expect_err("part of a string").contains("by hand"));
        std::fs::remove_file(&path).expect("removed");
        assert!(directives.rewrite_file().expect_err("no file").starts_with("Rewriting config file: "));
    }
}
