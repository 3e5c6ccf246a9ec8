//! Requests between the control planes of two nodes, over a control link.
//!
//! ```text
//! frame = length u32 of what follows | id u64 | kind u8 | payload          (big endian)
//! kind  = 1 Raft request | 2 other request | 3 Raft answer | 4 other answer
//! ```
//!
//! Raft's payloads are opaque bytes; the others are JSON: a handful a second, readable in a capture. Only the
//! dialer sends requests; many may be in flight, and answers come in any order. Each node keeps one link per
//! peer ([`Peers`]); each direction has its own link, so that neither end waits for the other to dial.

mod client;
mod padding;
mod server;
#[cfg(test)]
mod tests;
#[cfg(feature = "test-support")]
pub(super) mod wire;

use cluster::balance::{Capacity, MemoryReport};
use cluster::lease::{Grant, LeaseRefusal};
use cluster::{Applied, FeatureLevel, MapCommand, Member};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use stdx::{Epoch, MapVersion, NodeId, PartitionId};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::link::Version;
use super::stats::NodeStats;
pub(super) use client::{Peers, check_path};
pub(super) use server::serve_link;

/// Longest frame: a snapshot of the largest map is a few megabytes.
const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Id and kind.
const FRAME_HEAD_BYTES: usize = 9;
/// Frames waiting to be written to one link; more callers wait, or give up.
const OUTBOX_FRAMES_MAX: usize = 256;
/// Requests of one link that wait for answers, at either end.
const REQUESTS_MAX: usize = 1_024;

/// What one node asks of another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// For the Raft group there.
    #[serde(skip)]
    Raft(Vec<u8>),
    /// From release 0.2.0, which has no tunnels: a Raft message for another member. It is refused.
    PassOn { to: NodeId, message: Vec<u8> },
    /// To the leader: admit the asking node, which describes itself so.
    Register(Box<Member>),
    /// To the leader: renew the asking node's lease.
    Lease,
    /// To the leader: commit this command.
    Propose(MapCommand),
    /// Whether the node is alive.
    Probe,
    /// The node's current metrics.
    Stats,
    /// To the leader: the asking node wants to stop, and may if others have what it has.
    Stop,
    /// Like [`Request::Stop`], from a node that keeps its data on disk.
    StopWithData,
    /// To the leader: the asking node, which keeps its data on disk, is stopping and cannot be held back.
    Stopping,
    /// To the leader: the asking node, which keeps its data on disk, has stopped serving.
    Goodbye,
    /// The number of keys in each complete copy that the node has.
    KeyCounts,
    /// From the leader: the highest feature level that the node supports.
    FeatureLevel,
    /// From the leader: record that only a release that supports this level may run on the node's directory.
    RequireFeatureLevel(FeatureLevel),
    /// The complete copies that the node has without being in sync, once it has this map version.
    OlderCopies(MapVersion),
    /// The asking node wants to create a cluster, and needs the vote of every node that it knows.
    Bootstrap,
    /// Answer once this version of the map is in force.
    AwaitMap(MapVersion),
    /// The text of the cluster's `requirepass`, which has this digest.
    Password { digest: String },
    /// What the node has in its memory. The leader adds what it has made of the last answers.
    Memory(Option<Capacity>),
    /// To the leader: raise the feature level, although members hold it back.
    Finalize,
    /// Whether the node reaches this other member.
    ProbeOther(NodeId),
    /// The node's state, for the doctor.
    Report,
}

/// The reply to a [`Request`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    /// The Raft group's answer.
    #[serde(skip)]
    Raft(Vec<u8>),
    /// The command was committed, or the node admitted, with this outcome.
    Applied(Applied),
    /// The lease.
    Lease(Result<Grant, LeaseRefusal>),
    /// Ask the leader instead.
    NotLeader {
        /// The leader, if known.
        leader: Option<Whereabouts>,
    },
    /// Not done; worth another try.
    Busy,
    /// No quorum in time; it may still happen.
    InDoubt,
    /// Not done, and no use to try again.
    Refused(String),
    /// A plain acknowledgement.
    Here,
    /// The node's metrics.
    Stats(Box<NodeStats>),
    /// The node may stop, and need not hand anything over: others have already ended the quorum by stopping.
    AllAreStopping,
    /// The number of keys in each of the node's complete copies.
    KeyCounts(Vec<(PartitionId, u64)>),
    /// The highest feature level supported.
    FeatureLevel(FeatureLevel),
    /// The complete copies that this process has without being in sync.
    OlderCopies {
        incarnation: u64,
        copies: Vec<OlderCopy>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        log_end: Option<cluster::map::LogEnd>,
    },
    /// The password, if the node has it.
    Password(Option<super::password::Password>),
    /// `None` if the node has no limit.
    Memory(Option<MemoryReport>),
    /// The highest feature level of a node that leaves raising it to an operator.
    HeldFeatureLevel(FeatureLevel),
    /// The node's state.
    Report(Box<crate::doctor::NodeReport>),
}

