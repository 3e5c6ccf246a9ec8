//! A whole stream as elements: for COPY, snapshots and comparisons.
//!
//! ```text
//! numbers: last id, greatest deleted id, added, entries, groups
//! entry:   numbers: id, pairs;  field, value, ...
//! group:   name;  numbers: last id, read, consumers
//! consumer: name;  numbers: seen, active, pending
//! pending: numbers: id, when, how often
//!
//! and then, only if it has released entries or any state of producers:
//! numbers: seconds and number of iids kept, iids added, duplicates, iids, groups with released entries
//! iid:     producer;  iid;  numbers: id
//! group:   name;  numbers: released
//! released: numbers: id, rank, how often
//! ```
//! An id is two numbers. Numbers are little-endian `u64`s, one element per line above; unknown is `u64::MAX`.
//! Pending entries and iids are listed so that reading them restores the order in which they were made. For
//! that, a consumer may be listed several times.

use super::{Group, Stream};
use effect::{
    Delivery, Elements, ElementsBuilder, Idempotence, IdempotenceLimits, Items, Release, StreamChange,
    StreamId,
};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use stdx::Wall;

/// Unknown, or never set.
const NONE: u64 = u64::MAX;

/// How pending entries and iids are listed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// As they were delivered or recorded.
    History,
    /// By id, which is the same in every copy of a stream, even one that was sent in parts.
    Id,
}

impl Stream {
    /// Serializes the whole stream.
    pub(crate) fn push_whole(&self, out: &mut ElementsBuilder) {
        let (last, deleted) = (self.last, self.deleted);
        push(
            out,
            &[last.ms, last.seq, deleted.ms, deleted.seq, self.added, self.len, self.groups.len() as u64],
        );
        for entry in self.range(StreamId::MIN, StreamId::MAX) {
            push(out, &[entry.id().ms, entry.id().seq, entry.len() as u64]);
            for (field, value) in entry.fields() {
                out.push(field);
                out.push(value);
            }
        }
        self.push_groups(Order::History, out);
        self.push_appendix(Order::History, out);
    }

    /// Visits the elements of a serialized stream with its pending entries and iids sorted by id, so that equal
    /// streams give equal elements. `None` if they are invalid.
    pub(crate) fn visit_sorted(whole: Elements<'_>, visit: &mut dyn FnMut(&[u8])) -> Option<()> {
        let mut elements = whole.iter();
        let mut next = || elements.next().inspect(|element| visit(element));
        let [.., entries, groups] = numbers::<7>(next()?)?;
        for _ in 0..entries {
            let [_, _, pairs] = numbers(next()?)?;
            for _ in 0..pairs.checked_mul(2)? {
                next()?;
            }
        }
        let mut rest = Stream::new();
        let mut sorted = ElementsBuilder::new();
        rest.put_groups(groups, &mut elements)?;
        rest.put_appendix(elements)?;
        rest.push_groups(Order::Id, &mut sorted);
        rest.push_appendix(Order::Id, &mut sorted);
        sorted.elements().iter().for_each(visit);
        Some(())
    }

    fn push_groups(&self, order: Order, out: &mut ElementsBuilder) {
        for (name, group) in self.groups() {
            let mut batches = batches(group, StreamId::MIN..=StreamId::MAX, order);
            for (name, _) in group.consumers() {
                batches.entry((0, name)).or_default();
            }
            out.push(name);
            let last = group.last_id();
            let read = group.entries_read().unwrap_or(NONE);
            push(out, &[last.ms, last.seq, read, batches.len() as u64]);
            for ((_, name), deliveries) in batches {
                let consumer = group.consumer(name).expect("pending entries go with their consumer");
                out.push(name);
                let active = consumer.active().map_or(NONE, |at| at.0);
                push(out, &[consumer.seen().0, active, deliveries.len() as u64]);
                for Delivery { id, at, count } in deliveries {
                    push(out, &[id.ms, id.seq, at.0, count]);
                }
            }
        }
    }

