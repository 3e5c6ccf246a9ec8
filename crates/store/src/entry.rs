//! What a reader sees of a key.

use crate::ValueRef;
use crate::access::seconds_of;
use crate::collection::packed_ref;
use crate::compression::frame::{Form, Frame};
use crate::database::Database;
use crate::deadlines::TICKET_BYTES;
use crate::key_record::{KeyRecord, value_of, with_effect};
use crate::record::LargeValue;
use crate::segment::SLOT_BYTES;
use crate::string::{Repr, StringRef};
use effect::Effect;
use effect::Kind;
use std::sync::Arc;
use stdx::Wall;
use stdx::heap::Buffer;

/// A key's value and what is known about the key, borrowed from the partition.
#[derive(Clone, Copy, Debug)]
pub struct EntryRef<'a> {
    database: &'a Database,
    record: &'a KeyRecord,
    now: Wall,
}

impl<'a> EntryRef<'a> {
    #[inline]
    pub(crate) fn new(database: &'a Database, record: &'a KeyRecord, now: Wall) -> EntryRef<'a> {
        EntryRef { database, record, now }
    }

    pub(crate) fn record(&self) -> &'a KeyRecord {
        self.record
    }

    /// Whether the key has any attribute: see [`crate::Partition::attributes`].
    #[inline]
    pub fn has_attributes(&self) -> bool {
        self.record.has_attributes()
    }

    /// Whether its TTL is the default of a store, and no client has set it.
    #[inline]
    pub fn has_default_ttl(&self) -> bool {
        self.record.has_default_ttl()
    }

    /// The value; for a hash, without its expired fields.
    #[inline(always)]
    pub fn value(&self) -> ValueRef<'a> {
        if let Some(frame) = self.record.frame() {
            return self.compressed_value(frame, false);
        }
        self.value_in(self.record)
    }

    /// The string, for a reader that returns all of it. `None` for any other type.
    #[inline(always)]
    pub fn whole_string(&self) -> Option<StringRef<'a>> {
        let Some(frame) = self.record.frame() else { return self.record.string() };
        match frame.form().is_string().then(|| self.compressed_value(frame, true))? {
            ValueRef::String(string) => Some(string),
            _ => None,
        }
    }

    #[inline(always)]
    fn value_in(&self, plain: &'a KeyRecord) -> ValueRef<'a> {
        match value_of(plain) {
            ValueRef::Hash(hash) => ValueRef::Hash(hash.at(self.now)),
            value => value,
        }
    }

    #[inline(never)]
    fn compressed_value(self, frame: Frame<'a>, is_read_whole: bool) -> ValueRef<'a> {
        self.database.count_read(self.record, is_read_whole);
        if !frame.form().is_string() {
            return self.value_in(self.database.lend_plain(self.record));
        }
        ValueRef::String(StringRef(Repr::Compressed(
            frame,
            self.database.dictionary_of(frame).map(Arc::as_ref),
        )))
    }

    /// The name of its type, for which nothing is decompressed.
    pub fn type_name(&self) -> &'static str {
        let of_type = match self.record.frame().map(Frame::form) {
            None => self.value(),
            Some(form) if form.is_string() => ValueRef::String(StringRef::raw(&[])),
            Some(form) => packed_ref(if form.is_hash() { Kind::Hash } else { Kind::Json }, &[]),
        };
        of_type.type_name()
    }

    /// Likewise its OBJECT ENCODING.
    pub fn encoding(&self) -> &'static str {
        let Some(frame) = self.record.frame() else { return self.value().encoding() };
        match frame.form() {
            Form::String | Form::RawString => StringRef(Repr::Compressed(frame, None)).encoding(),
            Form::PackedHash => "listpack",
            Form::SmallExpiringHash => "listpackex",
            Form::HashTable | Form::ExpiringHash => "hashtable",
            Form::PackedJson | Form::JsonTree => "raw",
        }
    }

    /// Likewise its fields, if it is a hash.
    pub fn hash_len(&self) -> Option<usize> {
        match self.record.frame().map(|frame| (frame.form().is_hash(), frame.summary())) {
            Some((false, _)) => None,
            Some((_, summary)) if summary.next_deadline.is_none_or(|at| at > self.now) => {
                Some(summary.fields)
            }
            _ if let ValueRef::Hash(hash) = self.value() => Some(hash.len()),
            _ => None,
        }
    }

    /// Likewise its length, if it is a string.
    pub fn string_len(&self) -> Option<usize> {
        match self.record.frame() {
            Some(frame) => frame.form().is_string().then(|| frame.plain_bytes()),
            None => self.record.string().map(|string| string.len()),
        }
    }

    /// For readers of very many values: what `read` decompresses is freed at once, and does not count as a use.
    /// The entry that it gets may lack the attributes.
    pub fn read_once<T>(&self, read: impl FnOnce(EntryRef<'_>) -> T) -> T {
        let plain = self.database.plain_copy(self.record);
        read(EntryRef { record: plain.as_ref().unwrap_or(self.record), ..*self })
    }

    /// A shortcut to [`crate::StringRef::bytes`] for a short string that is stored as it is read, by a single
    /// test. `None` for every other encoding: then ask [`EntryRef::value`].
    #[inline(always)]
    pub fn plain(&self) -> Option<&'a [u8]> {
        self.record.plain()
    }

    /// A long string that can be kept without a copy, whatever becomes of the key.
    #[inline]
    pub fn shared_string(&self) -> Option<&'a Arc<Buffer>> {
        let LargeValue::Shared(bytes) = &self.record.as_large()?.value else { return None };
        Some(bytes)
    }

    /// When the key expires, if ever.
    #[inline]
    pub fn expire_at(&self) -> Option<Wall> {
        self.record.expire_at()
    }

    /// Visits the effect that sets the key without its attributes, in this database.
    pub fn with_effect(&self, db: u8, visit: &mut dyn FnMut(Effect<'_>)) {
        self.read_once(|plain| with_effect(db, plain.record, self.expire_at(), visit));
    }

    /// Pushes about `bytes_max` bytes of effects that give a new `key` this value, which must not change between
    /// the parts. `position` is empty before the first part and after the last.
    pub fn read_part(
        &self,
        db: u8,
        key: &[u8],
        position: &mut Vec<u64>,
        bytes_max: usize,
        out: &mut effect::RecordBuilder,
    ) {
        self.read_once(|plain| crate::parts::read_part(db, key, plain.record, position, bytes_max, out));
    }

    /// Whole seconds since the key was last read or written.
    pub fn idle_seconds(&self, now: Wall) -> u64 {
        u64::from(self.record.access().idle_seconds(seconds_of(now)))
    }

    /// Logarithmic frequency of use as OBJECT FREQ answers it, as of the time of the look-up.
    pub fn frequency(&self) -> u8 {
        self.record.access().frequency(seconds_of(self.now))
    }

    /// Memory that the key takes: its allocations, its table slot and its entry in the expiry index.
    pub fn memory_bytes(&self) -> u64 {
        let ticket_bytes = if self.record.expire_at().is_some() { TICKET_BYTES } else { 0 };
        (self.record.bytes() + SLOT_BYTES + ticket_bytes) as u64
    }

    /// The memory that it would take uncompressed, as a copy or a reply does.
    pub fn plain_memory_bytes(&self) -> u64 {
        self.memory_bytes() + self.record.frame().map_or(0, |frame| frame.totals().saved_bytes())
    }
}
