//! Commands that wait for data (BLPOP and its like).
//!
//! ```text
//!  (first, for XREAD: what `$` stands for; for XREADGROUP over several nodes: whether all groups are there)
//!  attempt: the keys of one primary after the other  -- found something -->  the reply
//!     ^                    | nothing at all
//!     |                    v
//!     +---- woken ---- await: at every primary of the keys, until one of them is ready
//! ```
//! Only attempts change anything, and at most one of a client is under way, so a client gets one element at most, wherever
//! its keys are. Whoever is woken has nothing yet: it may find that somebody else was faster, and awaits again, at its old place in
//! line. So nothing is lost with whatever is lost on the way: an await that ends for any reason (a link breaks, a primary resigns, its
//! time is over) is merely another attempt. While a client is blocked, nothing that comes after it on its connection is run.

mod beforehand;
mod end;

use super::dispatch::{Meta, Outcome, Routes};
use super::gather::{append_elements, meta_of};
use super::{Worker, unconfirmed};
use crate::blocked::Client;
use crate::frame::{Request, Scope, Words};
use crate::routing::Destination;
use crate::target::{Delivery, Key, Owner, Target};
use beforehand::{must_find_out, questions_of};
use commands::across::across;
use commands::table::{Blocking, Wait};
use commands::{Args, Command, Flags};
use protocol::Reply;
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::time::Duration;
use stdx::{Mono, PartitionId};

/// Longest that an await is under way at another node before it is made anew.
const AWAIT_MAX: Duration = Duration::from_secs(30);
/// Deadlines that are kept although their commands were answered.
const DEADLINES_MIN: usize = 1_024;
/// The error of a client that CLIENT UNBLOCK ends with one.
const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// A client whose command waits for data.
pub(super) struct Blocked {
    command: &'static Command,
    blocking: &'static Blocking,
    request: Request,
    /// Who gets the reply.
    target: Target,
    /// When it has waited long enough, if ever.
    until: Option<Mono>,
    /// Its place in every line.
    since: u64,
    /// When this round began: what was before it, waiting for data, is no work.
    began: Mono,
    /// Which attempt is under way, or has been made: what belongs to another is out of date.
    round: u64,
    /// The same command on the keys of one primary each, in the order of the keys.
    parts: Vec<Words>,
    /// What attempts of this round have found so far, as one reply.
    found: Vec<u8>,
    /// What has to be known beforehand: the positions of keys, and the command that asks for one of them, the last one first.
    questions: Vec<(usize, Words)>,
    /// What is known of it, by position.
    answers: Vec<(usize, Vec<u8>)>,
    state: State,
    /// Set once the waiting is to end, when no attempt is under way.
    end: Option<End>,
}

enum State {
    /// What has to be known beforehand is being asked, one after the other.
    FindingOut,
    /// An attempt at the part of this number is under way.
    Attempting(usize),
    /// What was found waits for so many commits.
    Gated { reply: Vec<u8>, gates: u32, by: By },
    /// Waiting for data: requests to other nodes, and parts here.
    Awaiting { forwards: Vec<Key>, here: Vec<usize> },
}

/// What has found something: an attempt at the part of this number, or a question of [`State::FindingOut`].
enum By {
    Attempt(usize),
    Question,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Nothing,
    Error,
}

