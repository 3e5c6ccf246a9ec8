//! Builds the server of the previous release from the repository's history, for the scenario `upgrade` and for benches.

use crate::Result;
use crate::artifacts::Build;
use crate::command::{on_path, output_of, run};
use crate::tools::{Stamp, note_missing, tools_dir};
use std::fs;
use std::path::Path;

/// The previous release, 0.2.0.
const COMMIT: &str = "f6eb9dd";

/// Where only its behaviour matters, it is optimised no more than the servers of tests are.
const CHEAP_PROFILE: &[&str] = &[
    "--release",
    "--config=profile.release.opt-level=1",
    "--config=profile.release.lto='off'",
    "--config=profile.release.codegen-units=16",
    "--config=profile.release.debug=false",
];

/// A newer compiler has lints that the release could not know.
const NO_LINTS: &str = "--config=build.rustflags=['--cap-lints=allow']";

/// Builds `.tools/released/hypercache` unless it exists. A missing git or commit is recorded instead.
pub(crate) fn install(root: &Path) -> Result<()> {
    install_as(root, "released", CHEAP_PROFILE)
}

/// Likewise `.tools/released-dist/hypercache`, as it was packaged.
pub(crate) fn install_optimised(root: &Path) -> Result<()> {
    install_as(root, "released-dist", &["--profile=dist"])
}

fn install_as(root: &Path, name: &str, profile: &[&str]) -> Result<()> {
    let dir = tools_dir(root).join(name);
    let (server, stamp) = (dir.join("hypercache"), Stamp::new(&dir, "server", &[COMMIT]));
    if stamp.holds() && server.exists() {
        return note_missing(root, name, None);
    }
    if let Some(reason) = why_unavailable(root) {
        return note_missing(root, name, Some(&reason));
    }
    let source = dir.join("source");
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    if source.exists() {
        fs::remove_dir_all(&source).map_err(failed)?;
    }
    fs::create_dir_all(&source).map_err(failed)?;
    let archive = source.join("source.tar").display().to_string();
    run(root, "git", &["archive", "--output", &archive, COMMIT])?;
    run(&source, "tar", &["--extract", "--no-same-owner", "--file", &archive])?;
    // In a shared target directory cargo would take the current crates, which are newer, for builds of these.
    let build =
        Build::run(&source, &[profile, &["--target-dir", "target", "-p", "hypercache", NO_LINTS]].concat())?;
    fs::rename(build.program("hypercache")?, &server).map_err(failed)?;
    fs::remove_dir_all(&source).map_err(failed)?;
    stamp.write()?;
    note_missing(root, name, None)
}

fn why_unavailable(root: &Path) -> Option<String> {
    if !on_path("git") {
        return Some(format!("the previous release is built from commit {COMMIT}, and git is not installed"));
    }
    let found = output_of(root, "git", &["cat-file", "-e", &format!("{COMMIT}^{{commit}}")]).is_some();
    (!found).then(|| format!("the previous release is built from commit {COMMIT}, which this checkout lacks"))
}
