//! Backpressure on the clients that exhaust the transit memory budget ([`crate::memory::usage`]).
//!
//! - A client with unread replies runs no further command. One that reads nothing may be sending a whole
//!   pipeline first: its commands run while half of the budget is free, and after that its input is only
//!   buffered. A blocked client's input is also read, to detect a disconnect.
//! - A large request is read, and a large reply built, only once memory is reserved for it.
//! - A client that cannot wait is disconnected: a subscriber whose messages do not fit, and a client that
//!   holds scarce memory and makes no progress for [`STALL_MAX`].

use crate::base::{Counter, Owner, ReplyTo, SlabId};
use crate::shared::{LARGE_BYTES, Mail, Reservation, STALL_MAX};
use crate::worker::clients::Clients;
use crate::worker::connection::Connection;
use crate::worker::connection::order::Grouping;
use crate::worker::env::pressure::OVER_BUDGET_BYTES;
use crate::worker::env::{CHOKE_BYTES, Env};
use crate::worker::queues::{Flush, Queues};
use std::time::Duration;

/// A request is in the input and in one more place: the record for replicas, or the request for another node.
const REQUEST_COPIES: u64 = 2;
/// How long a client that sends nothing keeps its empty buffers.
const BUFFERS_KEPT_FOR: Duration = Duration::from_millis(250);
/// At most this much is allocated for an announced request until the client has sent this much of it.
const RESERVED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// What may follow a large request in the same read.
const SLACK_BYTES: usize = 1024 * 1024;
/// Divisor of the ceiling: a subscriber with less unsent output is not disconnected for exceeding it.
const BLAMED_SHARE: u64 = 16;
/// Buffers that a message passes through on its way to a subscriber; these copies may exceed the ceiling.
const MESSAGE_COPIES: u64 = 5;

impl Clients {
    /// Whether this is a client that has not asked for memory.
    pub(crate) fn is_unreserved(&self, client: ReplyTo) -> bool {
        match client.owner {
            Owner::Connection(key) => self.get(key).is_some_and(|it| it.flow.reservation.is_none()),
            Owner::Call(key) => {
                self.callers.get(key).is_some_and(|caller| !caller.has_room && caller.reservation.is_none())
            }
            _ => false,
        }
    }

    /// Whether it has. That is not known of a connection that is being processed.
    pub(crate) fn has_reservation(&self, client: ReplyTo) -> bool {
        !self.is_unreserved(client)
            && !matches!(client.owner, Owner::Connection(key) if self.get(key).is_none())
    }

    /// Releases a connection's reservation before its reply is read, while unread replies leave room below the ceiling.
    /// Clients that never read are then found several at a time, and not one every [`STALL_MAX`].
    pub(crate) fn release_early(&mut self, env: &Env, client: ReplyTo) {
        if let Owner::Connection(key) = client.owner
            && let Some(Connection { flow, .. }) = self.get_mut(key)
            && flow.reservation.is_some()
            && flow.expected_bytes <= LARGE_BYTES
            && env.memory.usage.transit_bytes() < env.memory.usage.transit_ceiling()
            && !stdx::planted("reserve-until-a-result-is-read")
        {
            (flow.reservation, flow.is_spent) = (None, false);
        }
    }

    /// Makes the deferred requests of this client wait for room; `reply_bytes` is the reply's size, if known.
    pub(crate) fn note_throttled(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        root: ReplyTo,
        reply_bytes: Option<u64>,
    ) {
        let needs_room = self.is_unreserved(root);
        let reservation =
            reply_bytes.filter(|_| needs_room).and_then(|bytes| reserve(env, || Mail::RetryDeferred, bytes));
        match root.owner {
            Owner::Connection(key) => {
                let Some(connection) = self.get_mut(key) else { return };
                connection.flow.is_throttled = true;
                connection.flow.reservation = connection.flow.reservation.take().or(reservation);
            }
            Owner::Call(key) if needs_room => self
                .callers
                .get_mut(key)
                .into_iter()
                .zip(reservation)
                .for_each(|(caller, it)| caller.reservation = Some(it)),
            _ => {}
        }
        queues.should_retry = true;
    }

