//! Turns the compression of each store on and off by its rule and its fill, and gives hot values their memory.

use super::work::{Work, reducible_bytes};
use super::{CRITICAL_FILL, Compression, LOCK_WAIT, Schedule, TIGHT_FILL, share};
use cluster::{ClusterMap, FeatureLevel, Role};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::stores::{Compression as Mode, Stores};
use stdx::{DatabaseSet, Mono, NodeId};
use store::compression::{Codec, CompressedTotals, Reuse, Writes};
use store::eviction::{Policy, Scope};

/// The time between reviews grows by a period for so many tables, of which a database has one in each partition.
const REVIEW_PERIOD: Duration = Duration::from_millis(100);
const TABLES_PER_PERIOD: u32 = 4_096;
/// Without writes, there is a review only if the usage has changed by this share.
const CHANGED_SHARE: u64 = 256;
/// `auto` trains dictionaries from this share of a limit on, and ends when the data would fill less than the second
/// uncompressed.
pub(super) const START_FILL: f64 = 0.6;
const STOP_FILL: f64 = 0.4;
/// Below this fill, values stay plain again when they are written.
pub(super) const ROOMY_FILL: f64 = 0.8;
/// Values are made plain again only if they then fill no more than this.
const PLAIN_FILL_MAX: f64 = 0.875;

/// Hot values may take a share of what cold ones leave free, but those that are used whole no more than the cold ones and this.
const HOT_BYTES_MIN: u64 = 1 << 20;

/// That share, and the share of its limit for which a full cache evicts cold keys.
fn hot_shares(reuse: Reuse) -> (f64, f64) {
    match reuse {
        Reuse::Whole => (1.0 / 4.0, 1.0 / 32.0),
        Reuse::Part => (1.0 / 2.0, 1.0 / 3.0),
    }
}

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
    is_upgrading: bool,
}

