//! A consumer group: its last delivered id, its consumers and their pending entries.
//!
//! A pending entry is indexed by id in its group and in its consumer, and by the time of its delivery. One
//! that was released has no consumer, and is indexed by its rank instead. Deliveries of one millisecond keep
//! their order by a sequence number. As in Redis, a dump does not have that.

use crate::defrag::{Mover, Relocate};
use effect::{Delivery, Release, StreamId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use stdx::Wall;

/// A group of a stream, to read.
#[derive(Debug)]
pub struct Group {
    last: StreamId,
    read: Option<u64>,
    pending: BTreeMap<StreamId, Pending>,
    /// Those that have a consumer, by the time of delivery and its sequence number.
    delivered: BTreeMap<(u64, u64), StreamId>,
    /// The sequence number of the last delivery.
    sequence: u64,
    /// The others, by rank.
    released: BTreeSet<(u64, StreamId)>,
    consumers: BTreeMap<Arc<[u8]>, Consumer>,
}

/// An entry that was delivered and not acknowledged yet.
#[derive(Debug)]
pub struct Pending {
    consumer: Option<Arc<[u8]>>,
    /// The time of delivery, or without a consumer the rank.
    order: u64,
    sequence: u64,
    count: u64,
}

/// A consumer of a group, to read.
#[derive(Debug)]
pub struct Consumer {
    seen: Wall,
    active: Option<Wall>,
    pending: BTreeSet<StreamId>,
}

impl Group {
    pub(super) fn new(last: StreamId, read: Option<u64>) -> Group {
        Group {
            last,
            read,
            pending: BTreeMap::new(),
            delivered: BTreeMap::new(),
            sequence: 0,
            released: BTreeSet::new(),
            consumers: BTreeMap::new(),
        }
    }

    /// The last id that was delivered.
    pub fn last_id(&self) -> StreamId {
        self.last
    }

    /// How many entries were read, if that is known.
    pub fn entries_read(&self) -> Option<u64> {
        self.read
    }

    /// How many entries are pending.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// The pending entry of this id.
    pub fn pending(&self, id: StreamId) -> Option<&Pending> {
        self.pending.get(&id)
    }

    /// Pending entries in order.
    pub fn pending_range(
        &self,
        range: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = (StreamId, &Pending)> {
        let range = if range.is_empty() { None } else { Some(self.pending.range(range)) };
        range.into_iter().flatten().map(|(id, pending)| (*id, pending))
    }

    /// The pending entries that belong to no consumer, by rank.
    pub fn released(&self) -> impl DoubleEndedIterator<Item = Release> + ExactSizeIterator {
        self.released.iter().map(|(_, id)| self.pending[id].as_release(*id))
    }

    /// Released entries by rank, then the others by the time of delivery.
    pub(super) fn pending_by_age(&self) -> impl Iterator<Item = (StreamId, &Pending)> {
        self.released
            .iter()
            .map(|(_, id)| id)
            .chain(self.delivered.values())
            .map(|id| (*id, &self.pending[id]))
    }

    /// How many consumers there are.
    pub fn consumers_len(&self) -> usize {
        self.consumers.len()
    }

    /// The consumers with their names, in name order.
    pub fn consumers(&self) -> impl Iterator<Item = (&[u8], &Consumer)> {
        self.consumers.iter().map(|(name, consumer)| (&**name, consumer))
    }

    /// The consumer of this name.
    pub fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.consumers.get(name)
    }

    pub(super) fn set(&mut self, last: StreamId, read: Option<u64>) {
        (self.last, self.read) = (last, read);
    }

    /// Sets the times of a consumer; whether it is new.
    pub(super) fn put_consumer(&mut self, name: &[u8], seen: Wall, active: Option<Wall>) -> bool {
        if let Some(consumer) = self.consumers.get_mut(name) {
            (consumer.seen, consumer.active) = (seen, active);
            return false;
        }
        self.consumers.insert(name.into(), Consumer { seen, active, pending: BTreeSet::new() });
        true
    }

    /// Removes a consumer and its pending entries; returns their count, or `None` if it does not exist.
    pub(super) fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let consumer = self.consumers.remove(name)?;
        for id in &consumer.pending {
            self.remove_pending(*id);
        }
        Some(consumer.pending.len())
    }

    /// Assigns a pending entry to an existing consumer, from any former owner; true if it is newly pending.
    pub(super) fn put_pending(&mut self, name: &[u8], delivery: Delivery) -> bool {
        let Some((owner, _)) = self.consumers.get_key_value(name) else { return false };
        let Delivery { id, at, count } = delivery;
        let sequence = self.sequence + 1;
        let is_new =
            self.replace(id, Pending { consumer: Some(Arc::clone(owner)), order: at.0, sequence, count });
        self.sequence = sequence;
        self.delivered.insert((at.0, sequence), id);
        if let Some(consumer) = self.consumers.get_mut(name) {
            consumer.pending.insert(id);
        }
        is_new
    }

    /// The sequence number of an entry's delivery.
    pub(super) fn sequence_of(&self, id: StreamId) -> Option<u64> {
        self.pending.get(&id).map(|pending| pending.sequence)
    }

    /// Gives a delivered entry back the sequence number that it had before a rollback delivered it anew.
    pub(super) fn restore_sequence(&mut self, id: StreamId, sequence: u64) {
        let Some(pending) = self.pending.get_mut(&id) else { return };
        self.delivered.remove(&(pending.order, pending.sequence));
        self.delivered.insert((pending.order, sequence), id);
        pending.sequence = sequence;
    }

    /// Makes an entry pending for no consumer; true if it is newly pending.
    pub(super) fn put_released(&mut self, Release { id, rank, count }: Release) -> bool {
        let is_new = self.replace(id, Pending { consumer: None, order: rank, sequence: 0, count });
        self.released.insert((rank, id));
        is_new
    }

    /// Makes an entry pending no longer; whether it was.
    pub(super) fn remove_pending(&mut self, id: StreamId) -> bool {
        let Some(pending) = self.pending.remove(&id) else { return false };
        self.unindex(id, &pending);
        true
    }

    /// Stores a pending entry, which the caller then indexes; true if it is new.
    fn replace(&mut self, id: StreamId, pending: Pending) -> bool {
        let Some(former) = self.pending.insert(id, pending) else { return true };
        self.unindex(id, &former);
        false
    }

    fn unindex(&mut self, id: StreamId, pending: &Pending) {
        if pending.consumer.is_some() {
            self.delivered.remove(&(pending.order, pending.sequence));
        } else {
            self.released.remove(&(pending.order, id));
        }
        if let Some(consumer) = pending.consumer().and_then(|name| self.consumers.get_mut(name)) {
            consumer.pending.remove(&id);
        }
    }
}

