//! Keeps copies that the cluster has continued without, until an operator removes them.
//!
//! Each directory has the format of a snapshot, so `hypercache check --extract` reads it. Its name is the time
//! and a digest of where the copies end: a node that finds the same ones at its next start keeps them once.
//!
//! Damaged files wait here too, as hard links. Their node drops what it cannot load, trusting that another has
//! it. They are removed once that has proved true, and otherwise set aside.

use crate::AnyError;
use crate::snapshot_dir::{sync, was_there};
use crate::state::PartitionState;
use cluster::planner::is_known_settled;
use node::{Shared, WholeCopy};
use persistence::{Log, Plan, RealDisk, SnapshotError, SnapshotWriter, make_directory};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use stdx::PartitionId;
use stdx::hash::mix64;

const DIRECTORY: &str = "set-aside";
/// The directory that is being written; it is never read.
const TEMPORARY: &str = "incomplete";
/// Followed by the cluster's `history` when the node last ran: files that it has found damaged.
const DAMAGED: &str = "damaged-";
/// The oldest directory is removed when there are more.
const KEPT_MAX: usize = 4;

/// The place for such copies in the directory of a node.
pub(crate) struct SetAside {
    dir: PathBuf,
    /// This process has decided on the damaged files, if there were any.
    has_decided: AtomicBool,
}

impl SetAside {
    pub(crate) fn within(dir: &Path) -> SetAside {
        let path = dir.join(DIRECTORY);
        SetAside { dir: std::path::absolute(&path).unwrap_or(path), has_decided: AtomicBool::new(false) }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.dir
    }

    /// Tells the node which directories there are, and returns them, oldest first.
    pub(crate) fn list(&self, shared: &Shared) -> io::Result<Vec<PathBuf>> {
        let names = self.names()?.into_iter().filter(|name| digest_in(name).is_some());
        let mut paths: Vec<PathBuf> = names.map(|name| self.dir.join(name)).collect();
        paths.sort();
        let shown = paths.iter().map(|path| path.display().to_string()).collect();
        shared.change_paths_set_aside(|known| *known = shown);
        Ok(paths)
    }

    /// Writes these partitions to a new directory, unless one has them already.
    pub(crate) fn keep(&self, shared: &Shared, partitions: &[PartitionId]) -> Result<(), AnyError> {
        let digest = digest(shared, partitions);
        if self.names()?.iter().any(|name| digest_in(name) == Some(digest)) {
            return Ok(());
        }
        let temporary = self.dir.join(TEMPORARY);
        make_directory(&self.dir)?;
        was_there(fs::remove_dir_all(&temporary))?;
        if let Err(error) = write(&temporary, shared, partitions) {
            was_there(fs::remove_dir_all(&temporary))?;
            return Err(error);
        }
        let count = partitions.len();
        let finding =
            format!("the cluster has continued without writes that this node has in {count} partitions");
        Ok(self.add(shared, &temporary, digest, &finding)?)
    }

    /// Keeps the files in `dir` as they are now, before the node drops their damaged partitions.
    pub(crate) fn hold_damaged(&self, dir: &Path, history: u64) -> io::Result<()> {
        let (temporary, path) = (self.dir.join(TEMPORARY), self.dir.join(format!("{DAMAGED}{history}")));
        if path.try_exists()? {
            return Ok(());
        }
        make_directory(&self.dir)?;
        was_there(fs::remove_dir_all(&temporary))?;
        make_directory(&temporary)?;
        for entry in dir.read_dir()? {
            let entry = entry?;
            let (from, to) = (entry.path(), temporary.join(entry.file_name()));
            // The log may be on another disk.
            if entry.file_type()?.is_file() && fs::hard_link(&from, &to).is_err() {
                fs::copy(from, &to).and_then(|_| sync(&to))?;
            }
        }
        sync(&temporary)?;
        fs::rename(temporary, path)?;
        sync(&self.dir)
    }

