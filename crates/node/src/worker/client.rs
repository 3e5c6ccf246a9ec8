//! Client connections: their buffers, the order of their commands, and their limits.

mod cancel;
pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod order;
mod redirect;
mod serve;
mod users;
pub(crate) mod wait;

use self::connection::Connection;
use self::wait::Wait;
use crate::base::local_call::Call;
use crate::base::slab::{Slab, SlabId};
use crate::worker::Caller;
use std::collections::VecDeque;
use stdx::Mono;

/// A worker's client connections, and its callers within the process.
pub(crate) struct Clients {
    pub(super) connections: Slab<Option<Box<Connection>>>,
    /// Connections whose records for CLIENT LIST are out of date.
    active: Vec<SlabId>,
    /// Connections whose output waits for later replies, by flush deadline: one queue per time limit.
    pub(super) corked: [VecDeque<(Mono, SlabId)>; 2],
    /// Connections whose clients have disconnected and whose last commands are still running.
    departed: Vec<SlabId>,
    pub(super) callers: Slab<Caller>,
    /// In-process calls suspended by CLIENT PAUSE.
    pub(super) paused_calls: Vec<Call>,
    pub(super) waits: Vec<Wait>,
    /// Generation of the ACL users when connections were last checked against them.
    users_seen: u64,
    pub(super) idle_at: Mono,
}

impl Clients {
    pub(super) fn new(now: Mono) -> Clients {
        Clients {
            connections: Slab::new(),
            active: Vec::new(),
            corked: Default::default(),
            departed: Vec::new(),
            callers: Slab::new(),
            paused_calls: Vec::new(),
            waits: Vec::new(),
            users_seen: 0,
            idle_at: now,
        }
    }
}