    /// Entry, producer and iid of what is stored for these entries.
    fn iids(&self, ids: RangeInclusive<StreamId>, order: Order) -> Vec<(StreamId, &[u8], &[u8])> {
        let mut iids: Vec<_> = self.producers().range(ids).collect();
        if order == Order::History {
            iids.sort_by_cached_key(|(_, producer, iid)| {
                (*producer, self.producers().sequence_of(producer, iid))
            });
        }
        iids
    }

    fn push_appendix(&self, order: Order, out: &mut ElementsBuilder) {
        let groups: Vec<_> = self.groups().filter(|(_, group)| group.released().len() > 0).collect();
        let producers = self.producers();
        if groups.is_empty() && producers.is_initial() {
            return;
        }
        let Idempotence { limits, added, duplicates } = producers.state();
        let iids = producers.iids_len();
        push(out, &[limits.seconds, limits.iids, added, duplicates, iids as u64, groups.len() as u64]);
        for (id, producer, iid) in self.iids(StreamId::MIN..=StreamId::MAX, order) {
            out.push(producer);
            out.push(iid);
            push(out, &[id.ms, id.seq]);
        }
        for (name, group) in groups {
            out.push(name);
            push(out, &[group.released().len() as u64]);
            group.released().for_each(|Release { id, rank, count }| push(out, &[id.ms, id.seq, rank, count]));
        }
    }

    /// What refers to no entry (groups, consumers, limits and counters of producers), as changes.
    pub(crate) fn for_each_head_change(&self, visit: &mut dyn FnMut(StreamChange<'_>)) {
        if let Some(producers) = &self.producers {
            visit(StreamChange::SetIdempotence(producers.state()));
        }
        for (group, state) in self.groups() {
            visit(StreamChange::PutGroup { group, last: state.last_id(), read: state.entries_read() });
            for (consumer, figures) in state.consumers() {
                let seen = figures.seen();
                let active = figures.active();
                visit(StreamChange::PutConsumer { group, consumer, seen, active });
            }
        }
    }

    /// An id that ends a range from `start` with at most about `count` pending entries and as many iids;
    /// `None` if all fit.
    pub(crate) fn end_of_references(&self, start: StreamId, count: usize) -> Option<StreamId> {
        let each = (count / self.groups.len().max(1)).max(1);
        let ends =
            self.groups().filter_map(|(_, group)| group.pending_range(start..=StreamId::MAX).nth(each));
        // One entry may have many iids, and the range must not be empty.
        let iids = self
            .producers()
            .range(start..=StreamId::MAX)
            .skip(count)
            .map(|(id, ..)| id)
            .find(|id| *id > start);
        ends.map(|(id, _)| id).chain(iids).min()
    }

    /// The pending entries and iids that refer to these ids, as the changes that make them.
    pub(crate) fn for_each_reference_change(
        &self,
        ids: &RangeInclusive<StreamId>,
        visit: &mut dyn FnMut(StreamChange<'_>),
    ) {
        for (id, producer, iid) in self.iids(ids.clone(), Order::History) {
            visit(StreamChange::PutIid { producer, iid, id });
        }
        for (group, state) in self.groups() {
            let released = state.pending_range(ids.clone()).filter(|(_, it)| it.consumer().is_none());
            let releases: Vec<_> = released.map(|(id, pending)| pending.as_release(id)).collect();
            if !releases.is_empty() {
                visit(StreamChange::PutReleased { group, releases: Items::new(&releases) });
            }
            for ((_, consumer), deliveries) in batches(state, ids.clone(), Order::History) {
                visit(StreamChange::PutPending { group, consumer, deliveries: Items::new(&deliveries) });
            }
        }
    }

    /// Fills an empty stream from serialized elements. If they are invalid, returns `None` and leaves it
    /// partly filled.
    pub(crate) fn put_whole(&mut self, whole: Elements<'_>) -> Option<()> {
        let mut elements = whole.iter();
        let [last_ms, last_seq, deleted_ms, deleted_seq, added, entries, groups] = numbers(elements.next()?)?;
        let mut strings = Vec::new();
        for _ in 0..entries {
            let [ms, seq, pairs] = numbers(elements.next()?)?;
            strings.clear();
            for _ in 0..pairs.checked_mul(2)? {
                strings.push(elements.next()?);
            }
            self.append(StreamId { ms, seq }, Elements::words(&strings));
        }
        self.last = StreamId { ms: last_ms, seq: last_seq };
        self.deleted = StreamId { ms: deleted_ms, seq: deleted_seq };
        self.added = added;
        self.put_groups(groups, &mut elements)?;
        self.put_appendix(elements)
    }

    fn put_groups<'e>(&mut self, groups: u64, elements: &mut impl Iterator<Item = &'e [u8]>) -> Option<()> {
        for _ in 0..groups {
            let group = elements.next()?;
            let [ms, seq, read, consumers] = numbers(elements.next()?)?;
            let read = Some(read).filter(|read| *read != NONE);
            self.put_group(group, StreamId { ms, seq }, read);
            for _ in 0..consumers {
                let consumer = elements.next()?;
                let [seen, active, pending] = numbers(elements.next()?)?;
                let seen = Wall(seen);
                let active = Some(Wall(active)).filter(|at| at.0 != NONE);
                self.change_group(StreamChange::PutConsumer { group, consumer, seen, active });
                for _ in 0..pending {
                    let [ms, seq, at, count] = numbers(elements.next()?)?;
                    let delivery = Delivery { id: StreamId { ms, seq }, at: Wall(at), count };
                    let deliveries = Items::new(std::slice::from_ref(&delivery));
                    self.change_group(StreamChange::PutPending { group, consumer, deliveries });
                }
            }
        }
        Some(())
    }

    fn put_appendix<'e>(&mut self, mut elements: impl Iterator<Item = &'e [u8]>) -> Option<()> {
        let Some(head) = elements.next() else { return Some(()) };
        let [seconds, iids_max, added, duplicates, iids, groups] = numbers(head)?;
        let limits = IdempotenceLimits { seconds, iids: iids_max };
        self.change_producers(StreamChange::SetIdempotence(Idempotence { limits, added, duplicates }));
        for _ in 0..iids {
            let producer = elements.next()?;
            let iid = elements.next()?;
            let [ms, seq] = numbers(elements.next()?)?;
            self.change_producers(StreamChange::PutIid { producer, iid, id: StreamId { ms, seq } });
        }
        for _ in 0..groups {
            let group = elements.next()?;
            let [released] = numbers(elements.next()?)?;
            for _ in 0..released {
                let [ms, seq, rank, count] = numbers(elements.next()?)?;
                let releases = [Release { id: StreamId { ms, seq }, rank, count }];
                self.change_group(StreamChange::PutReleased { group, releases: Items::new(&releases) });
            }
        }
        Some(())
    }
}

