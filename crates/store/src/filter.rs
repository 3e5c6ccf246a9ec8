//! A value that is a filter: one of the two kinds, or one whose pieces are still being loaded.
//!
//! Each kind implements its own reads; this module has what they share: serialization and changes. A filter
//! is changed by item hashes, in the order of its *revision*, the number of changes so far. An effect names
//! the revision at which its hashes start, so no change is applied twice, however much a snapshot and the
//! tail of a log overlap.
//!
//! The first byte tells the kinds apart: below `40` cuckoo filters, from there on Bloom filters.

mod loading;
mod undo;

use crate::bloom::{self, BloomFilter};
use crate::cuckoo::{self, CuckooFilter};
use crate::defrag::{Mover, Relocate};
use crate::remains::Remains;
use effect::Hashes;
pub use loading::Loading;
use std::fmt;
pub(crate) use undo::FilterUndo;
use undo::Step;

/// A filter as a value.
#[derive(Debug)]
pub enum Filter {
    /// A cuckoo filter (CF commands).
    Cuckoo(CuckooFilter),
    /// A Bloom filter (BF commands).
    Bloom(BloomFilter),
    /// A filter that is not whole yet (LOADCHUNK).
    Loading(Loading),
}

/// A mutable filter, with the list that collects its garbage.
#[derive(Debug)]
pub struct FilterMut<'a> {
    pub(crate) filter: &'a mut Filter,
    pub(crate) remains: &'a mut Vec<Remains>,
    /// Where changes are recorded, if they are.
    pub(crate) undo: Option<&'a mut FilterUndo>,
}

/// Which commands a filter belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FilterKind {
    /// CF commands.
    Cuckoo,
    /// BF commands.
    Bloom,
}

/// The result of adding one item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Added {
    /// It was added.
    New,
    /// It was already present, and was not added again.
    Present,
    /// There is no room for it; nothing was changed.
    Full,
}

/// The bytes are not a filter, or not the next part of this one; nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NoFilter;

impl fmt::Display for NoFilter {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("not the bytes of a filter")
    }
}

impl std::error::Error for NoFilter {}

impl FilterKind {
    /// The name of the type as TYPE answers it: that of RedisBloom's type.
    pub fn type_name(self) -> &'static str {
        match self {
            FilterKind::Cuckoo => "MBbloomCF",
            FilterKind::Bloom => "MBbloom--",
        }
    }

    /// The hash by which an item is changed in a filter of this kind.
    pub fn hash(self, item: &[u8]) -> u64 {
        match self {
            FilterKind::Cuckoo => CuckooFilter::hash(item),
            FilterKind::Bloom => BloomFilter::hash(item),
        }
    }

    /// The kind of an encoded filter; `None` if there is not even a first byte of one.
    pub fn of_encoded(bytes: &[u8]) -> Option<FilterKind> {
        match *bytes.first()? {
            cuckoo::FORMAT => Some(FilterKind::Cuckoo),
            bloom::FORMAT => Some(FilterKind::Bloom),
            _ => None,
        }
    }
}

impl Filter {
    /// Decodes a filter. A prefix with a complete header gives a [`Filter::Loading`].
    pub fn decode(bytes: &[u8]) -> Result<Filter, NoFilter> {
        let mut loading = Loading::of_prefix(bytes)?;
        Ok(loading.complete()?.unwrap_or(Filter::Loading(loading)))
    }

    /// The empty filter with this header.
    pub fn decode_empty(header: &[u8]) -> Result<Filter, NoFilter> {
        match FilterKind::of_encoded(header).ok_or(NoFilter)? {
            FilterKind::Cuckoo => {
                CuckooFilter::decode_empty(header).map(Filter::Cuckoo).map_err(|_| NoFilter)
            }
            FilterKind::Bloom => BloomFilter::decode_empty(header).map(Filter::Bloom).map_err(|_| NoFilter),
        }
    }

    /// Which commands it belongs to.
    pub fn kind(&self) -> FilterKind {
        match self {
            Filter::Cuckoo(_) => FilterKind::Cuckoo,
            Filter::Bloom(_) => FilterKind::Bloom,
            Filter::Loading(loading) => loading.kind(),
        }
    }

    /// The encoded header. [`Filter::encode_range`] from its length on gives the rest.
    pub fn header(&self) -> Vec<u8> {
        match self {
            Filter::Cuckoo(filter) => filter.header(),
            Filter::Bloom(filter) => filter.header(),
            Filter::Loading(loading) => loading.header().to_vec(),
        }
    }

