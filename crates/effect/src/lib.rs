//! Effects: the deterministic outcome of a write, and their batch codec.
//!
//! An effect says what a key *is* after a write (absolute expiry times, final bytes), never how to compute
//! it. For a filter it says which items were added or deleted, and at which revision, because their positions
//! follow from that; for a collection, which elements were added or removed. The primary's store, the
//! replicas, the log and the events all consume the same effects, so a write command can change state only by
//! emitting one. Must not know the store.
//!
//! One atomic write makes one [`Record`]: its effects, encoded as they were emitted, and its [`stdx::Seq`].
//! Consecutive records of one partition are sent and stored as a batch under one checksum. The format is in
//! `docs/formats/effects.md`.

mod attributes;
mod batch;
mod coalesce;
mod codec;
mod corrupt;
mod cuts;
mod effect;
mod elements;
mod items;
mod json;
mod record;
mod stream;
mod stream_codec;
mod transaction;
mod varint;

pub use attributes::{Attributes, INVALIDATED, OwnedAttributes, TAGS_MAX};
pub use batch::{BATCH_HEADER_BYTES, Batch, Records, batch_length, decode_batch, encode_batch};
pub use coalesce::coalesce;
pub use codec::{Decoder, decode, transaction_len, write_transaction};
pub use corrupt::Corrupt;
pub use cuts::{CUT_ID, SEAL_ID, Seal, VOID_ID, cut_in, note, words};
pub use effect::{Cause, Effect, Hashes};
pub use elements::{ElementIter, Elements, ElementsBuilder, Kind};
pub use items::Items;
pub use json::JsonSplice;
pub use record::{Record, RecordBuilder};
pub use stream::{Delivery, Idempotence, IdempotenceLimits, Release, StreamChange, StreamId};
pub use transaction::TransactionRecord;

/// The id of an [`Effect::Transaction`] that belongs to no transaction. Its record is a little-endian `u64`:
/// the version of the cluster's stores up to which the partition has deleted the keys of emptied databases.
pub const STORES_VERSION_ID: [u8; 16] = [0; 16];

/// Another such id. Its record is a little-endian `u64`: the latest `TIME`, in microseconds, of a script that
/// has written to the partition.
pub const SCRIPT_TIME_ID: [u8; 16] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
/// The id of no transaction either. Its record says when keys were used, and is not kept.
pub const USES_ID: [u8; 16] = *b"hypercache:usage";
/// Nor this. Its record has the replies of forwarded requests. It comes last, and only on links.
pub const COMPLETIONS_ID: [u8; 16] = *b"hypercache:reply";
/// Nor this. Its record says how far a standby has followed its source.
pub const POSITION_ID: [u8; 16] = *b"hypercache:place";

/// Whether the id of an [`Effect::Transaction`] is that of a transaction, and none of the fixed ones.
pub fn is_transaction(id: [u8; 16]) -> bool {
    !(id.starts_with(b"hypercache:") || id == STORES_VERSION_ID || id == SCRIPT_TIME_ID)
}
