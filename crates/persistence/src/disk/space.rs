//! Lets a log outlast a full disk.
//!
//! Blocks are allocated ahead of its end. When that fails the disk counts as full, but writes in progress still
//! fit. A write that finds no space after all waits for it: unlike a failed sync, it is safe to repeat.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

/// What is allocated ahead of the log, or this share of a small disk.
const RESERVE_BYTES: u64 = 16 * 1024 * 1024;
const RESERVE_SHARE: u64 = 16;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The free space of one log's disk. It has no effect before [`Space::watch`].
#[derive(Default)]
pub struct Space {
    on_change: OnceLock<Box<dyn Fn(bool) + Send + Sync>>,
    is_full: AtomicBool,
    has_given_up: AtomicBool,
    /// The newest segment, and where its reserve begins.
    wanted: Mutex<(Weak<File>, u64)>,
}

impl std::fmt::Debug for Space {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Space").field("is_full", &self.is_full).finish_non_exhaustive()
    }
}

impl Space {
    /// From now on writes wait for space, and `on_change` is told whether the disk is full.
    pub fn watch(&self, on_change: impl Fn(bool) + Send + Sync + 'static) {
        self.on_change.get_or_init(|| Box::new(on_change));
    }

    /// From now on a write without space fails.
    pub fn give_up(&self) {
        self.has_given_up.store(true, SeqCst);
    }

    /// Whether space has run out, and [`Space::recheck`] has found none since.
    pub fn is_full(&self) -> bool {
        self.is_full.load(SeqCst)
    }

    /// Ends the shortage if the whole reserve can be allocated.
    pub fn recheck(&self) {
        let (file, end) = self.wanted.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if file.upgrade().is_none_or(|file| reserve(&file, end, reserve_bytes(&file))) {
            self.set_full(false);
        }
    }

    /// Fills up the reserve of a segment that ends at `end`. Returns at which length that is due again.
    pub(super) fn extend(&self, file: &Arc<File>, end: u64) -> u64 {
        if self.on_change.get().is_none() {
            return end;
        }
        *self.wanted.lock().unwrap_or_else(PoisonError::into_inner) = (Arc::downgrade(file), end);
        let bytes = reserve_bytes(file);
        if !reserve(file, end, bytes) {
            self.set_full(true);
        }
        end + bytes / 8
    }

    /// Repeats `write` for as long as it lacks space.
    pub(super) fn retry<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            let waits = || self.on_change.get().is_some() && !self.has_given_up.load(SeqCst);
            match write() {
                Err(error) if lacks_space(&error) && waits() => self.set_full(true),
                outcome => return outcome,
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn set_full(&self, is_full: bool) {
        // The listener gets the changes in their order.
        let _wanted = self.wanted.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_full.swap(is_full, SeqCst) != is_full
            && let Some(tell) = self.on_change.get()
        {
            tell(is_full);
        }
    }
}

/// Whether the disk is full, or a quota is used up.
pub fn lacks_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Allocates blocks without changing the file's length; false only if there is no space. Not every system can.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
pub fn reserve(file: &File, offset: u64, bytes: u64) -> bool {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, offset, bytes) {
        return !lacks_space(&error.into());
    }
    true
}

fn reserve_bytes(file: &File) -> u64 {
    let disk = rustix::fs::fstatvfs(file).ok().filter(|disk| disk.f_blocks > 0);
    disk.map_or(RESERVE_BYTES, |disk| {
        RESERVE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / RESERVE_SHARE)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_for_space_only_while_the_log_runs() {
        let space = Space::default();
        let write = |first: io::ErrorKind| {
            let mut error = Some(first);
            space.retry(|| error.take().map_or(Ok(()), |kind| Err(kind.into()))).is_ok()
        };
        assert!(!write(io::ErrorKind::StorageFull));
        let (tell, told) = std::sync::mpsc::channel();
        space.watch(move |is_full| tell.send(is_full).unwrap());
        assert!(!write(io::ErrorKind::Other) && !space.is_full());
        assert!(write(io::ErrorKind::QuotaExceeded) && space.is_full());
        space.recheck();
        assert_eq!(Vec::from_iter(told.try_iter()), [true, false]);
        space.give_up();
        assert!(!write(io::ErrorKind::StorageFull));
    }
}
