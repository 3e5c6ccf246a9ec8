//! A snapshot: one file with the effects that build every partition, each as of a sequence.
//!
//! It is written piece by piece at the caller's pace, and ends with a table of partition offsets, so threads
//! can recover their partitions without reading the others. A *mark* ties a partition to the log: a log frame
//! appended at the moment that the snapshot represents. Recovery applies what follows the mark. Sequences
//! alone would not do: a partition can be emptied, resynced or dropped without one.
//!
//! The file takes effect only once a manifest names it ([`Snapshots::commit`]). Format:
//! `docs/internals/formats/snapshot.md`.

mod format;
mod manager;
mod reader;
mod writer;

pub(crate) use format::SNAPSHOT_HEADER_BYTES;
pub(crate) use manager::remove_unneeded;
pub use manager::{SnapshotSummary, Snapshots};
pub(crate) use reader::{Snapshot, SnapshotFrame, first_segment};
pub use writer::SnapshotWriter;
