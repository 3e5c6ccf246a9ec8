//! A client connection without its socket: bytes in, bytes out, replies in order.
//!
//! Replies are written in command order. A command whose reply cannot be written yet (forwarded, waiting for
//! its commit, deferred) takes a slot; later replies queue behind it. While no slot is open, which is the
//! usual case, replies go straight to the output.

pub(crate) mod answers;
pub(crate) mod flow;
pub(crate) mod order;
pub(crate) mod spare_buffers;

use self::flow::Flow;
use self::order::{Grouping, Pending};
use crate::base::{Invalidation, Queued, SlabId};
use crate::observation::worker as observe;
use crate::observation::worker::{Progress, Timeline};
use crate::shared::pipe::{Channel, PipeClosed};
use crate::transaction::Watched;
use crate::users::admit::acl;
use crate::worker::env::Env;
use crate::worker::env::pressure::OVER_BUDGET_BYTES;
use crate::worker::request::log_denial;
use commands::acl::{Denial, LogContext};
use commands::session::{Buffers, ReplyMode, Selection, Session};
use protocol::{Args as ParsedArgs, Parser};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::Arc;

use stdx::{Mono, SharedPart, SlotMap};

/// Most replies of one connection that may be open at once; parsing stops above it.
const OPEN_REPLIES_MAX: usize = 16 * 1024;
/// Limit on the bytes of open requests, and of expected replies, unless memory is short.
const OPEN_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Estimated size of a reply from another node: the minimum, and the initial value.
const REPLY_BYTES_MIN: usize = 1024;
const FIRST_REPLY_BYTES: usize = 16 * 1024;
/// Window of the moving average of reply sizes. A reply above the initial estimate counts in full at once.
const REPLIES_AVERAGED: usize = 8;
/// An empty buffer larger than this is freed.
pub(crate) const BUFFER_KEEP_BYTES: usize = 64 * 1024;

/// A reply that is not written yet: most are short.
pub(crate) type PendingReply = SmallVec<u8, 24>;

/// A reply that could not be written at once, or is queued behind one.
#[derive(Debug)]
pub(crate) enum Slot {
    /// Known; waits for the slots before it.
    Ready(PendingReply),
    /// Known; waits for `gates` commits.
    Gated { reply: PendingReply, gates: u32 },
    /// Not known yet: forwarded, or sent to several nodes.
    Waiting,
    /// Not known yet: deferred in the worker; no later command may run.
    Deferred,
    /// As `Waiting` or `Deferred`, but the reply is to be thrown away (`CLIENT REPLY OFF`).
    Discarded { deferred: bool },
}

/// MULTI's queue.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) queue: Vec<Queued>,
    /// Total size of the queued arguments.
    pub(crate) bytes: usize,
    /// A command was refused while queueing: EXEC aborts.
    pub(crate) spoiled: bool,
    /// The length of its longest command.
    pub(crate) largest_bytes: usize,
    pub(crate) fetch: Fetch,
    /// Database after the SELECTs queued so far.
    pub(crate) db: u8,
}

/// Whether EXEC has asked the other nodes for scripts that this one lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Fetch {
    #[default]
    NotBegun,
    Pending,
    Done,
}

/// Predicts the slots that [`Connection::reply`] and [`Connection::gate`] will assign to upcoming replies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RepliesToCome {
    next: u64,
    /// A slot is open, so even a ready reply needs one.
    open: bool,
    /// The last slot is ready: another ready reply joins it.
    joins: bool,
}

