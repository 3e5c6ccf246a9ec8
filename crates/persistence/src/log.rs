//! The side of the log that workers append to.
//!
//! Appending copies a frame into a buffer under a short lock and never waits for the disk. The
//! [`crate::Flusher`] swaps buffers and writes one while the next fills. A position counts the bytes ever
//! appended; a commit gate compares its record's with [`Appender::written`] or [`Appender::durable`].
//!
//! Several workers [stage](crate::stages) their small records, and seldom take that lock.
//!
//! The lock also guards a small table with every partition's state in the log, for three purposes: a frame
//! that recovery would refuse is refused here, while the bug can still be traced; frames that refer to the
//! previous record get its sequence from the table; and a snapshot can prove that it covers every partition.

use crate::fields::Fields;
use crate::frame::{Header, Seed};
use crate::stages::{STAGED_BYTES_MAX, Stages, Taken};
use crate::track::{Hold, Track};
use crate::{AppendError, FRAME_HEADER_BYTES, Failure, Kind};
use crossbeam_utils::CachePadded;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use stdx::prefetch::prefetch_address;
use stdx::{Mono, PartitionId, Seq};

/// Capacity that an empty buffer keeps.
const RETAINED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Offsets past the last frame that are prefetched for the next ones.
const AHEAD_BYTES: [usize; 3] = [256, 320, 384];

/// Bytes appended to the log by this process, up to and including some frame.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Position(pub u64);

/// What appenders, the flusher and snapshots of one log have in common.
pub(crate) struct Shared {
    pub(crate) seed: Seed,
    buffer: CachePadded<Mutex<Buffer>>,
    stages: OnceLock<Stages>,
    /// Number of the segment that is written to.
    pub(crate) segment: AtomicU64,
    written: AtomicU64,
    durable: AtomicU64,
    failure: OnceLock<Failure>,
}

/// Frames that wait for the flusher.
pub(crate) struct Buffer {
    /// Begins with room for the flusher's mark, so that mark and frames are one write.
    bytes: Vec<u8>,
    end: Position,
    places: Vec<Place>,
    /// Records since the log was opened.
    records: u64,
    taken: Taken,
}

/// A partition in the log.
#[derive(Clone, Copy, Debug, Default)]
struct Place {
    track: Track,
    /// Where it was last emptied, dropped or began a resync: nothing earlier matters once this is durable.
    voided: Position,
    /// Number of the newest snapshot it was marked for; 0 for none.
    mark: u64,
}

impl Shared {
    /// A newly opened log, with the partition states in `tracks`.
    pub(crate) fn new(seed: Seed, segment: u64, tracks: &BTreeMap<PartitionId, Track>) -> Arc<Shared> {
        let mut buffer = Buffer {
            bytes: empty_bytes(),
            end: Position(0),
            places: Vec::new(),
            records: 0,
            taken: Taken::default(),
        };
        for (partition, track) in tracks {
            buffer.place(*partition).track = *track;
        }
        Arc::new(Shared {
            seed,
            buffer: Mutex::new(buffer).into(),
            stages: OnceLock::new(),
            segment: AtomicU64::new(segment),
            written: AtomicU64::new(0),
            durable: AtomicU64::new(0),
            failure: OnceLock::new(),
        })
    }

