//! Turns the compression of each store on and off by its rule and its fill, and gives hot values their memory.

use super::{Compression, Schedule, Work, share};
use cluster::{ClusterMap, Role};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::stores::{Compression as Mode, Stores};
use stdx::{DatabaseSet, Mono, NodeId, PartitionId};
use store::compression::CompressedTotals;
use store::eviction::{Policy, Scope};

const REVIEW_PERIOD: Duration = Duration::from_millis(100);
/// `auto` begins at this share of a limit, and ends when the data would fill less than the second uncompressed.
pub(super) const START_FILL: f64 = 0.6;
const STOP_FILL: f64 = 0.4;
/// Values are made plain again only if they then fill no more than this.
const PLAIN_FILL_MAX: f64 = 0.875;

/// Hot values may take this share of what is free below `HOT_FILL_MAX`, but no more than all others and a minimum.
const HOT_SHARE_OF_FREE: f64 = 1.0 / 3.0;
const HOT_FILL_MAX: f64 = 0.98;
const HOT_BYTES_MIN: u64 = 1 << 20;
/// A full cache evicts cold keys for this share of its limit.
const HOT_SHARE_OF_CACHE: f64 = 1.0 / 16.0;

/// The directives and the rules of stores. They are known before a restart loads its data, unlike the routing.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Rules {
    /// `None` until a worker has read the directives.
    mode: Option<Mode>,
    value_bytes_min: usize,
    limit: u64,
    evicts_any: bool,
    stores: Arc<Stores>,
    /// The share of all partitions that this node has a copy of.
    held_share: f64,
}

impl Rules {
    /// Whether the stores have changed.
    pub(super) fn follow_map(&mut self, map: &ClusterMap, me: NodeId) -> bool {
        let held = map.assignments.iter().filter(|it| it.role_of(me) != Role::None).count();
        let even_share = (map.members.len().max(1) as f64).recip();
        self.held_share = (held as f64 / map.assignments.len().max(1) as f64).max(even_share);
        std::mem::replace(&mut self.stores, Arc::clone(map.stores())).version() != map.stores().version()
    }

    /// Whether anything has changed.
    pub(super) fn follow_limits(&mut self, limits: &crate::Limits) -> bool {
        let new = Rules {
            mode: Some(limits.compression),
            value_bytes_min: limits.compressed_bytes_min,
            limit: limits.memory_bytes_max,
            evicts_any: evicts_any(limits.eviction),
            ..self.clone()
        };
        std::mem::replace(self, new) != *self
    }

    fn mode_of(&self, db: u8) -> Mode {
        self.stores.of_db(db).and_then(|store| store.rules.compression).or(self.mode).unwrap_or(Mode::No)
    }

    /// Whether the partitions have to be looked at while nothing is compressed.
    fn may_begin(&self, is_tight: bool) -> bool {
        let may_begin = |mode, is_limited| mode == Mode::Always || mode == Mode::Auto && is_limited;
        self.mode.is_some_and(|mode| may_begin(mode, is_tight))
            || self
                .stores
                .iter()
                .any(|store| may_begin(self.mode_of(store.db), is_tight || store.rules.maxmemory > 0))
    }
}

fn evicts_any(policy: Policy) -> bool {
    matches!(policy, Policy::Evict(Scope::All, _))
}

/// One database on this node, whatever its role.
#[derive(Clone, Copy, Default)]
pub(super) struct Held {
    pub(super) keys: u64,
    pub(super) bytes: u64,
    pub(super) writes: u64,
    compressed: CompressedTotals,
}

/// The used share of a limit: as it is, and without compression. 0 without a limit.
#[derive(Clone, Copy, Default)]
struct Fill {
    stored: f64,
    plain: f64,
}

impl Fill {
    fn is_tight(self, was_tight: bool) -> bool {
        self.plain >= if was_tight { STOP_FILL } else { START_FILL }
    }

    fn max(self, other: Fill) -> Fill {
        Fill { stored: self.stored.max(other.stored), plain: self.plain.max(other.plain) }
    }
}

impl Compression {
    /// Changes nothing if a partition stays locked for longer than `wait`.
    pub(super) fn review(&self, schedule: &mut Schedule, now: Mono, wait: Duration) {
        schedule.review_at = now + REVIEW_PERIOD;
        let was_outdated = self.is_outdated.swap(false, Relaxed);
        let rules = self.rules.lock().clone();
        let used = self.usage.kept_bytes();
        let of_limit = |bytes: u64| if rules.limit == 0 { 0.0 } else { bytes as f64 / rules.limit as f64 };
        if !schedule.is_attached && !rules.may_begin(of_limit(used) >= START_FILL) {
            schedule.is_tight = of_limit(used) >= START_FILL;
            self.may_gain.iter().for_each(|it| it.store(false, Relaxed));
            return self.publish_urgency(schedule, None);
        }
        let Some(held) = self.held_by_database(wait) else {
            self.is_outdated.fetch_or(was_outdated, Relaxed);
            return;
        };

        let saved: u64 = held.values().map(|it| it.compressed.saved_bytes()).sum();
        let of_node = Fill { stored: of_limit(used), plain: of_limit(used + saved) };
        if was_outdated || !schedule.is_tight {
            schedule.ceiling = used + share(rules.limit, 1.0 - HOT_FILL_MAX);
        }
        schedule.is_tight = of_node.is_tight(schedule.is_tight);
        let mut is_any_on = false;
        for db in DatabaseSet::ALL.iter() {
            let held = held.get(&db).copied().unwrap_or_default();
            let fill = of_node.max(self.fill_of_store(&rules, db, held));
            is_any_on |= self.review_store(schedule, &rules, db, held, fill);
        }

        self.attach_compressor(schedule, is_any_on || !schedule.stores.is_empty());
        self.publish_urgency(schedule, None);
    }

