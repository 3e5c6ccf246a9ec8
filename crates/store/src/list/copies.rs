//! Snapshots of a list that are taken in parts.
//!
//! Elements are identified by index, which every push and pop can shift. So the receiver always holds a
//! prefix of the list, and both sides follow the same rule ([`len_after`]): only the part of a splice within
//! the prefix counts, and an insert right after the prefix does not. The source list tracks each copy's
//! prefix length; the copy is marked as partial until its last part has arrived.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// Flag in an effect's revision: the list is, or was until this effect, a partial copy.
pub(crate) const PART: u64 = 1 << 63;
/// Concurrent copies of one list. Beyond this, the oldest start over.
const COPIES_MAX: usize = 4;

/// How many elements each copy has.
#[derive(Debug, Default)]
pub(crate) struct Copies(Mutex<Vec<Copied>>);

/// The first elements of a list have been copied.
#[derive(Clone, Copy, Debug)]
struct Copied {
    id: u64,
    len: usize,
}

/// The length of a prefix of `len` elements after a splice of the list.
pub(crate) fn len_after(len: usize, index: usize, removed: usize, added: usize) -> usize {
    if index >= len { len } else { len - removed.min(len - index) + added }
}

impl Clone for Copies {
    fn clone(&self) -> Copies {
        Copies(Mutex::new(self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()))
    }
}

impl Copies {
    /// Follows a splice of the list.
    #[inline]
    pub(crate) fn spliced(&mut self, index: usize, removed: usize, added: usize) {
        for copied in self.0.get_mut().unwrap_or_else(PoisonError::into_inner) {
            copied.len = len_after(copied.len, index, removed, added);
        }
    }

    /// How many elements the copy of this number has; `None` if the list does not know it.
    pub(crate) fn len_of(&self, id: u64) -> Option<usize> {
        let copies = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        copies.iter().find(|copied| copied.id == id).map(|copied| copied.len)
    }

    /// Starts a copy and returns its id, which is unique across all lists.
    pub(crate) fn begin(&self) -> u64 {
        static BEGUN: AtomicU64 = AtomicU64::new(1);
        let id = BEGUN.fetch_add(1, Ordering::Relaxed);
        let mut copies = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if copies.len() >= COPIES_MAX {
            copies.remove(0);
        }
        copies.push(Copied { id, len: 0 });
        id
    }

    /// Sets a copy's prefix length; `None` ends a completed copy.
    pub(crate) fn set(&self, id: u64, len: Option<usize>) {
        let mut copies = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match len {
            Some(len) => {
                for copied in copies.iter_mut().filter(|copied| copied.id == id) {
                    copied.len = len;
                }
            }
            None => copies.retain(|copied| copied.id != id),
        }
    }
}
