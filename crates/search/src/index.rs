//! The index of one node: its documents, and for each field what leads to them.

use crate::document::{Extracted, Values};
use crate::info::Counts;
use crate::schema::{Field, FieldKind, INDEX_EMPTY, NO_STEM, Schema};
use crate::terms::{Charges, Terms};
use crate::vector::Vectors;
use roaring::RoaringBitmap;
use slab::Slab;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::{PartitionId, Wall};

/// Between two values of a text field, so that no phrase spans them.
const GAP: u32 = u32::MAX;
/// About the memory of a document, of each of its terms, and of each of its numbers.
const DOCUMENT_BYTES: usize = 170;
const POSTING_BYTES: usize = 7;
const NUMBER_BYTES: usize = 36;
/// About the nanoseconds to index or remove a document, and each of its terms.
const DOCUMENT_COST: usize = 3_000;
const TERM_COST: usize = 500;

/// A key as it was indexed.
pub(crate) struct Entry {
    pub(crate) key: Arc<[u8]>,
    pub(crate) digest: u64,
    due_at: Option<Wall>,
    /// Its words, in all text fields.
    pub(crate) words: u32,
    bytes: u32,
    /// By field; none if it could not be indexed.
    pub(crate) fields: Box<[Stored]>,
}

pub(crate) enum Stored {
    Missing,
    /// In their order.
    Terms(Box<[u32]>),
    Numbers(Box<[f64]>),
    Vector,
}

impl Stored {
    pub(crate) fn terms(&self) -> &[u32] {
        if let Stored::Terms(terms) = self { terms } else { &[] }
    }

    pub(crate) fn numbers(&self) -> &[f64] {
        if let Stored::Numbers(numbers) = self { numbers } else { &[] }
    }
}

/// What leads from the values of a field to documents. A field uses the part for its kind.
pub(crate) struct Lookup {
    pub(crate) terms: Terms,
    /// By [`ordered`].
    pub(crate) numbers: BTreeSet<(i64, u32)>,
    pub(crate) vectors: Option<Vectors>,
}

/// The keys of one partition.
#[derive(Default)]
struct Part {
    ids: BTreeMap<Arc<[u8]>, u32>,
    counts: Counts,
}

/// The documents of all partitions that a node has a copy of.
pub struct Index {
    pub(crate) schema: Arc<Schema>,
    entries: Slab<Box<Entry>>,
    /// By id. Apart from the entries, since every match is checked against it.
    pub(crate) partitions: Vec<PartitionId>,
    /// The documents that could be indexed.
    pub(crate) all: RoaringBitmap,
    pub(crate) lookups: Vec<Lookup>,
    parts: BTreeMap<PartitionId, Part>,
    due: BTreeSet<(Wall, u32)>,
    /// The partitions whose counts have changed. A change in one may move the memory of a term to another.
    recounted: BTreeSet<PartitionId>,
    /// Why a key could not be indexed.
    pub(crate) last_failure: Option<(Arc<[u8]>, String)>,
}

impl Index {
    /// An empty one.
    pub fn new(schema: Arc<Schema>) -> Index {
        let lookup = |field: &Field| Lookup {
            terms: Terms::new((field.weight().is_some() && !field.has(NO_STEM)).then_some(schema.language)),
            numbers: BTreeSet::new(),
            vectors: if let FieldKind::Vector(kind) = field.kind { Some(Vectors::new(kind)) } else { None },
        };
        Index {
            lookups: schema.fields.iter().map(lookup).collect(),
            schema,
            entries: Slab::new(),
            partitions: Vec::new(),
            all: RoaringBitmap::new(),
            parts: BTreeMap::new(),
            due: BTreeSet::new(),
            recounted: BTreeSet::new(),
            last_failure: None,
        }
    }

    /// Indexes a key as it is now, or removes it. Returns about the nanoseconds that this took.
    pub fn update(&mut self, partition: PartitionId, key: &[u8], document: Option<Extracted>) -> usize {
        let known = self.id(partition, key);
        let mut cost = DOCUMENT_COST;
        if let Some(id) = known {
            self.set_due(id, document.as_ref().and_then(|it| it.due_at));
            if document.as_ref().is_some_and(|it| it.digest == self.entry(id).digest) {
                return cost;
            }
            cost += self.unindex(id);
        }
        match (known, document) {
            (_, Some(document)) => {
                let id = known.unwrap_or_else(|| self.add_entry(partition, key));
                self.set_due(id, document.due_at);
                cost += self.index(id, document);
            }
            (Some(id), None) => self.remove_entry(id),
            (None, None) => {}
        }
        cost
    }

