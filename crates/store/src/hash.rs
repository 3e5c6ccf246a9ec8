//! Hashes: fields with their values.
//!
//! A small hash is packed, fields alternating with values, as long as Redis would keep it as a listpack
//! (`hash-max-listpack-entries 512`, `hash-max-listpack-value 64`); it never converts back. A hash with field
//! TTLs has its own form ([`expiring`]), which hides expired fields from readers.

mod expiring;

use crate::expiry::is_expired;
use crate::members::Members;
use crate::packed::{self, Entry};
use crate::remains::Remains;
use effect::Elements;
pub(crate) use expiring::ExpiringHash;
use stdx::{Random, Wall};

/// Most fields of a packed hash.
const PACKED_FIELDS_MAX: usize = 512;
/// Random draws before falling back to the first live field, when some fields have expired.
const RANDOM_TRIES_MAX: usize = 20;
/// While at most 1/N of the fields have expired, those draws almost surely find a live one.
const DUE_SHARE: usize = 4;

/// A hash to read.
#[derive(Clone, Copy, Debug)]
pub struct HashRef<'a>(Repr<'a>);

#[derive(Clone, Copy, Debug)]
enum Repr<'a> {
    Packed(&'a [u8]),
    Large(&'a Members),
    /// With the current time, which decides which fields have expired.
    Expiring(&'a ExpiringHash, Wall),
}

impl<'a> HashRef<'a> {
    pub(crate) fn packed(packed: &'a [u8]) -> HashRef<'a> {
        HashRef(Repr::Packed(packed))
    }

    pub(crate) fn large(members: &'a Members) -> HashRef<'a> {
        HashRef(Repr::Large(members))
    }

    /// All fields are visible until [`HashRef::at`] sets the time.
    pub(crate) fn expiring(hash: &'a ExpiringHash) -> HashRef<'a> {
        HashRef(Repr::Expiring(hash, Wall(0)))
    }

    /// The hash as of `now`, without expired fields.
    #[inline]
    pub(crate) fn at(self, now: Wall) -> HashRef<'a> {
        match self.0 {
            Repr::Expiring(hash, _) => HashRef(Repr::Expiring(hash, now)),
            _ => self,
        }
    }

    /// The table of a large one, with all fields, due or not.
    pub(crate) fn members(&self) -> Option<&'a Members> {
        match self.0 {
            Repr::Packed(_) => None,
            Repr::Large(members) => Some(members),
            Repr::Expiring(hash, _) => Some(hash.fields()),
        }
    }

    /// As `iter`, but a small hash has the same order on every node: one that TTLs have put into a table,
    /// whose order depends on a seed, is sorted.
    pub(crate) fn iter_in_fixed_order(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let mut rest = self.iter().fuse();
        let mut sorted = Vec::new();
        if self.members().is_some() && self.len() <= PACKED_FIELDS_MAX {
            sorted.extend(&mut rest);
            sorted.sort_unstable();
        }
        sorted.into_iter().chain(rest)
    }

    /// When a field is due, if it has a TTL.
    pub fn deadline(&self, field: &[u8]) -> Option<Wall> {
        match self.0 {
            Repr::Packed(_) | Repr::Large(_) => None,
            Repr::Expiring(hash, _) => hash.deadline(field),
        }
    }

    /// Whether any field that is there has a TTL.
    pub fn has_deadlines(&self) -> bool {
        matches!(self.0, Repr::Expiring(hash, now) if hash.deadlines_len() > hash.due_len(now))
    }

    /// How many fields there are.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        match self.0 {
            Repr::Expiring(hash, now) => hash.fields().len() - hash.due_len(now),
            Repr::Packed(packed) => packed::count(packed) / 2,
            Repr::Large(members) => members.len(),
        }
    }

    /// Whether over a quarter of its fields are expired but not yet removed: drawing a live one may be slow.
    pub fn has_many_due(&self) -> bool {
        matches!(self.0, Repr::Expiring(hash, now) if hash.due_len(now) > hash.fields().len() / DUE_SHARE)
    }

    /// The value of a field.
    pub fn get(&self, field: &[u8]) -> Option<&'a [u8]> {
        match self.0 {
            Repr::Packed(packed) => packed::find_pair(packed, field).map(|(_, value)| value.bytes),
            Repr::Large(members) => members.get(field),
            Repr::Expiring(hash, now) => {
                hash.fields().get(field).filter(|_| !is_expired(hash.deadline(field), now))
            }
        }
    }

    /// All fields with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let (packed, large, due) = match self.0 {
            Repr::Packed(packed) => (Some(pairs(packed)), None, None),
            Repr::Large(members) => (None, Some(members.iter()), None),
            Repr::Expiring(hash, now) => {
                (None, Some(hash.fields().iter()), (hash.due_len(now) > 0).then_some((hash, now)))
            }
        };
        let packed = packed.into_iter().flatten().map(|(field, value)| (field.bytes, value.bytes));
        let is_there = move |(field, _): &(&[u8], &[u8])| {
            due.is_none_or(|(hash, now)| !is_expired(hash.deadline(field), now))
        };
        packed.chain(large.into_iter().flatten().filter(is_there))
    }

    /// Visits about `count` fields with their values from `cursor` (0 at the start) on and gives the next
    /// cursor, 0 at the end; a packed hash is visited at once.
    pub fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(&[u8], &[u8])) -> u64 {
        match self.0 {
            Repr::Packed(_) => {
                self.iter().for_each(|(field, value)| visit(field, value));
                0
            }
            Repr::Large(members) => members.scan(cursor, count, visit),
            Repr::Expiring(hash, now) => hash.fields().scan(cursor, count, &mut |field, value| {
                if !is_expired(hash.deadline(field), now) {
                    visit(field, value);
                }
            }),
        }
    }

    /// A random field with its value, each about equally likely.
    pub fn random(&self, random: &mut Random) -> Option<(&'a [u8], &'a [u8])> {
        match self.0 {
            Repr::Packed(_) => self.iter().nth(random.below(self.len().max(1) as u64) as usize),
            Repr::Large(members) => members.random(random),
            Repr::Expiring(hash, now) => {
                let is_there = |pair: &(&[u8], &[u8])| !is_expired(hash.deadline(pair.0), now);
                let mut sampled = (0..RANDOM_TRIES_MAX).map_while(|_| hash.fields().random(random));
                sampled.find(is_there).or_else(|| self.iter().next())
            }
        }
    }

    /// OBJECT ENCODING as Redis answers it: `listpack` or `hashtable`.
    pub fn encoding(&self) -> &'static str {
        match self.0 {
            Repr::Packed(_) => "listpack",
            Repr::Large(_) => "hashtable",
            Repr::Expiring(hash, _) => hash.encoding(),
        }
    }
}

