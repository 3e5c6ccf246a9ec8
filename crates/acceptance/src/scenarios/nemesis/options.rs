//! What the options of a run mean for real servers.

use harness::cluster;
use std::time::Duration;
use workload::Options;

/// Well above what the checked keys of one cluster take. Documents fill the rest.
const MAXMEMORY: &str = "24mb";
/// So small that snapshots meet the faults.
const REWRITE_MIN_SIZE: &str = "2mb";

/// Gives the nodes of a cluster these options.
pub(super) fn configure(nodes: cluster::Options, options: &Options, seed: u64) -> cluster::Options {
    let mut flags = vec![
        ("--compression", options.value("compression")),
        ("--acks", options.value("acks")),
        ("--replication-factor", options.value("copies")),
        ("--io-threads", options.value("workers")),
    ];
    if let Some(policy) = options.policy(seed) {
        flags.extend([("--maxmemory", MAXMEMORY), ("--maxmemory-policy", policy.name())]);
    }
    if options.value("compression") == "always" {
        flags.push(("--compression-min-size", "0"));
    }
    if options.has("log") {
        flags.extend([("--appendonly", "yes"), ("--appendfsync", options.value("log"))]);
        flags.push(("--auto-aof-rewrite-min-size", REWRITE_MIN_SIZE));
    }
    if options.has("snapshots") {
        flags.push(("--save", "5 1"));
    }
    if options.has("strict-pipelines") {
        flags.push(("--pipeline-order", "strict"));
    }
    let round_trip = Duration::from_millis(options.has("distance").into());
    let zones = if options.has("zones") { 2 } else { 0 };
    flags
        .iter()
        .fold(cluster::Options { round_trip, zones, ..nodes }, |nodes, (name, value)| nodes.flag(name, value))
}

/// Whether any fault may lose acknowledged writes.
pub(super) fn may_lose(options: &Options) -> bool {
    options.value("acks") == "primary"
}
