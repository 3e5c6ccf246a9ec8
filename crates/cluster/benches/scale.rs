//! Per-node cost of cluster size: gossip among simulated nodes, and the map that every node keeps.
//!
//! Run with `cargo bench -p hypercache-cluster --bench scale`. The gossip columns are in simulated time; the others are
//! CPU time of one node. A third of the nodes dies at once. Gossip then has to notify all the others, and one
//! map change has to give a primary to every partition with a surviving copy. Results: `docs/internals/scale.md`.
#![allow(clippy::print_stdout, reason = "a table is what this program is for")]

use cluster::gossip::{Config, Event, Gossip, Identity, Nonces, Outputs};
use cluster::map::{ClusterMap, MapCommand, Member, MemberState};
use cluster::ring::{self, RingMember};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::time::Duration;
use stdx::{Clock, Mono, NodeId, Random, Wall};

const SIZES: [usize; 6] = [3, 10, 30, 100, 300, 1_000];
/// Cluster sizes for the smoke test.
const SIZES_SHORT: [usize; 2] = [3, 10];
const COPIES: usize = 2;
/// Partitions per node, so that no node is more than 5% above the mean.
const PARTITIONS_PER_NODE: usize = 20;
const PARTITIONS_MAX: usize = 16_384;
/// Maximum latency of a datagram.
const LATENCY_US_MAX: u64 = 1_000;
const PATIENCE: Duration = Duration::from_secs(120);
const QUIET: Duration = Duration::from_secs(5);
const PORT: u16 = 7_946;

fn main() {
    let sizes =
        if std::env::args().any(|argument| argument == "--bench") { &SIZES[..] } else { &SIZES_SHORT };
    println!(
        "nodes  all know all  kB/s per node  all know a third dead | partitions   map  change  apply   ring  without a copy"
    );
    for &nodes in sizes {
        let Membership { joined, bytes_per_second, buried } = membership(nodes);
        let Agreed { partitions, map_bytes, change_bytes, apply, ring, lost } = agreed(nodes);
        println!(
            "{nodes:>5} {:>11.1} s {:>14.1} {:>20.1} s | {partitions:>10} {:>4.0}k {:>6.1}k {:>4.1}ms {:>4.0}ms {lost:>15}",
            joined.as_secs_f64(),
            bytes_per_second / 1e3,
            buried.as_secs_f64(),
            map_bytes as f64 / 1e3,
            change_bytes as f64 / 1e3,
            apply.as_secs_f64() * 1e3,
            ring.as_secs_f64() * 1e3,
        );
    }
}

/// The cost of gossip.
struct Membership {
    /// From the start of all nodes, which know the first one, until each knows all the others.
    joined: Duration,
    /// Sent by each node when nothing happens.
    bytes_per_second: f64,
    /// From the death of a third until every other node has noted all of them.
    buried: Duration,
}

fn membership(nodes: usize) -> Membership {
    let mut world = World::new(nodes);
    let joined = world.run_until(|world| world.nodes.iter().all(|node| node.live_count() == nodes - 1));
    let sent = |world: &World| world.nodes.iter().map(|node| node.stats().sent_bytes).sum::<u64>();
    let before = sent(&world);
    let until = world.now + QUIET;
    world.run_until(|world| world.now >= until);
    let bytes_per_second = (sent(&world) - before) as f64 / nodes as f64 / QUIET.as_secs_f64();
    let dead = nodes / 3;
    world.dead = nodes - dead;
    world.noted = vec![0; nodes];
    let buried = world.run_until(|world| world.noted[..nodes - dead].iter().all(|noted| *noted >= dead));
    Membership { joined, bytes_per_second, buried }
}

/// Sender and payload.
type Datagram = (usize, Vec<u8>);
/// Due time, a unique sequence number, the node concerned, and the datagram that arrives (`None`: a timer).
type Step = (Mono, u64, usize, Option<Datagram>);

/// Nodes that exchange datagrams in simulated time.
struct World {
    now: Mono,
    random: Random,
    nodes: Vec<Gossip>,
    /// Nodes from this one on are dead.
    dead: usize,
    /// When each node is woken next.
    alarms: Vec<Mono>,
    /// Failures that each node has noted.
    noted: Vec<usize>,
    /// What happens next.
    queue: BinaryHeap<Reverse<Step>>,
    events: u64,
}

impl World {
    fn new(count: usize) -> World {
        let now = Mono(1_000_000_000);
        let nodes = (0..count).map(|index| {
            let identity = Identity::new(
                NodeId(index as u64 + 1),
                1,
                format!("node-{index}"),
                address(index),
                address(index),
                address(index),
            );
            let config = Config { nonces: Nonces::Seeded, ..Config::new(identity, None, index as u64) };
            let mut node = Gossip::new(config, now).expect("the configuration is sound");
            node.join(address(0), now);
            node
        });
        let nodes: Vec<Gossip> = nodes.collect();
        let mut world = World {
            now,
            random: Random::seeded(1),
            nodes,
            dead: count,
            alarms: vec![now; count],
            noted: vec![0; count],
            queue: BinaryHeap::new(),
            events: 0,
        };
        (0..count).for_each(|index| world.wake_later(index));
        world
    }

