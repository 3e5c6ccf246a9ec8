//! The disk of a Raft log, with a process that may die at any of its writes.

use cluster::raft::{LogDisk, MemoryDisk};
use parking_lot::Mutex;
use std::io;

/// Writes are durable at once. The write at which the process dies may or may not be done, and fails like all
/// later ones, so nothing is acknowledged in the moment before the process ends.
#[derive(Default)]
pub(crate) struct RaftDisk {
    disk: MemoryDisk,
    crash: Mutex<Crash>,
}

#[derive(Default)]
struct Crash {
    /// Twice the writes that are still done, plus one if the fatal one is done too.
    steps_left: Option<u64>,
    /// Whether writes count now.
    is_allowed: bool,
    has_happened: bool,
}

impl RaftDisk {
    /// The process is to die before (even) or after (odd) write number `steps / 2` from now, or not at all.
    pub(crate) fn plan_crash(&self, steps: Option<u64>) {
        self.crash.lock().steps_left = steps;
    }

    pub(crate) fn is_crash_planned(&self) -> bool {
        self.crash.lock().steps_left.is_some()
    }

    /// Says whether the cluster can do without the process now.
    pub(crate) fn allow_crash(&self, is_allowed: bool) {
        self.crash.lock().is_allowed = is_allowed;
    }

    pub(crate) fn has_crashed(&self) -> bool {
        self.crash.lock().has_happened
    }

    /// The process has ended.
    pub(crate) fn reset(&self) {
        *self.crash.lock() = Crash::default();
    }

    fn write(&self, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut crash = self.crash.lock();
        match crash.steps_left.filter(|_| crash.is_allowed) {
            _ if crash.has_happened => {}
            None => return write(),
            Some(0) => {}
            Some(1) => write()?,
            Some(steps) => {
                crash.steps_left = Some(steps - 2);
                return write();
            }
        }
        crash.has_happened = true;
        Err(io::Error::other("the process has died"))
    }
}

impl LogDisk for RaftDisk {
    fn load(&self) -> io::Result<Vec<Vec<u8>>> {
        self.disk.load()
    }

    fn append(&self, records: &[Vec<u8>]) -> io::Result<()> {
        self.write(|| self.disk.append(records))
    }

    fn replace(&self, records: &[Vec<u8>]) -> io::Result<()> {
        self.write(|| self.disk.replace(records))
    }

    fn is_instant(&self) -> bool {
        true
    }
}
