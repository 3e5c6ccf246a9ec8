//! The clients of all workers: their records, and `CLIENT PAUSE`.

pub(crate) mod pause;

use self::pause::Pauses;
use crate::base::SlabId;
use crate::shared::local_node::LocalNode;
use commands::host::ClientInfo;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use stdx::Mono;
use stdx::hash::mix64;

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

/// The clients of all workers.
pub(crate) struct ClientRegistry {
    node: Arc<LocalNode>,
    pub(crate) records: Mutex<BTreeMap<u64, ClientRecord>>,
    last_id: AtomicU64,
    /// Blocked connections, by worker.
    pub(crate) blocked: Mutex<HashSet<(u16, SlabId)>>,
    /// Whether any partition may have blocked clients.
    pub(crate) has_blocked: AtomicBool,
    pub(crate) pauses: Mutex<Pauses>,
}

impl ClientRegistry {
    /// What `CLIENT SETNAME` has named a worker's connection.
    pub(crate) fn name_of(&self, worker: u16, connection: SlabId) -> Option<Vec<u8>> {
        let records = self.records.lock();
        records
            .values()
            .find(|it| (it.worker, it.connection) == (worker, connection))
            .map(|it| it.info.name.clone())
    }

    /// Ids count up from a random number, which needs no agreement: clients connect before a node has a map.
    /// The ranges of two processes with a million connections each overlap with a chance of 4 in 10^10.
    pub(super) fn new(node: &Arc<LocalNode>) -> ClientRegistry {
        let first = mix64(mix64(node.me().0) ^ node.clock.wall_us()) >> (u64::BITS - FIRST_ID_BITS);
        ClientRegistry {
            node: Arc::clone(node),
            records: Mutex::default(),
            last_id: AtomicU64::new(first),
            blocked: Mutex::default(),
            has_blocked: AtomicBool::default(),
            pauses: Mutex::default(),
        }
    }

    /// Clients whose commands wait: for data, for replicas, or for the end of a `CLIENT PAUSE`.
    pub(crate) fn waiting_clients(&self) -> HashSet<(u16, SlabId)> {
        let mut waiting = self.blocked.lock().clone();
        waiting.extend(&self.pauses.lock().clients);
        waiting
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }
}
