//! The Raft log, vote and snapshot: a mirror in memory of a list of records on disk.
//!
//! Every change is a [`Record`] that is durable before the mirror shows it, and recovery replays the records
//! into an empty mirror: one function, [`Mirror::apply`], does both. The group's whole state is small (the
//! map plus a thousand commands), so it is all kept in memory, and compaction rewrites it.
//!
//! The committed index is not worth an fsync of its own; it goes with the next write. After a restart the map
//! may thus lag until the leader makes contact. That is safe: serving needs a lease, which names a version.
//!
//! openraft stores snapshots and the log in separate, unordered tasks. To keep the log valid after any crash,
//! a purge waits for the snapshot that covers it, and a snapshot never replaces a newer one.

use super::disk::LogDisk;
use super::machine::State;
use super::types::{
    Entry, LeaderId, LogId, RaftNode, SnapshotMeta, StartError, StoredMembership, TypeConfig, Vote,
};
use crate::map::LEAP;
use crate::{ClusterMap, FeatureLevel, MapCommand};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, Membership, OptionalSend, RaftLogReader};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stdx::planted;
use tokio::sync::watch;

/// Bytes appended that trigger a compaction; the compaction after a snapshot usually comes first.
const COMPACT_BYTES: usize = 4 * 1024 * 1024;

/// Log size, snapshot included, that forces a snapshot at any entry count. Users and libraries are large.
const LOG_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum bytes of entries per request, since a request has to be answered within a heartbeat.
const SENT_BYTES_MAX: usize = 256 * 1024;

/// A snapshot as it is kept: the map after `meta.last_log_id`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredSnapshot {
    pub(super) meta: SnapshotMeta,
    pub(super) map: ClusterMap,
}

/// One record on disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "the large one, an entry, is the usual record")]
pub(super) enum Record {
    /// Whose log this is: always the first.
    Node(u64),
    /// The vote.
    Vote(Vote),
    /// A log entry, following the one before it.
    Entry(Entry),
    /// Entries from this index on are void.
    Truncate(u64),
    /// Entries up to this one are dropped, being part of a snapshot.
    Purge(LogId),
    /// Everything up to this entry is committed.
    Committed(LogId),
    /// A snapshot; replaces the one before it, unless that is newer.
    Snapshot(Box<StoredSnapshot>),
    /// Only a release that supports this level may open the log. The first release stops at it as an unknown
    /// record; without it, that release would read a snapshot and drop the level.
    RequiresFeatureLevel(FeatureLevel),
}

/// What the records amount to.
#[derive(Default)]
struct Mirror {
    node: Option<u64>,
    vote: Option<Vote>,
    /// Boxed, since the nodes of the tree stay half empty.
    entries: BTreeMap<u64, Box<Entry>>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    snapshot: Option<StoredSnapshot>,
    required: FeatureLevel,
    /// Committed index that is not on disk yet.
    committed_unwritten: Option<LogId>,
    /// Bytes on disk after the last compaction, and appended since.
    compacted: usize,
    appended: usize,
    /// Another log has taken its place: nothing is written any more.
    is_closed: bool,
}