    /// Runs a few times a second. Stops reporting the directories that an operator has removed, and decides on
    /// damaged files once all partitions have their copies again.
    pub(crate) fn review(&self, shared: &Shared) {
        for path in shared.paths_set_aside() {
            if matches!(Path::new(&path).try_exists(), Ok(false)) {
                shared.change_paths_set_aside(|known| known.retain(|other| *other != path));
            }
        }
        if !self.has_decided.load(Relaxed)
            && shared.may_serve(shared.clock().mono())
            && is_known_settled(&shared.map())
        {
            self.has_decided.store(true, Relaxed);
            if let Err(error) = self.decide_on_damaged(shared) {
                tracing::error!(%error, "damaged files stay in {} until the next start", self.dir.display());
            }
        }
    }

    /// Removes damaged files if the cluster has lost nothing since
    /// they were in use, and sets them aside otherwise.
    fn decide_on_damaged(&self, shared: &Shared) -> io::Result<()> {
        for name in self.names()? {
            let Some(history) = name.strip_prefix(DAMAGED).and_then(|it| it.parse::<u64>().ok()) else {
                continue;
            };
            let path = self.dir.join(name);
            match history == shared.map().history() {
                true => fs::remove_dir_all(path)?,
                false => {
                    let finding =
                        "the cluster has lost writes, of which this node's damaged files may have some";
                    self.add(shared, &path, mix64(history), finding)?;
                }
            }
        }
        Ok(())
    }

    /// Gives a complete directory its name, and removes the oldest if there are too many.
    fn add(&self, shared: &Shared, from: &Path, digest: u64, finding: &str) -> io::Result<()> {
        let earlier = self.list(shared)?;
        let path = self.dir.join(format!("{:013}-{digest:016x}", shared.clock().wall().0));
        fs::rename(from, &path)?;
        sync(&self.dir)?;
        tracing::error!(
            "{finding}: they are set aside, and `hypercache check {} --extract FILE` saves their keys",
            path.display()
        );
        for oldest in &earlier[..earlier.len().saturating_sub(KEPT_MAX - 1)] {
            tracing::warn!("removing {}: only {KEPT_MAX} such directories are kept", oldest.display());
            fs::remove_dir_all(oldest)?;
        }
        self.list(shared).map(drop)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        if !self.dir.try_exists()? {
            return Ok(Vec::new());
        }
        self.dir.read_dir()?.map(|entry| Ok(entry?.file_name().display().to_string())).collect()
    }
}

/// The digest in the name of a directory; `None` for any other name.
fn digest_in(name: &str) -> Option<u64> {
    let (time, digest) = name.split_once('-')?;
    time.parse::<u64>().ok().and(u64::from_str_radix(digest, 16).ok())
}

fn digest(shared: &Shared, partitions: &[PartitionId]) -> u64 {
    let ends = partitions.iter().filter_map(|id| {
        shared.read_copy(*id, |copy| [u64::from(id.0), copy.born.0, copy.last.epoch.0, copy.last.counter])
    });
    ends.flatten().fold(shared.cluster_of_data().0, |digest, word| mix64(digest ^ word))
}

fn write(dir: &Path, shared: &Shared, partitions: &[PartitionId]) -> Result<(), AnyError> {
    let plan = Plan::read(Arc::new(RealDisk::open(dir)?), Arc::default())?;
    let mut log = plan.begin(&[], crate::log_options(true, 0))?;
    // Recovery takes a partition from its mark only in a log whose first segment is gone.
    log.flusher.rotate()?;
    let mut writer = log.snapshots.begin()?;
    let cluster = shared.cluster_of_data();
    for id in partitions {
        shared.read_copy(*id, |copy| write_copy(&log, &mut writer, cluster, *id, copy)).transpose()?;
    }
    log.flusher.close()?;
    Ok(log.snapshots.commit(&mut writer).map(drop)?)
}

fn write_copy(
    log: &Log,
    writer: &mut SnapshotWriter,
    cluster: (u64, u16),
    partition: PartitionId,
    copy: WholeCopy<'_>,
) -> Result<(), SnapshotError> {
    let (cluster_id, partitions) = cluster;
    let WholeCopy { born, last, is_partial, pieces } = copy;
    writer
        .begin_partition(partition, &PartitionState { cluster_id, partitions, born, is_partial }.encode())?;
    log.appender.continued(partition, last)?;
    writer.mark()?;
    for piece in pieces.filter(|piece| !piece.is_empty()) {
        writer.chunk(&piece)?;
    }
    writer.end_partition()
}