/// The state of one client connection.
pub(crate) struct Connection {
    pub session: Session,
    /// Bytes received and not yet consumed.
    pub(crate) input: Vec<u8>,
    /// Bytes to send.
    pub(crate) output: Vec<u8>,
    /// A value that belongs in those, until the driver comes for them.
    pub(crate) shared: Option<SharedPart>,
    /// Bytes that the driver has taken from `output` and not sent yet.
    pub(crate) leaving: usize,
    pub(crate) flow: Flow,
    pub(crate) parser: Parser,
    pub(crate) parsed: ParsedArgs,
    slots: VecDeque<Slot>,
    first_slot: u64,
    pub(crate) timeline: Timeline,
    /// Size of the replies in the slots.
    slot_bytes: usize,
    /// Size of the requests accepted since the slots were last empty.
    request_bytes: usize,
    /// Moving average size of the replies that were not known at once.
    reply_bytes: usize,
    /// Number of replies awaited from other nodes; excludes deferred commands.
    pub(crate) in_flight: u32,
    /// Where those requests went; see [`Connection::pending`].
    pub(crate) sent: Pending,
    pub(crate) grouping: Grouping,
    /// An unanswered command may wake a [mover](crate::shared::movers).
    pub(crate) may_wake_mover: bool,
    /// Until when `grouping` stays off.
    pub(crate) ungrouped_until: Mono,
    /// Map version under which those were routed.
    pub(crate) in_flight_version: u64,
    /// Number of replies that wait for commits on this node.
    pub(crate) gated: u32,
    /// Number of deferred commands.
    pub(crate) deferred: u32,
    /// Slot of a returned command that now takes several steps: later returned commands wait for its reply.
    pub(crate) barrier: Option<u64>,
    /// Slot of the last confirmation of a subscription that has waited for the other nodes.
    pub(crate) confirmation: Option<u64>,
    /// WATCH commands whose tokens are still to come.
    pub(crate) watches_to_come: u32,
    pub(crate) transaction: Option<Transaction>,
    pub(crate) watches: Vec<Watched>,
    /// The slot after the last reply that the client may cache.
    pub(crate) reads_until: u64,
    /// Invalidations, each sent once all replies before its slot are out.
    pub(crate) invalidated: Vec<(u64, Invalidation)>,
    /// Since when unsent output has exceeded the soft limit.
    pub(crate) slow_since: Option<Mono>,
    /// Read no more; close once the output is sent.
    pub(crate) closing: bool,
    /// Close at once, dropping unsent output and open replies.
    pub(crate) killed: bool,
    /// Its socket is closed; what had arrived is still executed.
    pub(crate) is_gone: bool,
    /// Has input to process once it is no longer stalled.
    pub(crate) stalled: bool,
    /// In the worker's list of connections to flush.
    pub(crate) flush_queued: bool,
    /// Until when its output waits for later replies; see `clients::output`.
    pub(crate) corked: Option<Mono>,
    /// The client sends, or receives messages, while replies are open: it may never wait for all of them.
    pub(crate) is_streaming: bool,
    /// Its record for CLIENT LIST is out of date.
    pub(crate) active: bool,
    /// What it has instead of a socket, if its client is inside the process.
    pub(crate) pipe: Option<PipeEnd>,
}

/// Closes the pipe when it is dropped.
pub(crate) struct PipeEnd(pub(crate) Arc<Channel>);

impl RepliesToCome {
    /// For a request of another node, whose reply is known by the request's id.
    pub(crate) fn by_id(id: u64) -> RepliesToCome {
        RepliesToCome { next: id, open: true, joins: false }
    }

    /// The slot that the next reply gets if it has to wait.
    #[inline(always)]
    pub(crate) fn gated(&self) -> u64 {
        self.next
    }

    /// Advances past the next reply; `waits` says whether it has to wait.
    #[inline(always)]
    pub(crate) fn answered(&mut self, waits: bool) {
        if !waits && !self.open {
            return;
        }
        self.next += u64::from(waits || (self.open && !self.joins));
        self.joins = !waits && self.open;
        self.open |= waits;
    }
}

impl Connection {
    pub(crate) fn new(session: Session) -> Connection {
        Connection {
            session,
            input: Vec::new(),
            output: Vec::new(),
            shared: None,
            leaving: 0,
            flow: Flow::default(),
            parser: Parser::new(),
            parsed: ParsedArgs::new(),
            slots: VecDeque::new(),
            first_slot: 0,
            timeline: Timeline::default(),
            slot_bytes: 0,
            request_bytes: 0,
            reply_bytes: FIRST_REPLY_BYTES,
            in_flight: 0,
            sent: Pending::default(),
            grouping: Grouping::Off,
            may_wake_mover: false,
            ungrouped_until: Mono(0),
            in_flight_version: 0,
            gated: 0,
            deferred: 0,
            barrier: None,
            confirmation: None,
            watches_to_come: 0,
            transaction: None,
            watches: Vec::new(),
            reads_until: 0,
            invalidated: Vec::new(),
            closing: false,
            killed: false,
            is_gone: false,
            slow_since: None,
            stalled: false,
            flush_queued: false,
            corked: None,
            is_streaming: false,
            active: false,
            pipe: None,
        }
    }

    /// The database of the next command, which inside MULTI follows the queued SELECTs.
    pub(crate) fn next_db(&self) -> u8 {
        self.transaction.as_ref().map_or(self.session.db, |transaction| transaction.db)
    }

