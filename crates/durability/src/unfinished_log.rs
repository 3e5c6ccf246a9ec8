//! A log that was turned on while the node ran. It lacks the earlier data until its first snapshot is written.

use crate::snapshot_dir::{SnapshotDir, sync};
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

/// An empty file in the log's directory. While it is there, the other files are of no use.
const INCOMPLETE: &str = "log-incomplete";
/// Its name from then on, until the node's former snapshot is removed.
const COMPLETE: &str = "log-complete";

pub(crate) struct UnfinishedLog {
    pub(crate) dir: PathBuf,
    pub(crate) former: SnapshotDir,
}

impl UnfinishedLog {
    pub(crate) fn begin(&self) -> io::Result<()> {
        self.tidy()?;
        if crate::has_files(&self.dir) {
            return Err(io::Error::other("it is not empty"));
        }
        persistence::make_directory(&self.dir)?;
        File::create(self.dir.join(INCOMPLETE))?;
        sync(&self.dir)
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.dir.join(INCOMPLETE).exists()
    }

    pub(crate) fn finish(&self) -> io::Result<()> {
        if self.is_incomplete() {
            fs::rename(self.dir.join(INCOMPLETE), self.dir.join(COMPLETE))?;
        }
        sync(&self.dir)?;
        self.tidy()
    }

    /// Leaves either the log or the former snapshot, wherever an attempt has ended.
    pub(crate) fn tidy(&self) -> io::Result<()> {
        if self.is_incomplete() {
            for file in self.dir.read_dir()? {
                let file = file?;
                if file.file_name() != INCOMPLETE && !crate::is_of_redis(&file) {
                    fs::remove_file(file.path())?;
                }
            }
            sync(&self.dir)?;
            fs::remove_file(self.dir.join(INCOMPLETE))?;
            sync(&self.dir)?;
        } else if self.dir.join(COMPLETE).exists() {
            self.former.remove()?;
            fs::remove_file(self.dir.join(COMPLETE))?;
            sync(&self.dir)?;
        }
        Ok(())
    }
}
