//! The Raft log, vote and snapshot: a mirror in memory of a list of records on disk.
//!
//! Every change is a [`Record`] that is durable before the mirror shows it, and recovery is replaying the records into
//! an empty mirror: one function, [`Mirror::apply`], does both. The group's whole state is small (the map plus a
//! thousand commands), so it is all kept in memory, and compaction writes the mirror out anew.
//!
//! The committed index is not worth a sync of its own; it rides along with the next write. After a restart the map may
//! therefore lag a little until the leader is heard: nothing is served by it before a lease that names its version.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{
    CommittedLeaderId, Entry, EntryPayload, LogId, Membership, OptionalSend, RaftLogReader, SnapshotMeta,
    StorageError, StorageIOError, StoredMembership, Vote,
};
use serde::{Deserialize, Serialize};

use super::disk::LogDisk;
use super::machine::State;
use super::types::{RaftNode, StartError, TypeConfig};
use crate::map::{ClusterMap, FeatureLevel, LEAP, MapCommand};

/// Bytes written since the last compaction that cause the next; compaction after a snapshot usually comes first.
const COMPACT_BYTES: usize = 4 * 1024 * 1024;

/// Largest log, snapshot included, that is left to the count of its entries. Users and libraries are long ones.
const LOG_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Entries are sent to another node up to so many bytes at once, since a request has to be answered within a heartbeat.
const SENT_BYTES_MAX: usize = 256 * 1024;

/// A snapshot as it is kept: the map after `meta.last_log_id`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredSnapshot {
    pub(super) meta: SnapshotMeta<u64, RaftNode>,
    pub(super) map: ClusterMap,
}

/// One record on disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Record {
    /// Whose log this is: always the first.
    Node(u64),
    /// The vote.
    Vote(Vote<u64>),
    /// A log entry, following the one before it.
    Entry(Entry<TypeConfig>),
    /// Entries from this index on are void.
    Truncate(u64),
    /// Entries up to this one are dropped, being part of a snapshot.
    Purge(LogId<u64>),
    /// Everything up to this entry is committed.
    Committed(LogId<u64>),
    /// A snapshot; replaces the one before it.
    Snapshot(Box<StoredSnapshot>),
    /// Only a release that supports this level may open the log. The first release stops at it as an unknown record; without
    /// it, that release would read a snapshot and drop the level.
    RequiresFeatureLevel(FeatureLevel),
}

/// What the records amount to.
#[derive(Default)]
struct Mirror {
    node: Option<u64>,
    vote: Option<Vote<u64>>,
    entries: BTreeMap<u64, Entry<TypeConfig>>,
    purged: Option<LogId<u64>>,
    committed: Option<LogId<u64>>,
    snapshot: Option<StoredSnapshot>,
    required: FeatureLevel,
    /// Committed index that is not on disk yet.
    committed_unwritten: Option<LogId<u64>>,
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
                self.entries.insert(entry.log_id.index, entry);
            }
            Record::Truncate(from) => {
                self.entries.split_off(&from);
            }
            Record::Purge(log_id) => {
                self.entries = self.entries.split_off(&(log_id.index + 1));
                self.purged = Some(log_id);
            }
            Record::Committed(log_id) => self.committed = Some(log_id),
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
                let (required, latest) = (mirror.required, FeatureLevel::LATEST);
                let reason = format!(
                    "feature level {required} is required, and this release supports up to {latest}: start a newer release"
                );
                return Err(StartError::Disk(io::Error::new(io::ErrorKind::Unsupported, reason)));
            }
        }
        Ok(mirror)
    }

    /// The state after everything that this log holds, committed or not.
    fn newest(&self) -> State {
        let mut state = self.snapshot.clone().map(State::of).unwrap_or_default();
        let behind = state.applied.map_or(0, |log_id| log_id.index + 1);
        for entry in self.entries.range(behind..).map(|(_, entry)| entry.clone()) {
            state.apply(entry);
        }
        state
    }

    /// The log of a new history, in which this node is the only voter. It begins with everything that this log holds,
    /// committed or not: the lost voters may have committed it.
    fn anew(&self) -> Mirror {
        let node = self.node.expect("a journal is opened for a node");
        let mut state = self.newest();
        let term = self.vote.map_or(0, |vote| vote.leader_id.term) + LEAP;
        let index = state.applied.map_or(0, |log_id| log_id.index) + LEAP;
        let begin = LogId::new(CommittedLeaderId::new(term, node), index);
        let nodes: BTreeMap<u64, RaftNode> =
            state.membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
        let membership = Membership::new(vec![BTreeSet::from([node])], nodes);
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
        records.extend(self.entries.values().cloned().map(Record::Entry));
        records.extend(self.committed.map(Record::Committed));
        records
    }
}

