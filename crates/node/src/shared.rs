//! What the workers of a node share. [`Shared`] holds the subjects, and passes maps and settings on to them.

pub(crate) mod archive;
pub(crate) mod clients;
pub(crate) mod durability;
mod info;
mod inspect;
mod lease;
pub(crate) mod libraries;
pub(crate) mod listeners;
pub(crate) mod mail;
pub(crate) mod proposer;
pub(crate) mod senders;

pub(crate) mod local_node;
pub(crate) mod message_queue;
pub(crate) mod movers;
pub(crate) mod notifications;
pub(crate) mod pipe;
mod read_leases;
pub(crate) mod remote_subscriptions;
pub(crate) mod routing;
pub(crate) mod running_scripts;
pub(crate) mod script_cache;
mod sentinel;
mod settings;
pub(crate) mod shortcuts;
pub(crate) mod snapshot;
mod stopped;
pub(crate) mod store_rules;
mod stores;
mod subjects;
#[cfg(test)]
pub(crate) mod testing;
mod topology;

pub(crate) use self::clients::ClientRecord;
pub(crate) use self::mail::{Answered, Mail};
pub(crate) use self::routing::{Destination, Routing};
pub(crate) use self::script_cache::DIGEST_CHARS;
pub(crate) use crate::memory::eviction::Room;
pub(crate) use crate::memory::usage::{LARGE_BYTES, Reservation, STALL_MAX};

use self::libraries::LibraryState;
use self::listeners::Listeners;
use self::running_scripts::RunningScripts;
use self::script_cache::ScriptCache;
use crate::base::Limits;
use crate::base::lease::Lease;
use crate::base::local_call::{Call, NO_ADDRESS, PostedCall};
use crate::base::platform::Platform;
use crate::base::subscriptions::Registry;
use crate::cuts::Cuts;
use crate::followers::Followers;
use crate::followers::checkpoints::BackupState;
use crate::followers::sites::Sites;
use crate::memory::Memory;
use crate::observation::Telemetry;
use crate::observation::base::stats::AllStats;
use crate::search::Indexes;
use crate::shared::clients::ClientRegistry;
use crate::shared::durability::Durability;
use crate::shared::local_node::LocalNode;
use crate::transaction::shared::SharedTransactions;
use crate::users::UserState;
use crate::wire::message::Correlation;
use cluster::ClusterMap;
use commands::acl::Users;
use commands::dialect::Dialect;
use crossbeam_utils::CachePadded;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::{Clock, Mono, NodeId, PartitionId};

/// What a node is started with.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// This node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Number of workers, at least 1.
    pub workers: usize,
    /// Whether a reply waits for every in-sync replica (`acks insync`).
    pub wait_for_in_sync: bool,
    /// Longest a forwarded or deferred command may take.
    pub forward_timeout: Duration,
    /// RESP port, for INFO.
    pub resp_port: u16,
}

/// Wakes a worker that waits for events.
pub type Waker = Box<dyn Fn() + Send + Sync>;

/// The node's shared state; workers and the control plane hold it in an `Arc`.
pub struct Shared {
    pub(crate) node: Arc<LocalNode>,
    pub(crate) transactions: SharedTransactions,
    /// The wall clock, in nanoseconds, when the monotonic clock read 0.
    pub(crate) wall_origin: u64,
    pub(crate) dialect: Arc<Dialect>,
    pub(crate) read_leases: read_leases::ReadLeases,
    pub(crate) registry: Registry,
    pub(crate) remote_subscriptions: RwLock<remote_subscriptions::RemoteSubscriptions>,
    pub(crate) movers: movers::Movers,
    pub(crate) users: Arc<UserState>,
    pub(crate) libraries: LibraryState,
    pub(crate) store_progress: stores::StoreProgress,
    /// Receivers of key changes, for client-side caching.
    pub(crate) listeners: Listeners,
    /// The script cache.
    pub(crate) scripts: ScriptCache,
    /// By worker.
    pub(crate) running_scripts: Box<[CachePadded<RunningScripts>]>,
    pub(crate) started: Mono,
    /// When a part of a long record was sent last, in monotonic nanoseconds.
    pub(crate) part_sent_at: AtomicU64,
    pub(crate) memory: Memory,
    pub(crate) settings: settings::Settings,
    hash_key: AtomicU64,
    pub(crate) cache_leases: Arc<store::CacheLeaseCounters>,
    pub(crate) tag_writes: Arc<store::TagWrites>,
    pub(crate) senders: senders::Senders,
    pub(crate) store_rules: store_rules::AppliedRules,
    pub(crate) indexes: Indexes,
    /// Until when, in monotonic nanoseconds, expiry counts as behind.
    pub(crate) expiry_behind_until: AtomicU64,
    pub(crate) clients: ClientRegistry,
    pub(crate) durability: Arc<Durability>,
    pub(crate) telemetry: Telemetry,
    pub(crate) backups: BackupState,
    pub(crate) cuts: Arc<Cuts>,
    archived: archive::Archived,
    pub(crate) followers: Arc<Followers>,
    pub(crate) sites: Sites,
}

