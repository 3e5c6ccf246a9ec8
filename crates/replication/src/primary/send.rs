//! What a primary sends to a peer: records from its log, or the chunks of a sync.

use super::{ChunkSource, Peer, Primary, Stage, Syncs};
use crate::difference::{Next, salt};
use crate::{
    CHUNK_BYTES, CHUNKS_IN_FLIGHT_MAX, CHUNKS_IN_PURSUIT_MAX, Log, Message, RECORDS_BYTES_MAX, Records,
};
use stdx::{Cursor, Epoch, NodeId};

/// Chunk bytes due per record byte, and their cap: chunks are captured under the partition's lock.
const PURSUIT_FACTOR: usize = 2;
const OWED_BYTES_MAX: usize = PURSUIT_FACTOR * RECORDS_BYTES_MAX;

impl Primary {
    /// Sends what can be sent. `attach` allows retrying lost or refused peers; new ones are attached at once.
    /// An Attach is sent once: either it is answered, or the link is lost and [`Primary::detach`] is called.
    /// If `send` returns false for records or a SyncBegin, the next call offers them again.
    pub fn send_to_peers(
        &mut self,
        source: &mut dyn ChunkSource,
        attach: bool,
        send: &mut dyn FnMut(NodeId, Message<'_>) -> bool,
    ) {
        let primary_epoch = self.primary_epoch;
        let epoch = self.epoch;
        let committed = self.committed;
        let last = self.log.last();
        let syncs = &mut self.syncs;
        let part_bytes = self.part_bytes;
        for peer in &mut self.peers {
            match peer.stage {
                Stage::Detached if attach || !peer.awaits_retry => {
                    // A new number tells the answers to this Attach from those still on their way.
                    self.streams += 1;
                    (peer.stage, peer.stream) = (Stage::Attaching, self.streams);
                    send(peer.node, Message::Attach { primary_epoch, stream: peer.stream, epoch });
                }
                Stage::Detached | Stage::Attaching | Stage::Diverged => {}
                Stage::Streaming
                    if (attach || peer.keeps_much(committed))
                        && peer.sent == last.counter
                        && peer.awaits_commit(committed) =>
                {
                    // No record is due that could carry the committed counter, which lets the peer free its log.
                    let stream = peer.stream;
                    let records = Records::default();
                    if send(peer.node, Message::Records { primary_epoch, stream, committed, records }) {
                        peer.kept_bytes = 0;
                    }
                }
                Stage::Streaming => {
                    send_records(&self.log, peer, primary_epoch, committed, part_bytes, send);
                }
                Stage::Syncing { begun: true, .. } => {
                    send_records(&self.log, peer, primary_epoch, committed, part_bytes, send);
                    // A chunk reflects all records written so far, so it must not overtake any.
                    if peer.sent == last.counter {
                        send_copy(peer, primary_epoch, source, syncs, send);
                    }
                }
                Stage::Syncing { begun: false, .. } => {
                    peer.sent = last.counter;
                    // Any data in the same key order can be compared: only equal spans are kept.
                    let stream = peer.stream;
                    let keep = peer.order != 0 && peer.order == source.order();
                    if !send(peer.node, Message::SyncBegin { primary_epoch, stream, at: last, keep }) {
                        continue;
                    }
                    let cursor = Cursor::default();
                    peer.stage = Stage::Syncing { begun: true, cursor, in_flight: 0, sent_all: false };
                    peer.difference = keep.then(Box::default);
                    peer.leading = Some(cursor);
                    *(if keep { &mut syncs.by_difference } else { &mut syncs.whole }) += 1;
                    send_copy(peer, primary_epoch, source, syncs, send);
                }
            }
        }
    }
}

fn send_records(
    log: &Log,
    peer: &mut Peer,
    primary_epoch: Epoch,
    committed: u64,
    part_bytes: Option<usize>,
    send: &mut dyn FnMut(NodeId, Message<'_>) -> bool,
) {
    /// A follower copies parts once more than a whole record.
    const WHOLE_PARTS_MAX: usize = 4;
    let last = log.last().counter;
    while peer.sent < last {
        let Some((records, newest)) = log.some_after(peer.sent, part_bytes.unwrap_or(RECORDS_BYTES_MAX))
        else {
            // The log no longer has the records that it needs.
            peer.stage = if peer.required { Stage::Diverged } else { Stage::Detached };
            peer.awaits_retry = true;
            return;
        };
        debug_assert!(
            peer.sent < newest && newest <= last,
            "records are sent in order, at least one at a time"
        );
        let bytes = records.len_bytes();
        let is_sent = match part_bytes.filter(|part_bytes| bytes > WHOLE_PARTS_MAX * *part_bytes) {
            Some(part_bytes) => {
                send_parts(records.as_bytes(), peer, primary_epoch, committed, part_bytes, send)
            }
            None => {
                send(peer.node, Message::Records { primary_epoch, stream: peer.stream, committed, records })
            }
        };
        if !is_sent {
            return;
        }
        peer.kept_bytes = if committed >= peer.sent { bytes } else { peer.kept_bytes.saturating_add(bytes) };
        peer.sent = newest;
        if matches!(peer.stage, Stage::Syncing { .. }) {
            peer.owed_bytes = OWED_BYTES_MAX.min(peer.owed_bytes + PURSUIT_FACTOR * bytes);
        }
    }
}

/// Sends as much of one long record as the link accepts; true once all of it is sent.
fn send_parts(
    record: &[u8],
    peer: &mut Peer,
    primary_epoch: Epoch,
    committed: u64,
    part_bytes: usize,
    send: &mut dyn FnMut(NodeId, Message<'_>) -> bool,
) -> bool {
    debug_assert!(peer.part_sent < record.len(), "a partly sent record is finished before the next");
    // Parts carry no committed counter, and the peer keeps all records until it gets one.
    let notice =
        Message::Records { primary_epoch, stream: peer.stream, committed, records: Records::default() };
    if committed > peer.told_committed && send(peer.node, notice) {
        peer.told_committed = committed;
    }
    for part in record[peer.part_sent..].chunks(part_bytes) {
        let left = (record.len() - peer.part_sent - part.len()) as u64;
        if !send(
            peer.node,
            Message::RecordPart { primary_epoch, stream: peer.stream, left, bytes: part.into() },
        ) {
            return false;
        }
        peer.part_sent += part.len();
    }
    peer.part_sent = 0;
    true
}

/// Continues a sync as far as the window allows: all chunks, or digests and the chunks that differ.
fn send_copy(
    peer: &mut Peer,
    primary_epoch: Epoch,
    source: &mut dyn ChunkSource,
    syncs: &mut Syncs,
    send: &mut dyn FnMut(NodeId, Message<'_>) -> bool,
) {
    let Peer { node, stream, .. } = *peer;
    let Stage::Syncing { cursor, in_flight, sent_all, .. } = &mut peer.stage else { return };
    let window =
        |owed_bytes| if owed_bytes >= CHUNK_BYTES { CHUNKS_IN_PURSUIT_MAX } else { CHUNKS_IN_FLIGHT_MAX };
    while !*sent_all && *in_flight < window(peer.owed_bytes) {
        let (replaces, effects, done) = match &mut peer.difference {
            _ if let Some(leading) = peer.leading => {
                let (effects, next) = source.leading_chunk(leading);
                peer.leading = next;
                if effects.is_empty() {
                    continue;
                }
                (None, effects, false)
            }
            None => {
                let (effects, next) = source.piece(*cursor);
                *cursor = next.unwrap_or_default();
                (None, effects, next.is_none())
            }
            Some(difference) => match difference.next(source, salt(primary_epoch, stream)) {
                Next::Wait => return,
                Next::Ask { from, spans } => {
                    syncs.bytes_sent += size_of_val(spans.as_slice()) as u64;
                    send(node, Message::Compare { primary_epoch, stream, from, spans });
                    continue;
                }
                Next::Replace { span, effects } => (Some(span), effects, false),
                Next::End => {
                    let mut effects = Vec::new();
                    source.append_unordered(&mut effects);
                    (None, effects, true)
                }
            },
        };
        *in_flight += 1;
        debug_assert!(*in_flight <= CHUNKS_IN_PURSUIT_MAX, "a sync stays within its window");
        peer.owed_bytes = peer.owed_bytes.saturating_sub(effects.len());
        *sent_all = done;
        syncs.bytes_sent += effects.len() as u64;
        send(node, Message::Chunk { primary_epoch, stream, replaces, effects: effects.into(), done });
    }
}
