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
//! `docs/internals/formats/effects.md`.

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
mod metadata;
mod record;
mod stream;
mod stream_codec;
mod transaction;
mod varint;

pub use attributes::{Attributes, INVALIDATED, OwnedAttributes, TAGS_MAX};
pub use batch::{BATCH_HEADER_BYTES, Batch, Records, batch_length, decode_batch, encode_batch};
pub use coalesce::coalesce;
pub use codec::{Decoder, decode, has_swap};
pub use corrupt::Corrupt;
pub use cuts::{Seal, cut_in, words};
pub use effect::{Cause, Effect, Hashes};
pub use elements::{ElementIter, Elements, ElementsBuilder, Kind};
pub use items::Items;
pub use json::JsonSplice;
pub use metadata::Metadata;
pub use record::{Record, RecordBuilder};
pub use stream::{Delivery, Idempotence, IdempotenceLimits, Release, StreamChange, StreamId};
pub use transaction::TransactionRecord;