    /// Whether this client's requests are deferred because of its replies.
    pub(crate) fn is_throttled(&self, root: ReplyTo) -> bool {
        match root.owner {
            Owner::Connection(key) => self.get(key).is_some_and(|it| it.flow.is_throttled),
            Owner::Call(key) => self.callers.get(key).is_some_and(|caller| caller.reservation.is_some()),
            _ => false,
        }
    }

    /// Whether a throttled client's requests must keep waiting.
    pub(crate) fn awaits_room(&self, env: &Env, root: ReplyTo) -> bool {
        match root.owner {
            Owner::Connection(key) => {
                let Some(it) = self.get(key) else { return false };
                let unread_max = if env.is_over_budget { OVER_BUDGET_BYTES } else { it.flow.unsent_max };
                it.flow.is_throttled
                    && (it.flow.awaits_room()
                        || it.unread_bytes() > unread_max
                        || (it.gated > 0 && it.unsent_bytes() > unread_max)
                        || it.expects_much(env.is_over_budget))
            }
            Owner::Call(key) => self
                .callers
                .get(key)
                .and_then(|caller| caller.reservation.as_ref())
                .is_some_and(|it| !it.is_granted()),
            _ => false,
        }
    }

    /// Ends throttling: the requests are now deferred for another reason. Those of an undone run keep their own
    /// timeouts.
    pub(crate) fn end_throttle(&mut self, root: ReplyTo) {
        if let Owner::Connection(key) = root.owner
            && let Some(connection) = self.get_mut(key)
            && connection.grouping != Grouping::Undone
        {
            connection.flow.is_throttled = false;
        }
    }

