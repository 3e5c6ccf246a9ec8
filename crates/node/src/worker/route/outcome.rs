//! Hands what became of a command to its recipient: a reply, or a place that waits for one.

use crate::base::{Cause, Owner, ReplyTo, SlabId};
use crate::observation::worker as observe;
use crate::worker::Worker;
use crate::worker::connection::{Connection, PendingReply};
use crate::worker::request::Outcome;
use crate::worker::route::notes::charge_wait;
use commands::Command;
use commands::session::ReplyMode;

/// Where a connection's next reply is written.
pub(crate) struct ReplyBuffer {
    pub(crate) out: Vec<u8>,
    /// Where the reply begins in `out`.
    pub(crate) mark: usize,
    /// Whether `out` is the connection's output, which must be put back.
    pub(crate) direct: bool,
}

/// Takes the connection's output if no earlier reply is open, which saves a copy.
pub(crate) fn room_for_reply(connection: &mut Connection) -> ReplyBuffer {
    let direct = connection.is_direct();
    let out = if direct { std::mem::take(&mut connection.output) } else { Vec::new() };
    let mark = out.len();
    ReplyBuffer { out, mark, direct }
}

/// The reply that begins at `mark`. A large one takes the buffer, if it is alone in it.
pub(super) fn pending_reply(out: &mut Vec<u8>, mark: usize) -> PendingReply {
    if mark == 0 && out.len() > crate::shared::LARGE_BYTES {
        PendingReply::from_vec(std::mem::take(out))
    } else {
        PendingReply::from(&out[mark..])
    }
}

/// Queues a reply, or opens a slot for it; returns whether it is an error.
pub(crate) fn take_outcome(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    command: &Command,
    outcome: Outcome,
    buffer: ReplyBuffer,
    mode: ReplyMode,
) -> bool {
    let ReplyBuffer { mut out, mark, direct } = buffer;
    let discard = connection.discards(mode);
    let is_known = matches!(outcome, Outcome::Ready | Outcome::Gated(_));
    worker.queues.observer.monitor.note_reply(
        conn_id,
        connection.next_slot(),
        if is_known { &out[mark..] } else { &[] },
    );
    let failed = is_known && observe::routed_error(&worker.env, command, &out[mark..]);
    match outcome {
        Outcome::Ready => {
            if discard {
                out.truncate(mark);
            } else if !direct {
                connection.reply(&out);
            }
        }
        Outcome::Gated(gates) if discard => connection.gate(&[], gates),
        Outcome::Gated(gates) => connection.gate_owned(pending_reply(&mut out, mark), gates),
        Outcome::Elsewhere | Outcome::Deferred => {
            if connection.in_flight == 0 {
                connection.in_flight_version = worker.peers.order_version(&worker.env);
            }
            connection.await_reply(matches!(outcome, Outcome::Deferred), discard);
            connection.session.blocked = worker.blocking.has(conn_id);
        }
    }
    if direct {
        if !matches!(outcome, Outcome::Ready) {
            out.truncate(mark);
        }
        connection.output = out;
    }
    failed
}

/// A reply is known but waits for `gates` commits.
pub(super) fn deliver_gated(worker: &mut Worker, reply_to: ReplyTo, reply: Vec<u8>, gates: u32) {
    charge_wait(worker, reply_to, Cause::EXECUTION);
    if let Some(client) = worker.clients.observed(reply_to.owner) {
        observe::late::reply(&worker.env, client, reply_to.slot, &reply);
    }
    match reply_to.owner {
        Owner::Connection(key) => {
            if let Some(connection) = worker.clients.get_mut(key) {
                worker.queues.observer.monitor.note_reply(key, reply_to.slot, &reply);
                connection.fill(reply_to.slot, PendingReply::from_vec(reply), gates);
            }
        }
        Owner::Link(key) => {
            worker.peers.gate_reply(&worker.env, key, reply_to.slot, PendingReply::from_vec(reply), gates);
        }
        Owner::FanOut(key) => worker.fan_outs.gate_part(key, reply_to.slot, reply, gates),
        Owner::Blocked(key) => {
            worker.blocking.gate_blocked(&worker.env, &mut worker.queues, key, reply, gates);
        }
        Owner::Call(key) => worker.clients.gate_call(key, reply, gates),
        Owner::Retry | Owner::Invalidations(_) => {}
    }
}
