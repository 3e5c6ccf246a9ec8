//! The index of one node, as it changes.
//!
//! New and changed documents collect in a batch, which becomes a [segment](crate::segment) and replaces their former
//! versions at once. A removal only clears a bit, and [`merges`] free the memory. Queries read a [`Snapshot`].

mod merges;
mod shared_vec;
mod snapshot;

pub use self::snapshot::Snapshot;
pub(crate) use self::snapshot::{LiveSegment, Place};

use self::merges::Merges;
use crate::document::Extracted;
use crate::info::Counts;
use crate::pace::{Job, Pace, advance};
use crate::schema::Schema;
use crate::segment::{Batch, Merged, Segment, build};
use hashbrown::HashTable;
use roaring::RoaringBitmap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::hash::{hash64, mix64};
use stdx::{PartitionId, Wall};

/// A batch with so many documents, or so many bytes of their values, takes no more.
const BATCH_DOCUMENTS: usize = 256;
const BATCH_BYTES: usize = 64 * 1024;
/// About the memory of a key in the tables here, and of its time to live.
const SLOT_BYTES: i64 = 22;
const DUE_BYTES: i64 = 48;
/// About the nanoseconds to read a key and look it up.
const UPDATE_COST: usize = 1_500;

/// The slots of a partition's keys, each with the hash of its key.
type Slots = HashTable<(u32, u32)>;

/// It must not be updated while [`Index::is_batch_full`].
pub struct Index {
    snapshot: Arc<Snapshot>,
    seed: u64,
    slots: BTreeMap<PartitionId, Slots>,
    /// The slots below `slots_len` that no key has.
    free: RoaringBitmap,
    slots_len: u32,
    due: BTreeSet<(Wall, u32)>,
    due_at: BTreeMap<u32, Wall>,
    batch: Batch,
    batch_bytes: usize,
    building: Option<Job<'static, (Segment, Batch)>>,
    merges: Merges,
    /// The partitions whose counts have changed. A merge changes the memory of all its documents.
    recounted: BTreeSet<PartitionId>,
}

impl Index {
    /// An empty one. Clients must not know the seed of its hash tables.
    pub fn new(schema: Arc<Schema>, seed: u64) -> Index {
        let (slots, free, due, due_at, batch, merges, recounted) = Default::default();
        Index {
            snapshot: Arc::new(Snapshot::new(schema)),
            seed,
            slots,
            free,
            slots_len: 0,
            due,
            due_at,
            batch,
            batch_bytes: 0,
            building: None,
            merges,
            recounted,
        }
    }

    /// All but the batch.
    pub fn snapshot(&self) -> &Arc<Snapshot> {
        &self.snapshot
    }

    /// Takes a key as it is now, or removes it. Returns about the nanoseconds that this took, with reading the key.
    pub fn update(&mut self, partition: PartitionId, key: &[u8], document: Option<Extracted>) -> usize {
        assert!(!self.is_building(), "the batch would overwrite this newer version");
        let (slot, name) = (self.slot(partition, key), (Box::from(key), partition));
        let cost = UPDATE_COST + document.as_ref().map_or(0, |it| it.bytes / 4);
        self.batch.remove(&name);
        slot.into_iter().for_each(|slot| self.set_due(slot, document.as_ref().and_then(|it| it.due_at)));
        match (slot, document) {
            (Some(slot), None) => return cost + self.remove(slot),
            (_, Some(document)) if !self.has(partition, key, &document) => {
                self.batch_bytes += key.len() + document.bytes;
                self.batch.insert(name, document);
            }
            _ => {}
        }
        cost
    }

    /// Whether its snapshot has the key with just this content.
    pub fn has(&self, partition: PartitionId, key: &[u8], document: &Extracted) -> bool {
        self.slot(partition, key)
            .is_some_and(|slot| self.snapshot.record(self.place(slot)).digest == document.digest)
    }

    /// Whether [`Index::flush`] has to come before the next update.
    pub fn is_batch_full(&self) -> bool {
        self.is_building() || self.batch.len() >= BATCH_DOCUMENTS || self.batch_bytes >= BATCH_BYTES
    }

    /// Whether it has documents that are not in the snapshot yet.
    pub fn has_batch(&self) -> bool {
        self.is_building() || !self.batch.is_empty()
    }

    fn is_building(&self) -> bool {
        self.building.is_some()
    }

