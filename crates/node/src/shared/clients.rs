//! The clients of all workers: their records, MONITOR and `CLIENT PAUSE`.

use crate::base::{SlabId, Subscriber};
use crate::shared::{Mail, Shared};
use commands::host::{ClientInfo, Pause};
use commands::server::monitor;
use commands::{Args, Command};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use stdx::hash::mix64;
use stdx::{Mono, NodeId, Wall};

/// A process's first client id has at most this many bits, so that all stay exact in JavaScript's numbers.
const FIRST_ID_BITS: u32 = 52;

/// A connection as other workers may see it.
pub(crate) struct ClientRecord {
    pub(crate) worker: u16,
    pub(crate) connection: SlabId,
    pub(crate) is_authenticated: bool,
    pub(crate) info: ClientInfo,
    /// When `info` was taken.
    pub(crate) described: Mono,
}

/// A `CLIENT PAUSE` in force.
#[derive(Debug)]
pub(crate) struct Paused {
    pub(crate) until: Mono,
    pub(crate) what: Pause,
    /// Connections whose commands it holds back, by worker.
    pub(crate) clients: HashSet<(u16, SlabId)>,
}

/// The clients of all workers.
#[derive(Default)]
pub(crate) struct ClientRegistry {
    pub(crate) records: Mutex<BTreeMap<u64, ClientRecord>>,
    last_id: AtomicU64,
    /// Blocked connections, by worker.
    pub(crate) blocked: Mutex<HashSet<(u16, SlabId)>>,
    /// Whether any partition may have blocked clients.
    pub(crate) has_blocked: AtomicBool,
    pub(crate) paused: Mutex<Option<Paused>>,
    is_paused: AtomicBool,
    /// MONITOR clients, and whether there are any.
    pub(crate) monitors: Mutex<Vec<Subscriber>>,
    pub(crate) is_monitored: AtomicBool,
}

impl ClientRegistry {
    /// Ids count up from a random number, which needs no agreement: clients connect before a node has a map.
    /// The ranges of two processes with a million connections each overlap with a chance of 4 in 10^10.
    pub(super) fn new(node: NodeId, started_us: u64) -> ClientRegistry {
        let first = mix64(mix64(node.0) ^ started_us) >> (u64::BITS - FIRST_ID_BITS);
        ClientRegistry { last_id: AtomicU64::new(first), ..ClientRegistry::default() }
    }
}

impl Shared {
    /// Whether any client has run MONITOR.
    #[inline]
    pub(crate) fn is_monitored(&self) -> bool {
        self.clients.is_monitored.load(Ordering::Acquire)
    }

    /// Whether a `CLIENT PAUSE` is in force.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.clients.is_paused.load(Ordering::Acquire)
    }

    /// Sends a command to all MONITOR clients; `from` is its origin as MONITOR prints it.
    #[inline]
    pub(crate) fn show_command(&self, now: Wall, db: u8, from: &str, (command, args): (&Command, Args<'_>)) {
        if self.clients.is_monitored.load(Ordering::Acquire) && monitor::shows(command) {
            self.show_to_all(monitor::line(now, db, from, args));
        }
    }

    #[cold]
    pub(crate) fn show_to_all(&self, line: Vec<u8>) {
        let (line, monitors): (Arc<[u8]>, Vec<Subscriber>) =
            (line.into(), self.clients.monitors.lock().clone());
        for Subscriber { worker, connection } in monitors {
            // By mail even to the worker that shows it, whose connection may be in use now.
            self.post(usize::from(worker), Mail::Monitor(connection, Arc::clone(&line)));
        }
    }

    /// Begins a `CLIENT PAUSE`, or extends the time or scope of the current one.
    pub(crate) fn pause(&self, until: Mono, what: Pause, now: Mono) {
        let mut paused = self.clients.paused.lock();
        match paused.as_mut().filter(|present| present.until > now) {
            Some(present) => {
                (present.until, present.what) = (present.until.max(until), present.what.max(what));
            }
            None => *paused = Some(Paused { until, what, clients: HashSet::new() }),
        }
        self.clients.is_paused.store(true, Ordering::Release);
        drop(paused);
        self.changed();
    }

    /// Ends a `CLIENT PAUSE`.
    pub(crate) fn unpause(&self) {
        let mut paused = self.clients.paused.lock();
        *paused = None;
        self.clients.is_paused.store(false, Ordering::Release);
        drop(paused);
        self.changed();
    }

    /// Clients whose commands wait: for data, for replicas, or for the end of a `CLIENT PAUSE`.
    pub(crate) fn waiting_clients(&self) -> HashSet<(u16, SlabId)> {
        let mut waiting = self.clients.blocked.lock().clone();
        if let Some(paused) = &*self.clients.paused.lock() {
            waiting.extend(&paused.clients);
        }
        waiting
    }

    /// Ends a pause that has expired.
    pub(crate) fn end_pause(&self, now: Mono) {
        let mut present = self.clients.paused.lock();
        if present.take_if(|paused| paused.until <= now).is_some() {
            self.clients.is_paused.store(false, Ordering::Release);
            drop(present);
            self.changed();
        }
    }

    pub(crate) fn next_client_id(&self) -> u64 {
        self.clients.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }
}