    /// Whether replies may go straight to the output.
    pub(crate) fn is_direct(&self) -> bool {
        self.slots.is_empty()
    }

    /// The number the next slot will have.
    pub(crate) fn next_slot(&self) -> u64 {
        self.first_slot + self.slots.len() as u64
    }

    /// Whether the command of this slot is still to run, or to be answered by another node.
    pub(crate) fn awaits(&self, number: u64) -> bool {
        let index = number.checked_sub(self.first_slot).and_then(|index| usize::try_from(index).ok());
        let slot = index.and_then(|index| self.slots.get(index));
        matches!(slot, Some(Slot::Waiting | Slot::Deferred | Slot::Discarded { .. }))
    }

    /// What the observation of its requests needs.
    #[inline(always)]
    pub(crate) fn observed(&mut self) -> observe::Client<'_> {
        let slots = self.first_slot..self.next_slot();
        observe::Client {
            addr: &self.session.addr,
            name: &self.session.name,
            slots,
            timeline: &mut self.timeline,
        }
    }

    /// How far the reply is of the command that has just run, before which `slot` was the next.
    #[inline]
    pub(crate) fn progress_of(&self, slot: u64) -> Progress {
        match self.slots.back().filter(|_| self.next_slot() > slot) {
            None | Some(Slot::Ready(_)) => Progress::Ready,
            Some(Slot::Gated { .. }) => Progress::Gated,
            Some(Slot::Waiting | Slot::Deferred | Slot::Discarded { .. }) => Progress::Unknown,
        }
    }

    pub(crate) fn open_replies(&self) -> usize {
        self.slots.len()
    }

    /// Counts `bytes` of requests that were run or forwarded.
    #[inline]
    pub(crate) fn took(&mut self, bytes: usize) {
        if !self.is_direct() {
            self.request_bytes += bytes;
        }
    }

    /// Whether so much is in flight that the next command must wait. `is_over_budget`: memory is short.
    #[inline]
    pub(crate) fn is_saturated(&self, is_over_budget: bool) -> bool {
        !self.is_direct()
            && (self.slots.len() >= OPEN_REPLIES_MAX
                || self.request_bytes > open_bytes_max(is_over_budget)
                || self.expects_much(is_over_budget))
    }

    /// Whether the replies expected from other nodes exceed the connection's byte limit.
    #[inline]
    pub(crate) fn expects_much(&self, is_over_budget: bool) -> bool {
        self.in_flight as usize * self.reply_bytes.max(REPLY_BYTES_MIN) > open_bytes_max(is_over_budget)
    }

    fn note_reply(&mut self, bytes: usize) {
        let average = (self.reply_bytes * (REPLIES_AVERAGED - 1) + bytes) / REPLIES_AVERAGED;
        self.reply_bytes = if bytes > FIRST_REPLY_BYTES { average.max(bytes) } else { average };
    }

    /// Whether replies that the client may cache are still outstanding.
    pub(crate) fn has_open_reads(&self) -> bool {
        self.first_slot < self.reads_until
    }

    /// Takes the invalidations that can be sent now.
    pub(crate) fn take_due(&mut self) -> Vec<Invalidation> {
        let first = self.first_slot;
        self.invalidated
            .extract_if(.., |(slot, _)| *slot <= first)
            .map(|(_, invalidated)| invalidated)
            .collect()
    }

    /// The slots of the replies that come next.
    pub(crate) fn replies_to_come(&self) -> RepliesToCome {
        RepliesToCome {
            next: self.next_slot(),
            open: !self.is_direct(),
            joins: matches!(self.slots.back(), Some(Slot::Ready(_))),
        }
    }

    /// Advances the `CLIENT REPLY SKIP` state; true if the reply of the command that has just run is to be
    /// discarded. `before` is the mode in which the command began.
    pub(crate) fn discards(&mut self, before: ReplyMode) -> bool {
        match (before, self.session.reply_mode) {
            // CLIENT REPLY itself answers only when it switches on.
            (ReplyMode::SkipNow, ReplyMode::SkipNow) => {
                self.session.reply_mode = ReplyMode::On;
                true
            }
            (_, ReplyMode::SkipNext) => {
                self.session.reply_mode = ReplyMode::SkipNow;
                true
            }
            (_, ReplyMode::Off) => true,
            _ => false,
        }
    }

    /// Queues the reply of the command that has just run.
    pub(crate) fn reply(&mut self, reply: &[u8]) {
        match self.slots.back_mut() {
            None => return self.output.extend_from_slice(reply),
            Some(Slot::Ready(bytes)) => bytes.extend_from_slice_copy(reply),
            Some(_) => self.slots.push_back(Slot::Ready(PendingReply::from(reply))),
        }
        self.slot_bytes += reply.len();
    }

    /// Queues a RESP3 push. It overtakes open replies, but not the confirmation of a subscription.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        match self.confirmation.and_then(|number| self.slot(number)) {
            Some(Slot::Gated { reply, .. } | Slot::Ready(reply)) => {
                reply.extend_from_slice_copy(bytes);
                self.slot_bytes += bytes.len();
            }
            // The confirmation is a part of the reply to EXEC.
            Some(Slot::Waiting | Slot::Deferred) => {
                self.reply(bytes);
                self.confirmation = Some(self.next_slot() - 1);
            }
            _ => self.output.extend_from_slice(bytes),
        }
    }

    /// Bytes that wait to be sent, those behind open replies included.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.unread_bytes() + self.slot_bytes
    }

    /// Opens a slot for a reply that is known but has to wait.
    pub(crate) fn gate(&mut self, reply: &[u8], gates: u32) {
        self.gate_owned(PendingReply::from(reply), gates);
    }

    #[inline]
    pub(crate) fn gate_owned(&mut self, reply: PendingReply, gates: u32) {
        self.slot_bytes += reply.len();
        self.slots.push_back(Slot::Gated { reply, gates });
        self.gated += 1;
    }

    /// Opens a slot for a reply that is not known yet.
    pub(crate) fn await_reply(&mut self, deferred: bool, discard: bool) {
        self.slots.push_back(match (discard, deferred) {
            (true, deferred) => Slot::Discarded { deferred },
            (false, true) => Slot::Deferred,
            (false, false) => Slot::Waiting,
        });
        if deferred {
            self.deferred += 1;
        } else {
            self.in_flight += 1;
        }
    }

    fn slot(&mut self, number: u64) -> Option<&mut Slot> {
        let index = usize::try_from(number.checked_sub(self.first_slot)?).ok()?;
        self.slots.get_mut(index)
    }

    /// Whether the command of this slot is behind an unanswered [`Connection::barrier`].
    pub(crate) fn is_barred(&self, number: u64) -> bool {
        self.barrier.is_some_and(|barrier| (self.first_slot..number).contains(&barrier))
    }

    /// Marks a forwarded command that returned unexecuted as deferred, or a deferred one as in flight.
    pub(crate) fn set_deferred(&mut self, number: u64, now_held: bool) {
        let changed = match self.slot(number) {
            Some(slot @ Slot::Waiting) if now_held => {
                *slot = Slot::Deferred;
                true
            }
            Some(slot @ Slot::Deferred) if !now_held => {
                *slot = Slot::Waiting;
                true
            }
            Some(Slot::Discarded { deferred }) if *deferred != now_held => {
                *deferred = now_held;
                true
            }
            _ => false,
        };
        if changed && now_held {
            self.deferred += 1;
            self.in_flight -= 1;
        } else if changed {
            self.deferred -= 1;
            self.in_flight += 1;
        }
    }

    /// Stores the reply of a slot; it still waits for `gates` commits.
    pub(crate) fn fill(&mut self, number: u64, reply: PendingReply, gates: u32) {
        self.note_reply(reply.len());
        let Some(slot) = self.slot(number) else { return };
        let (was_deferred, discard) = match slot {
            Slot::Waiting => (false, false),
            Slot::Deferred => (true, false),
            Slot::Discarded { deferred } => (*deferred, true),
            Slot::Ready(_) | Slot::Gated { .. } => return,
        };
        let kept = if discard { 0 } else { reply.len() };
        let reply = if discard { PendingReply::new() } else { reply };
        *slot = if gates > 0 { Slot::Gated { reply, gates } } else { Slot::Ready(reply) };
        self.gated += u32::from(gates > 0);
        self.slot_bytes += kept;
        if was_deferred {
            self.deferred -= 1;
        } else {
            self.in_flight -= 1;
        }
        self.advance();
    }

    /// Like [`Connection::fill`] for a borrowed reply: that of the first slot goes straight to the output.
    pub(crate) fn fill_from(&mut self, number: u64, reply: &[u8]) {
        if number == self.first_slot && matches!(self.slots.front(), Some(Slot::Waiting)) {
            self.slots.pop_front();
            self.first_slot += 1;
            self.in_flight -= 1;
            self.note_reply(reply.len());
            self.output.extend_from_slice(reply);
            self.advance();
        } else {
            self.fill(number, PendingReply::from(reply), 0);
        }
    }

    /// One of the commits a slot waits for has happened.
    pub(crate) fn release(&mut self, number: u64) {
        if let Some(slot @ Slot::Gated { .. }) = self.slot(number) {
            let Slot::Gated { reply, gates } = slot else { return };
            *gates -= 1;
            if *gates == 0 {
                *slot = Slot::Ready(std::mem::take(reply));
                self.gated -= 1;
            }
        }
        self.advance();
    }

    /// Replaces the reply of a gated slot with an error.
    pub(crate) fn fail(&mut self, number: u64, error: &[u8]) {
        if let Some(slot) = self.slot(number)
            && let Slot::Gated { reply, .. } = slot
        {
            // Only a discarded reply is empty, and stays so (`CLIENT REPLY OFF`).
            let dropped = reply.len();
            let error = if reply.is_empty() { &[] } else { error };
            *slot = Slot::Ready(PendingReply::from(error));
            self.slot_bytes = self.slot_bytes - dropped + error.len();
            self.gated -= 1;
        }
        self.advance();
    }

    /// Moves finished slots from the front to the output.
    fn advance(&mut self) {
        while let Some(Slot::Ready(bytes)) = self.slots.front_mut() {
            self.slot_bytes -= bytes.len();
            if bytes.len() > BUFFER_KEEP_BYTES && self.output.is_empty() {
                self.output = std::mem::take(bytes).into_vec();
            } else {
                self.output.extend_from_slice(bytes);
            }
            self.slots.pop_front();
            self.first_slot += 1;
        }

        if self.slots.is_empty() {
            debug_assert_eq!(self.slot_bytes, 0);
            self.request_bytes = 0;
        }
    }
}