/// Fills an empty packed hash with distinct fields and their values; false, and no change, on overflow.
pub(crate) fn put_whole_packed(packed: &mut Vec<u8>, fields: Elements<'_>) -> bool {
    let count = fields.len() / 2;
    if count > PACKED_FIELDS_MAX || !fields.iter().all(packed::fits) {
        return false;
    }
    if count > 0 {
        packed::push_all(packed, 0, fields.iter().take(count * 2));
    }
    true
}

/// Sets a field of a packed hash; false, and nothing is changed, if it does not fit.
pub(crate) fn put_packed(packed: &mut Vec<u8>, field: &[u8], value: &[u8]) -> bool {
    if !packed::fits(field) || !packed::fits(value) {
        return false;
    }
    if let Some((_, Entry { at, end, .. })) = packed::find_pair(packed, field) {
        packed::replace(packed, at, end, value);
        return true;
    }
    if packed::count(packed) / 2 >= PACKED_FIELDS_MAX {
        return false;
    }
    packed::push(packed, field);
    packed::push(packed, value);
    true
}

/// Overwrites values of the same length in place. Returns false at the first field that is missing or differs
/// in length; the fields before it are already set.
pub(crate) fn overwrite_packed(packed: &mut [u8], fields: Elements<'_>) -> bool {
    fields.pairs().all(|(field, value)| {
        let place =
            packed::find_pair(packed, field).map(|(_, Entry { end, bytes, .. })| end - bytes.len()..end);
        let Some(place) = place.filter(|place| place.len() == value.len()) else { return false };
        packed[place].copy_from_slice(value);
        true
    })
}

/// Removes a field of a packed hash, if it has it.
pub(crate) fn drop_packed(packed: &mut Vec<u8>, field: &[u8]) {
    if let Some((field, value)) = packed::find_pair(packed, field) {
        let (from, to) = (field.at, value.end);
        packed::remove(packed, 0, from, to, 2);
    }
}

/// The large form of a packed hash.
pub(crate) fn unpacked(packed: &[u8], hash_seed: u64) -> Members {
    let mut members = Members::new(hash_seed);
    let nothing: &mut Vec<Remains> = &mut Vec::new();
    pairs(packed).for_each(|(field, value)| members.put(field.bytes, value.bytes, nothing));
    members
}

fn pairs(packed: &[u8]) -> impl Iterator<Item = (Entry<'_>, Entry<'_>)> {
    let mut entries = packed::entries(packed);
    std::iter::from_fn(move || Some((entries.next()?, entries.next()?)))
}
