//! Rebuilds a damaged manifest from the files. Good enough for salvage but not for continuing the log,
//! because obsolete files (an old snapshot, a segment not yet removed) look the same as needed ones.

use crate::check::log_id;
use crate::manifest::{Entry, Manifest};
use crate::snapshot::{Snapshot, first_segment};
use crate::{Disk, IoError, RecoveryError, SNAPSHOTS_KEPT_MAX, names};

/// A manifest of all segments and the newest complete snapshots; `None` if there are no segments.
pub(super) fn manifest(disk: &dyn Disk, names: &[String]) -> Result<Option<Manifest>, IoError> {
    let segments = names.iter().filter_map(|name| names::segment_number(name));
    let Some(first) = segments.min() else { return Ok(None) };
    let mut manifest = Manifest { first_segment: first, ..Manifest::new(log_id(disk, names)?) };
    let mut numbers: Vec<_> = names.iter().filter_map(|name| names::snapshot_number(name)).collect();
    numbers.sort_unstable();
    for number in numbers.into_iter().rev() {
        let Some(first_segment) = first_segment(disk, number)? else { continue };
        let entry = Entry { number, first_segment };
        match Snapshot::open(disk, manifest.log_id, entry) {
            Ok(_) if manifest.snapshots.len() < SNAPSHOTS_KEPT_MAX => manifest.snapshots.push(entry),
            Err(RecoveryError::Io(error)) => return Err(error),
            _ => {}
        }
    }
    Ok(Some(manifest))
}
