//! The keys that a partition has changed, until they are sent to the clients that cache them.

use super::State;
use crate::base::Owner;
use crate::base::ReplyTo;
use crate::base::invalidation::Change;
use std::collections::HashMap;
use stdx::PartitionId;
use store::Partition;

/// Changes of one partition for which no invalidation has been sent yet.
#[derive(Debug, Default)]
pub(crate) struct PendingInvalidations {
    changes: Vec<Change>,
    /// Where those of the last record begin.
    last: usize,
    skips_next: bool,
    /// Those that wait for a commit, by its notification.
    held: HashMap<ReplyTo, Vec<Change>>,
}

impl PendingInvalidations {
    /// Notes the keys of a record's effects, which `store` has applied. A tag or prefix with too many keys
    /// to name counts as a change of all.
    pub(crate) fn note(&mut self, effects: &[u8], store: &Partition) {
        self.last = self.changes.len();
        if std::mem::take(&mut self.skips_next) {
            return;
        }
        for effect in effect::decode(effects).flatten().filter(effect::Effect::changes_keys) {
            let db = effect.db();
            if effect.is_invalidation()
                && let Some(keys) = store.keys_hit_by(&effect)
            {
                self.changes.extend(keys.into_iter().map(|key| Change {
                    db,
                    key: Some(key.into()),
                    by: None,
                }));
                continue;
            }
            let key = effect.key();
            let is_same = |change: &Change| change.key() == key && (key.is_none() || change.db == db);
            if !self.changes.get(self.last..).and_then(<[Change]>::last).is_some_and(is_same) {
                self.changes.push(Change { db, key: key.map(Box::from), by: None });
            }
        }
    }

    /// The next record commits a transaction whose keys were noted when it was prepared.
    pub(crate) fn skip_next_record(&mut self) {
        self.skips_next = true;
    }

    /// Sets the client whose command wrote the last record.
    fn made_by(&mut self, reply_to: ReplyTo) {
        self.changes[self.last..].iter_mut().for_each(|change| change.by = Some(reply_to));
    }

    /// Moves all of them to the end of `into`.
    pub(crate) fn take(&mut self, into: &mut Vec<Change>) {
        self.last = 0;
        into.append(&mut self.changes);
    }
}

impl State {
    /// Names the client that wrote the last record, before its reply is registered for the commit.
    #[inline]
    pub(crate) fn note_writer(&mut self, partition: PartitionId, reply_to: ReplyTo) {
        if let Some(invalidations) = &mut self.invalidations {
            invalidations.made_by(reply_to);
            self.hold_invalidations(partition, reply_to.worker);
        }
    }

    /// While replicas answer reads, keeps invalidations until their commit: a client would cache the old value
    /// again. `worker` hears of that commit before it gets the writer's reply.
    #[inline(never)]
    pub(crate) fn hold_invalidations(&mut self, partition: PartitionId, worker: u16) {
        let commit = ReplyTo { worker, owner: Owner::Invalidations(partition), slot: self.last().counter };
        if self.invalidations.as_ref().is_some_and(|it| !it.changes.is_empty())
            && self.awaits_readers(commit.slot)
            && self.wait_for(commit.slot, commit, false)
            && let Some(invalidations) = &mut self.invalidations
        {
            invalidations.last = 0;
            invalidations.held.entry(commit).or_default().append(&mut invalidations.changes);
        }
    }

    /// Moves the changes that were held for `commit` to `into`. If its reply was given up, they wait on.
    pub(crate) fn release_invalidations(&mut self, commit: ReplyTo, into: &mut Vec<Change>) {
        let waits = self.awaits_readers(commit.slot) && self.wait_for(commit.slot, commit, false);
        if let Some(invalidations) = self.invalidations.as_mut().filter(|_| !waits) {
            into.extend(invalidations.held.remove(&commit).into_iter().flatten());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::invalidation::Heard;
    use crate::base::reply_to::Owner;
    use crate::base::slab::SlabId;
    use crate::wire::changes::{Form, Message, UNSENT_BYTES_MAX, decode, encode};
    use crate::wire::frame::{self, Frame};
    use effect::{Cause, Effect, RecordBuilder};

    fn invalidations() -> PendingInvalidations {
        let mut invalidations = PendingInvalidations::default();
        let mut record = RecordBuilder::new();
        for (db, key) in [(0, b"a"), (0, b"a"), (7, b"a")] {
            record.push(&Effect::Remove { db, key, cause: Cause::Deleted });
        }
        invalidations.note(record.bytes(), &Partition::new(0));
        record.clear();
        record.push(&Effect::Transaction { id: [1; 16], record: b"no change of keys" });
        invalidations.note(record.bytes(), &Partition::new(0));
        record.clear();
        record.push(&Effect::Flush { db: 1 });
        record.push(&Effect::Flush { db: 2 });
        invalidations.note(record.bytes(), &Partition::new(0));
        invalidations
    }

    #[test]
    fn a_key_is_noted_once_per_record_with_its_writer() {
        let link = SlabId { index: 3, generation: 9 };
        let other = SlabId { index: 4, generation: 9 };
        let mut invalidations = invalidations();
        invalidations.made_by(ReplyTo { worker: 0, owner: Owner::Link(link), slot: 77 });
        let mut changes = Vec::new();
        invalidations.take(&mut changes);
        invalidations.made_by(ReplyTo { worker: 0, owner: Owner::Link(link), slot: 78 });
        for (to, id, form) in [
            ((0, link), 77, Form::WithDatabases),
            ((0, link), 77, Form::KeysOnly),
            ((0, other), 0, Form::WithDatabases),
            ((1, link), 0, Form::WithDatabases),
        ] {
            let mut out = Vec::new();
            encode(&mut out, to.0, to.1, &changes, form);
            let Ok(Some((Frame::Changes(Message::Happened(body)), len))) = frame::decode(&out) else {
                panic!("no changes")
            };
            assert_eq!(len, out.len());
            let expected = [(0, 0, Some(&b"a"[..])), (0, 7, Some(b"a")), (id, 1, None)]
                .map(|(by, db, key)| Heard { by, db: (form == Form::WithDatabases).then_some(db), key });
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
    fn unread_invalidations_collapse_into_a_flush() {
        let mut changes = Vec::new();
        invalidations().take(&mut changes);
        let mut out = vec![0; UNSENT_BYTES_MAX + 1];
        encode(&mut out, 0, SlabId { index: 0, generation: 1 }, &changes, Form::KeysOnly);
        let Ok(Some((Frame::Changes(Message::Happened(body)), _))) =
            frame::decode(&out[UNSENT_BYTES_MAX + 1..])
        else {
            panic!("no changes")
        };
        assert_eq!(decode(body).as_deref(), Ok(&[Heard { by: 0, db: None, key: None }][..]));
    }
}
