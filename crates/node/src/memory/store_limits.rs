//! `MAXMEMORY` of stores: one limit for the keys of all primaries.
//!
//! In a *round*, a node sends its usage to all others and gets theirs. Between rounds it may add only its
//! part of what is free, so the limit holds however fast clients write and however slow the links are. See
//! `docs/design/0020-memory-in-a-cluster.md`.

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
use stdx::{Mono, NodeId};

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
    /// It began before all had reported, so it may have told too little, and another follows.
    was_early: bool,
    is_in_round: bool,
    /// A write waits for the end of a round.
    is_awaited: bool,
    /// Some node has not answered in the last round, so writes wait for none.
    has_silent_node: bool,
}

/// A node's usage of all stores with a limit. On a link: little-endian words, in the order of the fields.
#[derive(Clone, Default)]
struct Report {
    node: u64,
    view: u64,
    sequence: u64,
    usages: BTreeMap<u8, PoolUsage>,
}

impl Report {
    fn encode(&self) -> Vec<u8> {
        let usages = self.usages.iter().flat_map(|(db, it)| [u64::from(*db), it.used, it.evictable]);
        [self.node, self.view, self.sequence].into_iter().chain(usages).flat_map(u64::to_le_bytes).collect()
    }

    fn decode(bytes: &[u8]) -> Option<Report> {
        let words: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        let (&[node, view, sequence], usages) = words.as_chunks().0.split_first()?;
        let usage =
            |&[db, used, evictable]: &[u64; 3]| Some((u8::try_from(db).ok()?, PoolUsage { used, evictable }));
        Some(Report { node, view, sequence, usages: usages.iter().map(usage).collect::<Option<_>>()? })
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
    pub(super) fn fill(&self, db: u8) -> Option<f64> {
        let quotas = self.quotas.lock();
        Some(quotas.by_database.get(&db)?.fill(self.usage_of(db)))
    }

    /// A report for the other nodes, which must not evict for what this one is about to compress.
    fn encode_report(compression: &Compression, quotas: &Quotas, mut report: Report) -> Vec<u8> {
        // A node that has just got a limit may be the last to learn how full the store is.
        let awaits_reports = quotas.awaits_reports();
        for ((db, usage), quota) in report.usages.iter_mut().zip(quotas.by_database.values()) {
            if compression.is_shrinking(*db, if awaits_reports { 1.0 } else { quota.fill(*usage) }) {
                usage.used = Compression::expected(usage.used, quota.limit / quota.primaries);
            }
        }
        report.encode()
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
    pub(crate) fn tight_stores(&self) -> stdx::DatabaseSet {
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

    fn report(&self, quotas: &mut Quotas) -> Report {
        quotas.sequence += 1;
        let usages =
            quotas.by_database.iter_mut().map(|(db, it)| (*db, it.report(self.usage_of(*db)))).collect();
        self.publish(quotas);
        Report { node: self.node.me().0, view: quotas.view.unwrap_or(0), sequence: quotas.sequence, usages }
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
            false => quotas.was_early || quotas.by_database.iter().any(wants),
        };
        if !is_needed && !quotas.is_awaited && quotas.sent.view == view {
            return None;
        }
        quotas.was_early = quotas.awaits_reports();
        (quotas.sent, quotas.sent_at, quotas.is_in_round) = (self.report(quotas), now, true);
        quotas.by_database.iter_mut().for_each(|(db, quota)| quota.told = quotas.sent.of(*db));
        Some(Self::encode_report(compression, quotas, quotas.sent.clone()))
    }

    /// Takes another node's report and returns this one's; `None` if it is malformed.
    pub(crate) fn exchange_usage(&self, compression: &Compression, report: &[u8]) -> Option<Vec<u8>> {
        compression.heed_new_rules();
        let mut quotas = self.quotas.lock();
        quotas.hear([Report::decode(report)?]);
        let own = self.report(&mut quotas);
        Some(Self::encode_report(compression, &quotas, own))
    }

    /// Ends the round with the reports of the nodes that have answered.
    pub(crate) fn end_usage_round<'a>(
        &self,
        compression: &Compression,
        reports: impl Iterator<Item = &'a [u8]>,
        has_silent_node: bool,
    ) {
        let mut quotas = self.quotas.lock();
        quotas.hear(reports.filter_map(Report::decode));
        (quotas.is_in_round, quotas.has_silent_node) = (false, has_silent_node);
        if quotas.view == Some(quotas.sent.view) {
            let is_final = quotas.knows_all() || has_silent_node;
            for (db, quota) in &mut quotas.by_database {
                quota.acknowledged = quota.told.used;
                if is_final && !compression.is_shrinking(*db, quota.fill(self.usage_of(*db))) {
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

    fn awaits_reports(&self) -> bool {
        !self.knows_all() && !self.has_silent_node
    }

    fn hear(&mut self, reports: impl IntoIterator<Item = Report>) {
        for report in reports.into_iter().filter(|report| Some(report.view) == self.view) {
            if let Some(known) = self.reports.get_mut(&NodeId(report.node))
                && known.as_ref().is_none_or(|known| known.sequence < report.sequence)
            {
                *known = Some(report);
            }
        }
        let knows_all = self.knows_all();
        for (db, quota) in &mut self.by_database {
            let usages = self.reports.values().flatten().map(|report| report.of(*db));
            let sum = usages.clone().fold(PoolUsage::default(), PoolUsage::plus);
            if knows_all || sum.used > quota.others.used {
                (quota.others, quota.others_spare) = (sum, usages.map(|usage| quota.spare(usage)).sum());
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

    #[test]
    fn a_node_that_may_have_to_compress_reports_no_more_than_its_part() {
        let shared = crate::shared::testing::node(1);
        let compression = &shared.memory.compression;
        let reported = |mode, others: Option<u64>, has_silent_node| {
            compression.follow_limits(&crate::Limits { compression: mode, ..crate::Limits::default() });
            compression.heed_new_rules();
            let of_others = PoolUsage { used: others.unwrap_or(0), evictable: 0 };
            let quota = Quota { limit: 3_000, primaries: 3, others: of_others, ..Quota::default() };
            let quotas = Quotas {
                by_database: [(0, quota)].into(),
                reports: [(NodeId(2), others.map(|_| Report::default()))].into(),
                has_silent_node,
                ..Quotas::default()
            };
            let own =
                Report { usages: [(0, PoolUsage { used: 2_000, evictable: 0 })].into(), ..Report::default() };
            Report::decode(&StoreLimits::encode_report(compression, &quotas, own)).unwrap().of(0).used
        };
        let (auto, no) = (stdx::stores::Compression::Auto, stdx::stores::Compression::No);
        assert_eq!(reported(auto, None, false), 950, "the store may be full");
        assert_eq!(reported(auto, Some(900), false), 950, "it is");
        assert_eq!(reported(auto, Some(800), false), 2_000, "it has room");
        assert_eq!(reported(auto, None, true), 2_000, "no report will come");
        assert_eq!(reported(no, Some(900), false), 2_000, "it cannot shrink");
    }
}