    /// Resumes a connection, if possible, after its client has read output.
    #[inline]
    pub(crate) fn has_read(&mut self, queues: &mut Queues, conn_id: SlabId) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        connection.flow.has_progressed = true;
        if connection.unread_bytes() > OVER_BUDGET_BYTES {
            return;
        }
        connection.flow.drained();
        connection.release_room();
        if std::mem::take(&mut connection.flow.is_backed_up) || connection.flow.is_throttled {
            queues.should_retry = true;
            queues.go_on_next_turn(Flush::Connection(conn_id));
        }
    }

    /// Disconnects a client that holds `bytes` of memory and cannot be made to wait.
    pub(super) fn evict_client(&mut self, env: &Env, queues: &mut Queues, conn_id: SlabId, bytes: usize) {
        let Some(connection) = self.get(conn_id) else { return };
        tracing::warn!(
            client = connection.session.addr,
            bytes,
            "a client holds memory that is short and does not give it back: disconnected"
        );
        env.stat(Counter::EvictedClients, 1);
        self.kill(env, queues, conn_id);
    }

    /// Checks a connection for progress; returns its transit memory.
    pub(crate) fn survey_connection(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        conn_id: SlabId,
        has_plenty: bool,
    ) -> usize {
        let Some(connection) = self.get_mut(conn_id) else { return 0 };
        if env.now.since(connection.session.last_interaction) > BUFFERS_KEPT_FOR {
            connection.free_buffers();
        }
        let bytes = connection.buffered_bytes();
        let is_unread = connection.unread_bytes() > OVER_BUDGET_BYTES;
        if connection.session.blocked && !is_unread {
            self.survey_blocked(env, queues, conn_id, bytes);
            return bytes;
        }
        let owes_input =
            (connection.flow.expected_bytes > 0 || connection.transaction.is_some()) && !connection.stalled;
        let may_stay = connection.session.no_evict;
        let flow = &mut connection.flow;
        if std::mem::take(&mut flow.has_progressed) || !(is_unread || owes_input) {
            flow.stalled_since = None;
            if flow.is_backed_up && !is_unread {
                self.has_read(queues, conn_id);
            }
            return bytes;
        }
        let stalled_for = env.now.since(*flow.stalled_since.get_or_insert(env.now));
        let is_in_the_way =
            env.is_over_budget || flow.reservation.as_ref().is_some_and(Reservation::is_contended);
        if stalled_for > STALL_MAX && is_in_the_way && bytes > 2 * OVER_BUDGET_BYTES && !may_stay {
            self.evict_client(env, queues, conn_id, bytes);
        } else if is_unread && (flow.is_backed_up || flow.is_throttled) {
            // The client is not reading.
            flow.reads_on = !has_plenty;
            if has_plenty {
                flow.unsent_max = flow.unsent_max.saturating_mul(2);
            }
            if connection.unparsed_bytes() > env.limits.query_bytes_max {
                self.kill(env, queues, conn_id);
            }
            queues.ready.push(conn_id);
            self.flush_now(queues, conn_id);
        }
        bytes
    }

    /// Checks a blocked client, which may have pipelined any amount of input after the blocking command.
    fn survey_blocked(&mut self, env: &Env, queues: &mut Queues, conn_id: SlabId, bytes: usize) {
        let is_choked = self.is_choked(env, conn_id);
        let Some(connection) = self.get_mut(conn_id) else { return };
        (connection.flow.reservation, connection.flow.is_spent) = (None, false);
        let was_choked = connection.flow.stalled_since.take();
        if connection.unparsed_bytes() > env.limits.query_bytes_max {
            self.kill(env, queues, conn_id);
        } else if is_choked {
            let since = *connection.flow.stalled_since.insert(was_choked.unwrap_or(env.now));
            if env.now.since(since) > STALL_MAX && bytes > LARGE_BYTES && !connection.session.no_evict {
                self.evict_client(env, queues, conn_id, bytes);
            }
        } else if connection.input.len() > OVER_BUDGET_BYTES {
            // Make the driver resume reading.
            self.flush_now(queues, conn_id);
        }
    }

    /// Whether a client has sent far more than can be run.
    pub(crate) fn is_choked(&self, env: &Env, conn_id: SlabId) -> bool {
        let Some(connection) = self.get(conn_id) else { return false };
        let flow = &connection.flow;
        let unparsed = connection.input.len();
        if flow.reads_on || (connection.session.blocked && unparsed > OVER_BUDGET_BYTES) {
            return connection.unparsed_bytes() > env.limits.query_bytes_max
                || (env.limits.has_budget() && !env.memory.usage.has_room_for_input());
        }
        let has_enough =
            flow.has_overflow() || (unparsed > env.input_bytes_max && unparsed >= flow.expected_bytes);
        // One that has sent nothing more is read, to detect a disconnect.
        let is_in_line =
            flow.awaits_room() && unparsed > 0 || (flow.is_spent && flow.expected_bytes > LARGE_BYTES);
        is_in_line || (has_enough && (connection.stalled || env.limits.has_budget()))
    }

    /// Handles stalled clients; returns the transit memory of all.
    pub(crate) fn survey(&mut self, env: &Env, queues: &mut Queues) -> usize {
        let has_plenty = env.memory.usage.transit_bytes() < env.memory.usage.transit_budget() / 2;
        let calls: usize = self.paused_calls.iter().map(|posted| posted.call.words.len_bytes()).sum();
        let keys = self.connections.keys().into_iter();
        calls + keys.map(|key| self.survey_connection(env, queues, key, has_plenty)).sum::<usize>()
    }
}

/// Whether a connection must wait for its client to read, or for a memory reservation.
#[inline]
pub(crate) fn is_backed_up(env: &mut Env, connection: &Connection) -> bool {
    connection.flow.awaits_room()
        || (connection.unsent_bytes() > OVER_BUDGET_BYTES && has_much_unsent(env, connection))
}

fn has_much_unsent(env: &mut Env, connection: &Connection) -> bool {
    // A steady stream of messages could keep UNSUBSCRIBE from ever running.
    let gets_messages = connection.session.subscriptions.total() > 0 || connection.session.monitoring;
    env.refresh_pressure() || (connection.unsent_bytes() > connection.flow.unsent_max && !gets_messages)
}

