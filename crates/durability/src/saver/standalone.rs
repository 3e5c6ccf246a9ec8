//! Snapshots of a node without an append-only log.
//!
//! Each is a new directory in the format of the log's. Its short log has the records that a partition got
//! between its last chunk and the end of the save, so all partitions are as of one cut, which all nodes share.
//!
//! In a cluster it is a part of a save of all nodes (`cluster_save`). A node saves by itself if it is the only
//! member, at its shutdown, or when a client asks although there is no quorum.

use super::{Cause, Destination, MarkedLog, SaveFailure, SaveScope, Saver, cluster_save};
use crate::archive::restore_unavailable;
use crate::snapshot_dir::SnapshotDir;
use cluster::map::SaveCommand;
use cluster::planner::is_known_settled;
use cluster::{ClusterMap, FeatureLevel};
use node::{Shared, Tail};
use parking_lot::Mutex;
use persistence::{AppendError, Failure, Log, Plan, RealDisk, SnapshotError, SnapshotSummary};
use process::logging::RateLimit;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use stdx::{MapVersion, PartitionId, Seq};

/// How often a node begins a save of the cluster that is interrupted, before it reports a failure.
const ATTEMPTS_MAX: u32 = 4;

/// The snapshot directory. Changes are counted by polling, so that writes pay nothing between saves.
pub(crate) struct Standalone {
    dir: SnapshotDir,
    shared: Arc<Shared>,
    /// Each partition's record counter at the last poll.
    counters: Mutex<Vec<u64>>,
    records: AtomicU64,
    /// The number of the cluster's save whose part is being written, or 0.
    writing: AtomicU64,
    /// The node has saved its snapshot by itself, so that no other node has one of the same cut.
    is_own: AtomicBool,
    /// The version of the map that the parts on disk were last settled by.
    settled: Mutex<MapVersion>,
    errors: Mutex<RateLimit>,
}

/// A snapshot on disk.
struct Written {
    summary: SnapshotSummary,
    /// The common cut, if it was reached, and the partitions that end exactly there.
    exact: Option<(u64, BTreeSet<PartitionId>)>,
}

impl Standalone {
    /// What the node holds now counts as saved. `is_own`: the snapshot is from the node's shutdown.
    pub(crate) fn new(dir: SnapshotDir, shared: &Arc<Shared>, is_own: bool) -> Standalone {
        Standalone {
            dir,
            shared: Arc::clone(shared),
            counters: Mutex::new(shared.record_counters()),
            records: AtomicU64::new(0),
            writing: AtomicU64::new(0),
            is_own: AtomicBool::new(is_own),
            settled: Mutex::default(),
            errors: Mutex::default(),
        }
    }

    /// Saves the cluster. Where that is impossible, a client's request saves at least this node.
    fn save_cluster(&self, saver: &Saver) -> Result<SnapshotSummary, SaveFailure> {
        let cause = saver.desk.lock().cause;
        let mut outcome = self.take_part(saver, cause);
        for _ in 1..ATTEMPTS_MAX {
            if cause != Cause::Awaited && matches!(outcome, Err(SaveFailure::Interrupted)) {
                outcome = self.take_part(saver, cause);
            }
        }
        let shortfall = match (&outcome, cause) {
            (Ok(_), _) => match self.shared.map().unavailable().count() {
                0 => None,
                count => Some(format!("saved all but {count} partitions, which are unavailable")),
            },
            (Err(failure @ SaveFailure::NoQuorum), Cause::Asked(_))
            | (
                Err(failure @ (SaveFailure::Interrupted | SaveFailure::Elsewhere { .. })),
                Cause::Asked(SaveScope::Node),
            ) => {
                let shortfall = format!("saved only the partitions of this node: {failure}");
                outcome = self.save_own(saver);
                outcome.is_ok().then_some(shortfall)
            }
            _ => None,
        };
        saver.desk.lock().shortfall = shortfall;
        outcome
    }

