//! What the workers of a node share: partitions, routing, lease, subscriptions, statistics, mailboxes.

mod big_keys;
pub(crate) mod coordinator;
pub(crate) mod defrag;
mod durability;
pub(crate) mod eviction;
mod hot_keys;
mod info;
mod inspect;
mod lease;
pub(crate) mod libraries;
pub(crate) mod listeners;
pub(crate) mod mail;
pub(crate) mod memory;
pub(crate) mod memory_budget;
mod monitor;
mod notifications;
pub(crate) mod routing;
pub(crate) mod running_scripts;
pub(crate) mod script_cache;
mod slowlog;
pub(crate) mod snapshot;
mod topology;
pub(crate) mod totals;
mod transactions;
mod users;

use self::big_keys::BigKeys;
use self::defrag::Defrag;
use self::eviction::Eviction;
use self::hot_keys::HotKeys;
use self::libraries::LibraryState;
use self::listeners::Listeners;
use self::mail::Mail;
use self::memory::Memory;
use self::routing::Routing;
use self::running_scripts::ScriptTurn;
use self::script_cache::Scripts;
use self::users::UserState;
use crate::base::lease::Lease;
use crate::base::platform::{Limits, Platform};
use crate::base::reply_to::{Delivery, ReplyTo};
use crate::base::slab::SlabId;
use crate::base::stats::{AllStats, Counter};
use crate::base::subscriptions::{Registry, Subscriber};
use crate::partition::Role;
use crate::partition::journal::{Awaiting, HeldAnswer, Journal, Kept};
use crate::partition::locks::PartitionLocks;
use cluster::map::ClusterMap;
use commands::acl::Users;
use commands::events::Event;
use commands::host::{ClientInfo, LatencyEvent, Pause, SlowlogEntry};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use stdx::{Clock, Mono, NodeId, PartitionId, planted};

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

struct Mailbox {
    /// When the worker began its last turn, in nanoseconds.
    turn_at: AtomicU64,
    mail: Mutex<Vec<Mail>>,
    waker: RwLock<Option<Waker>>,
    awake: AtomicBool,
}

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

