//! The jobs that continuous integration is made of.

use crate::command::{cargo, output_of, run};
use crate::{Result, accept, tidy, tools};
use std::path::Path;

/// The acceptance lines that a test run includes: all but `latency`, `http` and `lua`, whose figures are ratios of speeds. Those
/// are benches; on a machine that does something else as well they would fail for no fault of the change.
const TEST_LINES: &[&str] = &[
    "form",
    "demo",
    "cross-node",
    "events",
    "kill",
    "restart",
    "pause",
    "isolated",
    "severed",
    "nemesis",
    "join-leave",
    "full",
    "idle-memory",
    "malformed",
    "differential",
    "command-table",
    "import",
    "redis-benchmark",
    "clients",
    "frameworks",
    "dashboard",
];

/// Crates with `unsafe` that is more than system calls, and which of their tests run under Miri as well: what has nothing to do
/// with `unsafe` would run for hours.
const MIRI_RUNS: &[(&str, &[&str])] =
    &[("store", STORE_SKIPPED), ("stdx", &["allocator"]), ("protocol", &["append"])];

/// Tests of modules that are built from vectors and trees alone.
const STORE_SKIPPED: &[&str] =
    &["--skip", "bloom", "--skip", "cuckoo", "--skip", "list::", "--skip", "stream::"];

/// Clusters that are simulated, each with faults of its own.
const SIMULATED: &str = "500";

/// Leaves Miri out, where its toolchain cannot be had.
const WITHOUT_MIRI: &str = "--without-miri";

/// All of it, cheapest first, so that a slip is found before the long builds.
///
/// # Errors
/// The first step that fails, or an option that does not exist.
pub(crate) fn ci(root: &Path, arguments: &[String]) -> Result<()> {
    if let Some(unknown) = arguments.iter().find(|argument| *argument != WITHOUT_MIRI) {
        return Err(format!("unknown option {unknown}"));
    }
    cargo(root, &["fmt", "--all", "--check"])?;
    tidy::tidy(root)?;
    cargo(root, &["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"])?;
    // They are a workspace of their own. Nothing is linked, so libFuzzer need not be built.
    let without_fuzzer = "env.CUSTOM_LIBFUZZER_PATH='/none/libfuzzer.a'";
    let fuzz = ["check", "--locked", "--manifest-path", "fuzz/Cargo.toml", "--target-dir", "target"];
    cargo(root, &[&fuzz[..], &["--config", without_fuzzer]].concat())?;
    deny(root)?;
    if arguments.is_empty() {
        miri(root)?;
    } else {
        println!("miri: left out, as asked");
    }
    // Where it is missing, `test` skips the comparison with it; that must not pass for a comparison.
    tools::install_from_conda(root, &tools::REDIS)?;
    test(root)
}

/// Unit tests under Miri, which sees undefined behaviour that a passing test does not.
///
/// # Errors
/// When a test fails, or when Miri cannot be installed: an unchecked `unsafe` must not look like a checked one.
pub(crate) fn miri(root: &Path) -> Result<()> {
    let toolchain = tools::miri(root)
        .map_err(|error| format!("{error}; `cargo xtask ci {WITHOUT_MIRI}` checks all the rest"))?;
    for (package, tests) in MIRI_RUNS {
        let mut arguments = vec!["run", toolchain, "cargo", "miri", "test", "--locked", "-p", package, "--"];
        arguments.extend(*tests);
        run(root, "rustup", &arguments)?;
    }
    Ok(())
}

/// Unit and integration tests, each bench once (Criterion does not measure without `cargo bench`), simulated clusters, then the
/// short acceptance set, which includes foreign clients and the dashboard.
///
/// # Errors
/// The first step that fails.
pub(crate) fn test(root: &Path) -> Result<()> {
    tools::install_for_tests(root)?;
    cargo(root, &["test", "--workspace", "--locked"])?;
    cargo(root, &["test", "--workspace", "--locked", "--bench", "*"])?;
    accept::short(root, SIMULATED, TEST_LINES)
}

/// Licences, banned crates and sources; known vulnerabilities where their database can be had.
///
/// # Errors
/// What is not allowed, as cargo-deny words it.
pub(crate) fn deny(root: &Path) -> Result<()> {
    let program = tools::cargo_deny(root)?.display().to_string();
    run(root, &program, &["--log-level", "error", "check", "licenses", "bans", "sources"])?;
    if output_of(root, &program, &["fetch", "db"]).is_none() {
        println!("deny: advisories not checked, their database cannot be fetched from here");
        return Ok(());
    }
    run(root, &program, &["check", "advisories"])
}
