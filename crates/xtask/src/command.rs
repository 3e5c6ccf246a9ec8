//! Running other programs: printed before, never through a shell, with their exit code as the result.

use crate::Result;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Steps that take longer print their duration, so that the output shows what makes a run slow.
const WORTH_A_WORD: Duration = Duration::from_secs(10);

/// A program that runs in `dir` and reads no input.
///
/// The variables that `cargo run` set for our own package are removed. Build scripts watch them, so `ring`
/// and its dependents would be rebuilt at every switch between `cargo xtask` and plain `cargo`.
pub(crate) fn command(dir: &Path, program: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(dir).stdin(Stdio::null());
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    command
}

/// Like [`command`], for a program that takes the CPU time which others leave.
pub(crate) fn at_lowest_priority(dir: &Path, program: &str) -> Command {
    let mut nice = command(dir, "nice");
    nice.args(["-n", "19", program]);
    nice
}

/// Runs a program in `dir` with its output going where ours goes.
pub(crate) fn run(dir: &Path, program: &str, arguments: &[&str]) -> Result<()> {
    run_command(command(dir, program).args(arguments).stdout(Stdio::inherit())).map(drop)
}

/// Runs a command and returns its standard output, unless that was sent elsewhere.
#[allow(clippy::disallowed_methods, reason = "xtask does not depend on stdx")]
pub(crate) fn run_command(command: &mut Command) -> Result<String> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    println!("$ {line}");
    let start = Instant::now();
    let output = command.stderr(Stdio::inherit()).output().map_err(|error| format!("{line}: {error}"))?;
    if start.elapsed() > WORTH_A_WORD {
        println!("= {} s: {line}", start.elapsed().as_secs());
    }
    if !output.status.success() {
        return Err(format!("{line}: {}", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a program and returns what it printed, or nothing when it could not run or did not succeed.
pub(crate) fn output_of(dir: &Path, program: &str, arguments: &[&str]) -> Option<String> {
    let output = command(dir, program).args(arguments).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs cargo, the very one that runs us.
pub(crate) fn cargo(dir: &Path, arguments: &[&str]) -> Result<()> {
    run(dir, &cargo_program(), arguments)
}

/// Runs cargo and returns its standard output; its progress and errors go where ours go.
pub(crate) fn cargo_output(dir: &Path, arguments: &[&str]) -> Result<String> {
    run_command(command(dir, &cargo_program()).args(arguments))
}

/// The cargo that runs us.
pub(crate) fn cargo_program() -> String {
    std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned())
}

/// True when a program of this name is on the path.
pub(crate) fn on_path(program: &str) -> bool {
    std::env::var_os("PATH")
        .is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join(program).is_file()))
}
