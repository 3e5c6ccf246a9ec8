//! One run: a cluster forms, faults strike while clients work, all is repaired, and nothing may be lost.

use crate::world::clients::{Clients, name};
use crate::world::outage::Backup;
use crate::world::{Event, World};
use crate::{Bug, Report, Setup};
use cluster::planner;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use workload::{KeyGroup, Violation};

/// How long a cluster may take to form, and to recover once all faults are repaired.
const FORMS_WITHIN: Duration = Duration::from_secs(20);
pub(crate) const HEALS_WITHIN: Duration = Duration::from_secs(30);
/// How long an answer may take then.
pub(crate) const ANSWERS_WITHIN: Duration = Duration::from_secs(5);
/// How long a transaction may still hold a lock then, or stay prepared.
const LOCKS_END_WITHIN: Duration = Duration::from_secs(5);
/// How long clients go on after all faults are repaired.
const AFTERMATH: Duration = Duration::from_millis(300);
/// Nodes that form the cluster; the others join later.
const FIRST_NODES: usize = 3;

/// In unattended runs: the longest pause between two starts, and the share of requests lost meanwhile.
const START_PAUSE_MS: u64 = 500;
const START_LOSS: f64 = 0.2;

/// Runs one simulation.
pub fn run(setup: Setup) -> Report {
    run_with(setup, None)
}

/// Runs one simulation, optionally with a planted bug.
pub fn run_with(setup: Setup, bug: Option<&Bug>) -> Report {
    stdx::planted::plant(bug.map(|bug| bug.name));
    let run = AssertUnwindSafe(|| simulate(setup));
    let report = catch_unwind(run).unwrap_or_else(|_| Report {
        seed: setup.seed,
        violations: vec!["something panicked; its message was printed".to_owned()],
        ..Report::default()
    });
    stdx::planted::plant(None);
    report
}

fn simulate(setup: Setup) -> Report {
    let mut world = World::new(setup);
    let started = world.now;
    if let Err(failure) = phases(&mut world) {
        world.invariants.violations.push(failure);
    } else if setup.switches_sites && world.invariants.violations.is_empty() {
        world = crate::sites::play(world);
    }
    let mut violations = std::mem::take(&mut world.invariants.violations);
    let verdict = world.take_verdict();
    violations.extend(verdict.of_keys);
    let found = verdict.of_workloads;
    let groups = world.multi_key.workloads.take_all(world.now);
    violations.extend(found.iter().map(Violation::to_string));
    if setup.traces {
        add_operations(&mut world.event_log, &world.clients, &groups);
    }
    Report {
        seed: setup.seed,
        trace: world.trace.0,
        simulated: world.now.since(started),
        answered: world.clients.answered,
        in_doubt: world.clients.in_doubt,
        multi_key: world.multi_key.workloads.figures().clone(),
        timed: world.multi_key.timed.figures,
        messages: world.pubsub.checker.heard(),
        anomalies: found.iter().map(|violation| violation.anomaly).collect(),
        replica_reads: world.machines.iter().map(crate::machine::Machine::replica_reads).sum(),
        faults: world.faults,
        struck: world.struck,
        documents: world.multi_key.documents.figures,
        evictions: world.evictions.values().sum(),
        crashes: world.crashes,
        violations,
        event_log: world.event_log,
    }
}

fn phases(world: &mut World) -> Result<(), String> {
    random_faults(world)?;
    let setup = world.setup;
    let loses_power = setup.loses_power && (setup.is_persistent || setup.takes_snapshots);
    if setup.has_single_failures || loses_power || setup.switches_sites {
        world.make_room_for_loaders()?;
    }
    if setup.has_single_failures {
        beside_documents(world, crate::failover::play)?;
    }
    if loses_power {
        beside_documents(world, crate::power_loss::play)?;
    }
    if setup.has_single_failures || loses_power {
        audit(world)?;
    }
    if setup.skews_clocks {
        world.run_with_skewed_clocks();
        heal(world)?;
        world.await_no_locks(LOCKS_END_WITHIN)?;
    }
    Ok(())
}

/// Plays a part that has clients of its own, while documents keep a cache full.
fn beside_documents(world: &mut World, play: fn(&mut World) -> Result<(), String>) -> Result<(), String> {
    world.multi_key.runs_documents = world.takes_any_write();
    world.plan(world.now, Event::Burst { repeats: true });
    play(world)?;
    heal(world)
}

/// The part that all runs have: from the first start to the last reads of its keys.
fn random_faults(world: &mut World) -> Result<(), String> {
    let first_nodes = if world.setup.is_unattended { world.setup.nodes } else { FIRST_NODES };
    if world.setup.is_unattended {
        start_in_any_order(world);
    }
    world.start_missing(first_nodes);
    if !world.until(FORMS_WITHIN, |world| is_settled(world, first_nodes)) {
        return Err(format!("the cluster did not form: {}", state(world)));
    }
    if world.setup.documents.is_some() {
        world.prepare_workloads(ANSWERS_WITHIN)?;
        world.fill_with_documents()?;
        world.begin_followers()?;
        if !world.until(HEALS_WITHIN, |world| is_settled(world, first_nodes)) {
            return Err(format!("the filled cluster did not settle: {}", state(world)));
        }
        world.begin_clients();
    } else {
        world.begin_clients();
        world.prepare_workloads(ANSWERS_WITHIN)?;
    }
    world.plan(world.now, Event::Burst { repeats: true });
    if world.setup.has_slow_nodes {
        world.kill_beside_a_busy_node(first_nodes);
    }
    let backups: Vec<Option<Backup>> = world.machines.iter().map(Backup::of).collect();
    world.begin_faults();
    world.until(world.setup.fault_time, |_| false);
    world.makes_faults = false;
    world.repair_all();
    world.start_missing(usize::MAX);
    heal(world)?;
    world.audit_messages();
    if world.setup.is_persistent || world.setup.takes_snapshots {
        world.outage(&backups)?;
        heal(world)?;
    }
    world.await_no_locks(LOCKS_END_WITHIN)?;
    world.read_all_groups(ANSWERS_WITHIN)?;
    // Those reads were transactions too.
    world.await_no_locks(LOCKS_END_WITHIN)?;
    if !world.read_all(ANSWERS_WITHIN) {
        return Err(format!("a key cannot be read: {}", state(world)));
    }
    audit(world)
}

