//! A copy of a partition that is made while commands run, for a snapshot.
//!
//! It is taken piece by piece, and what is written meanwhile goes between the pieces: all of it, applied in order, is the partition as it
//! was at the end. Pieces are handed out as they are taken, because one partition may be all that a node holds.

use super::Shared;
use crate::partition::journal::Copying;
use crate::partition::locks::PartitionLocks;
use std::sync::Arc;
use stdx::{Cursor, Epoch, PartitionId};

/// How much of the rest is taken for what was written meanwhile: more than as much, or a queue that grows would have no end.
const CATCH_UP_PERCENT: usize = 150;

/// Why there is no copy of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoCopy {
    /// This node holds nothing of it.
    NotHeld,
    /// It is being synced from its primary, or changed roles meanwhile: worth another try.
    NotNow,
}

/// A copy under way; dropping it gives it up. Of one partition there may be one at a time.
pub struct LiveCopy {
    cells: Arc<PartitionLocks>,
    partition: PartitionId,
    born: Epoch,
    /// Where the next piece begins, if there is one.
    cursor: Option<Cursor>,
    written_bytes: usize,
}

impl Shared {
    /// Begins a copy of a partition.
    ///
    /// # Errors
    /// When this node has no whole copy itself.
    pub fn begin_copy(&self, partition: PartitionId) -> Result<LiveCopy, NoCopy> {
        let cells = self.cells();
        let mut state = cells.get(partition).ok_or(NoCopy::NotHeld)?.state.lock();
        if !state.is_whole().ok_or(NoCopy::NotHeld)? {
            return Err(NoCopy::NotNow);
        }
        state.copying = Some(Copying::default());
        let born = state.born();
        drop(state);
        Ok(LiveCopy { cells, partition, born, cursor: Some(Cursor::default()), written_bytes: 0 })
    }

    /// All pieces of a copy of a partition at once.
    ///
    /// # Errors
    /// When this node has no whole copy itself, or loses it meanwhile.
    pub fn copy_partition(&self, partition: PartitionId) -> Result<Vec<Vec<u8>>, NoCopy> {
        let (mut copy, mut pieces) = (self.begin_copy(partition)?, Vec::new());
        while !copy.is_complete() {
            pieces.extend(copy.take(|| {})?);
        }
        Ok(pieces)
    }
}

impl LiveCopy {
    /// The epoch in which the partition's life began.
    pub fn born(&self) -> Epoch {
        self.born
    }

    /// Whether the last piece was taken.
    pub fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// Bytes that commands have added to the pieces so far.
    pub fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// The next pieces, encoded effects: what was written since the last call, and half as much again of the rest, so that the copy gets on
    /// however seldom this is called. Holds the partition's lock for one piece at a time. With the last one `at_end` is called under the lock,
    /// in the moment as of which the copy has the partition.
    ///
    /// # Errors
    /// When the partition has changed roles or begun anew since the copy was begun: all its pieces are void.
    pub fn take(&mut self, at_end: impl FnOnce()) -> Result<Vec<Vec<u8>>, NoCopy> {
        let cell = self.cells.get(self.partition).ok_or(NoCopy::NotHeld)?;
        let (mut pieces, mut taken_bytes, mut owed_bytes) = (Vec::new(), 0, None);
        while let Some(cursor) = self.cursor.filter(|_| owed_bytes.is_none_or(|owed| taken_bytes < owed)) {
            let mut state = cell.state.lock();
            let is_same_life = state.born() == self.born;
            let copying = state.copying.as_mut().filter(|_| is_same_life).ok_or(NoCopy::NotNow)?;
            let written = std::mem::take(&mut copying.written);
            let (piece, next) = state.piece(cursor);
            owed_bytes.get_or_insert(written.len() * CATCH_UP_PERCENT / 100);
            taken_bytes += piece.len();
            self.written_bytes += written.len();
            pieces.extend([written, piece].into_iter().filter(|bytes| !bytes.is_empty()));
            self.cursor = next;
            if next.is_none() {
                state.copying = None;
                at_end();
                break;
            }
        }
        Ok(pieces)
    }
}

impl Drop for LiveCopy {
    fn drop(&mut self) {
        if !self.is_complete()
            && let Some(cell) = self.cells.get(self.partition)
        {
            let copying = cell.state.lock().copying.take();
            // Not under the lock.
            drop(copying);
        }
    }
}