/// A whole copy of a partition that is not in sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct OlderCopy {
    pub(super) partition: PartitionId,
    /// The epoch in which the partition had begun empty.
    pub(super) born: Epoch,
    /// Epoch and counter of its last record.
    pub(super) last: (Epoch, u64),
}

/// A node and its HTTP address.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Whereabouts {
    pub(super) node: NodeId,
    pub(super) http: SocketAddr,
}

/// The requesting node, as authenticated by the handshake of its link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Asker {
    pub(super) node: NodeId,
    pub(super) incarnation: u64,
    /// The version of that link.
    pub(super) version: Version,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
enum FrameKind {
    RaftRequest = 1,
    Request = 2,
    RaftAnswer = 3,
    Answer = 4,
}

impl FrameKind {
    fn of(byte: u8) -> Option<FrameKind> {
        use FrameKind::{Answer, RaftAnswer, RaftRequest, Request};
        [RaftRequest, Request, RaftAnswer, Answer].into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// A frame as it arrived.
struct Frame {
    id: u64,
    kind: FrameKind,
    payload: Vec<u8>,
}

fn malformed(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Reads one frame; `None` at the end of the stream.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Frame>> {
    let length = match stream.read_u32().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        length => length? as usize,
    };
    if !(FRAME_HEAD_BYTES..=FRAME_BYTES_MAX).contains(&length) {
        return Err(malformed("a control frame of impossible length"));
    }
    let id = stream.read_u64().await?;
    let kind =
        FrameKind::of(stream.read_u8().await?).ok_or_else(|| malformed("a control frame of unknown kind"))?;
    let payload_len = length - FRAME_HEAD_BYTES;
    let mut payload = Vec::new();
    // Grows with what arrives, not with what is announced.
    stream.take(payload_len as u64).read_to_end(&mut payload).await?;
    if payload.len() < payload_len {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(Frame { id, kind, payload }))
}

fn encode_frame(id: u64, kind: FrameKind, payload: &[u8]) -> io::Result<Vec<u8>> {
    let length = FRAME_HEAD_BYTES + payload.len();
    if length > FRAME_BYTES_MAX {
        return Err(malformed("too long for a control frame"));
    }
    let length = u32::try_from(length).expect("the maximum fits 32 bits");
    let mut bytes = Vec::with_capacity(4 + FRAME_HEAD_BYTES + payload.len());
    bytes.extend(length.to_be_bytes());
    bytes.extend(id.to_be_bytes());
    bytes.push(kind as u8);
    bytes.extend(payload);
    Ok(bytes)
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("requests and answers have string keys and finite numbers")
}

impl Request {
    /// The oldest link version that may carry it. A node closes a link on an unknown request.
    fn version_min(&self) -> Version {
        match self {
            Request::StopWithData
            | Request::Finalize
            | Request::ProbeOther(_)
            | Request::Stopping
            | Request::Goodbye
            | Request::KeyCounts
            | Request::Memory(_)
            | Request::Password { .. }
            | Request::Raft(_)
            | Request::FeatureLevel
            | Request::RequireFeatureLevel(_)
            | Request::OlderCopies(_)
            | Request::Bootstrap
            | Request::AwaitMap(_)
            | Request::PassOn { .. }
            | Request::Register(_)
            | Request::Lease
            | Request::Propose(_)
            | Request::Probe
            | Request::Stats
            | Request::Stop => Version::OLDEST,
            Request::Report => Version::V0_3,
        }
    }

    fn encode(&self, id: u64) -> io::Result<Vec<u8>> {
        match self {
            Request::Raft(bytes) => encode_frame(id, FrameKind::RaftRequest, bytes),
            other => encode_frame(id, FrameKind::Request, &json(other)),
        }
    }

    fn decode(frame: Frame) -> io::Result<Request> {
        match frame.kind {
            FrameKind::RaftRequest => Ok(Request::Raft(frame.payload)),
            FrameKind::Request => Ok(serde_json::from_slice(&frame.payload)?),
            FrameKind::RaftAnswer | FrameKind::Answer => {
                Err(malformed("an answer where requests are expected"))
            }
        }
    }
}

impl Answer {
    fn encode(&self, id: u64) -> io::Result<Vec<u8>> {
        match self {
            Answer::Raft(bytes) => encode_frame(id, FrameKind::RaftAnswer, bytes),
            other => encode_frame(id, FrameKind::Answer, &json(other)),
        }
    }

    fn decode(frame: Frame) -> io::Result<Answer> {
        match frame.kind {
            FrameKind::RaftAnswer => Ok(Answer::Raft(frame.payload)),
            FrameKind::Answer => Ok(serde_json::from_slice(&frame.payload)?),
            FrameKind::RaftRequest | FrameKind::Request => {
                Err(malformed("a request where answers are expected"))
            }
        }
    }
}