    /// Runs until `is_over`, which is polled periodically; returns the simulated time taken.
    fn run_until(&mut self, is_over: impl Fn(&World) -> bool) -> Duration {
        let begun = self.now;
        let mut asked = self.now;
        let mut out = Outputs::default();
        while let Some(Reverse((at, _, index, datagram))) = self.queue.pop() {
            self.now = at;
            let is_stale = datagram.is_none() && self.alarms[index] != at;
            if index < self.dead && !is_stale {
                let (now, wall) = (self.now, Wall(1_700_000_000_000 + at.0 / 1_000_000));
                match datagram {
                    Some((from, bytes)) => {
                        let received = self.nodes[index].receive(address(from), &bytes, now, wall, &mut out);
                        received.expect("every datagram is readable");
                    }
                    None => self.nodes[index].tick(now, wall, &mut out),
                }
                self.noted[index] +=
                    out.events.drain(..).filter(|event| matches!(event, Event::Down(_))).count();
                for (to, bytes) in out.datagrams.drain(..) {
                    let arrives = now + Duration::from_micros(1 + self.random.below(LATENCY_US_MAX));
                    self.push(arrives, index_of(to), Some((index, bytes)));
                }
                self.wake_later(index);
            }
            if self.now.since(asked) >= Duration::from_millis(50) {
                asked = self.now;
                if is_over(self) {
                    return self.now.since(begun);
                }
            }
            assert!(self.now.since(begun) < PATIENCE, "{} nodes do not come to an end", self.nodes.len());
        }
        unreachable!("living nodes always have something to do")
    }

    fn push(&mut self, at: Mono, index: usize, datagram: Option<Datagram>) {
        self.events += 1;
        self.queue.push(Reverse((at, self.events, index, datagram)));
    }

    /// Wakes a node when it has something to do next, unless that is when it is woken anyway.
    fn wake_later(&mut self, index: usize) {
        let Some(deadline) = self.nodes[index].next_deadline() else { return };
        let deadline = deadline.max(self.now + Duration::from_micros(1));
        if self.alarms[index] <= self.now || deadline < self.alarms[index] {
            self.alarms[index] = deadline;
            self.push(deadline, index, None);
        }
    }
}

fn address(index: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, (index / 250) as u8, (index % 250 + 1) as u8], PORT))
}

fn index_of(address: SocketAddr) -> usize {
    let SocketAddr::V4(address) = address else { unreachable!("all have one of version 4") };
    let [_, _, high, low] = address.ip().octets();
    usize::from(high) * 250 + usize::from(low) - 1
}

/// The cost of the cluster map.
struct Agreed {
    partitions: u16,
    /// Size of the whole map, as sent to a new member.
    map_bytes: usize,
    /// Size of the command that marks a third of the nodes down.
    change_bytes: usize,
    /// Applying that command: afterwards every partition with a copy left has a primary.
    apply: Duration,
    /// Working out where all partitions should be now.
    ring: Duration,
    /// Partitions whose copies were all on dead nodes.
    lost: usize,
}

fn agreed(nodes: usize) -> Agreed {
    let partitions = (nodes * PARTITIONS_PER_NODE).next_power_of_two().clamp(256, PARTITIONS_MAX) as u16;
    let member = |index: usize| Member {
        node: NodeId(index as u64 + 1),
        incarnation: 1,
        name: format!("node-{index}"),
        zone: None,
        weight: 100,
        resp: address(index),
        http: address(index),
        gossip: address(index),
        state: MemberState::Up,
        recovered: Vec::new(),
        restart: cluster::map::Restart::default(),
    };
    let in_ring = |index: usize| RingMember { node: NodeId(index as u64 + 1), zone: None, weight: 100 };
    let members: Vec<RingMember> = (0..nodes).map(in_ring).collect();
    let owners = ring::owners(&members, partitions, COPIES);
    let mut map = ClusterMap::default();
    map.apply(&MapCommand::bootstrap(1, partitions, COPIES as u8));
    for index in 0..nodes {
        map.apply(&MapCommand::Register { member: member(index) });
    }
    for (assignment, owners) in map.assignments.iter_mut().zip(&owners) {
        (assignment.primary, assignment.in_sync) = (owners.first().copied(), owners.clone());
    }
    map.homes.clone_from(&owners);
    let map_bytes = serde_json::to_vec(&map).expect("a map has a text").len();
    let living = nodes - nodes / 3;
    let dead = (living..nodes).map(|index| (NodeId(index as u64 + 1), 1)).collect();
    let change = MapCommand::NodesDown(dead);
    let change_bytes = serde_json::to_vec(&change).expect("a command has a text").len();
    let clock = Clock::system();
    let begun = clock.mono();
    map.apply(&change);
    let apply = clock.mono().since(begun);
    let lost = map.unavailable().count();
    let orphaned = owners.iter().filter(|owners| owners.iter().all(|node| node.0 > living as u64)).count();
    assert_eq!(lost, orphaned, "a partition with a copy left has a primary");
    let begun = clock.mono();
    let wanted = ring::owners_after(&owners, &members[..living], partitions, COPIES);
    let ring = clock.mono().since(begun);
    assert_eq!(wanted.len(), usize::from(partitions));
    Agreed { partitions, map_bytes, change_bytes, apply, ring, lost }
}
