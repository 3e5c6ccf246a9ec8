//! Durability of effect records: an append-only log in segments, snapshots, and recovery from both.
//!
//! A node writes one log for all its partitions. A record is opaque bytes with a partition and a sequence.
//! Other frames say that a partition was emptied, resynced or dropped, so recovery never brings back void
//! data. A snapshot holds partitions as of a mark in the log, so everything earlier can be removed.
//!
//! ```text
//! workers --append--> buffer --Flusher::write--> aof-N.log --Flusher::sync--> durable position (commit gate)
//!                        ^
//! snapshot thread --mark-+--SnapshotWriter--> snapshot-N.snap --Snapshots::commit--> manifest, old files go
//!
//! start: Plan::read --> Plan::replay (threads) --> Plan::begin --> Log { appender, flusher, snapshots }
//! ```
//!
//! The crate starts no thread and reads no clock. All disk access goes through [`Disk`], which states what
//! the crate relies on, so tests can examine each state that a crash may leave. Crashes, bit flips and disk
//! failures are tested by enumeration (`tests/`, and `sim` with the feature `test-support`).
//!
//! Rules: a torn tail is cut; other damage is refused with its file, offset and, if known, partition. A
//! failed sync is never retried and fails the log permanently. A file is removed only once a durable manifest
//! does not need it. Formats: `docs/internals/formats/append-only-log.md`, `docs/internals/formats/snapshot.md`.
//!
//! Must not know: values, keys, commands, what effects or the caller's states mean, threads, clocks.

mod by_partition;
mod check;
mod disk;
mod error;
mod fields;
mod flusher;
mod frame;
mod last_segment;
mod log;
mod manifest;
mod names;
mod peaks;
mod reader;
mod recovery;
mod segment;
#[cfg(any(test, feature = "test-support"))]
pub mod sim;
mod snapshot;
mod stages;
mod track;

pub use check::{Entry, FileReport, Report, check, extract};
pub use disk::{AppendFile, Disk, ReadFile, RealDisk, Space, SyncFile, lacks_space, make_directory, reserve};
pub use error::{AppendError, Damage, Failure, IoError, RecoveryError, SnapshotError};
pub use flusher::{BackgroundSync, Flusher, SyncPolicy, Synced, Turn};
pub use frame::{FRAME_HEADER_BYTES, Kind};
pub use log::{Appender, Position};
pub use manifest::SNAPSHOTS_KEPT_MAX;
pub use names::{MANIFEST, MANIFEST_NEW};
pub use recovery::{
    Log, Options, Plan, Progress, Recoverable, Recovered, RecoverySink, Share, Tail, make_room,
};
pub use segment::SEGMENT_HEADER_BYTES;
pub use snapshot::{SnapshotSummary, SnapshotWriter, Snapshots};