impl Mirror {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Node(node) => self.node = Some(node),
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Entry(entry) => {
                self.entries.insert(entry.log_id.index, entry.into());
            }
            Record::Truncate(from) => {
                self.entries.split_off(&from);
            }
            Record::Purge(log_id) => {
                self.entries = self.entries.split_off(&(log_id.index + 1));
                self.purged = Some(log_id);
            }
            Record::Committed(log_id) => self.committed = Some(log_id),
            // One that was built here while a newer one was installed.
            Record::Snapshot(snapshot) if snapshot.meta.last_log_id < self.snapshot_end() => {}
            Record::Snapshot(snapshot) => self.snapshot = Some(*snapshot),
            Record::RequiresFeatureLevel(level) => self.required = self.required.max(level),
        }
    }

    /// Replays a disk.
    fn read(disk: &dyn LogDisk) -> Result<Mirror, StartError> {
        let mut mirror = Mirror::default();
        for (index, bytes) in disk.load().map_err(StartError::Disk)?.iter().enumerate() {
            let record = serde_json::from_slice(bytes).map_err(|error| {
                let reason = format!("record {index} of the raft log is unreadable: {error}");
                StartError::Disk(io::Error::new(io::ErrorKind::InvalidData, reason))
            })?;
            mirror.apply(record);
            mirror.compacted += bytes.len();
            if mirror.required > FeatureLevel::LATEST {
                let required = mirror.required;
                let latest = FeatureLevel::LATEST;
                let reason = format!(
                    "feature level {required} is required, and this release supports up to {latest}: start a newer release"
                );
                return Err(StartError::Disk(io::Error::new(io::ErrorKind::Unsupported, reason)));
            }
        }
        Ok(mirror)
    }

    /// The last entry that the snapshot covers.
    fn snapshot_end(&self) -> Option<LogId> {
        self.snapshot.as_ref().and_then(|snapshot| snapshot.meta.last_log_id)
    }

    /// Undoes a purge whose snapshot was never stored (the first release, killed in between); false if none.
    /// Safe, as a leader sends a snapshot only after a quorum without this node has committed later entries.
    fn repair(&mut self) -> Result<bool, StartError> {
        if self.purged <= self.snapshot_end() {
            return Ok(false);
        }
        let voters = self.snapshot.iter().flat_map(|snapshot| snapshot.meta.last_membership.voter_ids());
        // Later entries may count for a quorum, and a former sole voter would elect itself.
        if !self.entries.is_empty() || voters.eq(self.node) || planted("purge-before-the-snapshot") {
            let reason = "the raft log lacks the snapshot of its oldest entries: join the cluster again with an empty directory";
            return Err(StartError::Disk(io::Error::new(io::ErrorKind::InvalidData, reason)));
        }
        (self.purged, self.committed) = (self.snapshot_end(), None);
        Ok(true)
    }

    /// The state after everything that this log holds, committed or not.
    fn newest(&self) -> State {
        let mut state = self.snapshot.clone().map(State::of).unwrap_or_default();
        let behind = state.applied.map_or(0, |log_id| log_id.index + 1);
        for entry in self.entries.range(behind..).map(|(_, entry)| Entry::clone(entry)) {
            state.apply(entry);
        }
        state
    }

    /// The log of a new history, in which this node is the only voter. It begins with everything that this
    /// log holds, committed or not: the lost voters may have committed it.
    fn anew(&self) -> Mirror {
        let node = self.node.expect("a journal is opened for a node");
        let mut state = self.newest();
        let term = self.vote.map_or(0, |vote| vote.leader_id.term) + LEAP;
        let index = state.applied.map_or(0, |log_id| log_id.index) + LEAP;
        let begin = LogId::new(LeaderId { term, node_id: node }, index);
        let mut nodes: BTreeMap<u64, RaftNode> =
            state.membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
        nodes.entry(node).or_default();
        let membership =
            Membership::new(vec![BTreeSet::from([node])], nodes).expect("the voter is among the nodes");
        state.map.begin_anew();
        state.applied = Some(begin);
        state.membership = StoredMembership::new(Some(begin), membership);
        Mirror {
            node: Some(node),
            vote: Some(Vote::new(term, node)),
            purged: Some(begin),
            committed: Some(begin),
            snapshot: Some(state.to_snapshot()),
            required: self.required.max(state.map.feature_level()),
            ..Mirror::default()
        }
    }

    /// The fewest records that amount to the same.
    fn records(&self) -> Vec<Record> {
        let mut records: Vec<Record> = Vec::with_capacity(self.entries.len() + 6);
        records.extend(self.node.map(Record::Node));
        if self.required > FeatureLevel::BASE {
            records.push(Record::RequiresFeatureLevel(self.required));
        }
        records.extend(self.vote.map(Record::Vote));
        records.extend(self.purged.map(Record::Purge));
        records.extend(self.snapshot.clone().map(|snapshot| Record::Snapshot(Box::new(snapshot))));
        records.extend(self.entries.values().map(|entry| Record::Entry(Entry::clone(entry))));
        records.extend(self.committed.map(Record::Committed));
        records
    }
}

/// The map as far as the log on `disk` has it, committed or not; an empty one if there is no log.
pub fn last_map(disk: &dyn LogDisk) -> Result<ClusterMap, StartError> {
    Ok(Mirror::read(disk)?.newest().map)
}

