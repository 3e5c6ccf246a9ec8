//! The blocked clients of one partition, by the keys they wait for.
//!
//! A client is queued on each of its keys, in the order in which clients blocked. When a key changes, as many
//! clients are woken as it has data for: those that pop by the elements, stream consumers by group, clients
//! that wait for a cache fill all by a value, or up to the first that takes a token if the lease has ended.
//! Clients that only read are woken by every change except those made by consumers.
//!
//! A woken client fetches its data itself, which may take a round trip. Until then it has a *reservation*:
//! other commands on the key wait as for a lock, so they find what they would if the client had been served
//! as part of the write. Woken clients wait for older ones. A reservation ends with the client's attempt,
//! with its cancel, or after a few sweeps; the next client is woken in the same step. The destination of a
//! BLMOVE may be on another node and has no reservation, so the writer's reply waits for the move. If that
//! wakes another mover, it waits for the first one's cancel, which follows the whole chain.
//!
//! The periodic sweep also notices what no write announces: a lease that has run out, or an entry that has
//! become claimable. It looks at other queues only once a second. The queues are under the partition's lock and do
//! not migrate: when this node stops being primary, all clients are woken and look for the new one.

mod poll;
mod queue;
#[cfg(test)]
mod tests;

use self::queue::{Queue, Reservation, View};
use crate::base::{Owner, ReplyTo, SlabId, TransactionId, Wake};
use crate::partition::State;
use crate::partition::running_invalidations::Target;
use crate::transaction::locks::Mode;
use commands::context::{TOUCHED_ALL, Touched};
use commands::table::{Blocking, Take};
use commands::{Args, Properties};
use effect::Kind;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use stdx::{Mono, Wall};

/// A queue that has served no client for this long has met a fault.
const MOVING_MS: u64 = 1_000;
/// About 30 s. A chain ends with its mover's cancel or link, so this only keeps a fault from holding a reply for ever.
const CHAIN_SWEEPS_MAX: u16 = 600;

/// Database and hash of a key.
pub(crate) type Place = (u8, u64);

/// The blocked clients of one partition.
#[derive(Default)]
pub(crate) struct BlockedClients {
    queues: HashMap<Place, Queue>,
    /// The keys that have reservations.
    reserved: BTreeSet<Place>,
    /// Awaited keys that have changed since the last wake-up.
    changed: Vec<Place>,
    /// Keys whose clients are looked at when a transaction unlocks them.
    locked: BTreeSet<Place>,
    /// Attempts that are part of transactions. Their clients keep their places until those commit.
    attempts: Vec<(TransactionId, Place, ClientKey)>,
    chains: Vec<Chain>,
}

/// A write whose element has been moved to a key on which another mover waited.
struct Chain {
    writer: ReplyTo,
    /// The await of the first mover.
    mover: ReplyTo,
    sweeps: u16,
}

/// What all requests of one blocking command have in common at a primary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClientKey {
    worker: u16,
    owner: Owner,
    tag: u32,
}

impl ClientKey {
    /// The client of a request; `tag` tells the clients of a link apart. `None` if it cannot be a blocked
    /// client, or its node does not number its clients.
    pub(crate) fn of(ReplyTo { worker, owner, .. }: ReplyTo, tag: u32) -> Option<ClientKey> {
        match owner {
            Owner::Blocked(_) => Some(ClientKey { worker, owner, tag: 0 }),
            Owner::Link(_) if tag != 0 => Some(ClientKey { worker, owner, tag }),
            _ => None,
        }
    }
}

/// A command that is about to use a key.
#[derive(Clone, Copy)]
pub(crate) struct Intent {
    pub(crate) client: Option<ClientKey>,
    /// The worker that retries it.
    pub(crate) worker: u16,
    pub(crate) mode: Mode,
    pub(crate) properties: Properties,
    /// It is one of many requests in a transaction, which would have to be cut at each held push.
    pub(crate) is_in_burst: bool,
}

/// One client in one queue.
#[derive(Clone)]
pub(crate) struct Client {
    /// When it began to wait, in nanoseconds of the wall clock of the node that it is connected to.
    since: u64,
    /// When it joined this queue.
    pub(crate) queued_at: Mono,
    /// A transaction had the key then, and could take elements that are never reserved for the client.
    pub(crate) is_behind_transaction: bool,
    /// Where the wake-up goes.
    reply_to: ReplyTo,
    /// How its attempt is recognized. Without that it gets no reservation.
    key: Option<ClientKey>,
    /// What it pops.
    take: Option<Take>,
    /// Whether it pushes that to another key.
    pub(crate) moves: bool,
    /// The consumer group that it reads for.
    group: Option<Arc<[u8]>>,
    /// The least idle time of the pending entries that it claims.
    claim: Option<u64>,
    /// The type that it waits for; `None` if any change concerns it.
    kind: Option<Kind>,
    /// If it waits for a cache fill: whether it takes a token.
    wants_token: Option<bool>,
    reservation: Option<Reservation>,
}

