//! Large values that get another key: the value itself moves, whatever its size.

use super::changes::{KeyChange, Notice};
use crate::key_record::{KeyRecord, renamed};
use crate::{Locator, Partition};
use effect::Effect;
use stdx::Wall;

/// A large value without a key, with its expiry time but without attributes.
#[derive(Debug)]
#[must_use = "it is in no partition"]
pub struct Moved(KeyRecord);

impl Partition {
    /// Removes a key and returns its large value; `None`, and no change, if it has no such value.
    ///
    /// This avoids the copy that [`Partition::apply`] would need. The caller must log the matching
    /// [`Effect::Remove`].
    ///
    /// Also `None` while changes are [recorded](Partition::begin_undo), so that the caller copies the value:
    /// a rollback needs it here, whatever happens to it under its new key, which may be in another partition
    /// and another log.
    pub fn take_large(&mut self, db: u8, key: &[u8], at: Locator, now: Wall) -> Option<Moved> {
        let record = self.peek(db, key, at, now)?.record();
        if self.is_recording() || !record.is_large() || record.frame().is_some() {
            return None;
        }
        let notice = Notice::Key { db, key, at, change: KeyChange::Removal };
        self.notifying(notice, |partition| partition.unlink(db, key, at.mark())).map(Moved)
    }

    /// Stores a large value, with its expiry time, replacing the key's value. [`Partition::with_key`] gives
    /// the effect to log.
    pub fn put_large(&mut self, db: u8, key: &[u8], at: Locator, moved: Moved, now: Wall) {
        let Moved(record) = moved;
        let expire_at = record.expire_at();
        self.settle_for_write(db, key, at, now);
        let moment = self.moment(db, now);
        let make = |access| renamed(record, key, expire_at, access);
        self.notifying(Notice::Key { db, key, at, change: KeyChange::Value }, |partition| {
            partition.replacing(db, key, at, |partition| {
                partition.set_record(db, key, at, moment, make);
                true
            })
        });
    }