impl Worker {
    /// Runs a command that may wait for data. `None` if it cannot run now.
    pub(super) fn attempt_blocking(
        &mut self,
        command: &'static Command,
        blocking: &'static Blocking,
        args: Args<'_>,
        meta: &Meta<'_>,
        target: Target,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let until = match (blocking.wait)(args) {
            Err(text) => {
                Reply::new(out, meta.version).error(&text);
                return Some(Outcome::Ready);
            }
            Ok(Wait::No) => return self.attempt_routed(command, args, meta, target, out),
            Ok(Wait::For(time)) => Some(self.now + time),
            Ok(Wait::Forever) => None,
        };
        let partitions = self.partitions_of(command, args, meta)?;
        match self.routing.destination(&partitions) {
            Destination::Nowhere => return None,
            Destination::Split if blocking.on_some.is_none() && across(command).is_none() => {
                Reply::new(out, meta.version).error(super::dispatch::CROSS_SLOT);
                return Some(Outcome::Ready);
            }
            Destination::Here if must_find_out(command, blocking, args, false).is_empty() => {
                let mark = out.len();
                let routes: Routes = partitions.iter().map(|id| self.routing.route(*id)).collect();
                let meta = Meta { scope: Scope::Attempt, ..*meta };
                let outcome = self.run_here(command, args, &meta, &routes, target, out).ok()?;
                if out.len() > mark {
                    return Some(outcome);
                }
            }
            Destination::Here | Destination::There(_) | Destination::Split => {}
        }
        Some(self.block(command, blocking, args, meta, until, target))
    }

    /// Begins the first round; after `until` nothing is waited for.
    pub(super) fn block(
        &mut self,
        command: &'static Command,
        blocking: &'static Blocking,
        args: Args<'_>,
        meta: &Meta<'_>,
        until: Option<Mono>,
        target: Target,
    ) -> Outcome {
        let is_split = self.is_split(command, args);
        let blocked = Blocked {
            command,
            blocking,
            request: Request { scope: Scope::Attempt, ..meta.request(args) },
            target,
            until,
            since: self.shared.wall_origin.wrapping_add(self.shared.clock.mono().0),
            began: self.now,
            round: 0,
            parts: Vec::new(),
            found: Vec::new(),
            questions: questions_of(command, blocking, args, is_split),
            answers: Vec::new(),
            state: State::FindingOut,
            end: None,
        };
        let key = self.blocked.insert(blocked);
        if let Some(until) = until {
            self.blocked_until.push(Reverse((until, key.index, key.generation)));
            self.forget_answered();
        }
        if let Owner::Connection(connection) = target.owner {
            self.blocked_connections.insert(connection, key);
        }
        self.note_blocked(target, true);
        self.find_out(key);
        Outcome::Held
    }

    /// Takes the deadlines of commands that were answered out, once they are the most.
    fn forget_answered(&mut self) {
        if self.blocked_until.len() > DEADLINES_MIN.max(self.blocked.len() * 2) {
            let mut deadlines = std::mem::take(&mut self.blocked_until).into_vec();
            deadlines.retain(|Reverse((_, index, generation))| {
                self.blocked.get(Key { index: *index, generation: *generation }).is_some()
            });
            self.blocked_until = deadlines.into();
        }
    }

    /// Routes the keys anew and attempts the first part.
    fn begin_round(&mut self, key: Key) {
        let Some(blocked) = self.blocked.get_mut(key) else { return };
        (blocked.round, blocked.began) = (blocked.round + 1, self.now);
        blocked.parts.clear();
        blocked.found.clear();
        let (command, blocking, blocked_for) = (blocked.command, blocked.blocking, blocked.target);
        let request = blocked.request.clone();
        let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
        let args = Args::new(&words);
        if let Some(error) = self.refusal_of_waiting(blocked_for, command, args) {
            let mut out = Vec::new();
            Reply::new(&mut out, request.version).error(&error);
            return self.answer_blocked(key, out);
        }
        let parts = match blocking.on_some {
            Some(on_some) => self.parts_of(command, args, on_some),
            None => vec![request.words.clone()],
        };
        if let Some(blocked) = self.blocked.get_mut(key) {
            blocked.parts = parts;
        }
        self.attempt_part(key, 0);
    }

    /// The command on the keys of one primary each: neighbours together, so that their order stays.
    fn parts_of(&self, command: &Command, args: Args<'_>, on_some: commands::table::OnSomeFn) -> Vec<Words> {
        let count = self.routing.partitions();
        let mut parts: Vec<(Option<stdx::NodeId>, Vec<usize>)> = Vec::new();
        for position in command.key_positions(args) {
            let primary = match count {
                0 => None,
                count => self.routing.primary(PartitionId::of_key(args.at(position), count)),
            };
            match parts.last_mut() {
                Some((last, positions)) if *last == primary => positions.push(position),
                _ => parts.push((primary, vec![position])),
            }
        }
        let words = parts.iter().map(|(_, positions)| {
            let words = on_some(args, positions);
            Words::copy_of(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())
        });
        words.collect()
    }