    /// Does a slice of the work that takes the batch into the snapshot. True once it is there.
    pub fn flush(&mut self, now: Wall) -> bool {
        if !self.batch.is_empty() {
            let (schema, batch, seed) =
                (Arc::clone(&self.snapshot.schema), std::mem::take(&mut self.batch), self.seed);
            self.building =
                Some(Box::pin(
                    async move { (build(&schema, &batch, seed, &mut Pace::default()).await, batch) },
                ));
        }
        self.batch_bytes = 0;
        if let Some((segment, batch)) = self.building.as_mut().and_then(advance) {
            self.building = None;
            self.add_built(segment, batch, now);
        }
        !self.is_building()
    }

    /// Does a slice of merging, if there is any to do. No segment grows beyond `bytes_max` by that, and it takes about
    /// twice as much meanwhile.
    pub fn merge(&mut self, bytes_max: u64) -> bool {
        let has_work = self.merges.begin(&self.snapshot, bytes_max);
        if let Some((sources, merged)) = self.merges.advance() {
            self.add_merged(&sources, merged);
        }
        has_work
    }

    /// The partitions whose [`Snapshot::counts`] have changed since the last call.
    pub fn take_recounted(&mut self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut self.recounted)
    }

    /// Adds one to those.
    pub fn recount(&mut self, partition: PartitionId) {
        self.recounted.insert(partition);
    }

    /// Numbers for the keys of a partition, which [`Index::key`] takes.
    pub fn slots_of(&self, partition: PartitionId) -> Vec<u32> {
        let mut slots: Vec<u32> =
            self.slots.get(&partition).into_iter().flatten().map(|(_, slot)| *slot).collect();
        // Their order does not depend on the seed.
        slots.sort_unstable();
        slots
    }

    /// The key that has this number now, if any.
    pub fn key(&self, slot: u32) -> Option<(PartitionId, Box<[u8]>)> {
        let place = self.snapshot.place(slot)?;
        Some((self.snapshot.record(place).partition, self.snapshot.key(place).into()))
    }

    /// The number of a key that has expired by `now`, or has lost a field that way.
    pub fn first_due(&self, now: Wall) -> Option<u32> {
        self.due.first().filter(|(at, _)| *at <= now).map(|(_, slot)| *slot)
    }

    fn place(&self, slot: u32) -> Place {
        self.snapshot.place(slot).expect("a slot in use has a place")
    }

    fn hash(&self, key: &[u8]) -> u32 {
        hash64(self.seed, key) as u32
    }

    fn slot(&self, partition: PartitionId, key: &[u8]) -> Option<u32> {
        let hash = self.hash(key);
        let is_it =
            |(other, slot): &(u32, u32)| *other == hash && self.snapshot.key(self.place(*slot)) == key;
        self.slots.get(&partition)?.find(mix64(hash.into()), is_it).map(|(_, slot)| *slot)
    }

    fn new_slot(&mut self, partition: PartitionId, key: &[u8]) -> u32 {
        let (slot, hash) = (self.free.min().unwrap_or(self.slots_len), self.hash(key));
        self.free.remove(slot);
        self.slots_len = self.slots_len.max(slot + 1);
        let slots = self.slots.entry(partition).or_default();
        slots.insert_unique(mix64(hash.into()), (hash, slot), |(hash, _)| mix64((*hash).into()));
        slot
    }

    fn counts_mut(&mut self, partition: PartitionId) -> &mut Counts {
        self.recounted.insert(partition);
        Arc::make_mut(&mut self.snapshot).counts.get_mut(partition.0.into())
    }

    fn set_due(&mut self, slot: u32, due_at: Option<Wall>) {
        let former = match due_at {
            Some(at) => self.due_at.insert(slot, at),
            None => self.due_at.remove(&slot),
        };
        former.into_iter().for_each(|at| _ = self.due.remove(&(at, slot)));
        self.due.extend(due_at.map(|at| (at, slot)));
        if former.is_some() != due_at.is_some() {
            let partition = self.snapshot.record(self.place(slot)).partition;
            self.counts_mut(partition).bytes += if due_at.is_some() { DUE_BYTES } else { -DUE_BYTES };
        }
    }

    /// Returns about the nanoseconds that it took.
    fn remove(&mut self, slot: u32) -> usize {
        let place = self.place(slot);
        let (partition, hash) = (self.snapshot.record(place).partition, self.hash(self.snapshot.key(place)));
        let slots = self.slots.get_mut(&partition).expect("the key was found there");
        slots.find_entry(mix64(hash.into()), |it| it.1 == slot).expect("the key was found there").remove();
        if slots.is_empty() {
            self.slots.remove(&partition);
        } else if slots.len() < slots.capacity() / 4 {
            slots.shrink_to_fit(|(hash, _)| mix64((*hash).into()));
        }
        let cost = self.snapshot.all_vectors().map(|(_, vectors)| vectors.write().remove(slot)).sum();
        self.remove_version(place);
        Arc::make_mut(&mut self.snapshot).set_place(slot, None);
        self.free.insert(slot);
        if self.slots.is_empty() {
            // The tables by slot give their memory back.
            self.snapshot = Arc::new(Snapshot::new(Arc::clone(&self.snapshot.schema)));
            (self.free, self.slots_len, self.merges) = Default::default();
        }
        cost
    }

    fn remove_version(&mut self, place: Place) {
        self.count(place, -1);
        let snapshot = Arc::make_mut(&mut self.snapshot);
        if snapshot.last_failure.as_ref().is_some_and(|(key, ..)| **key == *snapshot.key(place)) {
            snapshot.last_failure = None;
        }
        let held = &mut snapshot.segments[place.segment as usize];
        let live = held.as_mut().expect("a place is in a segment of its snapshot");
        Arc::make_mut(&mut live.documents).remove(place.document);
        live.len -= 1;
        live.size -= u64::from(live.segment.records[place.document as usize].size);
        held.take_if(|live| live.len == 0 && !self.merges.reads(place.segment));
    }

    /// Adds a document to the counts of its partition, or subtracts it.
    fn count(&mut self, place: Place, sign: i64) {
        let (live, record) = (self.snapshot.live(place.segment), *self.snapshot.record(place));
        let counts = Counts {
            documents: (!record.has_failed).into(),
            failures: record.has_failed.into(),
            words: record.words.into(),
            length: live.segment.lengths[place.document as usize].into(),
            bytes: SLOT_BYTES + i64::from(record.vector_bytes) + live.bytes_of(record.size.into()) as i64,
        };
        self.counts_mut(record.partition).add(counts, sign);
    }

    /// Returns its index.
    fn add_segment(&mut self, live: LiveSegment) -> u32 {
        let segments = &mut Arc::make_mut(&mut self.snapshot).segments;
        let at = segments.iter().position(Option::is_none).unwrap_or(segments.len());
        segments.resize(segments.len().max(at + 1), None);
        segments[at] = Some(live);
        at as u32
    }

    fn add_built(&mut self, mut segment: Segment, batch: Batch, now: Wall) {
        let known: Vec<_> = batch.keys().map(|(key, partition)| self.slot(*partition, key)).collect();
        for ((record, ((key, partition), document)), known) in
            segment.records.iter_mut().zip(&batch).zip(known)
        {
            known.into_iter().for_each(|slot| self.remove_version(self.place(slot)));
            record.slot = known.unwrap_or_else(|| self.new_slot(*partition, key));
            for (field, vectors) in self.snapshot.all_vectors() {
                let own = document.values().get(field).map_or(&[][..], |it| &it.vectors);
                record.vector_bytes += vectors.write().set(record.slot, record.digest, own) as u32;
            }
        }
        let at = self.add_segment(LiveSegment::new(segment));
        for (document, ((key, _), extracted)) in (0..).zip(batch) {
            let place = Place { segment: at, document };
            let (slot, snapshot) = (self.snapshot.record(place).slot, Arc::make_mut(&mut self.snapshot));
            snapshot.set_place(slot, Some(place));
            if let Err(why) = extracted.fields {
                snapshot.last_failure = Some((key.into(), why.into(), now));
            }
            self.count(place, 1);
            self.set_due(slot, extracted.due_at);
        }
    }

    /// Documents that were removed during the merge are removed from its result.
    fn add_merged(&mut self, sources: &[u32], Merged { segment, origins }: Merged) {
        let snapshot = Arc::make_mut(&mut self.snapshot);
        let former: Vec<_> = sources.iter().filter_map(|at| snapshot.segments[*at as usize].take()).collect();
        let (mut live, at) = (LiveSegment::new(segment), sources[0]);
        let mut is_recounted = Vec::new();
        for (document, (source, before)) in (0..).zip(origins) {
            let (record, source) = (live.segment.records[document as usize], &former[source as usize]);
            if !source.documents.contains(before) {
                Arc::make_mut(&mut live.documents).remove(document);
                (live.len, live.size) = (live.len - 1, live.size - u64::from(record.size));
                continue;
            }
            snapshot.set_place(record.slot, Some(Place { segment: at, document }));
            let (partition, size) = (usize::from(record.partition.0), record.size.into());
            snapshot.counts.get_mut(partition).bytes +=
                live.bytes_of(size) as i64 - source.bytes_of(size) as i64;
            is_recounted.resize(is_recounted.len().max(partition + 1), false);
            is_recounted[partition] = true;
        }
        self.recounted.extend((0..).zip(is_recounted).filter(|it| it.1).map(|(id, _)| PartitionId(id)));
        snapshot.segments[at as usize] = Some(live).filter(|live| live.len > 0);
    }
}
