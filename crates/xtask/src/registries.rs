//! Installs pinned packages of conda-forge and PyPI into a directory under `.tools`, unless they are there.

use crate::Result;
use crate::command::{command, on_path, run, run_command};
use crate::files::text;
use crate::tools::{Stamp, tools_dir};
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// Programs that install packages of conda-forge, all with the same arguments.
const CONDA_PROGRAMS: &[&str] = &["micromamba", "mamba", "conda"];

/// Returns the environment `dir`, which holds only these packages.
pub(crate) fn from_conda(root: &Path, dir: &str, packages: &[&str]) -> Result<PathBuf> {
    let dir = tools_dir(root).join(dir);
    let stamp = Stamp::new(&dir, "server", packages);
    if !stamp.holds() {
        let program = CONDA_PROGRAMS.iter().find(|program| on_path(program)).ok_or_else(|| {
            format!(
                "{} comes from conda-forge: please install micromamba (https://mamba.readthedocs.io), or conda",
                packages.join(" with ")
            )
        })?;
        let mut create = command(root, program);
        create.args(["create", "--yes", "--prefix", &text(&dir), "--channel", "conda-forge"]).args(packages);
        // Downloads stay in the checkout too: the installer's own cache may belong to root.
        create.env("CONDA_PKGS_DIRS", tools_dir(root).join("conda-packages"));
        run_command(create.stdout(Stdio::inherit()))?;
        stamp.write()?;
    }
    Ok(dir)
}

/// Returns the virtual environment `dir`, with the packages that `name` needs.
pub(crate) fn from_pypi(root: &Path, dir: &str, name: &str, packages: &[&str]) -> Result<PathBuf> {
    let venv = tools_dir(root).join(dir);
    let stamp = Stamp::new(&venv, name, packages);
    if !stamp.holds() {
        run(root, "python3", &["-m", "venv", &text(&venv)])?;
        let install = ["install", "--quiet", "--no-compile", "--disable-pip-version-check"];
        run(root, &text(&venv.join("bin/pip")), &[&install[..], packages].concat())?;
        stamp.write()?;
    }
    Ok(venv)
}
