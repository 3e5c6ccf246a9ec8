//! The content of a partition as effects, in order of positions: for learners, and for comparing partitions.
//!
//! A snapshot is taken in chunks, between which the partition keeps changing. The learner gets chunks and log
//! records in the order in which they happened here, and applies both alike. The records keep keys behind the
//! cursor correct; a key ahead of it may be wrong or partial on the learner (a splice of a value not sent
//! yet) until its chunk sets all of it, and a key removed before its chunk is in neither. A large value takes
//! several chunks (see `parts`). Access data comes from `uses`.

use super::Partition;
use super::hash_range::{place, place_of};
use super::loading::Sent;
use crate::ValueRef;
use crate::key_record::{KeyRecord, value_of, with_effect};
use crate::parts::copy_part;
use crate::segment::mark_of;
use crate::table::POSITIONS;
use effect::{Effect, Elements, Kind, RecordBuilder};
use std::ops::{ControlFlow, Range};
use stdx::hash::{hash64, mix64};
use stdx::{Cursor, Part, Wall};

/// Seed of content digests: the same everywhere, unlike that of look-ups.
const DIGEST_SEED: u64 = 0x6879_7065_7263_6163;
/// Changes the seed for filters, so that a filter and a string with the same bytes differ.
const FILTER: u64 = 0x0e10_1c11_1711_4c52;
/// Makes other seeds for collections.
const COLLECTION: u64 = 0x5e17_0f3a_9c44_d2b6;

/// The effects that the receiver of a snapshot knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Receiver {
    /// All.
    Current,
    /// Those of release 0.1.0, which gets filters and JSON documents whole.
    V0_1,
}

