//! Frames on a link between two nodes: `length u32 | kind u8 | body`, little-endian.
//!
//! A link is one TCP connection, opened by HTTP Upgrade and authenticated before the first frame. The node
//! that opened it sends requests and, for partitions it is primary of, replication messages; the other side
//! answers both on the same link. Requests are multiplexed by id and answered in any order.
//!
//! A request carries, for every partition it touches, the primary epoch under which the sender routed it. The
//! receiver executes it only under that epoch: a lower one is answered `Stale` (not executed, safe to route
//! again), a higher one waits until the receiver's map has caught up.
//!
//! Requests of one connection on one key must never overtake each other. While the primary epoch is current
//! they run in link order; once it is not, all are refused. That leaves requests on several partitions that
//! are refused because of one, and requests returned because they waited too long: a later request on their
//! other partitions could still run. So every request carries its link's *era*: how many refusals the sender
//! has received on it. The upper bits of that field number the request's client. The receiver remembers the client
//! and the number of a refusal, and refuses that client's requests until the era shows that the sender has seen it.
//! A request that waits or is refused affects no other client.
//!
//! Long frames are sent in pieces, so that others can pass (`worker::peer::links::outbox`).

mod decode;

pub(crate) use self::decode::{decode, decode_single_key};
use crate::base::ArgvIter;
use crate::base::RequestId;
pub(crate) use crate::base::argv::Argv;
use crate::base::argv::ArgvBytes;
use crate::memory;
use crate::observation::wire::timing;
use crate::wire::message::code::{KEYS, REPLICA};
use crate::wire::{Received, Request, RequestRef, Scope, changes, replica_reads};
use protocol::Version;
use smallvec::SmallVec;
use stdx::{Epoch, PartitionId};

/// Largest frame a node accepts; a command's reply must fit in one. The length field has four bytes, and its
/// highest values are invalid: they show that the peer speaks another protocol.
pub(crate) const FRAME_BYTES_MAX: usize = 15 << 28;

pub(super) const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
const REPLICATION: u8 = 3;
const PIECE: u8 = 9;

/// The flag of a request frame that has a [`RequestId`] before its arguments.
pub(super) const HAS_REQUEST_ID: u8 = 4;
/// Bytes before the arguments in a request frame with one route.
const SINGLE_KEY_HEADER_BYTES: usize = 4 + 1 + 8 + 8 + 3 + 4 + 10 + 4;
/// What is answered in place of a reply that is longer than a frame.
const TOO_LONG: &[u8] = b"-ERR the reply is too long to be sent from node to node\r\n";
/// Bytes of a response frame before its reply.
pub(crate) const RESPONSE_HEADER_BYTES: usize = 4 + 1 + 8 + 1;

/// An impossible length: in a piece it means that the rest will not come.
pub(crate) const WITHDRAWN: u32 = u32::MAX;

/// Bits of the era's field that are the era; those above number the client.
const ERA_BITS: u32 = 40;

/// What is added to an era to name a client, whose number has 24 bits and is not 0.
#[inline]
pub(crate) fn tag_of(client: u32) -> u64 {
    u64::from(client) << ERA_BITS
}

/// The era and the client in such a field; 0 stands for all clients of the link.
#[inline]
pub(crate) fn split_era(field: u64) -> (u64, u32) {
    (field & ((1 << ERA_BITS) - 1), (field >> ERA_BITS) as u32)
}

/// One partition a request touches, and the primary epoch under which it was routed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Route {
    /// The partition.
    pub partition: PartitionId,
    /// Its primary epoch as the sender knew it.
    pub primary_epoch: Epoch,
}

/// What became of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Status {
    /// Executed; the body is the reply.
    Done = 0,
    /// Not executed: the routes are out of date.
    Stale = 1,
    /// No answer yet: the request waits for a lock or memory, or is in a transaction. Its timeout restarts.
    Working = 4,
    /// Not executed: the client has too many replies in flight. The body is the size of a reply that needs a
    /// memory reservation first, or empty.
    Throttled = 5,
    /// No answer yet: memory is reserved for a long request whose head has arrived; send the rest.
    Proceed = 6,
    /// No answer yet: the body lists commands that the request has run ([`crate::observation::wire::calls`]).
    Calls = 7,
}

impl Status {
    /// Whether the request was refused for now, and with it those behind it on the same partitions.
    pub(crate) fn is_refusal(self) -> bool {
        matches!(self, Status::Stale | Status::Throttled)
    }
}

