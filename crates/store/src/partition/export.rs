//! Effects for a follower outside the cluster, which has other partitions, no staged values and other revisions.

use super::Partition;
use crate::key_record::value_of;
use crate::{Filter, ValueRef};
use effect::{Cause, Effect, INVALIDATED, JsonSplice, RecordBuilder};
use std::collections::BTreeMap;

impl Partition {
    /// Rewrites the effects of a record that was just applied. All but flushes and swaps then name a key, and the revision of
    /// a list's splice is its length before. `None` if that takes values of more than `bytes_max`, or values
    /// that a swap has moved since.
    pub fn export(
        &self,
        effects: &mut [Effect<'_>],
        whole_json: bool,
        bytes_max: usize,
        out: &mut RecordBuilder,
    ) -> Option<()> {
        self.note_list_lengths(effects);
        let is_sent_whole = |effect: &Effect<'_>| {
            matches!(effect, Effect::Install { .. } | Effect::LoadFilter { .. })
                || whole_json && matches!(effect, Effect::SpliceJson { .. })
        };
        let swapped = effects.iter().rposition(|it| matches!(it, Effect::Swap { .. })).unwrap_or(0);
        let needs_value = |it: &Effect<'_>| {
            is_sent_whole(it) || it.is_invalidation() || matches!(it, Effect::SpliceList { .. })
        };
        if effects[..swapped].iter().any(needs_value) {
            return None;
        }
        let mut whole = Vec::new();
        for effect in effects.iter().filter(|it| it.changes_keys() && !it.is_invalidation()) {
            match effect.key() {
                Some(key) if is_sent_whole(effect) => whole.push((effect.db(), key)),
                _ => out.push(effect),
            }
        }
        whole.sort_unstable();
        whole.dedup();
        for (db, key) in whole {
            out.push(&Effect::Remove { db, key, cause: Cause::Deleted });
            let record = self.record(db, key).filter(|it| {
                it.frame().is_some() || !matches!(value_of(it), ValueRef::Filter(Filter::Loading(_)))
            });
            if let Some(record) = record {
                (record.logical_bytes() <= bytes_max).then_some(())?;
                self.with_effects(db, record, &mut |effect| out.push(&effect));
            }
        }
        for effect in effects.iter().filter(|it| it.is_invalidation()) {
            for key in self.keys_hit_among(effect, u64::MAX).unwrap_or_default() {
                self.export_invalidated(effect.db(), key, out);
            }
        }
        Some(())
    }

    fn export_invalidated(&self, db: u8, key: &[u8], out: &mut RecordBuilder) -> Option<()> {
        let (database, record) = (self.database(db)?, self.record(db, key)?);
        // The same record may have written it again.
        (database.lifetime(record).0 == Some(INVALIDATED)).then_some(())?;
        match database.attributes(record).filter(|it| it.stale_ms > 0) {
            Some(left) => {
                out.push(&Effect::SetAttributes { db, key, attributes: left.borrowed() });
                out.push(&Effect::ExpireAt { db, key, at: Some(INVALIDATED) });
            }
            None => out.push(&Effect::Remove { db, key, cause: Cause::Invalidated }),
        }
        Some(())
    }

    /// Counts back from the present lengths. Splices of a list that was replaced later get any number.
    fn note_list_lengths(&self, effects: &mut [Effect<'_>]) {
        let mut lengths = BTreeMap::new();
        for effect in effects.iter_mut().rev() {
            if let Effect::SpliceList { db, key, revision, removed, elements, .. } = effect {
                let len = lengths.entry((*db, *key)).or_insert_with(|| match self.value(*db, key) {
                    Some(ValueRef::List(list)) => list.len() as u64,
                    _ => 0,
                });
                *len = (*len + *removed).saturating_sub(elements.len() as u64);
                *revision = *len;
            }
        }
    }

    /// The value of a key, expired or not.
    fn value(&self, db: u8, key: &[u8]) -> Option<ValueRef<'_>> {
        Some(value_of(self.database(db)?.lend_plain(self.record(db, key)?)))
    }

    /// Whether the key holds `{}` or `[]`, expired or not.
    pub fn holds_empty_json(&self, db: u8, key: &[u8]) -> bool {
        matches!(self.value(db, key), Some(ValueRef::Json(it)) if it.root().entries().is_some_and(|it| it.is_empty()))
    }

    /// An exported effect with the revision of this partition's value.
    pub fn import<'e>(&self, mut effect: Effect<'e>) -> Effect<'e> {
        if let Effect::SpliceList { db, key, revision, .. }
        | Effect::AddToFilter { db, key, revision, .. }
        | Effect::DeleteFromFilter { db, key, revision, .. }
        | Effect::SpliceJson { db, key, splice: JsonSplice { revision, .. } } = &mut effect
        {
            *revision = match self.value(*db, key) {
                Some(ValueRef::List(list)) => list.revision(),
                Some(ValueRef::Filter(filter)) => filter.revision(),
                Some(ValueRef::Json(document)) => document.revision(),
                _ => 0,
            };
        }
        effect
    }
}
