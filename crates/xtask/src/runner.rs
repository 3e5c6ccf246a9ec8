//! Runs test executables two at a time: tests of real servers mostly wait, and all others mostly compute.
//!
//! A test that needs another program is marked `#[ignore = "needs the program NAME"]`, so that `cargo test` passes
//! without that. The first run collects those tests from the output, and `ci` runs them in a second.

use crate::Result;
use crate::artifacts::Executable;
use crate::command::command;
use std::ffi::OsStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

/// What follows the name of such a test in the output.
const NEEDS_PROGRAM: &str = " ... ignored, needs the program ";

/// Some tests of an executable, by name.
pub(crate) type Selection<'a> = (&'a Executable, Vec<String>);

/// What came of running an executable.
struct Outcome<'a> {
    test: &'a Executable,
    result: Result<()>,
    output: String,
}

/// Runs all tests that are not ignored, and adds to `left` those that need other programs.
pub(crate) fn run_plain<'a>(
    tests: impl Iterator<Item = &'a Executable>,
    left: &mut Vec<Selection<'a>>,
) -> Result<()> {
    // Tests that start servers never run concurrently: they compete for ports and have timeouts.
    let (with_servers, others): (Vec<&Executable>, Vec<&Executable>) =
        tests.partition(|test| test.kind == "test" && test.package_dir.ends_with("hypercache"));
    let next = AtomicUsize::new(0);
    let run_queue = |first: &[&'a Executable]| -> Vec<Outcome<'a>> {
        let shared = std::iter::from_fn(|| others.get(next.fetch_add(1, Ordering::Relaxed)).copied());
        first.iter().copied().chain(shared).map(|test| run_one(test, None, &[])).collect()
    };
    let outcomes = std::thread::scope(|scope| {
        let second = scope.spawn(|| run_queue(&[]));
        let mut outcomes = run_queue(&with_servers);
        outcomes.extend(second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        outcomes
    });
    let selections = outcomes.iter().map(|outcome| (outcome.test, needing_programs(&outcome.output)));
    left.extend(selections.filter(|(_, names)| !names.is_empty()));
    verdict(outcomes.into_iter().map(|outcome| outcome.result))
}

/// Runs the tests that [`run_plain`] has left, with `path` as their `PATH`.
pub(crate) fn run_left(left: &[Selection<'_>], path: &OsStr) -> Result<()> {
    if left.is_empty() {
        return Err("none was found in the output of the test executables".to_owned());
    }
    let run = |(test, names): &Selection<'_>| {
        let arguments: Vec<&str> =
            ["--ignored", "--exact"].into_iter().chain(names.iter().map(String::as_str)).collect();
        let Outcome { result, output, .. } = run_one(test, Some(path), &arguments);
        result?;
        let has_run_all = output.contains(&format!("test result: ok. {} passed", names.len()));
        if has_run_all { Ok(()) } else { Err(format!("{}: not all of {names:?} ran", selector(test))) }
    };
    verdict(left.iter().map(run))
}

fn verdict(results: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let failed: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    if failed.is_empty() { Ok(()) } else { Err(failed.join(", ")) }
}

fn needing_programs(output: &str) -> Vec<String> {
    let name = |line: &str| Some(line.split_once(NEEDS_PROGRAM)?.0.rsplit(' ').next()?.to_owned());
    output.lines().filter_map(name).collect()
}

/// Prints one line, or the whole output if it fails.
#[allow(clippy::disallowed_methods, reason = "xtask does not depend on stdx")]
fn run_one<'a>(test: &'a Executable, path: Option<&OsStr>, arguments: &[&str]) -> Outcome<'a> {
    let name = selector(test);
    let start = Instant::now();
    let (passed, output) =
        output_of(test, path, arguments).unwrap_or_else(|error| (false, error.to_string()));
    let seconds = start.elapsed().as_secs();
    if !passed {
        let arguments = arguments.iter().fold(" --".to_owned(), |line, it| format!("{line} {it}"));
        println!(
            "{output}\nFAILED after {seconds} s: cargo test {name}{}",
            arguments.trim_end_matches(" --")
        );
        return Outcome { test, result: Err(name), output };
    }
    let result = output.lines().rev().find_map(|line| line.strip_prefix("test result: ok. "));
    let counts: Vec<&str> = result.unwrap_or_default().split("; ").take(3).collect();
    println!("{seconds:>4} s  {name}: {}", counts.join(", "));
    Outcome { test, result: Ok(()), output }
}

/// Whether it passed, and its output. The output goes to a file beside the executable: a server left behind
/// by a crashed test would keep a pipe open, and a file shows which test hangs.
fn output_of(test: &Executable, path: Option<&OsStr>, arguments: &[&str]) -> std::io::Result<(bool, String)> {
    let log = format!("{}{}.log", test.path, if arguments.is_empty() { "" } else { "-ignored" });
    let file = std::fs::File::create(&log)?;
    let status = command(&test.package_dir, &test.path)
        .args(arguments)
        .env("CARGO_MANIFEST_DIR", &test.package_dir)
        .envs(path.map(|path| ("PATH", path)))
        .stdout(file.try_clone()?)
        .stderr(file)
        .status()?;
    let output = std::fs::read(&log)?;
    Ok((status.success(), format!("{}{status}", String::from_utf8_lossy(&output))))
}

/// The options with which `cargo test` runs this executable alone.
fn selector(test: &Executable) -> String {
    let dir = test.package_dir.file_name().unwrap_or_default().display();
    let package = format!("--manifest-path crates/{dir}/Cargo.toml");
    match test.kind.as_str() {
        "lib" => format!("{package} --lib"),
        kind => format!("{package} --{kind} {}", test.name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_that_are_ignored_for_a_program_are_left() {
        let output = "running 4 tests\n\
            test plain ... ok\n\
            test tls_only::a ... ignored, needs the program openssl\n\
            test write_fixtures ... ignored, writes the fixtures, once\n\
            a server's line without an endtest b ... ignored, needs the program redis-server\n";
        assert_eq!(needing_programs(output), ["tls_only::a", "b"]);
    }
}
