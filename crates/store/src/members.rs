//! The large form of sets and hashes: a table of members, each with some bytes of its own.
//!
//! It uses the same table as the keys, so it grows by segments and is scanned by positions that survive
//! growth. A member takes one block and one slot.

use crate::Locator;
use crate::defrag::{Mover, Relocate};
use crate::record::{MemberRecord, PACKED_BYTES_MAX};
use crate::remains::{Remains, SlowToFree};
use crate::segment::mark_of;
use crate::table::{POSITIONS, Table};
use std::convert::Infallible;
use stdx::Random;
use stdx::hash::hash64;

/// Homes that one step of a scan looks at per member asked for, as Redis's limit of empty buckets.
const SCAN_HOMES_PER_MEMBER: usize = 10;

/// Members with their bytes.
#[derive(Debug)]
pub(crate) struct Members {
    table: Table<Infallible>,
    hash_seed: u64,
    record_bytes: usize,
}

/// A member as it was before a change.
#[derive(Debug)]
pub(crate) struct FormerMember {
    record: MemberRecord,
    /// If not, the record only has its name.
    was_member: bool,
}

impl FormerMember {
    pub(crate) fn name(&self) -> &[u8] {
        self.record.key()
    }

    /// Leaves it in `remains` if it may take long to free.
    pub(crate) fn discard(self, remains: &mut Vec<Remains>) {
        discard(self.record, remains);
    }
}

impl Members {
    pub(crate) fn new(hash_seed: u64) -> Members {
        Members { table: Table::new(), hash_seed, record_bytes: 0 }
    }

    pub(crate) fn hash_seed(&self) -> u64 {
        self.hash_seed
    }

    pub(crate) fn len(&self) -> usize {
        usize::try_from(self.table.len()).expect("members are in memory")
    }

    /// The bytes of a member, if it is one.
    pub(crate) fn get(&self, member: &[u8]) -> Option<&[u8]> {
        self.table.find(self.locator(member), member).map(MemberRecord::stored)
    }

    /// Prefetches the slot of the member with this hash, or after `depth` 0 its record; true if more follows.
    #[inline]
    pub(crate) fn prefetch(&self, hash: u64, depth: usize) -> bool {
        let home = self.table.prefetch_home(hash);
        if depth > 0 {
            self.table.prefetch_record(home);
        }
        depth == 0
    }

    /// Adds a member, or replaces its bytes. A large replaced record goes to `remains`.
    pub(crate) fn put(&mut self, member: &[u8], bytes: &[u8], remains: &mut Vec<Remains>) {
        let at = self.locator(member);
        let Some(record) = self.table.find_mut(at, member) else {
            return self.insert(at, MemberRecord::of_member(member, bytes));
        };
        if record.stored() == bytes {
            return;
        }
        let former_bytes = record.bytes();
        let former = record.set_member_value(bytes);
        self.record_bytes = self.record_bytes - former_bytes + record.bytes();
        if let Some(former) = former {
            discard(former, remains);
        }
    }

    /// Adds a member that is not here yet. Its block stays until it is put, dropped, saved or relocated.
    pub(crate) fn add(&mut self, record: MemberRecord) {
        self.insert(self.locator(record.key()), record);
    }

    /// The record of a member, if any, for overwriting its bytes at the same length.
    pub(crate) fn record_mut(&mut self, member: &[u8]) -> Option<&mut MemberRecord> {
        self.table.find_mut(self.locator(member), member)
    }

    /// Removes a member, if it is one.
    pub(crate) fn drop(&mut self, member: &[u8], remains: &mut Vec<Remains>) {
        let mark = self.locator(member).mark();
        if let Some(record) = self.table.remove(mark, member) {
            self.record_bytes -= record.bytes();
            discard(record, remains);
        }
    }

    /// Saves a member's state before it is put or dropped. A large one is moved out instead of copied.
    pub(crate) fn former(&mut self, member: &[u8]) -> FormerMember {
        let bytes = self.get(member);
        if bytes.is_none_or(|bytes| bytes.len() <= PACKED_BYTES_MAX) {
            return FormerMember {
                record: MemberRecord::of_member(member, bytes.unwrap_or_default()),
                was_member: bytes.is_some(),
            };
        }
        let record = self.table.remove(self.locator(member).mark(), member).expect("it was just found");
        self.record_bytes -= record.bytes();
        FormerMember { record, was_member: true }
    }

    /// Restores a member's saved state.
    pub(crate) fn restore(&mut self, former: FormerMember, remains: &mut Vec<Remains>) {
        self.drop(former.name(), remains);
        if former.was_member {
            self.add(former.record);
        }
    }

    /// All members with their bytes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.table.iter().map(|record| (record.key(), record.stored()))
    }

    /// Visits about `count` members from `cursor` on and gives the next cursor, 0 at the end, as
    /// [`crate::Partition::scan`].
    pub(crate) fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(&[u8], &[u8])) -> u64 {
        let (mut position, mut met, mut homes) = (cursor, 0, 0);
        let count = count.max(1);
        while position < POSITIONS && met < count && homes < count.saturating_mul(SCAN_HOMES_PER_MEMBER) {
            let (records, next) = self.table.home_at(position);
            for record in records {
                met += 1;
                visit(record.key(), record.stored());
            }
            homes += 1;
            position = next;
        }
        if position < POSITIONS { position } else { 0 }
    }

    /// Visits members from the position `from` on until they and their bytes take `bytes_max`, and gives the
    /// position to go on from: [`POSITIONS`] at the end.
    pub(crate) fn walk(&self, from: u64, bytes_max: usize, visit: &mut dyn FnMut(&[u8], &[u8])) -> u64 {
        let (mut position, mut bytes) = (from, 0);
        while position < POSITIONS && bytes < bytes_max.max(1) {
            let (records, next) = self.table.home_at(position);
            for record in records {
                bytes += record.key().len() + record.stored().len();
                visit(record.key(), record.stored());
            }
            position = next;
        }
        position
    }

    /// A random member, each about equally likely; `None` if there is none.
    pub(crate) fn random(&self, random: &mut Random) -> Option<(&[u8], &[u8])> {
        self.table.random(random, |_| true).map(|record| (record.key(), record.stored()))
    }

    /// Heap bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.table.bytes() + self.record_bytes
    }

    /// Relocates the members. `moved` gets each copy while the original can still be read.
    pub(crate) fn relocate_with(&mut self, mover: &mut Mover, mut moved: impl FnMut(&MemberRecord)) {
        self.table.relocate(mover, &mut |mover, record| {
            if let Some(_original) = record.relocate(mover) {
                moved(record);
            }
        });
    }

    fn insert(&mut self, at: Locator, record: MemberRecord) {
        self.record_bytes += record.bytes();
        let hash_seed = self.hash_seed;
        self.table.insert(at.mark(), record, |key| mark_of(hash64(hash_seed, key)));
    }

    fn locator(&self, member: &[u8]) -> Locator {
        hash64(self.hash_seed, member).into()
    }
}

impl Relocate for Members {
    fn relocate(&mut self, mover: &mut Mover) {
        self.relocate_with(mover, |_| {});
    }
}

impl SlowToFree for MemberRecord {
    fn memory_bytes(&self) -> usize {
        self.bytes()
    }
}

/// Frees a packed record, and leaves a large one in `remains`.
#[inline]
fn discard(record: MemberRecord, remains: &mut Vec<Remains>) {
    if record.is_large() {
        remains.push(Box::new(record));
    }
}