    /// The buffer with all that was staged, unless the log has failed.
    pub(crate) fn lock(&self) -> Result<MutexGuard<'_, Buffer>, Failure> {
        let buffer = self.buffer.lock();
        let mut buffer = buffer.map_err(|_| self.fail("a thread panicked while it appended"))?;
        self.check()?;
        if let Some(stages) = self.stages.get() {
            buffer.take_from(stages).map_err(|error| self.fail(format!("a record was refused: {error}")))?;
        }
        Ok(buffer)
    }

    /// Whether the log still works.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.failure.get().map_or(Ok(()), |failure| Err(failure.clone()))
    }

    /// Fails the log permanently; returns the first failure.
    pub(crate) fn fail(&self, why: impl ToString) -> Failure {
        self.failure.get_or_init(|| Failure(why.to_string().into())).clone()
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        self.failure.get().cloned()
    }

    /// Swaps the buffer with the emptied `spare` and returns the end position. `spare` then holds the frames,
    /// after space for one frame header.
    pub(crate) fn take(&self, spare: &mut Vec<u8>) -> Result<Position, Failure> {
        Ok(self.lock()?.swap(spare))
    }

    /// Like [`Shared::take`], with one more frame at the end. The caller writes its payload.
    pub(crate) fn take_with(&self, header: &Header, spare: &mut Vec<u8>) -> Result<Position, AppendError> {
        let mut buffer = self.lock()?;
        buffer.push(header, &header.encode(self.seed), &[])?;
        Ok(buffer.swap(spare))
    }

    pub(crate) fn set_written(&self, position: Position) {
        self.written.store(position.0, Ordering::Release);
    }

    pub(crate) fn set_durable(&self, position: Position) {
        self.durable.store(position.0, Ordering::Release);
    }

    pub(crate) fn durable(&self) -> Position {
        Position(self.durable.load(Ordering::Acquire))
    }
}

/// The payload of a mark: the snapshot's number, and whether the partition was complete.
fn encode_mark(snapshot: u64, whole: bool) -> [u8; 9] {
    let mut payload = [u8::from(whole); 9];
    payload[..8].copy_from_slice(&snapshot.to_le_bytes());
    payload
}

/// What the payload of a mark says; `None` if it is not one.
pub(crate) fn decode_mark(payload: &[u8]) -> Option<(u64, bool)> {
    let mut fields = Fields(payload);
    let mark = (fields.u64()?, fields.u8()? != 0);
    fields.0.is_empty().then_some(mark)
}

fn empty_bytes() -> Vec<u8> {
    vec![0; FRAME_HEADER_BYTES]
}

impl Buffer {
    pub(crate) fn end(&self) -> Position {
        self.end
    }

    fn take_from(&mut self, stages: &Stages) -> Result<(), AppendError> {
        let mut taken = std::mem::take(&mut self.taken);
        stages.take(&mut taken);
        for (header, encoded, payload) in taken.frames() {
            self.push(header, encoded, payload)?;
        }
        self.taken = taken;
        Ok(())
    }

    fn swap(&mut self, spare: &mut Vec<u8>) -> Position {
        spare.clear();
        spare.shrink_to(RETAINED_BYTES_MAX);
        spare.resize(FRAME_HEADER_BYTES, 0);
        std::mem::swap(&mut self.bytes, spare);
        self.end
    }

    fn place(&mut self, partition: PartitionId) -> &mut Place {
        let index = usize::from(partition.0);
        if index >= self.places.len() {
            self.places.resize(index + 1, Place::default());
        }
        self.places.get_mut(index).expect("it was made long enough")
    }

    /// Takes a frame; `encoded` is its header.
    fn push(
        &mut self,
        header: &Header,
        encoded: &[u8; FRAME_HEADER_BYTES],
        payload: &[u8],
    ) -> Result<Position, AppendError> {
        let out_of_order = |what| AppendError::OutOfOrder { partition: header.partition, what };
        let end = Position(self.end.0 + header.frame_bytes());
        let place = self.place(header.partition);
        place.track.admit(header.kind, header.seq).map_err(out_of_order)?;
        if matches!(header.kind, Kind::Emptied | Kind::CopyBegun | Kind::Dropped) {
            place.voided = end;
        }
        self.bytes.reserve(FRAME_HEADER_BYTES + payload.len());
        self.bytes.extend_from_slice(encoded);
        self.bytes.extend_from_slice(payload);
        // Unlocking waits for all stores, and these cache lines were last used a whole buffer ago.
        let next = self.bytes.as_ptr_range().end;
        AHEAD_BYTES.into_iter().for_each(|ahead| prefetch_address(next.wrapping_add(ahead)));
        self.end = end;
        self.records += u64::from(header.kind == Kind::Effects);
        Ok(end)
    }