/// The journal: shared by the log, its readers and the state machine.
pub(super) struct Journal {
    disk: Arc<dyn LogDisk>,
    mirror: Mutex<Mirror>,
    /// Held for the whole of a write, so that writes reach disk and mirror in the same order.
    writing: Arc<tokio::sync::Mutex<()>>,
    /// Whether the state machine has stopped; also signals every snapshot that it has stored.
    machine: watch::Sender<bool>,
}

impl Journal {
    /// Replays the disk. A disk that is empty becomes `node`'s.
    pub(super) fn open(disk: Arc<dyn LogDisk>, node: u64) -> Result<Arc<Journal>, StartError> {
        let mut mirror = Mirror::read(&*disk)?;
        match mirror.node {
            Some(found) if found != node => {
                let (found, expected) = (stdx::NodeId(found), stdx::NodeId(node));
                return Err(StartError::ForeignDisk { found, expected });
            }
            Some(_) => {}
            None => {
                let record = Record::Node(node);
                disk.append(&[encode(&record)]).map_err(StartError::Disk)?;
                mirror.apply(record);
            }
        }
        if mirror.repair()? {
            tracing::warn!(
                "the raft log was purged before its snapshot was stored: the leader will send that again"
            );
            disk.replace(&mirror.records().iter().map(encode).collect::<Vec<_>>())
                .map_err(StartError::Disk)?;
        }
        // A former leader has to be elected again, and to ask the other voters first: see `first_election`.
        if let Some(vote) = mirror.vote.as_mut().filter(|vote| vote.leader_id.node_id == node) {
            vote.committed = false;
        }
        let machine = watch::Sender::new(false);
        Ok(Arc::new(Journal { disk, mirror: Mutex::new(mirror), writing: Arc::default(), machine }))
    }

    /// No snapshot will be stored any more.
    pub(super) fn machine_stopped(&self) {
        self.machine.send_replace(true);
    }

    /// Waits until a stored snapshot covers `log_id`.
    async fn await_snapshot(&self, log_id: LogId) -> io::Result<()> {
        let is_covered =
            || self.lock().snapshot_end() >= Some(log_id) || planted("purge-before-the-snapshot");
        self.machine
            .subscribe()
            .wait_for(|has_stopped| *has_stopped || is_covered())
            .await
            .map_err(io::Error::other)?;
        if is_covered() {
            Ok(())
        } else {
            Err(io::Error::other("the snapshot that replaces these entries was not stored"))
        }
    }

    /// Whether the log should be replaced by a snapshot although it has few entries.
    pub(super) fn is_large(&self) -> bool {
        let mirror = self.lock();
        mirror.compacted + mirror.appended > LOG_BYTES_MAX
    }

    /// The current snapshot.
    pub(super) fn snapshot(&self) -> Option<StoredSnapshot> {
        self.lock().snapshot.clone()
    }

    /// Makes `snapshot` the current one, durably.
    pub(super) async fn save_snapshot(self: &Arc<Self>, snapshot: StoredSnapshot) -> io::Result<()> {
        self.require(snapshot.map.feature_level()).await?;
        self.write(vec![Record::Snapshot(Box::new(snapshot))], false).await?;
        self.machine.send_modify(|_| {});
        Ok(())
    }

    /// Whether the log creates a cluster, committed or not.
    pub(super) fn has_cluster(&self) -> bool {
        self.lock().newest().map.is_bootstrapped()
    }

    /// The level that a release must support to open this log.
    pub(super) fn required(&self) -> FeatureLevel {
        self.lock().required
    }

    /// Raises that level, durably.
    pub(super) async fn require(self: &Arc<Self>, level: FeatureLevel) -> io::Result<()> {
        if level <= self.required() {
            return Ok(());
        }
        self.write(vec![Record::RequiresFeatureLevel(level)], false).await
    }

    /// Puts the log of a new history with this node as the only voter in the place of this one, which is
    /// closed: it has to be opened anew.
    pub(super) async fn begin_anew(self: &Arc<Self>) -> io::Result<()> {
        let turn = Arc::clone(&self.writing).lock_owned().await;
        let journal = Arc::clone(self);
        let replace = move || {
            let _turn = turn;
            let records: Vec<Vec<u8>> = {
                let mut mirror = journal.lock();
                mirror.is_closed = true;
                mirror.anew().records().iter().map(encode).collect()
            };
            journal.disk.replace(&records)
        };
        if self.disk.is_instant() {
            return replace();
        }
        tokio::task::spawn_blocking(replace).await.unwrap_or_else(|error| Err(io::Error::other(error)))
    }

