//! The attributes of a database's keys, and what pending invalidations make of them.

use super::Database;
use crate::Locator;
use crate::key_record::KeyRecord;
use crate::labels::{LabelKind, Labels, Retired};
use crate::segment::mark_of;
use crate::tombstones::Tombstones;
use effect::{Attributes, INVALIDATED, OwnedAttributes};
use stdx::Wall;
use stdx::hash::hash64;

/// As a serial number: all invalidations so far.
pub(crate) const LATEST: u64 = u64::MAX;

/// A key's attributes in an undo log. They have names, because their labels may be gone by the rollback.
#[derive(Debug)]
pub(crate) struct SavedAttributes {
    labels: Vec<SavedLabel>,
    stale_ms: u64,
    has_default_ttl: bool,
}

#[derive(Debug)]
struct SavedLabel {
    id: u32,
    kind: LabelKind,
    text: Box<[u8]>,
    retired: Option<Retired>,
}

impl Database {
    pub(crate) fn labels(&self) -> Option<&Labels> {
        self.labels.as_deref()
    }

    pub(crate) fn tombstones(&self) -> Option<&Tombstones> {
        self.extras.get()?.tombstones.as_deref()
    }

    /// Changes the labels, which take memory only while there are any.
    pub(crate) fn change_labels<T>(&mut self, change: impl FnOnce(&mut Labels) -> T) -> T {
        let changed = change(self.labels.get_or_insert_with(|| Box::new(Labels::new(self.hash_seed))));
        self.labels.take_if(|labels| labels.is_empty());
        changed
    }

    /// Likewise the tombstones.
    pub(crate) fn change_tombstones<T>(&mut self, change: impl FnOnce(&mut Tombstones) -> T) -> T {
        let hash_seed = self.hash_seed;
        self.extras.change(|extras| {
            let changed =
                change(extras.tombstones.get_or_insert_with(|| Box::new(Tombstones::new(hash_seed))));
            extras.tombstones.take_if(|tombstones| tombstones.len() == 0);
            changed
        })
    }

    /// Whether the sweep has work here.
    pub(crate) fn has_invalidations(&self) -> bool {
        self.tombstones().is_some() || self.labels().is_some_and(|it| it.all_retired().next().is_some())
    }

    /// If a pending invalidation with a serial number up to `as_of` hides the key: until when it may be
    /// stale.
    #[inline]
    pub(crate) fn invalidation_of(&self, record: &KeyRecord, as_of: u64) -> Option<Wall> {
        if self.tombstones().is_some_and(|tombstones| tombstones.cover(record.key(), as_of)) {
            return Some(INVALIDATED);
        }
        let labels = self.labels()?;
        let retired = record.label_ids().filter_map(|id| labels.retired(id));
        retired.filter(|it| it.serial <= as_of).map(|it| it.until).min()
    }

    /// A key's expiry time and stale window as the sweep will leave them.
    #[inline]
    pub(crate) fn lifetime(&self, record: &KeyRecord) -> (Option<Wall>, u64) {
        let expire_at = record.expire_at();
        let stale_ms = record.stale_ms();
        let Some(until) = self.invalidation_of(record, LATEST) else { return (expire_at, stale_ms) };
        (Some(INVALIDATED), expire_at.map_or(until.0, |at| at.0.saturating_add(stale_ms).min(until.0)))
    }

    /// A key's attributes as the sweep will leave them.
    #[inline]
    pub(crate) fn attributes(&self, record: &KeyRecord) -> Option<OwnedAttributes> {
        let stored = self.stored_attributes(record)?;
        match self.lifetime(record) {
            (Some(INVALIDATED), 0) => None,
            (Some(INVALIDATED), stale_ms) => {
                Some(OwnedAttributes { stale_ms, has_default_ttl: false, ..stored })
            }
            _ => Some(stored),
        }
    }

    /// A key's attributes, whatever invalidations are pending.
    #[inline]
    pub(crate) fn stored_attributes(&self, record: &KeyRecord) -> Option<OwnedAttributes> {
        if !record.has_attributes() {
            return None;
        }
        let mut attributes = OwnedAttributes {
            stale_ms: record.stale_ms(),
            has_default_ttl: record.has_default_ttl(),
            ..OwnedAttributes::default()
        };
        for (labels, id) in self.labels_of(record) {
            match labels.name(id) {
                (LabelKind::Tag, tag) => attributes.tags.push(tag),
                (LabelKind::ContentType, text) => attributes.content_type = text.to_vec(),
            }
        }
        Some(attributes)
    }

