//! What few databases need. With many stores, a partition has hundreds of databases with a key or two.

use crate::FilterTotals;
use crate::field_deadlines::FieldDeadlines;
use crate::key_record::KeyRecord;
use crate::key_record::next_field_deadline;
use crate::memory::allocation_bytes;
use crate::record::Encoding;
use crate::tombstones::Tombstones;

/// They take memory only while one of them is in use.
#[derive(Debug, Default)]
pub(super) struct Extras(Option<Box<Parts>>);

#[derive(Debug, Default)]
pub(super) struct Parts {
    /// Expiry times of hash fields.
    pub(super) field_deadlines: FieldDeadlines,
    pub(super) filters: FilterTotals,
    pub(super) tombstones: Option<Box<Tombstones>>,
    /// Keys with the expiry time [`effect::INVALIDATED`].
    pub(super) invalidated_len: u64,
}

impl Extras {
    #[inline]
    pub(super) fn get(&self) -> Option<&Parts> {
        self.0.as_deref()
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.get().map_or(0, |parts| {
            let tombstones = parts.tombstones.as_deref().map_or(0, Tombstones::bytes);
            allocation_bytes(size_of::<Parts>()) + parts.field_deadlines.bytes() + tombstones
        })
    }

    #[inline(never)]
    pub(super) fn change<T>(&mut self, change: impl FnOnce(&mut Parts) -> T) -> T {
        let changed = change(self.0.get_or_insert_default());
        self.0.take_if(|it| {
            it.field_deadlines.first().is_none()
                && it.filters == FilterTotals::default()
                && it.tombstones.is_none()
                && it.invalidated_len == 0
        });
        changed
    }

    /// Counts the filter or the fields with a TTL that a record has.
    #[inline]
    pub(super) fn add_record(&mut self, record: &KeyRecord) {
        if is_counted(record) {
            self.change(|parts| {
                parts.filters.add_record(record);
                parts.field_deadlines.add_record(record);
            });
        }
    }

    /// Undoes that, before the record changes or after it has left.
    #[inline]
    pub(super) fn remove_record(&mut self, record: &KeyRecord) {
        if self.0.is_some() && is_counted(record) {
            self.change(|parts| {
                parts.filters.remove_record(record);
                parts.field_deadlines.remove_record(record);
            });
        }
    }
}

#[inline]
fn is_counted(record: &KeyRecord) -> bool {
    record.encoding() == Encoding::FILTER || next_field_deadline(record).is_some()
}