/// What a request takes from its client's session; see [`Request`].
#[derive(Clone, Copy)]
pub(crate) struct ClientOptions {
    pub db: u8,
    pub version: Version,
    pub touch: bool,
    /// It has [`Scope::Replica`].
    pub is_nearby: bool,
}

/// The common case, borrowed from its frame: a request with one route and a key as its second argument.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SingleKeyRequest<'a> {
    /// Chosen by the sender, echoed in the response.
    pub id: u64,
    /// Refusals that the sender had received on this link.
    pub era: u64,
    /// Its id in the cluster, if it is to run exactly once.
    pub request_id: Option<RequestId>,
    /// Partition and primary epoch.
    pub route: Route,
    /// Database.
    pub db: u8,
    /// Protocol version of the reply.
    pub version: Version,
    /// Whether reads touch access clocks.
    pub touch: bool,
    /// Number of arguments, at least two.
    pub count: u32,
    /// The first argument.
    pub name: &'a [u8],
    /// The second argument.
    pub key: &'a [u8],
    /// The arguments from the third on, encoded.
    rest: &'a [u8],
    /// All arguments, encoded.
    argv: &'a [u8],
}

impl<'a> SingleKeyRequest<'a> {
    /// The third argument, if there is one.
    #[inline]
    pub(crate) fn third(&self) -> Option<&'a [u8]> {
        ArgvIter { bytes: self.rest }.next()
    }

    /// Bytes of its encoded arguments.
    pub(crate) fn len_bytes(&self) -> usize {
        self.argv.len()
    }

    /// Converts to a general request.
    pub(crate) fn request(&self) -> RequestRef<'a> {
        let SingleKeyRequest { db, version, touch, count, argv, .. } = *self;
        RequestRef { scope: Scope::Keys, db, version, touch, caller: None, scripts: &[], count, argv }
    }
}

