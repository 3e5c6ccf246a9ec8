//! Copies of a list that are taken in parts.
//!
//! Elements are named by their places, which every push and pop moves. So whoever has a part has the first elements of the list, and
//! both sides follow the same rule ([`len_after`]): of a splice only that counts which is among them, and what is put right behind the last of
//! them is not. The list knows of each copy how many those are now; the copy itself is marked as a part until the last has come.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// In the revision that an effect names: the list is, or was before this, a part of one.
pub(crate) const PART: u64 = 1 << 63;
/// Copies of one list at a time. Of more, those that began first begin anew.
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

/// How many elements the first `len` of a list are after a splice of it.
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

    /// A copy begins; its number, which no other copy of any list has.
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

    /// A copy has so many elements now; `None`: all of them, and it is over.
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
