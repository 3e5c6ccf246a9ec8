//! Small records wait here for the log's buffer, so that workers do not share its lock.
//!
//! Each partition has one stage, which keeps its records in order. Whoever locks the buffer first empties all stages
//! into it, in the order of the records' stamps. So a torn log still ends with a state that the node has had.

use crate::FRAME_HEADER_BYTES;
use crate::frame::Header;
use crossbeam_utils::CachePadded;
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A longer record goes straight to the buffer: the lock costs less than another copy.
pub(crate) const STAGED_BYTES_MAX: usize = 4 * 1024;
/// The stages are emptied once one has so much.
const STAGE_BYTES_MAX: usize = 32 * 1024;

thread_local! {
    static LAST_STAMP: Cell<u64> = const { Cell::new(0) };
}

pub(crate) struct Stages {
    all: Box<[CachePadded<Mutex<Stage>>]>,
    /// The capacity of their buffers and of those in [`Taken`], when they were last emptied.
    held_bytes: AtomicUsize,
}

/// Frames, one after another, with the stamp and the header of each.
#[derive(Default)]
struct Stage {
    bytes: Vec<u8>,
    frames: Vec<(u64, Header)>,
    last_stamp: u64,
}

/// What was taken from the stages. Its buffers serve them again.
#[derive(Default)]
pub(crate) struct Taken {
    bytes: Vec<Vec<u8>>,
    /// Stamp, header, stage and offset.
    frames: Vec<(u64, Header, usize, usize)>,
}

impl Stages {
    pub(crate) fn new(count: usize) -> Stages {
        Stages { all: (0..count.max(1)).map(|_| CachePadded::default()).collect(), held_bytes: 0.into() }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }

    /// Returns whether the stages are to be emptied now.
    pub(crate) fn push(
        &self,
        header: Header,
        encoded: &[u8; FRAME_HEADER_BYTES],
        payload: &[u8],
        nanos: u64,
    ) -> bool {
        let stage = &mut *lock(&self.all[usize::from(header.partition.0) % self.all.len()]);
        // A hybrid logical clock: it keeps the order within a thread and within a stage, however coarse the time is.
        stage.last_stamp = nanos.max(stage.last_stamp.max(LAST_STAMP.get()) + 1);
        LAST_STAMP.set(stage.last_stamp);
        stage.frames.push((stage.last_stamp, header));
        stage.bytes.extend_from_slice(encoded);
        stage.bytes.extend_from_slice(payload);
        stage.bytes.len() > STAGE_BYTES_MAX - STAGED_BYTES_MAX - FRAME_HEADER_BYTES
    }

    /// Empties all at one instant, so that no record is taken without those before it.
    pub(crate) fn take(&self, taken: &mut Taken) {
        taken.bytes.resize_with(self.all.len(), Vec::new);
        taken.frames.clear();
        let mut held_bytes = 0;
        let mut stages: Vec<_> = self.all.iter().map(|stage| lock(stage)).collect();
        for (index, (stage, bytes)) in stages.iter_mut().zip(&mut taken.bytes).enumerate() {
            bytes.clear();
            std::mem::swap(&mut stage.bytes, bytes);
            held_bytes +=
                capacity_bytes(bytes) + capacity_bytes(&stage.bytes) + capacity_bytes(&stage.frames);
            let mut offset = 0;
            for (stamp, header) in stage.frames.drain(..) {
                taken.frames.push((stamp, header, index, offset));
                offset += header.frame_bytes() as usize;
            }
        }
        drop(stages);
        taken.frames.sort_by_key(|(stamp, ..)| *stamp);
        held_bytes += capacity_bytes(&taken.frames);
        // It shares a cache line with what every writer reads.
        if held_bytes != self.held_bytes() {
            self.held_bytes.store(held_bytes, Relaxed);
        }
    }
}

impl Taken {
    /// Each frame's header, the same encoded, and its payload.
    pub(crate) fn frames(&self) -> impl Iterator<Item = (&Header, &[u8; FRAME_HEADER_BYTES], &[u8])> {
        self.frames.iter().map(|(_, header, stage, offset)| {
            let (encoded, rest) =
                self.bytes[*stage][*offset..].split_first_chunk().expect("a frame has a header");
            (header, encoded, &rest[..header.length as usize])
        })
    }
}

fn capacity_bytes<T>(items: &Vec<T>) -> usize {
    items.capacity() * size_of::<T>()
}

/// Only a lack of memory could interrupt a change, and that ends the process.
fn lock(stage: &Mutex<Stage>) -> MutexGuard<'_, Stage> {
    stage.lock().unwrap_or_else(PoisonError::into_inner)
}
