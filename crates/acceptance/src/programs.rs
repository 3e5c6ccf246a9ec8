//! Third-party programs that check the files under `deploy/`.

use harness::Result;
use harness::context::Context;
use harness::report::Report;
use serde_json::Value;
use std::io::{Seek, Write};
use std::process::Command;

/// The report of a scenario that needs a program which `cargo xtask setup` could not install.
pub(crate) fn missing(context: &Context, names: &[&str]) -> Option<Report> {
    names.iter().find_map(|name| {
        let reason = std::fs::read_to_string(context.root.join(".tools/missing").join(name)).ok()?;
        Some(Report::not_for_here(&format!("{name}: {}", reason.trim())))
    })
}

/// A program under `.tools`, to be run in `deploy/`.
pub(crate) fn installed(context: &Context, path: &str) -> Command {
    let mut command = Command::new(context.root.join(".tools").join(path));
    command.current_dir(context.root.join("deploy"));
    command
}

/// What a program prints for `input`. If it fails, all that it printed is the error.
pub(crate) fn output(command: &mut Command, input: &str) -> Result<String> {
    let mut file = tempfile::tempfile()?;
    file.write_all(input.as_bytes())?;
    file.rewind()?;
    let output = command.stdin(file).output().map_err(|error| format!("{command:?}: {error}"))?;
    let printed = String::from_utf8(output.stdout)?;
    match output.status.success() {
        true => Ok(printed),
        false => Err(format!("{printed}{}", String::from_utf8_lossy(&output.stderr)).into()),
    }
}

/// Adds a check that a step has succeeded.
pub(crate) fn passes<T>(report: &mut Report, name: &str, outcome: Result<T>) {
    report.require(name, outcome.is_ok(), outcome.err().map_or("yes".to_owned(), |error| error.to_string()));
}

/// The elements of a JSON array; none if it is absent.
pub(crate) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A JSON string.
pub(crate) fn text(value: &Value) -> Result<&str> {
    Ok(value.as_str().ok_or_else(|| format!("{value} is not a string"))?)
}

/// A JSON array of strings.
pub(crate) fn texts(value: &Value) -> Result<Vec<String>> {
    Ok(serde_json::from_value(value.clone())?)
}

/// A JSON object of strings.
pub(crate) fn pairs(value: &Value) -> Result<Vec<(String, String)>> {
    let object = value.as_object().ok_or_else(|| format!("{value} is not an object"))?;
    object.iter().map(|(key, value)| Ok((key.clone(), text(value)?.to_owned()))).collect()
}