/// A frame, decoded.
#[derive(Debug)]
pub(crate) enum Frame<'a> {
    /// Run this.
    Request {
        /// Chosen by the sender, echoed in the response.
        id: u64,
        /// Refusals that the sender had received on this link.
        era: u64,
        /// Its id in the cluster, if it is to run exactly once.
        request_id: Option<RequestId>,
        /// Partitions and primary epochs.
        routes: SmallVec<Route, 1>,
        /// What is asked.
        message: Received<'a>,
    },
    /// The answer to a request.
    Response {
        /// Of the request.
        id: u64,
        /// What became of it.
        status: Status,
        /// Encoded reply.
        reply: &'a [u8],
    },
    /// A message of [`replication`].
    Replication {
        /// Which partition.
        partition: PartitionId,
        /// The message.
        message: replication::Message<'a>,
    },
    /// The next bytes of a long frame.
    Piece {
        /// Bytes of the frame that come after these; [`WITHDRAWN`] if the frame is to be dropped.
        left: u32,
        /// The bytes.
        bytes: &'a [u8],
    },
    /// About keys that have changed.
    Changes(changes::Message<'a>),
    /// About a replica's memory budget.
    Credit(memory::wire::Message),
    /// About reads at replicas.
    ReplicaReads(replica_reads::Message<'a>),
    /// About latency.
    Timing(timing::Message),
    /// A [`crate::cuts::wire::Message`]: its kind and its body.
    Cuts(u8, &'a [u8]),
}

impl Frame<'_> {
    /// Whether nodes at rest send it too.
    pub(crate) fn is_periodic(&self) -> bool {
        use memory::wire::Message::{MayUse, Uses};
        matches!(self, Frame::Timing(_) | Frame::Cuts(..) | Frame::Credit(Uses { .. } | MayUse { .. }))
    }
}

/// The bytes are not a frame of this version: the link is closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Malformed;

/// The id in the start of a frame, if that is a request.
pub(crate) fn request_id(head: &[u8]) -> Option<u64> {
    let [_, _, _, _, REQUEST, rest @ ..] = head else { return None };
    rest.first_chunk().copied().map(u64::from_le_bytes)
}

/// Appends a piece of a long frame, of which `left` bytes come later.
pub(crate) fn encode_piece(out: &mut Vec<u8>, left: u32, bytes: &[u8]) {
    let start = begin(out, PIECE);
    out.extend_from_slice(&left.to_le_bytes());
    out.extend_from_slice(bytes);
    end(out, start);
}

/// Appends the request frame of a command on one key, and returns it as a request that outlives the frame.
#[inline]
pub(crate) fn encode_single_key(
    out: &mut Vec<u8>,
    id: u64,
    era: u64,
    request_id: Option<RequestId>,
    route: Route,
    options: ClientOptions,
    argv: &[&[u8]],
) -> Request {
    let ClientOptions { db, version, touch, is_nearby } = options;
    let (scope, code) = if is_nearby { (Scope::Replica, REPLICA) } else { (Scope::Keys, KEYS) };
    let (flag, id_bytes) = if request_id.is_some() { (HAS_REQUEST_ID, RequestId::BYTES) } else { (0, 0) };
    let body_bytes = id_bytes + argv.iter().map(|arg| arg.len() + 4).sum::<usize>();
    let count = u32::try_from(argv.len()).expect("arguments are few");
    let len = u32::try_from(SINGLE_KEY_HEADER_BYTES - 4 + body_bytes).expect("a frame is shorter than 4 GiB");
    let mut header = [0; SINGLE_KEY_HEADER_BYTES];
    header[0..4].copy_from_slice(&len.to_le_bytes());
    header[4] = REQUEST;
    header[5..13].copy_from_slice(&id.to_le_bytes());
    header[13..21].copy_from_slice(&era.to_le_bytes());
    (header[21], header[22], header[23]) = (code, db, bits_of(version, touch) | flag);
    header[24..28].copy_from_slice(&1u32.to_le_bytes());
    header[28..30].copy_from_slice(&route.partition.0.to_le_bytes());
    header[30..38].copy_from_slice(&route.primary_epoch.0.to_le_bytes());
    header[38..42].copy_from_slice(&count.to_le_bytes());
    out.reserve(header.len() + body_bytes);
    out.extend_from_slice(&header);
    if let Some(id) = request_id {
        out.extend_from_slice(&id.to_bytes());
    }
    let start = out.len();
    for arg in argv {
        let len = u32::try_from(arg.len()).expect("an argument is shorter than 4 GiB");
        out.extend_from_slice(&len.to_le_bytes());
        out.extend_from_slice(arg);
    }
    let argv = Argv { count, bytes: ArgvBytes::from_slice(&out[start..]) };
    Request { db, version, touch, ..Request::internal(scope, argv) }
}

pub(super) fn bits_of(version: Version, touch: bool) -> u8 {
    u8::from(version == Version::Resp3) | (u8::from(touch) << 1)
}

/// Appends a response frame. A reply that is too long for one becomes an error, which the client gets.
#[inline]
pub(crate) fn encode_response(out: &mut Vec<u8>, id: u64, status: Status, reply: &[u8]) {
    let reply = if reply.len() > FRAME_BYTES_MAX - RESPONSE_HEADER_BYTES { TOO_LONG } else { reply };
    out.reserve(RESPONSE_HEADER_BYTES + reply.len());
    out.extend_from_slice(&response_head(id, status, reply.len()));
    out.extend_from_slice(reply);
}

/// The header for a reply that fits in a frame.
#[inline]
pub(crate) fn response_head(id: u64, status: Status, reply_len: usize) -> [u8; RESPONSE_HEADER_BYTES] {
    let len = u32::try_from(RESPONSE_HEADER_BYTES - 4 + reply_len).expect("it fits a frame");
    let mut header = [0; RESPONSE_HEADER_BYTES];
    header[0..4].copy_from_slice(&len.to_le_bytes());
    header[4] = RESPONSE;
    header[5..13].copy_from_slice(&id.to_le_bytes());
    header[13] = status as u8;
    header
}

/// Appends a replication frame.
pub(crate) fn encode_replication(
    out: &mut Vec<u8>,
    partition: PartitionId,
    message: &replication::Message<'_>,
) {
    let start = begin(out, REPLICATION);
    out.extend_from_slice(&partition.0.to_le_bytes());
    replication::encode(out, message);
    end(out, start);
}

pub(crate) fn begin(out: &mut Vec<u8>, kind: u8) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0, 0, 0, 0, kind]);
    start
}

pub(crate) fn end(out: &mut [u8], start: usize) {
    end_before(out, start, 0);
}

/// Ends a frame of which `more` bytes follow.
pub(super) fn end_before(out: &mut [u8], start: usize, more: usize) {
    let len = u32::try_from(out.len() + more - start - 4).expect("a frame is shorter than 4 GiB");
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
}

/// How many bytes the first frame of `input` lacks, as far as its length has arrived.
pub(crate) fn missing_bytes(input: &[u8]) -> usize {
    input
        .split_first_chunk()
        .map_or(0, |(len, body)| (u32::from_le_bytes(*len) as usize).saturating_sub(body.len()))
}

#[cfg(test)]
mod tests;
