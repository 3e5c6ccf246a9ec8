//! A cluster in one process, driven step by step by a seed.
//!
//! Everything below the sockets is real: [`node::Worker`], [`node::Shared`], [`node::Coordinator`], and the
//! map, planner and leases of `cluster`. The harness plays the rest: the bytes between nodes ([`net`]), the
//! Raft group and its leader ([`control`]) and the clients ([`client`]). All nodes read one clock, which only
//! a step moves, unless a test skews them. Left out: threads (a step runs one worker to the end of its turn).

mod book;
pub(crate) mod client;
mod control;
pub(crate) mod example;
pub(crate) mod http;
mod net;
mod platform;

pub(crate) use stdx::planted::fails_with;

use cluster::map::{ClusterMap, MapCommand, Member, MemberState};
use cluster::planner;
use node::{Coordinator, Limits, NodeConfig, ProposalAnswer, Shared, Worker};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use stdx::{Clock, Mono, NodeId, PartitionId, Random, Wall};
use store::eviction::Policy;

/// Longest a test waits, in the cluster's own time, for what has to happen.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);
/// Shorter than the default, so that it can be waited out.
pub(crate) const COPY_DELAY: Duration = Duration::from_millis(500);
pub(crate) const REPLICA_LAG_MAX: Duration = Duration::from_millis(200);

/// What a cluster is made of.
#[derive(Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) nodes: usize,
    pub(crate) workers: usize,
    pub(crate) partitions: u16,
    pub(crate) copies: u8,
    pub(crate) seed: u64,
    pub(crate) forward_timeout: Duration,
    /// Nodes have journals, and after [`Cluster::restart`] what is in them.
    pub(crate) keeps: bool,
    /// The number of a node, its `maxmemory` and its policy.
    pub(crate) limited: Option<(usize, u64, Policy)>,
    /// The `maxmemory` of the others, under the same policy; 0 for no limit.
    pub(crate) others_limit: u64,
    /// The memory of each node's machine; 0 if it is not known.
    pub(crate) system_memory: u64,
    /// The directives `stream-idmp-*`.
    pub(crate) idempotence: effect::IdempotenceLimits,
    /// Nodes serve stale reads while there is no quorum.
    pub(crate) stale_reads: bool,
    /// `replica-reads`.
    pub(crate) replica_reads: bool,
    /// A node that has `acks primary` whatever the others have.
    pub(crate) hasty: Option<usize>,
    /// `acks insync`.
    pub(crate) waits_for_in_sync: bool,
    pub(crate) redirects: bool,
    pub(crate) has_strict_pipelines: bool,
    /// The feature level is that of a cluster with nodes of release 0.1.0.
    pub(crate) is_upgrading: bool,
    /// The slow log takes every command.
    pub(crate) logs_all: bool,
    /// What a client may leave unread; 0 for no limit.
    pub(crate) output_bytes_max: usize,
    /// `maxmemory-clients`.
    pub(crate) transit_bytes_max: u64,
    /// `min-replicas-to-write`.
    pub(crate) replicas_min: usize,
    /// The number of zones, which the nodes are in by turns; 0 for none.
    pub(crate) zones: usize,
    /// `link-batch-delay-us`.
    pub(crate) batch_delay: Duration,
}

impl Default for Setup {
    fn default() -> Setup {
        Setup {
            nodes: 3,
            workers: 2,
            partitions: 16,
            copies: 2,
            seed: 1,
            forward_timeout: Duration::from_secs(2),
            keeps: false,
            limited: None,
            others_limit: 0,
            system_memory: 0,
            idempotence: effect::IdempotenceLimits::INITIAL,
            stale_reads: false,
            replica_reads: true,
            hasty: None,
            waits_for_in_sync: true,
            redirects: false,
            has_strict_pipelines: false,
            is_upgrading: false,
            logs_all: false,
            output_bytes_max: 0,
            transit_bytes_max: 0,
            replicas_min: 0,
            zones: 0,
            batch_delay: Limits::default().batch_delay,
        }
    }
}