impl Rules {
    /// Whether the stores have changed, or an upgrade has become final.
    pub(super) fn follow_map(&mut self, map: &ClusterMap, me: NodeId) -> bool {
        let held = map.assignments.iter().filter(|it| it.role_of(me) != Role::None).count();
        let even_share = (map.members.len().max(1) as f64).recip();
        self.held_share = (held as f64 / map.assignments.len().max(1) as f64).max(even_share);
        let is_upgrading = map.is_bootstrapped() && map.feature_level() < FeatureLevel::V0_3;
        let was_upgrading = std::mem::replace(&mut self.is_upgrading, is_upgrading);
        std::mem::replace(&mut self.stores, Arc::clone(map.stores())).version() != map.stores().version()
            || was_upgrading != is_upgrading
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

    fn evicts_any_of(&self, db: u8) -> bool {
        self.stores.of_db(db).and_then(|it| Policy::of_store(&it.rules)).map_or(self.evicts_any, evicts_any)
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
    /// Of the keys and values alone.
    pub(super) bytes: u64,
    bytes_with_indexes: u64,
    pub(super) writes: u64,
    pub(super) compressed: CompressedTotals,
    tables: u32,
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
    /// A node at rest looks at no partition.
    pub(super) fn review_if_changed(&self, schedule: &mut Schedule, now: Mono) {
        let change = self.usage.kept_bytes().abs_diff(schedule.reviewed_bytes);
        let is_changed =
            self.compressor.pending().take_use() || change > schedule.reviewed_bytes / CHANGED_SHARE;
        let has_pass = self.compressor.pending().long_bytes() > 0
            || schedule.stores.iter().any(|(db, work)| work.has_step(self.lacks_room(*db, work)));
        if is_changed || self.is_outdated() || has_pass || !schedule.is_attached {
            self.review(schedule, now, LOCK_WAIT);
        } else {
            schedule.review_at = now + REVIEW_PERIOD;
        }
    }

    /// Changes nothing if a partition stays locked for longer than `wait`.
    pub(super) fn review(&self, schedule: &mut Schedule, now: Mono, wait: Duration) {
        schedule.review_at = now + REVIEW_PERIOD;
        self.follow_swaps(schedule);
        let was_outdated = self.is_outdated.swap(false, Relaxed);
        let rules = self.rules.lock().clone();
        let used = self.usage.kept_bytes();
        let of_limit = |bytes: u64| if rules.limit == 0 { 0.0 } else { bytes as f64 / rules.limit as f64 };
        if !schedule.is_attached && !rules.may_begin(of_limit(used) >= START_FILL) {
            (schedule.is_tight, schedule.reviewed_bytes) = (of_limit(used) >= START_FILL, used);
            if was_outdated {
                for (db, may_gain) in DatabaseSet::ALL.iter().zip(&self.may_gain) {
                    may_gain.store(rules.mode_of(db) == Mode::Auto, Relaxed);
                }
            }
            return self.publish_urgency(schedule);
        }
        let Some(held) = self.held_by_database(wait) else {
            self.is_outdated.fetch_or(was_outdated, Relaxed);
            return self.compressor.pending().note_use();
        };
        let periods = held.values().map(|it| it.tables).sum::<u32>() / TABLES_PER_PERIOD + 1;
        (schedule.review_at, schedule.reviewed_bytes) = (now + REVIEW_PERIOD * periods, used);

        let saved: u64 = held.values().map(|it| it.compressed.saved_bytes()).sum();
        let of_node = Fill { stored: of_limit(used), plain: of_limit(used + saved) };
        if was_outdated || !schedule.is_tight {
            schedule.ceiling = used + share(rules.limit, 1.0 - CRITICAL_FILL);
        }
        schedule.is_tight = of_node.is_tight(schedule.is_tight);
        let (mut is_any_on, mut reducible) = (false, 0);
        for db in DatabaseSet::ALL.iter() {
            let held = held.get(&db).copied().unwrap_or_default();
            is_any_on |= self.review_store(schedule, &rules, db, held, of_node);
            let saved_share =
                schedule.stores.get(&db).filter(|it| it.has_plain_values()).map_or(0.0, |it| it.saved_share);
            self.saved_shares[usize::from(db)].store((saved_share as f32).to_bits(), Relaxed);
            reducible += reducible_bytes(held.bytes, held.compressed, saved_share);
        }
        self.usage.data.reducible_bytes.store(reducible, Relaxed);

        self.attach_compressor(schedule, is_any_on || !schedule.stores.is_empty());
        self.publish_urgency(schedule);
    }

    /// What is known of a database follows its keys to their new number, so that nothing is trained or compressed again.
    fn follow_swaps(&self, schedule: &mut Schedule) {
        for (db, other) in self.compressor.take_swaps() {
            for (to, work) in [(other, schedule.stores.remove(&db)), (db, schedule.stores.remove(&other))] {
                let Some(mut work) = work else { continue };
                work.surveys.forget_queued();
                work.evictions.continue_from(self.evicted_keys(to));
                schedule.stores.insert(to, work);
            }
        }
    }

    /// Returns whether the database compresses.
    fn review_store(
        &self,
        schedule: &mut Schedule,
        rules: &Rules,
        db: u8,
        held: Held,
        of_node: Fill,
    ) -> bool {
        let (store, mode, partitions) =
            (self.compressor.of(db), rules.mode_of(db), self.node.partition_locks().len());
        let of_store = self.fill_of_store(rules, db, held);
        let fill = of_store.map_or(of_node, |(_, fill)| of_node.max(fill));
        let is_on = mode == Mode::Always || mode == Mode::Auto && fill.is_tight(store.is_on());
        let (is_eager, evicts) = (mode == Mode::Always, rules.evicts_any_of(db) && !self.node.is_standby());
        store.value_bytes_min.store(rules.value_bytes_min, Relaxed);
        let is_finalized = store.is_upgrading.swap(rules.is_upgrading, Relaxed) && !rules.is_upgrading;
        if !is_on || held.keys == 0 {
            let of_new =
                if is_eager || fill.stored >= ROOMY_FILL { Writes::Compressed } else { Writes::Plain };
            store.set_writes(if is_on { of_new } else { Writes::Ignored });
            self.may_gain[usize::from(db)].store(mode == Mode::Auto, Relaxed);
        }
        if (if is_on { held.keys } else { held.compressed.keys }) == 0 {
            if schedule.stores.remove(&db).is_some() {
                store.drop_dictionaries();
                store.set_codec(Codec::Zstd);
            }
            return is_on;
        }

        let work = schedule.stores.entry(db).or_default();
        let is_new = (work.is_on, work.is_eager) != (is_on, is_eager);
        if is_new {
            *work = Work::default();
        }
        (work.is_on, work.is_eager, work.evicts) = (is_on, is_eager, evicts);
        work.fill_of_copies = of_store.map(|(of_copies, _)| of_copies);
        if !is_on {
            if fill.plain > PLAIN_FILL_MAX {
                work.update.end();
            } else if !work.update.is_unfinished() {
                work.update.begin(partitions);
            }
            return false;
        }

        if is_new || is_finalized || !is_eager && fill.stored < ROOMY_FILL {
            work.expect_plain_values(partitions);
        }
        self.review_codec(db, work, held);
        work.surveys.note(held, store.generation());
        if !evicts && fill.stored >= TIGHT_FILL {
            work.surveys.hurry(self.node.clock.mono());
        }
        let saved_share = if work.has_plain_values() { work.saved_share } else { 0.0 };
        let spare_bytes = store.all_hot_bytes() + reducible_bytes(held.bytes, held.compressed, saved_share);
        for reuse in Reuse::ALL {
            store.set_hot_bytes_max(
                reuse,
                hot_bytes_max(reuse, held.bytes_with_indexes, spare_bytes, fill.stored, evicts),
            );
        }
        let is_contended =
            Reuse::ALL.iter().any(|reuse| !store.has_hot_room(*reuse, store.hot_bytes(*reuse)));
        if store.all_hot_bytes() > 0 && (is_contended || self.lacks_room(db, work)) {
            schedule.hot_cursor.get_or_insert_default();
        }
        true
    }

    fn evicted_keys(&self, db: u8) -> u64 {
        let [.., evicted] = self.node.stats.of_database(db);
        evicted
    }

    fn review_codec(&self, db: u8, work: &mut Work, held: Held) {
        let value_bytes = (held.bytes + held.compressed.saved_bytes()) / held.keys;
        let chosen = work.evictions.choose_codec(self.evicted_keys(db), value_bytes, self.node.clock.mono());
        let (store, codec) =
            (self.compressor.of(db), if work.evicts && !work.is_eager { chosen } else { Codec::Zstd });
        if codec > store.codec() {
            // Its values are replaced before a better dictionary would pay.
            work.update.end();
        }
        store.set_codec(codec);
    }

    /// If the store has a limit: how much of this node's part of it the copies here fill, and its fill. A node that is
    /// loading, joining or only a replica goes by the first.
    fn fill_of_store(&self, rules: &Rules, db: u8, held: Held) -> Option<(f64, Fill)> {
        let store = rules.stores.of_db(db).filter(|it| it.rules.maxmemory > 0)?;
        let own_limit =
            store.rules.maxmemory as f64 * if store.home.is_some() { 1.0 } else { rules.held_share };
        let own = held.bytes_with_indexes as f64 / own_limit;
        let stored = self.store_limits.fill(db).unwrap_or(own);
        let plain = stored.max(own)
            * (1.0 + held.compressed.saved_bytes() as f64 / held.bytes_with_indexes.max(1) as f64);
        Some((own, Fill { stored: stored.max(own), plain }))
    }

    fn held_by_database(&self, wait: Duration) -> Option<BTreeMap<u8, Held>> {
        let mut all: BTreeMap<u8, Held> = BTreeMap::new();
        for handle in self.node.partition_locks().iter() {
            let store = &mut handle.state.try_lock_for(wait)?.store;
            for db in store.used_databases() {
                let held = all.entry(db).or_default();
                held.keys += store.len(db);
                held.bytes += store.bytes_without_indexes(db);
                held.bytes_with_indexes += store.data_bytes(db);
                held.writes += store.tidy_compression(db);
                held.tables += 1;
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
            locks.iter().for_each(|handle| handle.state.lock().store.set_compressor(compressor, handle.id));
        }
        schedule.hot_cursor = schedule.hot_cursor.filter(|_| is_needed);
    }
}

/// The memory for the hot values of a store that has `bytes`, of which `spare_bytes` are hot or need not be plain.
fn hot_bytes_max(reuse: Reuse, bytes: u64, spare_bytes: u64, fill: f64, evicts: bool) -> u64 {
    let (of_free, of_cache) = hot_shares(reuse);
    let cold_bytes = bytes.saturating_sub(spare_bytes);
    // All stores together have the limit, each in proportion to its size.
    let own_limit = bytes as f64 / fill;
    let free = TIGHT_FILL - cold_bytes as f64 / own_limit;
    let hot_share = (free * of_free).max(if evicts { of_cache } else { 0.0 });
    let most = if reuse == Reuse::Part { u64::MAX } else { cold_bytes + HOT_BYTES_MIN };
    ((own_limit * hot_share) as u64).min(most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_values_give_way_unless_the_store_is_a_cache() {
        const MB: u64 = 1 << 20;
        let both = |bytes, spare, fill, evicts| {
            Reuse::ALL.map(|it| hot_bytes_max(it, bytes * MB, spare * MB, fill, evicts) / MB)
        };
        assert_eq!(both(160, 0, 1.0, true), [5, 53]);
        assert_eq!(both(160, 1, 1.0, false), [0, 0]);
        assert_eq!(both(90, 0, 0.5, false), [20, 40]);
        assert_eq!(both(180, 90, 1.0, false), [20, 40]);
        assert_eq!(both(80, 10, 0.0, false)[0], 71);
    }
}
