//! Blocking commands (BLPOP and similar).
//!
//! ```text
//!  (first, for XREAD: what `$` stands for)
//!  attempt: all keys, as a transaction if need be    -- found something -->  the reply
//!     ^                    | nothing at all
//!     |                    v
//!     +---- woken ---- await: at every primary of the keys, until one of them is ready
//! ```
//! Only attempts change data, and a client has at most one in flight, so it gets at most one element,
//! wherever its keys are. A wake-up carries no data: the primary reserves the key for the attempt
//! ([`crate::partition::blocked_clients`]). So an await that ends for any reason (broken link, primary change,
//! timeout) loses nothing and just leads to another attempt, after which the client awaits again at its old
//! queue position. Awaits are cancelled only when the attempt has ended, which frees what it has not taken.
//! A blocked client's later commands do not run.

mod prepare;
pub(crate) mod primary;
mod unblock;

use self::prepare::{Lookup, ids_in, keys_to_look_up, lookups_of};
use crate::base::{Delivery, Owner, ReplyTo, Slab, SlabId, unconfirmed};
use crate::partition::Refusal;
use crate::partition::blocked_clients::Client;
use crate::shared::Destination;
use crate::transaction::plan::parts_by_primary;
use crate::wire::frame::Argv;
use crate::wire::{Message, Request, Scope};
use crate::worker::observe::Note;
use crate::worker::{Clients, Env, Invocation, Meta, Outcome, Queues, Routes, Worker, meta_of};
use commands::table::{Blocking, Wait};
use commands::{Args, Command};
use protocol::Reply;
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::time::Duration;
use stdx::Mono;

/// How long an await stays in flight at another node before it is renewed.
const AWAIT_MAX: Duration = Duration::from_secs(30);
/// Up to this many timeout entries are kept without pruning those of answered commands.
const DEADLINES_MIN: usize = 1_024;
/// The reply to a client unblocked by CLIENT UNBLOCK with ERROR.
const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// A client in a blocking command.
pub(super) struct Blocked {
    command: &'static Command,
    blocking: &'static Blocking,
    request: Request,
    reply_to: ReplyTo,
    /// When the command times out, if ever.
    until: Option<Mono>,
    /// When it blocked, which is its position in every wait queue.
    since: u64,

    /// Number of the current or last attempt; deliveries for any other are stale.
    round: u64,
    /// The command split by primary, in key order: these parts are awaited.
    parts: Vec<Argv>,
    /// Where it is queued.
    awaits: Vec<Await>,
    /// Lookups needed before the first attempt, last key first.
    lookups: Vec<Lookup>,
    /// Results of those lookups, by key position.
    answers: Vec<(usize, Vec<u8>)>,
    state: State,
    /// Set when the wait is to end as soon as no attempt is in flight.
    end: Option<End>,
}

enum State {
    /// The lookups before the first attempt are running, one at a time.
    LookingUp,
    Attempting,
    /// The result waits for `gates` commits.
    Gated {
        reply: Vec<u8>,
        gates: u32,
        by: By,
    },
    /// Waiting for data.
    Awaiting,
}

/// A part of the command that is queued at its primary.
struct Await {
    request: Request,
    routes: Routes,
    reply_to: ReplyTo,
    /// The link and the id of the request, if the primary is another node.
    sent: Option<(SlabId, SlabId)>,
}

/// What produced a result: an attempt, or a lookup of [`State::LookingUp`].
enum By {
    Attempt,
    Lookup,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    TimedOut,
    Nothing,
    Error,
}

/// Blocking commands that wait for data.
#[derive(Default)]
pub(crate) struct BlockedCommands {
    /// Blocked clients, with indexes by timeout and by connection.
    blocked: Slab<Blocked>,
    deadlines: BinaryHeap<Reverse<(Mono, u32, u32)>>,
    by_connection: HashMap<SlabId, SlabId>,
    /// Blocked clients to retry soon.
    retries: Vec<ReplyTo>,
}

