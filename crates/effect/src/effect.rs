//! The effect type. Its variants are the only form in which state changes travel: a new value type adds
//! variants here, and needs no change to the log, the links or the commit gate.

use crate::{Attributes, Elements, JsonSplice, Kind, StreamChange};
use stdx::{DatabaseSet, Wall};

/// One change of a key, database or transaction record. Borrowed from its command or its record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect<'a> {
    /// Sets the key to this string, replacing its value and TTL.
    SetString {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// The whole value.
        value: &'a [u8],
        /// When the key expires, if ever.
        expire_at: Option<Wall>,
    },
    /// Overwrites the string at `offset`, padding with zeros; creates a missing key and keeps the TTL
    /// (APPEND, SETRANGE, SETBIT).
    Splice {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// First byte that changes.
        offset: u64,
        /// The new bytes.
        bytes: &'a [u8],
    },
    /// Sets the key to this filter, replacing its value and TTL (RESTORE, COPY, snapshots). For a filter that
    /// is being loaded, the bytes are a prefix.
    SetFilter {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// The filter, encoded.
        filter: &'a [u8],
        /// When the key expires, if ever.
        expire_at: Option<Wall>,
    },
    /// Sets the key to an empty filter, replacing its value and TTL.
    CreateFilter {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// The header of the encoded filter.
        header: &'a [u8],
    },
    /// Adds these items to the filter, in order; keeps the TTL. A key without a filter is unchanged.
    AddToFilter {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// How many changes the filter has seen before the first of these.
        revision: u64,
        /// Hashes of the items.
        hashes: Hashes<'a>,
    },
    /// Deletes these items from the filter; otherwise as [`Effect::AddToFilter`].
    DeleteFromFilter {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// How many changes the filter has seen before the first of these.
        revision: u64,
        /// Hashes of the items.
        hashes: Hashes<'a>,
    },
    /// The next piece of a filter that is being loaded (LOADCHUNK); keeps the TTL.
    LoadFilter {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// Its offset in the encoded filter: the length loaded so far.
        offset: u64,
        /// The piece.
        bytes: &'a [u8],
    },
    /// Sets the key to this collection, replacing its value and TTL (RESTORE, COPY, SUNIONSTORE, snapshots).
    SetCollection {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// The collection's type.
        kind: Kind,
        /// The content, as in [`Effect::PutElements`]. A list has its revision first. An expiring hash has
        /// each field's expiry time before the field: milliseconds, eight bytes little-endian, 0 for none.
        /// A JSON document is its revision and its packed value.
        elements: Elements<'a>,
        /// When the key expires, if ever.
        expire_at: Option<Wall>,
    },
    /// Adds or replaces these elements; creates a missing key, keeps the TTL, ignores another kind.
    PutElements {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// A hash, a set or a sorted set.
        kind: Kind,
        /// Set: members. Hash: each field, then its value. Sorted set: each score (a little-endian double),
        /// then its member.
        elements: Elements<'a>,
    },
    /// Removes these elements; keeps the TTL and the key: a command that takes the last element removes the
    /// key instead. A key of another kind is unchanged.
    DropElements {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// A hash, a set or a sorted set.
        kind: Kind,
        /// Fields or members.
        elements: Elements<'a>,
    },
    /// Sets the expiry time of these hash fields; `None` clears it. Missing fields stay missing, and a key of
    /// another kind is unchanged. [`Effect::PutElements`] clears the TTLs of the fields that it sets.
    ExpireFields {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// When the fields expire, if ever.
        at: Option<Wall>,
        /// The fields.
        fields: Elements<'a>,
    },
    /// Replaces a range of the list by these elements; creates a missing key and keeps the TTL. Pushes, pops,
    /// insertions and updates are all splices.
    SpliceList {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// The list's number of splices so far; on a list at another revision the effect does nothing.
        revision: u64,
        /// The first that is replaced, counted from the left.
        index: u64,
        /// How many are replaced.
        removed: u64,
        /// The new elements.
        elements: Elements<'a>,
    },
    /// Changes the stream; keeps the TTL. A key of another kind is unchanged.
    ChangeStream {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// The change.
        change: StreamChange<'a>,
    },
    /// Changes a part of the JSON document; keeps the TTL. A key without a document is unchanged.
    SpliceJson {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// The change.
        splice: JsonSplice<'a>,
    },
    /// The key is gone.
    Remove {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// Why; decides the keyspace event.
        cause: Cause,
    },
    /// Sets the key's expiry time; `None` makes it persistent. Clears [`Attributes::has_default_ttl`].
    ExpireAt {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// The new expiry time.
        at: Option<Wall>,
    },
    /// Replaces the attributes of a key; a missing key stays missing. Effects that replace a value clear its
    /// attributes, and all others keep them.
    SetAttributes {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// All that it has from now on.
        attributes: Attributes<'a>,
    },
    /// Every key that has this tag now gets the expiry time [`crate::INVALIDATED`].
    InvalidateTag {
        /// Database.
        db: u8,
        /// The tag.
        tag: &'a [u8],
        /// The keys are stale until then, unless they would be gone earlier.
        stale_until: Option<Wall>,
    },
    /// Likewise every key that begins with this prefix, without a stale window.
    RemovePrefix {
        /// Database.
        db: u8,
        /// The prefix.
        prefix: &'a [u8],
    },
    /// Every key of the database (in this partition) is gone.
    Flush {
        /// Database.
        db: u8,
    },
    /// The database has the keys that the other had, and the other has its keys. It comes in a pair, one for each of
    /// the two, so that whatever follows one database sees the change. The first, whose `db` is lower, swaps them.
    Swap {
        /// Database.
        db: u8,
        /// The other.
        other: u8,
    },
    /// The partition has this record of a transaction now. No key changes.
    Transaction {
        /// Which transaction.
        id: [u8; 16],
        /// An encoded [`crate::TransactionRecord`]; empty if the partition has none any more.
        record: &'a [u8],
    },
    /// States something about the partition as a whole. No key changes.
    Metadata {
        /// What the record holds.
        kind: crate::Metadata,
        /// The content, in the form that its kind has.
        record: &'a [u8],
    },
    /// Changes staged values: large ones that are built in parts, and that no command sees. No key changes.
    Stage {
        /// The database that they are meant for.
        db: u8,
        /// Encoded effects in that database, whose keys are the names of the values.
        effects: &'a [u8],
    },
    /// A part of a filter or JSON document in a snapshot. No key changes.
    Load {
        /// Database.
        db: u8,
        /// Encoded effects that build the value as it was at its first part; none to give it up.
        effects: &'a [u8],
    },
    /// Moves a staged value to the key, replacing its value and TTL. Without such a value it removes the key.
    Install {
        /// Database.
        db: u8,
        /// The key.
        key: &'a [u8],
        /// The name of the value; empty for that of [`Effect::Load`], with the key's changes since its first part.
        name: &'a [u8],
        /// When the key expires, if ever.
        expire_at: Option<Wall>,
    },
}

