//! The tests of the heap and the store under AddressSanitizer.
//!
//! The stable toolchain ships the sanitizer's runtime, but takes its flag only with `RUSTC_BOOTSTRAP`. Giving
//! cargo that variable, or `RUSTFLAGS`, would rebuild every dependency. So this program stands in for `rustc`
//! on the workspace's own crates, whose results cargo then keeps apart from the ordinary ones.

use crate::Result;
use crate::command::{cargo_program, command, run_command};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

/// Set while cargo calls this program with the compiler and its arguments.
const WRAPPING: &str = "XTASK_WRAPS_RUSTC";
/// Cargo does not see these: run `cargo clean -p hypercache-stdx` after changing them.
const FLAGS: &[&str] =
    &["-Zsanitizer=address", "--cfg=address_sanitizer", "-Copt-level=1", "-Cdebug-assertions=on"];
/// The test that misuses heap blocks on purpose, and expects reports. Only a sanitized build has it.
const SELF_TEST: &str = "reads_outside_live_blocks_are_reported";
/// Those of the store that make and change records. `compaction` measures spans, which red zones inflate.
const INTEGRATION_TESTS: &[&str] = &["--test=model", "--test=collections", "--test=tags"];
/// Slow tests of modules that are built from vectors alone.
const SKIPPED: &[&str] = &["--skip=bloom::", "--skip=cuckoo::", "--skip=eviction::"];

/// `cargo xtask sanitize`.
pub(crate) fn sanitize(root: &Path) -> Result<()> {
    let wrapper = crate::wrapper::own_path()?;
    let tests = || {
        let mut cargo = command(root, &cargo_program());
        cargo.env("RUSTC_WORKSPACE_WRAPPER", &wrapper).env(WRAPPING, "1");
        cargo.args(["test", "--locked", "--lib", "-p", "hypercache-stdx", "-p", "hypercache-store"]);
        cargo.args(INTEGRATION_TESTS).arg("--");
        cargo
    };
    if !run_command(tests().arg("--list"))?.contains(SELF_TEST) {
        return Err(format!("the build is not sanitized: it lacks the test {SELF_TEST}"));
    }
    run_command(tests().arg("--quiet").args(SKIPPED).stdout(Stdio::inherit())).map(drop)
}

/// Becomes the compiler if cargo has called this program as its wrapper; `None` if it has not.
pub(crate) fn wrap_compiler(arguments: &[String]) -> Option<ExitCode> {
    std::env::var_os(WRAPPING)?;
    let (program, arguments) = arguments.split_first()?;
    let mut compiler = Command::new(program);
    compiler.args(arguments);
    // Cargo's questions about the compiler name no crate.
    if std::env::var("CARGO_CRATE_NAME").is_ok_and(|name| name != "build_script_build") {
        compiler.env("RUSTC_BOOTSTRAP", "1").args(FLAGS);
    }
    eprintln!("xtask: cannot run {program}: {}", compiler.exec());
    Some(ExitCode::FAILURE)
}
