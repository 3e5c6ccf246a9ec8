//! Takes the partitions back to the cut that the cluster has agreed on after an outage.

use crate::cuts::Cuts;
use crate::shared::Shared;
use cluster::ClusterMap;
use cluster::map::{LogEnd, VoidCuts};
use effect::Seal;
use std::collections::BTreeMap;
use stdx::{PartitionId, planted};

/// Loads these partitions again, without the records of those cuts.
type Reload = Box<dyn FnOnce(&Shared, &BTreeMap<PartitionId, VoidCuts>) -> Result<(), String> + Send>;

/// What a start has found in the log.
pub struct Recovery {
    /// The last seal.
    pub seal: Seal,
    /// The cut of the snapshot or sync with which a partition begins.
    pub bases: BTreeMap<PartitionId, u64>,
    /// The way back.
    pub reload: Reload,
}

impl Cuts {
    /// Before the first map: notes how the log ends.
    pub(crate) fn recovered(&self, recovery: Recovery) {
        *self.recovery.lock() = Some(recovery);
    }

    /// Whether the cluster may still go back, which a new snapshot would prevent.
    pub(crate) fn may_rewind(&self) -> bool {
        self.recovery
            .try_lock()
            .is_none_or(|it| it.as_ref().is_some_and(|it| it.seal.cut > 0 && !it.seal.is_last))
    }

    /// For the leader, before this node registers.
    pub(crate) fn log_end(&self) -> Option<LogEnd> {
        let Seal { cut, settled, is_last, boot } = self.recovery.try_lock()?.as_ref()?.seal;
        let newest =
            self.node.partition_locks().iter().map(|it| it.state.lock().store.cut()).fold(cut, u64::max);
        (cut > 0).then_some(LogEnd {
            sealed: cut,
            settled,
            newest,
            is_whole: is_last,
            last_transaction: self.last_transaction.load(std::sync::atomic::Ordering::Relaxed),
            has_kept_power: boot != 0 && boot == self.node.platform.boot_id(),
        })
    }

    /// Whether a restored copy has void writes that it cannot shed.
    pub(crate) fn begins_in_void_cut(&self, partition: PartitionId, map: &ClusterMap) -> bool {
        let base = || self.recovery.try_lock()?.as_ref()?.bases.get(&partition).copied();
        base().and_then(|cut| map.void_around(cut)).is_some()
    }

    /// Before the roles of a new map. The log is loaded into `shared` as at a start.
    pub(crate) fn rewind(&self, shared: &Shared, before: &ClusterMap, map: &ClusterMap) {
        // Held to the end, so that no save begins.
        let mut guard = self.recovery.lock();
        let recovery = guard.take();
        if let Some(Recovery { seal, .. }) = recovery {
            let mut progress = self.progress.lock();
            (progress.seal, progress.settled) = (seal, seal.settled);
            self.observe(seal.cut);
        }
        let Some(last) = map.void_cuts().last().filter(|_| map.void_cuts() != before.void_cuts()) else {
            return;
        };
        self.observe(last.through + 1);
        let mut beyond = self.partitions_in_void_cuts(map);
        if let Some(recovery) = recovery.filter(|_| !planted("keep-what-is-beyond-the-cut")) {
            beyond.retain(|id, void| recovery.bases.get(id).is_none_or(|base| *base <= void.after));
            self.reload(shared, recovery.reload, &beyond);
        }
        for id in self.partitions_in_void_cuts(map).into_keys() {
            // Copies with the same last record may differ now, so they are compared.
            shared.restored_partially(id);
        }
    }

    fn reload(&self, shared: &Shared, reload: Reload, partitions: &BTreeMap<PartitionId, VoidCuts>) {
        if partitions.is_empty() {
            return;
        }
        tracing::warn!(
            partitions = partitions.len(),
            "going back to the last moment that all nodes have on disk"
        );
        shared.set_loading(true);
        let reloaded = reload(shared, partitions);
        shared.set_loading(false);
        if let Err(error) = reloaded {
            // To go on would replicate partitions that are half loaded. The next start tries again.
            tracing::error!(error, "the log cannot be read again, so this node ends");
            std::process::abort();
        }
        if let Some(journal) = &*self.durability.journal.read() {
            for (id, void) in partitions {
                journal.amend(*id, &effect::Metadata::VoidCuts.encode_words(&[void.after, void.through]));
            }
        }
    }

    fn partitions_in_void_cuts(&self, map: &ClusterMap) -> BTreeMap<PartitionId, VoidCuts> {
        self.node
            .partition_locks()
            .iter()
            .filter_map(|it| Some((it.id, map.void_around(it.state.lock().store.cut())?)))
            .collect()
    }
}
