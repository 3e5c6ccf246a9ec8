//! What the control plane needs of the data plane, and its implementation on the `node` crate.
//!
//! A trait, so that a cluster of control planes can be tested in one process without keys and workers.

use crate::doctor::NodeReport;
use cluster::balance::MemoryReport;
use cluster::map::LogEnd;
use cluster::{Applied, ClusterMap, ClusterSettings, LastCopyPolicy, PartitionChange};
use commands::latency::RequestsInfo;
use net::io::{self, Connection};
use node::stats::{BUCKETS, Counter};
use node::{LinkPeer, Proposer, Shared};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Clock, Epoch, Mono, PartitionId, Seq};

/// A worker whose turn takes longer counts as stuck. Scripts may run for half as long.
pub(super) const TURN_MAX: Duration = Duration::from_secs(10);

/// The data plane of this node.
pub trait Plane: Send + Sync + 'static {
    /// The clock that leases are measured by.
    fn clock(&self) -> Clock;
    /// Takes a newer map; when this returns, nothing is served by an older one. A map comes a second time
    /// if its ring was not known at first.
    fn apply_map(&self, map: Arc<ClusterMap>);
    /// The lease holds until `until`.
    fn extend_lease(&self, until: Mono);
    /// There is no lease any more.
    fn revoke_lease(&self);
    /// Serves nothing from now on, even as the only member, which needs no lease.
    fn fence(&self) {
        self.revoke_lease();
    }
    /// Closes the data links with a node, so that they are dialed again.
    fn drop_links(&self, _node: stdx::NodeId) {}
    /// Whether the lease is given up for lost.
    fn set_cut_off(&self, is_cut_off: bool);
    /// Whether what this node owns may be served at `now`.
    fn may_serve(&self, now: Mono) -> bool;
    /// Whether a worker has been in one turn for so long that this node should be failed over.
    fn is_stuck(&self, now: Mono) -> bool;
    /// Whether nothing has happened since a little before this time.
    fn is_at_rest(&self, _now: Mono) -> bool {
        false
    }
    /// Publishes a message to subscribers on this node.
    fn announce(&self, channel: &[u8], message: &[u8]);
    /// Changes that this node wants as primary; at most one batch is outstanding.
    fn next_changes(&self, now: Mono) -> Vec<PartitionChange>;
    /// The outcome of that batch; `Err` if it is not known.
    fn resolved(&self, result: Result<Applied, ()>);
    /// Makes nodes that are out of memory accept this node's last copies without delay.
    fn ask_for_copies(&self);
    /// Before stopping: makes [`Plane::next_changes`] hand over every partition that has a replica.
    fn hand_over_all(&self);
    /// Counters for the statistics.
    fn sample(&self) -> Sample;
    /// The latency of requests so far, if it is measured.
    fn requests(&self) -> Option<RequestsInfo> {
        None
    }
    /// Its state, for the doctor.
    fn report(&self) -> NodeReport {
        NodeReport::default()
    }
    /// Error replies and evicted keys so far.
    fn errors_and_evictions(&self) -> [u64; 2] {
        [0; 2]
    }
    /// Whether changes go to an append-only log.
    fn has_log(&self) -> bool {
        false
    }
    /// Whether that lacks space.
    fn is_disk_full(&self) -> bool {
        false
    }
    /// Whether too much of it waits in memory meanwhile.
    fn is_log_overflowing(&self) -> bool {
        false
    }
    /// Whether only an operator ends a rolling upgrade.
    fn holds_upgrade(&self) -> bool {
        false
    }
    /// This node's `on-last-copy-lost`.
    fn last_copy_policy(&self) -> LastCopyPolicy {
        LastCopyPolicy::Empty
    }
    /// What CONFIG SET has changed at this node and `map` lacks.
    fn pending_settings(&self, _map: &ClusterMap) -> ClusterSettings {
        ClusterSettings::default()
    }
    /// The digest of the cluster's password, if this node lacks the text.
    fn unknown_password(&self) -> Option<String> {
        None
    }
    /// This node's password, if it has this digest.
    fn password_with(&self, _digest: &str) -> Option<String> {
        None
    }
    /// Takes the text of the cluster's password from another node.
    fn learn_password(&self, _password: &str) {}
    /// What this node seeds the key hash with.
    fn hash_key(&self) -> u64 {
        0
    }
    /// Reports the round trip to the most distant node.
    fn set_round_trip(&self, _round_trip: Duration) {}
    /// Complete copies that are not in sync: partition, the epoch in which it began, and the last record.
    fn older_copies(&self) -> Vec<(PartitionId, Epoch, Seq)> {
        Vec::new()
    }
    /// Adds to the older copies what snapshots have of partitions that nobody serves. False if that goes on.
    fn restore_unavailable(&self) -> bool {
        true
    }
    /// The directories with copies that the cluster has continued without. Never waits.
    fn paths_set_aside(&self) -> Vec<String> {
        Vec::new()
    }
    /// The cluster as a standby and as a source.
    fn site_info(&self) -> commands::info::SiteInfo {
        commands::info::SiteInfo::default()
    }
    /// How the log ends that this process has loaded.
    fn log_end(&self) -> Option<LogEnd> {
        None
    }
    /// Whether this process has found a snapshot after which the node went on serving.
    fn is_behind(&self) -> bool {
        false
    }
    /// What this process knows about the copies on its disk. The leader adds which of them are unconfirmed.
    fn restart(&self) -> cluster::map::Restart {
        let crashed_in =
            self.log_end().filter(|end| !end.is_whole).and_then(|end| end.newest.try_into().ok());
        cluster::map::Restart { is_behind: self.is_behind(), unconfirmed: Vec::new(), crashed_in }
    }
    /// Whether a loaded copy cannot go back as far as the cluster has.
    fn begins_in_void_cut(&self, _partition: PartitionId, _map: &ClusterMap) -> bool {
        false
    }
    /// The number of keys in each complete copy, with or without a role.
    fn key_counts(&self) -> Vec<(PartitionId, u64)> {
        Vec::new()
    }
    /// Whether this node has a `maxmemory`. Never waits.
    fn has_memory_limit(&self) -> bool {
        false
    }
    /// What it has in its memory, if so.
    fn memory_report(&self) -> Option<MemoryReport> {
        None
    }
    /// How many copies were dropped so far because their partitions began empty.
    fn older_copies_discarded(&self) -> u64 {
        0
    }
}