impl Worker {
    /// Runs a blocking command. `None` if it cannot run now.
    pub(super) fn attempt_blocking(
        &mut self,
        call: &Invocation<'_>,
        blocking: &'static Blocking,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let Invocation { command, args, meta, .. } = *call;
        let until = match (blocking.wait)(args) {
            Err(text) => {
                Reply::new(out, meta.version).error(&text);
                return Some(Outcome::Ready);
            }
            Ok(Wait::No) => return self.attempt_routed(call, out),
            Ok(Wait::For(time)) => Some(self.env.now + time),
            Ok(Wait::Forever) => None,
        };
        let partitions = self.env.partitions_of(command, args, meta)?;
        match self.env.routing.destination(&partitions) {
            Destination::Nowhere => return None,
            Destination::Here if keys_to_look_up(command, blocking, args).is_empty() => {
                let mark = out.len();
                let routes: Routes = partitions.iter().map(|id| self.env.routing.route(*id)).collect();
                let meta = Meta { scope: Scope::Attempt, ..*meta };
                match self.local().run_one_step(&Invocation { meta: &meta, ..*call }, 0, &routes, out) {
                    Ok(outcome) if out.len() > mark => return Some(outcome),
                    Ok(_) | Err(Refusal::Locked(_) | Refusal::NeedsTransaction) => {}
                    Err(_) => return None,
                }
            }
            Destination::Here | Destination::There(_) | Destination::Split => {}
        }
        Some(self.block(call, blocking, until))
    }

    /// Blocks the client and starts the first round; `until` is its timeout.
    fn block(&mut self, call: &Invocation<'_>, blocking: &'static Blocking, until: Option<Mono>) -> Outcome {
        let Invocation { command, args, meta, reply_to } = *call;
        let blocked = Blocked {
            command,
            blocking,
            request: Request { scope: Scope::Attempt, ..meta.request(args) },
            reply_to,
            until,
            since: self.env.shared.wall_origin.wrapping_add(self.env.shared.clock.mono().0),

            round: 0,
            parts: Vec::new(),
            awaits: Vec::new(),
            lookups: lookups_of(command, blocking, args, self.env.routing.map.feature_level()),
            answers: Vec::new(),
            state: State::LookingUp,
            end: None,
        };
        let key = self.blocking.blocked.insert(blocked);
        if let Some(until) = until {
            self.blocking.deadlines.push(Reverse((until, key.index, key.generation)));
            self.blocking.forget_answered();
        }
        if let Owner::Connection(connection) = reply_to.owner {
            self.blocking.by_connection.insert(connection, key);
        }
        self.clients.note_blocked(&self.env, reply_to, true);
        self.look_up(key);
        Outcome::Deferred
    }

    /// Routes the keys again and makes an attempt.
    fn begin_round(&mut self, key: SlabId) {
        let Some(blocked) = self.blocking.blocked.get_mut(key) else { return };
        if matches!(blocked.state, State::Awaiting) {
            self.queues.observer.note(blocked.reply_to, Note::BlockedUntil(self.env.now));
        }
        blocked.round += 1;
        blocked.parts.clear();
        let (command, blocking, blocked_for) = (blocked.command, blocked.blocking, blocked.reply_to);
        let request = blocked.request.clone();
        let argv: SmallVec<[&[u8]; 16]> = request.argv.iter().collect();
        let args = Args::new(&argv);
        if let Some(error) =
            self.clients.refusal_of_waiting(&self.env, blocked_for, request.db, command, args)
        {
            let mut out = Vec::new();
            Reply::new(&mut out, request.version).error(&error);
            return self.answer_blocked(key, out);
        }
        let parts = match blocking.on_some {
            Some(on_some) => parts_by_primary(&self.env.routing, request.db, command, args, on_some),
            None => vec![request.argv.clone()],
        };
        let Some(blocked) = self.blocking.blocked.get_mut(key) else { return };
        (blocked.parts, blocked.state) = (parts, State::Attempting);
        let round = blocked.round;
        self.send_part(key, round, &request, self.env.deadline());
    }

    /// Runs a request of a blocked client here or elsewhere; the answer is delivered to it.
    fn send_part(&mut self, key: SlabId, round: u64, request: &Request, deadline: Mono) {
        let reply_to = self.env.reply_to(Owner::Blocked(key), round);
        let list: SmallVec<[&[u8]; 16]> = request.argv.iter().collect();
        let meta = meta_of(request, deadline);
        let mut out = Vec::new();
        let Some(command) = request.scope.command(Args::new(&list)) else {
            Reply::new(&mut out, request.version)
                .error("ERR the command cannot be run on a part of its keys");
            return self.queues.deliveries.push_back((reply_to, Delivery::Bytes(out)));
        };
        match self.submit(&Invocation { command, args: Args::new(&list), meta: &meta, reply_to }, &mut out) {
            Outcome::Ready => self.queues.deliveries.push_back((reply_to, Delivery::Bytes(out))),
            Outcome::Gated(gates) => self.blocking.gate_blocked(&self.env, &mut self.queues, key, out, gates),
            Outcome::Elsewhere | Outcome::Deferred => {}
        }
    }