    /// Checks that every held partition is in `snapshot` (begun at `since`) or began after it. Returns how
    /// far the log must be durable for that to hold after a crash, or a missing partition.
    pub(crate) fn coverage(&self, snapshot: u64, since: Position) -> Result<Position, PartitionId> {
        let mut durable = Position(0);
        for (index, place) in (0..).zip(&self.places) {
            if place.mark == snapshot {
                continue;
            }
            if place.track.hold != Hold::Nothing && place.voided <= since {
                return Err(PartitionId(index));
            }
            // Without this frame recovery would look for what was before.
            durable = durable.max(place.voided);
        }
        Ok(durable)
    }
}

/// Appends to the log; a clone appends to the same. Cheap to clone, and used by any number of threads.
///
/// The caller must append the frames of one partition in their order (under the partition's lock, say).
#[derive(Clone)]
pub struct Appender {
    pub(crate) shared: Arc<Shared>,
}

impl Appender {
    /// Appends a held partition's write: its sequence and encoded effects. Copies them and returns at once.
    /// Fails with [`AppendError`]; nothing was appended then.
    pub fn append(&self, partition: PartitionId, seq: Seq, effects: &[u8]) -> Result<Position, AppendError> {
        self.push(Kind::Effects, partition, seq, effects)
    }

    /// Gives [`Appender::stage`] so many stages, unless it has some.
    pub fn use_stages(&self, count: usize) {
        self.shared.stages.get_or_init(|| Stages::new(count));
    }

    /// The memory that the stages keep, whether or not they hold records.
    pub fn stage_bytes(&self) -> usize {
        self.shared.stages.get().map_or(0, Stages::held_bytes)
    }

    /// Like [`Appender::append`] for a record whose position nobody needs: there is one only now and then. `now` reads
    /// a monotonic clock. A record that is out of order fails the log later.
    pub fn stage(
        &self,
        partition: PartitionId,
        seq: Seq,
        effects: &[u8],
        now: impl FnOnce() -> Mono,
    ) -> Result<Option<Position>, AppendError> {
        let Some(stages) = self.shared.stages.get().filter(|_| effects.len() <= STAGED_BYTES_MAX) else {
            return self.append(partition, seq, effects).map(Some);
        };
        self.shared.check()?;
        let seed = self.shared.seed;
        let header = Header::new(seed, Kind::Effects, partition, seq, effects).ok_or(AppendError::TooLong)?;
        let is_full = stages.push(header, &header.encode(seed), effects, now().0);
        Ok(is_full.then(|| self.appended()).transpose()?)
    }

    /// The records since the log was opened. A log that has failed keeps its count.
    pub fn records(&self) -> u64 {
        let of_failed = |_| self.shared.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        self.shared.lock().unwrap_or_else(of_failed).records
    }

    /// From here on the partition is held, complete, and empty as of `seq`; its earlier frames are void.
    /// `state` is opaque here, and recovery returns it to the caller.
    /// Fails with [`AppendError`]; nothing was appended then.
    pub fn emptied(&self, partition: PartitionId, seq: Seq, state: &[u8]) -> Result<Position, AppendError> {
        self.push(Kind::Emptied, partition, seq, state)
    }

    /// A full resync of the partition as of `seq` begins; its earlier frames are void. Until
    /// [`Appender::copy_ended`], recovery reports it as incomplete. Records after `seq` may come in between.
    /// Fails with [`AppendError`]; nothing was appended then.
    pub fn copy_begun(
        &self,
        partition: PartitionId,
        seq: Seq,
        state: &[u8],
    ) -> Result<Position, AppendError> {
        self.push(Kind::CopyBegun, partition, seq, state)
    }

    /// Appends a piece of the full resync.
    /// Fails with [`AppendError`]; nothing was appended then.
    pub fn copy_chunk(&self, partition: PartitionId, effects: &[u8]) -> Result<Position, AppendError> {
        self.push_at_last(Kind::CopyChunk, partition, effects)
    }

    /// Appends effects that belong to no record. Recovery applies them in their place, like a chunk.
    /// Fails with [`AppendError`]; nothing was appended then.
    pub fn amend(&self, partition: PartitionId, effects: &[u8]) -> Result<Position, AppendError> {
        self.push_at_last(Kind::Amendment, partition, effects)
    }