    fn attempt_part(&mut self, key: Key, part: usize) {
        let deadline = self.deadline();
        let Some(blocked) = self.blocked.get_mut(key) else { return };
        let Some(words) = blocked.parts.get(part).cloned() else {
            return match std::mem::take(&mut blocked.found) {
                nothing if nothing.is_empty() => self.await_data(key),
                found => self.answer_blocked(key, found),
            };
        };
        blocked.state = State::Attempting(part);
        let round = blocked.round;
        let request = Request { words, ..blocked.request.clone() };
        self.send_part(key, round, &request, deadline);
    }

    /// An attempt has found something. Whoever takes nothing away (XREAD) gets what there is of all keys.
    fn take_found(&mut self, key: Key, part: usize, reply: Vec<u8>) {
        let Some(blocked) = self.blocked.get_mut(key) else { return };
        let is_error = reply.first() == Some(&b'-');
        if !is_error {
            append_elements(&mut blocked.found, reply);
        } else if blocked.found.is_empty() || !blocked.command.flags.has(Flags::WRITE) {
            blocked.found = reply;
        }
        // Else it is told the next time: what was read for a consumer group would be lost on it.
        let next = if is_error || blocked.blocking.takes { blocked.parts.len() } else { part + 1 };
        self.attempt_part(key, next);
    }

    /// Runs a request of a blocked client here or elsewhere; the answer is delivered to it.
    fn send_part(&mut self, key: Key, round: u64, request: &Request, deadline: Mono) {
        let target = self.target(Owner::Blocked(key), round);
        let list: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
        let meta = meta_of(request, deadline);
        let mut out = Vec::new();
        let Some(command) = super::rows::find(request.scope, Args::new(&list)) else {
            Reply::new(&mut out, request.version)
                .error("ERR the command cannot be run on a part of its keys");
            return self.deliveries.push_back((target, Delivery::Bytes(out)));
        };
        match self.submit(command, Args::new(&list), &meta, target, &mut out) {
            Outcome::Ready => self.deliveries.push_back((target, Delivery::Bytes(out))),
            Outcome::Gated(gates) => self.gate_blocked(key, out, gates),
            Outcome::Elsewhere | Outcome::Held => {}
        }
    }

    /// Whether nothing has been taken for a waiting client, nor can be at this moment.
    pub(super) fn has_nothing(&self, key: Key) -> bool {
        self.blocked.get(key).is_none_or(|blocked| matches!(blocked.state, State::Awaiting { .. }))
    }

