//! `MAXMEMORY` of stores: one limit for the keys of all primaries.
//!
//! In a *round*, a node sends its usage to all others and gets theirs. Between rounds it may add only its
//! part of what is free, so the limit holds however fast clients write and however slow the links are. See
//! `docs/internals/design/0020-memory-in-a-cluster.md`.

mod quota;

use self::quota::Quota;
pub(crate) use self::quota::Verdict;
use crate::memory::compression::Compression;
use crate::memory::partition::data_meter::{Pool, PoolUsage};
use crate::memory::usage::Usage;
use crate::shared::Mail;
use crate::shared::local_node::LocalNode;
use cluster::ClusterMap;
use commands::cross_shard::CrossShard;
use commands::{Args, Command, Flags};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use stdx::hash::mix64;
use stdx::limits::DATABASES_MAX;
use stdx::stores::Placement;
use stdx::{DatabaseSet, Mono, NodeId};

/// How often small changes are reported.
const ROUND_PERIOD: Duration = Duration::from_millis(50);

/// The limits of all stores.
pub(crate) struct StoreLimits {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    /// Whether any store has one.
    is_on: AtomicBool,
    /// By database: [`Quota::threshold`].
    thresholds: Box<[AtomicU64]>,
    /// By database: the limit.
    bytes_max: Box<[AtomicU64]>,
    /// A thread that holds this lock takes no other.
    quotas: Mutex<Quotas>,
}

#[derive(Default)]
struct Quotas {
    by_database: BTreeMap<u8, Quota>,
    /// Identifies the limits and the primaries. Usages add up only under one view; `None` while it changes.
    view: Option<u64>,
    /// The other primaries, each with its newest report under this view.
    reports: BTreeMap<NodeId, Option<Report>>,
    /// Reports made so far.
    sequence: u64,
    /// What the last round began with, and when.
    sent: Report,
    sent_at: Mono,
    is_in_round: bool,
    /// A write waits for the end of a round.
    is_awaited: bool,
    /// Some node has not answered in the last round, so writes wait for none.
    has_silent_node: bool,
}

/// A node's usage of all stores with a limit. On a link: little-endian words, in the order of the fields.
#[derive(Default)]
struct Report {
    node: u64,
    view: u64,
    sequence: u64,
    usages: BTreeMap<u8, PoolUsage>,
    /// The stores that the node can still compress. On a link they are listed twice, which 0.2.0 overlooks.
    compressible: DatabaseSet,
}

impl Report {
    fn encode(&self) -> Vec<u8> {
        let again = self.usages.iter().filter(|(db, _)| self.compressible.contains(**db));
        let usages =
            self.usages.iter().chain(again).flat_map(|(db, it)| [u64::from(*db), it.used, it.evictable]);
        [self.node, self.view, self.sequence].into_iter().chain(usages).flat_map(u64::to_le_bytes).collect()
    }

    fn decode(bytes: &[u8]) -> Option<Report> {
        let words: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        let (&[node, view, sequence], usages) = words.as_chunks().0.split_first()?;
        let mut report = Report { node, view, sequence, ..Report::default() };
        for &[db, used, evictable] in usages {
            let db = u8::try_from(db).ok()?;
            if report.usages.insert(db, PoolUsage { used, evictable }).is_some() {
                report.compressible.insert(db);
            }
        }
        Some(report)
    }

    fn of(&self, db: u8) -> PoolUsage {
        self.usages.get(&db).copied().unwrap_or_default()
    }
}

impl StoreLimits {
    pub(crate) fn new(node: &Arc<LocalNode>, usage: &Arc<Usage>) -> StoreLimits {
        StoreLimits {
            node: Arc::clone(node),
            usage: Arc::clone(usage),
            is_on: AtomicBool::new(false),
            thresholds: (0..DATABASES_MAX).map(|_| AtomicU64::new(u64::MAX)).collect(),
            bytes_max: (0..DATABASES_MAX).map(|_| AtomicU64::new(u64::MAX)).collect(),
            quotas: Mutex::default(),
        }
    }

    fn publish(&self, quotas: &Quotas) {
        for (db, quota) in &quotas.by_database {
            self.thresholds[usize::from(*db)].store(quota.threshold(), Relaxed);
        }
    }