impl Pending {
    /// Name of the consumer that has it; `None` if it was released.
    pub fn consumer(&self) -> Option<&[u8]> {
        self.consumer.as_deref()
    }

    /// When it was delivered last; zero if it was released.
    pub fn at(&self) -> Wall {
        Wall(if self.consumer.is_some() { self.order } else { 0 })
    }

    /// Orders the deliveries of one millisecond.
    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Its state, given that it was released.
    pub(super) fn as_release(&self, id: StreamId) -> Release {
        Release { id, rank: self.order, count: self.count }
    }

    /// How often it was delivered.
    pub fn count(&self) -> u64 {
        self.count
    }
}

impl Consumer {
    /// When it was seen last.
    pub fn seen(&self) -> Wall {
        self.seen
    }

    /// When something was delivered to it last, if ever.
    pub fn active(&self) -> Option<Wall> {
        self.active
    }

    /// How many entries are pending for it.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// Ids of the entries that are pending for it, in order.
    pub fn pending_range(&self, range: RangeInclusive<StreamId>) -> impl Iterator<Item = StreamId> {
        let range = if range.is_empty() { None } else { Some(self.pending.range(range)) };
        range.into_iter().flatten().copied()
    }
}

impl Relocate for Group {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.small_map(&mut self.consumers);
        mover.each(3, |mover, part| match part {
            0 => mover.map(&mut self.pending),
            1 => mover.map(&mut self.delivered),
            _ => mover.first_values(&mut self.consumers),
        });
    }
}

impl Relocate for Consumer {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.set(&mut self.pending);
    }
}
