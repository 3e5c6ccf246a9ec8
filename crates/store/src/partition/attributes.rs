//! What readers see of attributes: a key's own, stale values, and the keys of a tag.

use super::Partition;
use crate::database::{Database, LATEST};
use crate::expiry::is_expired;
use crate::key_record::KeyRecord;
use crate::labels::LabelKind;
use crate::{EntryRef, Locator};
use effect::{Cause, Effect, INVALIDATED, OwnedAttributes};
use stdx::Wall;

/// Most keys that are examined to name those that an invalidation has hidden.
const EXAMINED_KEYS_MAX: usize = 128;

/// A key that is hidden but not removed yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hidden {
    /// The cause of its removal.
    pub cause: Cause,
    /// The end of its stale window, if that is still open.
    pub stale_until: Option<Wall>,
}

impl Partition {
    /// Whether commands see this record: it has neither expired nor been invalidated.
    #[inline(always)]
    pub(crate) fn shows(&self, db: u8, record: &KeyRecord, now: Wall) -> bool {
        !(is_expired(record.expire_at(), now) || self.has_invalidations && self.is_invalidated(db, record))
    }

    #[cold]
    #[inline(never)]
    fn is_invalidated(&self, db: u8, record: &KeyRecord) -> bool {
        self.database(db).is_some_and(|database| database.invalidation_of(record, LATEST).is_some())
    }

    /// The attributes of an entry of this database, if it has any.
    #[inline]
    pub fn attributes(&self, db: u8, entry: EntryRef<'_>) -> Option<OwnedAttributes> {
        self.database(db)?.attributes(entry.record())
    }

    /// Whether invalidating a tag with this stale window may change any key.
    pub fn tag_outlasts(&self, db: u8, tag: &[u8], stale_until: Option<Wall>) -> bool {
        let Some(labels) = self.database(db).and_then(|database| database.labels()) else { return false };
        let until = stale_until.unwrap_or(INVALIDATED);
        labels.ids((LabelKind::Tag, tag)).any(|id| labels.retired(id).is_none_or(|it| it.until > until))
    }

    /// The state of a key that has expired or was invalidated; `None` if it is visible or missing.
    pub fn hidden(&self, db: u8, key: &[u8], at: impl Into<Locator>, now: Wall) -> Option<Hidden> {
        let database = self.database(db)?;
        let (expire_at, stale_ms) = database.lifetime(database.table().find(at.into(), key)?);
        let expire_at = expire_at.filter(|at| *at <= now)?;
        Some(Hidden {
            cause: if expire_at == INVALIDATED { Cause::Invalidated } else { Cause::Expired },
            stale_until: Some(Wall(expire_at.0.saturating_add(stale_ms))).filter(|until| *until > now),
        })
    }

    /// The entry of a key that is within its stale window. Its expiry time has no meaning.
    pub fn peek_stale(&self, db: u8, key: &[u8], at: impl Into<Locator>, now: Wall) -> Option<EntryRef<'_>> {
        let at = at.into();
        self.hidden(db, key, at, now)?.stale_until?;
        let database = self.database(db)?;
        Some(EntryRef::new(database, database.table().find(at, key)?, now))
    }

    /// How many keys have this tag, hidden ones included.
    pub fn tag_len(&self, db: u8, tag: &[u8]) -> u64 {
        let Some(labels) = self.database(db).and_then(|database| database.labels()) else { return 0 };
        labels.ids((LabelKind::Tag, tag)).map(|id| labels.marks(id).len() as u64).sum()
    }

    /// As [`Partition::scan`], over the keys with this tag. The cost does not depend on other keys.
    pub fn scan_tag(
        &self,
        db: u8,
        tag: &[u8],
        cursor: u64,
        count: usize,
        now: Wall,
        visit: &mut dyn FnMut(&[u8], EntryRef<'_>),
    ) -> u64 {
        let Some((database, labels)) = self.database(db).and_then(|it| Some((it, it.labels()?))) else {
            return 0;
        };
        let (Some(id), Ok(first)) = (labels.live_id((LabelKind::Tag, tag)), u32::try_from(cursor)) else {
            return 0;
        };
        let mut marks = labels.marks(id).iter_from(first);
        let records = marks.by_ref().take(count.max(1)).flat_map(|mark| database.labelled(id, mark));
        for record in records.filter(|record| self.shows(db, record, now)) {
            visit(record.key(), EntryRef::new(database, record, now));
        }
        marks.next().map_or(0, u64::from)
    }

    /// The keys that an invalidation, which was just applied, may have hidden. `None` if naming them would
    /// take long, or if the effect is no invalidation.
    pub fn keys_hit_by(&self, effect: &Effect<'_>) -> Option<Vec<&[u8]>> {
        self.keys_hit_among(effect, EXAMINED_KEYS_MAX as u64)
    }

    pub(super) fn keys_hit_among(&self, effect: &Effect<'_>, keys_max: u64) -> Option<Vec<&[u8]>> {
        let database = self.database(effect.db())?;
        let is_few = |keys: u64| keys <= keys_max;
        match *effect {
            Effect::InvalidateTag { db, tag, .. } if is_few(self.tag_len(db, tag)) => {
                let Some(labels) = database.labels() else { return Some(Vec::new()) };
                let of = |id| labels.marks(id).iter_from(0).flat_map(move |it| database.labelled(id, it));
                Some(labels.ids((LabelKind::Tag, tag)).flat_map(of).map(KeyRecord::key).collect())
            }
            Effect::RemovePrefix { prefix, .. } if is_few(database.table().len()) => {
                let keys = database.table().iter().map(KeyRecord::key);
                Some(keys.filter(|key| key.starts_with(prefix)).collect())
            }
            _ => None,
        }
    }

    /// Like [`Partition::len`], without the keys that are invalidated or stale. Those that the sweep has yet
    /// to reach are searched for. If that takes more than `examined_max` keys, only the largest tag counts.
    #[inline]
    pub fn remaining_len(&self, db: u8, examined_max: usize) -> u64 {
        let Some(database) = self.database(db) else { return 0 };
        let pending = if database.has_invalidations() { unswept_len(database, examined_max) } else { 0 };
        database.table().len() - database.invalidated_len() - pending
    }
}

/// How many keys are hidden by pending invalidations alone. Never too many.
fn unswept_len(database: &Database, examined_max: usize) -> u64 {
    let is_unsettled = |record: &&KeyRecord| record.expire_at() != Some(INVALIDATED);
    if database.tombstones().is_some() && database.table().len() <= examined_max as u64 {
        let records = database.table().iter().filter(is_unsettled);
        return records.filter(|record| database.invalidation_of(record, LATEST).is_some()).count() as u64;
    }
    let Some(labels) = database.labels() else { return 0 };
    let retired = || labels.all_retired().take(examined_max).map(|(id, _)| id);
    if retired().map(|id| labels.marks(id).len()).sum::<usize>() > examined_max {
        let largest = retired().map(|id| labels.marks(id).len() as u64).max().unwrap_or(0);
        // A stale key keeps its tags, and must not be counted twice.
        return largest.saturating_sub(database.invalidated_len());
    }
    // A key with several retired tags counts for the first.
    let first_retired = |record: &KeyRecord| record.label_ids().find(|id| labels.retired(*id).is_some());
    let count = |id| {
        let records = labels.marks(id).iter_from(0).flat_map(|mark| database.labelled(id, mark));
        records.filter(is_unsettled).filter(|record| first_retired(record) == Some(id)).count() as u64
    };
    retired().map(count).sum()
}
