//! A worker: the part of a node that one thread drives, without the thread.
//!
//! A worker owns client connections and its ends of the links to other nodes, and runs their commands to
//! completion on the shared partitions. Its driver (an event loop or the simulator) moves bytes between
//! sockets and the buffers here, and calls:
//!
//! ```text
//! turn:  begin_turn(now)  ->  [input(key) + process(key)]*  ->  [link_input + process_link]*  ->  end_turn()
//!        then writes out every buffer named by take_flush(), and closes what is_closing
//! timer: tick(now)
//! mail:  receive_mail() whenever the waker was called
//! ```
//!
//! Nothing here blocks, and nothing waits for another thread except for the short lock of a partition.

mod blocking;
pub(crate) mod client;
mod cron;
mod fast_path;
mod multi;
mod multi_node;
mod notify;
mod peer;
mod route;
mod stats;
mod transaction;

use self::client::connection::Connection;
use crate::base::invalidation::Change;
use crate::base::platform::Limits;
use crate::base::reply_to::{Delivery, Owner, ReplyTo};
use crate::base::script_caller::Callers;
use crate::base::slab::{Slab, SlabId};
use crate::base::stats::Counter;
use crate::base::subscriptions::Published;
use crate::execute::host::NodeHost;
use crate::execute::script::Runner;
use crate::partition::key_locks::Blocker;
use crate::partition::locks::PartitionLocks;
use crate::shared::Shared;
use crate::shared::mail::Mail;
use crate::shared::routing::Routing;
use crate::wire::frame::{Request, Route};
use commands::events::Event;
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::{Mono, NodeId, PartitionId, Random, Wall};

pub use self::peer::links::{LinkPeer, WantedLink};

/// How often an unanswered Attach is resent to a peer.
const ATTACH_PERIOD: Duration = Duration::from_millis(20);
/// How often deferred commands are retried when no event triggers a retry.
const RETRY_PERIOD: Duration = Duration::from_millis(5);
/// How often to check for idle clients.
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// How often to check for timeouts.
const TIMEOUT_PERIOD: Duration = Duration::from_millis(50);

/// A command that could not run yet and will be retried.
pub(crate) struct Deferred {
    request: Request,
    reply_to: ReplyTo,
    deadline: Mono,
    /// The lock that blocked its last attempt, if any.
    blocker: Option<Blocker>,
}

/// A command sent to another node.
pub(crate) struct Forward {
    request: Request,
    routes: SmallVec<[Route; 1]>,
    reply_to: ReplyTo,
    link: SlabId,
    deadline: Mono,
    /// The connection whose command this is a part of.
    part_of: Option<SlabId>,
    /// The destination node, if the peer of the link only relays the request.
    relay: Option<NodeId>,
}

/// A caller outside the workers.
struct Caller {
    reply: Vec<u8>,
    gates: u32,
    respond: Box<dyn FnOnce(Vec<u8>) + Send>,
    /// Whether the caller has its own memory for a large reply from another node; else it is reserved here.
    has_room: bool,
    reservation: Option<crate::shared::memory::Reservation>,
}

/// Something a driver has to write out or close.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flush {
    /// A client connection.
    Connection(SlabId),
    /// A link.
    Link(SlabId),
}

/// One worker.
pub struct Worker {
    index: usize,
    shared: Arc<Shared>,
    cells: Arc<PartitionLocks>,
    routing: Arc<Routing>,
    limits: Limits,
    /// The configuration version that `limits` was read from.
    limits_version: u64,
    now: Mono,
    wall: Wall,
    random: Random,
    connections: Slab<Option<Box<Connection>>>,
    links: Slab<self::peer::links::Link>,
    peers: self::fast_path::forwarder::Peers,
    relays: HashMap<NodeId, self::peer::relay::Relay>,
    hop_changes: u64,
    forwards: Slab<Forward>,
    multi_node_ops: Slab<self::multi_node::scatter_gather::MultiNodeOp>,
    transactions: transaction::Transactions,
    /// Connections whose clients have disconnected and whose last commands are still running.
    departed: Vec<SlabId>,
    callers: Slab<Caller>,
    /// In-process calls suspended by CLIENT PAUSE.
    paused_calls: Vec<crate::base::local_call::Call>,
    /// Blocked clients, with indexes by timeout and by connection.
    blocked: Slab<blocking::Blocked>,
    blocked_until: BinaryHeap<Reverse<(Mono, u32, u32)>>,
    blocked_connections: HashMap<SlabId, SlabId>,
    /// Blocked clients to retry soon.
    blocked_retries: Vec<ReplyTo>,
    deferred: VecDeque<Deferred>,
    /// Whether other nodes have returned commands unexecuted since `deferred` was last retried.
    has_come_back: bool,