    /// Waits for data after an attempt found none.
    fn await_data(&mut self, key: SlabId) {
        self.cancel_awaits(key, true);
        if let Some(Owner::Connection(connection)) =
            self.blocking.blocked.get(key).map(|blocked| blocked.reply_to.owner)
        {
            // The client may have disconnected meanwhile.
            self.clients.flush_now(&mut self.queues, connection);
        }
        let Some(blocked) = self.blocking.blocked.get_mut(key) else { return };
        let is_over = blocked.until.is_some_and(|until| until <= self.env.now);
        if let Some(end) = blocked.end.or(is_over.then_some(End::TimedOut)) {
            return self.stop_waiting(key, end);
        }
        blocked.request.scope = Scope::Reattempt;
        let (command, blocking, round) = (blocked.command, blocked.blocking, blocked.round);
        let (parts, request, since) = (blocked.parts.clone(), blocked.request.clone(), blocked.since);
        blocked.state = State::Awaiting;
        let reply_to = self.env.reply_to(Owner::Blocked(key), round);
        for argv in parts {
            let request = Request { scope: Scope::Keys, argv, ..request.clone() };
            let list: SmallVec<[&[u8]; 16]> = request.argv.iter().collect();
            let meta = meta_of(&request, self.env.now);
            let partitions = self.env.partitions_of(&command.awaited(), Args::new(&list), &meta);
            let Some(partitions) = partitions else { return self.blocking.wake_later(reply_to) };
            let routes: Routes = partitions.iter().map(|id| self.env.routing.route(*id)).collect();
            let sent = match self.env.routing.destination(&partitions) {
                Destination::Here => {
                    let args = Args::new(&list);
                    let client = Client::new(blocking, args, since, reply_to, 0);
                    let awaited = self.local().executor(&meta, reply_to, |executor| {
                        executor.await_data(command, blocking, args, &routes, &client)
                    });
                    if awaited != Ok(false) {
                        return self.blocking.wake_later(reply_to);
                    }
                    drop(list);
                    None
                }
                Destination::There(node) => {
                    let Some(link) = self.peers.link_to(node) else {
                        return self.blocking.wake_later(reply_to);
                    };
                    drop(list);
                    let message = Message::Await { request: Box::new(request.clone()), blocked_at: since };
                    let deadline = self.env.now + AWAIT_MAX;
                    Some((link, self.sender().forward(link, routes.clone(), message, reply_to, deadline)))
                }
                Destination::Nowhere | Destination::Split => return self.blocking.wake_later(reply_to),
            };
            if let Some(blocked) = self.blocking.blocked.get_mut(key) {
                blocked.awaits.push(Await { request, routes, reply_to, sent });
            }
        }
    }

    pub(super) fn deliver_to_blocked(&mut self, key: SlabId, round: u64, delivery: Delivery) {
        let Some(blocked) = self.blocking.blocked.get_mut(key) else { return };
        if blocked.round != round {
            return;
        }
        match (&mut blocked.state, delivery) {
            (State::Attempting, Delivery::Bytes(reply)) if reply.is_empty() => self.await_data(key),
            (State::Attempting, Delivery::Bytes(reply)) => self.answer_blocked(key, reply),
            (State::LookingUp, Delivery::Bytes(reply)) => self.looked_up(key, reply),
            (State::Awaiting, Delivery::Bytes(_)) => self.begin_round(key),
            (State::Gated { reply, gates, by }, Delivery::Released(_)) => {
                *gates = gates.saturating_sub(1);
                if *gates > 0 {
                    return;
                }
                let reply = std::mem::take(reply);
                match by {
                    By::Lookup => {
                        blocked.state = State::LookingUp;
                        self.looked_up(key, reply);
                    }
                    By::Attempt if reply.is_empty() => self.await_data(key),
                    By::Attempt => self.answer_blocked(key, reply),
                }
            }
            (State::Gated { .. }, Delivery::Unconfirmed { wrote }) => {
                self.answer_blocked(key, unconfirmed(wrote).to_vec());
            }
            // Left over from an attempt that found nothing.
            (_, Delivery::Bytes(_) | Delivery::Released(_) | Delivery::Unconfirmed { .. }) => {}
        }
    }

