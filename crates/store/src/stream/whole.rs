//! A whole stream as elements: for COPY, snapshots and comparisons.
//!
//! ```text
//! numbers: last id, greatest deleted id, added, entries, groups
//! entry:   numbers: id, pairs;  field, value, ...
//! group:   name;  numbers: last id, read, consumers
//! consumer: name;  numbers: seen, active, pending
//! pending: numbers: id, when, how often
//! ```
//! An id is two numbers. Numbers are little-endian `u64`s, one element per line above; unknown is `u64::MAX`.
//! Groups, consumers and pending entries are sorted, so equal streams give equal elements.

use super::Stream;
use effect::{Delivery, Elements, ElementsBuilder, Items, StreamChange, StreamId};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use stdx::Wall;

/// Unknown, or never set.
const NONE: u64 = u64::MAX;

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
        for (name, group) in self.groups() {
            out.push(name);
            let (last, read) = (group.last_id(), group.entries_read().unwrap_or(NONE));
            push(out, &[last.ms, last.seq, read, group.consumers_len() as u64]);
            for (name, consumer) in group.consumers() {
                out.push(name);
                let active = consumer.active().map_or(NONE, |at| at.0);
                push(out, &[consumer.seen().0, active, consumer.pending_len() as u64]);
                for id in consumer.pending_range(StreamId::MIN..=StreamId::MAX) {
                    let (at, count) =
                        group.pending(id).map_or((0, 0), |pending| (pending.at().0, pending.count()));
                    push(out, &[id.ms, id.seq, at, count]);
                }
            }
        }
    }

    /// The groups with their consumers, without what is pending, as the changes that make them.
    pub(crate) fn for_each_group_change(&self, visit: &mut dyn FnMut(StreamChange<'_>)) {
        for (group, state) in self.groups() {
            visit(StreamChange::PutGroup { group, last: state.last_id(), read: state.entries_read() });
            for (consumer, figures) in state.consumers() {
                let (seen, active) = (figures.seen(), figures.active());
                visit(StreamChange::PutConsumer { group, consumer, seen, active });
            }
        }
    }

    /// An id that ends a range from `start` with at most about `count` pending entries; `None` if all fit.
    pub(crate) fn end_of_pending(&self, start: StreamId, count: usize) -> Option<StreamId> {
        let each = (count / self.groups.len().max(1)).max(1);
        let ends =
            self.groups().filter_map(|(_, group)| group.pending_range(start..=StreamId::MAX).nth(each));
        ends.map(|(id, _)| id).min()
    }

    /// What is pending of these ids, as the changes that make it so.
    pub(crate) fn for_each_pending_change(
        &self,
        ids: &RangeInclusive<StreamId>,
        visit: &mut dyn FnMut(StreamChange<'_>),
    ) {
        for (group, state) in self.groups() {
            let mut by_consumer: BTreeMap<&[u8], Vec<Delivery>> = BTreeMap::new();
            for (id, pending) in state.pending_range(ids.clone()) {
                let delivery = Delivery { id, at: pending.at(), count: pending.count() };
                by_consumer.entry(pending.consumer()).or_default().push(delivery);
            }
            for (consumer, deliveries) in by_consumer {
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
        for _ in 0..groups {
            let group = elements.next()?;
            let [ms, seq, read, consumers] = numbers(elements.next()?)?;
            let read = Some(read).filter(|read| *read != NONE);
            self.put_group(group, StreamId { ms, seq }, read);
            for _ in 0..consumers {
                let consumer = elements.next()?;
                let [seen, active, pending] = numbers(elements.next()?)?;
                let (seen, active) = (Wall(seen), Some(Wall(active)).filter(|at| at.0 != NONE));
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
}

fn push(out: &mut ElementsBuilder, numbers: &[u64]) {
    let mut bytes = [0; 56];
    for (place, number) in bytes.chunks_exact_mut(8).zip(numbers) {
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