    /// Returns whether the database compresses.
    fn review_store(&self, schedule: &mut Schedule, rules: &Rules, db: u8, held: Held, fill: Fill) -> bool {
        let store = self.compressor.of(db);
        let mode = rules.mode_of(db);
        let is_on = mode == Mode::Always || mode == Mode::Auto && fill.is_tight(store.is_on.load(Relaxed));
        store.value_bytes_min.store(rules.value_bytes_min, Relaxed);
        store.is_on.store(is_on, Relaxed);
        self.may_gain[usize::from(db)].store(mode == Mode::Auto && !is_on, Relaxed);
        if (if is_on { held.keys } else { held.compressed.keys }) == 0 {
            if schedule.stores.remove(&db).is_some() {
                store.drop_dictionaries();
            }
            return is_on;
        }

        let work = schedule.stores.entry(db).or_default();
        if work.is_on != is_on {
            *work = Work { is_on, ..Work::default() };
        }
        if is_on {
            work.surveys.note(held, store.generation());
            let evicts = rules
                .stores
                .of_db(db)
                .and_then(|it| Policy::of_store(&it.rules))
                .map_or(rules.evicts_any, evicts_any);
            if !evicts && fill.stored >= super::URGENT_FILL {
                work.surveys.hurry(self.node.clock.mono());
            }
            let hot_bytes = store.hot_bytes.load(Relaxed);
            store.hot_bytes_max.store(
                hot_bytes_max(held.bytes, hot_bytes, fill.stored, evicts && !self.node.is_standby()),
                Relaxed,
            );
        } else if fill.plain > PLAIN_FILL_MAX {
            work.partitions_left = 0;
        } else if work.partitions_left == 0 {
            work.begin_pass(self.node.partition_locks().len());
        }
        is_on
    }

    /// A node that is loading, joining or only a replica goes by its own part of the store.
    fn fill_of_store(&self, rules: &Rules, db: u8, held: Held) -> Fill {
        let Some(store) = rules.stores.of_db(db).filter(|it| it.rules.maxmemory > 0) else {
            return Fill::default();
        };
        let own_limit =
            store.rules.maxmemory as f64 * if store.home.is_some() { 1.0 } else { rules.held_share };
        let own = held.bytes as f64 / own_limit;
        let stored = self.store_limits.fill(db).unwrap_or(own);
        Fill {
            stored,
            plain: stored.max(own) * (1.0 + held.compressed.saved_bytes() as f64 / held.bytes.max(1) as f64),
        }
    }

    fn held_by_database(&self, wait: Duration) -> Option<BTreeMap<u8, Held>> {
        let mut all: BTreeMap<u8, Held> = BTreeMap::new();
        for handle in self.node.partition_locks().iter() {
            let store = &mut handle.state.try_lock_for(wait)?.store;
            for db in store.used_databases() {
                let held = all.entry(db).or_default();
                held.keys += store.len(db);
                held.bytes += store.data_bytes(db);
                held.writes += store.take_write_count(db);
                held.compressed += store.compressed_totals(db);
            }
        }
        Some(all)
    }

    fn attach_compressor(&self, schedule: &mut Schedule, is_needed: bool) {
        let locks = self.node.partition_locks();
        let is_needed = is_needed && locks.len() > 0;
        if std::mem::replace(&mut schedule.is_attached, is_needed) != is_needed {
            let compressor = is_needed.then_some(&self.compressor);
            locks.iter().for_each(|handle| handle.state.lock().store.set_compressor(compressor));
        }
        schedule.hot_cursor = is_needed.then(|| schedule.hot_cursor.unwrap_or(PartitionId(0)));
    }
}

/// The memory for the hot values of a store that has `bytes`, `hot_bytes` of them hot.
fn hot_bytes_max(bytes: u64, hot_bytes: u64, fill: f64, evicts: bool) -> u64 {
    let cold_bytes = bytes.saturating_sub(hot_bytes);
    // All stores together have the limit, each in proportion to its size.
    let own_limit = bytes as f64 / fill;
    let free = HOT_FILL_MAX - cold_bytes as f64 / own_limit;
    let hot_share = (free * HOT_SHARE_OF_FREE).max(if evicts { HOT_SHARE_OF_CACHE } else { 0.0 });
    ((own_limit * hot_share) as u64).min(cold_bytes + HOT_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_values_give_way_unless_the_store_is_a_cache() {
        const MB: u64 = 1 << 20;
        assert_eq!(hot_bytes_max(160 * MB, 0, 1.0, true), 10 * MB);
        assert_eq!(hot_bytes_max(160 * MB, MB, 1.0, false), 0);
        assert_eq!(hot_bytes_max(80 * MB, 0, 0.5, false) / MB, 25);
        assert_eq!(hot_bytes_max(80 * MB, 10 * MB, 0.0, false), 71 * MB);
    }
}
