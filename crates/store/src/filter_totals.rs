//! How many filters there are and what they hold, counted as they change.
//!
//! Walking all keys would give the same numbers but block the caller.

use crate::key_record::{KeyRecord, value_of};
use crate::{Filter, FilterKind, ValueRef};
use std::ops::{AddAssign, SubAssign};

/// Metrics of all filters of one kind, or of one filter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FilterFigures {
    /// Keys that hold such a filter, or the beginning of one that is being loaded.
    pub filters: u64,
    /// Items in them.
    pub items: u64,
    /// Items that fit before they grow (slots, for cuckoo filters); 0 for a filter that is being loaded.
    pub capacity: u64,
    /// Bytes that they take.
    pub memory_bytes: u64,
}

/// Metrics of all filters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FilterTotals {
    /// CF commands.
    pub cuckoo: FilterFigures,
    /// BF commands.
    pub bloom: FilterFigures,
}

impl FilterFigures {
    pub(crate) fn of(filter: &Filter) -> FilterFigures {
        let (items, capacity) = match filter {
            Filter::Cuckoo(filter) => (filter.items(), filter.slots()),
            Filter::Bloom(filter) => (filter.items(), filter.capacity()),
            Filter::Loading(_) => (0, 0),
        };
        FilterFigures { filters: 1, items, capacity, memory_bytes: filter.memory_bytes() as u64 }
    }
}

impl FilterTotals {
    /// Counts a filter.
    pub(crate) fn add(&mut self, filter: &Filter) {
        *self.of_kind(filter.kind()) += FilterFigures::of(filter);
    }

    /// Subtracts a filter, which must be unchanged since it was counted.
    pub(crate) fn remove(&mut self, filter: &Filter) {
        *self.of_kind(filter.kind()) -= FilterFigures::of(filter);
    }

    /// Counts what a new record holds, if that is a filter.
    #[inline]
    pub(crate) fn add_record(&mut self, record: &KeyRecord) {
        if record.is_large()
            && record.frame().is_none()
            && let ValueRef::Filter(filter) = value_of(record)
        {
            self.add(filter);
        }
    }

    /// Subtracts what a removed record held, if that was a filter.
    #[inline]
    pub(crate) fn remove_record(&mut self, record: &KeyRecord) {
        if record.is_large()
            && record.frame().is_none()
            && let ValueRef::Filter(filter) = value_of(record)
        {
            self.remove(filter);
        }
    }

    fn of_kind(&mut self, kind: FilterKind) -> &mut FilterFigures {
        match kind {
            FilterKind::Cuckoo => &mut self.cuckoo,
            FilterKind::Bloom => &mut self.bloom,
        }
    }
}

impl AddAssign for FilterFigures {
    fn add_assign(&mut self, other: FilterFigures) {
        self.filters += other.filters;
        self.items += other.items;
        self.capacity += other.capacity;
        self.memory_bytes += other.memory_bytes;
    }
}

impl SubAssign for FilterFigures {
    fn sub_assign(&mut self, other: FilterFigures) {
        self.filters -= other.filters;
        self.items -= other.items;
        self.capacity -= other.capacity;
        self.memory_bytes -= other.memory_bytes;
    }
}

impl AddAssign for FilterTotals {
    fn add_assign(&mut self, other: FilterTotals) {
        self.cuckoo += other.cuckoo;
        self.bloom += other.bloom;
    }
}