/// The node's shared state; workers and the control plane hold it in an `Arc`.
pub struct Shared {
    pub(crate) config: NodeConfig,
    pub(crate) clock: Clock,
    /// The wall clock, in nanoseconds, when the monotonic clock read 0.
    pub(crate) wall_origin: u64,
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) lease: Lease,
    pub(crate) registry: Registry,
    pub(crate) users: UserState,
    pub(crate) libraries: LibraryState,
    pub(crate) stats: AllStats,
    pub(crate) clients: Mutex<BTreeMap<u64, ClientRecord>>,
    pub(crate) slowlog: Mutex<Slowlog>,
    pub(crate) latency_events: Mutex<BTreeMap<String, LatencyEvent>>,
    /// By worker; the last entry is for reads outside the workers, which `reads_outside` counts.
    pub(crate) hot_keys: Vec<Mutex<HotKeys>>,
    pub(crate) reads_outside: AtomicU64,
    pub(crate) big_keys: Mutex<BigKeys>,
    pub(crate) paused: Mutex<Option<Paused>>,
    pub(crate) is_paused: AtomicBool,
    /// MONITOR clients, and whether there are any.
    pub(crate) monitors: Mutex<Vec<Subscriber>>,
    pub(crate) is_monitored: AtomicBool,
    pub(crate) is_loading: AtomicBool,
    /// Which keyspace events are enabled, and those not published yet. An event is recorded under the lock
    /// under which its key changed.
    pub(crate) events: AtomicU32,
    pub(crate) happened: Mutex<Vec<Event>>,
    /// When the enabled events were configured, in wall-clock microseconds of the node that got the CONFIG
    /// SET. Locked while they change.
    pub(crate) events_asked_at: Mutex<u64>,
    /// How often directives were changed while the server runs.
    pub(crate) limits_version: AtomicU64,
    /// Receivers of key changes, for client-side caching.
    pub(crate) listeners: Listeners,
    /// The script cache, and the running scripts.
    pub(crate) scripts: Mutex<Scripts>,
    pub(crate) script_turn: ScriptTurn,
    /// Whether any partition may have blocked clients.
    pub(crate) has_blocked: AtomicBool,
    /// Blocked connections, by worker.
    pub(crate) blocked: Mutex<HashSet<(u16, SlabId)>>,
    pub(crate) is_fenced: AtomicBool,
    /// The node is about to stop: its coordinator hands over every partition that has a replica.
    pub(crate) hands_over_all: AtomicBool,
    pub(crate) started: Mono,
    /// All members support transactions.
    has_transactions: AtomicBool,
    /// All members have flow control on links, and replace slow replicas.
    has_flow_control: AtomicBool,
    /// When a part of a long record was sent last, in monotonic nanoseconds.
    pub(crate) part_sent_at: AtomicU64,
    pub(crate) memory: Memory,
    /// The partitions that may have branches or outcome records, as bits.
    transacting: Box<[AtomicU64]>,
    hash_key: u64,
    hash_seed: AtomicU64,
    pub(crate) partitions: RwLock<Arc<PartitionLocks>>,
    /// Id of the cluster that the partitions belong to.
    cells_of: AtomicU64,
    routing: RwLock<Arc<Routing>>,
    routing_version: AtomicU64,
    /// The map has no other member: no node could take over, so no lease is needed.
    pub(crate) is_sole_member: AtomicBool,
    /// There has been no lease for so long that the quorum must be lost, or out of reach.
    is_cut_off: AtomicBool,
    next_client: AtomicU64,
    mailboxes: Vec<Mailbox>,
    pub(crate) eviction: Eviction,
    pub(crate) defrag: Mutex<Defrag>,
    pub(crate) journal: RwLock<Option<Arc<dyn Journal>>>,
    /// Answers to primaries that wait for the disk, in the order of their positions.
    pub(crate) held_answers: Mutex<VecDeque<HeldAnswer>>,
    pub(crate) awaiting: Arc<Awaiting>,
    /// The journal's position up to which it is durable.
    pub(crate) durable_up_to: AtomicU64,
    /// Until when, in monotonic nanoseconds, expiry counts as behind.
    pub(crate) expiry_behind_until: AtomicU64,
    /// Held while partitions are notified of a new durable position.
    pub(crate) telling: Mutex<()>,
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

/// The slow log.
#[derive(Debug, Default)]
pub(crate) struct Slowlog {
    pub(crate) next_id: u64,
    pub(crate) entries: VecDeque<SlowlogEntry>,
}

