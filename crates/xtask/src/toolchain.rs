//! The compiler in use, and the pinned one, which the baseline of instruction counts names.
//!
//! Counts and lints differ between compilers. With another than the pinned one, `ci` therefore skips the
//! counts and allows warnings, and says so; `ci --pinned` fails instead.

use crate::Result;
use crate::command::output_of;
use std::fmt;
use std::path::Path;

#[derive(Debug, PartialEq)]
pub(crate) struct Toolchain {
    pub(crate) release: String,
    host: String,
}

impl Toolchain {
    pub(crate) fn in_use(root: &Path) -> Result<Toolchain> {
        let about = output_of(root, "rustc", &["-vV"]).ok_or("rustc -vV fails")?;
        let field = |name| about.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
        let (release, host) = field("release: ").zip(field("host: ")).ok_or("rustc -vV names no release")?;
        Ok(Toolchain { release, host })
    }

    /// Reads what `Display` writes.
    pub(crate) fn parse(line: &str) -> Option<Toolchain> {
        let (release, host) = line.strip_prefix("rustc ")?.split_once(' ')?;
        Some(Toolchain { release: release.to_owned(), host: host.to_owned() })
    }
}

impl fmt::Display for Toolchain {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "rustc {} {}", self.release, self.host)
    }
}
