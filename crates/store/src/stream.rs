//! Streams: entries in id order, and their consumer groups.
//!
//! ```text
//! Stream -> blocks by first id -> up to a hundred entries each, in the order of their ids
//!        -> groups by name     -> pending entries by id, consumers by name -> their pending ids
//!        -> producers by name  -> the idempotent ids of their recent messages
//! ```
//! A stream has no packed form: its parts are small from the start, and trees of blocks grow without stalls.
//! It changes by [`StreamChange`]s, which are idempotent: an entry is appended only if the stream is not past
//! its id, and every other change sets absolute state.
//!
//! Left out: Redis's radix tree. Where XINFO reports on that, it reports on the blocks here.

mod block;
mod entry;
mod group;
mod producers;
mod range;
#[cfg(test)]
mod tests;
mod trim;
mod undo;
mod whole;

use crate::defrag::{Mover, Relocate};
use crate::memory::allocation_bytes;
use crate::prefetch::prefetch_lines;
use crate::remains::{Remains, SlowToFree};
use block::Block;
use effect::{Elements, StreamChange, StreamId};
pub use entry::StreamEntry;
pub use group::{Consumer, Group, Pending};
pub use producers::Producers;
pub use range::{StreamRange, StreamRangeBack};
use std::collections::BTreeMap;
use stdx::Wall;
pub use trim::{Trim, Trimmed};
pub(crate) use undo::StreamUndo;

/// More blocks than this are split off the tree at once, instead of being removed one by one.
const SINGLE_BLOCKS_MAX: usize = 64;
/// Bytes of names' allocations beyond their own: two counts of references.
const SHARED_NAME_BYTES: usize = 16;

/// A stream, to read.
// Every XADD writes its fields, so they share no cache line with what another worker uses.
#[derive(Debug)]
#[repr(align(64))]
pub struct Stream {
    blocks: BTreeMap<StreamId, Block>,
    len: u64,
    /// The last entry that is there.
    newest: Option<StreamId>,
    /// No id that was ever appended is greater.
    last: StreamId,
    /// Greatest id that was deleted.
    deleted: StreamId,
    /// How many entries were ever appended.
    added: u64,
    groups: BTreeMap<Box<[u8]>, Group>,
    /// What the blocks take on the heap.
    block_bytes: usize,
    /// What the groups and consumers take, without what is pending.
    group_bytes: usize,
    /// Entries that are pending, in all groups.
    pending: usize,
    /// `None` while they are as in a new stream.
    producers: Option<Box<Producers>>,
}

/// Parts of a stream that are no longer in it.
#[derive(Debug)]
pub(crate) enum StreamParts {
    Blocks(BTreeMap<StreamId, Block>),
    Group(Group),
}

/// The empty stream, for a key that is about to get one.
pub(crate) static EMPTY: Stream = Stream::new();

impl Stream {
    pub(crate) const fn new() -> Stream {
        Stream {
            blocks: BTreeMap::new(),
            len: 0,
            newest: None,
            last: StreamId::MIN,
            deleted: StreamId::MIN,
            added: 0,
            groups: BTreeMap::new(),
            block_bytes: 0,
            group_bytes: 0,
            pending: 0,
            producers: None,
        }
    }

    /// How many entries there are.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// The last id: the next entry's is greater.
    pub fn last_id(&self) -> StreamId {
        self.last
    }

    /// Id of the first entry that is there.
    pub fn oldest_id(&self) -> Option<StreamId> {
        let (first, block) = self.blocks.first_key_value()?;
        block.entries(*first).next().map(|entry| entry.id())
    }

    /// How many entries were ever added up to this id, if that can be determined.
    pub fn entries_added_through(&self, id: StreamId) -> Option<u64> {
        let added = self.entries_added();
        let len = self.len();
        let last = self.last_id();
        if added == 0 {
            return Some(0);
        }
        if id == last || (len == 0 && id < last) {
            return Some(added);
        }
        if id > last {
            return None;
        }
        let first = self.oldest_id().unwrap_or_default();
        let deleted = self.max_deleted_id();
        if deleted != StreamId::MIN && deleted >= first {
            return None;
        }
        match id.cmp(&first) {
            std::cmp::Ordering::Less => Some(added.wrapping_sub(len)),
            std::cmp::Ordering::Equal => Some(added.wrapping_sub(len).wrapping_add(1)),
            std::cmp::Ordering::Greater => None,
        }
    }

    /// Id of the last entry that is there.
    pub fn newest_id(&self) -> Option<StreamId> {
        self.newest
    }