    /// Whether any store has a limit.
    #[inline(always)]
    pub(crate) fn exist(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// The limit of a database, or `u64::MAX`.
    pub(crate) fn bytes_max(&self, db: u8) -> u64 {
        self.bytes_max[usize::from(db)].load(Relaxed)
    }

    /// Whether one of these alone is above the limit: storing it would evict all keys, and then itself.
    pub(crate) fn exceeds_store(&self, db: u8, values: &[&[u8]]) -> bool {
        let limit = self.bytes_max[usize::from(db)].load(Relaxed);
        values.iter().any(|value| value.len() as u64 > limit)
    }

    fn usage_of(&self, db: u8) -> PoolUsage {
        self.usage.data.usage(Pool::Store(db))
    }

    /// The used share of a store's limit, if it has one and the map is known.
    pub(crate) fn fill(&self, db: u8) -> Option<f64> {
        let quotas = self.quotas.lock();
        Some(quotas.by_database.get(&db)?.fill(self.usage_of(db)))
    }

    /// Whether a write to this database needs a [verdict](StoreLimits::verdict).
    pub(crate) fn is_tight(&self, db: u8) -> bool {
        self.usage_of(db).used >= self.thresholds[usize::from(db)].load(Relaxed)
    }

    /// Whether a write of these values may go ahead without eviction, waiting or refusal.
    #[inline(never)]
    pub(crate) fn has_room(&self, db: u8, values: &[&[u8]]) -> bool {
        !self.is_tight(db) && !self.exceeds_store(db, values)
    }

    /// The databases that are [tight](StoreLimits::is_tight).
    pub(crate) fn tight_stores(&self) -> DatabaseSet {
        let quotas = self.quotas.lock();
        quotas.by_database.keys().copied().filter(|db| self.is_tight(*db)).collect()
    }

    /// What has to happen before this node adds data to a database.
    pub(crate) fn verdict(&self, db: u8) -> Verdict {
        if !self.is_tight(db) {
            return Verdict::Go;
        }
        let quotas = &mut *self.quotas.lock();
        let Some(quota) = quotas.by_database.get_mut(&db) else { return Verdict::Go };
        let verdict = match quotas.view {
            Some(_) => quota.verdict(self.usage_of(db), !quotas.has_silent_node),
            None => Verdict::Wait,
        };
        self.thresholds[usize::from(db)].store(quota.threshold(), Relaxed);
        quotas.is_awaited |= verdict == Verdict::Wait;
        verdict
    }

    /// The error for a command of a client in `db`, if it would add data to a store that is full or too small.
    pub(crate) fn refusal(&self, command: &Command, args: Args<'_>, db: u8) -> Option<String> {
        self.exist().then_some(())?;
        let db = grown_database(command, args, db)?;
        let cause = match self.exceeds_store(db, args.tail(1)) {
            true => "a value is larger than",
            false if self.verdict(db) == Verdict::Full => "used memory >",
            false => return None,
        };
        let quotas = self.quotas.lock();
        let name = &quotas.by_database.get(&db)?.name;
        Some(format!("OOM command not allowed when {cause} 'maxmemory' of store '{name}'."))
    }

    /// Takes the limits of a map, around `apply`, which gives the partitions their rules and roles.
    pub(crate) fn follow_map(&self, map: &ClusterMap, apply: impl FnOnce()) {
        let limits = &self;
        let stores = map.stores();
        let is_alive = |node: &NodeId| map.member(*node).is_some_and(|member| member.is_alive());
        let primaries: BTreeSet<_> =
            map.assignments.iter().filter_map(|it| it.primary.filter(is_alive)).collect();
        let words =
            map.assignments.iter().map(|it| it.primary_epoch().0).chain(primaries.iter().map(|node| node.0));
        let view = Some(
            words.fold(mix64(stores.version()) ^ u64::from(self.node.is_standby()), |view, word| {
                mix64(view ^ word)
            }) | 1,
        );
        let mut quotas = limits.quotas.lock();
        if quotas.view == view {
            drop(quotas);
            return apply();
        }
        // A limit may be new, or lower.
        self.usage.count_exactly();
        quotas.view = None;
        let total = |(db, quota): (&u8, &Quota)| (*db, quota.others.plus(self.usage_of(*db)));
        let totals: BTreeMap<u8, PoolUsage> = quotas.by_database.iter().map(total).collect();
        drop(quotas);
        apply();
        let mut quotas = limits.quotas.lock();
        quotas.by_database.clear();
        for store in stores.iter().filter(|store| store.rules.maxmemory > 0 && !self.node.is_standby()) {
            let own = self.usage_of(store.db);
            let count = if store.rules.placement == Placement::Together { 1 } else { primaries.len().max(1) };
            // Until the others report, assume that data has only moved.
            let others = totals.get(&store.db).filter(|_| count > 1).map(|total| total.minus(own));
            let quota = Quota {
                name: store.name.clone(),
                limit: store.rules.maxmemory,
                primaries: count as u64,
                others: others.unwrap_or_default(),
                acknowledged: own.used,
                ..Quota::default()
            };
            limits.bytes_max[usize::from(store.db)].store(quota.limit, Relaxed);
            quotas.by_database.insert(store.db, quota);
        }
        for db in totals.keys().filter(|db| !quotas.by_database.contains_key(db)) {
            limits.thresholds[usize::from(*db)].store(u64::MAX, Relaxed);
            limits.bytes_max[usize::from(*db)].store(u64::MAX, Relaxed);
        }
        quotas.reports =
            primaries.into_iter().filter(|node| *node != self.node.me()).map(|node| (node, None)).collect();
        quotas.view = view;
        limits.publish(&quotas);
        limits.is_on.store(!quotas.by_database.is_empty(), Relaxed);
    }

    fn report(&self, compression: &Compression, quotas: &mut Quotas) -> Report {
        quotas.sequence += 1;
        let usages =
            quotas.by_database.iter_mut().map(|(db, it)| (*db, it.report(self.usage_of(*db)))).collect();
        self.publish(quotas);
        let (view, compressible) = (quotas.view.unwrap_or(0), quotas.compressible(compression));
        Report { node: self.node.me().0, view, sequence: quotas.sequence, usages, compressible }
    }

    /// Begins a round if one is needed, and returns the report for all other nodes.
    pub(crate) fn begin_usage_round(&self, compression: &Compression, now: Mono) -> Option<Vec<u8>> {
        compression.heed_new_rules();
        let quotas = &mut *self.quotas.lock();
        let view = quotas.view.filter(|_| !quotas.is_in_round)?;
        let is_due = now.since(quotas.sent_at) >= ROUND_PERIOD;
        let wants =
            |(db, quota): (&u8, &Quota)| quota.wants_round(self.usage_of(*db), quotas.sent.of(*db), is_due);
        let is_needed = match quotas.has_silent_node || !quotas.knows_all() {
            true => is_due,
            false => {
                quotas.by_database.iter().any(wants)
                    || is_due && quotas.compressible(compression) != quotas.sent.compressible
            }
        };
        if !is_needed && !quotas.is_awaited && quotas.sent.view == view {
            return None;
        }
        (quotas.sent, quotas.sent_at, quotas.is_in_round) = (self.report(compression, quotas), now, true);
        quotas.by_database.iter_mut().for_each(|(db, quota)| quota.told = quotas.sent.of(*db));
        Some(quotas.sent.encode())
    }

    /// Takes another node's report and returns this one's; `None` if it is malformed.
    pub(crate) fn exchange_usage(&self, compression: &Compression, report: &[u8]) -> Option<Vec<u8>> {
        compression.heed_new_rules();
        let mut quotas = self.quotas.lock();
        quotas.hear([Report::decode(report)?], |db| self.usage_of(db));
        Some(self.report(compression, &mut quotas).encode())
    }

    /// Ends the round with the reports of the nodes that have answered.
    pub(crate) fn end_usage_round<'a>(
        &self,
        compression: &Compression,
        reports: impl Iterator<Item = &'a [u8]>,
        has_silent_node: bool,
    ) {
        let mut quotas = self.quotas.lock();
        quotas.hear(reports.filter_map(Report::decode), |db| self.usage_of(db));
        (quotas.is_in_round, quotas.has_silent_node) = (false, has_silent_node);
        if quotas.view == Some(quotas.sent.view) {
            let is_final = quotas.knows_all() || has_silent_node;
            for (db, quota) in &mut quotas.by_database {
                quota.acknowledged = quota.told.used;
                let is_shrinking =
                    compression.may_gain(*db) && Compression::is_needed_at(quota.fill(self.usage_of(*db)));
                if is_final && !is_shrinking {
                    quota.take_share(self.usage_of(*db));
                }
            }
        }
        self.publish(&quotas);
        let is_awaited = std::mem::take(&mut quotas.is_awaited);
        drop(quotas);
        if is_awaited {
            (0..self.node.config.workers).for_each(|worker| self.node.post(worker, Mail::RetryDeferred));
        }
    }
}

