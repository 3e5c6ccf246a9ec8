//! The inverse of a change of a stream.
//!
//! Blocks are restored byte for byte, since their boundaries decide what an approximate trim removes. Changes
//! of groups and producers set absolute state, so their inverses are changes too; only a removed group is
//! kept as it is.

use super::block::{Block, BlockUndo};
use super::{Group, Producers, SINGLE_BLOCKS_MAX, Stream, StreamParts};
use crate::remains::Remains;
use effect::{Delivery, Effect, Items, RecordBuilder, StreamChange, StreamId};
use std::collections::BTreeMap;

/// A stream before a change.
#[derive(Debug)]
pub(crate) struct StreamUndo {
    len: u64,
    newest: Option<StreamId>,
    last: StreamId,
    deleted: StreamId,
    added: u64,
    group_bytes: usize,
    pending: usize,
    /// The block that an append has begun, and the one that it has split off.
    new_blocks: [Option<StreamId>; 2],
    /// Blocks that are gone, as they were then.
    removed_blocks: BTreeMap<StreamId, Block>,
    /// Changes within blocks, oldest first.
    edits: Vec<(StreamId, BlockUndo)>,
    removed_group: Option<(Box<[u8]>, Group)>,
    /// Changes that restore a group or producers, as effects without a key.
    inverses: RecordBuilder,
    /// The sequence numbers of the deliveries and iids among them, which effects do not carry.
    sequences: Vec<u64>,
}

impl Stream {
    /// Makes a change and gives its inverse.
    pub(crate) fn change_recorded(
        &mut self,
        change: StreamChange<'_>,
        remains: &mut Vec<Remains>,
    ) -> StreamUndo {
        let mut undo = StreamUndo::of(self);
        match change {
            StreamChange::Append { id, fields } => {
                let (blocks, mut next) = (self.blocks.len(), None);
                if let Some((&first, block)) = self.blocks.range(..=id).next_back() {
                    let edit = if self.newest.is_none_or(|newest| newest < id) {
                        block.before_push()
                    } else {
                        next = block.first_from(first, id).filter(|next| *next > id);
                        block.before(first, id..=StreamId::MAX)
                    };
                    undo.edits.push((first, edit));
                }
                self.append(id, fields);
                let split_off = next.filter(|_| self.blocks.len() > blocks);
                let has_begun = self.blocks.len() > blocks + usize::from(split_off.is_some());
                undo.new_blocks = [has_begun.then_some(id), split_off];
            }
            StreamChange::Delete { ids } => {
                for id in ids.iter() {
                    let block = self.blocks.range(..=id).next_back();
                    undo.edits.extend(block.map(|(&first, block)| (first, block.before(first, id..=id))));
                    undo.removed_blocks.extend(self.delete(id));
                }
            }
            StreamChange::Trim { through } => {
                if self.blocks_through(through).next().is_some() {
                    undo.removed_blocks = self.part(through);
                }
                if let Some((&first, block)) =
                    self.blocks.first_key_value().filter(|(first, _)| **first <= through)
                {
                    undo.edits.push((first, block.before(first, first..=through)));
                }
                undo.removed_blocks.extend(self.trim(through, remains));
            }
            StreamChange::RemoveGroup { group } => {
                undo.removed_group = self.take_group(group).map(|removed| (group.into(), removed));
            }
            _ => {
                self.before_change(change, &mut |change| {
                    undo.sequences.extend(self.sequence_of(change));
                    undo.inverses.push(&Effect::ChangeStream { db: 0, key: b"", change });
                });
                self.change(change, remains);
            }
        }
        undo
    }

    /// Restores what was there before the last change that is not rolled back yet.
    pub(crate) fn roll_back(&mut self, undo: StreamUndo, remains: &mut Vec<Remains>) {
        for block in undo.new_blocks.iter().flatten().filter_map(|first| self.blocks.remove(first)) {
            self.block_bytes -= block.heap_bytes();
        }
        for (first, block) in undo.removed_blocks {
            self.block_bytes += block.heap_bytes();
            self.blocks.insert(first, block);
        }
        for (first, edit) in undo.edits.into_iter().rev() {
            let block = self.blocks.get_mut(&first).expect("all blocks are back");
            self.block_bytes -= block.heap_bytes();
            block.roll_back(edit);
            self.block_bytes += block.heap_bytes();
        }
        self.groups.extend(undo.removed_group);
        // Restored iids may be the first of new producers, which must not use their numbers again.
        let last_sequence = undo.sequences.iter().copied().max().unwrap_or(0);
        let mut sequences = undo.sequences.into_iter();
        for effect in effect::decode(undo.inverses.bytes()) {
            let Ok(Effect::ChangeStream { change, .. }) = effect else {
                unreachable!("changes of a stream were encoded");
            };
            if matches!(change, StreamChange::PutIid { .. }) {
                self.producers
                    .get_or_insert_with(|| Box::new(Producers::new()))
                    .continue_after(last_sequence);
            }
            self.change(change, remains);
            if self.sequence_of(change).is_some() {
                self.restore_sequence(change, sequences.next().expect("it was noted with the inverse"));
            }
        }
        (self.len, self.newest, self.last) = (undo.len, undo.newest, undo.last);
        (self.deleted, self.added) = (undo.deleted, undo.added);
        (self.group_bytes, self.pending) = (undo.group_bytes, undo.pending);
    }