    /// Greatest id among the entries that were deleted; the least id if none was.
    pub fn max_deleted_id(&self) -> StreamId {
        self.deleted
    }

    /// How many entries were ever appended.
    pub fn entries_added(&self) -> u64 {
        self.added
    }

    /// In how many blocks the entries are.
    pub fn blocks_len(&self) -> usize {
        self.blocks.len()
    }

    /// The entries from one id to another, both included.
    pub fn range(&self, start: StreamId, end: StreamId) -> StreamRange<'_> {
        StreamRange::new(self, start, end)
    }

    /// Like [`Stream::range`], in reverse.
    pub fn range_back(&self, start: StreamId, end: StreamId) -> StreamRangeBack<'_> {
        StreamRangeBack::new(self, start, end)
    }

    /// The entry of this id.
    pub fn get(&self, id: StreamId) -> Option<StreamEntry<'_>> {
        self.range(id, id).next()
    }

    /// The groups with their names, in name order.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&[u8], &Group)> {
        self.groups.iter().map(|(name, group)| (&**name, group))
    }

    /// The group of this name.
    pub fn group(&self, name: &[u8]) -> Option<&Group> {
        self.groups.get(name)
    }

    /// Its idempotent producers.
    pub fn producers(&self) -> &Producers {
        self.producers.as_deref().unwrap_or(&producers::NONE)
    }

    /// The entries that are pending in a group and have been idle for `idle_min` milliseconds: released ones
    /// first, then the longest idle. Deleted entries are passed over.
    pub fn claimable<'s>(
        &'s self,
        group: &'s Group,
        idle_min: u64,
        now: Wall,
    ) -> impl Iterator<Item = (StreamEntry<'s>, &'s Pending)> {
        let idle =
            group.pending_by_age().take_while(move |(_, it)| now.0.saturating_sub(it.at().0) >= idle_min);
        idle.filter_map(|(id, pending)| Some((self.get(id)?, pending)))
    }

    /// Heap bytes, with an estimate for the trees.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.block_bytes
            + usize::from(self.added > 0) * root_of::<StreamId, Block>()
            + self.blocks.len() * share_of::<StreamId, Block>()
            + usize::from(!self.groups.is_empty()) * root_of::<Box<[u8]>, Group>()
            + self.group_bytes
            + self.pending * PENDING_BYTES
            + self.producers.as_deref().map_or(0, Producers::memory_bytes)
    }

    /// Prefetches what an append needs, `depth` pointers from here; true if more follows.
    #[inline]
    pub(crate) fn prefetch_end(&self, depth: usize) -> bool {
        if depth == 0 {
            prefetch_lines(self);
            return true;
        }
        let Some((first, block)) = self.blocks.last_key_value() else { return false };
        if depth == 1 {
            prefetch_lines(first);
            prefetch_lines(block);
        } else {
            block.prefetch_ends();
        }
        depth == 1
    }

    /// Applies a change. Large garbage goes to `remains`.
    pub(crate) fn change(&mut self, change: StreamChange<'_>, remains: &mut Vec<Remains>) {
        match change {
            StreamChange::Append { id, fields } => self.append(id, fields),
            StreamChange::Delete { ids } => ids.iter().for_each(|id| drop(self.delete(id))),
            StreamChange::Trim { through } => drop(self.trim(through, remains)),
            StreamChange::SetId { last, added, deleted } => {
                (self.last, self.added, self.deleted) = (last, added, deleted);
            }
            StreamChange::PutGroup { group, last, read } => self.put_group(group, last, read),
            StreamChange::RemoveGroup { group } => {
                if let Some(group) = self.take_group(group) {
                    discard_group(group, remains);
                }
            }
            StreamChange::SetIdempotence(_)
            | StreamChange::PutIid { .. }
            | StreamChange::RemoveIid { .. }
            | StreamChange::TrimIids { .. } => self.change_producers(change),
            _ => self.change_group(change),
        }
    }

    fn change_producers(&mut self, change: StreamChange<'_>) {
        self.producers.get_or_insert_with(|| Box::new(Producers::new())).change(change);
        self.producers.take_if(|producers| producers.is_initial());
    }

    fn append(&mut self, id: StreamId, fields: Elements<'_>) {
        if id <= self.last {
            return;
        }
        self.last = id;
        self.added += 1;
        if self.newest.is_none_or(|newest| newest < id) {
            self.newest = Some(id);
            self.store(id, fields);
        } else {
            self.insert(id, fields);
        }
    }

    /// Stores an entry before others, unless it exists. Needed for snapshot parts that arrive after later
    /// appends, and for replaying, over a state that has some, appends made after the last id was set back.
    #[cold]
    fn insert(&mut self, id: StreamId, fields: Elements<'_>) {
        if let Some((&first, block)) = self.blocks.range_mut(..=id).next_back()
            && let Some(next) = block.first_from(first, id)
        {
            if next == id {
                return;
            }
            // Any number of entries may follow into this gap.
            let later = block.split_off(first, next);
            self.block_bytes += later.heap_bytes();
            self.blocks.insert(next, later);
        }
        self.store(id, fields);
    }

    /// Stores an entry behind all others of its block, or in a new one.
    fn store(&mut self, id: StreamId, fields: Elements<'_>) {
        self.len += 1;
        let before = match self.newest == Some(id) {
            true => self.blocks.last_entry().map(|last| (*last.key(), last.into_mut())),
            false => self.blocks.range_mut(..=id).next_back().map(|(first, block)| (*first, block)),
        };
        if let Some((first, block)) = before {
            self.block_bytes -= block.heap_bytes();
            let has_room = block.has_room(fields) || block.count() == 0;
            if has_room {
                block.push(first, id, fields);
            } else {
                block.close();
            }
            self.block_bytes += block.heap_bytes();
            if has_room {
                return;
            }
        }
        let block = Block::of(id, fields);
        self.block_bytes += block.heap_bytes();
        self.blocks.insert(id, block);
    }

    /// Deletes an entry; returns its block if that is now empty.
    fn delete(&mut self, id: StreamId) -> Option<(StreamId, Block)> {
        self.deleted = self.deleted.max(id);
        let (&first, block) = self.blocks.range_mut(..=id).next_back()?;
        if !block.remove(first, id) {
            return None;
        }
        self.len -= 1;
        let mut emptied = None;
        if block.count() == 0 {
            self.block_bytes -= block.heap_bytes();
            emptied = self.blocks.remove_entry(&first);
        }
        if self.newest == Some(id) {
            self.newest = self.find_newest();
        }
        emptied
    }

    /// Trims; returns the block in which the trim ends, if that is now empty.
    fn trim(&mut self, through: StreamId, remains: &mut Vec<Remains>) -> Option<(StreamId, Block)> {
        let whole: Vec<StreamId> = self.blocks_through(through).take(SINGLE_BLOCKS_MAX + 1).collect();
        if whole.len() > SINGLE_BLOCKS_MAX {
            remains.push(Box::new(StreamParts::Blocks(self.part(through))));
        } else {
            for first in whole {
                let Some(block) = self.blocks.remove(&first) else { continue };
                self.len -= block.count() as u64;
                self.block_bytes -= block.heap_bytes();
            }
        }
        let mut emptied = None;
        if let Some(mut first) = self.blocks.first_entry()
            && *first.key() <= through
        {
            let key = *first.key();
            self.len -= first.get_mut().remove_through(key, through) as u64;
            if first.get().count() == 0 {
                self.block_bytes -= first.get().heap_bytes();
                emptied = Some(first.remove_entry());
            }
        }
        if self.newest.is_some_and(|newest| newest <= through) {
            self.newest = self.find_newest();
        }
        emptied
    }

    /// First ids of the blocks that lie wholly at or before `through`, possibly without the last of them.
    fn blocks_through(&self, through: StreamId) -> impl Iterator<Item = StreamId> {
        let mut blocks = self.blocks.keys().copied().peekable();
        std::iter::from_fn(move || {
            let first = blocks.next()?;
            blocks.peek().is_some_and(|next| *next <= through).then_some(first)
        })
    }

    /// Splits off the blocks that lie wholly at or before `through`, possibly without the last of them.
    fn part(&mut self, through: StreamId) -> BTreeMap<StreamId, Block> {
        let Some((&last, _)) = self.blocks.range(..=through).next_back() else { return BTreeMap::new() };
        let kept = self.blocks.split_off(&last);
        let blocks = std::mem::replace(&mut self.blocks, kept);
        for block in blocks.values() {
            self.len -= block.count() as u64;
            self.block_bytes -= block.heap_bytes();
        }
        blocks
    }

    fn find_newest(&self) -> Option<StreamId> {
        let (first, block) = self.blocks.last_key_value()?;
        block.entries(*first).last().map(|entry| entry.id())
    }

    fn put_group(&mut self, name: &[u8], last: StreamId, read: Option<u64>) {
        match self.groups.get_mut(name) {
            Some(group) => group.set(last, read),
            None => {
                self.group_bytes += bytes_of_group(name);
                self.groups.insert(name.into(), Group::new(last, read));
            }
        }
    }

    fn take_group(&mut self, name: &[u8]) -> Option<Group> {
        let group = self.groups.remove(name)?;
        let consumer_bytes: usize = group.consumers().map(|(name, _)| bytes_of_consumer(name)).sum();
        self.group_bytes -= bytes_of_group(name) + consumer_bytes;
        self.pending -= group.pending_len();
        Some(group)
    }

    /// Changes a group that is there.
    fn change_group(&mut self, change: StreamChange<'_>) {
        let name = match change {
            StreamChange::PutConsumer { group, .. }
            | StreamChange::RemoveConsumer { group, .. }
            | StreamChange::PutPending { group, .. }
            | StreamChange::PutReleased { group, .. }
            | StreamChange::RemovePending { group, .. } => group,
            _ => return,
        };
        let Some(group) = self.groups.get_mut(name) else { return };
        match change {
            StreamChange::PutConsumer { consumer, seen, active, .. } => {
                let is_new = group.put_consumer(consumer, seen, active);
                self.group_bytes += if is_new { bytes_of_consumer(consumer) } else { 0 };
            }
            StreamChange::RemoveConsumer { consumer, .. } => {
                if let Some(pending) = group.remove_consumer(consumer) {
                    self.pending -= pending;
                    self.group_bytes -= bytes_of_consumer(consumer);
                }
            }
            StreamChange::PutPending { consumer, deliveries, .. } => {
                for delivery in deliveries.iter() {
                    if group.consumer(consumer).is_none() && group.put_consumer(consumer, delivery.at, None) {
                        self.group_bytes += bytes_of_consumer(consumer);
                    }
                    self.pending += usize::from(group.put_pending(consumer, delivery));
                }
            }
            StreamChange::PutReleased { releases, .. } => {
                self.pending += releases.iter().filter(|release| group.put_released(*release)).count();
            }
            StreamChange::RemovePending { ids, .. } => {
                self.pending -= ids.iter().filter(|id| group.remove_pending(*id)).count();
            }
            _ => {}
        }
    }
}