    /// The records with this label and this mark: one, unless marks collide.
    pub(crate) fn labelled(&self, id: u32, mark: u32) -> impl Iterator<Item = &KeyRecord> {
        self.table.with_tag_of(mark).filter(move |record| {
            record.label_ids().any(|own| own == id) && mark_of(hash64(self.hash_seed, record.key())) == mark
        })
    }

    /// Replaces a key's attributes; a missing key stays missing.
    pub(crate) fn set_attributes(&mut self, at: Locator, key: &[u8], new: Attributes<'_>, serial: &mut u64) {
        // Every SET in a store with a default TTL comes here, and needs neither labels nor another block.
        if !new.are_given()
            && let Some(record) = self.table.find_mut(at, key).filter(|record| !record.has_trailer())
        {
            return record.set_default_ttl(new.has_default_ttl);
        }
        let tags = new.tags.iter().map(|tag| (LabelKind::Tag, tag));
        let content_type = Some((LabelKind::ContentType, new.content_type)).filter(|it| !it.1.is_empty());
        self.relabel(at, key, new.stale_ms, new.has_default_ttl, |labels| {
            tags.chain(content_type).map(|name| labels.link(name, at.mark(), serial)).collect()
        });
    }

    pub(crate) fn save_attributes(&self, record: &KeyRecord) -> SavedAttributes {
        let labels = self.labels_of(record).map(|(labels, id)| {
            let (kind, text) = labels.name(id);
            SavedLabel { id, kind, text: text.into(), retired: labels.retired(id) }
        });
        SavedAttributes {
            labels: labels.collect(),
            stale_ms: record.stale_ms(),
            has_default_ttl: record.has_default_ttl(),
        }
    }

    pub(crate) fn restore_attributes(
        &mut self,
        at: Locator,
        key: &[u8],
        saved: &SavedAttributes,
        serial: &mut u64,
    ) {
        self.relabel(at, key, saved.stale_ms, saved.has_default_ttl, |labels| {
            let link = |SavedLabel { id, kind, text, retired }: &SavedLabel| {
                if retired.is_none() {
                    return labels.link((*kind, text), at.mark(), serial);
                }
                labels.link_as(*id, (*kind, text), at.mark());
                labels.set_retired(*id, *retired);
                *id
            };
            saved.labels.iter().map(link).collect()
        });
    }

    /// Takes a record that has left the table out of its labels.
    #[inline]
    pub(super) fn unlabel(&mut self, mark: u32, record: &KeyRecord) {
        if record.has_trailer() && self.labels.is_some() {
            self.unlink_labels(mark, record);
        }
    }

    #[inline(never)]
    fn unlink_labels(&mut self, mark: u32, record: &KeyRecord) {
        self.change_labels(|labels| record.label_ids().for_each(|id| labels.unlink(id, mark)));
    }

    /// Gives a key the labels that `link` adds it to, and takes it out of its former ones.
    fn relabel(
        &mut self,
        at: Locator,
        key: &[u8],
        stale_ms: u64,
        has_default_ttl: bool,
        link: impl FnOnce(&mut Labels) -> Vec<u32>,
    ) {
        let Some(record) = self.table.find_mut(at, key) else { return };
        let labels = self.labels.get_or_insert_with(|| Box::new(Labels::new(self.hash_seed)));
        let ids = link(labels);
        record.label_ids().for_each(|id| labels.unlink(id, at.mark()));
        self.labels.take_if(|labels| labels.is_empty());
        let bytes = record.bytes();
        let from = record.due_at();
        record.set_attributes(&ids, stale_ms, has_default_ttl);
        self.record_bytes = self.record_bytes - bytes + record.bytes();
        let to = record.due_at();
        self.move_deadline(at.mark(), from, to);
    }

    fn labels_of(&self, record: &KeyRecord) -> impl Iterator<Item = (&Labels, u32)> {
        record.label_ids().map(|id| (self.labels().expect("a label lives as long as its keys"), id))
    }
}
