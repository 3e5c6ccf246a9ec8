//! Completes transactions that had committed when the log ended but were only prepared in some partitions.
//!
//! A transaction has committed if one participant has a committed record, or all have prepared ones. One
//! directory may lack participants, leaving the outcome unknown; such prepared effects are left out.

use super::Rebuilt;
use effect::TransactionRecord;
use std::collections::BTreeMap;
use stdx::PartitionId;

/// What became of the transactions that had prepared effects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Unfinished {
    /// They had committed, and their effects are applied.
    pub committed: u64,
    /// The directory does not prove that they had, or a record cannot be read.
    pub undecided: u64,
}

/// The records of one transaction, by partition.
type Records = BTreeMap<PartitionId, Vec<u8>>;

/// Applies the prepared effects of transactions proven to have committed. A partition that is not
/// `is_complete` may have withdrawn its prepared record in the missing part, so that record proves nothing.
pub(super) fn finish(rebuilt: &mut Rebuilt, is_complete: impl Fn(PartitionId) -> bool) -> Unfinished {
    let mut transactions: BTreeMap<[u8; 16], Records> = BTreeMap::new();
    for (&number, partition) in &rebuilt.partitions {
        for (id, record) in partition.transactions() {
            transactions.entry(id).or_default().insert(number, record.to_vec());
        }
    }
    let mut unfinished = Unfinished::default();
    for records in transactions.values() {
        match committed_effects(records, &is_complete) {
            Some(effects) if effects.is_empty() => {}
            // Prepared transactions hold locks on their keys, so their order does not matter.
            Some(effects)
                if effects.iter().all(|(partition, effects)| rebuilt.apply(*partition, effects)) =>
            {
                unfinished.committed += 1;
            }
            _ => unfinished.undecided += 1,
        }
    }
    unfinished
}

/// The prepared effects of each partition, if the transaction has committed and all of them can be read.
fn committed_effects(
    records: &Records,
    is_complete: impl Fn(PartitionId) -> bool,
) -> Option<Vec<(PartitionId, &[u8])>> {
    let mut prepared = Vec::new();
    let mut has_committed = false;
    for (&partition, record) in records {
        let record = TransactionRecord::decode(record).ok()?;
        has_committed |= match record.prepared {
            None => true,
            Some(effects) => {
                effect::decode(effects).try_for_each(|effect| effect.map(drop)).ok()?;
                prepared.push((partition, effects));
                record.participants.iter().all(|other| records.contains_key(other) && is_complete(*other))
            }
        };
    }
    has_committed.then_some(prepared)
}

#[cfg(test)]
mod tests {
    use super::super::{HASH_SEED, extract, replay};
    use super::*;
    use crate::state::PartitionState;
    use effect::{Effect, RecordBuilder};
    use persistence::{Disk, Options, Plan, RealDisk};
    use std::path::{Path, PathBuf};
    use std::sync::Arc;
    use stdx::{Epoch, Seq, Wall};
    use store::Partition;

    const NOW: Wall = Wall(1);

    fn encoded(effect: &Effect<'_>) -> Vec<u8> {
        let mut record = RecordBuilder::new();
        record.push(effect);
        record.take()
    }

    fn set(key: &str) -> Vec<u8> {
        encoded(&Effect::SetString { db: 0, key: key.as_bytes(), value: b"v", expire_at: None })
    }

    /// The effect that sets the record of a transaction.
    fn record(id: u8, participants: &[u16], prepared: Option<&[u8]>) -> Vec<u8> {
        let participants = participants.iter().copied().map(PartitionId).collect();
        let mut record = Vec::new();
        TransactionRecord::new(participants, prepared).encode(&mut record);
        encoded(&Effect::Transaction { id: [id; 16], record: &record })
    }

    /// Finishes partitions 0, 1, ... after these effects; checks the keys of each, and the counts.
    #[track_caller]
    fn check(effects: &[&[u8]], incomplete: Option<u16>, keys: &[u64], (committed, undecided): (u64, u64)) {
        let mut rebuilt = Rebuilt { now: NOW, partitions: BTreeMap::new() };
        for (number, effects) in (0..).map(PartitionId).zip(effects) {
            rebuilt.partitions.insert(number, Partition::new(HASH_SEED));
            assert!(rebuilt.apply(number, effects));
        }
        let unfinished = finish(&mut rebuilt, |partition| Some(partition.0) != incomplete);
        assert_eq!(unfinished, Unfinished { committed, undecided });
        assert_eq!(rebuilt.partitions.values().map(Partition::len_all).collect::<Vec<_>>(), keys);
    }

    #[test]
    fn only_committed_transactions_are_applied() {
        let (prepared, committed) = (&record(1, &[0, 1], Some(&set("k"))), &record(1, &[0, 1], None));
        check(&[prepared, prepared], None, &[1, 1], (1, 0));
        check(&[prepared, committed], None, &[1, 0], (1, 0));
        check(&[prepared, committed], Some(1), &[1, 0], (1, 0));
        check(&[committed, committed], None, &[0, 0], (0, 0));
        check(&[prepared, b""], None, &[0, 0], (0, 1));
        check(&[prepared], None, &[0], (0, 1));
        check(&[prepared, prepared], Some(1), &[0, 0], (0, 1));
        check(&[prepared, &record(2, &[0, 1], None)], None, &[0, 0], (0, 1));
        check(&[prepared, &record(1, &[0, 1], Some(b"\xff"))], None, &[0, 0], (0, 1));
        check(
            &[prepared, &encoded(&Effect::Transaction { id: [1; 16], record: b"?" })],
            None,
            &[0, 0],
            (0, 1),
        );
    }

    /// A log and a snapshot with transaction records, kept forever: every later version has to read them.
    fn fixture(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
    }

