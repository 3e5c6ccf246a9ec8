//! The public methods that only call one of the subjects.

use crate::cuts::Recovery;
use crate::followers::checkpoints::BackupStats;
use crate::shared::Waker;
use crate::shared::{Reservation, Shared};
use cluster::balance::MemoryReport;
use cluster::map::{LogEnd, SaveCommand};
use cluster::{ClusterMap, ClusterSettings, MapCommand};
use commands::acl::Refused;
use commands::latency::RequestsInfo;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use stdx::{NodeId, PartitionId};
use store::FilterTotals;
use store::eviction::Policy;

impl Shared {
    /// The counters of backups.
    pub fn backup_stats(&self) -> BackupStats {
        self.backups.backup_stats()
    }

    /// Scans the next few keys and returns how long to pause. Call it for as long as the node runs.
    pub fn look_for_big_keys(&self) -> Duration {
        self.telemetry.look_for_big_keys()
    }

    /// What placement needs to know of this node; `None` without a limit.
    pub fn memory_report(&self) -> Option<MemoryReport> {
        self.memory.credits.memory_report()
    }

    /// The present cut. This starts the clock, which needs feature level 8.
    pub fn present_cut(&self) -> u64 {
        self.cuts.present()
    }

    /// Before a clean stop: says in the log that it lacks nothing.
    pub fn end_seals(&self) {
        self.cuts.end_seals();
    }

    /// Asks all nodes to put the present cut on disk, and returns it; 0 where no recovery goes back.
    pub fn sync_cut(&self) -> u64 {
        self.cuts.sync_cut()
    }

    /// Whether all living nodes have this cut on disk.
    pub fn is_cut_durable(&self, cut: u64) -> bool {
        self.cuts.is_cut_durable(cut)
    }

    /// Before the first map: notes how the log ends.
    pub fn recovered(&self, recovery: Recovery) {
        self.cuts.recovered(recovery);
    }

    /// Whether the cluster may still go back, which a new snapshot would prevent.
    pub fn may_rewind(&self) -> bool {
        self.cuts.may_rewind()
    }

    /// For the leader, before this node registers.
    pub fn log_end(&self) -> Option<LogEnd> {
        self.cuts.log_end()
    }

    /// Whether a restored copy has void writes that it cannot shed.
    pub fn begins_in_void_cut(&self, partition: PartitionId, map: &ClusterMap) -> bool {
        self.cuts.begins_in_void_cut(partition, map)
    }

    /// Says whether this node takes part in the saves of others. Returns whether they wait for it now.
    pub fn offer_saves(&self, takes_part: bool) -> bool {
        self.cuts.offer_saves(takes_part)
    }

    /// The number of the save to begin or join, by the offers; `None` if no other node would take part.
    pub fn offered_save(&self) -> Option<u64> {
        self.cuts.offered_save()
    }

    /// Proposes a step of a save. The map shows whether it was taken.
    pub fn propose_save(&self, command: SaveCommand) {
        let answer = |outcome| tracing::debug!(?outcome, "a step of a save was proposed");
        self.node.platform.propose(MapCommand::Save(command), Box::new(answer));
    }

    /// Before this node reads its partitions for the save `number`.
    pub fn begin_common_save(&self, number: u64) {
        self.cuts.begin_common_save(number);
    }

    /// Once this node has read its partitions: the common cut, if their tails have all records up to it.
    pub fn reached_common_cut(&self) -> Option<u64> {
        self.cuts.reached_common_cut()
    }

    /// The save has its data, or has failed.
    pub fn end_common_save(&self) {
        self.cuts.end_common_save();
    }

    /// The policy in force.
    pub fn eviction_policy(&self) -> Policy {
        self.memory.eviction.policy()
    }

    /// Excludes this thread's allocations from `maxmemory`, or not: see [`crate::Platform::set_apart`].
    pub fn set_apart(&self, is_apart: bool) {
        self.node.platform.set_apart(is_apart);
    }

    /// Whether a node of this cluster has pulled changes for a standby within this time.
    pub fn has_fed(&self, standby: u64, within: Duration) -> bool {
        self.followers.has_fed(standby, within)
    }

    /// Whether a standby has told this node that it has stored all changes up to a cut.
    pub fn has_standby_stored(&self, standby: u64, cut: u64) -> bool {
        self.followers.has_standby_stored(standby, cut)
    }

    /// How much may be in transit before clients have to wait; `u64::MAX` without a limit.
    pub fn transit_budget(&self) -> u64 {
        self.memory.usage.transit_budget()
    }

    /// Reserves `bytes` for a large request or reply, all its copies included; `None` if there is plenty of
    /// memory. `waker` is called if the reservation is granted later.
    pub fn reserve(&self, bytes: u64, waker: impl FnOnce() -> Waker) -> Option<Reservation> {
        self.memory.usage.reserve(bytes, waker)
    }

    /// Makes smaller values move in parts, for simulations.
    pub fn set_part_bytes(&self, bytes: usize) {
        self.memory.usage.set_part_bytes(bytes);
    }

    /// The latency of the requests of this node's clients.
    pub fn requests_info(&self) -> RequestsInfo {
        self.telemetry.requests_info()
    }

    /// Counts and logs a command that was denied before it reached a worker.
    pub fn note_denied(&self, command: &commands::Command, refused: Refused) {
        self.users.note_denied(command, refused);
    }

    /// Adds an entry to ACL LOG.
    pub fn note_refused(&self, refused: Refused) {
        self.users.note_refused(refused);
    }

    /// Whether protected mode refuses this address: see [`Limits::protected`](crate::Limits::protected).
    pub fn refuses(&self, peer: IpAddr) -> bool {
        self.users.refuses(peer)
    }

    /// What was set at this node and is not in `map` yet.
    pub fn pending_settings(&self, map: &ClusterMap) -> ClusterSettings {
        self.settings.pending(map)
    }

    /// The digest of the cluster's password, if this node lacks the text.
    pub fn unknown_password(&self) -> Option<String> {
        self.users.unknown_password(&self.settings.known.lock())
    }

    /// This node's password, if it has this digest.
    pub fn password_with(&self, digest: &str) -> Option<String> {
        self.users.password_with(digest)
    }

    /// Takes the text of the cluster's password from another node; ignores any other.
    pub fn learn_password(&self, password: &str) {
        self.users.learn_password(&self.settings.known.lock(), password);
    }

    /// Keys in one database over the partitions this node is primary of, and those of them with a TTL.
    pub fn keys_as_primary(&self, db: u8) -> (u64, u64) {
        self.node.keys_as_primary(db)
    }

    /// Keys on this node in all databases, whatever its role.
    pub fn keys_held(&self) -> u64 {
        self.node.keys_held()
    }

    /// The number of keys in each complete copy that this node has, with or without a role.
    pub fn keys_by_copy(&self) -> Vec<(PartitionId, u64)> {
        self.telemetry.keys_by_copy()
    }

    /// Bytes of keys, values and tables on this node, whatever its role.
    pub fn data_bytes(&self) -> u64 {
        self.node.data_bytes()
    }

    /// Filter totals over the partitions this node is primary of.
    pub fn filters_as_primary(&self) -> FilterTotals {
        self.node.filters_as_primary()
    }

    /// Per peer: the most records it lags in any one partition, and partitions not streaming to it.
    pub fn replication_lag(&self) -> BTreeMap<NodeId, (u64, usize)> {
        self.node.replication_lag()
    }

    /// The size of the completion records in all partitions.
    pub fn completion_bytes(&self) -> usize {
        self.node.completion_bytes()
    }
}
