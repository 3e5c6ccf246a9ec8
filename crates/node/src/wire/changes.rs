//! What has changed, on its way to those who keep copies of values (`CLIENT TRACKING`).
//!
//! While anybody listens, every partition notes the names of the keys that its records change, under the lock under which they
//! change. The worker that replicates the partition hands them to the [`Listener`]s: workers of this node that have tracking clients,
//! and links over which workers of other nodes have asked for it. What the protocol rests on is in `docs/design`.

use super::frame::Malformed;
use crate::base::invalidation::Change;
use crate::base::reply_to::{Owner, ReplyTo};
use crate::base::slab::SlabId;
use crate::wire::frame;

/// Kinds of frames, beside those of [`crate::wire::frame`].
const CHANGES: u8 = 4;
const LISTEN: u8 = 5;
/// The length that stands for all keys.
const ALL_KEYS: u32 = u32::MAX;
/// Who has more bytes than this to read hears of each further batch only that anything may have changed.
pub(crate) const UNSENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// What a frame says about changes.
#[derive(Debug)]
pub(crate) enum Message<'a> {
    /// These have happened, encoded.
    Happened(&'a [u8]),
    /// The other end wants to know of them, or no longer.
    Listen(bool),
}

/// The message of a frame of this kind.
pub(crate) fn message(kind: u8, body: &[u8]) -> Result<Message<'_>, Malformed> {
    match (kind, body) {
        (CHANGES, body) => Ok(Message::Happened(body)),
        (LISTEN, [on]) => Ok(Message::Listen(*on != 0)),
        _ => Err(Malformed),
    }
}

/// Appends the frame that asks for changes, or for no more of them.
pub(crate) fn encode_listen(out: &mut Vec<u8>, on: bool) {
    let start = frame::begin(out, LISTEN);
    out.push(u8::from(on));
    frame::end(out, start);
}

/// Appends a frame of changes to what is sent over the link `key` of a worker: of each the id of the request over that link that
/// made it, or 0, and the key.
pub(crate) fn encode(out: &mut Vec<u8>, (worker, key): (u16, SlabId), changes: &[Change]) {
    let anything = [Change { key: None, by: None }];
    let changes = if out.len() > UNSENT_BYTES_MAX { &anything[..] } else { changes };
    let start = frame::begin(out, CHANGES);
    for change in changes {
        // Each worker numbers its links for itself.
        let is_from_there = |by: &ReplyTo| by.worker == worker && by.owner == Owner::Link(key);
        let id = change.by.filter(is_from_there).map_or(0, |by| by.slot);
        out.extend_from_slice(&id.to_le_bytes());
        let len = change
            .key()
            .map_or(ALL_KEYS, |key| u32::try_from(key.len()).expect("a key is shorter than 4 GiB"));
        out.extend_from_slice(&len.to_le_bytes());
        out.extend_from_slice(change.key().unwrap_or_default());
    }
    frame::end(out, start);
}

/// Changes as another node tells them.
pub(crate) type Heard<'a> = Vec<(u64, Option<&'a [u8]>)>;

/// The changes of a frame: of each the id of the request that made it, or 0, and the key, or `None` for any.
pub(crate) fn decode(mut bytes: &[u8]) -> Result<Heard<'_>, Malformed> {
    let mut changes = Vec::new();
    while let Some((id, rest)) = bytes.split_first_chunk::<8>() {
        let (len, rest) = rest.split_first_chunk::<4>().ok_or(Malformed)?;
        let (key, rest) = match u32::from_le_bytes(*len) {
            ALL_KEYS => (None, rest),
            len => {
                let (key, rest) = rest.split_at_checked(len as usize).ok_or(Malformed)?;
                (Some(key), rest)
            }
        };
        changes.push((u64::from_le_bytes(*id), key));
        bytes = rest;
    }
    if bytes.is_empty() { Ok(changes) } else { Err(Malformed) }
}