impl SlowToFree for StreamParts {
    fn allocations(&self) -> usize {
        match self {
            StreamParts::Blocks(blocks) => blocks.len(),
            StreamParts::Group(group) => group.pending_len(),
        }
    }

    fn memory_bytes(&self) -> usize {
        match self {
            StreamParts::Blocks(blocks) => {
                let bytes: usize = blocks.values().map(Block::heap_bytes).sum();
                bytes + blocks.len() * share_of::<StreamId, Block>()
            }
            StreamParts::Group(group) => {
                let consumers: usize = group.consumers().map(|(name, _)| bytes_of_consumer(name)).sum();
                consumers + group.pending_len() * PENDING_BYTES
            }
        }
    }
}

/// What a pending entry takes in its three orders.
const PENDING_BYTES: usize =
    share_of::<StreamId, Pending>() + share_of::<StreamId, ()>() + share_of::<(u64, u64), StreamId>();

/// Leaves a group in `remains` if it may take long to free.
fn discard_group(group: Group, remains: &mut Vec<Remains>) {
    if group.pending_len() > SINGLE_BLOCKS_MAX {
        remains.push(Box::new(StreamParts::Group(group)));
    }
}

/// With the roots of the trees that its first read makes.
fn bytes_of_group(name: &[u8]) -> usize {
    share_of::<Box<[u8]>, Group>()
        + name.len()
        + root_of::<Box<[u8]>, Consumer>()
        + root_of::<StreamId, Pending>()
        + root_of::<(u64, u64), StreamId>()
}

fn bytes_of_consumer(name: &[u8]) -> usize {
    share_of::<Box<[u8]>, Consumer>() + name.len() + SHARED_NAME_BYTES + root_of::<StreamId, ()>()
}

/// What an entry of a tree takes on average: nodes of the tree are two thirds full.
const fn share_of<K, V>() -> usize {
    size_of::<(K, V)>() * 3 / 2
}

/// What the root of a tree takes beyond the share of its first entry. It stays when the tree is emptied.
const fn root_of<K, V>() -> usize {
    // As the standard library has them.
    const NODE_ENTRIES: usize = 11;
    const NODE_HEADER_BYTES: usize = 16;
    allocation_bytes(NODE_HEADER_BYTES + NODE_ENTRIES * size_of::<(K, V)>()) - share_of::<K, V>()
}

impl Relocate for Stream {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.small_map(&mut self.groups);
        mover.each(3, |mover, part| match part {
            0 => mover.map(&mut self.blocks),
            1 => mover.values(&mut self.blocks),
            _ => mover.first_values(&mut self.groups),
        });
    }
}