/// Where a key lives, as this node's map says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Place {
    /// Its partition.
    pub partition: PartitionId,
    /// The partition's primary, if one is alive.
    pub primary: Option<NodeId>,
    /// Its name; empty without one.
    pub primary_name: String,
    /// Whether it is this node.
    pub local: bool,
}

impl Shared {
    /// A node that knows no cluster yet.
    ///
    /// Keys are hashed with a seed made of `hash_key` and the cluster's id. All nodes need the same seed:
    /// SCAN goes in hash order, and its cursor must stay valid when a partition moves to another node.
    pub fn new(config: NodeConfig, clock: Clock, platform: Arc<dyn Platform>, hash_key: u64) -> Arc<Shared> {
        let (workers, wall_origin) =
            (config.workers, (clock.wall().0 * 1_000_000).wrapping_sub(clock.mono().0));
        let node = Arc::new(LocalNode::new(config, clock, platform));
        let (memory, durability) = (Memory::new(&node), Arc::default());
        let cuts = Arc::new(Cuts::new(&node, &memory.usage, &durability));
        let followers = Arc::new(Followers::new(&node, &memory.usage, &cuts));
        let users = Arc::new(UserState::new(&node, node.platform.first_users()));
        Arc::new(Shared {
            telemetry: Telemetry::new(&node),
            backups: BackupState::new(&node, &memory.usage),
            archived: archive::Archived::default(),
            sites: Sites::new(&followers),
            followers,
            clients: ClientRegistry::new(&node),
            dialect: Arc::new(node.platform.dialect()),
            read_leases: read_leases::ReadLeases::default(),
            registry: Registry::default(),
            remote_subscriptions: RwLock::default(),
            libraries: LibraryState::new(workers),
            movers: movers::Movers::default(),
            store_progress: stores::StoreProgress::new(workers),
            listeners: Listeners::new(workers),
            scripts: ScriptCache::new(workers),
            running_scripts: (0..workers).map(|_| CachePadded::default()).collect(),
            part_sent_at: AtomicU64::new(0),
            senders: senders::Senders::new(workers),
            store_rules: store_rules::AppliedRules::default(),
            indexes: Indexes::new(&node, &memory.usage, &memory.store_limits),
            expiry_behind_until: AtomicU64::new(0),
            started: node.clock.mono(),
            settings: settings::Settings::new(&node, &users),
            hash_key: AtomicU64::new(hash_key),
            cache_leases: Arc::default(),
            tag_writes: Arc::default(),
            wall_origin,
            transactions: SharedTransactions::new(&node),
            users,
            memory,
            durability,
            cuts,
            node,
        })
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.node.me()
    }

    /// Applies the settings of `map` that are new to this node.
    pub fn follow_settings(&self, map: &ClusterMap) {
        self.memory.compression.follow_map(map, self.node.me());
        if let Some(key) = map.hash_key() {
            self.hash_key.store(key, Ordering::Relaxed);
        }
        self.settings.follow_map(map);
    }

    /// What this node seeds the key hash with, beside the cluster's id.
    pub fn hash_key(&self) -> u64 {
        self.hash_key.load(Ordering::Relaxed)
    }

    /// The users as they are now.
    pub fn users(&self) -> Arc<Users> {
        self.users.users()
    }

    /// The number of its workers.
    pub fn workers(&self) -> usize {
        self.node.config.workers
    }

    /// The node's clock.
    pub fn clock(&self) -> &Clock {
        &self.node.clock
    }

    /// The lease, for the control plane to extend.
    pub fn lease(&self) -> &Lease {
        &self.node.lease
    }

    /// Statistics of all workers.
    pub fn stats(&self) -> &AllStats {
        &self.node.stats
    }

    /// Sets how a worker is woken for its mail.
    pub fn set_waker(&self, worker: usize, waker: Waker) {
        self.node.set_waker(worker, waker);
    }

    /// The limits that this node is configured with now.
    pub fn limits(&self) -> Limits {
        self.node.limits()
    }

    /// Runs GET on the caller's thread. `None` if this node cannot answer by itself now (not the primary, no
    /// lease, an unconfirmed write, an expired key); use [`Shared::call`] then.
    pub fn read_now(&self, db: u8, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.read_now_for(None, db, key)
    }