/// One node: what a process would hold.
pub(crate) struct Node {
    pub(crate) shared: Arc<Shared>,
    /// Its journal, if there is one.
    pub(crate) book: Option<Arc<book::Book>>,
    pub(crate) workers: Vec<Worker>,
    /// What its allocator is said to hold; 0 if it does not count.
    pub(crate) allocated: Arc<AtomicU64>,
    /// How often its workers have purged their memory.
    pub(crate) purges: Arc<AtomicU64>,
    coordinator: Coordinator,

    lease: control::LeaseState,
    /// Changes of users and libraries that its clients ask for.
    proposals: Arc<Mutex<Vec<(MapCommand, ProposalAnswer)>>>,
    /// Maps on their way from the Raft group.
    maps: control::Inbox<Arc<ClusterMap>>,
    /// The process is stopped: it runs nothing and reads nothing.
    pub(crate) paused: bool,
    /// It cannot talk to the Raft group.
    pub(crate) isolated: bool,
}

/// The cluster.
pub(crate) struct Cluster {
    pub(crate) setup: Setup,
    pub(crate) clock: Clock,
    /// The clock of each node if they are skewed; rounds move them along.
    pub(crate) own_clocks: Vec<Clock>,
    pub(crate) random: Random,
    /// Longest time between two rounds.
    pub(crate) round_max: Duration,
    pub(crate) nodes: Vec<Node>,
    pub(crate) clients: Vec<client::Client>,
    pub(crate) net: net::Net,
    pub(crate) control: control::Control,
}

/// The member that node number `index` (from 0) registers as.
pub(crate) fn member(index: usize) -> Member {
    let address = |port: usize| format!("127.0.0.1:{}", port + index).parse().expect("a literal address");
    Member {
        node: id(index),
        incarnation: 1,
        name: format!("node-{}", index + 1),
        zone: None,
        weight: 1,
        resp: address(6300),
        http: address(8300),
        gossip: address(7300),
        state: MemberState::Up,
        recovered: Vec::new(),
        restart: cluster::map::Restart::default(),
    }
}

/// The id of node number `index`.
pub(crate) fn id(index: usize) -> NodeId {
    NodeId(index as u64 + 1)
}

/// The number of the node with this id.
pub(crate) fn index_of(node: NodeId) -> usize {
    node.0 as usize - 1
}

impl Cluster {
    /// Nodes that are members, own nothing, and know nothing of it yet.
    pub(crate) fn empty(setup: Setup) -> Cluster {
        let clock = Clock::manual(Wall(1_700_000_000_000));
        let book = || setup.keeps.then(Arc::default);
        let nodes = (0..setup.nodes).map(|index| new_node(&setup, &clock, index, book())).collect();
        let mut cluster = Cluster {
            control: control::Control::new(clock.mono()),
            net: net::Net::new(setup.nodes),
            random: Random::seeded(setup.seed),
            round_max: Duration::from_micros(220),
            clients: Vec::new(),
            own_clocks: Vec::new(),
            clock,
            nodes,
            setup,
        };
        let level = if setup.is_upgrading {
            cluster::FeatureLevel::REPLICA_READS
        } else {
            cluster::FeatureLevel::LATEST
        };
        cluster.commit(&MapCommand::Bootstrap {
            cluster_id: 1,
            partitions: setup.partitions,
            replication_factor: setup.copies,
            level,
        });
        for index in 0..setup.nodes {
            let zone = index.checked_rem(setup.zones).map(|zone| zone.to_string());
            cluster.commit(&MapCommand::Register { member: Member { zone, ..member(index) } });
        }
        cluster
    }

    /// A cluster in which every partition is where the ring wants it, on every node's map.
    pub(crate) fn settled(setup: Setup) -> Cluster {
        Cluster::empty(setup).settle()
    }

    /// Like [`Cluster::settled`], with the wall clock of each node ahead by that many milliseconds.
    pub(crate) fn skewed(setup: Setup, ahead_ms: &[u64]) -> Cluster {
        let mut cluster = Cluster::empty(setup);
        for (index, ahead_ms) in ahead_ms.iter().enumerate() {
            let (clock, book) =
                (Clock::manual(Wall(cluster.clock.wall().0 + ahead_ms)), cluster.nodes[index].book.take());
            cluster.nodes[index] = new_node(&setup, &clock, index, book);
            cluster.own_clocks.push(clock);
            cluster.send_map(index);
        }
        cluster.settle()
    }