    /// Per connection, the number of in-flight parts of split commands and long-running scripts.
    parts_sent: HashMap<SlabId, u32>,
    to_replicate: Vec<PartitionId>,
    /// Buffer for commands parsed ahead, reused for every connection.
    batch: Option<Box<self::fast_path::parsed_batch::ParsedBatch>>,
    /// Reused buffer for the replies of a batch.
    replies: self::fast_path::batch::Replies,
    flush: Vec<Flush>,
    /// Buffer for the recipients of committed replies, reused for every link.
    released: Vec<ReplyTo>,
    /// Connections whose output waits for later replies, by flush deadline: one queue per time limit.
    corked: [VecDeque<(Mono, SlabId)>; 2],
    /// Connections to process again.
    ready: Vec<SlabId>,
    /// A blocked client was woken: serve it before the writer's next command.
    has_woken: bool,
    /// When this turn began; `now` advances during the turn.
    turn_began: Mono,
    /// Connections and links with work left over from this turn, and from the previous one.
    unfinished: Vec<Flush>,
    overdue: Vec<Flush>,
    deliveries: VecDeque<(ReplyTo, Delivery)>,
    outgoing: Vec<crate::base::subscriptions::Outgoing>,
    /// Keyspace events and messages published by scripts, for subscribers on other nodes.
    published: Published,
    /// The script engine, and the users that scripts run as.
    engine: Option<Box<Runner>>,
    script_callers: Callers,
    /// Keyspace events of this turn, if enabled.
    events: Vec<Event>,
    /// Clients with CLIENT TRACKING, and key changes to send to the tracking clients of all nodes.
    trackers: self::notify::tracking::Trackers,
    changes: Vec<Change>,
    waits: Vec<self::client::wait::Wait>,
    /// Connections whose records for CLIENT LIST are out of date.
    active: Vec<SlabId>,
    expiry: self::cron::expiry::Expiry,
    /// Data exceeds the memory limit, and some of it can be evicted.
    is_evicting: bool,
    /// Whether transit memory was over budget at the last check; a connection's limit on unparsed input.
    is_pressed: bool,
    input_bytes_max: usize,
    /// Some partition may be short of `min-replicas-to-write`.
    may_lack_replicas: bool,
    /// Channels whose messages may not have reached other nodes.
    missed: BTreeMap<NodeId, self::peer::missed_messages::Missed>,
    /// Members that went down and are still down, with the time this was noticed.
    fallen: Vec<(NodeId, Mono)>,
    sampler: self::stats::hot_key_sampling::Sampler,
    /// Generation of the ACL users when connections were last checked against them.
    users_seen: u64,
    attach_at: Mono,
    retry_at: Mono,
    timeout_at: Mono,
    working_at: Mono,
    idle_at: Mono,
    warn_at: Mono,
    defrag_at: Mono,
}

impl Worker {
    /// The worker number `index` of a node.
    pub fn new(index: usize, shared: Arc<Shared>) -> Worker {
        let now = shared.clock.mono();
        shared.set_memory_limits(&shared.platform.limits());
        Worker {
            index,
            cells: shared.cells(),
            routing: shared.routing(),
            limits: shared.platform.limits(),
            limits_version: 0,
            now,
            wall: shared.clock.wall(),
            random: Random::system(),
            connections: Slab::new(),
            links: Slab::new(),
            peers: self::fast_path::forwarder::Peers::default(),
            relays: HashMap::new(),
            hop_changes: 0,
            forwards: Slab::new(),
            multi_node_ops: Slab::new(),
            transactions: transaction::Transactions::new(&shared, index),
            departed: Vec::new(),
            callers: Slab::new(),
            paused_calls: Vec::new(),
            blocked: Slab::new(),
            blocked_until: BinaryHeap::new(),
            blocked_connections: HashMap::new(),
            blocked_retries: Vec::new(),
            deferred: VecDeque::new(),
            has_come_back: false,
            parts_sent: HashMap::new(),
            to_replicate: Vec::new(),
            batch: None,
            replies: self::fast_path::batch::Replies::default(),
            flush: Vec::new(),
            released: Vec::new(),
            corked: Default::default(),
            ready: Vec::new(),
            has_woken: false,
            turn_began: now,
            unfinished: Vec::new(),
            overdue: Vec::new(),
            deliveries: VecDeque::new(),
            outgoing: Vec::new(),
            published: Published::default(),
            engine: None,
            script_callers: Callers::default(),
            events: Vec::new(),
            trackers: self::notify::tracking::Trackers::default(),
            changes: Vec::new(),
            waits: Vec::new(),
            active: Vec::new(),
            expiry: self::cron::expiry::Expiry::default(),
            is_evicting: false,
            is_pressed: false,
            input_bytes_max: self::client::connection::CHOKE_BYTES,
            may_lack_replicas: false,
            missed: BTreeMap::new(),
            fallen: Vec::new(),
            sampler: self::stats::hot_key_sampling::Sampler::default(),
            users_seen: 0,
            attach_at: now,
            retry_at: now,
            timeout_at: now,
            working_at: now,
            idle_at: now,
            warn_at: now,
            defrag_at: now,
            shared,
        }
    }

