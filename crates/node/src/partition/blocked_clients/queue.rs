//! The clients that are blocked on one key: which of them are woken, and which commands wait for those.

use super::{Chain, Client, ClientKey, Intent, Place};
use crate::base::{Owner, ReplyTo, TransactionId, Wake};
use crate::transaction::locks::Mode;
use commands::Properties;
use effect::{Kind, StreamId};
use smallvec::SmallVec;
use std::collections::{HashMap, HashSet, VecDeque};
use stdx::{Mono, Wall};
use store::{Group, Partition, Stream, ValueRef};

/// Most exclusive reservations of a key. Their attempts wait for each other when they arrive out of order.
const EXCLUSIVE_MAX: usize = 32;
/// Sweeps that a reservation outlasts. The client's node may have failed.
const SWEEPS_MAX: u8 = 4;
/// How often pushes behind the reserved elements are held between two sweeps; further ones run at once.
/// Otherwise the producers of a queue with idle consumers would get one push per round trip.
const HELD_PUSHES_MAX: u32 = 16;

/// A woken client's right to make its attempt before later commands use the key.
#[derive(Clone, Copy)]
pub(super) struct Reservation {
    /// Exclusive if the attempt takes something: elements, entries of a group or a token.
    mode: Mode,
    made_at: Wall,
    sweeps: u8,
    /// The reply that waits for it to end.
    writer: Option<ReplyTo>,
    /// How many elements are left of those that were there at the client's last poll.
    polled_len: usize,
    /// A mover has left the queue since it was made.
    follows_move: bool,
}

/// The key as the clients would find it.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) store: &'a Partition,
    pub(super) now: Wall,
}

/// The clients of one key.
pub(super) struct Queue {
    place: Place,
    key: Vec<u8>,
    /// In the order in which they began to wait. A woken one stays until its attempt.
    /// Boxed, since thousands may have to move for one that comes or goes.
    clients: VecDeque<Box<Client>>,
    /// Every client so far has waited to pop elements.
    has_only_takers: bool,
    /// Some client so far has waited for what no write announces.
    is_timed: bool,
    /// How many of them have a reservation, and how many an exclusive one.
    reserved: usize,
    exclusive: usize,
    /// Workers with commands that wait for the reservations.
    held_workers: SmallVec<u16, 2>,
    held_pushes: u32,
    /// The elements of the key at its last change or poll, while any are reserved.
    len: usize,
    /// When a woken client last had its turn, or polled for it.
    pub(super) served_at: Wall,
    /// The last transaction that has locked the key for writing, and the first of its requests to do so.
    pub(super) writer: Option<(TransactionId, u16)>,
}

impl Queue {
    pub(super) fn new(place: Place, key: &[u8]) -> Queue {
        Queue {
            place,
            key: key.to_vec(),
            clients: VecDeque::new(),
            has_only_takers: true,
            is_timed: false,
            reserved: 0,
            exclusive: 0,
            held_workers: SmallVec::new(),
            held_pushes: 0,
            len: 0,
            served_at: Wall(0),
            writer: None,
        }
    }

