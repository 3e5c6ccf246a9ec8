//! A hash some of whose fields have TTLs.
//!
//! Its fields are kept as in any large hash. The expiry times are in a separate sorted set of fields by time,
//! which gives both a field's expiry time and the fields that are due. So hashes without field TTLs pay
//! nothing, and fields without a TTL hardly anything.

use crate::defrag::{Mover, Relocate};
use crate::members::{FormerMember, Members};
use crate::memory::allocation_bytes;
use crate::remains::Remains;
use crate::sorted_set::SortedSet;
use crate::{SortedSetRef, packed};
use effect::Elements;
use std::ops::Bound;
use stdx::Wall;

/// Fields, values and expiry times.
#[derive(Debug)]
pub(crate) struct ExpiringHash {
    fields: Members,
    /// Fields by milliseconds since the Unix epoch, which a double has exactly for some 285,000 years.
    deadlines: SortedSet,
    /// Whether Redis would have it packed still.
    is_small: bool,
}

impl ExpiringHash {
    /// A hash of these fields, none of which has a TTL yet.
    pub(crate) fn new(fields: Members, is_small: bool) -> ExpiringHash {
        let deadlines = SortedSet::from_packed(&[], fields.hash_seed());
        ExpiringHash { fields, deadlines, is_small }
    }

    /// The hash that [`effect::Kind::ExpiringHash`] describes.
    pub(crate) fn of_elements(elements: Elements<'_>, hash_seed: u64) -> ExpiringHash {
        let mut hash = ExpiringHash::new(Members::new(hash_seed), true);
        let nothing: &mut Vec<Remains> = &mut Vec::new();
        for [deadline, field, value] in elements.triples() {
            hash.put(field, value, nothing);
            if let Some(at) = deadline.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
                && at > 0
            {
                hash.deadlines.put(at as f64, field);
            }
        }
        hash
    }

    /// Sets a field, which has no TTL then.
    pub(crate) fn put(&mut self, field: &[u8], value: &[u8], remains: &mut Vec<Remains>) {
        self.deadlines.drop(field, remains);
        self.fields.put(field, value, remains);
        let fits = packed::fits(field) && packed::fits(value);
        self.is_small &= fits && self.fields.len() <= super::PACKED_FIELDS_MAX;
    }

    pub(crate) fn drop(&mut self, field: &[u8], remains: &mut Vec<Remains>) {
        self.deadlines.drop(field, remains);
        self.fields.drop(field, remains);
    }

    /// Sets or clears a field's expiry time; a missing field stays missing.
    pub(crate) fn expire(&mut self, field: &[u8], at: Option<Wall>, remains: &mut Vec<Remains>) {
        match at {
            Some(at) if self.fields.get(field).is_some() => self.deadlines.put(at.0 as f64, field),
            Some(_) => {}
            None => self.deadlines.drop(field, remains),
        }
    }

    /// A field as it is, with its expiry time, before it is put or dropped: see [`Members::former`].
    pub(crate) fn former(&mut self, field: &[u8]) -> (FormerMember, Option<Wall>) {
        (self.fields.former(field), self.deadline(field))
    }

    /// Restores fields and the `is_small` flag.
    pub(crate) fn restore(
        &mut self,
        fields: impl Iterator<Item = (FormerMember, Option<Wall>)>,
        is_small: bool,
        remains: &mut Vec<Remains>,
    ) {
        for (field, deadline) in fields {
            match deadline {
                Some(at) => self.deadlines.put(at.0 as f64, field.name()),
                None => self.deadlines.drop(field.name(), remains),
            }
            self.fields.restore(field, remains);
        }
        self.is_small = is_small;
    }

    /// Whether Redis would have it packed still.
    pub(crate) fn is_small(&self) -> bool {
        self.is_small
    }

    /// The fields without their expiry times.
    pub(crate) fn into_fields(self) -> Members {
        self.fields
    }

    /// All fields, due or not.
    pub(crate) fn fields(&self) -> &Members {
        &self.fields
    }

    pub(crate) fn deadline(&self, field: &[u8]) -> Option<Wall> {
        self.by_time().score(field).map(wall)
    }

    /// The earliest expiry time.
    pub(crate) fn next_deadline(&self) -> Option<Wall> {
        self.by_time().iter().next().map(|(at, _)| wall(at))
    }

    /// Expired fields, the earliest first.
    pub(crate) fn due(&self, now: Wall) -> impl Iterator<Item = &[u8]> {
        self.by_time().range(0..self.due_len(now)).map(|(_, field)| field)
    }

    /// The number of expired fields.
    pub(crate) fn due_len(&self, now: Wall) -> usize {
        self.by_time().first_by_score(Bound::Excluded(now.0 as f64))
    }

    /// Fields with a TTL, due or not.
    pub(crate) fn deadlines_len(&self) -> usize {
        self.by_time().len()
    }

    /// Heap bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        allocation_bytes(size_of::<ExpiringHash>())
            + self.fields.memory_bytes()
            + self.deadlines.memory_bytes()
    }

    /// OBJECT ENCODING as Redis 7.4 answers it.
    pub(crate) fn encoding(&self) -> &'static str {
        if self.is_small { "listpackex" } else { "hashtable" }
    }

    fn by_time(&self) -> SortedSetRef<'_> {
        SortedSetRef::large(&self.deadlines)
    }
}

fn wall(at: f64) -> Wall {
    Wall(at as u64)
}

impl Relocate for ExpiringHash {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.each(2, |mover, part| match part {
            0 => self.fields.relocate(mover),
            _ => self.deadlines.relocate(mover),
        });
    }
}
