//! Client connections: their output, their limits, and what they wait for.

pub(crate) mod back_pressure;
mod calls;
mod invalidations;
pub(crate) mod limits;
pub(crate) mod monitor;
mod output;
pub(crate) mod wait;

use self::wait::Wait;
use crate::base::local_call::PostedCall;
use crate::base::{Owner, ReplyTo, Slab, SlabId};
use crate::observation::worker as observe;
use crate::observation::worker::Timeline;
use crate::partition::WatchToken;
use crate::transaction::Watched;
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use commands::session::Selection;
use std::collections::VecDeque;
use stdx::stores::{DEFAULT_STORE, Stores};
use stdx::{DatabaseSet, Mono};

/// A worker's client connections, and its callers within the process.
#[derive(Default)]
pub(crate) struct Clients {
    /// Since when this node has had no quorum.
    cut_off_since: Option<Mono>,
    connections: Slab<Option<Box<Connection>>>,
    /// Connections whose records for CLIENT LIST are out of date.
    pub(crate) active: Vec<SlabId>,
    /// Connections whose output waits for later replies, by flush deadline: one queue per time limit.
    corked: [VecDeque<(Mono, SlabId)>; 2],
    /// Connections whose clients have disconnected and whose last commands are still running.
    pub(crate) departed: Vec<SlabId>,
    /// How many of the connections are open pipes.
    pub(crate) pipes: usize,
    pub(crate) callers: Slab<Caller>,
    /// In-process calls suspended by CLIENT PAUSE.
    pub(crate) paused_calls: Vec<PostedCall>,
    waits: Vec<Wait>,
    /// Generation of the ACL users when connections were last checked against them.
    pub(crate) users_seen: u64,
}

/// A caller outside the workers.
pub(crate) struct Caller {
    pub(crate) addr: std::net::SocketAddr,
    pub(crate) timeline: Timeline,
    /// What MONITOR shows unless the command is refused.
    pub(crate) monitor_line: Option<Vec<u8>>,
    pub(crate) reply: Vec<u8>,
    pub(crate) gates: u32,
    pub(crate) respond: Box<dyn FnOnce(Vec<u8>) + Send>,
    /// Whether the caller has its own memory for a large reply from another node; else it is reserved here.
    pub(crate) has_room: bool,
    pub(crate) reservation: Option<crate::memory::usage::Reservation>,
}

impl Clients {
    /// A connection, unless it is closed or being processed.
    #[inline]
    pub(crate) fn get(&self, conn_id: SlabId) -> Option<&Connection> {
        self.connections.get(conn_id)?.as_deref()
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, conn_id: SlabId) -> Option<&mut Connection> {
        self.connections.get_mut(conn_id)?.as_deref_mut()
    }

    /// The connection or caller that gets a reply, for the observation of its requests.
    pub(crate) fn observed(&mut self, owner: Owner) -> Option<observe::Client<'_>> {
        match owner {
            Owner::Connection(conn_id) => self.get_mut(conn_id).map(Connection::observed),
            Owner::Call(key) => self.callers.get_mut(key).map(|caller| caller.observed(false)),
            _ => None,
        }
    }

    /// Whether a connection is open, even if it is being processed.
    pub(crate) fn is_open(&self, conn_id: SlabId) -> bool {
        self.connections.get(conn_id).is_some()
    }

    /// Takes a connection out while its commands run.
    #[inline]
    pub(crate) fn take(&mut self, conn_id: SlabId) -> Option<Box<Connection>> {
        self.connections.get_mut(conn_id)?.take()
    }

    #[inline]
    pub(crate) fn put_back(&mut self, conn_id: SlabId, connection: Box<Connection>) {
        if let Some(place) = self.connections.get_mut(conn_id) {
            *place = Some(connection);
        }
    }

    /// Removes a connection, and its WAIT.
    pub(super) fn remove(&mut self, conn_id: SlabId) -> Option<Box<Connection>> {
        self.waits.retain(|wait| wait.connection != conn_id);
        self.connections.remove(conn_id)?
    }

    pub(crate) fn ids(&self) -> Vec<SlabId> {
        self.connections.keys()
    }

    /// Whether a connection is in WAIT or WAITAOF.
    pub(super) fn is_in_wait(&self, conn_id: SlabId) -> bool {
        self.waits.iter().any(|wait| wait.connection == conn_id)
    }

    /// The keys that connections watch.
    pub(crate) fn watched_keys(&self) -> impl Iterator<Item = &Watched> {
        self.connections.keys().into_iter().filter_map(|key| self.get(key)).flat_map(|it| &it.watches)
    }

    pub(crate) fn has_waits(&self) -> bool {
        !self.waits.is_empty()
    }

    /// The earlier of `next` and the time when corked output is due.
    pub(crate) fn next_tick(&self, next: Mono) -> Mono {
        self.corked.iter().filter_map(VecDeque::front).fold(next, |next, (until, _)| next.min(*until))
    }

    /// Records whether a client is blocked, for INFO, CLIENT LIST and CLIENT UNBLOCK.
    pub(crate) fn note_blocked(&mut self, env: &Env, reply_to: ReplyTo, is_blocked: bool) {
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

    /// Whether an earlier command of the connection now takes several steps and is still unanswered.
    pub(crate) fn is_barred(&self, owner: Owner, slot: u64) -> bool {
        let Owner::Connection(key) = owner else { return false };
        self.get(key).is_some_and(|connection| connection.is_barred(slot))
    }

    pub(crate) fn wake_connection(&mut self, queues: &mut Queues, reply_to: ReplyTo) {
        if let Owner::Connection(key) = reply_to.owner
            && self.get(key).is_some_and(|connection| connection.stalled)
        {
            queues.ready.push(key);
        }
    }

    /// Takes connections out of dropped stores, and ends their watches in databases that have begun empty.
    pub(crate) fn follow_stores(&mut self, former: &Stores, stores: &Stores) {
        let is_gone = |db, id| stores.of_db(db).is_none_or(|store| store.id != id);
        let dropped = former.iter().filter(|it| it.name != DEFAULT_STORE && is_gone(it.db, it.id));
        let dropped: DatabaseSet = dropped.map(|store| store.db).collect();
        for key in self.connections.keys() {
            let Some(Connection { session, transaction, watches, .. }) = self.get_mut(key) else { continue };
            if matches!(session.selection, Selection::Store(id) if is_gone(session.db, id)) {
                session.selection = Selection::Dropped;
            }
            // A client library that has only logged in will never send SELECT.
            if let Some(store) = session.user.bound_store().and_then(|name| stores.named(name.as_bytes()))
                && former.of_db(store.db).is_none_or(|it| it.id != store.id)
                && (session.selection == Selection::Dropped || !session.user.may_use_database(session.db))
                && transaction.is_none()
            {
                (session.db, session.selection) = (store.db, Selection::Store(store.id));
            }
            if let Some(multi) = transaction {
                multi.spoiled |=
                    dropped.contains(multi.db) || multi.queue.iter().any(|it| dropped.contains(it.db));
            }
            let has_new_rules = stores.prefix_rules_changed_at() != former.prefix_rules_changed_at();
            let may_have_moved = |db| has_new_rules || stores.emptied_at(db) != former.emptied_at(db);
            for watched in watches.iter_mut().filter(|it| may_have_moved(it.db)) {
                watched.token = WatchToken::CHANGED;
            }
        }
    }
}
