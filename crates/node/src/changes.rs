//! What has changed, on its way to those who keep copies of values (`CLIENT TRACKING`).
//!
//! While anybody listens, every partition notes the names of the keys that its records change, under the lock under which they
//! change. The worker that replicates the partition hands them to the [`Listener`]s: workers of this node that have tracking clients,
//! and links over which workers of other nodes have asked for it. What the protocol rests on is in `docs/design`.

use crate::cells::Cell;
use crate::frame::{self, Malformed};
use crate::shared::Shared;
use crate::target::{Key, Owner, Target};
use crate::tracking::Figures;
use parking_lot::RwLock;
use smallvec::SmallVec;
use std::sync::atomic::{AtomicBool, Ordering};

/// Kinds of frames, beside those of [`crate::frame`].
const CHANGES: u8 = 4;
const LISTEN: u8 = 5;
/// The length that stands for all keys.
const ALL_KEYS: u32 = u32::MAX;
/// Who has more bytes than this to read hears of each further batch only that anything may have changed.
const UNSENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// One change.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// The key; `None` if it may be any.
    key: Option<Box<[u8]>>,
    /// Whose command it was, if that is known.
    by: Option<Target>,
}

impl Change {
    pub(crate) fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    pub(crate) fn by(&self) -> Option<Target> {
        self.by
    }
}

/// Changes of one partition that nobody has been told of.
#[derive(Debug, Default)]
pub(crate) struct Unheard {
    changes: Vec<Change>,
    /// Where those of the last record begin.
    last: usize,
}

impl Unheard {
    /// Notes the keys of a record's effects.
    pub(crate) fn note(&mut self, effects: &[u8]) {
        self.last = self.changes.len();
        for effect in effect::decode(effects).flatten().filter(effect::Effect::changes_keys) {
            let key = effect.key();
            let is_same = |change: &Change| change.key() == key;
            if !self.changes.get(self.last..).and_then(<[Change]>::last).is_some_and(is_same) {
                self.changes.push(Change { key: key.map(Box::from), by: None });
            }
        }
    }

    /// Says whose command the last record was of.
    pub(crate) fn made_by(&mut self, target: Target) {
        self.changes[self.last..].iter_mut().for_each(|change| change.by = Some(target));
    }

    /// Moves all of them behind others.
    pub(crate) fn take(&mut self, into: &mut Vec<Change>) {
        self.last = 0;
        into.append(&mut self.changes);
    }
}

/// Who is told of all changes: a worker of this node for its own clients, or the other end of one of its links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Listener {
    pub(crate) worker: u16,
    pub(crate) link: Option<Key>,
}

/// All listeners of a node.
#[derive(Debug)]
pub(crate) struct Listeners {
    all: RwLock<SmallVec<[Listener; 4]>>,
    /// Whether partitions that are made from now on note changes.
    has_any: AtomicBool,
    /// What INFO says of the clients that keep copies, by worker.
    pub(crate) figures: Vec<Figures>,
}

impl Listeners {
    /// None, on a node of so many workers.
    pub(crate) fn new(workers: usize) -> Listeners {
        let figures = (0..workers).map(|_| Figures::default()).collect();
        Listeners { all: RwLock::default(), has_any: AtomicBool::new(false), figures }
    }

    pub(crate) fn all(&self) -> SmallVec<[Listener; 4]> {
        self.all.read().clone()
    }

    /// Whether anybody listens.
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    /// What a new partition begins with.
    pub(crate) fn unheard(&self) -> Option<Box<Unheard>> {
        self.has_any.load(Ordering::SeqCst).then(Box::default)
    }
}

impl Shared {
    /// From when this returns on, `listener` is told of every change, or no longer.
    pub(crate) fn listen(&self, listener: Listener, on: bool) {
        let mut all = self.listeners.all.write();
        let had_any = !all.is_empty();
        all.retain(|other| *other != listener);
        if on {
            all.push(listener);
        }
        if had_any != all.is_empty() {
            return;
        }
        // First this, then the partitions: those that are made meanwhile look at it.
        self.listeners.has_any.store(on, Ordering::SeqCst);
        let set = |cell: Cell<'_>| cell.state.lock().unheard = on.then(Box::default);
        self.cells().iter().for_each(set);
    }
}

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
pub(crate) fn encode(out: &mut Vec<u8>, (worker, key): (u16, Key), changes: &[Change]) {
    let anything = [Change { key: None, by: None }];
    let changes = if out.len() > UNSENT_BYTES_MAX { &anything[..] } else { changes };
    let start = frame::begin(out, CHANGES);
    for change in changes {
        // Each worker numbers its links for itself.
        let is_from_there = |by: &Target| by.worker == worker && by.owner == Owner::Link(key);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Frame;
    use effect::{Cause, Effect, RecordBuilder};

    fn unheard() -> Unheard {
        let mut unheard = Unheard::default();
        let mut record = RecordBuilder::new();
        for key in [b"a", b"a", b"b"] {
            record.push(&Effect::Remove { db: 0, key, cause: Cause::Deleted });
        }
        unheard.note(record.bytes());
        record.clear();
        record.push(&Effect::Transaction { id: [1; 16], record: b"no change of keys" });
        unheard.note(record.bytes());
        record.clear();
        record.push(&Effect::Flush { db: 1 });
        record.push(&Effect::Flush { db: 2 });
        unheard.note(record.bytes());
        unheard
    }

    #[test]
    fn a_key_once_for_each_record_and_whose_it_was() {
        let (link, other) = (Key { index: 3, generation: 9 }, Key { index: 4, generation: 9 });
        let mut unheard = unheard();
        unheard.made_by(Target { worker: 0, owner: Owner::Link(link), slot: 77 });
        let mut changes = Vec::new();
        unheard.take(&mut changes);
        unheard.made_by(Target { worker: 0, owner: Owner::Link(link), slot: 78 });
        for (to, id) in [((0, link), 77), ((0, other), 0), ((1, link), 0)] {
            let mut out = Vec::new();
            encode(&mut out, to, &changes);
            let Ok(Some((Frame::Changes(Message::Happened(body)), len))) = frame::decode(&out) else {
                panic!("no changes")
            };
            assert_eq!(len, out.len());
            let expected = [(0, Some(&b"a"[..])), (0, Some(b"b")), (id, None)];
            assert_eq!(decode(body).as_deref(), Ok(&expected[..]));
            for cut in 1..body.len() {
                assert!(
                    decode(&body[..cut]).is_ok_and(|some| some[..] == expected[..some.len()])
                        || decode(&body[..cut]).is_err()
                );
            }
        }
    }

    #[test]
    fn who_does_not_read_hears_only_that_something_changed() {
        let mut changes = Vec::new();
        unheard().take(&mut changes);
        let mut out = vec![0; UNSENT_BYTES_MAX + 1];
        encode(&mut out, (0, Key { index: 0, generation: 1 }), &changes);
        let Ok(Some((Frame::Changes(Message::Happened(body)), _))) =
            frame::decode(&out[UNSENT_BYTES_MAX + 1..])
        else {
            panic!("no changes")
        };
        assert_eq!(decode(body).as_deref(), Ok(&[(0, None)][..]));
    }
}
