//! The file side of the log: one thread writes and syncs while workers keep appending. If no reply waits for
//! a sync, a second thread may run it while the first keeps writing ([`BackgroundSync`]).
//!
//! Group commit: everything appended during one sync goes out with the next write and is made durable by the
//! next sync, however many workers wait for it. Every write begins with a mark that says how far the segment
//! was durable at that time. So recovery can tell for every damaged byte whether a crash explains it (never
//! known to be durable: the tail is cut) or not (refused as damage).
//!
//! Any write or sync error fails the log permanently: the kernel may have dropped the pages and marked them
//! clean, so a second sync that succeeds proves nothing. A write that lacks space [waits](crate::Space) instead.

use crate::frame::{Header, Seed};
use crate::last_segment;
use crate::log::Shared;
use crate::peaks::Peaks;
use crate::segment::{self, Ending};
use crate::{
    AppendError, AppendFile, Disk, FRAME_HEADER_BYTES, Failure, IoError, Kind, Options, Position, SyncFile,
    names,
};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use stdx::{Mono, PartitionId, Seq};

/// When the log is synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncPolicy {
    /// After every write; a reply waits until its record is durable.
    Always,
    /// Once a second; a crash of the machine loses about that much.
    EverySecond,
    /// Never, except when a segment or a snapshot ends: the system writes when it likes.
    Never,
}

/// Space is preallocated only if at least this many writes of the current size fit into it.
const ROOM_WRITES_MIN: usize = 8;

/// How long [`SyncPolicy::EverySecond`] leaves written bytes unsynced.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The files of the log. One thread uses it at a time.
pub struct Flusher {
    disk: Arc<dyn Disk>,
    shared: Arc<Shared>,
    log_id: u64,
    segment_bytes_max: u64,
    /// Bytes preallocated at a time, and where the preallocated zeros end.
    room_bytes: usize,
    room_end: u64,
    file: Box<dyn AppendFile>,
    syncing: Arc<Syncing>,
    /// A sync was handed out by [`Flusher::turn`] and has not come back.
    is_syncing: bool,
    number: u64,
    /// How the segment would end if it ended now.
    ending: Ending,
    /// Bytes of the segment that are durable, and up to where a mark on the disk says so.
    synced: u64,
    marked: u64,
    /// Positions of what is written and of what is durable.
    written: Position,
    durable: Position,
    last_sync: Mono,
    /// The last round had nothing to do.
    was_idle: bool,
    spare: Vec<u8>,
    peaks: Peaks,
}

/// Serializes the syncs of one segment. A writeback error is reported to one sync only, so that sync must
/// fail the log before the next may begin.
struct Syncing {
    shared: Arc<Shared>,
    number: u64,
    file: Mutex<Box<dyn SyncFile>>,
}

impl Syncing {
    fn new(shared: &Arc<Shared>, number: u64, file: &dyn AppendFile) -> Arc<Syncing> {
        Arc::new(Syncing { shared: Arc::clone(shared), number, file: Mutex::new(file.to_sync()) })
    }

    fn sync(&self) -> Result<(), Failure> {
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        self.shared.check()?;
        let name = names::segment(self.number);
        file.sync().map_err(|error| self.shared.fail(IoError::of("syncing", &name)(error)))
    }
}

/// A sync of what was written by some moment, to be run by another thread than the one that writes.
pub struct BackgroundSync {
    syncing: Arc<Syncing>,
    length: u64,
    written: Position,
}

impl BackgroundSync {
    /// Runs it. The outcome is for [`Flusher::synced`].
    pub fn run(self) -> Result<Synced, Failure> {
        self.syncing.sync()?;
        Ok(Synced(self))
    }
}

/// A [`BackgroundSync`] that has succeeded.
pub struct Synced(BackgroundSync);

/// Creates segment `number` after one that ended like `before`. Its name, header and marker are durable on
/// return.
pub(crate) fn create_segment(
    disk: &dyn Disk,
    seed: Seed,
    log_id: u64,
    number: u64,
    before: Ending,
) -> Result<(Box<dyn AppendFile>, Ending), IoError> {
    let name = names::segment(number);
    let header = segment::encode(seed, log_id, number, before);
    let mut file = disk.create(&name).map_err(IoError::of("creating", &name))?;
    file.append(&header).map_err(IoError::of("writing", &name))?;
    file.sync().map_err(IoError::of("syncing", &name))?;
    disk.sync_directory().map_err(IoError::of("syncing", ""))?;
    last_segment::mark(disk, number)?;
    Ok((file, Ending::default().after(&header)))
}

