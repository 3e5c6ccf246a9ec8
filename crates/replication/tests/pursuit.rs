//! The sync of a queue that grows while it is sent still finishes.

use replication::{CHUNK_BYTES, CHUNKS_IN_FLIGHT_MAX, ChunkSource, Log, Message, Primary, SpanDigest, Stage};
use stdx::{Cursor, Epoch, Mono, NodeId, Seq};

const PEER: NodeId = NodeId(2);
const PRIMARY_EPOCH: Epoch = Epoch(5);
const NOW: Mono = Mono(0);

/// Its length in chunks.
struct Queue(u64);

impl ChunkSource for Queue {
    fn chunk(&mut self, cursor: Cursor, _to: u64) -> (Vec<u8>, Option<Cursor>) {
        let next = cursor.place + 1;
        (vec![0; CHUNK_BYTES], (next < self.0).then(|| Cursor::at(next)))
    }

    fn order(&self) -> u64 {
        0
    }

    fn digests(&mut self, _from: u64, _salt: u64) -> Vec<(SpanDigest, u64)> {
        unreachable!("the peer has nothing to compare")
    }
}

/// Round trips until a learner has a queue of 100 chunks that grows by `growth` chunks in each.
fn round_trips(growth: u32) -> Option<u32> {
    let (mut primary, mut queue) = (Primary::new(PRIMARY_EPOCH, Log::default()), Queue(100));
    primary.set_peers(PRIMARY_EPOCH, &[], &[PEER], NOW);
    primary.send_to_peers(&mut queue, true, &mut |_, _| true);
    let (primary_epoch, stream) = (PRIMARY_EPOCH, 1);
    primary.step(
        PEER,
        Message::Position {
            primary_epoch,
            stream,
            last: Seq::default(),
            usable: false,
            order: 0,
            stopping: false,
        },
        NOW,
    );
    (1..200).find(|_| {
        for _ in 0..growth {
            primary.append(&vec![0; CHUNK_BYTES], NOW);
            queue.0 += 1;
        }
        let mut chunks = 0;
        primary.send_to_peers(&mut queue, false, &mut |_, message| {
            chunks += u32::from(matches!(message, Message::Chunk { .. }));
            true
        });
        primary.step(
            PEER,
            Message::Ack { primary_epoch, stream, counter: primary.last().counter, chunks },
            NOW,
        );
        primary.peers()[0].stage == Stage::Streaming
    })
}

#[test]
fn a_quiet_partition_is_sent_at_leisure() {
    assert_eq!(round_trips(0), Some(100 / CHUNKS_IN_FLIGHT_MAX));
}

#[test]
fn a_copy_catches_up_with_what_grows() {
    for growth in [1, 2, 5, 20] {
        assert!(round_trips(growth).is_some(), "{growth} chunks in a round trip");
    }
}
