//! The directory with the snapshot of a node without a log. A crash at any step leaves a complete one.

use persistence::{MANIFEST, MANIFEST_NEW, make_directory};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

const CURRENT: &str = "hypercache-snapshot";
/// One that is being written or removed; it is never read.
const TEMPORARY: &str = "hypercache-snapshot.tmp";
/// The former one, until the next has its name.
const FORMER: &str = "hypercache-snapshot.old";
/// An empty file that says that the node has not served since the snapshot.
const FINAL: &str = "hypercache-snapshot.final";

/// The snapshot within this directory of a node.
#[derive(Clone)]
pub(crate) struct SnapshotDir(pub(crate) PathBuf);

impl SnapshotDir {
    pub(crate) fn path(&self) -> PathBuf {
        self.0.join(CURRENT)
    }

    pub(crate) fn exists(&self) -> bool {
        self.path().exists() || self.0.join(FORMER).exists()
    }

    /// Clears away what a replacement has left, wherever it ended.
    pub(crate) fn tidy(&self) -> io::Result<()> {
        if !self.path().try_exists()? {
            was_there(self.rename(FORMER, CURRENT))?;
        }
        was_there(fs::remove_dir_all(self.0.join(FORMER)))?;
        was_there(fs::remove_dir_all(self.0.join(TEMPORARY))).map(drop)
    }

    /// Replaces the snapshot with the directory that `write` creates, unless that fails.
    pub(crate) fn replace<T, E: From<io::Error>>(
        &self,
        write: impl FnOnce(&Path) -> Result<T, E>,
    ) -> Result<T, E> {
        self.tidy()?;
        let outcome = write(&self.0.join(TEMPORARY));
        if outcome.is_ok() {
            was_there(self.rename(CURRENT, FORMER))?;
            self.rename(TEMPORARY, CURRENT)?;
        }
        let tidied = self.tidy();
        outcome.and_then(|written| Ok(tidied.map(|()| written)?))
    }

    pub(crate) fn mark_final(&self) -> io::Result<()> {
        File::create(self.0.join(FINAL))?;
        sync(&self.0)
    }

    pub(crate) fn is_final(&self) -> bool {
        self.0.join(FINAL).exists()
    }

    /// Whether the snapshot was final. It is not afterwards.
    pub(crate) fn take_final(&self) -> io::Result<bool> {
        let was_final = was_there(fs::remove_file(self.0.join(FINAL)))?;
        sync(&self.0).map(|()| was_final)
    }

    /// Makes the snapshot the beginning of the log in `dir`, which may be on another disk.
    pub(crate) fn move_to_log(&self, dir: &Path) -> io::Result<()> {
        self.tidy()?;
        let (ours, theirs) = (self.path().join(MANIFEST), dir.join(MANIFEST));
        if !theirs.try_exists()? {
            make_directory(dir)?;
            for entry in self.path().read_dir()? {
                let name = entry?.file_name();
                let copy = if name == MANIFEST { dir.join(MANIFEST_NEW) } else { dir.join(&name) };
                fs::copy(self.path().join(name), &copy)?;
                sync(&copy)?;
            }
            sync(dir)?;
            fs::rename(dir.join(MANIFEST_NEW), &theirs)?;
        } else if fs::read(ours)? != fs::read(theirs)? {
            return Err(io::Error::other(format!("{} holds data too: move the older away", dir.display())));
        }
        sync(dir)?;
        self.remove()
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        self.tidy()?;
        was_there(self.rename(CURRENT, TEMPORARY))?;
        self.take_final()?;
        self.tidy()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))?;
        sync(&self.0)
    }
}

pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Whether an operation found its file.
fn was_there(outcome: io::Result<()>) -> io::Result<bool> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        outcome => outcome.map(|()| true),
    }
}
