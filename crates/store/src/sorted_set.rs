//! Sorted sets: members with a score each, in the order of scores and then of the members' bytes.
//!
//! A small one is packed ([`packed`]): its elements in order, read by a linear scan. A large one stores each
//! element once, in [`Members`] with its score as the value, and keeps the order separately in a tree of
//! pointers to those records ([`order`]). A member look-up costs a hash table's two cache lines; rank and
//! range queries use the tree, whose inner nodes count the elements below them.
//!
//! An element takes its record (8 bytes, member and score), about ten bytes of
//! slots and as many in the tree. Redis's skip list has about 40 bytes of pointers and spans besides member,
//! score and dictionary entry. No step touches more than one table segment and two tree nodes per level.
//!
//! Negative zero is stored as positive zero, as in Redis's listpacks. Commands reject NaN; one from a corrupt
//! log record still has a place in the order, because an inconsistent order would lose elements.
//!
//! `unsafe`: the order holds an [`Alias`] of each record. Neither leaves the set, which is not `Sync`, and an
//! alias is taken out of the order before its record is changed or dropped. This relies on [`order`] to
//! forget what it removes, and on [`Members`] to drop no other record than the one it is asked to.
#![allow(unsafe_code)]

mod entries;
mod order;
mod packed;
#[cfg(test)]
mod tests;

use crate::defrag::{Mover, Relocate};
use crate::members::Members;
use crate::record::{Alias, MemberRecord};
use crate::remains::Remains;
use std::cmp::Ordering;

pub use entries::{SortedSetEntries, SortedSetRef};
use order::Order;
pub(crate) use packed::{drop_packed, put_packed, put_whole_packed, rescore_packed};

/// The large form.
#[derive(Debug)]
pub(crate) struct SortedSet {
    /// The members, each with the 8 bytes of its score.
    members: Members,
    /// Aliases of all their records, and of no others.
    order: Order,
}

impl SortedSet {
    /// The elements of a packed set in the large form.
    pub(crate) fn from_packed(packed: &[u8], hash_seed: u64) -> SortedSet {
        let mut set = SortedSet { members: Members::new(hash_seed), order: Order::new() };
        packed::walk(packed).for_each(|(score, member)| set.put(score, member));
        set
    }

    /// Fills an empty set.
    pub(crate) fn put_whole<'a>(&mut self, elements: impl Iterator<Item = Entry<'a>>) {
        let mut order = Vec::new();
        for (score, member) in elements {
            // A corrupt effect may repeat a member. The first counts: each has only one place in the order.
            if self.members.get(member).is_none() {
                order.push(self.add_member(unsigned_zero(score), member));
            }
        }
        self.order = Order::of(order);
    }

    /// Gives a member its score; adds it if it is not here yet.
    pub(crate) fn put(&mut self, score: f64, member: &[u8]) {
        let score = unsigned_zero(score);
        let bytes = score.to_le_bytes();
        let Some(record) = self.members.record_mut(member) else {
            let alias = self.add_member(score, member);
            return self.order.insert(alias);
        };
        let former = score_of(record);
        if former.to_bits() == score.to_bits() {
            return;
        }
        let alias = self.order.remove(former, member);
        record.stored_mut().copy_from_slice(&bytes);
        self.order.insert(alias);
    }

    /// Removes a member, if present. A large record goes to `remains`.
    pub(crate) fn drop(&mut self, member: &[u8], remains: &mut Vec<Remains>) {
        let Some(score) = self.score(member) else { return };
        self.order.remove(score, member);
        self.members.drop(member, remains);
    }

    #[inline]
    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    /// Heap bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.members.memory_bytes() + self.order.bytes()
    }

    /// Adds a new member to the table, and returns the alias for the order.
    fn add_member(&mut self, score: f64, member: &[u8]) -> Alias {
        let record = MemberRecord::of_member(member, &score.to_le_bytes());
        // SAFETY: only `put`, `drop` and `relocate` change or drop a record of the table, and each of them
        // takes its alias out of the order first.
        let alias = unsafe { Alias::of(&record) };
        self.members.add(record);
        alias
    }

    fn score(&self, member: &[u8]) -> Option<f64> {
        self.members.get(member).map(score_from)
    }
}

/// An element: score and member.
type Entry<'a> = (f64, &'a [u8]);

/// The score that an element's record has for its value.
#[inline]
fn score_of(record: &MemberRecord) -> f64 {
    score_from(record.stored())
}

#[inline]
fn score_from(bytes: &[u8]) -> f64 {
    f64::from_le_bytes(*bytes.first_chunk().expect("an element's value is the 8 bytes of a score"))
}

#[inline]
fn unsigned_zero(score: f64) -> f64 {
    if score == 0.0 { 0.0 } else { score }
}

/// The order of scores: numeric, with both zeros equal; NaN sorts before or after all numbers.
#[inline]
fn compare_scores(a: f64, b: f64) -> Ordering {
    unsigned_zero(a).total_cmp(&unsigned_zero(b))
}

/// The order of elements.
#[inline]
fn compare(a: Entry<'_>, b: Entry<'_>) -> Ordering {
    compare_scores(a.0, b.0).then_with(|| a.1.cmp(b.1))
}

impl Relocate for SortedSet {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.each(2, |mover, part| match part {
            0 => self.members.relocate_with(mover, |copy| {
                // SAFETY: as in `add_member`. The original lives until its alias has been replaced.
                self.order.repoint(unsafe { Alias::of(copy) });
            }),
            _ => self.order.relocate(mover),
        });
    }
}