/// Hashes of items, each eight bytes, little-endian.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hashes<'a>(&'a [[u8; 8]]);

impl<'a> Hashes<'a> {
    /// Hashes as [`u64::to_le_bytes`] gives them.
    pub fn new(hashes: &'a [[u8; 8]]) -> Hashes<'a> {
        Hashes(hashes)
    }

    /// The hashes in these bytes; `None` if they are not whole.
    pub fn from_bytes(bytes: &'a [u8]) -> Option<Hashes<'a>> {
        let (hashes, rest) = bytes.as_chunks();
        rest.is_empty().then_some(Hashes(hashes))
    }

    /// All of them, one after another.
    pub fn as_bytes(&self) -> &'a [u8] {
        self.0.as_flattened()
    }

    /// Each of them.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = u64> + use<'a> {
        self.0.iter().map(|hash| u64::from_le_bytes(*hash))
    }
}

/// Why a key was removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A command removed it.
    Deleted,
    /// It expired.
    Expired,
    /// It was evicted to free memory.
    Evicted,
    /// Its tag or prefix was invalidated, or its stale window has ended.
    Invalidated,
}

impl<'a> Effect<'a> {
    /// The database it changes; 0 for [`Effect::Transaction`] and [`Effect::Metadata`], which change none.
    pub fn db(&self) -> u8 {
        match *self {
            Effect::SetString { db, .. }
            | Effect::Splice { db, .. }
            | Effect::SetFilter { db, .. }
            | Effect::CreateFilter { db, .. }
            | Effect::AddToFilter { db, .. }
            | Effect::DeleteFromFilter { db, .. }
            | Effect::LoadFilter { db, .. }
            | Effect::SetCollection { db, .. }
            | Effect::PutElements { db, .. }
            | Effect::DropElements { db, .. }
            | Effect::ExpireFields { db, .. }
            | Effect::SpliceJson { db, .. }
            | Effect::SpliceList { db, .. }
            | Effect::ChangeStream { db, .. }
            | Effect::Remove { db, .. }
            | Effect::ExpireAt { db, .. }
            | Effect::SetAttributes { db, .. }
            | Effect::InvalidateTag { db, .. }
            | Effect::RemovePrefix { db, .. }
            | Effect::Stage { db, .. }
            | Effect::Load { db, .. }
            | Effect::Install { db, .. }
            | Effect::Swap { db, .. }
            | Effect::Flush { db } => db,
            Effect::Transaction { .. } | Effect::Metadata { .. } => 0,
        }
    }