    fn lock(&self) -> MutexGuard<'_, Mirror> {
        // Nothing below panics while it holds the lock half-way through a change.
        self.mirror.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes, on a thread that may block if the disk does. The write finishes, and keeps its place in the
    /// order, even if the caller is dropped meanwhile.
    async fn write(self: &Arc<Self>, records: Vec<Record>, compacts: bool) -> io::Result<()> {
        let turn = Arc::clone(&self.writing).lock_owned().await;
        if self.disk.is_instant() {
            return self.write_now(records, compacts);
        }
        let journal = Arc::clone(self);
        let task = tokio::task::spawn_blocking(move || {
            let written = journal.write_now(records, compacts);
            drop(turn);
            written
        });
        task.await.unwrap_or_else(|error| Err(io::Error::other(error)))
    }

    fn write_now(&self, mut records: Vec<Record>, compacts: bool) -> io::Result<()> {
        if self.lock().is_closed {
            return Err(io::Error::other("another raft log has taken the place of this one"));
        }
        if let Some(committed) = self.lock().committed_unwritten.take() {
            records.push(Record::Committed(committed));
        }
        let encoded: Vec<Vec<u8>> = records.iter().map(encode).collect();
        let bytes: usize = encoded.iter().map(Vec::len).sum();
        let is_grown = self.lock().appended + bytes > COMPACT_BYTES;
        if compacts || is_grown {
            let whole: Vec<Vec<u8>> = {
                let mut mirror = self.lock();
                records.into_iter().for_each(|record| mirror.apply(record));
                let whole: Vec<Vec<u8>> = mirror.records().iter().map(encode).collect();
                (mirror.compacted, mirror.appended) = (whole.iter().map(Vec::len).sum(), 0);
                whole
            };
            return self.disk.replace(&whole);
        }
        self.disk.append(&encoded)?;
        let mut mirror = self.lock();
        records.into_iter().for_each(|record| mirror.apply(record));
        mirror.appended += bytes;
        Ok(())
    }
}

fn encode(record: &Record) -> Vec<u8> {
    serde_json::to_vec(record).expect("records have string keys and finite numbers only")
}

/// Bytes of the texts in an entry: nothing else in one is long.
fn text_bytes(entry: &Entry) -> usize {
    let EntryPayload::Normal(MapCommand::SetUsers(update) | MapCommand::SetLibraries(update)) =
        &entry.payload
    else {
        return 0;
    };
    update.entries.iter().map(|(name, text)| name.len() + text.as_ref().map_or(0, String::len)).sum()
}

impl RaftLogReader<TypeConfig> for Arc<Journal> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.lock().entries.range(range).map(|(_, entry)| Entry::clone(entry)).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mirror = self.lock();
        let mut bytes = 0;
        let mut entries: Vec<Entry> = Vec::new();
        // Entries after a gap would leave one in the follower's log. An empty answer becomes a heartbeat.
        for entry in (start..end).map_while(|index| mirror.entries.get(&index)) {
            bytes += text_bytes(entry);
            if bytes > SENT_BYTES_MAX && !entries.is_empty() {
                break;
            }
            entries.push(Entry::clone(entry));
        }
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for Arc<Journal> {
    type LogReader = Arc<Journal>;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let mirror = self.lock();
        let last = mirror.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: mirror.purged, last_log_id: last.or(mirror.purged) })
    }

    async fn get_log_reader(&mut self) -> Arc<Journal> {
        Arc::clone(self)
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write(vec![Record::Vote(*vote)], false).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.lock().committed_unwritten = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.write(entries.into_iter().map(Record::Entry).collect(), false).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.write(vec![Record::Truncate(last.map_or(0, |log_id| log_id.index + 1))], false).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.await_snapshot(log_id).await?;
        self.write(vec![Record::Purge(log_id)], true).await
    }
}

#[cfg(test)]
mod tests;
