//! The sockets of a turn, read and written [many at a time](super::aio).
//!
//! A batch is only a first attempt: ordinary calls handle remaining bytes, end of stream and errors.

use super::aio::{Aio, BATCH_MAX, Moved};
use super::{Loop, READ_BYTES};
use smallvec::SmallVec;
use std::os::fd::AsFd;

/// A batch takes two system calls, and more work in them: for fewer sockets it is not worth it.
const BATCH_MIN: usize = 4;

impl Loop {
    /// Has sockets share system calls, if the kernel allows it.
    pub(in crate::io) fn with_batches(self) -> Loop {
        let aio = Aio::new().inspect_err(|error| {
            tracing::info!(%error, "io_submit cannot be used: sockets are read and written one by one");
        });
        Loop { aio: aio.ok(), ..self }
    }

    pub(super) fn read_in_batches(&mut self, indexes: &[usize]) {
        for indexes in indexes.chunks(BATCH_MAX) {
            let Some(aio) = self.aio.as_mut().filter(|_| indexes.len() >= BATCH_MIN) else {
                indexes.iter().for_each(|index| self.read(*index, false));
                continue;
            };
            let mut scratch = std::mem::take(&mut self.scratch);
            let room = READ_BYTES / indexes.len();
            let streams = indexes.iter().map_while(|index| Some(self.sockets.get(*index)?.stream.as_fd()));
            let moved = aio.read(streams.zip(scratch.chunks_mut(room)));
            for ((index, bytes), len) in indexes.iter().zip(scratch.chunks(room)).zip(moved) {
                if len > 0 {
                    self.take_in(*index, &bytes[..len]);
                }
            }
            self.scratch = scratch;
            for (index, len) in indexes.iter().zip(moved) {
                // A short read has emptied the socket.
                if (1..room).contains(&len) { self.was_read(*index) } else { self.read(*index, false) }
            }
        }
    }

    pub(super) fn write_in_batches(&mut self, indexes: &[usize]) {
        for indexes in indexes.chunks(BATCH_MAX) {
            let moved = if indexes.len() >= BATCH_MIN { self.send_together(indexes) } else { [0; BATCH_MAX] };
            indexes.iter().zip(moved).for_each(|(index, sent)| self.write_rest(*index, sent));
        }
    }

    /// Sends the output of the unencrypted sockets that are not full.
    fn send_together(&mut self, indexes: &[usize]) -> Moved {
        let mut sent = [0; BATCH_MAX];
        let Some(aio) = &mut self.aio else { return sent };
        // The worker lends one output at a time. A socket listed twice has nothing left the second time.
        let mut taken: SmallVec<(usize, Vec<u8>), BATCH_MAX> = SmallVec::new();
        for (at, index) in indexes.iter().enumerate() {
            let socket = self.sockets.get(*index).filter(|socket| socket.sealed.is_none() && !socket.full);
            socket.iter().for_each(|socket| self.core.send_shared(socket.place, &socket.stream));
            let output = socket.and_then(|socket| self.core.output(socket.place));
            if let Some(output) = output.filter(|output| !output.is_empty()) {
                taken.push((at, std::mem::take(output)));
            }
        }
        let parts = taken.iter().map(|(at, bytes)| (self.sockets[indexes[*at]].stream.as_fd(), &bytes[..]));
        let moved = aio.write(parts);
        for ((at, bytes), len) in taken.drain(..).zip(moved) {
            let socket = &mut self.sockets[indexes[at]];
            (socket.gone, sent[at]) = (len, len);
            if let Some(output) = self.core.output(socket.place) {
                *output = bytes;
            }
        }
        sent
    }
}