impl Quotas {
    fn knows_all(&self) -> bool {
        self.reports.values().all(Option::is_some)
    }

    fn compressible(&self, compression: &Compression) -> DatabaseSet {
        self.by_database.keys().copied().filter(|db| compression.may_gain(*db)).collect()
    }

    fn hear(&mut self, reports: impl IntoIterator<Item = Report>, own: impl Fn(u8) -> PoolUsage) {
        for report in reports.into_iter().filter(|report| Some(report.view) == self.view) {
            if let Some(known) = self.reports.get_mut(&NodeId(report.node))
                && known.as_ref().is_none_or(|known| known.sequence < report.sequence)
            {
                *known = Some(report);
            }
        }
        let knows_all = self.knows_all();
        for (db, quota) in &mut self.by_database {
            let reports = self.reports.values().flatten();
            if knows_all || reports.clone().map(|it| it.of(*db).used).sum::<u64>() > quota.others.used {
                quota.count_others(reports.map(|it| (it.of(*db), it.compressible.contains(*db))), own(*db));
            }
            if knows_all {
                quota.first_total.get_or_insert(quota.others.used + quota.others_shrinking + own(*db).used);
            }
        }
    }
}

/// The database to which a command of a client in `db` may add data.
pub(crate) fn grown_database(command: &Command, args: Args<'_>, db: u8) -> Option<u8> {
    match (command.cross_shard, command.first_database()) {
        (CrossShard::CopiesToDb(destination), _) => destination(args).or(Some(db)),
        _ if command.flags.has(Flags::DENYOOM) => Some(db),
        // It moves a key, which takes no memory of the node.
        (_, Some(at)) if command.key_positions(args).next().is_some() => {
            u8::try_from(protocol::parse_i64(args.get(at)?)?).ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIGHT: u64 = 950;

    /// A store of 3,000 bytes on three primaries, after a round. The others report `(used, can compress)`.
    fn after_round(own: u64, others: [(u64, bool); 2]) -> Quota {
        let usage = |used| PoolUsage { used, evictable: used };
        let mut quotas = Quotas {
            by_database: [(7, Quota { limit: 3_000, primaries: 3, ..Quota::default() })].into(),
            view: Some(1),
            reports: [(NodeId(2), None), (NodeId(3), None)].into(),
            ..Quotas::default()
        };
        let reports = (2..).zip(others).map(|(node, (used, can_compress))| {
            let compressible = can_compress.then_some(7).into_iter().collect();
            let sent = Report { node, view: 1, sequence: 1, usages: [(7, usage(used))].into(), compressible };
            Report::decode(&sent.encode()).unwrap()
        });
        quotas.hear(reports, |_| usage(own));
        let mut quota = quotas.by_database.remove(&7).unwrap();
        quota.take_share(usage(own));
        quota
    }

    #[test]
    fn nobody_evicts_for_what_others_can_still_compress() {
        for own in [0, 700, TIGHT, 1_100] {
            for used in [TIGHT, 1_180, 2_000] {
                assert_eq!(after_round(own, [(used, true); 2]).target, None, "{own} beside {used}");
            }
        }
        assert!(after_round(700, [(1_180, false); 2]).target.is_some());
        assert!(after_round(1_200, [(2_000, true); 2]).target.is_some(), "it is too large itself");
    }

    #[test]
    fn writes_wait_for_compression_rather_than_pass_the_limit() {
        let usage = |used| PoolUsage { used, evictable: used };
        let verdict = |first_total, others| {
            let quota = after_round(1_020, [(others, true); 2]);
            Quota { first_total: Some(first_total), acknowledged: 1_020, ..quota }.verdict(usage(1_030), true)
        };
        assert_eq!(verdict(0, 980), Verdict::Go);
        assert_eq!(verdict(0, 1_020), Verdict::Wait);
        assert_eq!(verdict(5_020, 2_000), Verdict::Go, "the limit was lowered");
    }

    #[test]
    fn compression_goes_on_until_the_whole_store_has_room() {
        let own = PoolUsage { used: 1_180, evictable: 0 };
        assert_eq!(after_round(own.used, [(700, false), (1_180, true)]).fill(own), 1.02);
    }

    #[test]
    fn a_store_with_room_counts_in_full() {
        assert_eq!(after_round(100, [(2_500, true), (100, true)]).others.used, 2_600);
    }
}