    /// Like [`Shared::read_now`], with the client's address for the slow log.
    pub fn read_now_for(&self, client: Option<SocketAddr>, db: u8, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let started = self.node.clock.mono();
        let routing = self.node.routing();
        let partition_locks = self.node.partition_locks();
        let count = routing.partitions();
        if count == 0 || !self.node.shortcuts.are_open_to_reads() || self.dialect.is_renamed(b"get") {
            return None;
        }
        let partition = routing.layout().open_partition_of(db, key);
        let primary_epoch = routing.own_primary_epoch(partition)?;
        let state = partition_locks.get(partition)?.state.lock();
        let hash = state.store.hash(key);
        // No change of stores waits for this thread, as it does for workers.
        let is_outdated = state.store.stores_version() > routing.map.stores().version();
        if !state.serves(primary_epoch) || is_outdated || state.dirty_counter(db, hash) > 0 {
            return None;
        }
        let wall = self.node.clock.wall();
        if state.store.due_since(db, key, hash, wall).is_some() {
            return None;
        }
        let value = state.store.get(db, key, hash, wall).map(|entry| match entry.value() {
            store::ValueRef::String(string) => Some(string.bytes().to_vec()),
            _ => None,
        });
        drop(state);
        // Read the value, then the clock, then the lease.
        let ended = self.node.clock.mono();
        if !self.node.may_still_serve(ended) || matches!(value, Some(None)) {
            return None;
        }
        self.telemetry.observe_read(
            client.unwrap_or(NO_ADDRESS),
            db,
            key,
            value.as_ref().and_then(Option::as_deref),
            started..ended,
        );
        Some(value.flatten())
    }

    /// Where a key of database 0 lives.
    pub fn place_of(&self, key: &[u8]) -> Place {
        self.place_in(0, key)
    }

    /// Where a key lives.
    pub fn place_in(&self, db: u8, key: &[u8]) -> Place {
        let routing = self.node.routing();
        let partition = routing.layout().partition_of(db, key);
        let primary = routing.primary(partition);
        let name = primary.and_then(|node| routing.map.member(node)).map(|member| member.name.clone());
        Place {
            partition,
            primary,
            primary_name: name.unwrap_or_default(),
            local: primary == Some(self.node.me()),
        }
    }

    /// Has the primary of a key log the correlation id of a request that this node forwards to it.
    pub fn log_at_primary(&self, key: &[u8], command: &str, correlation_id: &str) {
        if let Place { partition, primary: Some(primary), local: false, .. } = self.place_of(key) {
            let correlation = Correlation {
                id: correlation_id.to_owned(),
                command: command.to_owned(),
                from: self.node.config.name.clone(),
            };
            self.node.post(self.node.owner_of(partition), Mail::Correlation(primary, Box::new(correlation)));
        }
    }

    /// Makes every worker retry its deferred commands (the lease or a pause has changed).
    pub fn changed(&self) {
        self.node.changed();
    }

    /// Closes all links with a node. Workers dial again while it is a member.
    pub fn drop_links(&self, node: NodeId) {
        (0..self.node.config.workers).for_each(|worker| self.node.post(worker, Mail::Forget(node)));
    }

    /// Runs a command for a caller outside the workers.
    pub fn call(&self, worker: usize, call: Call) {
        self.call_for(None, worker, call);
    }

    /// Like [`Shared::call`], with the client's address for MONITOR and the command logs.
    pub fn call_for(&self, client: Option<SocketAddr>, worker: usize, call: Call) {
        let posted = PostedCall { call, addr: client.unwrap_or(NO_ADDRESS), arrived: self.node.clock.mono() };
        self.node.post(worker % self.node.config.workers, Mail::Call(posted));
    }

    /// The command names and databases that this node offers.
    pub fn dialect(&self) -> &commands::dialect::Dialect {
        &self.dialect
    }

    /// Delivers a message on this node only: for events of the cluster, which every node learns by itself.
    pub fn announce(&self, channel: &[u8], message: &[u8]) {
        let kind = commands::session::ChannelKind::Channel;
        let mut by_worker: BTreeMap<u16, Vec<_>> = BTreeMap::new();
        for outgoing in self.registry.receivers(kind, channel, message) {
            by_worker.entry(outgoing.to.worker).or_default().push(outgoing);
        }
        for (worker, outgoing) in by_worker {
            self.node.post(usize::from(worker), Mail::Publish(outgoing));
        }
    }

    /// How long a worker has been in its current turn; an idle one starts several per second.
    pub fn turn_time(&self, worker: usize, now: Mono) -> Duration {
        self.node.turn_time(worker, now)
    }

    /// The longest [`Shared::turn_time`] of all workers.
    pub fn longest_turn(&self, now: Mono) -> Duration {
        self.node.longest_turn(now)
    }

    /// Whether no request, record or background work has come since a little before `now`.
    pub fn is_at_rest(&self, now: Mono) -> bool {
        self.node.is_at_rest(now)
    }

    /// Whether it [is at rest](Shared::is_at_rest), and no worker is still in a long command.
    pub fn is_idle(&self, now: Mono) -> bool {
        self.node.is_idle(now)
    }

    /// Has each worker hand its free pages to the allocator, where any thread can purge them.
    pub fn ask_for_free_pages(&self) {
        (0..self.node.config.workers).for_each(|worker| self.node.post(worker, Mail::ReleasePages));
    }

    /// Whether this node may serve what it owns at `now`: it holds a lease, or is alone.
    pub fn may_serve(&self, now: Mono) -> bool {
        self.node.may_serve(now)
    }

    /// The map applied last.
    pub fn map(&self) -> Arc<ClusterMap> {
        self.node.map()
    }
}
