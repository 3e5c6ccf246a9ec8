//! The directory with the snapshot of a node without a log. A crash at any step leaves a complete one.
//!
//! In a cluster, a node's part of a save waits beside its snapshot until the map says that the save is complete.

use parking_lot::{Mutex, MutexGuard};
use persistence::{MANIFEST, MANIFEST_NEW, make_directory};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use stdx::MapVersion;

const CURRENT: &str = "hypercache-snapshot";
/// One that is being written or removed; it is never read.
const TEMPORARY: &str = "hypercache-snapshot.tmp";
/// The former one, until the next has its name.
const FORMER: &str = "hypercache-snapshot.old";
/// An empty file that says that the node has not served since the snapshot.
const FINAL: &str = "hypercache-snapshot.final";

/// Followed by the number of a save: this node's part, until the save is known to be complete or aborted.
const UNDECIDED: &str = "hypercache-snapshot.undecided-";
/// Followed by the number of a save: this node's part, after the node has saved by itself. It never becomes
/// the snapshot again.
const KEPT: &str = "hypercache-snapshot.kept-";

/// The snapshots within the directory of a node. One thread changes them, and others may read them.
#[derive(Clone)]
pub(crate) struct SnapshotDir {
    parent: PathBuf,
    /// Held while a snapshot is renamed, or read at a running node. It has the version of the map by which they
    /// were last searched for partitions that nobody serves.
    searched: Arc<Mutex<MapVersion>>,
}

impl SnapshotDir {
    pub(crate) fn within(parent: &Path) -> SnapshotDir {
        SnapshotDir { parent: parent.to_owned(), searched: Arc::default() }
    }

    pub(crate) fn parent(&self) -> &Path {
        &self.parent
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.parent.join(CURRENT)
    }

    pub(crate) fn exists(&self) -> bool {
        self.path().exists() || self.parent.join(FORMER).exists()
    }