    fn take_part(&self, saver: &Saver, cause: Cause) -> Result<SnapshotSummary, SaveFailure> {
        let number = match cause {
            Cause::Awaited => {
                self.shared.map().saves().awaiting(self.shared.me()).ok_or(SaveFailure::Interrupted)?
            }
            _ => cluster_save::begin(saver)?,
        };
        let finished = self.write_part(saver, number).and_then(|Written { summary, exact }| {
            let (cut, partitions) = exact.ok_or(SaveFailure::Interrupted)?;
            cluster_save::finish(saver, number, cut, &partitions).map(|()| summary)
        });
        let outcome = finished.map_err(|failure| cluster_save::abort(saver, number, failure));
        let settled = self.settle();
        let summary = outcome?;
        settled?;
        self.is_own.store(false, Ordering::Relaxed);
        Ok(summary)
    }

    fn write_part(&self, saver: &Saver, number: u64) -> Result<Written, SaveFailure> {
        // An earlier attempt has lost its quorum. Its report may still arrive, so its part must not change.
        if self.dir.has_part(number) {
            return Err(SaveFailure::Interrupted);
        }
        self.settle()?;
        // The part is going to replace a snapshot that may have the last copy of such partitions.
        while !restore_unavailable(&self.dir, &self.shared) {
            saver.check_can_continue()?;
            saver.pause(saver.now() + super::PARTITION_PAUSE);
        }
        self.writing.store(number, Ordering::Relaxed);
        self.shared.begin_common_save(number);
        let written = self.dir.add_part(number, |dir| self.write(saver, dir, true));
        self.shared.end_common_save();
        self.writing.store(0, Ordering::Relaxed);
        written
    }

    /// Replaces the snapshot without the word of the map.
    fn save_own(&self, saver: &Saver) -> Result<SnapshotSummary, SaveFailure> {
        self.settle()?;
        let map = self.shared.map();
        let held: BTreeSet<PartitionId> = self.shared.keys_by_copy().into_iter().map(|it| it.0).collect();
        let needed = map.saves().part_of(self.shared.me()).filter(|part| !part.partitions.is_subset(&held));
        let offered = self.shared.offered_save().filter(|_| !has_cluster_saves(&map));
        offered.into_iter().for_each(|number| self.shared.begin_common_save(number));
        let written =
            self.dir.replace(needed.map(|part| part.number), |dir| self.write(saver, dir, offered.is_some()));
        self.shared.end_common_save();
        self.is_own.fetch_or(written.is_ok(), Ordering::Relaxed);
        written.map(|it| it.summary)
    }

    fn write(&self, saver: &Saver, dir: &Path, is_common: bool) -> Result<Written, SaveFailure> {
        let plan = Plan::read(Arc::new(RealDisk::open(dir)?), Arc::default())?;
        let log = plan.begin(&[], crate::log_options(saver.directives.rdbcompression(), 0))?;
        let mut own = OwnLog { log, refused: Arc::default() };
        // Recovery takes a partition from its mark only in a log whose first segment is gone.
        own.log.flusher.rotate()?;
        let mut writer = own.log.snapshots.begin()?;
        let mut cut = None;
        let written = saver.write_partitions(&mut writer, &mut own).and_then(|()| {
            saver.await_cluster(&mut own, || {
                // The other nodes stop joining a save by its offers once the feature level is raised.
                if !is_common || !self.is_part() && has_cluster_saves(&self.shared.map()) {
                    return true;
                }
                cut = self.shared.reached_common_cut();
                cut.is_some()
            })
        });
        let exact = cut.zip(self.shared.end_copies());
        written?;
        if let Some(error) = own.refused.lock().take() {
            return Err(SnapshotError::Mark(error).into());
        }
        own.log.flusher.close()?;
        Ok(Written { summary: own.log.snapshots.commit(&mut writer)?, exact })
    }

    /// Carries out what the map says about the parts on disk. Before the first map, all of them stay.
    fn settle(&self) -> io::Result<()> {
        let map = self.shared.map();
        if has_cluster_saves(&map) && *self.settled.lock() != map.version {
            let complete = map.saves().part_of(self.shared.me()).map(|part| part.number);
            self.dir.settle(complete, map.saves().running())?;
            *self.settled.lock() = map.version;
        }
        Ok(())
    }