/// The receiver of established data links.
pub trait DataLinks: Send + Sync + 'static {
    /// Number of workers.
    fn workers(&self) -> usize;
    /// Takes a link for a worker.
    fn adopt(&self, worker: usize, connection: Connection, peer: LinkPeer);
}

impl DataLinks for io::Handle {
    fn workers(&self) -> usize {
        io::Handle::workers(self)
    }

    fn adopt(&self, worker: usize, connection: Connection, peer: LinkPeer) {
        self.adopt_link(worker, connection, peer);
    }
}

/// Counters at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Sample {
    /// Commands executed so far.
    pub commands: u64,
    /// Bytes that clients have sent so far.
    pub input_bytes: u64,
    /// Bytes sent to clients so far.
    pub output_bytes: u64,
    /// Reads that found their key, so far.
    pub hits: u64,
    /// Reads that did not, so far.
    pub misses: u64,
    /// Keys this node is primary of.
    pub keys: u64,
    /// Bytes of data held.
    pub memory_bytes: u64,
    /// Bytes in use beyond those at the start.
    pub memory_used_bytes: u64,
    /// Bytes that compression saves.
    pub memory_saved_bytes: u64,
    /// `maxmemory`; 0 for no limit.
    pub memory_max_bytes: u64,
    /// Clients connected.
    pub connections: u64,
    /// Latencies of all commands so far, by bucket.
    pub latency: Vec<u64>,
}

/// The data plane made of a node's shared state.
pub(super) struct NodePlane {
    shared: Arc<Shared>,
    proposer: Mutex<Proposer>,
}

impl NodePlane {
    pub(super) fn new(shared: Arc<Shared>) -> NodePlane {
        let proposer = Mutex::new(Proposer::new(Arc::clone(&shared)));
        NodePlane { shared, proposer }
    }
}

impl Plane for NodePlane {
    fn clock(&self) -> Clock {
        self.shared.clock().clone()
    }

    fn apply_map(&self, map: Arc<ClusterMap>) {
        self.shared.apply_map(map);
    }

    fn extend_lease(&self, until: Mono) {
        let lease = self.shared.lease();
        let was_held = lease.holds(self.shared.clock().mono());
        if until > lease.until() {
            lease.extend(until);
        }
        if !was_held {
            self.shared.changed();
        }
    }

    fn revoke_lease(&self) {
        self.shared.lease().revoke();
        self.shared.changed();
    }

    fn fence(&self) {
        self.shared.fence();
        self.shared.set_cut_off(true);
    }

    fn drop_links(&self, node: stdx::NodeId) {
        self.shared.drop_links(node);
    }

    fn set_cut_off(&self, is_cut_off: bool) {
        self.shared.set_cut_off(is_cut_off);
    }

