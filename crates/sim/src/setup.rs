//! The parameters of a run, and its report.

use std::collections::BTreeSet;
use std::time::Duration;
use stdx::stores::Compression;
use store::eviction::Policy;
use workload::DocumentOptions;

/// One run.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// Everything that happens follows from it.
    pub seed: u64,
    /// Varies the delays and the sequence of faults, and keeps the seed's kinds of faults and its outage.
    pub variation: u64,
    /// Machines, at least 3. Some of them join during the run.
    pub nodes: usize,
    /// Workers of each node.
    pub workers: usize,
    /// Partitions: a power of two.
    pub partitions: u16,
    /// The replication factor, the primary included.
    pub copies: u8,
    /// The number of single-key clients.
    pub clients: usize,
    /// The number of further clients that only read.
    pub readers: usize,
    /// Longest client think time. With few writes, records of an earlier primary epoch may still fit the log.
    pub think_time_max: Duration,
    /// Keys in use at any time, counters apart.
    pub keys: usize,
    /// How long there are faults, in the simulation's time.
    pub fault_time: Duration,
    /// Longest a node waits for another to run a command.
    pub forward_timeout: Duration,
    /// Nodes keep an append-only log.
    pub is_persistent: bool,
    /// `appendfsync everysec` in place of `always`.
    pub syncs_every_second: bool,
    /// Nodes have a save point.
    pub takes_snapshots: bool,
    /// `acks insync` in place of `primary`.
    pub waits_for_replicas: bool,
    /// If set, nodes have a memory limit, and this policy.
    pub eviction: Option<Policy>,
    /// If set, further clients work on documents, which fill any limit.
    pub documents: Option<DocumentOptions>,
    /// The least one-way delay between nodes.
    pub distance: Duration,
    /// The cluster begins at the feature level of the last release, and holds it until it is finalized.
    pub has_previous_level: bool,
    /// A second cluster follows this one, and has faults of its own.
    pub has_standby: bool,
    /// Backups are taken throughout.
    pub takes_backups: bool,
    /// The name of the mix of faults.
    pub faults: &'static str,
    /// Every value counts as large, and is copied in parts.
    pub has_small_parts: bool,
    /// The run starts by killing a node while another is busy; later pauses may be long commands or suspends.
    pub has_slow_nodes: bool,
    /// Raft groups take a snapshot every few entries, and processes die at writes of their Raft logs.
    pub crashes_in_raft: bool,
    /// If set, even short requests, replies and records travel in pieces, of this size.
    pub piece_bytes: Option<usize>,
    /// The directive. With `Always`, even values that it makes larger are compressed.
    pub compression: Compression,
    /// All nodes have the same flags, with `bootstrap-expect`, and each knows only two others. One that loses
    /// its disk returns under its name, and no operator forgets the old member.
    pub is_unattended: bool,
    /// The run ends with the time workload, under skewed clocks.
    pub skews_clocks: bool,
    /// Pipelines keep their order, and some are long enough to share a transaction.
    pub has_strict_pipelines: bool,
    /// The nodes are in two zones by turns.
    pub has_zones: bool,
    /// Further clients publish in transactions, and subscribe.
    pub has_subscribers: bool,
    /// Share of their key groups, from 0 to 1, whose keys have one hash tag and so one primary.
    pub one_slot_share: f64,
    /// Clients set and remove prefix rules for those groups.
    pub changes_prefix_rules: bool,
    /// Each node's memory limit is up to twice the least.
    pub has_unequal_limits: bool,
    /// After the random faults, one node fails at a time, and no client may notice.
    pub has_single_failures: bool,
    /// Once all is checked, all machines lose power, if they keep data on disk.
    pub loses_power: bool,
    /// In the end, the cluster and its standby restart, switch and take over from each other.
    pub switches_sites: bool,
    /// 1 for the cluster that begins as the standby, and otherwise 0.
    pub site: usize,
    /// The event log lists every operation of every client too.
    pub traces: bool,
}

