//! Snapshots of large filters and JSON documents, whose changes need the whole value.
//!
//! The sender gives the value as it was at its first part. If a command changes it before the last, the parts that
//! are left are copied first (copy-on-write). The receiver keeps the changes, and applies them at the end.

use super::changes::KeyChange;
use crate::Partition;
use crate::key_record::KeyRecord;
use crate::parts::read_part;
use effect::{Effect, RecordBuilder};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use stdx::{Wall, planted};

/// Values of one partition that are being sent. Beyond this, the one that has rested longest starts over.
const SENT_MAX: usize = 16;

/// The values that are being sent, the one with the latest part last.
#[derive(Debug, Default)]
pub(super) struct Outgoing(RefCell<Vec<Sent>>);

#[derive(Debug)]
pub(super) struct Sent {
    id: u64,
    db: u8,
    key: Vec<u8>,
    part_bytes: usize,
    /// Empty once the value has been read to its end.
    position: Vec<u64>,
    /// Parts that were read ahead of a change.
    rest: VecDeque<Box<[u8]>>,
}

/// The value that is being received.
#[derive(Debug)]
pub(super) struct Incoming {
    db: u8,
    key: Vec<u8>,
    value: Partition,
    changes: RecordBuilder,
}

impl Outgoing {
    #[inline]
    pub(super) fn is_empty(&mut self) -> bool {
        self.0.get_mut().is_empty()
    }

    pub(super) fn end_in(&mut self, db: u8) {
        self.0.get_mut().retain(|sent| sent.db != db);
    }

    /// `None` if its key has lost that value.
    pub(super) fn take(&self, id: u64) -> Option<Sent> {
        self.0.borrow_mut().extract_if(.., |sent| sent.id == id).next()
    }
}

impl Sent {
    pub(super) fn begin(db: u8, record: &KeyRecord, part_bytes: usize) -> Sent {
        static BEGUN: AtomicU64 = AtomicU64::new(1);
        let id = BEGUN.fetch_add(1, Ordering::Relaxed);
        Sent { id, db, key: record.key().to_vec(), part_bytes, position: Vec::new(), rest: VecDeque::new() }
    }

    fn read(&mut self, record: &KeyRecord) -> Box<[u8]> {
        let mut part = RecordBuilder::new();
        read_part(self.db, &self.key, record, &mut self.position, self.part_bytes, &mut part);
        part.bytes().into()
    }
}

impl Incoming {
    /// Keeps an effect if it changes the value.
    #[cold]
    pub(super) fn note(&mut self, effect: &Effect<'_>) {
        if effect.needs_whole_value()
            && effect.db() == self.db
            && effect.key() == Some(&self.key)
            && !planted("lose-changes-between-parts")
        {
            self.changes.push(effect);
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.value.memory_bytes()
    }
}

impl Partition {
    /// Frees what is kept for snapshots that were given up. Those in progress would repeat their current value.
    pub fn end_snapshots(&mut self) {
        if !self.outgoing.is_empty() {
            self.outgoing = Outgoing::default();
        }
        self.refresh_write_path();
    }

    /// Memory that is kept for snapshots in progress.
    pub fn snapshot_bytes(&self) -> usize {
        let rest: usize = self.outgoing.0.borrow().iter().map(|sent| sent.rest.len() * sent.part_bytes).sum();
        rest + self.incoming.as_ref().map_or(0, |incoming| incoming.changes.bytes().len())
    }

    /// Pushes the next part. Returns the id by which to go on, unless it was the last.
    pub(super) fn send_part(
        &self,
        mut sent: Sent,
        record: &KeyRecord,
        expire_at: Option<Wall>,
        out: &mut RecordBuilder,
    ) -> Option<u64> {
        let Sent { id, db, .. } = sent;
        let part = sent.rest.pop_front().unwrap_or_else(|| sent.read(record));
        if !part.is_empty() {
            out.push(&Effect::Load { db, effects: &part });
        }
        if sent.position.is_empty() && sent.rest.is_empty() {
            out.push(&Effect::Install { db, key: record.key(), name: b"", expire_at });
            return None;
        }
        let mut all = self.outgoing.0.borrow_mut();
        if all.len() >= SENT_MAX {
            all.remove(0);
        }
        all.push(sent);
        self.has_slow_writes.set(true);
        Some(id)
    }

    /// Call before a key changes. A rollback needs nothing: no part is read between a change and its rollback.
    #[cold]
    pub(super) fn protect_outgoing(&self, db: u8, key: &[u8], change: KeyChange<'_>) {
        let is_it = |sent: &Sent| sent.db == db && sent.key == key;
        let mut all = self.outgoing.0.borrow_mut();
        match change {
            KeyChange::Value | KeyChange::Part | KeyChange::Removal => all.retain(|sent| !is_it(sent)),
            KeyChange::Edit if let Some(record) = self.record(db, key) => {
                let plain = self.plain_copy(db, record);
                let record = plain.as_ref().unwrap_or(record);
                for sent in all.iter_mut().filter(|sent| is_it(sent)) {
                    while !sent.position.is_empty() {
                        let part = sent.read(record);
                        sent.rest.push_back(part);
                    }
                }
            }
            _ => {}
        }
    }

    /// Applies an [`Effect::Load`]; false if it is corrupt.
    #[cold]
    pub(super) fn load(&mut self, db: u8, effects: &[u8]) -> bool {
        if effects.is_empty() {
            self.drop_incoming();
        }
        effect::decode(effects).all(|effect| {
            let Ok(effect) = effect else { return false };
            if let Effect::SetFilter { key, .. } | Effect::SetCollection { key, .. } = effect {
                self.drop_incoming();
                let value = Partition::new(self.hash_seed);
                self.incoming =
                    Some(Box::new(Incoming { db, key: key.to_vec(), value, changes: RecordBuilder::new() }));
                self.refresh_write_path();
            }
            self.incoming
                .as_mut()
                .is_some_and(|it| effect.key() == Some(&it.key) && it.value.apply_unfinished(&effect))
        })
    }

    /// The value that has been received, brought up to date.
    pub(super) fn take_incoming(&mut self) -> Option<KeyRecord> {
        let Incoming { db, key, mut value, changes } = *self.incoming.take()?;
        self.refresh_write_path();
        effect::decode(changes.bytes())
            .flatten()
            .all(|effect| value.apply_unfinished(&effect))
            .then(|| value.take_record(db, &key))?
    }

    pub(super) fn drop_incoming(&mut self) {
        if let Some(incoming) = self.incoming.take() {
            self.discard_partition(incoming.value);
            self.refresh_write_path();
        }
    }
}
