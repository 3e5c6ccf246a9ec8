//! Measures, in simulated time, how a large cluster forms and recovers when a third of its nodes die at once.
//!
//! Every node runs its whole control plane. There are no clients, so only replicas need data links.

use crate::Setup;
use crate::world::World;
use cluster::planner;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use stdx::PartitionId;

/// How long a cluster may take to form, and to serve again.
const FORMS_WITHIN: Duration = Duration::from_secs(600);
const SERVES_WITHIN: Duration = Duration::from_secs(60);
/// How long the traffic of an idle cluster is measured, and how long it has been formed by then.
const REST: Duration = Duration::from_secs(2);

/// The results.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Scale {
    /// Nodes, all started at once.
    pub nodes: usize,
    /// Partitions, each with a primary and one replica.
    pub partitions: u16,
    /// When all nodes were members and every replica was in place.
    pub formed: Duration,
    /// Bytes that a node sends in a second of rest: requests between control planes and their answers.
    pub sent: u64,
    /// Like `sent`, for the Raft leader.
    pub sent_by_leader: u64,
    /// Nodes that died at once.
    pub died: usize,
    /// Partitions that lost both primary and replica.
    pub lost: usize,
    /// When every other partition was served again.
    pub served: Duration,
}

/// Runs a cluster of `nodes`. A majority of its voters survives.
pub fn scale(nodes: usize, seed: u64) -> Result<Scale, String> {
    let partitions = u16::try_from(nodes.next_power_of_two()).expect("few nodes").max(256);
    let setup = Setup {
        nodes,
        partitions,
        copies: 2,
        workers: 1,
        clients: 0,
        is_persistent: false,
        is_unattended: false,
        ..Setup::of_seed(seed, 3)
    };
    let mut world = World::new(setup);
    let began = world.now;
    (0..nodes).for_each(|node| world.start(node));
    if !world.until(FORMS_WITHIN, |world| is_formed(world, nodes)) {
        return Err(format!("{} of {nodes} are members", world.invariants.newest.members.len()));
    }
    let formed = world.now.since(began);
    // The leader is still adding voters.
    world.until(REST, |_| false);
    world.messages.sent = vec![0; nodes];
    world.until(REST, |_| false);
    let sent = std::mem::take(&mut world.messages.sent);
    let per_second = |bytes: u64| bytes / REST.as_secs();

    let running = world.machines.iter().filter_map(|machine| machine.process.as_ref());
    let leader = running.clone().position(|process| process.control.leads()).ok_or("there is no leader")?;
    let voters = world.machines[leader].process.as_ref().map(|process| process.control.raft_status().voters);
    let voters = voters.unwrap_or_default();
    let (mut dying, mut dying_voters) = (BTreeSet::new(), 0);
    while dying.len() < nodes / 3 {
        let node = world.random.below(nodes as u64) as usize;
        let is_voter = voters.contains(&world.machines[node].id);
        if dying.contains(&node) || (is_voter && dying_voters == voters.len() / 2) {
            continue;
        }
        dying_voters += usize::from(is_voter);
        dying.insert(node);
    }
    let survives = |node: &stdx::NodeId| !dying.contains(&crate::machine::index_of(*node));
    let map = Arc::clone(&world.invariants.newest);
    let left: BTreeSet<PartitionId> = map
        .iter()
        .filter(|(_, assignment)| assignment.in_sync.iter().any(survives))
        .map(|(id, _)| id)
        .collect();
    let struck = world.now;
    dying.iter().for_each(|node| world.end_process(*node));
    let serves_again = |world: &mut World| {
        let running = world.machines.iter().filter_map(|machine| machine.process.as_ref());
        let served: BTreeSet<PartitionId> =
            running.flat_map(|process| process.shared.serves_now()).map(|(partition, _)| partition).collect();
        left.is_subset(&served)
    };
    if !world.until(SERVES_WITHIN, serves_again) {
        return Err("some partitions are not served again".to_owned());
    }
    Ok(Scale {
        nodes,
        partitions,
        formed,
        sent: per_second(sent.iter().sum::<u64>() / nodes as u64),
        sent_by_leader: per_second(sent[leader]),
        died: dying.len(),
        lost: usize::from(partitions) - left.len(),
        served: world.now.since(struck),
    })
}

/// Whether so many nodes are members and know the newest map, in which every replica is in place.
pub(crate) fn is_formed(world: &World, nodes: usize) -> bool {
    let map = Arc::clone(&world.invariants.newest);
    let mut running = world.machines.iter().filter_map(|machine| machine.process.as_ref());
    map.members.values().filter(|member| member.is_alive()).count() == nodes
        && planner::is_settled(&map)
        && running.all(|process| process.shared.map().version == map.version)
}