    /// Starts a turn: reads the clocks and picks up a newer cluster map.
    pub fn begin_turn(&mut self) {
        self.now = self.shared.clock.mono();
        self.turn_began = self.now;
        self.wall = self.shared.clock.wall();
        self.shared.turn_begun(self.index, self.now);
        self.overdue.append(&mut self.unfinished);
        if self.limits_version != self.shared.limits_version.load(Ordering::Acquire) {
            self.refresh_limits();
        }
        self.refresh_routing();
        if self.is_pressed {
            self.refresh_pressure();
        }
    }

    /// Ends a turn: handles pending deliveries and sends effects to replicas.
    pub fn end_turn(&mut self) {
        for place in std::mem::take(&mut self.overdue) {
            match place {
                Flush::Connection(key) => self.process(key),
                Flush::Link(key) => self.process_link(key),
            }
        }
        self.publish_events();
        self.settle();
        // Deliveries and resumed connections may have raised more events.
        self.publish_events();
        self.settle();
        self.replicate(false);
        self.spread_changes();
        self.uncork();
        self.close_departed();
    }

    /// Replaces the contents of `into` with the buffers that may have output and the connections that may
    /// need closing, without duplicates.
    pub fn take_flush(&mut self, into: &mut Vec<Flush>) {
        for flush in &self.flush {
            match flush {
                Flush::Connection(key) => {
                    if let Some(Some(connection)) = self.connections.get_mut(*key) {
                        connection.flush_queued = false;
                    }
                }
                Flush::Link(key) => {
                    if let Some(link) = self.links.get_mut(*key) {
                        link.flush_queued = false;
                    }
                }
            }
        }
        into.clear();
        std::mem::swap(&mut self.flush, into);
    }

    /// When `tick` wants to be called next.
    pub fn next_tick(&self) -> Mono {
        if self.expiry.is_under_way() || self.is_evicting || self.enrols() {
            return self.now;
        }
        let waits = !self.deferred.is_empty() || !self.waits.is_empty() || self.transactions.is_busy();
        let mut next = if !waits && self.blocked_retries.is_empty() {
            // Without links there is no replica to attach.
            if self.peers.is_empty() { self.timeout_at } else { self.timeout_at.min(self.attach_at) }
        } else {
            self.retry_at.min(self.timeout_at)
        };
        next = next.min(self.defrag_at);
        if let Some(Reverse((until, ..))) = self.blocked_until.peek() {
            next = next.min(*until);
        }
        self.corked.iter().filter_map(VecDeque::front).fold(next, |next, (until, _)| next.min(*until))
    }

    /// Whether work is left over, so that the next turn must start immediately.
    pub fn has_unfinished(&self) -> bool {
        !self.unfinished.is_empty() || self.has_background_scripts()
    }

