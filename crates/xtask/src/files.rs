//! File operations whose errors name the file.

use crate::Result;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Adds a path to the error of an operation on it.
pub(crate) fn at<T>(path: &Path, outcome: std::io::Result<T>) -> Result<T> {
    outcome.map_err(|error| format!("{}: {error}", path.display()))
}

/// A path as an argument of a program.
pub(crate) fn text(path: &Path) -> String {
    path.display().to_string()
}

pub(crate) fn read(path: &Path) -> Result<String> {
    at(path, fs::read_to_string(path))
}

/// Writes a file, and creates the directories above it.
pub(crate) fn write(path: &Path, content: &str) -> Result<()> {
    create_parent(path)?;
    at(path, fs::write(path, content))
}

/// Copies a file with its permissions, and creates the directories above the copy.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    create_parent(to)?;
    fs::copy(from, to).map(drop).map_err(|error| format!("{} to {}: {error}", from.display(), to.display()))
}

fn create_parent(path: &Path) -> Result<()> {
    path.parent().map_or(Ok(()), |dir| at(dir, fs::create_dir_all(dir)))
}

/// The entries of a directory, sorted.
pub(crate) fn list(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = at(dir, entries)?;
    paths.sort();
    Ok(paths)
}

/// A new directory outside the checkout, removed when dropped.
pub(crate) fn temp_dir(purpose: &str) -> Result<TempDir> {
    at(&std::env::temp_dir(), TempDir::with_prefix(format!("hypercache-{purpose}-")))
}