/// The deliveries of these ids, by pass and consumer. One that followed a later consumer's in the same
/// millisecond goes into a further pass over the consumers.
fn batches(
    group: &Group,
    ids: RangeInclusive<StreamId>,
    order: Order,
) -> BTreeMap<(usize, &[u8]), Vec<Delivery>> {
    let mut all: Vec<_> = group.pending_range(ids).collect();
    if order == Order::History {
        all.sort_by_key(|(_, pending)| (pending.at(), pending.sequence()));
    }
    let mut batches: BTreeMap<_, Vec<Delivery>> = BTreeMap::new();
    let mut pass = 0;
    let mut previous = None;
    for (id, pending) in all {
        let (at, Some(consumer)) = (pending.at(), pending.consumer()) else { continue };
        pass = match previous.replace((at, consumer)) {
            Some((then, other)) if then == at && order == Order::History => {
                pass + usize::from(consumer < other)
            }
            _ => 0,
        };
        batches.entry((pass, consumer)).or_default().push(Delivery { id, at, count: pending.count() });
    }
    batches
}

fn push(out: &mut ElementsBuilder, numbers: &[u64]) {
    let mut bytes = [0; 56];
    for (place, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
        place.copy_from_slice(&number.to_le_bytes());
    }
    out.push(&bytes[..numbers.len() * 8]);
}

/// The `N` numbers of an element; `None` if its length is wrong.
fn numbers<const N: usize>(element: &[u8]) -> Option<[u64; N]> {
    let (numbers, rest) = element.as_chunks();
    let numbers: &[[u8; 8]; N] = numbers.try_into().ok()?;
    rest.is_empty().then(|| numbers.map(u64::from_le_bytes))
}