impl Shared {
    /// A node that knows no cluster yet.
    ///
    /// Keys are hashed with a seed made of `hash_key` and the cluster's id. All nodes need the same seed:
    /// SCAN goes in hash order, and its cursor must stay valid when a partition moves to another node.
    pub fn new(config: NodeConfig, clock: Clock, platform: Arc<dyn Platform>, hash_key: u64) -> Arc<Shared> {
        let mailbox = || Mailbox {
            turn_at: AtomicU64::new(0),
            mail: Mutex::new(Vec::new()),
            waker: RwLock::new(None),
            awake: AtomicBool::new(false),
        };
        let started = clock.mono();
        Arc::new(Shared {
            stats: AllStats::new(config.workers),
            mailboxes: (0..config.workers).map(|_| mailbox()).collect(),
            routing: RwLock::new(Arc::new(Routing::new(Arc::new(ClusterMap::default()), config.node))),
            routing_version: AtomicU64::new(0),
            partitions: RwLock::new(Arc::new(PartitionLocks::new(0, 0, config.workers))),
            cells_of: AtomicU64::new(0),
            is_sole_member: AtomicBool::new(false),
            is_cut_off: AtomicBool::new(false),
            lease: Lease::default(),
            registry: Registry::default(),
            users: UserState::new(platform.first_users()),
            libraries: LibraryState::default(),
            clients: Mutex::new(BTreeMap::new()),
            slowlog: Mutex::new(Slowlog::default()),
            latency_events: Mutex::new(BTreeMap::new()),
            hot_keys: (0..=config.workers).map(|_| Mutex::default()).collect(),
            reads_outside: AtomicU64::new(0),
            big_keys: Mutex::default(),
            paused: Mutex::new(None),
            is_paused: AtomicBool::new(false),
            monitors: Mutex::new(Vec::new()),
            is_monitored: AtomicBool::new(false),
            is_loading: AtomicBool::new(false),
            events: AtomicU32::new(0),
            happened: Mutex::default(),
            events_asked_at: Mutex::default(),
            limits_version: AtomicU64::new(0),
            listeners: Listeners::new(config.workers),
            scripts: Mutex::default(),
            script_turn: ScriptTurn::default(),
            has_blocked: AtomicBool::new(false),
            blocked: Mutex::default(),
            is_fenced: AtomicBool::new(false),
            hands_over_all: AtomicBool::new(false),
            next_client: AtomicU64::new(1),
            has_transactions: AtomicBool::new(false),
            has_flow_control: AtomicBool::new(false),
            part_sent_at: AtomicU64::new(0),
            memory: Memory::new(config.workers),
            transacting: transactions::no_partitions(),
            eviction: Eviction::new(),
            defrag: Mutex::default(),
            journal: RwLock::new(None),
            held_answers: Mutex::new(VecDeque::new()),
            awaiting: Arc::default(),
            durable_up_to: AtomicU64::new(0),
            expiry_behind_until: AtomicU64::new(0),
            telling: Mutex::new(()),
            started,
            hash_key,
            hash_seed: AtomicU64::new(0),
            wall_origin: (clock.wall().0 * 1_000_000).wrapping_sub(clock.mono().0),
            config,
            clock,
            platform,
        })
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.config.node
    }

    /// The users as they are now.
    pub fn users(&self) -> Arc<Users> {
        self.users.users()
    }

    /// The node's clock.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// The lease, for the control plane to extend.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Statistics of all workers.
    pub fn stats(&self) -> &AllStats {
        &self.stats
    }

    /// The map applied last.
    pub fn map(&self) -> Arc<ClusterMap> {
        Arc::clone(&self.routing.read().map)
    }

    /// Sets how a worker is woken for its mail.
    pub fn set_waker(&self, worker: usize, waker: Waker) {
        *self.mailboxes[worker].waker.write() = Some(waker);
    }

    /// Whether this node may serve what it owns at `now`: it holds a lease, or is alone.
    pub fn may_serve(&self, now: Mono) -> bool {
        self.lease.holds(now) || self.is_sole_member.load(Ordering::Acquire) || planted("serve-without-lease")
    }