impl Client {
    /// One that waits with this command.
    pub(crate) fn new(
        blocking: &Blocking,
        args: Args<'_>,
        since: u64,
        reply_to: ReplyTo,
        tag: u32,
    ) -> Client {
        let consuming = blocking.group.map(|group| group(args));
        Client {
            since,
            reply_to,
            key: ClientKey::of(reply_to, tag),
            take: blocking.takes.map(|take| take(args)),
            moves: false,
            queued_at: Mono(0),
            is_behind_transaction: false,
            group: consuming.map(|it| it.group.into()),
            claim: consuming.and_then(|it| it.claim),
            kind: blocking.kind,
            wants_token: blocking.wants_token.map(|wants| wants(args)),
            reservation: None,
        }
    }
}

impl BlockedClients {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.chains.is_empty()
    }

    /// Whether a woken client has yet to make its attempt.
    pub(crate) fn has_reservations(&self) -> bool {
        !self.reserved.is_empty()
    }

    /// Number of awaited keys, and of those with a client that is to be woken if the key is deleted.
    pub(crate) fn keys(&self) -> (u64, u64) {
        let is_missed = |queue: &&Queue| queue.clients().iter().any(|client| client.kind.is_none());
        (self.queues.len() as u64, self.queues.values().filter(is_missed).count() as u64)
    }

    /// Whether a woken client has yet to take its elements from this key.
    pub(crate) fn is_reserved_for(&self, place: Place, client: Option<ClientKey>) -> bool {
        self.queues
            .get(&place)
            .is_some_and(|queue| queue.position_of(client).is_some_and(|at| queue.clients()[at].may_claim()))
    }

    /// Whether the woken clients of this key are being served.
    pub(crate) fn is_moving(&self, place: Place, now: Wall) -> bool {
        self.queues.get(&place).is_some_and(|queue| now.0.abs_diff(queue.served_at.0) < MOVING_MS)
            && !stdx::planted("time-out-behind-woken-clients")
    }

    /// Whether a client waits to move an element of this key.
    pub(crate) fn has_mover(&self, place: Place) -> bool {
        self.queues.get(&place).is_some_and(|queue| {
            queue.clients().iter().any(|client| client.moves && client.reservation.is_none())
        })
    }

    /// Makes a write's reply wait for the clients that it has `woken` to move elements; returns how many.
    pub(crate) fn await_moves(&mut self, woken: &[Wake], writer: ReplyTo) -> u32 {
        let places = self.reserved.iter().take_while(|_| !woken.is_empty());
        places.filter_map(|place| Some(self.queues.get_mut(place)?.await_moves(woken, writer))).sum()
    }

    /// Makes the write that has woken this mover wait beyond its attempt, until its await is cancelled.
    pub(crate) fn await_chain(&mut self, place: Place, mover: ClientKey) {
        let queue =
            self.queues.get_mut(&place).filter(|_| !stdx::planted("answer-a-push-before-its-last-move"));
        self.chains.extend(queue.and_then(|queue| queue.begin_chain(mover)));
    }

    /// The same for the attempts of a transaction.
    pub(crate) fn await_chains_of(&mut self, id: TransactionId) {
        for (_, place, mover) in self.attempts.clone().into_iter().filter(|attempt| attempt.0 == id) {
            self.await_chain(place, mover);
        }
    }

    fn end_chains(&mut self, is_over: impl FnMut(&mut Chain) -> bool, woken: &mut Vec<Wake>) {
        woken.extend(self.chains.extract_if(.., is_over).map(|chain| Wake::Writer(chain.writer)));
    }

    /// One more client waits for a key.
    pub(crate) fn add(&mut self, place: Place, key: &[u8], client: Client) {
        self.queues.entry(place).or_insert_with(|| Queue::new(place, key)).add(client);
    }

    /// These keys have changed.
    pub(crate) fn note(&mut self, touched: &[Touched]) {
        for Touched { place, .. } in touched.iter().filter(|touched| touched.wakes_clients) {
            if place.1 == TOUCHED_ALL {
                self.changed.extend(self.queues.keys().filter(|(db, _)| *db == place.0));
            } else if self.queues.contains_key(place) {
                self.changed.push(*place);
            }
        }
    }

    /// Notes that a transaction makes this client's attempt, if it is queued on the key.
    pub(crate) fn note_attempt(&mut self, id: TransactionId, place: Place, client: ClientKey) {
        let is_queued = self.queues.get(&place).is_some_and(|it| it.position_of(Some(client)).is_some());
        if is_queued && !self.attempts.contains(&(id, place, client)) {
            self.attempts.push((id, place, client));
        }
    }

    /// A transaction's writes to this key have been undone.
    pub(crate) fn forget_writer(&mut self, place: Place) {
        self.queues.get_mut(&place).into_iter().for_each(|queue| queue.writer = None);
    }

    /// The reserved keys of this hash, in any database.
    pub(crate) fn reserved_places(&self, hash: u64) -> Vec<Place> {
        self.reserved.iter().copied().filter(|place| place.1 == hash).collect()
    }

    /// Whether a command on all keys has to wait for a reservation made by this time; `worker` retries it.
    pub(crate) fn holds_all_keys(&mut self, made_by: Wall, worker: u16) -> bool {
        self.holds_any(|_, queue| queue.is_reserved_since(made_by), worker)
    }

    fn holds_any(&mut self, is_it: impl Fn(Place, &Queue) -> bool, worker: u16) -> bool {
        let is_it = |place: &&Place| self.queues.get(place).is_some_and(|queue| is_it(**place, queue));
        let Some(queue) = self.reserved.iter().find(is_it).and_then(|place| self.queues.get_mut(place))
        else {
            return false;
        };
        queue.hold_worker(worker);
        true
    }

    /// Changes a key's queue, if there is one, and keeps the indexes in step.
    fn change(&mut self, place: Place, change: impl FnOnce(&mut Queue)) {
        let Some(queue) = self.queues.get_mut(&place) else { return };
        change(queue);
        if queue.is_reserved() {
            self.reserved.insert(place);
        } else {
            self.reserved.remove(&place);
        }
        if queue.clients().is_empty() {
            self.queues.remove(&place);
            self.locked.remove(&place);
            self.attempts.retain(|(_, other, _)| *other != place);
        }
    }

    fn places(&self, is_wanted: impl Fn(&Queue) -> bool) -> Vec<Place> {
        let wanted = self.queues.iter().filter(|(_, queue)| is_wanted(queue));
        // Sorted, so that a simulated run repeats.
        let mut places: Vec<Place> = wanted.map(|(place, _)| *place).collect();
        places.sort_unstable();
        places
    }
}

