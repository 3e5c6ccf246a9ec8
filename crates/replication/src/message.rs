//! What a primary and a follower of one partition say to each other.

use crate::difference::{Span, SpanDigest};
use crate::records::Records;
use std::borrow::Cow;
use stdx::{Epoch, Seq};

/// One message about one partition; the link's frame says which partition. Records and chunks are borrowed from the log
/// or the frame that holds them.
///
/// An Attach opens a stream with a number that its primary never used before in its reign. Everything after it, both
/// ways, carries that number, and whatever carries another is ignored: a link that is replaced may still deliver what
/// was sent on it, at either end, after its successor has delivered newer messages.
#[derive(Clone, Debug, PartialEq)]
pub enum Message<'a> {
    /// Primary: where are you? Only who knows the map of `epoch` may say.
    ///
    /// In an older map the receiver may have a copy that it drops when it learns of the maps between: it was removed, and
    /// added again.
    Attach {
        /// Reign of the sender.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Of the partition in the sender's map.
        epoch: Epoch,
    },
    /// Primary: consecutive records of the log.
    Records {
        /// Reign of the sender.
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
        /// Reign of the sender.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Bytes of the record that come after these.
        left: u64,
        /// A part of the record as it stands in [`Records`].
        bytes: Cow<'a, [u8]>,
    },
    /// Primary: drop what you hold, or `keep` it to be compared and corrected; a copy follows that is complete as of `at`
    /// plus the records after it.
    SyncBegin {
        /// Reign of the sender.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Last record not sent live.
        at: Seq,
        /// Whether spans are compared before they are sent.
        keep: bool,
    },
    /// Primary: this is what I hold after the last record that I sent, from `from` on. Where do you differ?
    Compare {
        /// Reign of the sender.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Where the first span begins.
        from: u64,
        /// Spans that follow each other.
        spans: Vec<SpanDigest>,
    },
    /// Primary: a piece of the store as effects.
    Chunk {
        /// Reign of the sender.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Where everything is to be removed first.
        replaces: Option<Span>,
        /// Encoded effects.
        effects: Cow<'a, [u8]>,
        /// Whether this is the last piece.
        done: bool,
    },
    /// Follower: my copy ends at `last`; `usable` says whether it is a whole one, `order` how its keys are ordered.
    Position {
        /// Reign of the sender.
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
        /// Reign of the sender.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// How far was compared.
        reached: u64,
        /// Where the copies differ, in order.
        spans: Vec<Span>,
    },
    /// Follower: applied everything up to `counter`.
    Ack {
        /// Reign of the sender.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
        /// Counter of the last record applied.
        counter: u64,
        /// Chunks this answers.
        chunks: u32,
    },
    /// Follower: your reign is over; mine is this.
    Fenced {
        /// Reign of the sender.
        primary_epoch: Epoch,
    },
    /// Follower: ask again, for I have not seen your reign yet or have no room for a copy; mine is this.
    Behind {
        /// Reign of the sender.
        primary_epoch: Epoch,
        /// Stream it belongs to.
        stream: u64,
    },
}

impl Message<'_> {
    /// Reign and stream of a message that a primary sends; `None` for an answer.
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

    /// The same message, independent of what it was borrowed from.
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