    pub(crate) fn settle(mut self) -> Cluster {
        (self.control.plans, self.control.coordinates) = (true, true);
        self.until_settled();
        (self.control.plans, self.control.coordinates) = (false, false);
        self
    }

    pub(crate) fn now(&self) -> Mono {
        self.clock.mono()
    }

    /// Runs until the map matches the ring, every running node has it, and every replica is up to date.
    pub(crate) fn until_settled(&mut self) {
        self.until("the cluster settles", |cluster| {
            planner::is_settled(&cluster.control.map)
                && cluster.nodes.iter().all(|node| {
                    node.paused
                        || node.shared.map().version == cluster.control.map.version
                            && node.shared.lease().holds(cluster.now())
                            && node.shared.replication_lag().values().all(|lag| *lag == (0, 0))
                })
        });
    }

    /// Steps until `done`, at most [`PATIENCE`].
    pub(crate) fn until(&mut self, what: &str, mut done: impl FnMut(&mut Cluster) -> bool) {
        let deadline = self.now() + PATIENCE;
        while !done(self) {
            assert!(self.now() < deadline, "{what}: did not happen (seed {})", self.setup.seed);
            self.round();
        }
    }

    /// A node's process ends and starts again, with what is in its journal.
    pub(crate) fn restart(&mut self, index: usize) {
        let now = self.now();
        self.net.vanish(index, now, &mut self.random);
        self.clients.iter_mut().for_each(|client| client.lose(index));
        let book = self.nodes[index].book.take();
        self.nodes[index] =
            new_node(&self.setup, self.own_clocks.get(index).unwrap_or(&self.clock), index, book);
        self.send_map(index);
    }

    /// Runs for a while.
    pub(crate) fn run(&mut self, time: Duration) {
        let deadline = self.now() + time;
        while self.now() < deadline {
            self.round();
        }
    }

    /// Moves the clock a little, delivers what is due, and runs some workers in random order.
    pub(crate) fn round(&mut self) {
        self.clock
            .advance(Duration::from_nanos(20_000 + self.random.below(self.round_max.as_nanos() as u64)));
        self.own_clocks.iter().for_each(|own| own.advance(self.now().since(own.mono())));
        self.control_round();
        for node in &self.nodes {
            node.book.iter().for_each(|book| book.sync(&node.shared));
        }
        for _ in 0..self.setup.nodes * self.setup.workers {
            let node = self.random.below(self.setup.nodes as u64) as usize;
            let worker = self.random.below(self.setup.workers as u64) as usize;
            if !self.nodes[node].paused {
                self.run_worker(node, worker);
            }
        }
    }

    /// One turn of one worker.
    pub(crate) fn run_worker(&mut self, node: usize, worker: usize) {
        let now = self.clock.mono();
        self.open_links(node, worker);
        let running = &mut self.nodes[node].workers[worker];
        running.begin_turn();
        self.net.arrive(running, (node, worker), now, &mut self.random);
        for client in self.clients.iter_mut().filter(|client| client.is_at(node, worker)) {
            client.write_to(running, &mut self.random);
        }
        running.end_turn();
        running.receive_mail();
        if now >= running.next_tick() {
            running.tick();
        }
        running.run_background_script();
        let (stays_awake, mut flushes) = (running.has_unfinished(), Vec::new());
        running.take_flush(&mut flushes);
        // A server sends before the script's time slice, and only in its next turn what that has added.
        assert!(stays_awake || flushes.is_empty(), "the worker would sleep on its output");
        for flush in flushes {
            match flush {
                node::Flush::Link(key) => {
                    self.net.leave(running, (node, worker), key, now, &mut self.random);
                }
                node::Flush::Connection(key) => {
                    let mine = |client: &&mut client::Client| client.is_at(node, worker) && client.key == key;
                    if let Some(client) = self.clients.iter_mut().find(mine) {
                        client.read_from(running);
                    }
                }
            }
        }
    }