/// These take `woken`, for the clients to wake and the workers that are to retry held commands.
impl State {
    /// Whether a command has to wait for clients that are served from this key first.
    pub(crate) fn is_reserved(&mut self, place: Place, intent: &Intent, now: Wall) -> bool {
        let view = View { store: &self.store, now };
        self.blocked.queues.get_mut(&place).is_some_and(|queue| queue.holds(intent, view))
    }

    /// Whether an invalidation would remove what is reserved for a woken client; `worker` retries it.
    pub(crate) fn has_reserved_key_of(&mut self, target: &Target, worker: u16, now: Wall) -> bool {
        self.blocked.holds_any(|(db, _), queue| target.hits(&self.store, db, queue.key(), now), worker)
    }

    /// Whether an earlier request of the same transaction has left data in this key that blocked clients are
    /// to get before this request, which is a transaction and its number in that, runs.
    pub(crate) fn is_owed_to_blocked(
        &mut self,
        place: Place,
        transaction: TransactionId,
        member: u16,
        intent: &Intent,
        now: Wall,
    ) -> bool {
        let Some(queue) = self.blocked.queues.get_mut(&place) else { return false };
        match queue.writer {
            Some((id, first)) if id == transaction => {
                first < member && queue.would_hold(intent, View { store: &self.store, now })
            }
            _ => {
                queue.writer = intent.mode.writes().then_some((transaction, member)).or(queue.writer);
                false
            }
        }
    }

    /// Whether the commit of a prepared transaction may wake a client that moves an element.
    #[inline]
    pub(crate) fn will_wake_mover(&self, id: TransactionId, now: Wall) -> bool {
        let wakes = |&Touched { place, .. }: &Touched| {
            self.blocked.has_mover(place)
                && self.store.peek(place.0, self.blocked.queues[&place].key(), place.1, now).is_some()
        };
        !self.blocked.is_empty()
            && self.branches.open.iter().any(|it| it.id == id && it.touched().iter().any(wakes))
    }

    /// Wakes the clients of changed keys that may find data now.
    pub(crate) fn wake_blocked(&mut self, now: Wall, woken: &mut Vec<Wake>) {
        let mut changed = std::mem::take(&mut self.blocked.changed);
        let view = View { store: &self.store, now };
        for place in changed.drain(..) {
            self.blocked.change(place, |queue| queue.wake(view, true, woken));
        }
        self.blocked.changed = changed;
        self.refresh_access_state();
    }