    fn may_serve(&self, now: Mono) -> bool {
        self.shared.may_serve(now)
    }

    fn is_stuck(&self, now: Mono) -> bool {
        self.shared.longest_turn(now) > TURN_MAX
    }

    fn is_at_rest(&self, now: Mono) -> bool {
        self.shared.is_at_rest(now)
    }

    fn announce(&self, channel: &[u8], message: &[u8]) {
        self.shared.announce(channel, message);
    }

    fn next_changes(&self, now: Mono) -> Vec<PartitionChange> {
        self.proposer.lock().next(now)
    }

    fn resolved(&self, result: Result<Applied, ()>) {
        self.proposer.lock().resolved(result);
    }

    fn set_round_trip(&self, round_trip: Duration) {
        self.proposer.lock().set_round_trip(round_trip);
    }

    fn ask_for_copies(&self) {
        self.shared.ask_for_copies();
    }

    fn hand_over_all(&self) {
        self.shared.hand_over_all();
    }

    fn last_copy_policy(&self) -> LastCopyPolicy {
        self.shared.limits().on_last_copy_lost
    }

    fn has_log(&self) -> bool {
        self.shared.has_journal()
    }

    fn is_disk_full(&self) -> bool {
        self.shared.is_disk_full()
    }

    fn is_log_overflowing(&self) -> bool {
        self.shared.is_journal_overflowing()
    }

    fn holds_upgrade(&self) -> bool {
        self.shared.limits().holds_upgrade
    }

    fn errors_and_evictions(&self) -> [u64; 2] {
        let stats = self.shared.stats();
        [stats.errors().iter().map(|(_, count)| count).sum(), stats.total(Counter::Evicted)]
    }

    fn older_copies(&self) -> Vec<(PartitionId, Epoch, Seq)> {
        self.shared.older_copies()
    }

    fn restore_unavailable(&self) -> bool {
        self.shared.restore_unavailable()
    }

    fn paths_set_aside(&self) -> Vec<String> {
        self.shared.paths_set_aside()
    }

    fn log_end(&self) -> Option<LogEnd> {
        self.shared.log_end()
    }

    fn is_behind(&self) -> bool {
        self.shared.is_behind()
    }

    fn site_info(&self) -> commands::info::SiteInfo {
        self.shared.site_info()
    }

    fn begins_in_void_cut(&self, partition: PartitionId, map: &ClusterMap) -> bool {
        self.shared.begins_in_void_cut(partition, map)
    }

    fn key_counts(&self) -> Vec<(PartitionId, u64)> {
        self.shared.keys_by_copy()
    }

    fn has_memory_limit(&self) -> bool {
        self.shared.limits().memory_bytes_max > 0
    }

    fn memory_report(&self) -> Option<MemoryReport> {
        self.shared.memory_report()
    }

    fn pending_settings(&self, map: &ClusterMap) -> ClusterSettings {
        self.shared.pending_settings(map)
    }

    fn unknown_password(&self) -> Option<String> {
        self.shared.unknown_password()
    }

    fn password_with(&self, digest: &str) -> Option<String> {
        self.shared.password_with(digest)
    }

    fn learn_password(&self, password: &str) {
        self.shared.learn_password(password);
    }

    fn hash_key(&self) -> u64 {
        self.shared.hash_key()
    }

    fn older_copies_discarded(&self) -> u64 {
        self.shared.stats().total(Counter::OlderCopiesDiscarded)
    }

    fn requests(&self) -> Option<RequestsInfo> {
        Some(self.shared.requests_info())
    }

    fn report(&self) -> NodeReport {
        crate::doctor::of_data_plane(&self.shared)
    }

    fn sample(&self) -> Sample {
        let stats = self.shared.stats();
        let mut latency = vec![0; BUCKETS];
        for command in 0..commands::table::count() {
            let (buckets, ..) = stats.buckets(command);
            latency.iter_mut().zip(buckets).for_each(|(sum, count)| *sum += count);
        }
        let (info, keys) = self.shared.brief_info();
        Sample {
            commands: info.stats.commands_processed,
            input_bytes: info.stats.net_input_bytes,
            output_bytes: info.stats.net_output_bytes,
            hits: info.stats.keyspace_hits,
            misses: info.stats.keyspace_misses,
            keys,
            memory_bytes: info.memory.dataset,
            memory_used_bytes: info.memory.used.saturating_sub(info.memory.startup),
            memory_saved_bytes: info.memory.compression.values.saved_bytes(),
            memory_max_bytes: info.memory.maxmemory,
            connections: info.clients.connected,
            latency,
        }
    }
}
