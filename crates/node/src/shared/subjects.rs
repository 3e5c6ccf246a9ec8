//! The public methods that only call one of the subjects.

use crate::base::proposal::ProposalAnswer;
use crate::cuts::Recovery;
use crate::followers::checkpoints::BackupStats;
use crate::shared::Waker;
use crate::shared::{Reservation, Shared};
use cluster::balance::MemoryReport;
use cluster::map::{LogEnd, SaveCommand};
use cluster::{ClusterMap, ClusterSettings, MapCommand};
use commands::acl::Refused;
use commands::info::SiteInfo;
use commands::latency::RequestsInfo;
use commands::site::{Address, Greeting, Lineage, Site};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, PartitionId, Wall};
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

    /// Writes the last seal again behind a snapshot, which replaces the log that has it. False if that has to wait.
    pub fn repeat_seal(&self) -> bool {
        self.cuts.repeat_seal()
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

    /// The agreed state of the site, as of the last map.
    pub fn site(&self) -> Arc<Site> {
        self.sites.site()
    }

    /// The lineage of the cluster's keys; `None` until all members know of lineages.
    pub fn lineage(&self) -> Option<Lineage> {
        self.sites.lineage()
    }

    /// Whether writes wait, because a standby may have been promoted while this node was down.
    pub fn may_be_replaced(&self) -> bool {
        self.sites.may_be_replaced()
    }

    /// Lets writes go on after a start: the standbys have answered, or have had their time.
    pub fn note_standbys_asked(&self) {
        self.sites.note_standbys_asked();
    }

    /// Whether this is the node that follows the source and takes the scheduled backups.
    pub fn runs_site_tasks(&self) -> bool {
        self.sites.runs_site_tasks()
    }

    /// Whether all members can be part of a standby.
    pub fn knows_sites(&self) -> bool {
        self.sites.knows_sites()
    }

    /// Where another site reaches the nodes with data, in an order that is the same on all nodes.
    pub fn site_addresses(&self, uses_tls: bool) -> Vec<(NodeId, Address)> {
        self.sites.site_addresses(uses_tls)
    }

    /// What this cluster tells another; `None` if this node's map may be out of date, or below feature level 9.
    pub fn greeting(&self) -> Option<Greeting> {
        self.sites.greeting()
    }

    /// Proposes a change, which all living nodes have applied when it is answered. False if it changes nothing.
    pub fn change_site(&self, change: impl FnOnce(&mut Site), answer: ProposalAnswer) -> bool {
        self.sites.change_site(change, answer)
    }

    /// The last cut that a write through this node may be in, once all have ended for the switch with this number.
    pub fn cut_of_last_write(&self, switch: u64) -> Option<u64> {
        self.sites.cut_of_last_write(switch)
    }

    /// Sets whether this node of a standby has lost keys, so that a full sync is due. Returns whether it had.
    pub fn replace_gaps(&self, has_gaps: bool) -> bool {
        self.sites.swap_needs_full_sync(has_gaps)
    }

    /// The standby has all that its source had at this time.
    pub fn note_followed(&self, at: Wall) {
        self.sites.note_followed(at);
    }

    /// For INFO, metrics and the dashboard.
    pub fn site_info(&self) -> SiteInfo {
        self.sites.info()
    }

    /// How many databases clients select by number.
    pub fn databases(&self) -> u16 {
        self.dialect.databases()
    }

    /// What this node may hold, and how much of that is in use. The limit is 0 if there is none.
    pub fn memory_limit_and_use(&self) -> (u64, u64) {
        (self.memory.usage.limit(), self.memory.usage.needed_bytes())
    }

    /// The link holds so much memory with changes that it has yet to apply.
    pub fn note_unapplied(&self, bytes: u64) {
        self.memory.usage.unapplied_bytes.store(bytes, std::sync::atomic::Ordering::Relaxed);
    }
}
