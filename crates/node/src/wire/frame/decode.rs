//! Frames are read in place, and nothing in them is trusted.

use super::HAS_REQUEST_ID;
use super::{KEYS, PIECE, REPLICATION, REQUEST, RESPONSE, SINGLE_KEY_HEADER_BYTES};
use crate::base::ArgvIter;
use crate::base::RequestId;
use crate::cuts;
use crate::memory;
use crate::observation::wire::timing;
use crate::wire::{
    FRAME_BYTES_MAX, Frame, Malformed, RequestRef, Route, Scope, SingleKeyRequest, Status, changes, message,
    replica_reads,
};
use protocol::Version;
use smallvec::SmallVec;
use stdx::{Epoch, PartitionId};

fn versions_of(bits: u8) -> (Version, bool) {
    (if bits & 1 == 1 { Version::Resp3 } else { Version::Resp2 }, bits & 2 != 0)
}

/// Like [`decode`], but only for a complete request with one route and at least two arguments.
#[inline]
pub(crate) fn decode_single_key(bytes: &[u8]) -> Option<(SingleKeyRequest<'_>, usize)> {
    let header: &[u8; SINGLE_KEY_HEADER_BYTES] = bytes.first_chunk()?;
    let len = u32::from_le_bytes(*header.first_chunk()?) as usize;
    if header[4] != REQUEST || header[21] != KEYS || header[24..28] != [1, 0, 0, 0] || len > FRAME_BYTES_MAX {
        return None;
    }
    let mut body = Reader { bytes: bytes.get(SINGLE_KEY_HEADER_BYTES..len + 4)? };
    let mut reader = Reader { bytes: header.get(5..)? };
    let id = reader.u64().ok()?;
    let era = reader.u64().ok()?;
    let _scope = reader.u8().ok()?;
    let db = reader.u8().ok()?;
    let bits = reader.u8().ok()?;
    let _routes = reader.u32().ok()?;
    let route =
        Route { partition: PartitionId(reader.u16().ok()?), primary_epoch: Epoch(reader.u64().ok()?) };
    let count = reader.u32().ok()?;
    let request_id = body.request_id(bits).ok()?;
    let argv = body.bytes;
    let mut iter = ArgvIter { bytes: argv };
    let name = iter.next()?;
    let key = iter.next()?;
    let rest = iter.bytes;
    let mut left = 2u32;
    let mut seen = 0usize;
    for arg in iter {
        left += 1;
        seen += arg.len() + 4;
    }
    if left != count || seen != rest.len() {
        return None;
    }
    let (version, touch) = versions_of(bits);
    Some((
        SingleKeyRequest { id, era, request_id, route, db, version, touch, count, name, key, rest, argv },
        len + 4,
    ))
}

/// Decodes the first frame of `bytes`; `None` while it is incomplete. Also returns its length.
#[inline(always)]
pub(crate) fn decode(bytes: &[u8]) -> Result<Option<(Frame<'_>, usize)>, Malformed> {
    let Some((len, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
    let len = u32::from_le_bytes(*len) as usize;
    if len == 0 || len > FRAME_BYTES_MAX {
        return Err(Malformed);
    }
    let Some(body) = rest.get(..len) else { return Ok(None) };
    let mut reader = Reader { bytes: body };
    let frame = match reader.u8()? {
        REQUEST => decode_request(&mut reader)?,
        RESPONSE => {
            let id = reader.u64()?;
            let status = match reader.u8()? {
                0 => Status::Done,
                1 => Status::Stale,
                4 => Status::Working,
                5 => Status::Throttled,
                6 => Status::Proceed,
                7 => Status::Calls,
                _ => return Err(Malformed),
            };
            Frame::Response { id, status, reply: reader.bytes }
        }
        REPLICATION => {
            let partition = PartitionId(reader.u16()?);
            let message = replication::decode(reader.bytes).map_err(|_| Malformed)?;
            Frame::Replication { partition, message }
        }
        PIECE => Frame::Piece { left: reader.u32()?, bytes: reader.bytes },
        kind @ (memory::wire::USES..=memory::wire::WANTS_TO_STOP | memory::wire::HAS_GROWN) => {
            Frame::Credit(memory::wire::Message::decode(kind, reader.bytes)?)
        }
        kind @ replica_reads::SETTINGS..=replica_reads::ACCESSES => {
            Frame::ReplicaReads(replica_reads::Message::decode(kind, reader.bytes)?)
        }
        kind @ timing::PING..=timing::SPENT => Frame::Timing(timing::Message::decode(kind, reader.bytes)?),
        kind @ (cuts::wire::CLOCK | cuts::wire::REPORT) => Frame::Cuts(kind, reader.bytes),
        kind => Frame::Changes(changes::message(kind, reader.bytes)?),
    };
    Ok(Some((frame, len + 4)))
}

#[inline(always)]
fn decode_request<'a>(reader: &mut Reader<'a>) -> Result<Frame<'a>, Malformed> {
    let id = reader.u64()?;
    let era = reader.u64()?;
    let code = reader.u8()?;
    let db = reader.u8()?;
    let bits = reader.u8()?;
    let (version, touch) = versions_of(bits);
    let count = reader.u32()? as usize;
    let mut routes: SmallVec<Route, 1> = SmallVec::with_capacity(count.min(reader.bytes.len() / 10));
    for _ in 0..count {
        let route = Route { partition: PartitionId(reader.u16()?), primary_epoch: Epoch(reader.u64()?) };
        // Partitions are locked in this order, each once.
        if routes.last().is_some_and(|last| last.partition >= route.partition) {
            return Err(Malformed);
        }
        routes.push(route);
    }
    let count = reader.u32()?;
    let request_id = reader.request_id(bits)?;
    let argv = reader.bytes;
    let mut left = 0u32;
    let mut seen = 0usize;
    for arg in (ArgvIter { bytes: argv }) {
        left += 1;
        seen += arg.len() + 4;
    }
    if left != count || seen != argv.len() || count == 0 {
        return Err(Malformed);
    }
    let whole =
        RequestRef { scope: Scope::Keys, db, version, touch, caller: None, scripts: &[], count, argv };
    Ok(Frame::Request {
        id,
        era,
        request_id,
        routes,
        message: message::decode::decode(code, whole).ok_or(Malformed)?,
    })
}

struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (head, rest) = self.bytes.split_first_chunk::<N>().ok_or(Malformed)?;
        self.bytes = rest;
        Ok(*head)
    }

    #[inline]
    fn request_id(&mut self, flags: u8) -> Result<Option<RequestId>, Malformed> {
        (flags & HAS_REQUEST_ID != 0).then(|| self.array().map(RequestId::from_bytes)).transpose()
    }

    fn u8(&mut self) -> Result<u8, Malformed> {
        Ok(self.array::<1>()?[0])
    }

    fn u16(&mut self) -> Result<u16, Malformed> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    fn u32(&mut self) -> Result<u32, Malformed> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    fn u64(&mut self) -> Result<u64, Malformed> {
        Ok(u64::from_le_bytes(self.array()?))
    }
}