    pub(super) fn clients(&self) -> &VecDeque<Box<Client>> {
        &self.clients
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(super) fn is_reserved(&self) -> bool {
        self.reserved > 0
    }

    /// Whether a sweep can change anything, short of a fault.
    pub(super) fn needs_sweep(&self) -> bool {
        self.is_timed || self.is_reserved() || self.held_pushes > 0
    }

    /// Whether a reservation was made at or before this time.
    pub(super) fn is_reserved_since(&self, time: Wall) -> bool {
        self.clients.iter().filter_map(|client| client.reservation).any(|it| it.made_at <= time)
    }

    /// Queues a client, once even if its command names the key twice.
    pub(super) fn add(&mut self, client: Client) {
        let at = self.clients.partition_point(|other| other.since <= client.since);
        let mut as_old = self.clients.range(..at).rev().take_while(|other| other.since == client.since);
        if !as_old.any(|other| other.reply_to == client.reply_to) {
            self.has_only_takers &= client.take.is_some();
            self.is_timed |= client.group.is_some() || client.wants_token.is_some();
            self.clients.insert(at, Box::new(client));
        }
    }

    /// The position of such a client among those that began to wait at `since`.
    pub(super) fn search(&self, since: u64, is_it: impl Fn(&Client) -> bool) -> Option<usize> {
        let first = self.clients.partition_point(|other| other.since < since);
        let mut as_old = self.clients.range(first..).take_while(|other| other.since == since);
        Some(first + as_old.position(|other| is_it(other))?)
    }

    /// Removes a client. Returns whether something that was reserved for it is free again.
    pub(super) fn remove(&mut self, at: Option<usize>, woken: &mut Vec<Wake>) -> bool {
        let client = at.and_then(|at| self.clients.remove(at));
        client.is_some_and(|client| self.end_reservation(&client, woken))
    }

    /// Removes all such clients.
    pub(super) fn remove_all(&mut self, is_it: impl Fn(&Client) -> bool, woken: &mut Vec<Wake>) {
        for client in std::mem::take(&mut self.clients) {
            if is_it(&client) {
                self.end_reservation(&client, woken);
            } else {
                self.clients.push_back(client);
            }
        }
    }

    /// Whether a command has to wait for woken clients. If so, its worker is told when to retry.
    pub(super) fn holds(&mut self, intent: &Intent, view: View<'_>) -> bool {
        // A lease that has run out is the next waiter's before the sweep has woken that.
        let is_token_due = intent.properties.has(Properties::GRANTS_TOKEN)
            && !view.store.cache_leases.is_held(self.place, view.now);
        if !self.is_reserved() && !is_token_due {
            return false;
        }
        let is_first =
            |client: &Client| client.is_exclusive() || (is_token_due && client.wants_token == Some(true));
        let is_held = if let Some(at) = self.position_of(intent.client) {
            self.clients[at].renew_reservation();
            // A queued client waits only for older ones, so no two wait for each other.
            self.older_than(at).any(is_first)
        } else if self.exclusive > 0 {
            let takers = self.clients.iter().filter(|it| it.is_exclusive()).take(self.exclusive);
            let is_behind = { takers }.all(|client| client.is_unaffected_by(intent));
            !is_behind || self.holds_push(intent)
        } else {
            // A stream's reader loses nothing by further entries.
            let is_write = intent.mode.writes() && !intent.properties.has(Properties::APPENDS_ENTRY);
            (is_write && self.is_reserved()) || (is_token_due && self.clients.iter().any(|it| is_first(it)))
        };
        if is_held {
            self.hold_worker(intent.worker);
        }
        is_held
    }

    /// The clients that began to wait before this one. Those of the same age are in another order at other keys.
    pub(super) fn older_than(&self, at: usize) -> impl Iterator<Item = &Client> {
        let since = self.clients[at].since;
        self.clients.iter().map(|it| &**it).take_while(move |it| it.since < since)
    }

    /// Whether a command would have to wait if the changes made so far had woken their clients.
    pub(super) fn would_hold(&mut self, intent: &Intent, view: View<'_>) -> bool {
        let due = self.due(view, false);
        let is_behind = due.iter().all(|(at, _)| self.clients[*at].is_unaffected_by(intent));
        !due.is_empty() && (!is_behind || self.holds_push(intent))
    }

    pub(super) fn hold_worker(&mut self, worker: u16) {
        if !self.held_workers.contains(&worker) {
            self.held_workers.push(worker);
        }
    }

    pub(super) fn position_of(&self, client: Option<ClientKey>) -> Option<usize> {
        client.and_then(|_| self.clients.iter().position(|other| other.key == client))
    }

    /// The position of a client that has given a sign of life, which renews its reservation.
    pub(super) fn hear_from(&mut self, client: &Client) -> Option<usize> {
        let at = self.search(client.since, |other| other.key == client.key)?;
        self.clients[at].renew_reservation();
        Some(at)
    }

    /// The transaction that a client came behind has left nothing for it.
    pub(super) fn count_as_queued_at(&mut self, at: usize, now: Mono) {
        (self.clients[at].queued_at, self.clients[at].is_behind_transaction) = (now, false);
    }

    /// Wakes the clients that may find data now.
    pub(super) fn wake(&mut self, view: View<'_>, has_changed: bool, woken: &mut Vec<Wake>) {
        if self.exclusive > 0 {
            self.note_pops(view);
        }
        let mut leaving = HashSet::new();
        for (at, mode) in self.due(view, has_changed) {
            let client = &self.clients[at];
            woken.push(Wake::Waiter(client.reply_to));
            // Readers come back at once, and would otherwise keep a write waiting for ever.
            if client.key.is_none() || (mode == Mode::Shared && !self.held_workers.is_empty()) {
                leaving.insert(client.reply_to);
                continue;
            }
            self.reserve(at, mode, view.now);
        }
        if !leaving.is_empty() {
            self.clients.retain(|client| !leaving.contains(&client.reply_to));
        }
    }

    fn note_pops(&mut self, View { store, now }: View<'_>) {
        let entry = store.peek(self.place.0, &self.key, self.place.1, now);
        let len = entry.and_then(|entry| entry.value().elements_len()).unwrap_or(0);
        let popped = std::mem::replace(&mut self.len, len).saturating_sub(len);
        for reservation in
            self.clients.iter_mut().filter_map(|it| it.reservation.as_mut()).take(self.reserved)
        {
            reservation.polled_len = reservation.polled_len.saturating_sub(popped);
        }
    }

    /// A poll has told this client that elements are reserved for it.
    pub(super) fn confirm_reservation(&mut self, at: usize, len: usize, now: Wall) {
        if self.clients[at].reservation.is_none() {
            self.reserve(at, Mode::Exclusive, now);
        }
        self.clients[at].reservation.iter_mut().for_each(|reservation| reservation.polled_len = len);
        self.served_at = now;
        self.len = len;
    }

    fn reserve(&mut self, at: usize, mode: Mode, now: Wall) {
        self.clients[at].reservation = Some(Reservation {
            mode,
            made_at: now,
            sweeps: 0,
            writer: None,
            polled_len: 0,
            follows_move: false,
        });
        self.reserved += 1;
        self.exclusive += usize::from(mode == Mode::Exclusive);
    }

    /// Makes a reply wait for those of the `woken` clients that move their elements; returns how many.
    pub(super) fn await_moves(&mut self, woken: &[Wake], writer: ReplyTo) -> u32 {
        let takers = self.clients.iter_mut().filter(|client| client.is_exclusive()).take(self.exclusive);
        let movers = takers.filter(|client| client.moves && woken.contains(&Wake::Waiter(client.reply_to)));
        let mut gates = 0;
        for reservation in movers.filter_map(|client| client.reservation.as_mut()) {
            reservation.writer = Some(writer);
            gates += 1;
        }
        gates
    }

    /// Takes the reply that waits for this client's reservation, if one does.
    pub(super) fn begin_chain(&mut self, mover: ClientKey) -> Option<Chain> {
        let at = self.position_of(Some(mover))?;
        let client = &mut self.clients[at];
        Some(Chain { writer: client.reservation.as_mut()?.writer.take()?, mover: client.reply_to, sweeps: 0 })
    }

    /// Ends the reservations of clients that have not come.
    pub(super) fn expire(&mut self, woken: &mut Vec<Wake>) {
        self.held_pushes = 0;
        let mut silent = HashSet::new();
        for client in self.clients.iter_mut().filter(|it| it.reservation.is_some()).take(self.reserved) {
            let Some(reservation) = &mut client.reservation else { continue };
            reservation.sweeps += 1;
            if reservation.sweeps > SWEEPS_MAX {
                silent.insert((client.reply_to.worker, client.reply_to.owner));
            }
        }
        if silent.is_empty() {
            return;
        }
        // The other clients of a silent link would hold up the key in turn. They register again if they can.
        let is_silent = |client: &Client| silent.contains(&(client.reply_to.worker, client.reply_to.owner));
        let asleep = self.clients.iter().filter(|client| is_silent(client) && client.reservation.is_none());
        woken.extend(asleep.map(|client| Wake::Waiter(client.reply_to)));
        self.remove_all(is_silent, woken);
    }

    /// Wakes all clients that are not yet, and the held workers.
    pub(super) fn dissolve(mut self, woken: &mut Vec<Wake>) {
        woken.extend(
            self.clients.iter().filter(|it| it.reservation.is_none()).map(|it| Wake::Waiter(it.reply_to)),
        );
        woken.extend(self.clients.iter().filter_map(|it| it.waiting_writer()));
        self.wake_workers(woken);
    }

    fn holds_push(&mut self, intent: &Intent) -> bool {
        self.held_pushes = self.held_pushes.saturating_add(1);
        self.held_pushes <= HELD_PUSHES_MAX
            && (!intent.is_in_burst || stdx::planted("hold-the-pushes-of-a-burst"))
    }

    /// Accounts for a client that has left; returns whether it had an exclusive reservation.
    fn end_reservation(&mut self, client: &Client, woken: &mut Vec<Wake>) -> bool {
        woken.extend(client.waiting_writer());
        self.reserved -= usize::from(client.reservation.is_some());
        if client.moves {
            let others = self.clients.iter_mut().filter_map(|it| it.reservation.as_mut());
            others.take(self.reserved).for_each(|it| it.follows_move = true);
        }
        self.exclusive -= usize::from(client.is_exclusive());
        if client.is_exclusive() || self.reserved == 0 {
            self.wake_workers(woken);
        }
        client.is_exclusive()
    }

    fn wake_workers(&mut self, woken: &mut Vec<Wake>) {
        woken.extend(
            self.held_workers
                .drain(..)
                .map(|worker| ReplyTo { worker, owner: Owner::Retry, slot: 0 })
                .map(Wake::Waiter),
        );
    }

    /// The positions of the clients to wake, each with the mode of its reservation.
    fn due(&self, View { store, now }: View<'_>, has_changed: bool) -> Vec<(usize, Mode)> {
        let (db, hash) = self.place;
        let entry = store.peek(db, &self.key, hash, now);
        let value = entry.as_ref().map(|entry| entry.value());
        let kind = value.as_ref().and_then(kind_of);
        let stream = if let Some(ValueRef::Stream(stream)) = value { Some(stream) } else { None };
        let stale = || store.peek_stale(db, &self.key, hash, now);
        let has_value =
            entry.is_some() || stale().is_some_and(|it| matches!(it.value(), ValueRef::String(_)));

        // What the clients that are on their way will leave.
        let takers = || self.clients.iter().filter(|it| it.is_exclusive()).take(self.exclusive);
        let len = value.and_then(|value| value.elements_len()).unwrap_or(0);
        let mut available =
            takers().filter_map(|it| it.take).fold(len, |len, it| len.saturating_sub(it.count));
        let mut is_leased =
            store.cache_leases.is_held(self.place, now) || takers().any(|it| it.wants_token.is_some());
        let promised = |name: &[u8]| takers().filter(|it| it.group.as_deref() == Some(name)).count();

        // Groups with new entries whose first consumer has been looked at.
        let mut seen = HashSet::new();
        // By group and idle time, the claimable entries for which no client has been woken.
        let mut claimable = HashMap::new();
        let mut due = Vec::new();
        let mut exclusive = self.exclusive;
        for (at, client) in self.clients.iter().enumerate().filter(|(_, it)| it.reservation.is_none()) {
            if self.has_only_takers && (available == 0 || exclusive >= EXCLUSIVE_MAX) {
                break;
            }
            let is_wanted = client.kind.is_none() || client.kind == kind;
            let consumes =
                client.group.as_deref().and_then(|name| Some((name, stream?, stream?.group(name)?)));
            let mode = if let Some((name, stream, group)) = consumes {
                let has_new = first_new(stream, group).is_some_and(|first| {
                    seen.insert(name) && stream.range(first, StreamId::MAX).nth(promised(name)).is_some()
                });
                let mut claims = |idle_min| {
                    let all = || stream.claimable(group, idle_min, now).skip(promised(name));
                    claimable.entry((name, idle_min)).or_insert_with(all).next().is_some()
                };
                (has_new || client.claim.is_some_and(&mut claims)).then_some(Mode::Exclusive)
            } else if let Some(wants_token) = client.wants_token {
                let takes_token = wants_token && !is_leased && entry.is_none();
                let wakes = has_value || !is_leased;
                is_leased |= takes_token;
                wakes.then_some(Mode::exclusive_if(takes_token))
            } else if let Some(take) = client.take {
                (is_wanted && available > 0).then(|| {
                    available = available.saturating_sub(take.count);
                    Mode::Exclusive
                })
            } else {
                (is_wanted && has_changed).then_some(Mode::Shared)
            };
            exclusive += usize::from(mode == Some(Mode::Exclusive));
            due.extend(
                mode.filter(|mode| *mode == Mode::Shared || exclusive <= EXCLUSIVE_MAX).map(|it| (at, it)),
            );
        }
        due
    }
}

impl Client {
    fn renew_reservation(&mut self) {
        self.reservation.iter_mut().for_each(|reservation| reservation.sweeps = 0);
    }