/// Checks the memory, the documents and all copies of a healthy cluster.
fn audit(world: &mut World) -> Result<(), String> {
    world.audit_memory()?;
    world.audit_documents()?;
    world.audit_followers()?;
    compare_quiet_copies(world)
}

/// Compares the replicas at a moment when none lags.
pub(crate) fn compare_quiet_copies(world: &mut World) -> Result<(), String> {
    // Keys go on expiring, so a removal may be on its way to a replica.
    if !world.until(ANSWERS_WITHIN, |world| is_settled(world, world.setup.nodes)) {
        return Err(format!("replicas do not catch up: {}", state(world)));
    }
    world.compare_copies();
    Ok(())
}

/// Lets the clients go on for a moment, then waits until they are done and the cluster is healthy.
fn heal(world: &mut World) -> Result<(), String> {
    world.until(AFTERMATH, |_| false);
    world.clients.are_idle = true;
    let nodes = world.setup.nodes;
    let is_healthy = |world: &mut World| {
        // A node that was leaving when the faults were repaired has exited since.
        world.start_missing(usize::MAX);
        world.forget_wiped();
        world.clients.are_done() && world.multi_key.are_done() && is_settled(world, nodes)
    };
    while !world.until(HEALS_WITHIN, is_healthy) {
        if !world.add_memory_for_copies() {
            return Err(format!("the cluster did not recover: {}", state(world)));
        }
    }
    Ok(())
}

/// Starts all nodes, at once or one by one, while requests are lost.
fn start_in_any_order(world: &mut World) {
    let mut nodes: Vec<usize> = (0..world.setup.nodes).collect();
    world.conditions.loss = START_LOSS;
    while !nodes.is_empty() {
        let node = nodes.swap_remove(world.random.below(nodes.len() as u64) as usize);
        world.start(node);
        let pause =
            Duration::from_millis(world.random.below(2 * START_PAUSE_MS).saturating_sub(START_PAUSE_MS));
        world.until(pause, |_| false);
    }
    world.until(Duration::from_millis(START_PAUSE_MS), |_| false);
    world.repair_all();
}

/// Whether the cluster has `nodes` members, all know the newest map, and every replica is placed and in sync.
pub(crate) fn is_settled(world: &mut World, nodes: usize) -> bool {
    let map = std::sync::Arc::clone(&world.invariants.newest);
    if map.members.len() != nodes || !planner::is_settled(&map) {
        return false;
    }
    let running = world.machines.iter().filter_map(|machine| machine.process.as_ref());
    running.clone().count() == nodes
        && running.clone().all(|process| {
            process.control.is_ready()
                && process.leave_requests.iter().all(tokio::task::JoinHandle::is_finished)
                && process.shared.map().version == map.version
                && process.shared.replication_lag().values().all(|lag| *lag == (0, 0))
        })
}

/// Describes the cluster's state, to explain why it is not healthy.
pub(crate) fn state(world: &World) -> String {
    let map = &world.invariants.newest;
    let mut lines = format!("map {}, settled: {}\n", map.version, planner::is_settled(map));
    for ((id, held), wanted) in
        map.iter().zip(map.desired().iter()).filter(|((_, it), _)| !it.learners.is_empty())
    {
        lines.push_str(&format!(
            "  partition {id}: {:?}, learners {:?}, wanted {wanted:?}\n",
            held.in_sync, held.learners
        ));
    }
    for machine in &world.machines {
        let member = map.member(machine.id).map(|member| (member.state, member.incarnation));
        let process = machine.process.as_ref().map(|process| {
            let lag = process.shared.replication_lag();
            let raft = process.control.raft_status();
            (
                process.shared.memory_limit_and_use().1,
                process.shared.data_bytes(),
                process.incarnation,
                process.control.is_ready(),
                process.shared.map().version,
                lag,
                raft,
            )
        });
        lines.push_str(&format!("  node {}: member {member:?}, process {process:?}\n", machine.id));
    }
    lines
}

/// Merges all operations of clients into the event log, by the time when they were sent.
fn add_operations(event_log: &mut Vec<String>, clients: &Clients, groups: &[KeyGroup]) {
    for key in clients.history.keys() {
        event_log
            .extend(clients.history.of(key).iter().map(|operation| format!("{operation} on {}", name(key))));
    }
    event_log.extend(groups.iter().flat_map(KeyGroup::history).map(ToString::to_string));
    // Every line begins with its time, aligned to the right in ten columns.
    event_log.sort_by(|one, other| one.get(..10).cmp(&other.get(..10)));
}
