//! Checks of what slows requests down.

use super::Finding;
use super::facts::Facts;

/// With fewer partitions for each thread of the cluster, a quarter of the requests may find theirs locked.
const PARTITIONS_PER_WORKER_MIN: u64 = 4;
/// As `docs/operate/sizing.md` advises.
const PARTITIONS_PER_WORKER: u64 = 16;
/// One for each slot.
const PARTITIONS_MAX: u64 = 16_384;

pub(super) fn few_partitions(facts: &Facts) -> Option<Finding> {
    let workers: u64 = facts.reports().filter(|(node, _)| !node.is_witness).map(|(_, it)| it.workers).sum();
    let partitions = facts.copies.len() as u64;
    let advised = (workers * PARTITIONS_PER_WORKER).next_power_of_two().min(PARTITIONS_MAX);
    (1..(workers * PARTITIONS_PER_WORKER_MIN).min(PARTITIONS_MAX)).contains(&partitions).then(|| {
        Finding::warning(
            format!("The cluster has {partitions} partitions for {workers} threads, so threads wait for each other."),
            "The number is fixed. Create a new cluster with more, let it follow this one with REPLICAOF, and switch to it:",
        )
        .with_command(format!("hypercache server --partitions {advised}"))
    })
}

pub(super) fn slow_requests(facts: &Facts) -> Option<Finding> {
    let (node, delay) = facts.reports().find_map(|(node, it)| Some((&node.name, it.delay.as_ref()?)))?;
    let problem = format!("Clients of {node} are often delayed: {delay}");
    Some(
        Finding::warning(problem, format!("Get the whole report from {node}:"))
            .with_command("LATENCY DOCTOR"),
    )
}

pub(super) fn prefix_rule(facts: &Facts) -> Option<Finding> {
    let command = facts.reports().find_map(|(_, it)| it.prefix_rule.as_ref())?;
    let finding = Finding::warning(
        "Many scripts or MULTIs use keys on several nodes, which costs round trips.",
        "Keep those keys together. The rule can be set only while no key has its prefix:",
    );
    Some(finding.with_command(command))
}