    #[test]
    fn stored_transaction_records_are_read() {
        let disk: Arc<dyn Disk> =
            Arc::new(RealDisk::open_to_read(&fixture("transaction-records")).expect("part of the sources"));
        let plan = Plan::read(Arc::clone(&disk), Arc::default()).expect("readable");
        let mut rebuilt = Rebuilt { now: NOW, partitions: BTreeMap::new() };
        assert!(replay(&plan, &mut rebuilt).expect("readable").is_empty());
        let ids = |partition: &Partition| partition.transactions().map(|(id, _)| id[0]).collect::<Vec<_>>();
        assert_eq!(rebuilt.partitions.values().map(ids).collect::<Vec<_>>(), [&[1, 2, 3][..], &[1, 2]]);

        let mut out = Vec::new();
        let extracted = extract(disk, NOW, &mut out).expect("readable");
        assert_eq!(extracted.transactions, Unfinished { committed: 2, undecided: 1 });
        let out = String::from_utf8(out).expect("plain keys");
        let mut keys: Vec<&str> = out.lines().filter(|line| line.contains(':')).collect();
        keys.sort_unstable();
        assert_eq!(keys, ["committed:0", "committed:1", "plain:0", "prepared:0", "prepared:1"]);
    }

    /// Message `m` on channel `c`: the first of publisher 7, while only process 9 was a member.
    const PUBLICATION: &[u8] =
        b"\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\x09\0\0\0\0\0\0\0\x01\0\0\0c\x01\0\0\0c\x01\0\0\0m";

    #[test]
    fn a_stored_prepare_record_with_messages_is_read() {
        let disk = RealDisk::open_to_read(&fixture("transaction-messages")).expect("part of the sources");
        let plan = Plan::read(Arc::new(disk), Arc::default()).expect("readable");
        let mut rebuilt = Rebuilt { now: NOW, partitions: BTreeMap::new() };
        assert!(replay(&plan, &mut rebuilt).expect("readable").is_empty());
        let stored = rebuilt.partitions[&PartitionId(0)].transaction([1; 16]).expect("it is undecided");
        let record = TransactionRecord::decode(stored).expect("readable");
        assert_eq!((record.prepared, record.publication), (Some(&set("prepared:0")[..]), PUBLICATION));
        assert_eq!(finish(&mut rebuilt, |_| true), Unfinished { committed: 1, undecided: 0 });
    }

    #[test]
    #[ignore = "writes the fixture, once"]
    fn write_fixture_with_messages() {
        let (mut log, state) = begin_fixture("transaction-messages");
        let (effects, mut record) = (set("prepared:0"), Vec::new());
        TransactionRecord {
            participants: vec![PartitionId(0)],
            prepared: Some(&effects),
            publication: PUBLICATION,
        }
        .encode(&mut record);
        let effects = encoded(&Effect::Transaction { id: [1; 16], record: &record });
        log.appender.emptied(PartitionId(0), seq(0), &state).expect("anything may be begun");
        log.appender.append(PartitionId(0), seq(1), &effects).expect("it follows");
        log.flusher.close().expect("room");
    }

    fn seq(counter: u64) -> Seq {
        Seq { epoch: Epoch(1), counter }
    }

    /// An empty log, and the state of its partitions.
    fn begin_fixture(name: &str) -> (persistence::Log, Vec<u8>) {
        std::fs::create_dir_all(fixture(name)).expect("room");
        let disk = Arc::new(RealDisk::open(&fixture(name)).expect("a disk that works"));
        let options = Options {
            segment_bytes_max: 1 << 20,
            snapshots_kept: 1,
            compress: false,
            room_bytes: 0,
            new_log_id: 0xfeed,
        };
        let log = Plan::read(disk, Arc::default()).expect("empty").begin(&[], options).expect("room");
        let state = PartitionState { cluster_id: 7, partitions: 4, born: Epoch(1), is_partial: false };
        (log, state.encode().to_vec())
    }

    #[test]
    #[ignore = "writes the fixture, once"]
    fn write_fixture() {
        let (mut log, state) = begin_fixture("transaction-records");
        let prepare = |id, participants: &[u16], key| record(id, participants, Some(&set(key)));
        let in_snapshot = [
            [set("plain:0"), prepare(1, &[0, 1], "prepared:0"), prepare(4, &[0, 1], "aborted:0")].concat(),
            prepare(2, &[0, 1], "committed:1"),
        ];
        for (partition, effects) in (0..).map(PartitionId).zip(&in_snapshot) {
            log.appender.emptied(partition, seq(0), &state).expect("anything may be begun");
            log.appender.append(partition, seq(1), effects).expect("it follows");
        }
        let mut writer = log.snapshots.begin().expect("room");
        for (partition, effects) in (0..).map(PartitionId).zip(&in_snapshot) {
            writer.begin_partition(partition, &state).expect("room");
            writer.chunk(effects).expect("room");
            writer.mark().expect("it is held");
            writer.end_partition().expect("it was begun");
        }
        log.flusher.write().and_then(|_| log.flusher.sync()).expect("room");
        log.snapshots.commit(&mut writer).expect("all is durable");
        for (partition, counter, effects) in [
            (0, 2, encoded(&Effect::Transaction { id: [4; 16], record: b"" })),
            (1, 2, prepare(1, &[0, 1], "prepared:1")),
            (0, 3, prepare(2, &[0, 1], "committed:0")),
            (0, 4, [set("committed:0"), record(2, &[0, 1], None)].concat()),
            (0, 5, prepare(3, &[0, 3], "undecided:0")),
        ] {
            log.appender.append(PartitionId(partition), seq(counter), &effects).expect("it follows");
        }
        log.flusher.close().expect("room");
    }
}