/// The map as far as the log on `disk` has it, committed or not; an empty one if there is no log.
///
/// # Errors
/// If the disk cannot be read.
pub fn last_map(disk: &dyn LogDisk) -> Result<ClusterMap, StartError> {
    Ok(Mirror::read(disk)?.newest().map)
}

/// The journal: shared by the log, its readers and the state machine.
pub(super) struct Journal {
    disk: Arc<dyn LogDisk>,
    mirror: Mutex<Mirror>,
    /// Held for the whole of a write, so that writes reach disk and mirror in the same order.
    writing: Arc<tokio::sync::Mutex<()>>,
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
        Ok(Arc::new(Journal { disk, mirror: Mutex::new(mirror), writing: Arc::default() }))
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
        self.write(vec![Record::Snapshot(Box::new(snapshot))], false).await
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

    /// Puts the log of a new history with this node as the only voter in the place of this one, which is closed: it has to
    /// be opened anew.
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

    /// Writes, on a thread that may block if the disk does. The write finishes, and keeps its place in the order, even if the
    /// caller is dropped meanwhile.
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
fn text_bytes(entry: &Entry<TypeConfig>) -> usize {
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
    ) -> Result<Vec<Entry<TypeConfig>>, StorageError<u64>> {
        Ok(self.lock().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry<TypeConfig>>, StorageError<u64>> {
        let (mirror, mut bytes) = (self.lock(), 0);
        let mut entries: Vec<Entry<TypeConfig>> = Vec::new();
        for (_, entry) in mirror.entries.range(start..end) {
            bytes += text_bytes(entry);
            if bytes > SENT_BYTES_MAX && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for Arc<Journal> {
    type LogReader = Arc<Journal>;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError<u64>> {
        let mirror = self.lock();
        let last = mirror.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: mirror.purged, last_log_id: last.or(mirror.purged) })
    }

    async fn get_log_reader(&mut self) -> Arc<Journal> {
        Arc::clone(self)
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Result<(), StorageError<u64>> {
        let written = self.write(vec![Record::Vote(*vote)], false).await;
        written.map_err(|error| StorageIOError::write_vote(&error).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<u64>>, StorageError<u64>> {
        Ok(self.lock().vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId<u64>>) -> Result<(), StorageError<u64>> {
        self.lock().committed_unwritten = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId<u64>>, StorageError<u64>> {
        Ok(self.lock().committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError<u64>>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = entries.into_iter().map(Record::Entry).collect();
        let written = self.write(records, false).await;
        let answer = match &written {
            Ok(()) => Ok(()),
            Err(error) => Err(StorageIOError::write_logs(error).into()),
        };
        callback.log_io_completed(written);
        answer
    }

    async fn truncate(&mut self, log_id: LogId<u64>) -> Result<(), StorageError<u64>> {
        let written = self.write(vec![Record::Truncate(log_id.index)], false).await;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }

    async fn purge(&mut self, log_id: LogId<u64>) -> Result<(), StorageError<u64>> {
        let written = self.write(vec![Record::Purge(log_id)], true).await;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }
}

#[cfg(test)]
mod tests {
    use super::super::disk::MemoryDisk;
    use super::*;
    use crate::map::AgreedUpdate;

    fn entry(index: u64) -> Entry<TypeConfig> {
        let log_id = LogId::new(CommittedLeaderId::new(3, 1), index);
        let command = MapCommand::Leave { node: stdx::NodeId(index) };
        Entry { log_id, payload: EntryPayload::Normal(command) }
    }

    async fn indexes(journal: &mut Arc<Journal>) -> Vec<u64> {
        let entries = journal.try_get_log_entries(..).await.expect("memory");
        entries.iter().map(|entry| entry.log_id.index).collect()
    }

    #[tokio::test]
    async fn what_is_written_is_there_after_a_restart() {
        let disk = Arc::new(MemoryDisk::new());
        let mut journal = Journal::open(disk.clone(), 7).expect("an empty disk");
        journal.save_vote(&Vote::new(3, 1)).await.expect("written");
        journal.write((1..=9).map(|i| Record::Entry(entry(i))).collect(), false).await.expect("written");
        journal.save_committed(Some(entry(5).log_id)).await.expect("remembered");
        journal.truncate(entry(8).log_id).await.expect("written");
        assert_eq!(disk.load().expect("memory").len(), 1 + 1 + 9 + 2);
        journal.purge(entry(3).log_id).await.expect("written");
        assert_eq!(disk.load().expect("memory").len(), 1 + 1 + 1 + 4 + 1, "purging compacts");
        journal.write(vec![Record::Entry(entry(8))], false).await.expect("written");

        let mut again = Journal::open(disk.clone(), 7).expect("the same node");
        assert_eq!(indexes(&mut again).await, [4, 5, 6, 7, 8]);
        assert_eq!(again.read_vote().await.expect("memory"), Some(Vote::new(3, 1)));
        assert_eq!(again.read_committed().await.expect("memory"), Some(entry(5).log_id));
        let state = again.get_log_state().await.expect("memory");
        assert_eq!(
            (state.last_purged_log_id, state.last_log_id),
            (Some(entry(3).log_id), Some(entry(8).log_id))
        );
        assert!(matches!(Journal::open(disk.clone(), 8), Err(StartError::ForeignDisk { .. })));
        disk.append(&[b"{".to_vec()]).expect("memory");
        assert!(matches!(Journal::open(disk, 7), Err(StartError::Disk(_))));
    }

    #[tokio::test]
    async fn a_snapshot_above_the_base_level_keeps_older_releases_out() {
        let (cluster_id, partitions, replication_factor) = (1, 1, 1);
        for (command, is_marked) in [
            (MapCommand::BootstrapBase { cluster_id, partitions, replication_factor }, false),
            (MapCommand::Bootstrap { cluster_id, partitions, replication_factor }, true),
        ] {
            let disk = Arc::new(MemoryDisk::new());
            let mut journal = Journal::open(disk.clone(), 7).expect("an empty disk");
            let mut state = State::default();
            state.apply(Entry { payload: EntryPayload::Normal(command), ..entry(1) });
            journal.save_snapshot(state.to_snapshot()).await.expect("written");
            journal.purge(entry(1).log_id).await.expect("written");
            let records = disk.load().expect("memory");
            assert_eq!(records.contains(&br#"{"RequiresFeatureLevel":2}"#.to_vec()), is_marked);
        }
    }

    #[test]
    fn a_log_that_requires_a_later_release_is_refused() {
        let disk = MemoryDisk::new();
        disk.append(&[br#"{"RequiresFeatureLevel":1000}"#.to_vec()]).expect("memory");
        let error = last_map(&disk).expect_err("too new").to_string();
        assert!(error.contains("feature level 1000 is required"), "{error}");
    }

    #[tokio::test]
    async fn many_small_writes_are_compacted() {
        let disk = Arc::new(MemoryDisk::new());
        let mut journal = Journal::open(disk.clone(), 7).expect("an empty disk");
        journal.lock().appended = COMPACT_BYTES - 100;
        for term in 0..10 {
            journal.save_vote(&Vote::new(term, 1)).await.expect("written");
        }
        assert!(disk.load().expect("memory").len() < 1 + 10);
        let mut again = Journal::open(disk, 7).expect("the same node");
        assert_eq!(again.read_vote().await.expect("memory"), Some(Vote::new(9, 1)));
    }

    #[tokio::test]
    async fn long_entries_are_sent_a_few_at_a_time() {
        let mut journal = Journal::open(Arc::new(MemoryDisk::new()), 7).expect("an empty disk");
        let long = |index: u64| {
            let entries = vec![("library".to_owned(), Some("x".repeat(SENT_BYTES_MAX / 2 - 10)))];
            let update = AgreedUpdate { expected: index, replaces: true, entries };
            Entry { payload: EntryPayload::Normal(MapCommand::SetLibraries(update)), ..entry(index) }
        };
        let entries = (1..=2).map(entry).chain((3..=200).map(long)).map(Record::Entry).collect();
        journal.write(entries, false).await.expect("written");
        for (start, last) in [(1, 4), (3, 4), (5, 6), (200, 200)] {
            let sent = journal.limited_get_log_entries(start, 201).await.expect("memory");
            assert_eq!(sent.last().map(|entry| entry.log_id.index), Some(last), "from {start}");
        }
        assert!(!journal.is_large());
        journal.write((201..=280).map(long).map(Record::Entry).collect(), false).await.expect("written");
        assert!(journal.is_large());
        journal.purge(entry(270).log_id).await.expect("written");
        assert!(!journal.is_large());
    }
}
