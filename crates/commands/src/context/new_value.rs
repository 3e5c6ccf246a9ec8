//! The value that a command such as SUNIONSTORE computes. It is stored at once, or left to the caller in parts.

use super::WriteCtx;
use crate::error::{CommandError, NO_ROOM, Outcome, copies};
use effect::{Effect, ElementsBuilder, Kind, RecordBuilder};
use rdb::Restored;
use std::collections::VecDeque;
use stdx::Wall;

/// The least memory that a member of a large set or sorted set takes beside its bytes.
const MEMBER_BYTES: usize = 12;

/// As in Redis, a write may take a node above `maxmemory`, but not by more than this and its own size.
const UNCHECKED_BYTES_MAX: u64 = 1024 * 1024;
/// Less growth than this is allowed even to a node that is overdrawn.
const SMALL_GROWTH_BYTES: u64 = 1024;

/// A result as the effects that stage it.
#[derive(Debug, Default)]
pub struct Parts {
    /// Its name while it is staged.
    pub name: Vec<u8>,
    /// The size of a part. A result of one part is stored as usual.
    pub part_bytes: usize,
    /// A result of more `bytes` is only counted.
    pub bytes_max: u64,
    /// The key that is to get it, if the command has left it here.
    pub key: Option<Vec<u8>>,
    /// The parts.
    pub effects: VecDeque<Box<[u8]>>,
    /// Their size.
    pub bytes: u64,
    /// About the least memory that the value will take.
    pub memory_bytes: u64,
}

impl Parts {
    fn push(&mut self, effect: &Effect<'_>) {
        let mut part = RecordBuilder::new();
        part.push(effect);
        self.bytes += part.bytes().len() as u64;
        if self.bytes <= self.bytes_max {
            self.effects.push_back(part.bytes().into());
        } else {
            self.effects.clear();
        }
    }
}

/// A collection that is being computed.
pub(crate) struct NewValue {
    db: u8,
    kind: Kind,
    /// Those that are in no part yet.
    elements: ElementsBuilder,
    len: usize,
    parts: Option<Box<Parts>>,
}

impl NewValue {
    /// Adds a member to a set, or an element to a list.
    pub(crate) fn push(&mut self, element: &[u8]) {
        self.elements.push(element);
        self.len += 1;
        if self
            .parts
            .as_ref()
            .is_some_and(|parts| self.elements.elements().encoded_bytes() >= parts.part_bytes)
        {
            self.end_part();
        }
    }

    /// Adds a member to a sorted set.
    pub(crate) fn push_scored(&mut self, score: f64, member: &[u8]) {
        self.elements.push(&score.to_le_bytes());
        self.push(member);
    }

    fn end_part(&mut self) {
        let NewValue { db, kind, len, .. } = *self;
        let Some(parts) = &mut self.parts else { return };
        let built = std::mem::take(&mut self.elements);
        let (key, elements) = (&parts.name.clone(), built.elements());
        parts.push(&match kind {
            _ if parts.bytes == 0 => Effect::SetCollection { db, key, kind, elements, expire_at: None },
            Kind::List => {
                let revision = parts.effects.len().saturating_sub(1) as u64;
                Effect::SpliceList {
                    db,
                    key,
                    revision,
                    index: (len - elements.len()) as u64,
                    removed: 0,
                    elements,
                }
            }
            _ => Effect::PutElements { db, key, kind, elements },
        });
    }
}

impl WriteCtx<'_> {
    /// Refuses to make the key's value so large if that cannot fit.
    #[inline]
    pub(crate) fn check_room(&self, key: &[u8], bytes: u64) -> Outcome<()> {
        if bytes > SMALL_GROWTH_BYTES
            && let Some(room) = &self.set.of_ref(key).0.store.room
            && (bytes > UNCHECKED_BYTES_MAX || room.is_overdrawn())
            && let held = self.peek(key).map_or(0, |entry| entry.plain_memory_bytes())
            && bytes > held + SMALL_GROWTH_BYTES
            && (room.is_overdrawn() || bytes > held + UNCHECKED_BYTES_MAX && !room.allows(held, bytes))
        {
            return Err(CommandError::Bare(NO_ROOM));
        }
        Ok(())
    }

    /// Sets the key to a value that the caller has in memory of its own. That is freed before the value is stored,
    /// so a large one is in two places at a time, not three. Unless it `is_exact`, it may get its store's TTL.
    pub(crate) fn store_owned(
        &mut self,
        key: &[u8],
        value: Restored,
        expire_at: Option<Wall>,
        is_exact: bool,
    ) {
        let (db, now) = (self.db, self.now);
        let default = self.default_deadline(key).filter(|_| !is_exact && expire_at.is_none());
        let mut record = RecordBuilder::new();
        record.push(&value.effect(db, key, expire_at.or(default)));
        drop(value);
        let (access, at) = self.set.of(key);
        let logs = std::mem::replace(&mut access.log, false);
        effect::decode(record.bytes()).flatten().for_each(|effect| access.emit_exactly(&effect, at, now));
        access.log = logs;
        if logs {
            access.record.absorb(record);
        }
        if default.is_some() {
            access.mark_default_ttl(db, key, at, now);
        }
    }

    /// An empty set, sorted set or list.
    pub(crate) fn new_value(&mut self, kind: Kind) -> NewValue {
        let mut elements = ElementsBuilder::new();
        if kind == Kind::List {
            // Its revision.
            elements.push(&0u64.to_le_bytes());
        }
        NewValue { db: self.db, kind, elements, len: 0, parts: self.parts.take() }
    }

    /// Sets the key to this collection, without a TTL, and returns its length. An empty one leaves no key.
    pub(crate) fn store_value(&mut self, key: &[u8], mut value: NewValue) -> Outcome<i64> {
        let NewValue { db, kind, len, .. } = value;
        if value.parts.as_ref().is_some_and(|parts| parts.bytes > 0) && !value.elements.elements().is_empty()
        {
            value.end_part();
        }
        if let Some(parts) = value.parts.filter(|parts| parts.bytes > 0) {
            self.leave_parts(key, parts, if kind == Kind::List { 0 } else { len * MEMBER_BYTES });
        } else if len > 0 {
            let elements = value.elements.elements();
            copies(elements.encoded_bytes())?;
            self.emit(Effect::SetCollection { db, key, kind, elements, expire_at: None });
        } else {
            self.bury_expired(key);
            if self.peek(key).is_some() {
                self.remove(key);
            }
        }
        Ok(len as i64)
    }

    /// Sets the key to a string of `len` bytes, without a TTL. `compute` gives any range of it.
    pub(crate) fn store_string(
        &mut self,
        key: &[u8],
        len: usize,
        compute: impl Fn(&Self, std::ops::Range<usize>) -> Vec<u8>,
    ) {
        let Some(mut parts) = self.parts.take().filter(|parts| len > parts.part_bytes) else {
            return self.set_string(key, &compute(self, 0..len), None);
        };
        let name = parts.name.clone();
        // From its end, so that it is allocated once.
        for start in (0..len).step_by(parts.part_bytes).rev() {
            let bytes = compute(self, start..len.min(start + parts.part_bytes));
            parts.push(&Effect::Splice { db: self.db, key: &name, offset: start as u64, bytes: &bytes });
        }
        self.leave_parts(key, parts, 0);
    }

    fn leave_parts(&mut self, key: &[u8], mut parts: Box<Parts>, overhead_bytes: usize) {
        parts.key = Some(key.to_vec());
        parts.memory_bytes = parts.bytes + overhead_bytes as u64;
        self.parts = Some(parts);
    }
}
