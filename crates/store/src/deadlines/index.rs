//! An ordered index of expiry times, with entries only for keys that have a TTL.
//!
//! A *ticket* is a key's expiry time and *mark* (the upper half of its hash); tickets are ordered. Only the
//! four-byte mark is stored: it leads to the key's record, which has the time. Each *leaf* holds a range of
//! tickets, unsorted, like a B+ tree leaf whose keys are stored elsewhere. A leaf that overflows is sorted by
//! reading the records, and split; a nearly empty one merges with its neighbour. Rising expiry times, as a
//! fixed TTL produces, fill leaf after leaf without reading any record.
//!
//! A ticket is removed as soon as its expiry time changes or its key is removed (the old time identifies the
//! leaf), so there are no stale tickets: overwriting one key with a TTL a million times leaves one. No step
//! touches more than two leaves, and nothing cascades. A timing wheel with the same four bytes would have to
//! detect, count and sweep stale tickets; a tree of whole tickets takes twenty or more bytes each.
//!
//! The first leaf is sorted, earliest last, once a key in it is due: an expiry step then reads only the due
//! keys and one more.

use super::Keys;
use crate::defrag::{Mover, Relocate};
use crate::memory::{filling_len, slice_bytes};
use std::collections::BTreeMap;
use std::ops::Bound;
use stdx::Wall;

/// Tickets of a leaf before it is halved.
const LEAF_TICKETS_MAX: usize = 127;
/// A leaf this small is merged with a neighbour if together they fill at most half a leaf.
const LEAF_TICKETS_FEW: usize = LEAF_TICKETS_MAX / 4;
/// Tree overhead per leaf: 40 bytes in B-tree nodes with at least 6 of 11 slots used, plus inner nodes.
const LEAF_BYTES: usize = 64;
/// Where the first leaf begins.
const FIRST: Ticket = (Wall(0), 0);

type Ticket = (Wall, u32);

/// Expiry times of one database in order.
// Workers change those of different partitions at once, so two must not share a cache line.
#[derive(Debug)]
#[repr(align(64))]
pub(super) struct Index {
    /// Marks by the least ticket that a leaf may hold; the first leaf begins at [`FIRST`].
    leaves: BTreeMap<Ticket, Vec<u32>>,
    keys: u64,
    /// Of all expiry times, in milliseconds.
    sum: u128,
    /// What the leaves' allocations take.
    ticket_bytes: usize,
    /// No expiry time is earlier.
    earliest: Wall,
    /// No ticket is greater.
    greatest: Ticket,
    /// Whether the first leaf is in descending order of tickets.
    is_first_sorted: bool,
}

impl Default for Index {
    fn default() -> Index {
        Index {
            leaves: BTreeMap::new(),
            keys: 0,
            sum: 0,
            ticket_bytes: 0,
            earliest: Wall(u64::MAX),
            greatest: FIRST,
            is_first_sorted: false,
        }
    }
}

impl Index {
    /// Keys with a TTL.
    pub(super) fn len(&self) -> u64 {
        self.keys
    }

    /// The sum of their expiry times, in milliseconds.
    pub(super) fn sum(&self) -> u128 {
        self.sum
    }

    /// A lower bound on all expiry times; at most the earliest seen since the last search for due keys.
    pub(super) fn bound(&self) -> Option<Wall> {
        (self.keys > 0).then_some(self.earliest)
    }

    pub(super) fn bytes(&self) -> usize {
        self.ticket_bytes + self.leaves.len() * LEAF_BYTES
    }

    /// Moves the ticket of `mark` from `from` to `to`. The key's record in `keys` is already updated.
    pub(super) fn change(&mut self, mark: u32, from: Option<Wall>, to: Option<Wall>, keys: Keys<'_>) {
        if let Some(at) = from {
            self.remove((at, mark));
        }
        if let Some(at) = to {
            self.add((at, mark), keys);
        }
    }