impl Drop for PipeEnd {
    fn drop(&mut self) {
        self.0.close(PipeClosed::Disconnected);
    }
}

#[inline]
fn open_bytes_max(is_over_budget: bool) -> usize {
    if is_over_budget { OVER_BUDGET_BYTES } else { OPEN_BYTES_MAX }
}

pub(crate) fn end_transaction(connection: &mut Connection) {
    connection.transaction = None;
    connection.watches.clear();
    (connection.session.in_multi, connection.session.multi_len) = (false, 0);
    connection.session.watching = 0;
}

/// Where the fast path finds a connection's keys.
#[inline(always)]
pub(crate) fn slot_map_of(env: &Env, connection: &Connection) -> SlotMap {
    if env.is_configuring || matches!(connection.session.selection, Selection::Dropped) {
        return SlotMap::NOWHERE;
    }
    env.routing.layout().slot_map(connection.session.db)
}

/// Whether commands on other nodes' keys may be redirected or read from a replica, not forwarded.
pub(crate) fn knows_cluster(env: &Env, conn_id: SlabId, connection: &Connection) -> bool {
    env.is_shard_for(Some(conn_id)) || connection.session.readonly
}

/// Updates one CLIENT LIST record now: the client is about to read the list, or has changed its entry.
pub(crate) fn refresh_record(env: &Env, connection: &mut Connection) {
    connection.session.buffers = buffers_of(connection);
    if let Some(record) = env.shared.clients.records.lock().get_mut(&connection.session.id) {
        record.info = connection.session.describe(env.now);
        record.described = env.now;
        record.is_authenticated = connection.session.authenticated;
    }
}

fn buffers_of(connection: &Connection) -> Buffers {
    Buffers {
        query: connection.unparsed_bytes(),
        query_free: connection.input.capacity() - connection.input.len(),
        reply_capacity: connection.output.capacity(),
        reply: connection.unsent_bytes(),
        multi: connection
            .transaction
            .as_ref()
            .map_or(0, |transaction| transaction.queue.iter().map(|queued| queued.argv.len_bytes()).sum()),
    }
}

/// Logs a command that was denied to a connection's user.
#[cold]
pub(crate) fn log_client_denial(env: &Env, connection: &Connection, denial: &Denial, context: LogContext) {
    log_denial(env, acl::log_entry(&connection.session, denial, context, env.now));
}
