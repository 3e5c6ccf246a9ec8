//! Client connections: their buffers, the order of their commands, and their limits.

pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod order;
mod pipes;
mod redirect;
mod serve;
mod stores;
mod users;
pub(crate) mod wait;

use self::connection::Connection;
use self::wait::Wait;
use crate::base::Owner;
use crate::base::local_call::PostedCall;
use crate::base::{Slab, SlabId};
use crate::transaction::Watched;
use crate::worker::Caller;
use crate::worker::observe;
use std::collections::VecDeque;
use stdx::Mono;

/// A worker's client connections, and its callers within the process.
#[derive(Default)]
pub(crate) struct Clients {
    connections: Slab<Option<Box<Connection>>>,
    /// Connections whose records for CLIENT LIST are out of date.
    active: Vec<SlabId>,
    /// Connections whose output waits for later replies, by flush deadline: one queue per time limit.
    corked: [VecDeque<(Mono, SlabId)>; 2],
    /// Connections whose clients have disconnected and whose last commands are still running.
    departed: Vec<SlabId>,
    /// How many of the connections are open pipes.
    pipes: usize,
    callers: Slab<Caller>,
    /// In-process calls suspended by CLIENT PAUSE.
    paused_calls: Vec<PostedCall>,
    waits: Vec<Wait>,
    /// Generation of the ACL users when connections were last checked against them.
    users_seen: u64,
}

impl Clients {
    /// A connection, unless it is closed or being processed.
    #[inline]
    pub(super) fn get(&self, conn_id: SlabId) -> Option<&Connection> {
        self.connections.get(conn_id)?.as_deref()
    }

    #[inline]
    pub(super) fn get_mut(&mut self, conn_id: SlabId) -> Option<&mut Connection> {
        self.connections.get_mut(conn_id)?.as_deref_mut()
    }

    /// The connection or caller that gets a reply, for the observation of its requests.
    pub(super) fn observed(&mut self, owner: Owner) -> Option<observe::Client<'_>> {
        match owner {
            Owner::Connection(conn_id) => self.get_mut(conn_id).map(Connection::observed),
            Owner::Call(key) => self.callers.get_mut(key).map(|caller| caller.observed(false)),
            _ => None,
        }
    }

    /// Whether a connection is open, even if it is being processed.
    pub(super) fn is_open(&self, conn_id: SlabId) -> bool {
        self.connections.get(conn_id).is_some()
    }

    /// Takes a connection out while its commands run.
    #[inline]
    pub(super) fn take(&mut self, conn_id: SlabId) -> Option<Box<Connection>> {
        self.connections.get_mut(conn_id)?.take()
    }

    #[inline]
    pub(super) fn put_back(&mut self, conn_id: SlabId, connection: Box<Connection>) {
        if let Some(place) = self.connections.get_mut(conn_id) {
            *place = Some(connection);
        }
    }

    /// The keys that connections watch.
    pub(super) fn watched_keys(&self) -> impl Iterator<Item = &Watched> {
        self.connections.keys().into_iter().filter_map(|key| self.get(key)).flat_map(|it| &it.watches)
    }

    pub(super) fn has_waits(&self) -> bool {
        !self.waits.is_empty()
    }

    /// The earlier of `next` and the time when corked output is due.
    pub(super) fn next_tick(&self, next: Mono) -> Mono {
        self.corked.iter().filter_map(VecDeque::front).fold(next, |next, (until, _)| next.min(*until))
    }
}
