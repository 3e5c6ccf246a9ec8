//! Partitions: keys, values, expiry; applies effects.
//!
//! A [`Partition`] is one partition's share of the data: up to 256 databases, each a table of key records and
//! an expiry index. Every lasting change of a key has an effect, so [applying](Partition::apply) the
//! effects of a partition elsewhere gives the same content. Must not know protocol, disk or cluster.
//!
//! ```text
//! Partition -> Database -> Table (extendible hashing) -> Segment (open addressing) -> KeyRecord
//!                       -> Deadlines (the expiry index)
//!                       -> Labels (tags and content types), Tombstones (deleted prefixes)
//! ```
//! Nothing here stops the world: a table grows by splitting one segment of at most about a thousand slots,
//! expired keys are found in order, and big values are handed out to be freed elsewhere ([`Garbage`]).
//!
//! Changes can be recorded and rolled back ([`Undo`]). Each of them passes one notification
//! (`partition::changes`), as each read passes one look-up (`partition::lookup`).
//!
//! Modules import only from their own layer and those before it, and never in a cycle:
//!
//! | layer | modules |
//! |---|---|
//! | leaves | `access`, `compression`, `defrag`, `memory`, `remains`, `string` and other helpers |
//! | records of any payload | `record`, `segment`, `table`, `members` |
//! | value types | `hash`, `list`, `set`, `sorted_set`, `stream`, `json`, `filter`; `collection` lists them |
//! | keys | `key_record`, `plain_record`; the indexes `deadlines`, `labels`, `tombstones`; `eviction`; `database` |
//! | partitions | `garbage`, `undo`, `partition`, `evictable` |
//!
//! An evictor that spans many partitions chooses the keys to remove when memory is short ([`eviction`]).
//!
//! A key takes its block of [`stdx::heap`] (8 or 10 bytes, key and value) and about ten bytes of slots; a TTL
//! takes five more in the block and about five in the expiry index. [`Partition::defragment`] moves blocks. A
//! look-up in a warm partition touches two cache lines, slot and record, and both can be prefetched
//! ([`Partition::prefetch_place`], [`Partition::prefetch_entry`]).

mod access;
mod blocks;
pub mod bloom;
mod cache_leases;
mod collection;
pub mod compression;
pub mod cuckoo;
mod database;
mod deadlines;
mod defrag;
mod entry;
pub mod evictable;
pub mod eviction;
mod expiry;
mod field_deadlines;
mod filter;
mod filter_error;
mod filter_totals;
mod garbage;
mod hash;
mod hot_values;
pub mod json;
mod key_record;
mod labels;
mod list;
mod listpack;
mod locator;
mod members;
mod memory;
mod packed;
mod partition;
mod parts;
mod plain_record;
mod prefetch;
mod record;
mod remains;
mod room;
mod segment;
mod set;
mod sorted_set;
mod stream;
mod string;
mod table;
mod tag_writes;
mod tombstones;
mod undo;
mod varint;

pub use access::Use;
pub use cache_leases::{CacheLeaseCounters, CacheLeaseFigures, CacheLeases};
pub use collection::ValueRef;
pub use defrag::{DefragCursor, Relocated, Selection};
pub use entry::EntryRef;
pub use field_deadlines::DueFields;
pub use filter::{Added, Filter, FilterKind, FilterMut, Loading, NoFilter};
pub use filter_error::FilterDecodeError;
pub use filter_totals::{FilterFigures, FilterTotals};
pub use garbage::Garbage;
pub use hash::HashRef;
pub use list::{Iter as ListIter, IterBack as ListIterBack, ListRef};
pub use locator::Locator;
pub use partition::uses::CopiedUses;
pub use partition::{
    Coldness, Encoding, HashRange, Hidden, IndexChanges, IndexNews, IndexTable, IndexedKeys, LongValue,
    Moved, Obstacle, PLACE_END, Partition, Probed, Reached, Reader, Reading, Receiver, Swept, Walked, Wanted,
    get_many,
};
pub use room::Room;
pub use set::SetRef;
pub use sorted_set::{SortedSetEntries, SortedSetRef};
pub use stream::{
    Consumer, Group, Pending, Producers, Stream, StreamEntry, StreamRange, StreamRangeBack, Trim, Trimmed,
};
pub use string::{StringBytes, StringRef};
pub use table::{POSITIONS as SCAN_POSITIONS, scan_position};
pub use tag_writes::TagWrites;
pub use undo::Undo;
