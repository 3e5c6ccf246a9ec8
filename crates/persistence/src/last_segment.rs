//! The marker of the last segment: an empty file whose name has that segment's number.
//!
//! Each segment vouches for the one before it, and the marker for the last. It is made once that segment is
//! durable, so a crash can leave it behind the log, but never ahead. It is a file of its own so that release
//! 0.1.0, which ignores it, still reads the directory after a rollback.

use crate::{Disk, IoError, names};

/// The highest segment that a marker among `names` vouches for.
pub(crate) fn marked(names: &[String]) -> Option<u64> {
    names.iter().filter_map(|name| names::marker_number(name)).max()
}

/// Marks segment `number`, which is durable, as the last. The marker is durable on return.
pub(crate) fn mark(disk: &dyn Disk, number: u64) -> Result<(), IoError> {
    let names = disk.list().map_err(IoError::of("reading", ""))?;
    let name = names::marker(number);
    // A rename leaves no moment without a marker.
    match marked(&names).map(names::marker) {
        Some(former) if former == name => {}
        Some(former) => disk.rename(&former, &name).map_err(IoError::of("renaming", &former))?,
        None => drop(disk.create(&name).map_err(IoError::of("creating", &name))?),
    }
    disk.sync_directory().map_err(IoError::of("syncing", ""))
}

/// Before segment `number` is removed: moves its marker, if it has one, to the segment before.
pub(crate) fn unmark(disk: &dyn Disk, number: u64) -> Result<(), IoError> {
    let names = disk.list().map_err(IoError::of("reading", ""))?;
    if marked(&names) == Some(number) { mark(disk, number.saturating_sub(1)) } else { Ok(()) }
}
