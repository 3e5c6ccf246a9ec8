//! The value types: how each is read, changed and serialized. A new type is registered here and in [`undo`].
//!
//! A small collection is packed into its key's record in its kind's format (`hash`, `set`) and copied on
//! change, which size limits keep cheap. A larger one is a [`Collection`], whose changes do not scale with
//! size.

mod undo;

use crate::defrag::{Mover, Relocate};
use crate::hash::{self, ExpiringHash};
use crate::json::{self, Document, JsonRef};
use crate::list::{self, List, Splice, place};
use crate::members::Members;
use crate::memory::allocation_bytes;
use crate::remains::Remains;
use crate::sorted_set::{self, SortedSet};
use crate::{Filter, HashRef, ListRef, SetRef, SortedSetRef, Stream, StringRef, set, stream};
use effect::{Effect, Elements, ElementsBuilder, JsonSplice, Kind, StreamChange};
use stdx::Wall;
pub(crate) use undo::CollectionUndo;

/// A value of any type.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum ValueRef<'a> {
    /// A string.
    String(StringRef<'a>),
    /// A filter.
    Filter(&'a Filter),
    /// A hash.
    Hash(HashRef<'a>),
    /// A list.
    List(ListRef<'a>),
    /// A set.
    Set(SetRef<'a>),
    /// A sorted set.
    SortedSet(SortedSetRef<'a>),
    /// A stream.
    Stream(&'a Stream),
    /// A JSON document.
    Json(JsonRef<'a>),
}

impl ValueRef<'_> {
    /// The type's name as TYPE answers it.
    pub fn type_name(&self) -> &'static str {
        match self {
            ValueRef::String(_) => "string",
            ValueRef::Filter(filter) => filter.kind().type_name(),
            ValueRef::Hash(_) => "hash",
            ValueRef::List(_) => "list",
            ValueRef::Set(_) => "set",
            ValueRef::SortedSet(_) => "zset",
            ValueRef::Json(_) => "ReJSON-RL",
            ValueRef::Stream(_) => "stream",
        }
    }

    /// OBJECT ENCODING as Redis answers it.
    pub fn encoding(&self) -> &'static str {
        match self {
            ValueRef::String(string) => string.encoding(),
            ValueRef::Filter(_) | ValueRef::Json(_) => "raw",
            ValueRef::Hash(hash) => hash.encoding(),
            ValueRef::List(list) => list.encoding(),
            ValueRef::Set(set) => set.encoding(),
            ValueRef::SortedSet(set) => set.encoding(),
            ValueRef::Stream(_) => "stream",
        }
    }
}

/// The large form of a collection.
#[derive(Debug)]
pub(crate) enum Collection {
    Hash(Members),
    /// A hash with field TTLs.
    Expiring(Box<ExpiringHash>),
    List(List),
    Set(Members),
    SortedSet(SortedSet),
    Stream(Box<Stream>),
    Json(Box<Document>),
}

/// How the elements of a collection change.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change<'a> {
    /// Fills an empty collection; each member or field appears once.
    Whole(Elements<'a>),
    Put(Elements<'a>),
    Drop(Elements<'a>),
    /// Sets or clears the expiry time of these hash fields.
    Expire(Elements<'a>, Option<Wall>),
    Splice(Splice<'a>),
    Stream(StreamChange<'a>),
    Json(JsonSplice<'a>),
}

impl<'a> Change<'a> {
    /// The change that an effect makes within a collection, and the collection's kind.
    #[inline]
    pub(crate) fn of(effect: &Effect<'a>) -> Option<(Kind, Change<'a>)> {
        Some(match *effect {
            Effect::PutElements { kind, elements, .. } => (kind, Change::Put(elements)),
            Effect::DropElements { kind, elements, .. } => (kind, Change::Drop(elements)),
            Effect::ExpireFields { at, fields, .. } => (Kind::Hash, Change::Expire(fields, at)),
            Effect::SpliceList { revision, index, removed, elements, .. } => {
                (Kind::List, Change::Splice(Splice { revision, index, removed, elements }))
            }
            Effect::ChangeStream { change, .. } => (Kind::Stream, Change::Stream(change)),
            Effect::SpliceJson { splice, .. } => (Kind::Json, Change::Json(splice)),
            _ => return None,
        })
    }

    /// Whether the change creates a missing collection of this kind.
    pub(crate) fn makes(&self, kind: Kind) -> bool {
        match self {
            Change::Whole(_) => true,
            Change::Put(_) => !matches!(kind, Kind::List | Kind::Stream | Kind::ExpiringHash | Kind::Json),
            Change::Drop(_) | Change::Expire(..) | Change::Json(_) => false,
            Change::Splice(splice) => kind == Kind::List && splice.revision == 0,
            Change::Stream(change) => {
                matches!(change, StreamChange::Append { .. } | StreamChange::PutGroup { .. })
            }
        }
    }
}

/// A read-only view of a packed collection.
pub(crate) fn packed_ref(kind: Kind, packed: &[u8]) -> ValueRef<'_> {
    match kind {
        Kind::List => ValueRef::List(ListRef::packed(packed)),
        Kind::Set => ValueRef::Set(SetRef::packed(packed)),
        Kind::SortedSet => ValueRef::SortedSet(SortedSetRef::packed(packed)),
        Kind::Stream => ValueRef::Stream(&stream::EMPTY),
        Kind::Json => ValueRef::Json(JsonRef::packed(packed)),
        Kind::Hash | Kind::ExpiringHash => ValueRef::Hash(HashRef::packed(packed)),
    }
}

/// Puts elements in place; false at the first that would change the collection's size.
pub(crate) fn overwrite_packed(kind: Kind, packed: &mut [u8], elements: Elements<'_>) -> bool {
    match kind {
        Kind::Hash => hash::overwrite_packed(packed, elements),
        Kind::SortedSet => {
            scored(elements).all(|(score, member)| sorted_set::rescore_packed(packed, score, member))
        }
        _ => false,
    }
}

/// Changes a packed collection; false if not all of it fits.
pub(crate) fn change_packed(kind: Kind, packed: &mut Vec<u8>, change: Change<'_>) -> bool {
    match (kind, change) {
        (Kind::List, Change::Whole(elements)) => list::put_whole_packed(packed, elements),
        (Kind::List, Change::Splice(splice)) => {
            list::packed_revision(packed) != splice.revision
                || list::splice_packed(packed, place(splice.index), place(splice.removed), splice.elements)
        }
        (Kind::Json, Change::Whole(elements)) => json::put_whole_packed(packed, elements),
        (Kind::Json, Change::Json(splice)) => json::splice_packed(packed, splice),
        (Kind::Json, _) | (_, Change::Json(_)) => true,
        // There is no packed form.
        (Kind::Stream, _) => false,
        (Kind::Hash, Change::Expire(_, at)) => at.is_none(),
        (_, Change::Expire(..)) => true,
        (Kind::List, _) | (_, Change::Splice(_) | Change::Stream(_)) => true,
        (Kind::Set, Change::Whole(members)) => set::put_whole_packed(packed, members),
        // The command that adds members to a set lists each only once.
        (Kind::Set, Change::Put(members)) if packed.is_empty() => set::put_whole_packed(packed, members),
        (Kind::Set, Change::Put(members)) => members.iter().all(|member| set::put_packed(packed, member)),
        (Kind::Set, Change::Drop(members)) => {
            members.iter().for_each(|member| set::drop_packed(packed, member));
            true
        }
        (Kind::SortedSet, Change::Whole(elements)) => sorted_set::put_whole_packed(packed, scored(elements)),
        (Kind::SortedSet, Change::Put(elements)) => {
            scored(elements).all(|(score, member)| sorted_set::put_packed(packed, score, member))
        }
        (Kind::SortedSet, Change::Drop(members)) => {
            members.iter().for_each(|member| sorted_set::drop_packed(packed, member));
            true
        }
        (_, Change::Whole(fields)) => hash::put_whole_packed(packed, fields),
        (_, Change::Put(fields)) => {
            fields.pairs().all(|(field, value)| hash::put_packed(packed, field, value))
        }
        (_, Change::Drop(fields)) => {
            fields.iter().for_each(|field| hash::drop_packed(packed, field));
            true
        }
    }
}

impl Collection {
    pub(crate) fn from_packed(kind: Kind, packed: &[u8], hash_seed: u64) -> Collection {
        match kind {
            Kind::List => Collection::List(List::from_packed(packed)),
            Kind::Stream => Collection::Stream(Box::new(Stream::new())),
            Kind::Json => Collection::Json(Box::new(Document::from_stored(packed, hash_seed))),
            Kind::Set => Collection::Set(set::unpacked(packed, hash_seed)),
            Kind::SortedSet => Collection::SortedSet(SortedSet::from_packed(packed, hash_seed)),
            Kind::Hash | Kind::ExpiringHash => Collection::Hash(hash::unpacked(packed, hash_seed)),
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Collection::Hash(_) | Collection::Expiring(_) => Kind::Hash,
            Collection::List(_) => Kind::List,
            Collection::Set(_) => Kind::Set,
            Collection::SortedSet(_) => Kind::SortedSet,
            Collection::Stream(_) => Kind::Stream,
            Collection::Json(_) => Kind::Json,
        }
    }

    /// The hash, if its fields have, or had, TTLs.
    pub(crate) fn expiring_hash(&self) -> Option<&ExpiringHash> {
        if let Collection::Expiring(hash) = self { Some(hash) } else { None }
    }

    pub(crate) fn value(&self) -> ValueRef<'_> {
        match self {
            Collection::Expiring(hash) => ValueRef::Hash(HashRef::expiring(hash)),
            Collection::Hash(members) => ValueRef::Hash(HashRef::large(members)),
            Collection::List(list) => ValueRef::List(ListRef::large(list)),
            Collection::Set(members) => ValueRef::Set(SetRef::large(members)),
            Collection::SortedSet(set) => ValueRef::SortedSet(SortedSetRef::large(set)),
            Collection::Stream(stream) => ValueRef::Stream(stream),
            Collection::Json(document) => ValueRef::Json(document.view()),
        }
    }

    /// Heap bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Collection::Hash(members) | Collection::Set(members) => members.memory_bytes(),
            Collection::Expiring(hash) => hash.memory_bytes(),
            Collection::List(list) => list.memory_bytes(),
            Collection::SortedSet(set) => set.memory_bytes(),
            Collection::Stream(stream) => allocation_bytes(size_of::<Stream>()) + stream.memory_bytes(),
            Collection::Json(document) => allocation_bytes(size_of::<Document>()) + document.memory_bytes(),
        }
    }

    pub(crate) fn change(&mut self, change: Change<'_>, remains: &mut Vec<Remains>) {
        if let (Collection::Hash(fields), Change::Expire(_, Some(_))) = (&mut *self, &change) {
            let empty = Members::new(fields.hash_seed());
            let fields = std::mem::replace(fields, empty);
            *self = Collection::Expiring(Box::new(ExpiringHash::new(fields, false)));
        }
        match (self, change) {
            (Collection::Expiring(hash), change) => change_expiring(hash, change, remains),
            (_, Change::Expire(..)) => {}
            (Collection::List(list), Change::Whole(elements)) => list.put_whole(elements),
            (Collection::List(list), Change::Splice(splice)) => list.apply(splice, remains),
            (Collection::Stream(stream), Change::Whole(elements)) => {
                // Partitions never produce an invalid stream; if one arrives, keep what could be read.
                let _ = stream.put_whole(elements);
            }
            (Collection::Stream(stream), Change::Stream(change)) => stream.change(change, remains),
            (Collection::Json(document), Change::Whole(elements)) => document.put_whole(elements),
            (Collection::Json(document), Change::Json(splice)) => document.apply(splice, remains),
            (Collection::Json(_), _) | (_, Change::Json(_)) => {}
            (Collection::List(_) | Collection::Stream(_), _) => {}
            (_, Change::Splice(_) | Change::Stream(_)) => {}
            (Collection::Hash(members), Change::Whole(fields) | Change::Put(fields)) => {
                fields.pairs().for_each(|(field, value)| members.put(field, value, remains));
            }
            (Collection::Set(members), Change::Whole(elements) | Change::Put(elements)) => {
                elements.iter().for_each(|member| members.put(member, b"", remains));
            }
            (Collection::Hash(members) | Collection::Set(members), Change::Drop(elements)) => {
                elements.iter().for_each(|element| members.drop(element, remains));
            }
            (Collection::SortedSet(set), Change::Whole(elements)) => set.put_whole(scored(elements)),
            (Collection::SortedSet(set), Change::Put(elements)) => {
                scored(elements).for_each(|(score, member)| set.put(score, member));
            }
            (Collection::SortedSet(set), Change::Drop(members)) => {
                members.iter().for_each(|member| set.drop(member, remains));
            }
        }
    }
}

fn change_expiring(hash: &mut ExpiringHash, change: Change<'_>, remains: &mut Vec<Remains>) {
    match change {
        Change::Whole(fields) | Change::Put(fields) => {
            fields.pairs().for_each(|(field, value)| hash.put(field, value, remains));
        }
        Change::Drop(fields) => fields.iter().for_each(|field| hash.drop(field, remains)),
        Change::Expire(fields, at) => fields.iter().for_each(|field| hash.expire(field, at, remains)),
        Change::Splice(_) | Change::Stream(_) | Change::Json(_) => {}
    }
}

/// The score and member pairs of an effect; skips malformed scores.
fn scored(elements: Elements<'_>) -> impl Iterator<Item = (f64, &[u8])> {
    elements.pairs().filter_map(|(score, member)| Some((f64::from_le_bytes(score.try_into().ok()?), member)))
}

impl ValueRef<'_> {
    /// How many elements it has; `None` if it is no collection.
    pub fn elements_len(&self) -> Option<usize> {
        match self {
            ValueRef::String(_) | ValueRef::Filter(_) | ValueRef::Json(_) => None,
            ValueRef::Hash(hash) => Some(hash.len()),
            ValueRef::Set(set) => Some(set.len()),
            ValueRef::Stream(stream) => usize::try_from(stream.len()).ok(),
            ValueRef::List(list) => Some(list.len()),
            ValueRef::SortedSet(set) => Some(set.len()),
        }
    }

    /// Its kind and content, as in [`Effect::SetCollection`]; `None` if it is not a collection.
    pub fn elements(&self) -> Option<(Kind, ElementsBuilder)> {
        let mut elements = ElementsBuilder::new();
        let kind = match self {
            ValueRef::String(_) | ValueRef::Filter(_) => return None,
            ValueRef::Json(document) => {
                document.push_whole(&mut elements);
                Kind::Json
            }
            ValueRef::Hash(hash) if hash.has_deadlines() => {
                for (field, value) in hash.iter_in_fixed_order() {
                    elements.push(&hash.deadline(field).unwrap_or_default().0.to_le_bytes());
                    elements.push(field);
                    elements.push(value);
                }
                Kind::ExpiringHash
            }
            ValueRef::Hash(hash) => {
                for (field, value) in hash.iter_in_fixed_order() {
                    elements.push(field);
                    elements.push(value);
                }
                Kind::Hash
            }
            ValueRef::List(list) => {
                elements.push(&list.revision().to_le_bytes());
                list.iter().for_each(|element| elements.push(element));
                Kind::List
            }
            ValueRef::Stream(stream) => {
                stream.push_whole(&mut elements);
                Kind::Stream
            }
            ValueRef::Set(set) => {
                set.for_each(&mut |member| elements.push(member));
                Kind::Set
            }
            ValueRef::SortedSet(set) => {
                for (score, member) in set.iter() {
                    elements.push(&score.to_le_bytes());
                    elements.push(member);
                }
                Kind::SortedSet
            }
        };
        Some((kind, elements))
    }
}

impl Relocate for Collection {
    fn relocate(&mut self, mover: &mut Mover) {
        match self {
            Collection::Hash(members) | Collection::Set(members) => members.relocate(mover),
            Collection::Expiring(hash) => hash.relocate(mover),
            Collection::List(list) => list.relocate(mover),
            Collection::SortedSet(set) => set.relocate(mover),
            Collection::Stream(stream) => stream.relocate(mover),
            Collection::Json(document) => document.relocate(mover),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Random;

    /// Elements of a collection with distinct members, some integers and a few too long to be packed.
    fn words(kind: Kind, random: &mut Random) -> Vec<Vec<u8>> {
        let integers = [0.0, 0.5, 1.0][random.below(3) as usize];
        let count = [3, 126 + random.below(5), 510 + random.below(5)][random.below(3) as usize];
        let scale = [1, 1 << 10, 1 << 40][random.below(3) as usize];
        let longest = [60, 65][usize::from(random.below(4) == 0)];
        let member = |number: u64, random: &mut Random| match random.chance(integers) {
            true => ((number as i64 - 100) * scale).to_string().into_bytes(),
            false => format!("{number:0>width$}m", width = random.below(longest) as usize).into_bytes(),
        };
        let pair = |number| {
            let (member, other) = (member(number, random), random.below(9).to_string().into_bytes());
            match kind {
                Kind::Set => vec![member],
                Kind::SortedSet => vec![(random.below(9) as f64 - 4.0).to_le_bytes().to_vec(), member],
                _ => vec![member, other],
            }
        };
        (0..count).flat_map(pair).collect()
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn what_is_packed_as_a_whole_is_as_if_it_came_one_by_one() {
        let mut random = Random::seeded(3);
        for kind in [Kind::Set, Kind::Hash, Kind::SortedSet] {
            for _ in 0..200 {
                let words = words(kind, &mut random);
                let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
                let (mut whole, mut grown) = (Vec::new(), Vec::new());
                let fits = change_packed(kind, &mut whole, Change::Whole(Elements::words(&words)));
                let mut elements = words.chunks(if kind == Kind::Set { 1 } else { 2 });
                let fits_grown = elements
                    .all(|element| change_packed(kind, &mut grown, Change::Put(Elements::words(element))));
                assert_eq!(fits, fits_grown, "{kind:?} of {} words", words.len());
                assert_eq!(whole, if fits { grown } else { Vec::new() });
            }
        }
    }
}