    /// Visits up to `budget` due keys with their hashes, roughly the earliest first; returns the count.
    pub(super) fn due(
        &mut self,
        now: Wall,
        budget: usize,
        keys: Keys<'_>,
        visit: &mut dyn FnMut(&[u8], u64),
    ) -> usize {
        if self.keys == 0 || self.earliest > now {
            return 0;
        }
        self.sort_first(keys);
        let mut visited = 0;
        let mut earliest = Wall(u64::MAX);
        let mut leaves = self.leaves.iter().peekable();
        'leaves: while let Some((&start, leaf)) = leaves.next() {
            if start.0 > now {
                earliest = earliest.min(start.0);
                break;
            }
            let end = leaves.peek().map(|&(&end, _)| end);
            for (index, &mark) in leaf.iter().enumerate().rev() {
                if visited >= budget {
                    return visited;
                }
                // Two keys share a mark: the first ticket has already covered both.
                let several = keys.with_mark(mark, start, end).count() > 1;
                if several && leaf[index + 1..].contains(&mark) {
                    continue;
                }
                let visited_before = visited;
                for (record, at, hash) in keys.with_mark(mark, start, end) {
                    earliest = earliest.min(at);
                    if at <= now && visited < budget {
                        visit(record.key(), hash);
                        visited += 1;
                    }
                }
                if visited == visited_before && start == FIRST {
                    break 'leaves;
                }
            }
        }
        self.earliest = earliest;
        visited
    }

    /// The earliest expiry time, which becomes the [bound](Self::bound), and the hash of its key.
    pub(super) fn soonest(&mut self, keys: Keys<'_>) -> Option<(Wall, u64)> {
        if self.keys == 0 {
            return None;
        }
        self.sort_first(keys);
        let mark = *self.leaves.get(&FIRST)?.last()?;
        let (at, hash) = keys.with_mark(mark, FIRST, None).map(|(_, at, hash)| (at, hash)).min()?;
        self.earliest = at;
        Some((at, hash))
    }

    fn add(&mut self, ticket: Ticket, keys: Keys<'_>) {
        self.keys += 1;
        self.sum += u128::from(ticket.0.0);
        self.earliest = self.earliest.min(ticket.0);
        let rises = ticket > self.greatest;
        self.greatest = self.greatest.max(ticket);
        let start = match self.leaves.last_key_value() {
            None => {
                self.is_first_sorted = true;
                self.insert_leaf(FIRST, vec_of(1));
                FIRST
            }
            Some((_, last)) if rises && last.len() >= LEAF_TICKETS_MAX => {
                self.insert_leaf(ticket, vec_of(1));
                ticket
            }
            Some(_) => {
                let leaf = self.leaves.range(..=ticket).next_back();
                let (&start, _) = leaf.expect("the first leaf begins before all tickets");
                self.is_first_sorted &= start != FIRST;
                start
            }
        };
        let leaf = self.leaves.get_mut(&start).expect("found or inserted above");
        let former_bytes = leaf_bytes(leaf);
        if leaf.len() == leaf.capacity() {
            leaf.reserve_exact(capacity_for(leaf.len() + 1) - leaf.len());
        }
        leaf.push(ticket.1);
        self.ticket_bytes = self.ticket_bytes - former_bytes + leaf_bytes(leaf);
        if leaf.len() > LEAF_TICKETS_MAX {
            self.split(start, keys);
        }
    }

    fn remove(&mut self, ticket: Ticket) {
        let leaf = self.leaves.range_mut(..=ticket).next_back();
        let (&start, leaf) = leaf.expect("the first leaf begins before all tickets");
        let mark = ticket.1;
        let index =
            leaf.iter().rposition(|&here| here == mark).expect("every key with a deadline has a ticket");
        if start == FIRST && self.is_first_sorted {
            // With two equal marks, this may be the other key's position.
            self.is_first_sorted = !leaf[..index].contains(&mark);
            leaf.remove(index);
        } else {
            leaf.swap_remove(index);
        }
        self.keys -= 1;
        self.sum -= u128::from(ticket.0.0);
        if leaf.len() <= LEAF_TICKETS_FEW {
            self.tidy(start);
        }
    }

    /// Shrinks, merges or removes a leaf with few tickets.
    fn tidy(&mut self, start: Ticket) {
        let Some(leaf) = self.leaves.get_mut(&start) else { return };
        let len = leaf.len();
        if len == 0 {
            self.take_leaf(start);
            if start == FIRST
                && let Some((&next, _)) = self.leaves.first_key_value()
            {
                let leaf = self.take_leaf(next);
                self.is_first_sorted = false;
                self.insert_leaf(FIRST, leaf);
            }
            if self.keys == 0 {
                *self = Index::default();
            }
            return;
        }
        if capacity_for(len) * 2 <= leaf.capacity() {
            let former_bytes = leaf_bytes(leaf);
            leaf.shrink_to(capacity_for(len));
            self.ticket_bytes = self.ticket_bytes - former_bytes + leaf_bytes(leaf);
        }
        // The second of two neighbours joins the first.
        let neighbours = if start == FIRST {
            let next = self.leaves.range((Bound::Excluded(start), Bound::Unbounded)).next();
            next.map(|(&next, leaf)| (start, next, leaf.len()))
        } else {
            self.leaves.range(..start).next_back().map(|(&former, leaf)| (former, start, leaf.len()))
        };
        if let Some((first, second, neighbour_len)) = neighbours
            && neighbour_len + len <= LEAF_TICKETS_MAX / 2
        {
            let (mut joined, rest) = (self.take_leaf(first), self.take_leaf(second));
            joined.reserve_exact(capacity_for(joined.len() + rest.len()).saturating_sub(joined.len()));
            joined.extend(rest);
            self.is_first_sorted &= first != FIRST;
            self.insert_leaf(first, joined);
        }
    }

    /// Halves a leaf, unless all its tickets are the same.
    fn split(&mut self, start: Ticket, keys: Keys<'_>) {
        let tickets = self.tickets_of(start, keys);
        let Some(&middle) = tickets.get(tickets.len() / 2) else { return };
        let mut lower_len = tickets.partition_point(|&ticket| ticket < middle);
        if lower_len == 0 {
            lower_len = tickets.partition_point(|&ticket| ticket == middle);
        }
        let Some(&upper_start) = tickets.get(lower_len) else { return };
        let (lower, upper) = tickets.split_at(lower_len);
        self.take_leaf(start);
        self.insert_leaf(start, marks_of(lower));
        self.insert_leaf(upper_start, marks_of(upper));
        self.is_first_sorted |= start == FIRST;
    }

    fn sort_first(&mut self, keys: Keys<'_>) {
        if !self.is_first_sorted {
            let tickets = self.tickets_of(FIRST, keys);
            self.take_leaf(FIRST);
            self.insert_leaf(FIRST, marks_of(&tickets));
            self.is_first_sorted = true;
        }
    }

    /// The tickets of a leaf in order, their expiry times from the records.
    fn tickets_of(&self, start: Ticket, keys: Keys<'_>) -> Vec<Ticket> {
        let mut marks = self.leaves.get(&start).cloned().unwrap_or_default();
        let end = self.leaves.range((Bound::Excluded(start), Bound::Unbounded)).next().map(|(&end, _)| end);
        let count = marks.len();
        marks.sort_unstable();
        marks.dedup();
        keys.prefetch(&marks);
        let mut tickets = Vec::with_capacity(count);
        for &mark in &marks {
            tickets.extend(keys.with_mark(mark, start, end).map(|(_, at, _)| (at, mark)));
        }
        debug_assert_eq!(tickets.len(), count, "every ticket has its record");
        tickets.sort_unstable();
        tickets
    }

    fn insert_leaf(&mut self, start: Ticket, leaf: Vec<u32>) {
        self.ticket_bytes += leaf_bytes(&leaf);
        self.leaves.insert(start, leaf);
    }

    fn take_leaf(&mut self, start: Ticket) -> Vec<u32> {
        let leaf = self.leaves.remove(&start).unwrap_or_default();
        self.ticket_bytes -= leaf_bytes(&leaf);
        leaf
    }

    /// Verifies the tickets against all records.
    #[cfg(test)]
    pub(super) fn check(&self, keys: Keys<'_>) {
        let tickets: usize = self.leaves.values().map(Vec::len).sum();
        assert_eq!(tickets as u64, self.keys);
        assert_eq!(self.ticket_bytes, self.leaves.values().map(leaf_bytes).sum::<usize>());
        let mut expected: Vec<Ticket> = keys.tickets().collect();
        expected.sort_unstable();
        let met: Vec<Ticket> = self.leaves.keys().flat_map(|&start| self.tickets_of(start, keys)).collect();
        assert_eq!(met, expected);
        assert_eq!(self.sum, expected.iter().map(|(at, _)| u128::from(at.0)).sum::<u128>());
        assert!(expected.first().is_none_or(|first| self.earliest <= first.0));
        assert!(expected.last().is_none_or(|last| self.greatest >= *last));
        if let Some(first) = self.leaves.get(&FIRST)
            && self.is_first_sorted
        {
            assert_eq!(*first, marks_of(&self.tickets_of(FIRST, keys)));
        }
    }
}

/// Marks of sorted tickets, the earliest last.
fn marks_of(tickets: &[Ticket]) -> Vec<u32> {
    let mut marks = vec_of(tickets.len());
    marks.extend(tickets.iter().rev().map(|&(_, mark)| mark));
    marks
}

fn vec_of(len: usize) -> Vec<u32> {
    Vec::with_capacity(capacity_for(len))
}

/// A capacity of at least `len` tickets that fills an allocator block.
fn capacity_for(len: usize) -> usize {
    filling_len::<u32>(len.max(3))
}

fn leaf_bytes(leaf: &Vec<u32>) -> usize {
    slice_bytes::<u32>(leaf.capacity())
}

impl Relocate for Index {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.walk(|mover, position| {
            let from = (Wall(u64::try_from(*position >> u32::BITS).ok()?), *position as u32);
            let ((at, mark), leaf) = self.leaves.range_mut(from..).next()?;
            mover.vec(leaf);
            Some((u128::from(at.0) << u32::BITS | u128::from(*mark)) + 1)
        });
    }
}