    /// Visits the effects that set this key as it is, if it is there.
    pub fn with_key(&self, db: u8, key: &[u8], at: Locator, visit: &mut dyn FnMut(Effect<'_>)) {
        if let Some(record) = self.database(db).and_then(|database| database.table().find(at, key)) {
            self.with_effects(db, record, visit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PLACE_END;
    use effect::{Cause, Elements, Kind, RecordBuilder};
    use stdx::Cursor;

    const NOW: Wall = Wall(1_000);

    fn apply(partition: &mut Partition, effect: &Effect<'_>) {
        let hash = effect.key().map_or(0, |key| partition.hash(key));
        assert!(partition.apply(effect, hash, NOW));
    }

    #[test]
    fn a_value_has_another_key_and_all_else_stays() {
        // Long names make a collection large, too.
        let (count, width) = if cfg!(miri) { (8, 80) } else { (600, 0) };
        let names: Vec<String> = (0..count).map(|number| format!("name:{number:width$}")).collect();
        let names: Vec<&[u8]> = names.iter().map(String::as_bytes).collect();
        let elements = Elements::words(&names);
        let (db, key, long) = (0, &b"from"[..], vec![b'x'; 9_000]);
        let at = |at| Some(Wall(at));
        let put = |kind| Effect::PutElements { db, key, kind, elements };
        let expire =
            Effect::ExpireFields { db, key, at: at(5_000), fields: Elements::words(&names[..count / 4]) };
        let list = Effect::SpliceList { db, key, revision: 0, index: 0, removed: 0, elements };
        for effects in [
            &[Effect::SetString { db, key, value: &long, expire_at: at(7_000) }][..],
            &[put(Kind::Hash), expire, Effect::ExpireAt { db, key, at: at(8_000) }],
            &[put(Kind::Set)],
            &[list],
        ] {
            let (mut source, mut target) = (Partition::new(5), Partition::new(5));
            effects.iter().for_each(|effect| apply(&mut source, effect));
            apply(&mut target, &Effect::SetString { db: 3, key: b"to", value: &long, expire_at: at(9_000) });
            let (mut by_effects, mut whole) = (Partition::new(5), 0);
            source.for_each(&mut |effect| {
                whole += 1;
                match effect {
                    Effect::SetString { value, expire_at, .. } => {
                        apply(&mut by_effects, &Effect::SetString { db: 3, key: b"to", value, expire_at });
                    }
                    Effect::SetCollection { kind, elements, expire_at, .. } => {
                        let effect = Effect::SetCollection { db: 3, key: b"to", kind, elements, expire_at };
                        apply(&mut by_effects, &effect);
                    }
                    other => panic!("{other:?}"),
                }
            });
            assert_eq!(whole, 1);
            let (at, to) = (source.hash(key).into(), target.hash(b"to").into());
            let moved = source.take_large(db, key, at, NOW).expect("it is large");
            assert!(source.is_empty() && source.take_large(db, key, at, NOW).is_none());
            target.put_large(3, b"to", to, moved, NOW);
            assert_eq!(target.digest(), by_effects.digest());
            assert_eq!(target.next_deadline(), by_effects.next_deadline());
            for partition in [&source, &target] {
                partition
                    .database(0)
                    .into_iter()
                    .chain(partition.database(3))
                    .for_each(|database| database.check());
            }
            drop((source.take_garbage(), target.take_garbage()));
        }
    }

    /// Under its old key again, a list is no longer the one that was being copied.
    #[test]
    fn a_list_that_leaves_and_comes_back_is_copied_anew() {
        let names: Vec<String> = (0..900).map(|number| format!("name:{number}")).collect();
        let names: Vec<&[u8]> = names.iter().map(String::as_bytes).collect();
        let (db, key, elements) = (0, &b"key"[..], Elements::words(&names));
        let (mut source, mut learner) = (Partition::new(5), Partition::new(5));
        apply(&mut source, &Effect::SpliceList { db, key, revision: 0, index: 0, removed: 0, elements });
        let copy = |source: &Partition, learner: &mut Partition, cursor| {
            let mut piece = RecordBuilder::new();
            let next = source.copy_piece(cursor, PLACE_END, 1_000, &mut piece);
            effect::decode(piece.bytes()).for_each(|effect| apply(learner, &effect.expect("just encoded")));
            next
        };
        let mut next = copy(&source, &mut learner, Cursor::default());
        assert!(next.is_some_and(|cursor| cursor.part.is_some()));
        next = next.and_then(|cursor| copy(&source, &mut learner, cursor));
        for (from, to) in [(key, &b"other"[..]), (b"other", key)] {
            let at = source.hash(from).into();
            let moved = source.take_large(db, from, at, NOW).expect("it is large");
            let at = source.hash(to).into();
            source.put_large(db, to, at, moved, NOW);
            source.with_key(db, to, at, &mut |effect| apply(&mut learner, &effect));
            apply(&mut learner, &Effect::Remove { db, key: from, cause: Cause::Deleted });
        }
        while let Some(cursor) = next {
            next = copy(&source, &mut learner, cursor);
        }
        assert_eq!(learner.digest(), source.digest());
    }

    #[test]
    fn what_is_small_or_expired_stays() {
        let mut partition = Partition::new(5);
        let (db, key, value) = (0, &b"key"[..], vec![b'x'; 9_000]);
        apply(&mut partition, &Effect::SetString { db, key, value: b"small", expire_at: None });
        let at = partition.hash(key).into();
        assert!(partition.take_large(db, key, at, NOW).is_none() && !partition.is_empty());
        apply(&mut partition, &Effect::SetString { db, key, value: &value, expire_at: Some(NOW) });
        assert!(partition.take_large(db, key, at, NOW).is_none() && !partition.is_empty());
    }
}
