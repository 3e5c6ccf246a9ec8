//! Begins and commits snapshots, and removes what is no longer needed.

use super::writer::SnapshotWriter;
use crate::manifest::{Entry, Manifest, WriteError};
use crate::{Appender, Disk, IoError, SNAPSHOTS_KEPT_MAX, SnapshotError, names};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The snapshots of one log. Owned by one thread; one snapshot is written at a time.
pub struct Snapshots {
    disk: Arc<dyn Disk>,
    appender: Appender,
    manifest: Manifest,
    /// Number of the next one: no number is ever used twice, whether its snapshot was committed or not.
    next: u64,
    kept: usize,
    compress: bool,
}

/// A committed snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotSummary {
    /// Its number.
    pub number: u64,
    /// Partitions in it.
    pub partitions: usize,
    /// Bytes of effects in it.
    pub effect_bytes: u64,
    /// Bytes of its file.
    pub file_bytes: u64,
    /// Files that were removed because nothing needs them any more.
    pub removed: usize,
}

impl Snapshots {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        appender: Appender,
        manifest: Manifest,
        next: u64,
        kept: usize,
        compress: bool,
    ) -> Snapshots {
        let kept = kept.clamp(1, SNAPSHOTS_KEPT_MAX);
        Snapshots { disk, appender, manifest, next, kept, compress }
    }

    /// Begins a snapshot. It frees only segments before the current one, so rotate the log first.
    /// The error is the log has failed, or a disk operation fails; another one may be begun then.
    pub fn begin(&mut self) -> Result<SnapshotWriter, SnapshotError> {
        self.appender.shared.check()?;
        // Abandoned snapshots may take a lot of disk space.
        self.remove_unneeded();
        let number = self.next;
        self.next += 1;
        // In this order: whatever is appended from `since` on goes to this segment or a later one.
        let first_segment = self.appender.shared.segment.load(Ordering::Acquire);
        let since = self.appender.shared.lock()?.end();
        let log_id = self.manifest.log_id;
        let appender = self.appender.clone();
        Ok(SnapshotWriter::create(
            &*self.disk,
            appender,
            log_id,
            number,
            first_segment,
            since,
            self.compress,
        )?)
    }

    /// Commits a snapshot: makes the file durable, then the manifest that names it, then removes snapshots
    /// and segments that nothing needs any more. Blocks for the disk.
    /// Fails with `NotDurable`: retry once the log is durable up to that position. `Uncovered`: a held
    /// partition is neither in the snapshot nor begun since. After other errors drop the snapshot; a failed
    /// sync fails the log.
    pub fn commit(&mut self, writer: &mut SnapshotWriter) -> Result<SnapshotSummary, SnapshotError> {
        let shared = Arc::clone(&self.appender.shared);
        if writer.number + 1 != self.next {
            return Err(SnapshotError::Misuse("another snapshot was begun after this one"));
        }
        let coverage = shared.lock()?.coverage(writer.number, writer.since);
        let needed = coverage.map_err(SnapshotError::Uncovered)?.max(writer.marked());
        if shared.durable() < needed {
            return Err(SnapshotError::NotDurable(needed));
        }
        writer.finish()?;
        self.disk.sync_directory().map_err(|error| shared.fail(IoError::of("syncing", "")(error)))?;
        let mut manifest = self.manifest.clone();
        let entry = Entry { number: writer.number, first_segment: writer.first_segment };
        manifest.snapshots.insert(0, entry);
        manifest.snapshots.truncate(self.kept);
        let oldest = manifest.snapshots.iter().map(|entry| entry.first_segment).min();
        manifest.first_segment = oldest.unwrap_or(manifest.first_segment);
        manifest.write(&*self.disk).map_err(|error| match error {
            WriteError::Refused(error) => SnapshotError::Io(error),
            WriteError::Unknown(error) => SnapshotError::Failed(shared.fail(error)),
        })?;
        self.manifest = manifest;
        let (effect_bytes, file_bytes) = writer.bytes();
        let removed = self.remove_unneeded();
        let number = writer.number;
        let partitions = writer.partitions();
        Ok(SnapshotSummary { number, partitions, effect_bytes, file_bytes, removed })
    }

    /// Removes unneeded files where possible; returns their number. Also for after a dropped snapshot.
    pub fn remove_unneeded(&self) -> usize {
        remove_unneeded(&*self.disk, &self.manifest)
    }
}

/// Removes the files that `manifest`, which is durable, does not need. What cannot be removed is tried again
/// at the next occasion; a removal that a crash undoes is repeated by recovery.
pub(crate) fn remove_unneeded(disk: &dyn Disk, manifest: &Manifest) -> usize {
    let Ok(names) = disk.list() else { return 0 };
    let unneeded = |name: &&String| match (names::segment_number(name), names::snapshot_number(name)) {
        (Some(segment), _) => segment < manifest.first_segment,
        (_, Some(snapshot)) => manifest.snapshots.iter().all(|entry| entry.number != snapshot),
        _ => *name == names::MANIFEST_NEW,
    };
    names.iter().filter(unneeded).filter(|name| disk.remove(name).is_ok()).count()
}
