//! The changes that a source has sent and the standby has not applied yet, in memory and beyond that on disk.
//!
//! A full source can keep changes only for a moment. So the link reads on while its own cluster loads a snapshot or
//! fails a node over, and the source need not keep what it has sent.

use super::context::CHUNK_BYTES;
use persistence::{AppendFile, Disk, ReadFile};
use std::collections::VecDeque;
use std::io;

/// The name of the file, which has no value beyond the link that has written it.
pub(super) const FILE: &str = "changes";
const MEMORY_BYTES_MAX: usize = 4 * CHUNK_BYTES;
/// Once the file is this long, the link reads no more until all of it is applied.
const FILE_BYTES_MAX: u64 = 4 << 30;

/// Bytes leave in the order `memory`, `file`, `unwritten`.
pub(super) struct Spool<'d> {
    disk: &'d dyn Disk,
    memory: VecDeque<Vec<u8>>,
    memory_bytes: usize,
    file: Option<File>,
    /// What the file had no room for.
    unwritten: Option<Vec<u8>>,
}

struct File {
    writer: Box<dyn AppendFile>,
    reader: Box<dyn ReadFile>,
    written: u64,
    read: u64,
}

impl<'d> Spool<'d> {
    pub(super) fn new(disk: &'d dyn Disk) -> Spool<'d> {
        Spool { disk, memory: VecDeque::new(), memory_bytes: 0, file: None, unwritten: None }
    }

    /// Whether it takes no more for now.
    pub(super) fn is_full(&self) -> bool {
        self.unwritten.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.memory.is_empty() && self.file.is_none() && self.unwritten.is_none()
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        assert!(!self.is_full(), "the link reads only while there is room");
        if self.file.is_none() && self.memory_bytes < MEMORY_BYTES_MAX {
            self.memory_bytes += bytes.len();
            self.memory.push_back(bytes.to_vec());
        } else if let Err(error) = self.append(bytes) {
            tracing::debug!("the source keeps further changes until the standby has caught up: {error}");
            self.unwritten = Some(bytes.to_vec());
        }
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let writer = self.disk.create(FILE)?;
                let reader = self.disk.open(FILE);
                // It is gone once it is closed, also after a crash.
                self.disk.remove(FILE)?;
                self.file.insert(File { writer, reader: reader?, written: 0, read: 0 })
            }
        };
        if file.written >= FILE_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        file.writer.append(bytes)?;
        file.written += bytes.len() as u64;
        Ok(())
    }

    /// The next bytes, if there are any.
    pub(super) fn pop(&mut self) -> io::Result<Option<Vec<u8>>> {
        if let Some(bytes) = self.memory.pop_front() {
            self.memory_bytes -= bytes.len();
            return Ok(Some(bytes));
        }
        self.file.take_if(|it| it.read == it.written);
        let Some(file) = &mut self.file else { return Ok(self.unwritten.take()) };
        let mut bytes = vec![0; (file.written - file.read).min(CHUNK_BYTES as u64) as usize];
        file.reader.read_exact_at(file.read, &mut bytes)?;
        file.read += bytes.len() as u64;
        Ok(Some(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use persistence::sim::SimDisk;

    #[test]
    fn bytes_keep_their_order_through_memory_and_disk_and_without_a_file() {
        for has_room in [true, false] {
            let disk = SimDisk::default();
            // A file of that name makes the spool's own fail.
            let _obstacle = (!has_room).then(|| disk.create(FILE).expect("it is new"));
            let (mut spool, mut random) = (Spool::new(&disk), stdx::Random::seeded(7));
            let (mut pushed, mut popped, mut has_used_file) = (Vec::new(), Vec::new(), false);
            for round in 0..400 {
                if random.chance(if round < 100 { 0.9 } else { 0.3 }) && !spool.is_full() {
                    let bytes = vec![round as u8; 1 + random.below(CHUNK_BYTES as u64 / 2) as usize];
                    spool.push(&bytes);
                    pushed.extend(bytes);
                } else {
                    popped.extend(spool.pop().expect("it is readable").unwrap_or_default());
                }
                has_used_file |= spool.file.is_some();
                assert!(spool.memory_bytes < MEMORY_BYTES_MAX + CHUNK_BYTES);
            }
            while let Some(bytes) = spool.pop().expect("it is readable") {
                popped.extend(bytes);
            }
            assert!(pushed == popped && spool.is_empty());
            assert_eq!(has_used_file, has_room);
        }
    }
}