    /// Corrects what the map says about this node's snapshot.
    fn report_snapshot(&self) {
        let (map, node) = (self.shared.map(), self.shared.me());
        if !has_cluster_saves(&map) || !self.shared.may_serve(self.shared.clock().mono()) {
            return;
        }
        let part = map.saves().part_of(node);
        let is_recorded =
            part.is_some_and(|it| it.partitions.len() == map.assignments.len()) && !map.lacks_saved_part();
        let has_all = self.is_own.load(Ordering::Relaxed) || !map.saves().has_parts();
        if part.is_some_and(|it| self.dir.readable(Some(it.number)).is_empty()) {
            self.shared.propose_save(SaveCommand::Withdraw { node });
        } else if map.is_sole_member(node) && is_recorded {
            self.is_own.store(false, Ordering::Relaxed);
        } else if map.is_sole_member(node) && has_all && self.dir.exists() {
            self.shared.propose_save(SaveCommand::SavedAlone { node });
        }
    }
}

fn has_cluster_saves(map: &ClusterMap) -> bool {
    map.feature_level() >= FeatureLevel::V0_3
}

impl Destination for Standalone {
    fn written(&self) -> (u64, u64) {
        (self.records.load(Ordering::Relaxed), 0)
    }

    fn maintain(&self, saver: &Saver) -> bool {
        match self.settle() {
            Ok(()) => self.report_snapshot(),
            Err(error) if self.errors.lock().allows(saver.now()) => {
                tracing::error!(%error, "a part of a save cannot be put in its place");
            }
            Err(_repeated) => {}
        }
        !saver.directives.appendonly()
    }

    fn is_awaited(&self, saver: &Saver) -> bool {
        let map = self.shared.map();
        let keeps_snapshots = || self.has_files() || !saver.directives.save().0.is_empty();
        self.shared.offer_saves(!has_cluster_saves(&map) && keeps_snapshots())
            || map.saves().awaiting(self.shared.me()).is_some() && self.shared.may_serve(saver.now())
    }

    fn is_outdated(&self, saver: &Saver) -> bool {
        let map = self.shared.map();
        let is_apart = self.is_own.load(Ordering::Relaxed) && !map.is_sole_member(self.shared.me());
        let has_moved = || !saver.directives.save().0.is_empty() && map.has_moved_since_save();
        has_cluster_saves(&map)
            && (is_apart || map.lacks_saved_part() || has_moved())
            && is_known_settled(&map)
            && self.shared.may_serve(saver.now())
    }

    fn is_aborted(&self) -> bool {
        self.is_part() && self.shared.map().saves().running() != Some(self.writing.load(Ordering::Relaxed))
    }

    fn is_part(&self) -> bool {
        self.writing.load(Ordering::Relaxed) > 0
    }

    fn has_files(&self) -> bool {
        self.dir.exists()
    }

    fn refresh(&self) {
        let (now, mut before) = (self.shared.record_counters(), self.counters.lock());
        before.resize(now.len(), 0);
        let records = now.iter().zip(&*before).map(|(now, before)| now.abs_diff(*before)).sum();
        self.records.fetch_add(records, Ordering::Relaxed);
        *before = now;
    }

    fn records_at(&self, record_counters: &[u64]) -> u64 {
        let before = self.counters.lock();
        let before_each = before.iter().chain(std::iter::repeat(&0));
        // A refresh may have come since they were read.
        let later = record_counters.iter().zip(before_each).map(|(now, before)| now.saturating_sub(*before));
        self.records.load(Ordering::Relaxed) + later.sum::<u64>()
    }

    fn save(&self, saver: &Saver) -> Result<SnapshotSummary, SaveFailure> {
        let (map, me) = (self.shared.map(), self.shared.me());
        let is_alone = map.is_sole_member(me) && map.saves().awaiting(me).is_none();
        match has_cluster_saves(&map) && !is_alone && !saver.desk.lock().is_final {
            true => self.save_cluster(saver),
            false => self.save_own(saver),
        }
    }
}

/// The log of one snapshot.
struct OwnLog {
    log: Log,
    /// Why it first refused a record.
    refused: Arc<Mutex<Option<AppendError>>>,
}

impl MarkedLog for OwnLog {
    fn before_mark(&mut self, partition: PartitionId, last: Seq) -> Result<Option<Tail>, SnapshotError> {
        self.log.appender.continued(partition, last)?;
        let appender = self.log.appender.clone();
        let refused = Arc::clone(&self.refused);
        Ok(Some(Box::new(move |seq, effects| {
            if let Err(error) = appender.append(partition, seq, effects) {
                refused.lock().get_or_insert(error);
            }
        })))
    }

    fn after_step(&mut self) -> Result<(), Failure> {
        self.log.flusher.write().map(drop)
    }
}
