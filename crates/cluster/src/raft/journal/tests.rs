//! The journal by itself, on a disk in memory.

use super::super::disk::MemoryDisk;
use super::*;
use crate::AgreedUpdate;
use stdx::planted::fails_with;

fn entry(index: u64) -> Entry {
    let log_id = LogId::new(LeaderId { term: 3, node_id: 1 }, index);
    let command = MapCommand::Leave { node: stdx::NodeId(index) };
    Entry { log_id, payload: EntryPayload::Normal(command) }
}

/// Of the state after the entry `index`.
fn snapshot(index: u64) -> StoredSnapshot {
    State { applied: Some(entry(index).log_id), ..State::default() }.to_snapshot()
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
    journal.truncate_after(Some(entry(7).log_id)).await.expect("written");
    assert_eq!(disk.load().expect("memory").len(), 1 + 1 + 9 + 2);
    journal.save_snapshot(snapshot(3)).await.expect("written");
    journal.purge(entry(3).log_id).await.expect("written");
    assert_eq!(disk.load().expect("memory").len(), 1 + 1 + 1 + 1 + 4 + 1, "purging compacts");
    journal.write(vec![Record::Entry(entry(8))], false).await.expect("written");

    let mut again = Journal::open(disk.clone(), 7).expect("the same node");
    assert_eq!(indexes(&mut again).await, [4, 5, 6, 7, 8]);
    assert_eq!(again.read_vote().await.expect("memory"), Some(Vote::new(3, 1)));
    assert_eq!(again.read_committed().await.expect("memory"), Some(entry(5).log_id));
    let state = again.get_log_state().await.expect("memory");
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(entry(3).log_id), Some(entry(8).log_id)));
    assert!(matches!(Journal::open(disk.clone(), 8), Err(StartError::ForeignDisk { .. })));
    disk.append(&[b"{".to_vec()]).expect("memory");
    assert!(matches!(Journal::open(disk, 7), Err(StartError::Disk(_))));
}

#[tokio::test]
async fn a_snapshot_above_the_base_level_keeps_older_releases_out() {
    let (cluster_id, partitions, replication_factor) = (1, 1, 1);
    for (command, is_marked) in [
        (
            MapCommand::Bootstrap { cluster_id, partitions, replication_factor, level: FeatureLevel::BASE },
            false,
        ),
        (MapCommand::bootstrap(cluster_id, partitions, replication_factor), true),
    ] {
        let disk = Arc::new(MemoryDisk::new());
        let mut journal = Journal::open(disk.clone(), 7).expect("an empty disk");
        let mut state = State::default();
        state.apply(Entry { payload: EntryPayload::Normal(command), ..entry(1) });
        journal.save_snapshot(state.to_snapshot()).await.expect("written");
        journal.purge(entry(1).log_id).await.expect("written");
        let records = disk.load().expect("memory");
        assert_eq!(records.contains(&br#"{"RequiresFeatureLevel":9}"#.to_vec()), is_marked);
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
    journal.save_snapshot(snapshot(270)).await.expect("written");
    journal.purge(entry(270).log_id).await.expect("written");
    assert!(!journal.is_large());
}

#[tokio::test]
async fn later_entries_are_not_sent_in_place_of_purged_ones() {
    let mut journal = Journal::open(Arc::new(MemoryDisk::new()), 7).expect("an empty disk");
    journal.write((1..=9).map(|i| Record::Entry(entry(i))).collect(), false).await.expect("written");
    journal.save_snapshot(snapshot(5)).await.expect("written");
    journal.purge(entry(5).log_id).await.expect("written");
    assert_eq!(journal.limited_get_log_entries(4, 9).await.expect("memory").len(), 0);
    assert_eq!(journal.limited_get_log_entries(6, 9).await.expect("memory").len(), 3);
}

#[tokio::test]
async fn a_purge_waits_for_its_snapshot() {
    let disk = Arc::new(MemoryDisk::new());
    let journal = Journal::open(disk.clone(), 7).expect("an empty disk");
    let purge = |index| {
        let mut journal = Arc::clone(&journal);
        tokio::spawn(async move { journal.purge(entry(index).log_id).await })
    };
    let purging = purge(1_300);
    tokio::task::yield_now().await;
    assert_eq!(Mirror::read(&*disk).expect("memory").purged, None);
    journal.save_snapshot(snapshot(1_300)).await.expect("written");
    purging.await.expect("no panic").expect("written");
    assert_eq!(Mirror::read(&*disk).expect("memory").purged, Some(entry(1_300).log_id));
    let purging = purge(2_600);
    journal.machine_stopped();
    assert!(purging.await.expect("no panic").is_err(), "it does not wait for ever");
}

#[tokio::test]
async fn a_snapshot_that_was_built_during_an_install_does_not_replace_the_installed_one() {
    let disk = Arc::new(MemoryDisk::new());
    let mut journal = Journal::open(disk.clone(), 7).expect("an empty disk");
    journal.save_snapshot(snapshot(1_300)).await.expect("installed");
    journal.purge(entry(1_300).log_id).await.expect("written");
    journal.save_snapshot(snapshot(20)).await.expect("built");
    for journal in [journal, Journal::open(disk, 7).expect("it opens")] {
        assert_eq!(journal.lock().snapshot_end(), Some(entry(1_300).log_id));
    }
}

#[tokio::test]
async fn a_log_that_the_first_release_purged_too_early_opens() {
    let vote = Vote::new(3, 1);
    let disk = Arc::new(MemoryDisk::new());
    let damage = [
        Record::Node(7),
        Record::Vote(vote),
        Record::Purge(entry(1_300).log_id),
        Record::Committed(entry(5).log_id),
    ];
    disk.replace(&damage.each_ref().map(encode)).expect("memory");
    for _ in 0..2 {
        let mut journal = Journal::open(disk.clone(), 7).expect("it is repaired");
        assert_eq!(journal.read_vote().await.expect("memory"), Some(vote));
        assert_eq!(journal.read_committed().await.expect("memory"), None);
        assert_eq!(journal.get_log_state().await.expect("memory").last_log_id, None);
    }
    disk.replace(&damage.each_ref().map(encode)).expect("memory");
    disk.append(&[encode(&Record::Entry(entry(1_301)))]).expect("memory");
    let error = Journal::open(disk, 7).err().expect("an entry that may count is not dropped").to_string();
    assert!(error.contains("lacks the snapshot"), "{error}");
}

#[test]
fn planted_bugs_are_caught() {
    assert!(fails_with("purge-before-the-snapshot", a_purge_waits_for_its_snapshot));
}