    /// Keeps the snapshots in place; `None` while another thread does.
    pub(crate) fn try_hold(&self) -> Option<MutexGuard<'_, MapVersion>> {
        self.searched.try_lock()
    }

    /// The directories that may be loaded, if the node's last complete save has the number `complete`.
    pub(crate) fn readable(&self, complete: Option<u64>) -> Vec<PathBuf> {
        let parts =
            complete.into_iter().flat_map(|number| [UNDECIDED, KEPT].map(|it| format!("{it}{number}")));
        let names = parts.chain([CURRENT.to_owned()]);
        names.map(|name| self.parent.join(name)).filter(|path| path.exists()).collect()
    }

    /// Clears away what a replacement has left, wherever it ended.
    pub(crate) fn tidy(&self) -> io::Result<()> {
        if !self.path().try_exists()? {
            was_there(self.rename(FORMER, CURRENT))?;
        }
        was_there(fs::remove_dir_all(self.parent.join(FORMER)))?;
        was_there(fs::remove_dir_all(self.parent.join(TEMPORARY))).map(drop)
    }

    /// Replaces the snapshot with the directory that `write` creates, unless that fails. The former one stays
    /// as the part of the save `keep_as`, if that is given and the node has no other.
    pub(crate) fn replace<T, E: From<io::Error>>(
        &self,
        keep_as: Option<u64>,
        write: impl FnOnce(&Path) -> Result<T, E>,
    ) -> Result<T, E> {
        self.create(write, || {
            for number in self.numbers(UNDECIDED)? {
                self.rename(&format!("{UNDECIDED}{number}"), &format!("{KEPT}{number}"))?;
            }
            if let Some(kept) = keep_as.map(|number| format!("{KEPT}{number}"))
                && !self.parent.join(&kept).try_exists()?
            {
                was_there(self.rename(CURRENT, &kept))?;
            }
            self.make_current(TEMPORARY)
        })
    }

    /// Keeps the directory that `write` creates as this node's part of the save `number`, unless that fails.
    pub(crate) fn add_part<T, E: From<io::Error>>(
        &self,
        number: u64,
        write: impl FnOnce(&Path) -> Result<T, E>,
    ) -> Result<T, E> {
        let name = format!("{UNDECIDED}{number}");
        self.create(write, || self.rename(TEMPORARY, &name))
    }

    /// Whether this node has written a part of the save `number` that has not become its snapshot.
    pub(crate) fn has_part(&self, number: u64) -> bool {
        [UNDECIDED, KEPT].iter().any(|prefix| self.parent.join(format!("{prefix}{number}")).exists())
    }

    /// Makes the part of the save `complete` the snapshot, and removes those of all others but `running`.
    pub(crate) fn settle(&self, complete: Option<u64>, running: Option<u64>) -> io::Result<()> {
        // The new snapshot comes first, so that no part goes before its replacement is in place.
        for prefix in [UNDECIDED, KEPT] {
            for number in self.numbers(prefix)? {
                let name = format!("{prefix}{number}");
                if Some(number) == running || Some(number) == complete && prefix == KEPT {
                    continue;
                }
                let _held = self.searched.lock();
                self.tidy()?;
                match Some(number) == complete {
                    true => self.make_current(&name)?,
                    false => self.rename(&name, TEMPORARY)?,
                }
                self.tidy()?;
            }
        }
        Ok(())
    }

    /// Fails if a part of a save may be newer than the snapshot, which a log would then begin without.
    pub(crate) fn refuse_undecided(&self) -> io::Result<()> {
        match self.numbers(UNDECIDED)?.is_empty() {
            true => Ok(()),
            false => Err(io::Error::other(
                "the node has ended during a save, whose outcome only the cluster knows: start it with appendonly \
                 no, then run CONFIG SET appendonly yes",
            )),
        }
    }

    pub(crate) fn mark_final(&self) -> io::Result<()> {
        File::create(self.parent.join(FINAL))?;
        sync(&self.parent)
    }

    pub(crate) fn is_final(&self) -> bool {
        self.parent.join(FINAL).exists()
    }

    /// Whether the snapshot was final. It is not afterwards.
    pub(crate) fn take_final(&self) -> io::Result<bool> {
        let was_final = was_there(fs::remove_file(self.parent.join(FINAL)))?;
        sync(&self.parent).map(|()| was_final)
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
        self.settle(None, None)?;
        self.tidy()?;
        was_there(self.rename(CURRENT, TEMPORARY))?;
        self.take_final()?;
        self.tidy()
    }

    /// Has `write` create a directory, and `name` put it in its place if that succeeds.
    fn create<T, E: From<io::Error>>(
        &self,
        write: impl FnOnce(&Path) -> Result<T, E>,
        name: impl FnOnce() -> io::Result<()>,
    ) -> Result<T, E> {
        self.tidy()?;
        let outcome = write(&self.parent.join(TEMPORARY));
        let mut searched = self.searched.lock();
        *searched = MapVersion::default();
        if outcome.is_ok() {
            name()?;
        }
        let tidied = self.tidy();
        outcome.and_then(|written| Ok(tidied.map(|()| written)?))
    }

    fn make_current(&self, name: &str) -> io::Result<()> {
        was_there(self.rename(CURRENT, FORMER))?;
        self.rename(name, CURRENT)
    }

    /// The numbers of the parts whose names begin with `prefix`.
    fn numbers(&self, prefix: &str) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in self.parent.read_dir()? {
            let name = entry?.file_name();
            numbers.extend(name.to_str().and_then(|name| name.strip_prefix(prefix)?.parse::<u64>().ok()));
        }
        Ok(numbers)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.parent.join(from), self.parent.join(to))?;
        sync(&self.parent)
    }
}

pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Whether an operation found its file.
pub(crate) fn was_there(outcome: io::Result<()>) -> io::Result<bool> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writing(content: &str) -> impl FnOnce(&Path) -> io::Result<()> {
        move |dir| fs::create_dir(dir).and_then(|()| fs::write(dir.join("content"), content))
    }

    fn readable(snapshots: &SnapshotDir, complete: u64) -> Vec<String> {
        let read = |dir: PathBuf| fs::read_to_string(dir.join("content")).expect("it is whole");
        snapshots.readable(Some(complete)).into_iter().map(read).collect()
    }

    #[test]
    fn a_part_outlasts_a_save_of_the_node_alone_until_the_next_is_complete() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let snapshots = SnapshotDir::within(dir.path());
        snapshots.add_part(1, writing("first"))?;
        assert!(snapshots.refuse_undecided().is_err());
        snapshots.settle(Some(1), None)?;
        snapshots.add_part(2, writing("second"))?;
        snapshots.replace(Some(1), writing("own"))?;
        snapshots.replace(Some(1), writing("own again"))?;
        snapshots.settle(Some(1), Some(2))?;
        assert_eq!(readable(&snapshots, 1), ["first", "own again"]);

        // The second save is complete after all, but the node's own snapshot is newer.
        snapshots.settle(Some(2), None)?;
        assert_eq!(readable(&snapshots, 2), ["second", "own again"]);
        snapshots.add_part(3, writing("third"))?;
        snapshots.settle(Some(3), None)?;
        assert_eq!(readable(&snapshots, 3), ["third"]);
        assert_eq!(dir.path().read_dir()?.count(), 1);
        Ok(())
    }
}