    fn open_links(&mut self, node: usize, worker: usize) {
        let now = self.clock.mono();
        for wanted in self.nodes[node].workers[worker].wanted_links() {
            self.net.dial((node, worker), index_of(wanted.node), wanted.incarnation, now, &mut self.random);
        }
        for (to, incarnation) in self.net.answered((node, worker), now) {
            if self.nodes[to].paused {
                continue;
            }
            let at = self.random.below(self.setup.workers as u64) as usize;
            let outbound = node::LinkPeer { node: id(to), incarnation, outbound: true };
            let incarnation = self.control.map.member(id(node)).map_or(1, |member| member.incarnation);
            let inbound = node::LinkPeer { node: id(node), incarnation, outbound: false };
            let Some(mine) = self.nodes[node].workers[worker].link_opened(outbound) else { continue };
            let theirs = self.nodes[to].workers[at].link_opened(inbound).expect("inbound links are taken");
            self.net.join(((node, worker), mine), ((to, at), theirs));
        }
    }

    /// The primary of `key`, by the committed map.
    pub(crate) fn primary_of(&self, key: &str) -> usize {
        let primary = self.control.map.primary_of(self.partition_of(key)).expect("assigned");
        index_of(primary)
    }

    /// The partition of `key`.
    pub(crate) fn partition_of(&self, key: &str) -> PartitionId {
        self.control.map.stores().prefix_rules().partition_of(key.as_bytes(), self.setup.partitions)
    }

    /// In-sync members of the partition of `key` apart from its primary.
    pub(crate) fn replicas_of(&self, key: &str) -> Vec<usize> {
        let assignment = self.control.map.assignment(self.partition_of(key)).expect("exists");
        assignment.replicas().map(index_of).collect()
    }

    /// A key whose primary is `node`.
    pub(crate) fn key_on(&self, node: usize, name: &str) -> String {
        let mut keys = (0..).map(|number| format!("{name}{number}"));
        keys.find(|key| self.primary_of(key) == node).expect("every node is primary of something")
    }
}

fn new_node(setup: &Setup, clock: &Clock, index: usize, book: Option<Arc<book::Book>>) -> Node {
    let config = NodeConfig {
        node: id(index),
        name: format!("node-{}", index + 1),
        workers: setup.workers,
        wait_for_in_sync: setup.waits_for_in_sync && setup.hasty != Some(index),
        forward_timeout: setup.forward_timeout,
        resp_port: 6379,
    };
    let slowlog_slower_than_us = if setup.logs_all { 0 } else { Limits::default().slowlog_slower_than_us };
    let (stale_reads, redirects) = (setup.stale_reads, setup.redirects);
    let limits = Limits {
        stale_reads,
        redirects,
        replica_reads: setup.replica_reads,
        slowlog_slower_than_us,
        slowlog_len_max: 10_000,
        large_request_bytes: 20_000,
        large_reply_bytes: 20_000,
        copy_delay: COPY_DELAY,
        has_strict_pipelines: setup.has_strict_pipelines,
        output_bytes_max_normal: setup.output_bytes_max,
        transit_bytes_max: setup.transit_bytes_max,
        replicas_min: setup.replicas_min,
        batch_delay: setup.batch_delay,
        idempotence: setup.idempotence,
        replica_lag_max: REPLICA_LAG_MAX,
        ..Limits::default()
    };
    let limits = match setup.limited {
        Some((limited, memory_bytes_max, eviction)) if limited == index => {
            Limits { memory_bytes_max, eviction, ..limits }
        }
        Some((_, _, eviction)) => Limits { memory_bytes_max: setup.others_limit, eviction, ..limits },
        None => limits,
    };
    let (proposals, allocated) = (Arc::default(), Arc::default());
    let platform = platform::TestPlatform {
        limits,
        proposals: Arc::clone(&proposals),
        allocated: Arc::clone(&allocated),
        system_memory: setup.system_memory,
        ..platform::TestPlatform::default()
    };
    let purges = Arc::clone(&platform.purges);
    let shared = Shared::new(config, clock.clone(), Arc::new(platform), 7);
    if let Some(book) = &book {
        book.restore(&shared, setup.partitions);
        shared.set_journal(Arc::clone(book) as Arc<dyn node::Journal>);
    }
    Node {
        book,
        workers: (0..setup.workers).map(|worker| Worker::new(worker, Arc::clone(&shared))).collect(),
        proposals,
        allocated,
        purges,
        coordinator: Coordinator::new(Arc::clone(&shared)),
        lease: control::LeaseState::default(),
        maps: control::Inbox::default(),
        paused: false,
        isolated: false,
        shared,
    }
}