    /// The full resync is complete.
    /// Fails with [`AppendError`]; nothing was appended then.
    pub fn copy_ended(&self, partition: PartitionId) -> Result<Position, AppendError> {
        self.push_at_last(Kind::CopyEnded, partition, &[])
    }

    /// The partition is no longer held; whatever the log has of it is void.
    /// Fails with [`AppendError`]; nothing was appended then.
    pub fn dropped(&self, partition: PartitionId) -> Result<Position, AppendError> {
        self.push_at_last(Kind::Dropped, partition, &[])
    }

    /// Replaces the state that recovery returns for the partition, for instance after a new primary epoch.
    /// Fails with [`AppendError`]; nothing was appended then.
    pub fn state(&self, partition: PartitionId, state: &[u8]) -> Result<Position, AppendError> {
        self.push_at_last(Kind::State, partition, state)
    }

    /// From here on the partition is held and complete as of `seq`, without a frame that says so. Its next
    /// frame must be the mark of a snapshot, and the log cannot be recovered before that is committed.
    pub fn continued(&self, partition: PartitionId, seq: Seq) -> Result<(), Failure> {
        self.shared.lock()?.place(partition).track = Track { hold: Hold::Whole, last: Some(seq) };
        Ok(())
    }

    /// The position of everything appended so far.
    pub fn appended(&self) -> Result<Position, Failure> {
        Ok(self.shared.lock()?.end)
    }

    /// Everything up to here was handed to the system: it survives the process, but not the machine.
    pub fn written(&self) -> Position {
        Position(self.shared.written.load(Ordering::Acquire))
    }

    /// Everything up to here is durable. Once the log has failed this never moves again.
    pub fn durable(&self) -> Position {
        self.shared.durable()
    }

    /// Why the log has failed, if it has.
    pub fn failure(&self) -> Option<Failure> {
        self.shared.failure()
    }

    /// Bytes that wait for the flusher.
    pub fn waiting_bytes(&self) -> Result<usize, Failure> {
        Ok(self.shared.lock()?.bytes.len() - FRAME_HEADER_BYTES)
    }

    /// Marks the partition for a snapshot: the position of the mark, and the partition's newest sequence.
    pub(crate) fn mark(&self, partition: PartitionId, snapshot: u64) -> Result<(Position, Seq), AppendError> {
        let seed = self.shared.seed;
        let mut buffer = self.shared.lock()?;
        let track = buffer.place(partition).track;
        let seq = track.last.unwrap_or_default();
        let whole = track.hold == Hold::Whole;
        let payload = encode_mark(snapshot, whole);
        let header = Header::new(seed, Kind::SnapshotMark, partition, seq, &payload);
        let header = header.ok_or(AppendError::TooLong)?;
        let position = buffer.push(&header, &header.encode(seed), &payload)?;
        buffer.place(partition).mark = snapshot;
        Ok((position, seq))
    }

    fn push(
        &self,
        kind: Kind,
        partition: PartitionId,
        seq: Seq,
        payload: &[u8],
    ) -> Result<Position, AppendError> {
        let seed = self.shared.seed;
        // Checksums are taken before the lock.
        let header = Header::new(seed, kind, partition, seq, payload).ok_or(AppendError::TooLong)?;
        let encoded = header.encode(seed);
        self.shared.lock()?.push(&header, &encoded, payload)
    }

    /// Appends a frame that carries the sequence of the partition's last record.
    fn push_at_last(
        &self,
        kind: Kind,
        partition: PartitionId,
        payload: &[u8],
    ) -> Result<Position, AppendError> {
        let seed = self.shared.seed;
        let mut header =
            Header::new(seed, kind, partition, Seq::default(), payload).ok_or(AppendError::TooLong)?;
        let mut buffer = self.shared.lock()?;
        header.seq = buffer.place(partition).track.last.unwrap_or_default();
        buffer.push(&header, &header.encode(seed), payload)
    }
}
