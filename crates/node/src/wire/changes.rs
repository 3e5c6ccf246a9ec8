//! Frames that report key changes to nodes with tracking clients (`CLIENT TRACKING`).
//!
//! While there is a listener, every partition records the keys that it changes, under its lock. The worker
//! that replicates the partition hands them to the listeners (`shared::listeners`): local workers that have
//! tracking clients, and links over which other nodes have subscribed. See `docs/design/0013-tracking.md`.

use crate::base::invalidation::Change;
use crate::base::{Owner, ReplyTo, SlabId};
use crate::wire::{Malformed, frame};

/// Kinds of frames, beside those of [`crate::wire::frame`].
const CHANGES: u8 = 4;
const LISTEN: u8 = 5;
/// The length that stands for all keys.
const ALL_KEYS: u32 = u32::MAX;
/// With more unsent bytes than this, each further batch is replaced by "all keys have changed".
pub(crate) const UNSENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// What a frame says about changes.
#[derive(Debug)]
pub(crate) enum Message<'a> {
    /// Encoded changes.
    Happened(&'a [u8]),
    /// The other end subscribes to changes, or unsubscribes.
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

/// Appends a frame of changes for a worker's link `key`. Each has the id of the request on that link that
/// caused it, or 0, and the key.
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

/// Changes received from another node.
pub(crate) type Heard<'a> = Vec<(u64, Option<&'a [u8]>)>;

/// Decodes changes: the id of the request that caused each, or 0, and its key, or `None` for all.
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
