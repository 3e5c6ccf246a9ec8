//! Cuts: places in the logs of all partitions at which every transaction is whole (`docs/internals/design/0031-cuts.md`).
//!
//! Each partition has a log of its own, so a recovery, a save or a follower could otherwise end with half of a
//! transaction. The [`clock`] numbers short periods, and never falls behind that of a node it hears from. Every record
//! belongs to one such cut. A node has *closed* a cut when it will write no more records in it, and tells the others.
//! What all have closed is *sealed* in the log.
//!
//! After an outage, [`rewind`] takes all partitions back to one sealed cut. Without a log, [`saves`] ends all snapshots
//! at one. [`crate::followers`] get the changes from cut to cut.
//!
//! The mutexes of [`Cuts`] are taken before those of partitions, never under one.

pub(crate) mod clock;
pub(crate) mod partition;
mod rewind;
mod saves;
pub(crate) mod wire;

pub use self::rewind::Recovery;
use crate::cuts::wire::Report;
use crate::memory::usage::Usage;
use crate::shared::durability::Durability;
use crate::shared::local_node::LocalNode;
use crate::shared::shortcuts::Reason;
use cluster::{ClusterMap, FeatureLevel};
use effect::Seal;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::Duration;
use stdx::{Mono, NodeId, PartitionId, planted};

/// A cut is settled when all nodes have had it on disk for so long, in case a disk has claimed too much.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// With `appendfsync no`, the kernel has written a seal by then.
const WRITE_BACK_MAX: Duration = Duration::from_secs(35);
/// A report is repeated so often, for links that were down.
const REPEAT_PERIOD: Duration = Duration::from_secs(1);
/// Longest wait for a partition's mutex.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

pub(crate) struct Cuts {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    durability: Arc<Durability>,
    progress: Mutex<Progress>,
    /// Until the first map.
    recovery: Mutex<Option<Recovery>>,
    /// The last cut in which a restored partition had a record of a transaction.
    pub(crate) last_transaction: AtomicU64,
    /// On a standby: the source's time up to which it has all changes, in Unix milliseconds. Reports spread it.
    pub(crate) followed_up_to: AtomicU64,
}

#[derive(Default)]
struct Progress {
    own: Report,
    sent: (Report, Mono),
    /// Those of the other living members with data.
    peers: BTreeMap<NodeId, Report>,
    /// The last in the log.
    seal: Seal,
    /// The partition that carries it. They take turns, since one that is dropped takes its seals along.
    carrier: u16,
    /// Seals that are not on disk yet: the log's position, the cut, and when.
    unsynced: VecDeque<(u64, u64, Mono)>,
    /// Since when all nodes have had a cut on disk.
    unsettled: VecDeque<(Mono, u64)>,
    settled: u64,
}

impl Progress {
    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.peers.values().chain([&self.own])
    }

    fn closed(&self) -> u64 {
        self.reports().map(|it| it.closed).min().unwrap_or(0)
    }

    fn durable(&self) -> u64 {
        self.reports().map(|it| it.durable.unwrap_or(it.closed)).min().unwrap_or(0)
    }

    fn note_disk(&mut self, position: u64, now: Mono) {
        while let Some((_, cut, _)) =
            self.unsynced.pop_front_if(|it| it.0 <= position || now.since(it.2) > WRITE_BACK_MAX)
        {
            self.own.durable = self.own.durable.and(Some(cut));
        }
        let durable = self.durable();
        if durable > self.unsettled.back().map_or(self.settled, |it| it.1) {
            self.unsettled.push_back((now, durable));
        }
        while let Some((_, cut)) = self.unsettled.pop_front_if(|it| now.since(it.0) > SETTLED_AFTER) {
            self.settled = cut;
        }
    }
}

impl Cuts {
    pub(crate) fn new(node: &Arc<LocalNode>, usage: &Arc<Usage>, durability: &Arc<Durability>) -> Cuts {
        Cuts {
            node: Arc::clone(node),
            usage: Arc::clone(usage),
            durability: Arc::clone(durability),
            progress: Mutex::default(),
            recovery: Mutex::default(),
            last_transaction: AtomicU64::default(),
            followed_up_to: AtomicU64::default(),
        }
    }

    /// The present cut. This starts the clock, which needs feature level 8.
    pub(crate) fn present(&self) -> u64 {
        self.usage.data.clock.advance(self.node.clock.mono(), self.node.clock.wall())
    }

    pub(crate) fn observe(&self, cut: u64) {
        self.usage.data.clock.observe(cut, self.node.clock.mono());
    }

    /// Before the roles of a new map, and when the log is turned on.
    pub(crate) fn follow_map(&self, map: &ClusterMap) {
        let may_lose_writes = self.durability.journal.read().as_ref().is_some_and(|it| !it.confirms());
        let others = || {
            map.members.values().filter(|it| {
                it.node != self.node.me() && !it.is_witness() && map.feature_level() >= FeatureLevel::V0_2
            })
        };
        let mut progress = self.progress.lock();
        let known = |node| (node, progress.peers.get(&node).copied().unwrap_or_default());
        progress.peers = others().filter(|it| it.is_alive()).map(|it| known(it.node)).collect();
        progress.own.save = progress.own.save.filter(|_| !self.durability.has_journal.load(Acquire));
        if may_lose_writes && others().next().is_some() {
            progress.own.wanted = self.present();
            if progress.own.durable.is_none() {
                // Until then the log ends as the last process left it.
                (progress.own.durable, progress.own.urgent) = (Some(0), progress.own.wanted);
            }
        } else {
            progress.own.durable = None;
        }
        self.choose_marks(&progress);
    }