fn reserve(env: &Env, mail: impl Fn() -> Mail + Send + Sync + 'static, bytes: u64) -> Option<Reservation> {
    env.memory.usage.reserve(bytes, || env.waker(mail))
}

/// Whether a read may keep a reply of `bytes`. If not, it runs again once memory is reserved.
pub(crate) fn keeps_reply(env: &mut Env, conn_id: SlabId, connection: &mut Connection, bytes: usize) -> bool {
    if connection.flow.reservation.is_none() && env.refresh_pressure() {
        connection.flow.reservation = reserve(env, move || Mail::Resume(conn_id), bytes as u64);
    }
    !connection.flow.awaits_room()
}

/// Whether to disconnect a client with `unsent` bytes of messages, including the `latest` one.
pub(super) fn has_too_many_messages(env: &Env, unsent: usize, latest: usize) -> bool {
    unsent > LARGE_BYTES
        && env.limits.has_budget()
        && unsent as u64 > env.memory.usage.transit_ceiling() / BLAMED_SHARE
        && env.memory.usage.bytes_above_ceiling() > latest as u64 * MESSAGE_COPIES
}

/// Reserves memory for the `missing` bytes of a partial command, after the complete ones have run.
#[inline]
pub(crate) fn expect_input(
    queues: &mut Queues,
    env: &Env,
    conn_id: SlabId,
    connection: &mut Connection,
    missing: usize,
) {
    let expected = if missing == 0 { 0 } else { connection.input.len() + missing };
    let is_large = expected > LARGE_BYTES || connection.input.capacity() > CHOKE_BYTES;
    if is_large
        || env.is_over_budget
        || connection.flow.reservation.is_some()
        || connection.flow.has_overflow()
    {
        expect_large(queues, env, conn_id, connection, expected, missing);
    } else if missing > 0 {
        // Options may follow a value, and must not make the buffer grow again.
        connection.input.reserve(missing + missing / 16);
    }
    connection.flow.expected_bytes = expected;
}

#[inline(never)]
fn expect_large(
    queues: &mut Queues,
    env: &Env,
    conn_id: SlabId,
    connection: &mut Connection,
    expected: usize,
    missing: usize,
) {
    if connection.session.blocked {
        // A blocked client must not keep others waiting for memory.
        (connection.flow.reservation, connection.flow.is_spent) = (None, false);
        return;
    }
    connection.flow.has_progressed |= connection.unread_bytes() <= OVER_BUDGET_BYTES;
    let queued = connection.transaction.as_ref().map_or(0, |transaction| transaction.bytes);
    let wanted = expected.max(if env.is_over_budget { queued } else { 0 });
    connection.release_room();
    if wanted > LARGE_BYTES && connection.flow.is_spent {
        // It queues for memory again once its last request has been answered.
        (connection.stalled, connection.flow.is_backed_up) = (true, true);
        return;
    }
    if wanted > LARGE_BYTES && connection.flow.reservation.is_none() {
        connection.flow.reservation =
            reserve(env, move || Mail::Resume(conn_id), wanted as u64 * REQUEST_COPIES);
    }
    let input = &mut connection.input;
    if connection.flow.awaits_room() {
        connection.stalled = true;
    } else if missing > LARGE_BYTES && input.capacity() < expected {
        let trusted =
            if input.len() >= RESERVED_BYTES_MAX { missing } else { missing.min(RESERVED_BYTES_MAX) };
        input.reserve_exact(trusted + SLACK_BYTES.min(trusted / 4));
    } else if input.capacity() > CHOKE_BYTES && input.capacity() / 4 > expected.max(input.len()) {
        input.shrink_to(expected);
    }
    if connection.flow.has_overflow() && !connection.stalled {
        connection.stalled = true;
        queues.go_on_next_turn(Flush::Connection(conn_id));
    }
}
