//! Frames that report key changes to nodes with tracking clients (`CLIENT TRACKING`).
//!
//! While there is a listener, every partition records the keys that it changes, under its lock. The worker
//! that replicates the partition hands them to the listeners (`shared::listeners`): local workers that have
//! tracking clients, and links over which other nodes have subscribed. See `docs/internals/design/0013-tracking.md`.

use crate::base::invalidation::{Change, Heard};
use crate::base::{Owner, ReplyTo, SlabId};
use crate::wire::{Malformed, frame};

/// Kinds of frames, beside those of [`crate::wire::frame`].
const CHANGES: u8 = 4;
const LISTEN: u8 = 5;
/// The length that stands for all keys.
const ALL_KEYS: u32 = u32::MAX;
/// The length of an entry that is no change: its number is the database of the changes after it.
const DATABASE: u32 = u32::MAX - 1;
/// With more unsent bytes than this, each further batch is replaced by "all keys have changed".
pub(crate) const UNSENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Whether a frame names the databases of its changes, as it may from [`cluster::FeatureLevel::V0_2`] on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    KeysOnly,
    WithDatabases,
}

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
pub(crate) fn encode(out: &mut Vec<u8>, worker: u16, key: SlabId, changes: &[Change], form: Form) {
    let anything = [Change { db: 0, key: None, by: None }];
    let changes = if out.len() > UNSENT_BYTES_MAX { &anything[..] } else { changes };
    let start = frame::begin(out, CHANGES);
    let mut db = None;
    for change in changes {
        if form == Form::WithDatabases && db.replace(change.db) != Some(change.db) {
            out.extend_from_slice(&u64::from(change.db).to_le_bytes());
            out.extend_from_slice(&DATABASE.to_le_bytes());
        }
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

/// Decodes changes, each with the id of the request that caused it, or 0.
pub(crate) fn decode(mut bytes: &[u8]) -> Result<Vec<Heard<'_, u64>>, Malformed> {
    let mut changes = Vec::new();
    let mut db = None;
    while let Some((number, rest)) = bytes.split_first_chunk::<8>() {
        let number = u64::from_le_bytes(*number);
        let (len, rest) = rest.split_first_chunk::<4>().ok_or(Malformed)?;
        bytes = rest;
        match u32::from_le_bytes(*len) {
            DATABASE => db = Some(u8::try_from(number).map_err(|_| Malformed)?),
            ALL_KEYS => changes.push(Heard { by: number, db, key: None }),
            len => {
                let key = bytes.split_off(..len as usize).ok_or(Malformed)?;
                changes.push(Heard { by: number, db, key: Some(key) });
            }
        }
    }
    if bytes.is_empty() { Ok(changes) } else { Err(Malformed) }
}
