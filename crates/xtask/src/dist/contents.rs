//! The files that are shipped, laid out as under `/usr` or `/usr/local`.

use crate::Result;
use crate::command::{cargo_output, command, run, run_command};
use crate::files::{self, at, temp_dir, text};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Files of the checkout, and where each goes.
const COPIED: &[(&str, &str)] = &[
    ("packaging/systemd/hypercache.service", "lib/systemd/system/hypercache.service"),
    ("packaging/systemd/sysusers.conf", "lib/sysusers.d/hypercache.conf"),
    ("packaging/systemd/tmpfiles.conf", "lib/tmpfiles.d/hypercache.conf"),
    ("packaging/hypercache.toml", "share/doc/hypercache/hypercache.toml"),
    ("README.md", "share/doc/hypercache/README.md"),
    ("CHANGELOG.md", "share/doc/hypercache/CHANGELOG.md"),
    ("LICENSE", LICENCE),
];
pub(super) const LICENCE: &str = "share/doc/hypercache/copyright";
pub(super) const OTHER_LICENCES: &str = "share/doc/hypercache/third-party-licenses.txt";

/// Shells, and where each looks for completions.
const COMPLETIONS: &[(&str, &str)] = &[
    ("bash", "share/bash-completion/completions/hypercache"),
    ("zsh", "share/zsh/site-functions/_hypercache"),
    ("fish", "share/fish/vendor_completions.d/hypercache.fish"),
];

/// What all formats are made from.
pub(super) struct Contents {
    /// Has `bin`, `lib` and `share`.
    pub(super) prefix: TempDir,
    /// The checkout's directory of that name.
    pub(super) packaging: PathBuf,
}

impl Contents {
    pub(super) fn gather(root: &Path, binary: &Path) -> Result<Contents> {
        let temporary = temp_dir("contents")?;
        let prefix = temporary.path();
        let (server, link) = (prefix.join("bin/hypercache"), prefix.join("bin/multi-node-demo"));
        files::copy(binary, &server)?;
        at(&link, std::os::unix::fs::symlink("hypercache", &link))?;
        let ask = |arguments: &[&str]| run_command(command(prefix, &text(&server)).args(arguments));
        super::expect(
            "the binary's version",
            &ask(&["--version"])?,
            &format!("hypercache {}", super::VERSION),
        )?;
        // Symbols stay, for backtraces and profilers.
        run(prefix, "strip", &["--strip-debug", "bin/hypercache"])?;
        ask(&["man", "share/man/man1"])?;
        run(prefix, "gzip", &["-9", "--no-name", "--recursive", "share/man"])?;
        for (shell, path) in COMPLETIONS {
            files::write(&prefix.join(path), &ask(&["completions", shell])?)?;
        }
        for (from, to) in COPIED {
            files::copy(&root.join(from), &prefix.join(to))?;
        }
        files::write(&prefix.join(OTHER_LICENCES), &other_licences(root)?)?;
        normalise_modes(prefix)?;
        Ok(Contents { prefix: temporary, packaging: root.join("packaging") })
    }
}

/// Gives a tree the usual permissions, whatever the builder's umask.
pub(super) fn normalise_modes(dir: &Path) -> Result<()> {
    run(dir, "chmod", &["-R", "u=rwX,go=rX", "."])
}

/// The licence, source and notices of every crate from a registry that the server is built from.
fn other_licences(root: &Path) -> Result<String> {
    let tree = ["tree", "--locked", "-p", "hypercache", "--edges=normal,build", "--prefix=none"];
    let tree = cargo_output(root, &[&tree[..], &["--format={p}: {l} {r}"]].concat())?;
    let metadata = cargo_output(root, &["metadata", "--locked", "--format-version=1"])?;
    let manifests = metadata.split(r#""manifest_path":""#).skip(1).filter_map(|rest| rest.split('"').next());
    let dirs: Vec<&Path> = manifests.filter_map(|manifest| Path::new(manifest).parent()).collect();
    let crates: BTreeSet<&str> = tree.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let mut notices = String::new();
    for line in crates.into_iter().filter(|line| !line.starts_with("hypercache")) {
        let versioned = line.replacen(" v", "-", 1);
        let name = versioned.split([' ', ':']).next().unwrap_or_default();
        let dir =
            dirs.iter().find(|dir| dir.ends_with(name)).ok_or_else(|| format!("no source of {name}"))?;
        notices += &format!("==== {line}\n\n");
        add_notices(dir, &mut notices)?;
    }
    Ok(notices)
}

/// Also looks into subdirectories, where bundled C libraries have theirs.
fn add_notices(dir: &Path, notices: &mut String) -> Result<()> {
    for path in files::list(dir)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        if path.is_dir() {
            add_notices(&path, notices)?;
        } else if ["LICENSE", "COPYING", "COPYRIGHT", "NOTICE"].iter().any(|start| name.starts_with(start)) {
            *notices += &(files::read(&path)? + "\n");
        }
    }
    Ok(())
}
