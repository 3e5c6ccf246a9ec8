//! The large buffers that a worker's connections have finished with. A new one would cost a page fault for each 4 KB.

use crate::worker::connection::{BUFFER_KEEP_BYTES, Connection};
use crate::worker::env::Env;
use std::mem::take;

/// All workers together keep this share of `maxmemory`, each within these bounds. It counts as overhead.
const KEPT_SHARE: u64 = 64;
const KEPT_BYTES_MIN: u64 = 512 * 1024;
const KEPT_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Empty buffers, the last used at the end.
#[derive(Default)]
pub(crate) struct SpareBuffers {
    buffers: Vec<Vec<u8>>,
    /// So many, from the first on, have not been used since the last [`SpareBuffers::free_unused`].
    unused: usize,
}

impl SpareBuffers {
    /// Takes the large buffers that a connection has asked for and emptied. Those that have grown by themselves would pile
    /// up in the place of keys. Only an output is taken all the same if there is no other, since it is asked for next.
    #[inline]
    pub(crate) fn take_from(&mut self, env: &Env, connection: &mut Connection) {
        let is_spare = |buffer: &Vec<u8>| buffer.capacity() > BUFFER_KEEP_BYTES && buffer.is_empty();
        let Connection { input, output, flow, .. } = connection;
        if is_spare(input) && take(&mut flow.has_asked_for_input) {
            self.keep(env, take(input));
        }
        if is_spare(output) {
            flow.wants_large_output = flow.sent_bytes > BUFFER_KEEP_BYTES / 2;
            if take(&mut flow.has_asked_for_output) || self.buffers.is_empty() {
                self.keep(env, take(output));
            }
        }
        flow.sent_bytes = 0;
    }

    /// Gives one to a connection whose last output was large. Call it before more is written.
    #[inline(always)]
    pub(crate) fn lend_output(&mut self, connection: &mut Connection) {
        if connection.flow.wants_large_output {
            self.lend_large_output(connection);
        }
    }

    #[cold]
    fn lend_large_output(&mut self, connection: &mut Connection) {
        connection.flow.wants_large_output = false;
        if connection.output.capacity() == 0 {
            connection.flow.has_asked_for_output = true;
            connection.output = self.take(0).unwrap_or_default();
        }
    }

    /// Moves the start of a large request to a buffer that has room for the `missing` bytes.
    #[cold]
    pub(crate) fn lend_input(&mut self, connection: &mut Connection, missing: usize) {
        let input = &mut connection.input;
        let bytes = input.len() + missing;
        if input.capacity() >= bytes {
            return;
        }
        connection.flow.has_asked_for_input = true;
        if let Some(mut buffer) = self.take(bytes + missing / 16) {
            buffer.extend_from_slice(input);
            *input = buffer;
        }
    }

    /// Call once a second.
    pub(crate) fn free_unused(&mut self) {
        self.buffers.drain(..self.unused);
        self.unused = self.buffers.len();
    }

    #[cold]
    fn keep(&mut self, env: &Env, buffer: Vec<u8>) {
        let bytes_max = match env.limits.memory_bytes_max {
            0 => KEPT_BYTES_MAX,
            limit => {
                (limit / KEPT_SHARE / env.node.config.workers as u64).clamp(KEPT_BYTES_MIN, KEPT_BYTES_MAX)
            }
        };
        if buffer.capacity() as u64 > bytes_max {
            return;
        }
        self.buffers.push(buffer);
        while self.buffers.iter().map(|it| it.capacity() as u64).sum::<u64>() > bytes_max {
            self.remove(0);
        }
    }

    fn take(&mut self, bytes_min: usize) -> Option<Vec<u8>> {
        let at = self.buffers.iter().rposition(|it| it.capacity() >= bytes_min)?;
        Some(self.remove(at))
    }

    fn remove(&mut self, at: usize) -> Vec<u8> {
        self.unused -= usize::from(at < self.unused);
        self.buffers.remove(at)
    }
}
