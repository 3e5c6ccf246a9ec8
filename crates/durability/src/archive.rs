//! The node's [`Archive`]: sets losing copies aside, and reads partitions back from snapshots.
//!
//! A snapshot keeps a partition that has moved away since, and its new holders may have none. So when nobody
//! serves a partition, each node looks into its snapshots, not only into its memory.

use crate::cuts::{CutFilter, Voids};
use crate::snapshot_dir::SnapshotDir;
use crate::state::PartitionState;
use crate::{AnyError, Persistence};
use node::{Archive, Shared};
use persistence::{Plan, RealDisk, Recovered, RecoverySink, Share};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};
use stdx::{PartitionId, Seq};

/// The files of a [`Persistence`].
pub(crate) struct NodeFiles(pub(crate) Weak<Persistence>);

impl Archive for NodeFiles {
    fn set_aside(&self, shared: &Shared, partitions: &[PartitionId]) -> bool {
        let Some(persistence) = self.0.upgrade() else { return false };
        // The operator has chosen a node that writes no keys to its disk.
        if !shared.has_journal() && !persistence.relies_on_snapshots() {
            return true;
        }
        let kept = persistence.set_aside.keep(shared, partitions);
        if let Err(error) = &kept {
            persistence.fail(&format!(
                "{} partitions have writes that the cluster lacks, and cannot be set aside in {} ({error})",
                partitions.len(),
                persistence.set_aside.path().display()
            ));
        }
        kept.is_ok()
    }

    fn restore_unavailable(&self, shared: &Shared) -> bool {
        self.0.upgrade().is_none_or(|persistence| restore_unavailable(&persistence.snapshot, shared))
    }
}

/// Loads the copies that [`Shared::wants_copy`]. False if it has to be called again.
pub(crate) fn restore_unavailable(snapshots: &SnapshotDir, shared: &Shared) -> bool {
    let map = shared.map();
    if shared.has_journal() || map.unavailable().next().is_none() {
        return true;
    }
    let Some(mut searched) = snapshots.try_hold() else { return false };
    if *searched == map.version {
        return true;
    }
    let mut is_done = true;
    for dir in snapshots.readable(map.saves().part_of(shared.me()).map(|part| part.number)) {
        match restore_from(&dir, shared) {
            Ok(is_complete) => is_done &= is_complete,
            // The partition must not wait for ever: another node may have a sound copy.
            Err(error) => tracing::error!(%error, "{} cannot be read", dir.display()),
        }
    }
    if is_done {
        *searched = map.version;
    }
    is_done
}

/// False if a change of the map has interrupted it.
fn restore_from(dir: &Path, shared: &Shared) -> Result<bool, AnyError> {
    let plan = Plan::read(Arc::new(RealDisk::open(dir)?), Arc::default())?;
    let wanted = plan.partitions().filter(|it| it.whole && shared.wants_copy(it.partition, it.last));
    let mut only: Voids = wanted.map(|it| (it.partition, Vec::new())).collect();
    // A first pass finds damage, before the copy in memory has to make room.
    let (sound, states) = replay(&plan, &only, None)?;
    only.retain(|id, _| {
        let state = states.get(id).filter(|_| sound.contains_key(id));
        state.is_some_and(|it| {
            it.cluster_id == shared.cluster_of_data().0 && shared.begin_late_restore(*id, it.born)
        })
    });
    let loaded = replay(&plan, &only, Some(shared));
    let mut restored = 0;
    for id in only.keys() {
        let last = loaded.as_ref().ok().and_then(|(sound, _)| sound.get(id).copied());
        let whole = last.zip(states.get(id).map(|it| it.is_partial));
        restored += usize::from(shared.end_late_restore(*id, whole));
    }
    if restored > 0 {
        tracing::info!("loaded {restored} partitions that no node serves from {}", dir.display());
    }
    Ok(loaded?.0.len() == restored)
}

/// Where the partitions end that are sound, and the states of all.
type Replayed = (BTreeMap<PartitionId, Seq>, BTreeMap<PartitionId, PartitionState>);

fn replay(plan: &Plan, only: &Voids, target: Option<&Shared>) -> Result<Replayed, AnyError> {
    let mut loader = LateLoader { target, states: BTreeMap::new() };
    let mut sound = BTreeMap::new();
    if !only.is_empty() {
        let recovered = plan.replay(Share::ALL, &mut CutFilter::new(&mut loader, Some(only)))?;
        for Recovered { partition: found, damage, .. } in recovered {
            match damage {
                _ if !only.contains_key(&found.partition) => {}
                None => drop(sound.insert(found.partition, found.last)),
                Some(damage) => tracing::error!(%damage, "a partition cannot be loaded"),
            }
        }
    }
    Ok((sound, loader.states))
}

/// Puts effects into the partitions of a running node, or only reads them.
struct LateLoader<'s> {
    target: Option<&'s Shared>,
    states: BTreeMap<PartitionId, PartitionState>,
}

impl RecoverySink for LateLoader<'_> {
    // Without a log, a partition begins only once.
    fn reset(&mut self, partition: PartitionId, _seq: Seq, state: &[u8]) {
        self.state(partition, state);
    }

    fn snapshot_chunk(&mut self, partition: PartitionId, seq: Seq, effects: &[u8]) -> bool {
        self.record(partition, seq, effects)
    }

    fn record(&mut self, partition: PartitionId, _seq: Seq, effects: &[u8]) -> bool {
        self.target.is_none_or(|shared| shared.restore_late(partition, effects, shared.clock().wall()))
    }

    fn state(&mut self, partition: PartitionId, state: &[u8]) {
        self.states.extend(PartitionState::decode(state).map(|state| (partition, state)));
    }
}