    /// Timers: retries, timeouts, expiry, attaching of replicas.
    pub fn tick(&mut self) {
        self.begin_turn();
        if self.now >= self.retry_at {
            self.retry_at = self.now + RETRY_PERIOD;
            self.check_waits();
            self.retry_deferred();
            self.retry_transactions();
            self.retry_blocked();
        }
        if self.now >= self.timeout_at {
            self.timeout_at = self.now + TIMEOUT_PERIOD;
            self.refresh_limits();
            self.shared.digest_evictions();
            self.survey_buffers();
            if self.index == 0 && (self.limits.has_budget() || self.now >= self.idle_at) {
                self.shared.survey_memory(self.now);
            }
            self.ask_for_memory_budget();
            self.make_room(Duration::ZERO);
            self.time_out_forwards();
            if self.routing.partitions() == 0 {
                // Transactions wait for the first map, but not for ever.
                self.resume_stalled();
            }
            self.distrust_without_lease();
            self.limit_tracked_keys();
            self.maintain_transactions();
            self.tell_working();
            self.tell_missed();
            self.sweep_blocked();
            self.begin_expiry();
            self.refresh_records();
            self.shared.end_pause(self.now);
        }
        if self.now >= self.idle_at {
            self.idle_at = self.now + IDLE_PERIOD;
            self.close_idle();
            self.close_slow();
        }
        self.time_out_blocked();
        if self.now >= self.attach_at {
            self.attach_at = self.now + ATTACH_PERIOD;
            self.attach_peers();
        }
        if self.expiry.is_under_way() {
            self.expire_slice();
        }
        if self.now >= self.defrag_at {
            self.defragment();
        }
        if self.enrols() {
            self.shared.enrol();
        }
        if self.is_evicting {
            self.make_room(Duration::ZERO);
        }
        self.end_turn();
    }

    /// Handles messages from other threads.
    pub fn receive_mail(&mut self) {
        self.begin_turn();
        for mail in self.shared.take_mail(self.index) {
            match mail {
                Mail::Deliver(deliveries) => self.deliveries.extend(deliveries),
                Mail::Unlocked(partition) => self.transactions.note_unlocked(partition),
                Mail::Replicate(partition) => self.to_replicate.push(partition),
                Mail::Changed => {
                    self.refresh_routing();
                    self.refresh_users();
                    self.retry_deferred();
                    self.retry_transactions();
                    self.resume_stalled();
                    std::mem::take(&mut self.paused_calls).into_iter().for_each(|call| self.run_call(call));
                }
                Mail::Monitor(key, line) => self.show_line(key, &line),
                Mail::Publish(outgoing) => outgoing.iter().for_each(|message| self.show(message)),
                Mail::Changes(link, changes) => self.take_changes(link, &changes),
                Mail::Invalidation(key, invalidated) => self.send_invalidation(key, &invalidated, true),
                Mail::Resume(key) => self.ready.push(key),
                Mail::Admit(key) => self.admit_request(key),
                Mail::RetryDeferred => self.transactions.retry_soon(),
                Mail::Kill(key) => self.kill(key),
                Mail::Unblock(key, how) => self.unblock(key, how),
                Mail::WantEvents => self.tell_wanted_events(),
                Mail::AskForCopies => self.ask_for_copies(),
                Mail::TakeCopies => self.fallen.clear(),
                Mail::Call(call) => self.run_call(call),
                Mail::Agreed(answered) => self.answered(*answered),
                Mail::Forget(node) => self.drop_links_to(node),
                Mail::Answer { link, partition, answer } => self.answer_primary(link, partition, &answer),
            }
        }
        self.end_turn();
    }

    fn refresh_routing(&mut self) {
        if self.shared.routing_version() != self.routing.version().0 {
            let before = std::mem::replace(&mut self.routing, self.shared.routing());
            self.cells = self.shared.cells();
            self.distrust_moved(&before);
            self.note_fallen(&before.map);
            self.note_missing_replicas();
        }
    }

    fn stat(&self, counter: Counter, by: u64) {
        self.shared.count(self.index, counter, by);
    }

    fn host(&mut self, connection: Option<SlabId>) -> NodeHost<'_> {
        self.host_answering(connection, None)
    }

    /// Like `host`, for a command that may be answered later.
    fn host_answering(
        &mut self,
        connection: Option<SlabId>,
        later: Option<(ReplyTo, protocol::Version)>,
    ) -> NodeHost<'_> {
        let worker = u16::try_from(self.index).expect("workers are few");
        let later = later.map(|(reply_to, version)| (&self.shared, reply_to, version));
        NodeHost { connection, later, ..NodeHost::new(&self.shared, worker, &mut self.outgoing, self.now) }
    }

    fn reply_to(&self, owner: Owner, slot: u64) -> ReplyTo {
        ReplyTo { worker: u16::try_from(self.index).expect("workers are few"), owner, slot }
    }
}