    /// Sets whether the lease is considered lost. Commands are then refused at once instead of deferred, and
    /// stale reads are served if they are enabled.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        if self.is_cut_off.swap(is_cut_off, Ordering::AcqRel) != is_cut_off {
            if is_cut_off {
                self.give_up_replies();
            }
            self.changed();
        }
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Acquire)
    }

    /// Whether the lease still held at `after`, a time after a command ran; if not, its reads may be stale.
    pub(crate) fn may_still_serve(&self, after: Mono) -> bool {
        self.lease.has_lasted(after) || self.may_serve(after) || planted("check-the-lease-first")
    }

    /// Whether every member is at [`cluster::FeatureLevel::FLOW_CONTROL`].
    #[inline]
    pub(crate) fn has_flow_control(&self) -> bool {
        self.has_flow_control.load(Ordering::Relaxed)
    }

    /// The limits that this node is configured with now.
    pub fn limits(&self) -> Limits {
        self.platform.limits()
    }

    /// While data is being loaded, most commands are refused with LOADING.
    pub fn set_loading(&self, loading: bool) {
        self.is_loading.store(loading, Ordering::Release);
    }

    /// Whether [`Shared::fence`] was called.
    pub fn is_fenced(&self) -> bool {
        self.is_fenced.load(Ordering::SeqCst)
    }

    /// Runs GET on the caller's thread. `None` if this node cannot answer by itself now (not the primary, no
    /// lease, an unconfirmed write); use [`Shared::call`] then.
    pub fn read_now(&self, db: u8, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let started = self.clock.mono();
        let (routing, cells) = (self.routing(), self.cells());
        let count = routing.partitions();
        if count == 0 || self.is_paused.load(Ordering::Acquire) {
            return None;
        }
        let partition = PartitionId::of_key(key, count);
        let primary_epoch = routing.own_primary_epoch(partition)?;
        let state = cells.get(partition)?.state.lock();
        let hash = state.store.hash(key);
        if !state.serves(primary_epoch) || state.dirty_counter(db, hash) > 0 {
            return None;
        }
        let value = state.store.get(db, key, hash, self.clock.wall()).map(|entry| {
            let mut scratch = [0; 20];
            match entry.value() {
                store::ValueRef::String(string) => Some(string.as_bytes(&mut scratch).to_vec()),
                _ => None,
            }
        });
        drop(state);
        // Read the value, then the clock, then the lease.
        let ended = self.clock.mono();
        if !self.may_still_serve(ended) || matches!(value, Some(None)) {
            return None;
        }
        let get = commands::table::lookup(b"get").expect("GET is in the table");
        let outside = self.stats.of(self.config.workers);
        outside.ran_outside(get.index(), ended.since(started).as_nanos() as u64, value.is_some());
        self.sample_outside(key, ended);
        Some(value.flatten())
    }

    /// Where a key lives.
    pub fn place_of(&self, key: &[u8]) -> Place {
        let routing = self.routing();
        let partition = PartitionId::of_key(key, routing.partitions().max(1));
        let primary = routing.primary(partition);
        let name = primary.and_then(|node| routing.map.member(node)).map(|member| member.name.clone());
        Place {
            partition,
            primary,
            primary_name: name.unwrap_or_default(),
            local: primary == Some(self.me()),
        }
    }

    /// Makes every worker retry its deferred commands (the lease or a pause has changed).
    pub fn changed(&self) {
        (0..self.mailboxes.len()).for_each(|worker| self.post(worker, Mail::Changed));
    }

    /// Runs a command for a caller outside the workers.
    pub fn call(&self, worker: usize, call: crate::base::local_call::Call) {
        self.post(worker % self.mailboxes.len(), Mail::Call(call));
    }

    /// Delivers a message on this node only: for events of the cluster, which every node learns by itself.
    pub fn announce(&self, channel: &[u8], message: &[u8]) {
        let kind = commands::session::ChannelKind::Channel;
        let mut by_worker: BTreeMap<u16, Vec<_>> = BTreeMap::new();
        for outgoing in self.registry.receivers(kind, channel, message) {
            by_worker.entry(outgoing.to.worker).or_default().push(outgoing);
        }
        for (worker, outgoing) in by_worker {
            self.post(usize::from(worker), Mail::Publish(outgoing));
        }
    }

    /// The seed of key hashes.
    #[inline]
    pub(crate) fn hash_seed(&self) -> u64 {
        self.hash_seed.load(Ordering::Relaxed)
    }

    /// The hash of a key as the partitions compute it.
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        stdx::hash::hash64(self.hash_seed.load(Ordering::Relaxed), key)
    }

    pub(crate) fn cells(&self) -> Arc<PartitionLocks> {
        Arc::clone(&self.partitions.read())
    }

    pub(crate) fn routing(&self) -> Arc<Routing> {
        Arc::clone(&self.routing.read())
    }

    pub(crate) fn routing_version(&self) -> u64 {
        self.routing_version.load(Ordering::Acquire)
    }

    /// The worker that replicates a partition.
    pub(crate) fn owner_of(&self, partition: PartitionId) -> usize {
        usize::from(partition.0) % self.mailboxes.len()
    }

    pub(crate) fn next_client_id(&self) -> u64 {
        self.next_client.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn post(&self, worker: usize, mail: Mail) {
        let mailbox = &self.mailboxes[worker];
        mailbox.mail.lock().push(mail);
        if !mailbox.awake.swap(true, Ordering::AcqRel)
            && let Some(waker) = &*mailbox.waker.read()
        {
            waker();
        }
    }

    /// A worker begins a turn.
    #[inline]
    pub(crate) fn turn_begun(&self, worker: usize, now: Mono) {
        self.mailboxes[worker].turn_at.store(now.0, Ordering::Relaxed);
    }

    /// How long a worker has been in its current turn; an idle one starts several per second.
    pub fn turn_time(&self, worker: usize, now: Mono) -> Duration {
        match self.mailboxes[worker].turn_at.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            begun => now.since(Mono(begun)),
        }
    }

    /// The longest [`Shared::turn_time`] of all workers.
    pub fn longest_turn(&self, now: Mono) -> Duration {
        (0..self.mailboxes.len()).map(|worker| self.turn_time(worker, now)).max().unwrap_or_default()
    }

    pub(crate) fn take_mail(&self, worker: usize) -> Vec<Mail> {
        let mailbox = &self.mailboxes[worker];
        mailbox.awake.store(false, Ordering::Release);
        std::mem::take(&mut *mailbox.mail.lock())
    }

    pub(crate) fn fold_primaries<T>(
        &self,
        start: T,
        mut add: impl FnMut(T, &mut crate::partition::State) -> T,
    ) -> T {
        let cells = self.cells();
        cells.iter().fold(start, |total, cell| {
            let mut state = cell.state.lock();
            if matches!(state.role, Role::Primary(_)) { add(total, &mut state) } else { total }
        })
    }

    pub(crate) fn cluster_of_cells(&self) -> u64 {
        self.cells_of.load(Ordering::Acquire)
    }

    pub(crate) fn make_cells(&self, cluster_id: u64, partitions: u16) {
        let mut cells = self.partitions.write();
        if self.cells_of.swap(cluster_id, Ordering::AcqRel) == cluster_id && cells.len() == partitions {
            return;
        }
        debug_assert!(
            cells.len() == 0,
            "a node stays with its cluster, whose number of partitions never changes"
        );
        let seed = stdx::hash::mix64(self.hash_key ^ stdx::hash::mix64(cluster_id));
        self.hash_seed.store(seed, Ordering::Release);
        let made = PartitionLocks::new(partitions, seed, self.config.workers);
        for cell in made.iter() {
            let mut state = cell.state.lock();
            (state.invalidations, state.meter) =
                (self.listeners.invalidations(), Arc::clone(&self.memory.data));
        }
        if let Some(journal) = &*self.journal.read() {
            journal.cluster(cluster_id, partitions);
            for cell in made.iter() {
                cell.state.lock().kept = Some(Kept::new(journal, &self.awaiting, cell.id, partitions));
            }
        }
        *cells = Arc::new(made);
    }

    /// Tells the workers that replies need not wait any longer.
    pub(crate) fn release(&self, released: Vec<ReplyTo>) {
        let mut mail: Vec<Vec<(ReplyTo, Delivery)>> = self.mailboxes.iter().map(|_| Vec::new()).collect();
        for reply_to in released {
            mail[usize::from(reply_to.worker)].push((reply_to, Delivery::Released));
        }
        for (worker, deliveries) in mail.into_iter().enumerate().filter(|(_, mail)| !mail.is_empty()) {
            self.post(worker, Mail::Deliver(deliveries));
        }
    }

    pub(crate) fn count(&self, worker: usize, counter: Counter, by: u64) {
        self.stats.of(worker).add(counter, by);
    }
}
