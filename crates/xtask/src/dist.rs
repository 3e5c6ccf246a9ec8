//! `cargo xtask dist`: one server binary as a tarball, a Debian package and an OCI image, in `target/packages`.

mod contents;
mod deb;
mod dns;
mod image;
pub(crate) mod installed;
mod tarball;

use crate::Result;
use crate::artifacts::Build;
use crate::command::{command, on_path, run_command};
use crate::files::{self, at};
use crate::summary::Summary;
use crate::tools::install_debian_packages;
use contents::Contents;
use std::path::{Path, PathBuf};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// One form in which the server is shipped.
struct Format {
    name: &'static str,
    /// The programs that it needs, each with its Debian package.
    programs: &'static [(&'static str, &'static str)],
    /// Writes it into a directory, and returns the file.
    build: fn(&Contents, &Path) -> Result<PathBuf>,
    /// Installs that file outside the checkout and runs the server.
    check: fn(&Path) -> Result<()>,
}

const FORMATS: &[Format] = &[tarball::FORMAT, deb::FORMAT, image::FORMAT];

/// Builds the formats that are named, or all, and with `--check` installs and runs each.
pub(crate) fn dist(root: &Path, arguments: &[String]) -> Result<()> {
    let (mut formats, mut binary, mut checks) = (Vec::new(), None, false);
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        match (argument.as_str(), FORMATS.iter().find(|format| format.name == argument)) {
            (_, Some(format)) => formats.push(format),
            ("--check", _) => checks = true,
            ("--binary", _) => binary = Some(arguments.next().ok_or("--binary needs a path")?.clone()),
            _ => return Err(format!("{argument} is none of tarball, deb, image, --binary and --check")),
        }
    }
    if formats.is_empty() {
        formats.extend(FORMATS);
    }
    let programs = formats.iter().flat_map(|format| format.programs);
    let missing: Vec<&str> =
        programs.filter(|(program, _)| !on_path(program)).map(|needed| needed.1).collect();
    if !missing.is_empty() {
        install_debian_packages(root, &missing)?;
    }
    let binary = match binary {
        Some(binary) => binary,
        None => {
            Build::run(root, &["--profile=dist", "--bin", "hypercache"])?.program("hypercache")?.to_owned()
        }
    };
    let contents = Contents::gather(root, Path::new(&binary))?;
    let out = root.join("target/packages");
    if out.exists() {
        at(&out, std::fs::remove_dir_all(&out))?;
    }
    at(&out, std::fs::create_dir_all(&out))?;
    let (mut summary, mut sums) = (Summary::default(), String::new());
    for format in formats {
        let Some(file) = summary.step(format.name, || (format.build)(&contents, &out)) else { continue };
        sums += &run_command(command(&out, "sha256sum").args(file.file_name()))?;
        if checks {
            summary.step(&format!("{} installs and runs", format.name), || (format.check)(&file));
        }
    }
    files::write(&out.join("SHA256SUMS"), &sums)?;
    print!("\nin {}:\n{sums}", out.display());
    summary.finish()
}

/// The name of the tarball and of the image's archive, without the extension.
fn stem() -> String {
    format!("hypercache-{VERSION}-{}-{}", std::env::consts::OS, std::env::consts::ARCH)
}

/// Fails unless what was seen is what was expected.
fn expect(what: &str, seen: &str, expected: &str) -> Result<()> {
    if seen.trim() == expected { Ok(()) } else { Err(format!("{what}: {seen:?} instead of {expected:?}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_inherit_no_lower_optimisation_from_release() {
        let manifest = files::read(&crate::root().join("Cargo.toml")).expect("the workspace has a manifest");
        let levels = |profile: &str| -> Vec<(&str, &str)> {
            let (_, rest) = manifest.split_once(&format!("[profile.{profile}.package]")).expect(profile);
            let table = rest.lines().take_while(|line| !line.starts_with('['));
            table.filter_map(|line| line.split_once(".opt-level = ")).collect()
        };
        assert!(!levels("release").is_empty());
        for (package, _) in levels("release") {
            assert!(levels("dist").contains(&(package, "3")), "{package}");
        }
    }
}