    /// The sequence number of the delivery or iid that an inverse restores, if it does.
    fn sequence_of(&self, inverse: StreamChange<'_>) -> Option<u64> {
        match inverse {
            StreamChange::PutPending { group, deliveries, .. } => {
                self.group(group)?.sequence_of(deliveries.iter().next()?.id)
            }
            StreamChange::PutIid { producer, iid, .. } => self.producers().sequence_of(producer, iid),
            _ => None,
        }
    }

    fn restore_sequence(&mut self, inverse: StreamChange<'_>, sequence: u64) {
        match (inverse, &mut self.producers) {
            (StreamChange::PutPending { group, deliveries, .. }, _) => {
                if let Some((group, delivery)) = self.groups.get_mut(group).zip(deliveries.iter().next()) {
                    group.restore_sequence(delivery.id, sequence);
                }
            }
            (StreamChange::PutIid { producer, iid, .. }, Some(producers)) => {
                producers.restore_sequence(producer, iid, sequence);
            }
            _ => {}
        }
    }

    /// Visits, in the order to apply them, the changes that undo one of a group or of producers.
    fn before_change(&self, change: StreamChange<'_>, visit: &mut dyn FnMut(StreamChange<'_>)) {
        match change {
            StreamChange::PutGroup { group: name, .. } => visit(match self.group(name) {
                Some(group) => {
                    StreamChange::PutGroup { group: name, last: group.last_id(), read: group.entries_read() }
                }
                None => StreamChange::RemoveGroup { group: name },
            }),
            StreamChange::PutConsumer { group, consumer, .. } => {
                self.consumer_as_change(group, consumer, visit);
            }
            StreamChange::RemoveConsumer { group, consumer } => {
                self.consumer_as_change(group, consumer, visit);
                let former = self.group(group).and_then(|group| group.consumer(consumer));
                let ids =
                    former.into_iter().flat_map(|former| former.pending_range(StreamId::MIN..=StreamId::MAX));
                ids.for_each(|id| self.pending_as_change(group, id, visit));
            }
            StreamChange::PutPending { group, consumer, deliveries } => {
                deliveries.iter().for_each(|delivery| self.pending_as_change(group, delivery.id, visit));
                self.consumer_as_change(group, consumer, visit);
            }
            StreamChange::RemovePending { group, ids } => {
                ids.iter().for_each(|id| self.pending_as_change(group, id, visit));
            }
            StreamChange::PutReleased { group, releases } => {
                releases.iter().for_each(|release| self.pending_as_change(group, release.id, visit));
            }
            _ => self.producers().before_change(change, visit),
        }
    }

    /// Visits the change that restores a consumer's current state.
    fn consumer_as_change(&self, group: &[u8], consumer: &[u8], visit: &mut dyn FnMut(StreamChange<'_>)) {
        visit(match self.group(group).and_then(|group| group.consumer(consumer)) {
            Some(now) => {
                StreamChange::PutConsumer { group, consumer, seen: now.seen(), active: now.active() }
            }
            None => StreamChange::RemoveConsumer { group, consumer },
        });
    }

    /// Visits the change that restores an entry's current pending state.
    fn pending_as_change(&self, group: &[u8], id: StreamId, visit: &mut dyn FnMut(StreamChange<'_>)) {
        match self.group(group).and_then(|group| group.pending(id)) {
            Some(now) if let Some(consumer) = now.consumer() => {
                let deliveries = [Delivery { id, at: now.at(), count: now.count() }];
                visit(StreamChange::PutPending { group, consumer, deliveries: Items::new(&deliveries) });
            }
            Some(now) => {
                visit(StreamChange::PutReleased { group, releases: Items::new(&[now.as_release(id)]) });
            }
            None => visit(StreamChange::RemovePending { group, ids: Items::new(&[id]) }),
        }
    }
}

impl StreamUndo {
    fn of(stream: &Stream) -> StreamUndo {
        let Stream { len, newest, last, deleted, added, group_bytes, pending, .. } = *stream;
        StreamUndo {
            len,
            newest,
            last,
            deleted,
            added,
            group_bytes,
            pending,
            new_blocks: [None; 2],
            removed_blocks: BTreeMap::new(),
            edits: Vec::new(),
            removed_group: None,
            inverses: RecordBuilder::new(),
            sequences: Vec::new(),
        }
    }

    /// Leaves what may take long to free in `remains`.
    pub(crate) fn discard(self, remains: &mut Vec<Remains>) {
        if self.removed_blocks.len() > SINGLE_BLOCKS_MAX {
            remains.push(Box::new(StreamParts::Blocks(self.removed_blocks)));
        }
        if let Some((_, group)) = self.removed_group {
            super::discard_group(group, remains);
        }
    }
}
