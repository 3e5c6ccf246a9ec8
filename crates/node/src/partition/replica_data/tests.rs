//! Transaction records are included in every kind of sync and snapshot.

use super::*;
use crate::partition::Journal;
use parking_lot::Mutex;
use replication::{Follower, FollowerStage, Log, Message, Primary};
use std::sync::Arc;
use stdx::{Mono, NodeId, PartitionId};

const NOW: Wall = Wall(1);
const PRIMARY_EPOCH: Epoch = Epoch(1);
const PEER: NodeId = NodeId(2);

/// A journal of one partition: the effects that a restart would find.
#[derive(Default)]
struct Written(Mutex<Vec<u8>>);

impl Journal for Written {
    fn cluster(&self, _: u64, _: u16) {}
    fn emptied(&self, _: PartitionId, _: Epoch, _: Seq) {
        self.0.lock().clear();
    }
    fn copy_begun(&self, _: PartitionId, _: Epoch, _: Seq) {
        self.0.lock().clear();
    }
    fn copy_piece(&self, _: PartitionId, effects: &[u8]) {
        self.0.lock().extend_from_slice(effects);
    }
    fn copy_ended(&self, _: PartitionId) {}
    fn dropped(&self, _: PartitionId) {
        self.0.lock().clear();
    }
    fn record(&self, partition: PartitionId, _: Seq, effects: &[u8]) -> u64 {
        self.copy_piece(partition, effects);
        self.position()
    }

    fn amend(&self, _: PartitionId, _: &[u8]) {
        unreachable!("all stores are persisted")
    }

    fn set_partial(&self, _: PartitionId, _: Epoch, _: bool) {
        unreachable!("all stores are persisted")
    }

    fn position(&self) -> u64 {
        self.0.lock().len() as u64
    }
    fn confirms(&self) -> bool {
        false
    }
}

/// A partition with `keys` keys (a chunk holds far fewer than a thousand) and these records.
fn partition(keys: u32, records: &[(u8, &[u8])]) -> Partition {
    let mut store = Partition::new(1);
    let mut effects = RecordBuilder::new();
    let value = &vec![b'v'; replication::CHUNK_BYTES / 200];
    for key in 0..keys {
        effects.push(&Effect::SetString { db: 0, key: &key.to_le_bytes(), value, expire_at: None });
    }
    records.iter().for_each(|&(id, record)| effects.push(&Effect::Transaction { id: [id; 16], record }));
    assert!(apply_all(&mut store, effects.bytes(), NOW));
    store
}

#[track_caller]
fn check_equal(copy: &Partition, source: &Partition) {
    assert_eq!(copy.digest(), source.digest());
    assert_eq!(copy.transactions().collect::<Vec<_>>(), source.transactions().collect::<Vec<_>>());
}

/// Syncs `store` from `source`; checks it, and what a restart would make of its journal.
#[track_caller]
fn check_sync(source: &Partition, mut store: Partition, is_by_difference: bool) {
    let mut primary =
        Primary::new(PRIMARY_EPOCH, Log::starting_after(Seq { epoch: PRIMARY_EPOCH, counter: 9 }));
    primary.set_peers(PRIMARY_EPOCH, &[], &[PEER], Mono(0));
    let mut follower = Follower::new(PRIMARY_EPOCH, Log::default(), FollowerStage::Syncing);
    let written = Arc::new(Written::default());
    let kept = Kept::new(&(Arc::clone(&written) as Arc<dyn Journal>), &Arc::default(), PartitionId(0), 1);
    while follower.stage() != FollowerStage::Usable {
        let mut sent: Vec<Message<'static>> = Vec::new();
        primary.send_to_peers(&mut Chunks::of(source, &DataMeter::unused()), true, &mut |_, message| {
            sent.push(message.into_owned());
            true
        });
        assert!(!sent.is_empty(), "the sync goes on");
        let copy = &mut Copy {
            store: &mut store,
            unpersisted: &mut Unpersisted::default(),
            watches: &mut Watches::default(),
            completions: &mut Completions::default(),
            backlog: &mut None,
            now: NOW,
            born: PRIMARY_EPOCH,
            kept: Some(&kept),
            copying: &mut None,
        };
        for answer in sent.into_iter().filter_map(|message| follower.step(message, copy)) {
            primary.step(PEER, answer, Mono(0));
        }
    }
    assert_eq!(primary.take_syncs().by_difference, u64::from(is_by_difference));
    check_equal(&store, source);
    let mut restarted = Partition::new(2);
    assert!(apply_all(&mut restarted, &written.0.lock(), NOW));
    check_equal(&restarted, source);
}

#[test]
fn a_sync_replaces_the_records_of_a_follower() {
    let stale: &[(u8, &[u8])] = &[(1, b"older"), (3, b"over")];
    for records in [&[(1, &b"one"[..]), (2, b"two")][..], &[]] {
        check_sync(&partition(1_000, records), partition(0, stale), false);
        check_sync(&partition(0, records), partition(10, stale), false);
        check_sync(&partition(1_000, records), partition(900, stale), true);
        check_sync(&partition(1_000, records), partition(1_000, stale), true);
    }
}

#[test]
fn the_last_piece_of_a_snapshot_has_the_records_and_no_other_byte_differs() {
    let pieces = |store: Partition| {
        let mut state = crate::partition::State::new(1);
        state.store = store;
        let mut pieces = Vec::new();
        let mut cursor = Some(Cursor::default());
        while let Some((piece, next)) = cursor.map(|cursor| state.piece(&mut None, cursor)) {
            pieces.push(piece);
            cursor = next;
        }
        pieces
    };
    for keys in [0, 1_000] {
        let mut expected = pieces(partition(keys, &[]));
        assert_eq!(expected.iter().flat_map(|piece| effect::decode(piece)).count(), keys as usize);
        assert_eq!(expected.len() > 1, keys > 0);
        let last = expected.last_mut().expect("a copy has a piece");
        last.extend([&[0x18, 0][..], &[1; 16], b"\x03one"].concat());
        assert!(pieces(partition(keys, &[(1, b"one")])) == expected);
    }
}
