//! Opens the log after what was recovered: the only step of recovery that changes the directory.
//!
//! The order ensures that a crash between any two steps loses nothing: make what recovery read durable, since
//! it may have been only in the page cache; cut the torn tail and the zeros after the last frame; remove
//! unneeded files; begin a new segment. An old segment is never appended to.

use super::Plan;
use crate::flusher::create_segment;
use crate::frame::Seed;
use crate::last_segment;
use crate::log::Shared;
use crate::manifest::{Manifest, WriteError};
use crate::segment::Ending;
use crate::snapshot::remove_unneeded;
use crate::track::Track;
use crate::{AppendError, Appender, Disk, Failure, Flusher, IoError, RecoveryError, Snapshots, names};
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::PartitionId;

/// How a log is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// Bytes after which a segment is ended. One write may exceed it.
    pub segment_bytes_max: u64,
    /// Snapshots to keep with their log: 1 to 4. An older one helps if the newest is damaged.
    pub snapshots_kept: usize,
    /// Whether chunks of snapshots are compressed.
    pub compress: bool,
    /// Zeros to preallocate at a time ahead of the log's end; 0 for none. This makes syncs cheaper, which
    /// pays where every write is synced.
    pub room_bytes: usize,
    /// The id for a new log: random, so that the files of two logs are never confused.
    pub new_log_id: u64,
}

/// A log that is open.
pub struct Log {
    /// For the workers.
    pub appender: Appender,
    /// For the thread that writes.
    pub flusher: Flusher,
    /// For the thread that takes snapshots.
    pub snapshots: Snapshots,
}

impl Plan {
    /// Opens the log after what was recovered. `lost` are recoverable partitions that the caller gives up;
    /// they and the refused ones are logged as dropped, so the next recovery does not find them again.
    /// Fails if a disk operation fails. The directory is as recoverable as before then, by a new plan.
    pub fn begin(&self, lost: &[PartitionId], options: Options) -> Result<Log, RecoveryError> {
        let disk = &self.disk;
        let manifest = match &self.manifest {
            Some(manifest) => manifest.clone(),
            None => first_manifest(&**disk, options.new_log_id)?,
        };
        let before = self.repair(&manifest)?;
        let number = self.scan.unused.or(self.scan.segments.last().map(|last| last.number + 1));
        // The numbers of lost segments are skipped. The gap keeps the damage visible if this process ends
        // before it has logged the refused partitions as dropped.
        let after_lost = self.scan.lost_end.as_ref().map(|(marked, _)| marked.saturating_add(1));
        let number = number.max(after_lost).unwrap_or(manifest.first_segment);
        let seed = Seed::of_log(manifest.log_id);
        let (file, ending) = create_segment(&**disk, seed, manifest.log_id, number, before)?;
        let shared = Shared::new(seed, number, &self.tracks());
        let appender = Appender { shared: Arc::clone(&shared) };
        for partition in self.refused.keys().chain(lost) {
            match appender.dropped(*partition) {
                // Named twice, or not held by the log: then it has nothing to drop.
                Ok(_) | Err(AppendError::OutOfOrder { .. } | AppendError::TooLong) => {}
                Err(AppendError::Failed(Failure(why))) => unreachable!("nothing was written yet: {why}"),
            }
        }
        let flusher = Flusher::new(Arc::clone(disk), shared, manifest.log_id, &options, number, file, ending);
        let next = self.highest_snapshot + 1;
        let snapshots = Snapshots::new(
            Arc::clone(disk),
            appender.clone(),
            manifest,
            next,
            options.snapshots_kept,
            options.compress,
        );
        Ok(Log { appender, flusher, snapshots })
    }

    /// Makes the directory what the plan says it is; how the last segment ends.
    fn repair(&self, manifest: &Manifest) -> Result<Ending, IoError> {
        let disk = &*self.disk;
        let last = self.scan.segments.last();
        if let Some(last) = last {
            let name = names::segment(last.number);
            if last.file_bytes > last.ending.length {
                disk.truncate(&name, last.ending.length).map_err(IoError::of("cutting", &name))?;
            }
            disk.sync_file(&name).map_err(IoError::of("syncing", &name))?;
        }
        // The manifest that was read may not be durable yet; it must be before files are removed.
        disk.sync_directory().map_err(IoError::of("syncing", ""))?;
        remove_unneeded(disk, manifest);
        if let Some(unused) = self.scan.unused {
            last_segment::unmark(disk, unused)?;
            let name = names::segment(unused);
            disk.remove(&name).map_err(IoError::of("removing", &name))?;
        }
        Ok(last.map_or_else(Ending::default, |last| last.ending))
    }

    /// The partitions' states in the continued log.
    fn tracks(&self) -> BTreeMap<PartitionId, Track> {
        let held = self.sources.keys().chain(self.refused.keys());
        let traces = &self.scan.traces.partitions;
        held.filter_map(|partition| Some((*partition, traces.get(*partition)?.track))).collect()
    }
}

/// Removes unneeded files left by an earlier process, such as an unfinished snapshot: for a disk too full to
/// begin anything else. Returns the number removed. No log may be open on `disk`.
pub fn make_room(disk: &dyn Disk) -> Result<usize, RecoveryError> {
    let Some(manifest) = Manifest::read(disk)? else { return Ok(0) };
    // As in `Plan::begin`: the manifest must be durable before files are removed.
    disk.sync_directory().map_err(IoError::of("syncing", ""))?;
    Ok(remove_unneeded(disk, &manifest))
}

fn first_manifest(disk: &dyn Disk, log_id: u64) -> Result<Manifest, IoError> {
    let manifest = Manifest::new(log_id);
    match manifest.write(disk) {
        Ok(()) => Ok(manifest),
        Err(WriteError::Refused(error) | WriteError::Unknown(error)) => Err(error),
    }
}