impl Setup {
    /// A plain cluster of at most `nodes` machines, which directed tests begin with. [`crate::Options`] add the rest.
    pub fn of_seed(seed: u64, nodes: usize) -> Setup {
        let drawn = stdx::hash::mix64(seed ^ 0x5e_ed);
        let more = stdx::hash::mix64(drawn);
        let spread = (nodes.max(3) - 3) as u64 + 1;
        Setup {
            seed,
            variation: 0,
            nodes: 3 + (drawn % spread) as usize,
            workers: 1 + (drawn >> 16) as usize % 2,
            partitions: 8,
            copies: 2 + u8::from((drawn >> 24).is_multiple_of(3)),
            clients: 6,
            readers: if (more >> 56).is_multiple_of(4) { 2 } else { 0 },
            think_time_max: Duration::from_millis(if (drawn >> 48).is_multiple_of(3) { 500 } else { 40 }),
            keys: 1 + (drawn >> 40) as usize % 6,
            fault_time: Duration::from_secs(5),
            forward_timeout: Duration::from_millis(600),
            is_persistent: (drawn >> 32).is_multiple_of(4),
            has_slow_nodes: more.is_multiple_of(3),
            crashes_in_raft: (more >> 16).is_multiple_of(3),
            piece_bytes: (more >> 32).is_multiple_of(4).then_some(8),
            compression: if (more >> 8).is_multiple_of(2) { Compression::Always } else { Compression::No },
            syncs_every_second: false,
            takes_snapshots: false,
            waits_for_replicas: true,
            eviction: None,
            documents: None,
            distance: Duration::from_micros(20),
            has_previous_level: false,
            has_standby: false,
            takes_backups: false,
            faults: ["mixed", "network", "crashes"][(seed % 3) as usize],
            has_small_parts: seed % 4 == 3,
            is_unattended: (more >> 48).is_multiple_of(5),
            skews_clocks: stdx::hash::mix64(more).is_multiple_of(3),
            has_strict_pipelines: (stdx::hash::mix64(more) >> 32).is_multiple_of(5),
            has_zones: false,
            has_subscribers: false,
            one_slot_share: 0.1,
            changes_prefix_rules: false,
            has_unequal_limits: false,
            has_single_failures: false,
            loses_power: false,
            switches_sites: false,
            site: 0,
            traces: false,
        }
    }

    /// A cluster for a test that plays one part of a run by itself.
    #[cfg(test)]
    pub(crate) fn for_one_part(seed: u64, nodes: usize) -> Setup {
        Setup {
            forward_timeout: crate::options::DEFAULT_FORWARD_TIMEOUT,
            is_unattended: false,
            crashes_in_raft: false,
            has_slow_nodes: false,
            ..Setup::of_seed(seed, nodes)
        }
    }

    /// Whether a write is on disk before it is acknowledged.
    pub(crate) fn is_durable(&self) -> bool {
        self.is_persistent && !self.syncs_every_second
    }

    /// False for a run that only measures time.
    pub(crate) fn has_clients(&self) -> bool {
        self.clients > 0 || self.switches_sites
    }
}

/// The outcome of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// A hash over everything that happened: the same for the same seed.
    pub trace: u64,
    /// How long it took by the simulation's clock.
    pub simulated: Duration,
    /// Operations of clients that were answered.
    pub answered: usize,
    /// Operations whose outcome is unknown.
    pub in_doubt: usize,
    /// Reads that replicas answered.
    pub replica_reads: u64,
    /// What the multi-key workloads did.
    pub multi_key: workload::Figures,
    /// What the time workload did.
    pub timed: workload::TimeFigures,
    /// Messages that subscribers have got.
    pub messages: u64,
    /// The kinds of violations that their checkers found.
    pub anomalies: BTreeSet<workload::Anomaly>,
    /// Faults that were made.
    pub faults: usize,
    /// The kinds of faults that had an effect.
    pub struck: BTreeSet<String>,
    /// What the documents' clients did.
    pub documents: workload::DocumentFigures,
    /// Keys that were evicted.
    pub evictions: u64,
    /// Processes that were killed.
    pub crashes: usize,
    /// The violations that were found.
    pub violations: Vec<String>,
    /// Faults, starts and changes of the map, in their order.
    pub event_log: Vec<String>,
}
