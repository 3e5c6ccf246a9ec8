//! What the options of a run mean in the simulator.

use crate::setup::Setup;
use std::time::Duration;
use stdx::stores::Compression;
use workload::Options;

/// The longest documents where they have a limit to fill, and elsewhere.
const FILLING_BYTES_MAX: usize = 6_000;
const DOCUMENT_BYTES_MAX: usize = 100;
/// Pieces in a run that moves much data: only its longer documents and batches are split.
const BULK_PIECE_BYTES: usize = 1_024;
/// That of a server, which outlasts a failover.
pub(crate) const DEFAULT_FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The run with these options. Its seed, size and clients are those of `plain`.
pub fn with_options(plain: Setup, options: &Options) -> Setup {
    let (value, has) = (|name| options.value(name), |name| options.has(name));
    let has_limit = has("maxmemory") || has("store");
    let documents = options.documents(if has_limit { FILLING_BYTES_MAX } else { DOCUMENT_BYTES_MAX });
    let moves_much = has_limit || has("standby") || has("backups");
    Setup {
        eviction: options.policy(plain.seed),
        compression: match value("compression") {
            "auto" => Compression::Auto,
            "always" => Compression::Always,
            _ => Compression::No,
        },
        documents: Some(documents),
        has_subscribers: true,
        changes_prefix_rules: has("prefix-rules"),
        is_persistent: has("log"),
        syncs_every_second: value("log") == "everysec",
        takes_snapshots: has("snapshots"),
        // As in the server, a reply that waits for the disk waits for the whole commit.
        waits_for_replicas: value("acks") == "insync" || value("log") == "always",
        copies: value("copies").parse().expect("a number"),
        workers: value("workers").parse().expect("a number"),
        distance: if has("distance") { Duration::from_millis(1) } else { plain.distance },
        has_standby: has("standby"),
        takes_backups: has("backups"),
        has_previous_level: value("level") == "previous",
        has_strict_pipelines: has("strict-pipelines"),
        has_zones: has("zones"),
        is_unattended: has("bootstrap-expect"),
        piece_bytes: has("pieces").then_some(if moves_much { BULK_PIECE_BYTES } else { 8 }),
        has_small_parts: has("parts"),
        has_slow_nodes: has("slow-nodes"),
        crashes_in_raft: has("raft-crashes"),
        skews_clocks: has("skewed-clocks"),
        has_unequal_limits: has("unequal-limits"),
        has_single_failures: has("single-failures"),
        loses_power: has("power-loss"),
        switches_sites: value("standby") == "switches",
        forward_timeout: if has("single-failures") { DEFAULT_FORWARD_TIMEOUT } else { plain.forward_timeout },
        faults: value("faults"),
        fault_time: if value("faults") == "none" { plain.fault_time / 5 } else { plain.fault_time },
        ..plain
    }
}