    /// Whether it has the key with just this content.
    pub fn has(&self, partition: PartitionId, key: &[u8], document: &Extracted) -> bool {
        self.id(partition, key).is_some_and(|id| self.entry(id).digest == document.digest)
    }

    /// The partitions whose [`Index::counts`] have changed since the last call.
    pub fn take_recounted(&mut self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut self.recounted)
    }

    /// The keys of a partition after this one, in order.
    pub fn keys_after(&self, partition: PartitionId, key: Option<&[u8]>) -> impl Iterator<Item = &[u8]> {
        use std::ops::Bound::{Excluded, Unbounded};
        let keys = self
            .parts
            .get(&partition)
            .map(|part| part.ids.range::<[u8], _>((key.map_or(Unbounded, Excluded), Unbounded)));
        keys.into_iter().flatten().map(|(key, _)| &**key)
    }

    /// A key that has expired by `now`, or has lost a field that way.
    pub fn first_due(&self, now: Wall) -> Option<(PartitionId, Arc<[u8]>)> {
        let (_, id) = self.due.first().filter(|(at, _)| *at <= now)?;
        Some((self.partitions[*id as usize], Arc::clone(&self.entry(*id).key)))
    }

    /// Those of one partition.
    pub fn counts(&self, partition: PartitionId) -> Counts {
        self.parts.get(&partition).map(|part| part.counts).unwrap_or_default()
    }

    /// Whether [`Index::link_one`] has work.
    pub fn has_unlinked(&self) -> bool {
        self.lookups.iter().flat_map(|it| &it.vectors).any(Vectors::has_unlinked)
    }

    /// Links a vector into its graph, which takes a few tenths of a millisecond.
    pub fn link_one(&mut self) {
        self.all_vectors().filter(|it| it.has_unlinked()).take(1).for_each(Vectors::link_one);
    }

    #[inline]
    pub(crate) fn entry(&self, id: u32) -> &Entry {
        &self.entries[id as usize]
    }

    pub(crate) fn vectors(&self, field: usize) -> &Vectors {
        self.lookups[field].vectors.as_ref().expect("the parser has checked the kind of the field")
    }

    fn all_vectors(&mut self) -> impl Iterator<Item = &mut Vectors> {
        self.lookups.iter_mut().flat_map(|it| &mut it.vectors)
    }

    fn id(&self, partition: PartitionId, key: &[u8]) -> Option<u32> {
        self.parts.get(&partition)?.ids.get(key).copied()
    }

    fn charge(&mut self, charges: Charges) {
        for (id, bytes) in charges {
            self.part_of(id).counts.bytes += bytes;
        }
    }

    fn part_of(&mut self, id: u32) -> &mut Part {
        self.recounted.insert(self.partitions[id as usize]);
        self.parts.entry(self.partitions[id as usize]).or_default()
    }

    fn add_entry(&mut self, partition: PartitionId, key: &[u8]) -> u32 {
        let key = Arc::<[u8]>::from(key);
        let entry = Entry {
            key: Arc::clone(&key),
            digest: 0,
            due_at: None,
            words: 0,
            bytes: 0,
            fields: Box::default(),
        };
        let id = self.entries.insert(Box::new(entry));
        self.partitions.resize(self.partitions.len().max(id + 1), partition);
        self.partitions[id] = partition;
        self.part_of(id as u32).ids.insert(key, id as u32);
        id as u32
    }

    fn remove_entry(&mut self, id: u32) {
        self.all_vectors().for_each(|vectors| vectors.remove(id));
        let entry = self.entries.remove(id as usize);
        self.part_of(id).ids.remove(&entry.key);
        if self.entries.is_empty() {
            *self = Index { recounted: self.take_recounted(), ..Index::new(Arc::clone(&self.schema)) };
        }
    }

    fn set_due(&mut self, id: u32, due_at: Option<Wall>) {
        if let Some(former) = std::mem::replace(&mut self.entries[id as usize].due_at, due_at) {
            self.due.remove(&(former, id));
        }
        self.due.extend(due_at.map(|at| (at, id)));
    }

    fn index(&mut self, id: u32, document: Extracted) -> usize {
        let key = Arc::clone(&self.entry(id).key);
        let mut bytes = DOCUMENT_BYTES + key.len();
        let fields: Box<[Stored]> = match document.fields {
            Ok(all) => {
                self.all.insert(id);
                all.into_iter()
                    .enumerate()
                    .map(|(field, values)| self.index_field(id, field, values, &mut bytes))
                    .collect()
            }
            Err(why) => {
                self.all_vectors().for_each(|vectors| vectors.remove(id));
                self.last_failure = Some((key, why));
                Box::default()
            }
        };
        let texts = fields.iter().zip(&self.schema.fields).filter(|(_, field)| field.weight().is_some());
        let entry = &mut self.entries[id as usize];
        entry.words =
            texts.flat_map(|(stored, _)| stored.terms()).filter(|term| **term != GAP).count() as u32;
        (entry.digest, entry.fields) = (document.digest, fields);
        entry.bytes = (bytes + entry.terms_len() * POSTING_BYTES + size_of_val(&*entry.fields)) as u32;
        let (counts, cost) = (entry.counts(), entry.terms_len() * TERM_COST);
        self.part_of(id).counts.add(counts, 1);
        cost
    }

    fn index_field(&mut self, id: u32, field: usize, values: Values, bytes: &mut usize) -> Stored {
        let (Lookup { terms, numbers, vectors }, field) =
            (&mut self.lookups[field], &self.schema.fields[field]);
        match vectors {
            Some(vectors) if values.vector.is_empty() => vectors.remove(id),
            Some(vectors) => {
                *bytes += vectors.set(id, values.vector);
                return Stored::Vector;
            }
            None => {}
        }
        if !values.numbers.is_empty() {
            *bytes += values.numbers.len() * NUMBER_BYTES;
            numbers.extend(values.numbers.iter().map(|number| (ordered(*number), id)));
            return Stored::Numbers(values.numbers[..].into());
        }
        let (mut ids, mut charges) = (Vec::new(), Charges::new());
        for text in &values.texts {
            if let FieldKind::Tag { separator } = field.kind {
                let tags = text
                    .split(|it| Some(it) == separator)
                    .map(str::trim)
                    .filter(|tag| !tag.is_empty() || field.has(INDEX_EMPTY));
                ids.extend(tags.map(|tag| terms.insert(&field.tag(tag), id, &mut charges)));
            } else {
                ids.extend(ids.last().map(|_| GAP));
                let empty = (text.is_empty() && field.has(INDEX_EMPTY)).then(String::new);
                ids.extend(
                    self.schema.words(text).chain(empty).map(|word| terms.insert(&word, id, &mut charges)),
                );
            }
        }
        self.charge(charges);
        if values.texts.is_empty() { Stored::Missing } else { Stored::Terms(ids[..].into()) }
    }

    /// Leaves its vectors, which may be unchanged.
    fn unindex(&mut self, id: u32) -> usize {
        let entry = &self.entries[id as usize];
        let (counts, mut cost) = (entry.counts(), entry.terms_len() * TERM_COST);
        let mut charges = Charges::new();
        for (stored, lookup) in entry.fields.iter().zip(&mut self.lookups) {
            stored.terms().iter().for_each(|term| lookup.terms.remove(*term, id, &mut charges));
            stored.numbers().iter().for_each(|number| _ = lookup.numbers.remove(&(ordered(*number), id)));
            cost += lookup.vectors.as_ref().map_or(0, |vectors| vectors.removal_cost(id));
        }
        self.last_failure.take_if(|(key, _)| *key == entry.key);
        self.all.remove(id);
        self.charge(charges);
        self.part_of(id).counts.add(counts, -1);
        cost
    }
}

impl Entry {
    fn terms_len(&self) -> usize {
        self.fields.iter().map(|stored| stored.terms().len()).sum()
    }

    fn counts(&self) -> Counts {
        let has_failed = self.fields.is_empty();
        Counts {
            documents: (!has_failed).into(),
            failures: has_failed.into(),
            words: self.words.into(),
            bytes: self.bytes.into(),
        }
    }
}

/// An integer with the order of the number.
pub(crate) fn ordered(number: f64) -> i64 {
    let bits = (number + 0.0).to_bits().cast_signed();
    if bits < 0 { bits ^ i64::MAX } else { bits }
}
