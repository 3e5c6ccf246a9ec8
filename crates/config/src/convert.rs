//! `hypercache config convert`: a configuration file and its includes as one TOML file.

use crate::value::short_bytes;
use crate::{DIRECTIVES, Kind, Mistake, Place, Settings, Value, redis_conf, rewrite, warnings};
use std::path::Path;
use toml_edit::{Array, DocumentMut, value};

/// The TOML for the file at `path`, and warnings. Whether its values fit together is not checked, as the
/// environment and flags may complete them.
pub fn convert(path: &Path) -> Result<(String, Vec<String>), Vec<Mistake>> {
    let mut settings = Settings::default();
    let mut mistakes = Vec::new();
    settings.apply_file(path, &mut mistakes);
    if !mistakes.is_empty() {
        return Err(mistakes);
    }
    redis_conf::resolve_paths(&mut settings);
    let mut document = DocumentMut::new();
    for (index, directive) in DIRECTIVES.iter().enumerate() {
        if *settings.place(index) == Place::Default {
            continue;
        }
        document[directive.name] = match settings.value(index) {
            _ if matches!(directive.kind, Kind::Memory) => value(&settings.notes.maxmemory),
            Value::Bytes(bytes) => value(short_bytes(*bytes)),
            Value::Secret(lines) if directive.has_lines() => value(Array::from_iter(lines.expose().lines())),
            other => rewrite::toml(other),
        };
    }
    Ok((document.to_string(), warnings::of_sources(&settings)))
}
