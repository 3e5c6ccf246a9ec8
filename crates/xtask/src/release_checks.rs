//! `cargo xtask check-release`: the other ways to build the server. They compile from scratch, so no tier has them.

use crate::Result;
use crate::command::{cargo_program, command, run, run_command};
use crate::dist::installed;
use crate::files::{self, at, temp_dir, text};
use crate::registries::{from_conda, from_pypi};
use crate::summary::Summary;
use std::path::{Path, PathBuf};
use std::process::Command;

type Check = fn(&Path) -> Result<()>;
const CHECKS: &[(&str, Check)] =
    &[("workflow", workflow), ("macos", macos), ("install", install), ("package", package)];

const MACOS_TARGET: &str = "aarch64-apple-darwin";
/// A C compiler that comes with the headers of macOS.
const ZIG: &[&str] = &["ziglang==0.14.1"];
/// zig lacks two headers of Apple's SDK. These declare what mimalloc uses of them.
const MISSING_HEADERS: &[(&str, &str)] = &[
    ("CommonCrypto/CommonCryptoError.h", "enum { kCCSuccess = 0 };\n"),
    ("CommonCrypto/CommonRandom.h", "int CCRandomGenerateBytes(void *bytes, size_t count);\n"),
];
const ACTIONLINT: &[&str] = &["actionlint=1.7.12"];

/// Runs the checks that are named, or all.
pub(crate) fn check_release(root: &Path, names: &[String]) -> Result<()> {
    if let Some(unknown) = names.iter().find(|name| CHECKS.iter().all(|(known, _)| known != name)) {
        return Err(format!("{unknown} is none of workflow, macos, install and package"));
    }
    let mut summary = Summary::default();
    for (name, check) in
        CHECKS.iter().filter(|(name, _)| names.is_empty() || names.iter().any(|it| it == name))
    {
        summary.step(name, || check(root));
    }
    summary.finish()
}

fn workflow(root: &Path) -> Result<()> {
    let actionlint = from_conda(root, "actionlint", ACTIONLINT)?.join("bin/actionlint");
    run(root, &text(&actionlint), &[])
}

/// Type-checks the server for macOS and compiles its C parts. Linking would take Apple's SDK.
fn macos(root: &Path) -> Result<()> {
    run(root, "rustup", &["target", "add", MACOS_TARGET])?;
    let zig = from_pypi(root, "zig", "compiler", ZIG)?;
    // zig does not know LLVM's name of the target, which the crate `cc` passes; the last one counts.
    let script = "#!/bin/sh\nexec \"${0%/*}/bin/python\" -m ziglang cc \"$@\" -I\"${0%/*}/sdk\" -target aarch64-macos\n";
    files::write(&zig.join("macos-cc"), script)?;
    for (name, declarations) in MISSING_HEADERS {
        files::write(&zig.join("sdk").join(name), declarations)?;
    }
    run(&zig, "chmod", &["+x", "macos-cc"])?;
    let temporary = temp_dir("macos")?;
    let outside = temporary.path();
    let mut cargo = plain_cargo(&cargo_program(), outside, &root.join("target/macos"));
    cargo.env("RUSTFLAGS", "-D warnings");
    cargo
        .env(format!("CC_{MACOS_TARGET}"), zig.join("macos-cc"))
        .env("ZIG_GLOBAL_CACHE_DIR", zig.join("cache"));
    cargo.args(["check", "--locked", "--keep-going", "--package=hypercache", "--target", MACOS_TARGET]);
    run_command(cargo.arg("--manifest-path").arg(root.join("Cargo.toml"))).map(drop)
}

/// `cargo install --git` of the last commit gives a server that runs and counts its memory right.
fn install(root: &Path) -> Result<()> {
    let temporary = temp_dir("install")?;
    let prefix = temporary.path();
    let (commit, url) = (commit(root)?, format!("file://{}", root.display()));
    let mut cargo = plain_cargo(&cargo_program(), prefix, &target_of(root, &commit)?);
    cargo.args(["install", "--locked", "--debug", "--git", &url, "--rev", &commit, "hypercache"]);
    run_command(cargo.arg("--root").arg(prefix))?;
    installed::check_demo(prefix)?;
    installed::check_memory(prefix)
}

/// Every crate builds from its own archive. Cargo refuses uncommitted changes.
fn package(root: &Path) -> Result<()> {
    let temporary = temp_dir("package")?;
    let outside = temporary.path();
    let mut cargo = plain_cargo(&cargo_program(), outside, &target_of(root, &commit(root)?)?);
    cargo.args(["package", "--workspace", "--locked", "--manifest-path"]).arg(root.join("Cargo.toml"));
    run_command(&mut cargo).map(drop)
}

/// An unoptimising cargo in a directory `outside` the checkout, where it does not see our configuration.
fn plain_cargo(program: &str, outside: &Path, target: &Path) -> Command {
    let mut cargo = command(outside, program);
    cargo.env_remove("CFLAGS").env_remove("RUSTFLAGS").env_remove("LD_LIBRARY_PATH");
    cargo.env("CARGO_TARGET_DIR", target).env("CARGO_INCREMENTAL", "0");
    cargo.env("CARGO_PROFILE_DEV_OPT_LEVEL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false");
    cargo
}

fn commit(root: &Path) -> Result<String> {
    Ok(run_command(command(root, "git").args(["rev-parse", "HEAD"]))?.trim().to_owned())
}

/// The build directory of a commit; those of other commits are removed. They cannot share one, because cargo
/// takes a packaged crate with an unchanged version for unchanged.
fn target_of(root: &Path, commit: &str) -> Result<PathBuf> {
    let all = root.join("target/by-commit");
    let own = all.join(commit);
    if all.exists() && !own.exists() {
        at(&all, std::fs::remove_dir_all(&all))?;
    }
    Ok(own)
}