    /// All attempts of the round have found nothing.
    fn await_data(&mut self, key: Key) {
        if let Some(Owner::Connection(connection)) = self.blocked.get(key).map(|blocked| blocked.target.owner)
        {
            // Its client may have gone meanwhile.
            self.flush_now(connection);
        }
        let Some(blocked) = self.blocked.get_mut(key) else { return };
        let is_over = blocked.until.is_some_and(|until| until <= self.now);
        if let Some(end) = blocked.end.or(is_over.then_some(End::Nothing)) {
            return self.answer_nothing(key, end);
        }
        blocked.request.scope = Scope::Reattempt;
        let (command, blocking, round) = (blocked.command, blocked.blocking, blocked.round);
        let (parts, request, since) = (blocked.parts.clone(), blocked.request.clone(), blocked.since);
        blocked.state = State::Awaiting { forwards: Vec::new(), here: Vec::new() };
        let target = self.target(Owner::Blocked(key), round);
        for (part, words) in parts.into_iter().enumerate() {
            let mut request = Request { scope: Scope::Await, words, ..request.clone() };
            let list: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
            let meta = meta_of(&request, self.now);
            let partitions = self.partitions_of(
                &command.awaited(),
                Args::new(&list),
                &Meta { scope: Scope::Keys, ..meta },
            );
            let Some(partitions) = partitions else { return self.wake_later(target) };
            let routes: Routes = partitions.iter().map(|id| self.routing.route(*id)).collect();
            match self.routing.destination(&partitions) {
                Destination::Here => {
                    let args = Args::new(&list);
                    let client = Client::new(blocking, args, since, target);
                    let awaited = self.executor(&meta, target, |executor| {
                        executor.await_data(command, blocking, args, &routes, &client)
                    });
                    if awaited != Ok(false) {
                        return self.wake_later(target);
                    }
                    if let Some(State::Awaiting { here, .. }) =
                        self.blocked.get_mut(key).map(|it| &mut it.state)
                    {
                        here.push(part);
                    }
                }
                Destination::There(node) => {
                    let Some(link) = self.link_to(node) else { return self.wake_later(target) };
                    drop(list);
                    request.words.push(&since.to_le_bytes());
                    let forward = self.forwards.next_key();
                    self.forward(link, routes, request, target, self.now + AWAIT_MAX);
                    if let Some(State::Awaiting { forwards, .. }) =
                        self.blocked.get_mut(key).map(|it| &mut it.state)
                    {
                        forwards.push(forward);
                    }
                }
                Destination::Nowhere | Destination::Split => return self.wake_later(target),
            }
        }
    }

    /// Attempts again soon: the map, a lease or a link is about to change.
    fn wake_later(&mut self, target: Target) {
        self.blocked_retries.push(target);
    }

    /// Attempts what was put off.
    pub(super) fn retry_blocked(&mut self) {
        for target in std::mem::take(&mut self.blocked_retries) {
            self.deliveries.push_back((target, Delivery::Bytes(Vec::new())));
        }
    }

    pub(super) fn deliver_to_blocked(&mut self, key: Key, round: u64, delivery: Delivery) {
        let Some(blocked) = self.blocked.get_mut(key) else { return };
        if blocked.round != round {
            return;
        }
        match (&mut blocked.state, delivery) {
            (State::Attempting(part), Delivery::Bytes(reply)) if reply.is_empty() => {
                let next = *part + 1;
                self.attempt_part(key, next);
            }
            (State::Attempting(part), Delivery::Bytes(reply)) => {
                let part = *part;
                self.take_found(key, part, reply);
            }
            (State::FindingOut, Delivery::Bytes(reply)) => self.found_out(key, reply),
            (State::Awaiting { .. }, Delivery::Bytes(_)) => {
                self.cancel_awaits(key);
                self.begin_round(key);
            }
            (State::Gated { reply, gates, by }, Delivery::Released) => {
                *gates = gates.saturating_sub(1);
                if *gates > 0 {
                    return;
                }
                let reply = std::mem::take(reply);
                match by {
                    By::Question => {
                        blocked.state = State::FindingOut;
                        self.found_out(key, reply);
                    }
                    By::Attempt(part) => {
                        let part = *part;
                        self.take_found(key, part, reply);
                    }
                }
            }
            (State::Gated { .. }, Delivery::Unconfirmed { wrote }) => {
                self.answer_blocked(key, unconfirmed(wrote).to_vec());
            }
            // Of an attempt that has found nothing.
            (_, Delivery::Bytes(_) | Delivery::Released | Delivery::Unconfirmed { .. }) => {}
        }
    }

    /// Notes for INFO, CLIENT LIST and CLIENT UNBLOCK that a client is blocked, or no longer.
    pub(super) fn note_blocked(&mut self, target: Target, is_blocked: bool) {
        let Owner::Connection(key) = target.owner else { return };
        let mut all = self.shared.blocked.lock();
        if is_blocked {
            all.insert((target.worker, key));
        } else {
            all.remove(&(target.worker, key));
        }
        drop(all);
        // While its command is being run, the connection is not here; see `run_routed`.
        if let Some(Some(connection)) = self.connections.get_mut(key) {
            connection.session.blocked = is_blocked;
            // Waiting is not idling.
            connection.session.last_interaction = self.now;
        }
        self.note_active(key);
    }
}