    /// A transaction has released its locks.
    pub(crate) fn wake_blocked_on_unlocked(&mut self, now: Wall, woken: &mut Vec<Wake>) {
        for place in std::mem::take(&mut self.blocked.locked) {
            self.wake_blocked_on(place, now, woken);
        }
    }

    /// Wakes the clients for what a key holds already, as soon as it is not locked.
    pub(crate) fn wake_blocked_on(&mut self, place: Place, now: Wall, woken: &mut Vec<Wake>) {
        // A locked key may show data that is not committed.
        if self.branches.locks.is_locked(place.0, place.1) {
            self.blocked.locked.extend(self.blocked.queues.contains_key(&place).then_some(place));
            return self.refresh_access_state();
        }
        let view = View { store: &self.store, now };
        self.blocked.change(place, |queue| queue.wake(view, false, woken));
        self.refresh_access_state();
    }

    /// Removes a client that has made its attempt from a key's queue.
    pub(crate) fn end_attempt(&mut self, place: Place, client: ClientKey, now: Wall, woken: &mut Vec<Wake>) {
        self.dequeue(place, |queue| queue.position_of(Some(client)), now, woken);
    }

    /// Like [`State::end_attempt`], for the attempts of a transaction that has committed.
    pub(crate) fn end_attempts_of(&mut self, id: TransactionId, now: Wall, woken: &mut Vec<Wake>) {
        let attempts: Vec<_> = self.blocked.attempts.extract_if(.., |attempt| attempt.0 == id).collect();
        for (_, place, client) in attempts {
            self.end_attempt(place, client, now, woken);
        }
    }

    /// Removes the client of this await from a key's queue.
    pub(crate) fn cancel_await(
        &mut self,
        place: Place,
        since: u64,
        reply_to: ReplyTo,
        now: Wall,
        woken: &mut Vec<Wake>,
    ) {
        self.blocked.end_chains(|chain| chain.mover == reply_to, woken);
        self.dequeue(place, |queue| queue.search(since, |client| client.reply_to == reply_to), now, woken);
    }

    /// Removes the clients that blocked over a link that is gone.
    pub(crate) fn forget_blocked_on_link(
        &mut self,
        worker: u16,
        link: SlabId,
        now: Wall,
        woken: &mut Vec<Wake>,
    ) {
        let is_on_link = |it: ReplyTo| (it.worker, it.owner) == (worker, Owner::Link(link));
        self.blocked.end_chains(|chain| is_on_link(chain.mover), woken);
        let is_lost = |it: &Client| is_on_link(it.reply_to);
        for place in self.blocked.places(|_| true) {
            self.blocked.change(place, |queue| queue.remove_all(is_lost, woken));
            self.wake_blocked_on(place, now, woken);
        }
    }

    /// Ends old reservations, and wakes clients for whatever they could find. Unless it `is_thorough`, it leaves out those
    /// that only a write can wake. Returns whether the next sweep has work too.
    pub(crate) fn sweep_blocked(&mut self, now: Wall, is_thorough: bool, woken: &mut Vec<Wake>) -> bool {
        self.blocked.chains.iter_mut().for_each(|chain| chain.sweeps += 1);
        self.blocked.end_chains(|chain| chain.sweeps > CHAIN_SWEEPS_MAX, woken);
        self.blocked.attempts.retain(|(id, ..)| self.branches.has(*id));
        let places = self.blocked.places(|queue| is_thorough || queue.needs_sweep());
        for place in places.iter().copied() {
            // The woken clients of a locked key may be waiting for the lock.
            if !self.branches.locks.is_locked(place.0, place.1) {
                self.blocked.change(place, |queue| queue.expire(woken));
            }
            self.wake_blocked_on(place, now, woken);
        }
        let mut swept = places.iter().filter_map(|place| self.blocked.queues.get(place));
        !self.blocked.chains.is_empty() || swept.any(Queue::needs_sweep)
    }

    /// Dequeues all clients.
    pub(crate) fn wake_all_blocked(&mut self, woken: &mut Vec<Wake>) {
        self.blocked.end_chains(|_| true, woken);
        std::mem::take(&mut self.blocked).queues.into_values().for_each(|queue| queue.dissolve(woken));
        self.refresh_access_state();
    }

    fn dequeue(
        &mut self,
        place: Place,
        find: impl Fn(&Queue) -> Option<usize>,
        now: Wall,
        woken: &mut Vec<Wake>,
    ) {
        let view = View { store: &self.store, now };
        self.blocked.change(place, |queue| {
            if queue.remove(find(queue), woken) {
                queue.served_at = now;
                queue.wake(view, false, woken);
            }
        });
        self.refresh_access_state();
    }
}
