//! A connection's transit memory, and the state with which `clients::back_pressure` bounds it.

use crate::base::Queued;
use crate::shared::Reservation;
use crate::worker::connection::{BUFFER_KEEP_BYTES, Connection};
use crate::worker::env::CHOKE_BYTES;
use crate::worker::env::pressure::OVER_BUDGET_BYTES;
use std::collections::VecDeque;
use stdx::Mono;
use stdx::limits::QUEUE_KEPT_MAX;

/// A connection runs no command while it has more unsent bytes than this, unless its client never reads.
const UNSENT_BYTES_MAX: usize = 1024 * 1024;
/// Most that a driver appends to an input at once.
const READ_BYTES_MAX: usize = 128 * 1024;

/// The flow control of one connection.
pub(crate) struct Flow {
    /// No command runs while more is unsent.
    pub(crate) unsent_max: usize,
    /// Stopped until the client reads its output.
    pub(crate) is_backed_up: bool,
    /// Further input, in chunks: one large buffer would be copied whenever it grows or shrinks.
    overflow: VecDeque<Vec<u8>>,
    /// Size of the partially received command, as far as known; 0 if there is none.
    pub(crate) expected_bytes: usize,
    /// Memory reserved for a large request or reply, and whether that has been run or delivered.
    pub(crate) reservation: Option<Reservation>,
    pub(crate) is_spent: bool,
    /// Its deferred requests wait for room, because replies here or on another node have been large.
    pub(crate) is_throttled: bool,
    /// Size of the buffer that the driver is sending.
    pub(crate) taken_bytes: usize,
    /// The client has read output, or sent expected input, since the last check.
    pub(crate) has_progressed: bool,
    /// Since when the client has made no progress.
    pub(crate) stalled_since: Option<Mono>,
    /// Its input is read although nothing runs: the client may send a whole pipeline before it reads.
    pub(crate) reads_on: bool,
    /// Bytes sent since the output was last empty, and whether that has been large.
    pub(crate) sent_bytes: usize,
    pub(crate) wants_large_output: bool,
    /// It has asked its worker for a spare buffer, whether or not there was one, and has given none back since.
    pub(crate) has_asked_for_input: bool,
    pub(crate) has_asked_for_output: bool,
}

impl Default for Flow {
    fn default() -> Flow {
        Flow {
            unsent_max: UNSENT_BYTES_MAX,
            is_backed_up: false,
            overflow: VecDeque::new(),
            expected_bytes: 0,
            reservation: None,
            is_spent: false,
            is_throttled: false,
            taken_bytes: 0,
            has_progressed: false,
            stalled_since: None,
            reads_on: false,
            sent_bytes: 0,
            wants_large_output: false,
            has_asked_for_input: false,
            has_asked_for_output: false,
        }
    }
}

impl Flow {
    /// The client has read everything.
    #[inline]
    pub(crate) fn drained(&mut self) {
        (self.has_progressed, self.reads_on, self.unsent_max) = (true, false, UNSENT_BYTES_MAX);
    }

    #[inline]
    pub(crate) fn awaits_room(&self) -> bool {
        self.reservation.as_ref().is_some_and(|reservation| !reservation.is_granted())
    }

    #[inline]
    pub(crate) fn has_overflow(&self) -> bool {
        !self.overflow.is_empty()
    }
}

impl Connection {
    /// Where bytes that arrive are appended.
    #[inline]
    pub(crate) fn inlet(&mut self) -> &mut Vec<u8> {
        self.flow.has_progressed |= self.flow.reads_on;
        let is_full = |buffer: &Vec<u8>| {
            buffer.len() >= CHOKE_BYTES / 2 && buffer.capacity() - buffer.len() < READ_BYTES_MAX
        };
        if is_full(self.flow.overflow.back().unwrap_or(&self.input)) {
            self.flow.overflow.push_back(Vec::with_capacity(CHOKE_BYTES / 2 + READ_BYTES_MAX));
        }
        self.flow.overflow.back_mut().unwrap_or(&mut self.input)
    }

    /// Moves overflow to the input, as far as the next commands need it.
    pub(crate) fn refill_input(&mut self) {
        while self.input.len() < self.flow.expected_bytes.max(CHOKE_BYTES / 2)
            && let Some(chunk) = self.flow.overflow.pop_front()
        {
            self.input.extend_from_slice(&chunk);
        }
    }

    pub(crate) fn discard_output(&mut self) {
        self.output.clear();
        self.shared = None;
    }

    /// Frees large empty buffers.
    pub(crate) fn trim(&mut self) {
        self.trim_to(BUFFER_KEEP_BYTES, QUEUE_KEPT_MAX);
    }

    /// Frees all empty buffers. Those of thousands of idle clients would take the room of keys.
    pub(crate) fn free_buffers(&mut self) {
        self.trim_to(0, 0);
    }

    #[inline]
    fn trim_to(&mut self, bytes: usize, slots: usize) {
        for buffer in [&mut self.input, &mut self.output] {
            if buffer.is_empty() && buffer.capacity() > bytes {
                *buffer = Vec::new();
            }
        }
        if self.slots.is_empty() {
            self.slots.shrink_to(slots);
        }
    }

    /// Bytes that have arrived and have not been run.
    pub(crate) fn unparsed_bytes(&self) -> usize {
        self.input.len() + self.flow.overflow.iter().map(Vec::len).sum::<usize>()
    }

    /// Bytes that are ready for the client and that it has not read.
    #[inline]
    pub(crate) fn unread_bytes(&self) -> usize {
        self.output.len() + self.leaving + self.shared.as_ref().map_or(0, |part| part.bytes.len())
    }

    /// The connection's total transit memory.
    pub(crate) fn buffered_bytes(&self) -> usize {
        let queued = self
            .transaction
            .as_ref()
            .map_or(0, |transaction| transaction.bytes + transaction.queue.capacity() * size_of::<Queued>());
        let input = transit_bytes(&self.input) + self.flow.overflow.iter().map(Vec::capacity).sum::<usize>();
        input
            + transit_bytes(&self.output)
            + self.flow.taken_bytes
            + self.slot_bytes
            + self.request_bytes
            + queued
    }

    /// Releases the reservation once its request has been answered and the reply read.
    #[inline]
    pub(crate) fn release_room(&mut self) {
        let is_answered = self.is_direct() || (self.deferred > 0 && self.in_flight == 0);
        if self.flow.is_spent && is_answered && self.unread_bytes() <= OVER_BUDGET_BYTES {
            (self.flow.reservation, self.flow.is_spent) = (None, false);
        }
    }

    /// Marks a granted reservation as used, after a command has run or a reply has arrived.
    #[inline]
    pub(crate) fn spend_room(&mut self) {
        self.flow.is_spent |=
            self.flow.reservation.as_ref().is_some_and(Reservation::is_granted) && self.transaction.is_none();
    }
}

/// A buffer's transit memory. The capacity that it keeps when empty counts as overhead.
pub(crate) fn transit_bytes(buffer: &Vec<u8>) -> usize {
    if buffer.capacity() > BUFFER_KEEP_BYTES && !buffer.is_empty() { buffer.capacity() } else { buffer.len() }
}
