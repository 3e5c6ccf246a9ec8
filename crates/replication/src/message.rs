//! Messages between the primary and a follower of one partition.

use crate::{Records, Span, SpanDigest};
use std::borrow::Cow;
use stdx::{Epoch, Seq};

/// One message about one partition; the link's frame names the partition. Records and chunks are borrowed
/// from the log or the frame that holds them.
///
/// An Attach opens a stream whose number is unique within the primary epoch. All later messages, in both
/// directions, carry that number, and any other is ignored: a replaced link may still deliver old messages,
/// at either end, after its successor has delivered newer ones.
#[derive(Clone, Debug, PartialEq)]
pub enum Message<'a> {
    /// Primary: asks for the follower's position. Only a node that has the map of `epoch` may answer.
    ///
    /// With an older map, it may hold data that it drops on learning that it was removed and re-added.
    Attach {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// The partition's epoch in the sender's map.
        epoch: Epoch,
    },
    /// Primary: consecutive records of the log.
    Records {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Counter up to which every required peer has acknowledged.
        committed: u64,
        /// The records, oldest first.
        records: Records<'a>,
    },
    /// Primary: the next bytes of one long record.
    RecordPart {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Bytes of the record that come after these.
        left: u64,
        /// A part of the record, encoded as in [`Records`].
        bytes: Cow<'a, [u8]>,
    },
    /// Primary: starts a sync. The follower drops its data, or with `keep` retains it for comparison. The
    /// chunks that follow are complete as of `at` plus the records after it.
    SyncBegin {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Last record not sent live.
        at: Seq,
        /// Whether spans are compared before they are sent.
        keep: bool,
    },
    /// Primary: digests of its data as of the last record sent. The follower reports which spans differ.
    Compare {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Where the first span begins.
        from: u64,
        /// Consecutive spans.
        spans: Vec<SpanDigest>,
    },
    /// Primary: a part of the store, encoded as effects.
    Chunk {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// The span to clear first.
        replaces: Option<Span>,
        /// Encoded effects.
        effects: Cow<'a, [u8]>,
        /// Whether this is the last chunk.
        done: bool,
    },
    /// Follower: where its data ends, whether it is complete, and how its keys are ordered.
    Position {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// End of what the follower has applied.
        last: Seq,
        /// False while a sync is unfinished.
        usable: bool,
        /// As [`crate::Applier::order`]: 0 if there is nothing to compare.
        order: u64,
        /// Its node is about to stop, and is not to be made primary.
        stopping: bool,
    },
    /// Follower: the answer to a Compare.
    Differing {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// The position up to which it has compared.
        reached: u64,
        /// The spans that differ, in order.
        spans: Vec<Span>,
    },
    /// Follower: applied everything up to `counter`.
    Ack {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Counter of the last record applied.
        counter: u64,
        /// Number of chunks acknowledged.
        chunks: u32,
    },
    /// Follower: the primary's epoch is stale.
    Fenced {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
    },
    /// Follower: retry later; it has not seen this primary epoch yet, or lacks memory for a sync.
    Behind {
        /// The sender's primary epoch.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
    },
}

impl Message<'_> {
    /// Primary epoch and stream of a message that a primary sends; `None` for an answer.
    pub fn sent_by_primary(&self) -> Option<(Epoch, u64)> {
        match self {
            Message::Attach { primary_epoch, stream, .. }
            | Message::Records { primary_epoch, stream, .. }
            | Message::RecordPart { primary_epoch, stream, .. }
            | Message::SyncBegin { primary_epoch, stream, .. }
            | Message::Compare { primary_epoch, stream, .. }
            | Message::Chunk { primary_epoch, stream, .. } => Some((*primary_epoch, *stream)),
            Message::Position { .. }
            | Message::Differing { .. }
            | Message::Ack { .. }
            | Message::Fenced { .. }
            | Message::Behind { .. } => None,
        }
    }

    /// Converts to a message that owns its data.
    pub fn into_owned(self) -> Message<'static> {
        match self {
            Message::Records { primary_epoch, stream, committed, records } => {
                Message::Records { primary_epoch, stream, committed, records: records.into_owned() }
            }
            Message::Chunk { primary_epoch, stream, replaces, effects, done } => Message::Chunk {
                primary_epoch,
                stream,
                replaces,
                effects: Cow::Owned(effects.into_owned()),
                done,
            },
            Message::RecordPart { primary_epoch, stream, left, bytes } => {
                Message::RecordPart { primary_epoch, stream, left, bytes: Cow::Owned(bytes.into_owned()) }
            }
            Message::Attach { primary_epoch, stream, epoch } => {
                Message::Attach { primary_epoch, stream, epoch }
            }
            Message::SyncBegin { primary_epoch, stream, at, keep } => {
                Message::SyncBegin { primary_epoch, stream, at, keep }
            }
            Message::Compare { primary_epoch, stream, from, spans } => {
                Message::Compare { primary_epoch, stream, from, spans }
            }
            Message::Position { primary_epoch, stream, last, usable, order, stopping } => {
                Message::Position { primary_epoch, stream, last, usable, order, stopping }
            }
            Message::Differing { primary_epoch, stream, reached, spans } => {
                Message::Differing { primary_epoch, stream, reached, spans }
            }
            Message::Ack { primary_epoch, stream, counter, chunks } => {
                Message::Ack { primary_epoch, stream, counter, chunks }
            }
            Message::Fenced { primary_epoch } => Message::Fenced { primary_epoch },
            Message::Behind { primary_epoch, stream } => Message::Behind { primary_epoch, stream },
        }
    }
}
