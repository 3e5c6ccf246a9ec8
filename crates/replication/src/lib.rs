//! Primary and follower state machines of one partition. Must not know commands or sockets.
//!
//! # The protocol
//!
//! A partition has one primary per *primary epoch*: the epoch at which its current primary took over. Changes
//! of the in-sync set raise the partition's epoch but not its primary epoch, so they do not disturb running
//! streams. Every message carries the primary epoch: a lower one is refused as [`Message::Fenced`], a higher
//! one as [`Message::Behind`] until the receiver's map has caught up. An Attach carries the epoch too, and a
//! node that knows only an earlier one also answers Behind.
//!
//! ```text
//! primary                                   follower
//!   |-- Attach{epoch} ------------------------> |   where are you?
//!   | <----------------- Position{last, usable} |
//!   |                                           |
//!   |-- usable, and a prefix of my log --> stream Records from there
//!   |-- otherwise ------> SyncBegin, then Chunks of the store mixed with live Records, in capture order
//!   | <------------------------------- Ack{counter}
//!
//!       where the follower holds something, SyncBegin{keep}, and again and again, mixed with live Records:
//!   |-- Compare{digests of the next spans} ---> |
//!   | <-------------- Differing{spans, reached} |
//!   |-- Chunk{replaces: span}, ... -----------> |   at the end an empty Chunk
//! ```
//!
//! Each Attach opens a new numbered stream, and both ends ignore messages of any other, so late deliveries
//! from a broken link do no harm. A follower that finds a gap or corruption reports it once, with an
//! unsolicited Position, and ignores the rest of the stream.
//!
//! Chunks and live records share one ordered stream; a chunk is captured under the partition's lock after
//! every earlier record was sent. A record for a key whose chunk has not arrived yet may leave a partial
//! value; the chunk, captured later, replaces it. If the record deletes the key, the later chunk simply lacks
//! it. So no tombstones are needed, and a sync never blocks writers.
//!
//! The same holds for a follower that keeps its existing data, whatever that is: see `difference`.
//!
//! A record longer than a message is sent as [`Message::RecordPart`]s, straight from the log. Each is
//! acknowledged, so the primary sees progress, and other partitions use the link in between.
//!
//! A record is *committed* once every required peer has acknowledged it. Required are the committed in-sync
//! set, and a learner from the moment its promotion is prepared. The promotion is proposed once all earlier
//! writes are committed, so whenever it takes effect the learner has every acknowledged write.
//!
//! A new primary does not know how far its predecessor had committed. It treats the records it still keeps as
//! unconfirmed; its peers, whose logs are a prefix of its own or slightly ahead, confirm or diverge.
//!
//! # Left out
//!
//! Finding the extra records of a diverged follower (one whose log is not a prefix of the primary's): its
//! data is compared and corrected like any other follower's.

mod codec;
mod difference;
mod follower;
mod log;
mod message;
mod primary;
mod records;

pub use codec::{CodecError, decode, encode};
pub use difference::{Span, SpanDigest};
pub use follower::{Applier, Follower, Stage as FollowerStage};
pub use log::Log;
pub use message::Message;
pub use primary::{ChunkSource, Peer, Primary, Stage, Syncs};
pub use records::Records;

/// Most record bytes a partition keeps for peers that no reply waits for; a peer further behind resyncs.
pub const LOG_BYTES_MAX: usize = 64 * 1024 * 1024;
/// About how many bytes of effects one sync chunk carries.
pub const CHUNK_BYTES: usize = 64 * 1024;
/// Chunks a primary sends to one peer before it waits for an acknowledgement.
pub const CHUNKS_IN_FLIGHT_MAX: u32 = 2;
/// The chunk window while writes outpace the normal one: a sync has to catch up with a growing queue.
pub const CHUNKS_IN_PURSUIT_MAX: u32 = 64;
/// Most bytes of records in one message.
pub const RECORDS_BYTES_MAX: usize = 1024 * 1024;