    /// Runs the next lookup, last key first; makes the first attempt when none is left.
    pub(super) fn look_up(&mut self, key: SlabId) {
        let deadline = self.env.deadline();
        let Some(blocked) = self.blocking.blocked.get_mut(key) else { return };
        let Some(Lookup { argv, .. }) = blocked.lookups.last() else {
            blocked.take_answers();
            return self.begin_round(key);
        };
        blocked.state = State::LookingUp;
        let Request { db, version, touch, .. } = blocked.request;
        let (scope, argv) = (Scope::KeyLookup, argv.clone());
        let partitions = blocked.request.partitions.clone();
        let request = Request { scope, db, version, touch, partitions, argv, caller: None };
        let round = blocked.round;
        self.send_part(key, round, &request, deadline);
    }

    /// Handles the result of the latest lookup of [`Worker::look_up`].
    pub(super) fn looked_up(&mut self, key: SlabId, reply: Vec<u8>) {
        let Some(ids) = ids_in(&reply) else { return self.answer_blocked(key, reply) };
        let Some(blocked) = self.blocking.blocked.get_mut(key) else { return };
        let Some(Lookup { positions, .. }) = blocked.lookups.pop() else { return };
        blocked.answers.extend(positions.into_iter().zip(ids));
        self.look_up(key);
    }
}

impl Clients {
    /// Records whether a client is blocked, for INFO, CLIENT LIST and CLIENT UNBLOCK.
    pub(super) fn note_blocked(&mut self, env: &Env, reply_to: ReplyTo, is_blocked: bool) {
        let Owner::Connection(key) = reply_to.owner else { return };
        let mut all = env.shared.clients.blocked.lock();
        if is_blocked {
            all.insert((reply_to.worker, key));
        } else {
            all.remove(&(reply_to.worker, key));
        }
        drop(all);
        // The connection is taken out of the slab while its command runs; see `run_routed`.
        if let Some(connection) = self.get_mut(key) {
            connection.session.blocked = is_blocked;
            // Time spent blocked is not idle time.
            connection.session.last_interaction = env.now;
        }
        self.note_active(key);
    }
}

impl BlockedCommands {
    /// Prunes the timeout entries of answered commands once they are the majority.
    fn forget_answered(&mut self) {
        if self.deadlines.len() > DEADLINES_MIN.max(self.blocked.len() * 2) {
            let mut deadlines = std::mem::take(&mut self.deadlines).into_vec();
            deadlines.retain(|Reverse((_, index, generation))| {
                self.blocked.get(SlabId { index: *index, generation: *generation }).is_some()
            });
            self.deadlines = deadlines.into();
        }
    }

    /// Whether no data has been popped for a blocked client, and no attempt is in flight that could pop any.
    pub(super) fn has_nothing(&self, conn_id: SlabId) -> bool {
        let Some(key) = self.by_connection.get(&conn_id) else { return false };
        self.blocked.get(*key).is_none_or(|blocked| matches!(blocked.state, State::Awaiting))
    }

    /// Schedules a retry: the map, a lease or a link is about to change.
    fn wake_later(&mut self, reply_to: ReplyTo) {
        self.retries.push(reply_to);
    }

    /// Runs the scheduled retries.
    pub(super) fn retry_blocked(&mut self, queues: &mut Queues) {
        for reply_to in std::mem::take(&mut self.retries) {
            queues.deliveries.push_back((reply_to, Delivery::Bytes(Vec::new())));
        }
    }

    /// Whether a connection is in a blocking command.
    pub(super) fn has(&self, conn_id: SlabId) -> bool {
        self.by_connection.contains_key(&conn_id)
    }

    pub(super) fn has_retries(&self) -> bool {
        !self.retries.is_empty()
    }

    /// The earlier of `next` and the first timeout.
    pub(super) fn next_tick(&self, next: Mono) -> Mono {
        self.deadlines.peek().map_or(next, |Reverse((until, ..))| next.min(*until))
    }
}