    /// What is left of it for a copy that has no keys in these databases.
    pub fn without(self, databases: DatabaseSet) -> Option<Effect<'a>> {
        match self {
            Effect::Transaction { .. } | Effect::Metadata { .. } => Some(self),
            _ if databases.contains(self.db()) => None,
            Effect::Swap { db, other } if databases.contains(other) => Some(Effect::Flush { db }),
            _ => Some(self),
        }
    }

    /// Whether all earlier changes of its key are void, also for WATCH.
    pub fn replaces_key(&self) -> bool {
        matches!(
            self,
            Effect::SetString { .. }
                | Effect::SetCollection { .. }
                | Effect::Remove { cause: Cause::Deleted, .. }
        )
    }

    /// Whether it only removes data.
    pub fn takes_away(&self) -> bool {
        match self {
            Effect::Remove { .. } | Effect::DropElements { .. } | Effect::Flush { .. } => true,
            Effect::SpliceJson { splice, .. } => splice.only_removes(),
            Effect::SpliceList { elements, .. } => elements.is_empty(),
            Effect::Transaction { record, .. } | Effect::Metadata { record, .. } => record.is_empty(),
            _ => self.is_invalidation(),
        }
    }

    /// Whether it hides keys that it does not name.
    #[inline]
    pub fn is_invalidation(&self) -> bool {
        matches!(self, Effect::InvalidateTag { .. } | Effect::RemovePrefix { .. })
    }

    /// Whether it changes any key.
    pub fn changes_keys(&self) -> bool {
        !matches!(
            self,
            Effect::Transaction { .. } | Effect::Metadata { .. } | Effect::Stage { .. } | Effect::Load { .. }
        )
    }

    /// Whether it changes a filter or a JSON document in place, and so needs all of the value.
    #[inline]
    pub fn needs_whole_value(&self) -> bool {
        matches!(
            self,
            Effect::AddToFilter { .. }
                | Effect::DeleteFromFilter { .. }
                | Effect::LoadFilter { .. }
                | Effect::SpliceJson { .. }
        )
    }

    /// The key it changes; `None` if it may change any in the database, or [none](Effect::changes_keys).
    pub fn key(&self) -> Option<&'a [u8]> {
        match *self {
            Effect::SetString { key, .. }
            | Effect::Splice { key, .. }
            | Effect::SetFilter { key, .. }
            | Effect::CreateFilter { key, .. }
            | Effect::AddToFilter { key, .. }
            | Effect::DeleteFromFilter { key, .. }
            | Effect::LoadFilter { key, .. }
            | Effect::SetCollection { key, .. }
            | Effect::PutElements { key, .. }
            | Effect::DropElements { key, .. }
            | Effect::ExpireFields { key, .. }
            | Effect::SpliceJson { key, .. }
            | Effect::SpliceList { key, .. }
            | Effect::ChangeStream { key, .. }
            | Effect::Remove { key, .. }
            | Effect::SetAttributes { key, .. }
            | Effect::Install { key, .. }
            | Effect::ExpireAt { key, .. } => Some(key),
            Effect::Flush { .. }
            | Effect::Swap { .. }
            | Effect::InvalidateTag { .. }
            | Effect::RemovePrefix { .. }
            | Effect::Stage { .. }
            | Effect::Load { .. }
            | Effect::Transaction { .. }
            | Effect::Metadata { .. } => None,
        }
    }

    /// Whether it may unblock a client: not if only a stream's consumers, deliveries or producers change.
    #[inline]
    pub fn wakes_clients(&self) -> bool {
        use StreamChange::{Append, Delete, PutGroup, PutReleased, RemoveGroup, SetId, Trim};
        let Effect::ChangeStream { change, .. } = self else {
            return self.changes_keys() && !self.is_invalidation();
        };
        matches!(change, Append { .. } | Delete { .. } | Trim { .. } | SetId { .. })
            || matches!(change, PutGroup { .. } | RemoveGroup { .. } | PutReleased { .. })
    }

    /// Whether it counts as a change for WATCH, as in Redis: not if it only changes a stream's groups or ids,
    /// or removes a hidden key. WATCH notices by itself that a key has expired or was invalidated.
    pub fn ends_watches(&self) -> bool {
        match self {
            Effect::Remove { cause: Cause::Expired | Cause::Invalidated, .. }
            | Effect::Stage { .. }
            | Effect::Load { .. }
            | Effect::Transaction { .. }
            | Effect::Metadata { .. } => false,
            Effect::ChangeStream { change, .. } => matches!(
                change,
                StreamChange::Append { .. } | StreamChange::Delete { .. } | StreamChange::Trim { .. }
            ),
            _ => !self.is_invalidation(),
        }
    }
}
