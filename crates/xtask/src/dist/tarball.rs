//! The tarball, to be unpacked anywhere or over `/usr/local`.

use super::{Contents, Format, installed, stem};
use crate::Result;
use crate::command::run;
use crate::files::{temp_dir, text};
use std::path::{Path, PathBuf};

pub(super) const FORMAT: Format = Format { name: "tarball", programs: &[("tar", "tar")], build, check };

fn build(contents: &Contents, out: &Path) -> Result<PathBuf> {
    let file = out.join(format!("{}.tar.gz", stem()));
    let top = format!("--transform=s,^\\.,{},S", stem());
    let arguments = ["--sort=name", "--owner=0", "--group=0", &top, "-czf", &text(&file), "."];
    run(contents.prefix.path(), "tar", &arguments)?;
    Ok(file)
}

fn check(file: &Path) -> Result<()> {
    let temporary = temp_dir("tarball")?;
    let dir = temporary.path();
    run(dir, "tar", &["-xzf", &text(file)])?;
    let prefix = dir.join(stem());
    installed::check_companions(&prefix)?;
    installed::check_demo(&prefix)?;
    installed::check_memory(&prefix)
}