    fn choose_marks(&self, progress: &Progress) {
        let marks = progress.own.durable.is_some() || progress.reports().any(|it| it.is_saving);
        if self.usage.data.marks_cuts.load(Relaxed) != marks {
            self.usage.data.marks_cuts.store(marks, Relaxed);
        }
    }

    /// Runs about once in a cut. Returns the report for the other nodes, if one is due. One node of a standby
    /// `follows` the source.
    pub(crate) fn close(&self, follows: bool, now: Mono) -> Option<Report> {
        let mut progress = self.progress.lock();
        if progress.own.durable.is_some() {
            progress.own.wanted = progress.own.wanted.max(self.usage.data.last_mark.load(Relaxed));
            // The snapshots of other nodes must not wait for a full disk, or theirs would fill too.
            let position = if self.node.shortcuts.has(Reason::FullDisk) {
                u64::MAX
            } else {
                self.durability.durable_up_to.load(Acquire)
            };
            progress.note_disk(position, now);
        }
        if progress.reports().any(|it| it.wanted > progress.own.closed) {
            progress.own.closed = progress.own.closed.max(self.own_closed_cut().unwrap_or(0));
        }
        self.seal(&mut progress, now);
        progress.own.followed_up_to = if follows { self.followed_up_to.load(Relaxed) } else { 0 };
        let (sent, at) = progress.sent;
        let is_due = sent != progress.own || sent != Report::default() && now.since(at) > REPEAT_PERIOD;
        (is_due && !progress.peers.is_empty()).then(|| {
            progress.sent = (progress.own, now);
            progress.own
        })
    }

    fn own_closed_cut(&self) -> Option<u64> {
        let present = self.present();
        self.node.partition_locks().iter().try_fold(present - 1, |closed, handle| {
            Some(handle.state.try_lock_for(LOCK_TIMEOUT)?.closed_cut(present).min(closed))
        })
    }

    pub(crate) fn take_report(&self, node: NodeId, report: Report, now: Mono) {
        if report.followed_up_to > 0 {
            self.followed_up_to.store(report.followed_up_to, Relaxed);
        }
        // The last cut of a save is announced ahead of its time, so that all nodes know it before it begins.
        let is_announced = report.is_saving && report.copied > 0;
        self.observe(report.closed.max(if is_announced { report.copied } else { report.wanted }));
        let mut progress = self.progress.lock();
        progress.peers.entry(node).and_modify(|known| *known = report);
        self.choose_marks(&progress);
        self.seal(&mut progress, now);
    }

    fn seal(&self, progress: &mut Progress, now: Mono) {
        let Some(durable) = progress.own.durable else { return self.write_last_seal(progress) };
        let cut = if planted("seal-what-is-not-closed") { self.present() } else { progress.closed() };
        // Once writes have stopped, one more seal says that all of them are settled. Otherwise an old disk
        // could take the cluster back behind them, however long ago they were.
        let has_settled = progress.settled > progress.seal.settled
            && progress.settled >= progress.seal.cut
            && !planted("leave-the-last-seal-unsettled");
        let cut = cut.max(progress.seal.cut);
        if (cut > progress.seal.cut || has_settled)
            && let Some(position) = self.write_seal(
                progress,
                Seal { cut, settled: progress.settled, is_last: false, boot: self.node.platform.boot_id() },
            )
        {
            progress.unsynced.push_back((position, cut, now));
        }
        if progress.seal.cut > durable && progress.reports().any(|it| it.urgent > durable) {
            self.durability.journal.read().iter().for_each(|journal| journal.sync_soon());
        }
    }

    /// Returns the log's position behind it; `None` if the partitions are locked.
    fn write_seal(&self, progress: &mut Progress, seal: Seal) -> Option<u64> {
        let partition_locks = self.node.partition_locks();
        let mut position = 0;
        for _ in 0..partition_locks.len() {
            progress.carrier = (progress.carrier + 1) % partition_locks.len();
            let state =
                partition_locks.get(PartitionId(progress.carrier))?.state.try_lock_for(LOCK_TIMEOUT)?;
            if let Some(kept) = state.kept.as_ref().filter(|_| state.has_whole_copy()) {
                kept.journal.amend(kept.partition, &seal.encode());
                position = kept.journal.position();
                break;
            }
        }
        progress.seal = seal;
        Some(position)
    }

    fn write_last_seal(&self, progress: &mut Progress) {
        if progress.seal.cut > 0 && !progress.seal.is_last {
            self.write_seal(progress, Seal { is_last: true, ..progress.seal });
        }
    }

    /// Writes the last seal again behind a snapshot, which replaces the log that has it. False if that has to wait.
    pub(crate) fn repeat_seal(&self) -> bool {
        let mut progress = self.progress.lock();
        let seal = progress.seal;
        seal.cut == 0 || self.write_seal(&mut progress, seal).is_some()
    }

    /// Before a clean stop: says in the log that it lacks nothing.
    pub(crate) fn end_seals(&self) {
        let mut progress = self.progress.lock();
        progress.own.durable = None;
        self.write_last_seal(&mut progress);
    }

    /// Asks all nodes to put the present cut on disk, and returns it; 0 where no recovery goes back.
    pub(crate) fn sync_cut(&self) -> u64 {
        let mut progress = self.progress.lock();
        if progress.own.durable.is_none() {
            return 0;
        }
        let cut = self.present();
        (progress.own.wanted, progress.own.urgent) = (cut, cut);
        cut
    }

    /// Whether all living nodes have this cut on disk.
    pub(crate) fn is_cut_durable(&self, cut: u64) -> bool {
        self.progress.lock().durable() >= cut
    }
}