    /// Bytes that [`Filter::encode`] appends.
    pub fn encoded_len(&self) -> usize {
        match self {
            Filter::Cuckoo(filter) => filter.encoded_len(),
            Filter::Bloom(filter) => filter.encoded_len(),
            Filter::Loading(loading) => loading.loaded_len(),
        }
    }

    /// Appends the filter, as far as it is there.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_range(0, usize::MAX, out);
    }

    /// Appends up to `len` bytes of the encoded filter from `offset` on; nothing beyond its end.
    pub fn encode_range(&self, offset: usize, len: usize, out: &mut Vec<u8>) {
        match self {
            Filter::Cuckoo(filter) => filter.encode_range(offset, len, out),
            Filter::Bloom(filter) => filter.encode_range(offset, len, out),
            Filter::Loading(loading) => loading.encode_range(offset, len, out),
        }
    }

    /// How many changes made it; 0 while it is being loaded.
    pub fn revision(&self) -> u64 {
        match self {
            Filter::Cuckoo(filter) => filter.revision(),
            Filter::Bloom(filter) => filter.revision(),
            Filter::Loading(_) => 0,
        }
    }

    /// Bytes that it takes on the heap.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Filter::Cuckoo(filter) => filter.memory_bytes(),
            Filter::Bloom(filter) => filter.memory_bytes(),
            Filter::Loading(loading) => loading.memory_bytes(),
        }
    }
}

impl FilterMut<'_> {
    /// The filter as it is now.
    pub fn filter(&self) -> &Filter {
        self.filter
    }

    /// Adds the item with this hash: to a cuckoo filter one more copy, unless `only_absent` and it is there;
    /// to a Bloom filter never a second time.
    pub fn add(&mut self, hash: u64, only_absent: bool) -> Added {
        let mut note = |step| FilterUndo::note(&mut self.undo, step, self.remains);
        let added = match self.filter {
            Filter::Cuckoo(filter) => {
                filter.insert_noted(hash, only_absent, &mut |step| note(Step::Cuckoo(step))).ok()
            }
            Filter::Bloom(filter) => filter.insert_noted(hash, &mut |step| note(Step::Bloom(step))).ok(),
            Filter::Loading(_) => None,
        };
        match added {
            Some(true) => Added::New,
            Some(false) => Added::Present,
            None => Added::Full,
        }
    }

    /// Removes one copy of the item with this hash; false if there is none, or the filter has no deletion.
    pub fn delete(&mut self, hash: u64) -> bool {
        match self.filter {
            Filter::Cuckoo(filter) => filter.delete_hash(hash, &mut |step| {
                FilterUndo::note(&mut self.undo, Step::Cuckoo(step), self.remains);
            }),
            Filter::Bloom(_) | Filter::Loading(_) => false,
        }
    }

    /// Appends a piece to a filter that is being loaded; the last one makes it whole.
    /// Fails when the filter is not loading, `offset` is not where the last piece ended, the piece is too
    /// long, or the completed bytes are not a valid filter.
    pub fn load(&mut self, offset: u64, piece: &[u8]) -> Result<(), NoFilter> {
        let Filter::Loading(loading) = self.filter else { return Err(NoFilter) };
        let len = loading.loaded_len();
        if offset != len as u64 {
            return Err(NoFilter);
        }
        loading.append(piece)?;
        if let Some(whole) = loading.complete().inspect_err(|_| loading.truncate(len))? {
            *self.filter = whole;
        }
        FilterUndo::note(&mut self.undo, Step::Loaded { len }, self.remains);
        Ok(())
    }

    /// The adds of an effect: those after `revision` that have not been made yet.
    pub(crate) fn add_from(&mut self, revision: u64, hashes: Hashes<'_>) {
        for hash in self.not_made(revision, hashes) {
            self.add(hash, false);
        }
    }

    /// The deletes of an effect: those after `revision` that have not been made yet.
    pub(crate) fn delete_from(&mut self, revision: u64, hashes: Hashes<'_>) {
        for hash in self.not_made(revision, hashes) {
            self.delete(hash);
        }
    }

    /// Of the changes that start at `revision`, one revision each, those not yet applied; none if earlier
    /// changes are missing.
    fn not_made<'h>(&self, revision: u64, hashes: Hashes<'h>) -> impl Iterator<Item = u64> + use<'h> {
        let made = self.filter.revision().wrapping_sub(revision);
        hashes.iter().skip(usize::try_from(made).unwrap_or(usize::MAX))
    }
}

impl Relocate for Filter {
    fn relocate(&mut self, mover: &mut Mover) {
        match self {
            Filter::Cuckoo(filter) => filter.relocate(mover),
            Filter::Bloom(filter) => filter.relocate(mover),
            Filter::Loading(loading) => loading.relocate(mover),
        }
    }
}