impl Flusher {
    /// Writes to the new segment `number`, which is `file` and ends like `ending`.
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        shared: Arc<Shared>,
        log_id: u64,
        options: &Options,
        number: u64,
        file: Box<dyn AppendFile>,
        ending: Ending,
    ) -> Flusher {
        Flusher {
            syncing: Syncing::new(&shared, number, &*file),
            is_syncing: false,
            disk,
            shared,
            log_id,
            segment_bytes_max: options.segment_bytes_max,
            room_bytes: options.room_bytes,
            room_end: 0,
            file,
            number,
            ending,
            synced: ending.length,
            marked: ending.length,
            written: Position(0),
            durable: Position(0),
            last_sync: Mono::default(),
            was_idle: false,
            spare: Vec::new(),
            peaks: Peaks::default(),
        }
    }

    /// Writes everything appended so far and returns its end position. Rotates first if the segment is full.
    pub fn write(&mut self) -> Result<Position, Failure> {
        if self.ending.length >= self.segment_bytes_max {
            self.rotate()?;
        }
        let mut bytes = std::mem::take(&mut self.spare);
        let end = self.shared.take(&mut bytes)?;
        self.write_taken(bytes, &[], end)
    }

    /// Like [`crate::Appender::append`] and then [`Flusher::write`], for a record that is too large to be copied.
    pub fn write_record(
        &mut self,
        partition: PartitionId,
        seq: Seq,
        effects: &[u8],
    ) -> Result<Position, AppendError> {
        let header = Header::new(self.shared.seed, Kind::Effects, partition, seq, effects)
            .ok_or(AppendError::TooLong)?;
        let mut bytes = std::mem::take(&mut self.spare);
        let end = self.shared.take_with(&header, &mut bytes)?;
        Ok(self.write_taken(bytes, effects, end)?)
    }

    fn write_taken(
        &mut self,
        mut bytes: Vec<u8>,
        last_payload: &[u8],
        end: Position,
    ) -> Result<Position, Failure> {
        if end > self.written {
            let mark = Header::bare(self.shared.seed, Kind::Durable, self.synced).encode(self.shared.seed);
            if let Some(room) = bytes.first_chunk_mut::<FRAME_HEADER_BYTES>() {
                *room = mark;
            }
            self.append(&bytes)?;
            if !last_payload.is_empty() {
                self.append(last_payload)?;
            }
            self.make_room(bytes.len() + last_payload.len())?;
            self.marked = self.synced;
            self.written = end;
            self.shared.set_written(end);
        }
        self.spare = bytes;
        Ok(end)
    }

    /// Makes everything written durable and returns its end position. Skips the sync if nothing is new.
    pub fn sync(&mut self) -> Result<Position, Failure> {
        self.shared.check()?;
        if self.synced < self.ending.length {
            self.syncing.sync()?;
            self.synced = self.ending.length;
        }
        if self.durable < self.written {
            self.durable = self.written;
            self.shared.set_durable(self.durable);
        }
        Ok(self.durable)
    }

    /// Writes a mark of how far the segment is durable, if the file lacks one; for idle moments. Recovery can
    /// then tell damage before that offset from a torn tail.
    pub fn mark(&mut self) -> Result<(), Failure> {
        self.shared.check()?;
        if self.marked < self.synced {
            let seed = self.shared.seed;
            let mark = Header::bare(seed, Kind::Durable, self.synced).encode(seed);
            self.append(&mark)?;
            self.marked = self.synced;
        }
        Ok(())
    }

    /// Takes note of a sync that another thread has run: what it covers is durable.
    pub fn synced(&mut self, Synced(sync): Synced) -> Result<(), Failure> {
        self.shared.check()?;
        self.is_syncing = false;
        // A segment that has ended since was synced when it ended.
        if sync.syncing.number == self.number {
            self.synced = self.synced.max(sync.length);
        }
        if self.durable < sync.written {
            self.durable = sync.written;
            self.shared.set_durable(self.durable);
        }
        Ok(())
    }

    /// One iteration of the flusher's thread: writes pending data, and syncs if `policy` requires it: inline
    /// if replies wait for it, else by returning a background sync, one at a time. Writes a mark after two
    /// idle iterations in a row, since one also occurs between the writes of clients that await replies.
    pub fn turn(&mut self, policy: SyncPolicy, now: Mono) -> Result<Turn, Failure> {
        let before = (self.written, self.durable);
        self.write()?;
        self.peaks.trim(&mut self.spare, now);
        let mut sync = None;
        match policy {
            SyncPolicy::Always if self.durable < self.written => {
                self.sync()?;
            }
            SyncPolicy::EverySecond if now.since(self.last_sync) >= SYNC_INTERVAL => {
                sync = self.begin_sync();
                if sync.is_some() {
                    self.last_sync = now;
                }
            }
            _ => {}
        }
        let idle = (self.written, self.durable) == before;
        if idle && self.was_idle {
            self.mark()?;
        }
        self.was_idle = idle;
        Ok(Turn { written: self.written, durable: self.durable, idle, sync })
    }

    /// A sync of all that is written, to be run by another thread and reported by [`Flusher::synced`]; none
    /// if one is in progress or there is nothing to sync.
    pub fn begin_sync(&mut self) -> Option<BackgroundSync> {
        if self.is_syncing || self.durable == self.written {
            return None;
        }
        self.is_syncing = true;
        let syncing = Arc::clone(&self.syncing);
        Some(BackgroundSync { syncing, length: self.ending.length, written: self.written })
    }

    /// Ends the segment and begins another: everything written is durable afterwards. Done before a snapshot,
    /// it lets the snapshot free everything before.
    pub fn rotate(&mut self) -> Result<(), Failure> {
        self.sync()?;
        self.cut_room()?;
        let number = self.number + 1;
        let (file, ending) = create_segment(&*self.disk, self.shared.seed, self.log_id, number, self.ending)
            .map_err(|error| self.shared.fail(error))?;
        self.syncing = Syncing::new(&self.shared, number, &*file);
        (self.number, self.file, self.ending) = (number, file, ending);
        (self.synced, self.marked) = (ending.length, ending.length);
        self.shared.segment.store(number, Ordering::Release);
        Ok(())
    }

    /// Writes and syncs everything, and marks the file complete, so that any later damage is detected.
    pub fn close(&mut self) -> Result<Position, Failure> {
        self.write()?;
        let end = self.sync()?;
        self.mark()?;
        self.sync()?;
        self.cut_room()?;
        Ok(end)
    }

    /// Number of the segment that is written to, and its bytes.
    pub fn segment(&self) -> (u64, u64) {
        (self.number, self.ending.length)
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let appended = self.file.append(bytes);
        appended.map_err(|error| self.failed("writing", error))?;
        self.ending = self.ending.after(bytes);
        Ok(())
    }

    /// Preallocates if another write of `written` bytes would not fit. Large writes skip it: their data
    /// dominates the sync, and the zeros would double the bytes written.
    fn make_room(&mut self, written: usize) -> Result<(), Failure> {
        if self.room_end < self.ending.length + written as u64 && written < self.room_bytes / ROOM_WRITES_MIN
        {
            self.file.make_room(self.room_bytes).map_err(|error| self.failed("writing", error))?;
            self.room_end = self.ending.length + self.room_bytes as u64;
        }
        Ok(())
    }

    /// Truncates the segment to its frames: the next segment's header records that length.
    fn cut_room(&mut self) -> Result<(), Failure> {
        if self.room_end > self.ending.length {
            self.file.cut_room().map_err(|error| self.failed("cutting", error))?;
            self.syncing.sync()?;
        }
        self.room_end = 0;
        Ok(())
    }

    fn failed(&self, action: &'static str, error: std::io::Error) -> Failure {
        self.shared.fail(IoError::of(action, &names::segment(self.number))(error))
    }
}

/// What a round of the flusher did.
pub struct Turn {
    /// Everything up to here was handed to the system.
    pub written: Position,
    /// Everything up to here is durable.
    pub durable: Position,
    /// Neither moved: the thread may sleep until there is something.
    pub idle: bool,
    /// A sync that is due, to be run by another thread and reported by [`Flusher::synced`].
    pub sync: Option<BackgroundSync>,
}
