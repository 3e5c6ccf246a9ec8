//! Runs test executables two at a time: tests of real servers mostly wait, and all others mostly compute.

use crate::Result;
use crate::artifacts::Executable;
use crate::command::command;
use std::ffi::OsStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

/// Runs all of them with `path` as their `PATH` and these arguments, and prints the whole output of those that fail.
pub(crate) fn run_all(tests: &[&Executable], path: &OsStr, arguments: &[&str]) -> Result<()> {
    // Tests that start servers never run concurrently: they compete for ports and have timeouts.
    let (with_servers, others): (Vec<&Executable>, Vec<&Executable>) =
        tests.iter().partition(|test| test.kind == "test" && test.package_dir.ends_with("hypercache"));
    let next = AtomicUsize::new(0);
    let run_queue = |first: &[&Executable]| -> Vec<String> {
        let shared = std::iter::from_fn(|| others.get(next.fetch_add(1, Ordering::Relaxed)).copied());
        first.iter().copied().chain(shared).filter_map(|test| run_one(test, path, arguments).err()).collect()
    };
    let failed = std::thread::scope(|scope| {
        let second = scope.spawn(|| run_queue(&[]));
        let failed = run_queue(&with_servers);
        [failed, second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))].concat()
    });
    if failed.is_empty() { Ok(()) } else { Err(failed.join(", ")) }
}

#[allow(clippy::disallowed_methods, reason = "xtask does not depend on stdx")]
fn run_one(test: &Executable, path: &OsStr, arguments: &[&str]) -> Result<()> {
    let name = selector(test);
    let start = Instant::now();
    let (passed, output) = output_of(test, path, arguments).map_err(|error| format!("{name}: {error}"))?;
    let seconds = start.elapsed().as_secs();
    if !passed {
        println!("{output}\nFAILED after {seconds} s: cargo test {name}");
        return Err(name);
    }
    let result = output.lines().rev().find_map(|line| line.strip_prefix("test result: ok. "));
    let counts: Vec<&str> = result.unwrap_or_default().split("; ").take(3).collect();
    println!("{seconds:>4} s  {name}: {}", counts.join(", "));
    Ok(())
}

/// Whether it passed, and its output. The output goes to a file beside the executable: a server left behind
/// by a crashed test would keep a pipe open, and a file shows which test hangs.
fn output_of(test: &Executable, path: &OsStr, arguments: &[&str]) -> std::io::Result<(bool, String)> {
    let log = format!("{}.log", test.path);
    let file = std::fs::File::create(&log)?;
    let status = command(&test.package_dir, &test.path)
        .args(arguments)
        .env("CARGO_MANIFEST_DIR", &test.package_dir)
        .env("PATH", path)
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
