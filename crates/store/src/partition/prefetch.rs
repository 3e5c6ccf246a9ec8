//! Prefetching within collections.
//!
//! An element lies up to four pointers beyond its key's record. A batch follows one pointer of each of its
//! collections per pass, so that their misses overlap. A partition may change between passes, so each starts
//! from the key's slot again, through lines that are cached by then.

use crate::collection::Collection;
use crate::key_record::collection_of;
use crate::prefetch::prefetch_lines;
use crate::{Locator, Partition};
use stdx::prefetch::prefetch;

impl Partition {
    /// Further prefetch stages, with the result of [`Partition::prefetch_entry`] and a `depth` from 0 on;
    /// returns whether there is another. `element` is the [hash](Partition::hash) of a field or member.
    #[inline]
    pub fn prefetch_collection(&self, db: u8, at: Locator, element: u64, depth: usize) -> bool {
        let guessed = || self.database(db)?.table().segment(at.mark()).record_if_any(at.slot()?);
        let Some(record) = guessed() else { return false };
        let Some(collection) = collection_of(record) else {
            prefetch_lines(record.stored());
            return false;
        };
        let Some(depth) = depth.checked_sub(1) else {
            prefetch(record.key());
            prefetch_lines(collection);
            return true;
        };
        match collection {
            Collection::Hash(members) | Collection::Set(members) => members.prefetch(element, depth),
            Collection::Expiring(hash) => hash.fields().prefetch(element, depth),
            Collection::SortedSet(set) => set.members().prefetch(element, depth),
            Collection::Stream(stream) => stream.prefetch_end(depth),
            Collection::List(_) | Collection::Json(_) => false,
        }
    }
}