impl Partition {
    /// Visits the effects that set a key and its attributes, with pending invalidations settled.
    pub(crate) fn with_effects(&self, db: u8, record: &KeyRecord, visit: &mut dyn FnMut(Effect<'_>)) {
        let plain = self.plain_copy(db, record);
        with_effect(db, plain.as_ref().unwrap_or(record), self.settled_expiry(db, record), visit);
        self.with_attributes(db, record, visit);
    }

    fn settled_expiry(&self, db: u8, record: &KeyRecord) -> Option<Wall> {
        let database = self.database(db).filter(|_| self.has_invalidations());
        database.map_or(record.expire_at(), |database| database.lifetime(record).0)
    }

    fn with_attributes(&self, db: u8, record: &KeyRecord, visit: &mut dyn FnMut(Effect<'_>)) {
        if let Some(attributes) = self.database(db).and_then(|database| database.attributes(record)) {
            visit(Effect::SetAttributes { db, key: record.key(), attributes: attributes.borrowed() });
        }
    }

    /// Every key as the effects that set it, in no particular order.
    pub fn for_each(&self, visit: &mut dyn FnMut(Effect<'_>)) {
        for db in self.used_databases() {
            let records = self.database(db).into_iter().flat_map(|database| database.table().iter());
            records.for_each(|record| self.with_effects(db, record, visit));
        }
    }

    /// Pushes the keys from `cursor` (at first [`Cursor::at`]) up to place `to`, expired ones too, until they
    /// take `bytes_max`; returns where to resume, if anywhere. A piece may have keys beyond `to`, and exceeds
    /// `bytes_max` by at most one home slot's keys (usually one) or one element.
    pub fn copy_piece(
        &self,
        cursor: Cursor,
        to: u64,
        bytes_max: usize,
        out: &mut RecordBuilder,
    ) -> Option<Cursor> {
        self.copy_piece_for(Receiver::Current, cursor, to, bytes_max, out)
    }

    /// Like [`Partition::copy_piece`], for any receiver.
    pub fn copy_piece_for(
        &self,
        receiver: Receiver,
        cursor: Cursor,
        to: u64,
        bytes_max: usize,
        out: &mut RecordBuilder,
    ) -> Option<Cursor> {
        let end = out.bytes().len() + bytes_max.max(1);
        let mut cursor = cursor;
        while cursor.part.is_some() || cursor.place < to {
            if out.bytes().len() >= end {
                return Some(cursor);
            }
            cursor = match cursor.part {
                Some(part) => Cursor {
                    part: self.copy_large(receiver, part, cursor.place.min(to), bytes_max, out),
                    ..cursor
                },
                None => self.copy_homes(cursor.place..to, bytes_max, end, out)?,
            };
        }
        None
    }

    /// Pushes the keys of home slots in `places` until `out` has `end` bytes, or up to a home with values
    /// that must be sent in parts; the returned cursor then names the first. `None` if nothing is left.
    fn copy_homes(
        &self,
        places: Range<u64>,
        bytes_max: usize,
        end: usize,
        out: &mut RecordBuilder,
    ) -> Option<Cursor> {
        let (db, database, from) = self.database_from(places.start)?;
        let mut large = None;
        let next =
            database.table().walk(from % POSITIONS..places.end.saturating_sub(place(db, 0)), |record| {
                if record.logical_bytes() <= bytes_max {
                    self.with_effects(db, record, &mut |effect| out.push(&effect));
                } else {
                    let hash = self.hash(record.key());
                    if (from..places.end).contains(&place_of(db, hash))
                        && large.is_none_or(|first| hash < first)
                    {
                        large = Some(hash);
                    }
                }
                match large.is_some() || out.bytes().len() >= end {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            });
        let part = large.map(|hash| Part { db, hash, from: (0, 0), sent: None });
        Some(Cursor { place: place(db, next), part })
    }

    /// Pushes a part of a large value. Returns the next part of it, or of the next key before `to`, if any.
    /// Keys that are not (or no longer) large are sent again along with the large ones still waiting.
    fn copy_large(
        &self,
        receiver: Receiver,
        part: Part,
        to: u64,
        bytes_max: usize,
        out: &mut RecordBuilder,
    ) -> Option<Part> {
        let Part { db, hash, from, sent: id } = part;
        let sent = id.and_then(|id| self.outgoing.take(id));
        if id.is_some() && sent.is_none() {
            out.push(&Effect::Load { db, effects: b"" });
        }
        let table = self.database(db)?.table();
        let record = table.with_tag_of(mark_of(hash)).find(|record| self.hash(record.key()) == hash);
        if let Some(record) = record {
            let expire_at = self.settled_expiry(db, record);
            let plain = self.plain_copy(db, record);
            let value = plain.as_ref().unwrap_or(record);
            let is_loaded = receiver == Receiver::Current
                && record.logical_bytes() > bytes_max
                && matches!(value_of(value), ValueRef::Filter(_) | ValueRef::Json(_));
            let next = match sent.or_else(|| is_loaded.then(|| Sent::begin(db, record, bytes_max))) {
                Some(sent) => self.send_part(sent, value, expire_at, out).map(|id| Part {
                    from: (0, 0),
                    sent: Some(id),
                    ..part
                }),
                None => copy_part(db, value, expire_at, from, bytes_max, out).map(|from| Part {
                    from,
                    sent: None,
                    ..part
                }),
            };
            // After every part, because a list may start again.
            self.with_attributes(db, record, &mut |effect| out.push(&effect));
            if next.is_some() {
                return next;
            }
        }
        let mut at = place_of(db, hash);
        while at < to && at < place(db, POSITIONS) {
            let (records, next) = table.home_at(at % POSITIONS);
            let behind = records
                .map(|record| self.hash(record.key()))
                .filter(|other| *other > hash && place_of(db, *other) < to);
            if let Some(hash) = behind.min() {
                return Some(Part { db, hash, from: (0, 0), sent: None });
            }
            at = place(db, next);
        }
        None
    }

    /// A digest of a key's value and expiry time that is the same on every node: 0 for a missing key, and
    /// `None` if it takes more than `bytes_max`.
    pub fn digest_of(&self, db: u8, key: &[u8], now: Wall, bytes_max: usize) -> Option<u64> {
        let hash = self.hash(key);
        let record = self.database(db).and_then(|database| database.table().find(hash.into(), key));
        let Some(record) = record.filter(|_| self.peek(db, key, hash, now).is_some()) else { return Some(0) };
        if record.logical_bytes() > bytes_max {
            return None;
        }
        let mut digest = 0;
        self.with_effects(db, record, &mut |effect| digest ^= entry_digest(DIGEST_SEED, &effect));
        Some(digest.max(1))
    }

    /// A digest of the whole content (keys, values, expiry times), independent of order, hash seed and
    /// layout: equal partitions have equal digests. Takes time in proportion to the content.
    pub fn digest(&self) -> u64 {
        let mut sum = 0u64;
        self.for_each(&mut |effect| sum = sum.wrapping_add(entry_digest(DIGEST_SEED, &effect)));
        sum
    }
}

/// Digest of a key with everything that the effect which sets it says: database, kind, value, expiry time.
pub(crate) fn entry_digest(seed: u64, effect: &Effect<'_>) -> u64 {
    let (seed, db, key, value, expire_at) = match *effect {
        Effect::SetString { db, key, value, expire_at } => (seed, db, key, value, expire_at),
        Effect::SetFilter { db, key, filter, expire_at } => (seed ^ FILTER, db, key, filter, expire_at),
        Effect::SetCollection { db, key, kind, elements, expire_at } => {
            let digest = elements_digest(mix64(seed ^ COLLECTION ^ kind as u64), kind, elements);
            return keyed_digest(seed, db, key, expire_at, digest);
        }
        Effect::SetAttributes { db, key, attributes } => {
            let rest = hash64(mix64(seed ^ attributes.stale_ms), attributes.content_type)
                ^ u64::from(attributes.has_default_ttl);
            return keyed_digest(seed, db, key, None, elements_digest(rest, Kind::List, attributes.tags));
        }
        _ => return 0,
    };
    let key_digest = hash64(seed ^ u64::from(db), key);
    mix64(hash64(key_digest, value) ^ deadline_digest(expire_at))
}

fn keyed_digest(seed: u64, db: u8, key: &[u8], expire_at: Option<Wall>, content: u64) -> u64 {
    let key_digest = hash64(seed ^ u64::from(db), key);
    mix64(mix64(key_digest ^ content) ^ deadline_digest(expire_at))
}

fn deadline_digest(expire_at: Option<Wall>) -> u64 {
    expire_at.map_or(0, |at| mix64(at.0.wrapping_add(1)))
}

/// Digest of what a collection holds: the order of hashes and sets is their layout's and does not count.
fn elements_digest(seed: u64, kind: Kind, elements: Elements<'_>) -> u64 {
    match kind {
        Kind::Set => elements.iter().fold(0, |sum, member| sum.wrapping_add(mix64(hash64(seed, member)))),
        Kind::ExpiringHash => elements.triples().fold(0, |sum, [deadline, field, value]| {
            let seed = hash64(seed, deadline);
            sum.wrapping_add(mix64(hash64(hash64(seed, field), value)))
        }),
        Kind::Hash | Kind::SortedSet => elements
            .pairs()
            .fold(0, |sum, (first, second)| sum.wrapping_add(mix64(hash64(hash64(seed, first), second)))),
        Kind::Stream => {
            let mut digest = seed;
            // Of an invalid stream, what could be read counts.
            let _ =
                crate::Stream::visit_sorted(elements, &mut |element| digest = mix64(hash64(digest, element)));
            digest
        }
        _ => elements.iter().fold(seed, |digest, element| mix64(hash64(digest, element))),
    }
}