    fn waiting_writer(&self) -> Option<Wake> {
        self.reservation?.writer.map(Wake::Writer)
    }

    /// Not if an older client has come late and taken all that its poll saw: by the time of the next push, a key
    /// that it prefers may have had elements too. Nor behind a mover, whose destination may be such a key.
    pub(super) fn may_claim(&self) -> bool {
        self.reservation.is_some_and(|it| it.polled_len > 0 && !it.follows_move)
    }

    pub(super) fn is_exclusive(&self) -> bool {
        self.reservation.is_some_and(|it| it.mode == Mode::Exclusive)
    }

    /// Whether the command only adds data behind what this client takes.
    fn is_unaffected_by(&self, intent: &Intent) -> bool {
        let pushes_behind = match self.group {
            Some(_) => Some(Properties::APPENDS_ENTRY),
            None => self.take.and_then(|take| take.pushes_behind),
        };
        pushes_behind.is_some_and(|property| intent.properties.has(property))
    }
}

/// The first id not yet delivered to a group, if there are such entries.
fn first_new(stream: &Stream, group: &Group) -> Option<StreamId> {
    group.last_id().next().filter(|first| stream.newest_id() >= Some(*first))
}

/// The type of a value, if clients can block on it.
pub(super) fn kind_of(value: &ValueRef<'_>) -> Option<Kind> {
    match value {
        ValueRef::List(_) => Some(Kind::List),
        ValueRef::SortedSet(_) => Some(Kind::SortedSet),
        ValueRef::Stream(_) => Some(Kind::Stream),
        _ => None,
    }
}
