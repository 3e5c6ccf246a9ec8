//! Loading: what the log and the newest snapshot hold goes back into the partitions, by several threads.

use node::Shared;
use persistence::{Damage, Plan, Recovered, RecoverySink, Share};
use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use stdx::limits::PARTITIONS_MAX;
use stdx::{Epoch, PartitionId, Seq, Wall};

use super::state::PartitionState;
use super::{OnlyHere, advice};

type AnyError = Box<dyn Error + Send + Sync>;

/// The result of loading.
pub(super) struct Loaded {
    /// Complete partitions, each with the epoch in which it last began empty.
    pub(super) whole: Vec<(PartitionId, Epoch)>,
    /// Partitions that are not taken over.
    pub(super) lost: Vec<PartitionId>,
    pub(super) read: Read,
}

/// Bytes of effects that were read.
#[derive(Clone, Copy, Default)]
pub(super) struct Read {
    pub(super) from_snapshot: u64,
    /// From the log behind it.
    pub(super) from_log: u64,
}

/// Records between clock reads; one read costs a twentieth of a small record.
const RECORDS_PER_CLOCK: u64 = 1_000;

/// Puts effects into partitions.
struct Loader<'s> {
    shared: &'s Shared,
    /// The time, read once per [`RECORDS_PER_CLOCK`] records: eviction sees newer writes as more recent.
    now: Wall,
    records: u64,
    states: BTreeMap<PartitionId, PartitionState>,
    read: Read,
}

impl Loader<'_> {
    fn new(shared: &Shared) -> Loader<'_> {
        let now = shared.clock().wall();
        Loader { shared, now, records: 0, states: BTreeMap::new(), read: Read::default() }
    }

    fn apply(&mut self, partition: PartitionId, effects: &[u8]) -> bool {
        self.shared.restore(partition, effects, self.now)
    }
}

impl RecoverySink for Loader<'_> {
    fn reset(&mut self, partition: PartitionId, _seq: Seq, state: &[u8]) {
        match PartitionState::decode(state) {
            Some(state) => {
                self.shared.restore_cluster(state.cluster_id, state.partitions);
                self.states.insert(partition, state);
            }
            None => drop(self.states.remove(&partition)),
        }
        self.shared.restore_nothing(partition);
    }

    fn snapshot_chunk(&mut self, partition: PartitionId, _seq: Seq, effects: &[u8]) -> bool {
        self.read.from_snapshot += effects.len() as u64;
        self.apply(partition, effects)
    }

    fn record(&mut self, partition: PartitionId, _seq: Seq, effects: &[u8]) -> bool {
        self.read.from_log += effects.len() as u64;
        self.records += 1;
        if self.records.is_multiple_of(RECORDS_PER_CLOCK) {
            self.now = self.shared.clock().wall();
        }
        self.apply(partition, effects)
    }

    fn soon(&mut self, partition: PartitionId, effects: &[u8]) {
        self.shared.restore_soon(partition, effects);
    }

    fn state(&mut self, partition: PartitionId, state: &[u8]) {
        if let Some(state) = PartitionState::decode(state) {
            self.states.insert(partition, state);
        }
    }
}

/// Loads every loadable partition in the plan of `dir`.
///
/// Any other partition is dropped, to be restored from its replicas.
/// Fails if the disk cannot be read, or if a partition cannot be loaded that `is_only_here`.
pub(super) fn load(
    plan: &Plan,
    shared: &Shared,
    dir: &Path,
    threads: usize,
    is_only_here: OnlyHere<'_>,
) -> Result<Loaded, AnyError> {
    if let Some((_, damage)) = plan.refused().iter().find(|(partition, _)| is_only_here(**partition)) {
        return Err(last_copy_damaged(dir, damage));
    }
    if let Some(damage) = plan.lost_end()
        && (0..PARTITIONS_MAX).map(PartitionId).any(is_only_here)
    {
        return Err(last_copy_damaged(dir, damage));
    }
    let of = u16::try_from(threads.max(1)).unwrap_or(u16::MAX);
    let results = std::thread::scope(|scope| {
        let loaders: Vec<_> = (0..of)
            .map(|index| {
                scope.spawn(move || {
                    let mut loader = Loader::new(shared);
                    let recovered = plan.replay(Share { index, of }, &mut loader);
                    recovered.map(|recovered| (recovered, loader.states, loader.read))
                })
            })
            .collect();
        loaders
            .into_iter()
            .map(|loader| loader.join().map_err(|_| AnyError::from("a loader panicked")))
            .collect::<Vec<_>>()
    });
    let mut loaded = Loaded { whole: Vec::new(), lost: Vec::new(), read: Read::default() };
    for result in results {
        let (recovered, states, read) = result?.map_err(|error| error.to_string())?;
        loaded.read.from_snapshot += read.from_snapshot;
        loaded.read.from_log += read.from_log;
        for partition in &recovered {
            if let Some(damage) = &partition.damage
                && is_only_here(partition.partition.partition)
            {
                return Err(last_copy_damaged(dir, damage));
            }
            loaded.settle(shared, partition, &states);
        }
    }
    loaded.lost.extend(plan.refused().keys());
    Ok(loaded)
}

/// A node must not start without acknowledged data that no other node has.
fn last_copy_damaged(dir: &Path, damage: &Damage) -> AnyError {
    format!(
        "{}: {damage}. No other node has the partition, so this one does not start. {}",
        dir.display(),
        advice(dir)
    )
    .into()
}

impl Loaded {
    /// Takes one partition over, or forgets it.
    fn settle(
        &mut self,
        shared: &Shared,
        recovered: &Recovered,
        states: &BTreeMap<PartitionId, PartitionState>,
    ) {
        let Recovered { partition: found, damage, .. } = recovered;
        let state = states.get(&found.partition).filter(|_| found.whole && damage.is_none());
        match state {
            Some(state) => {
                shared.restored(found.partition, state.born, found.last);
                if state.is_partial {
                    shared.restored_partially(found.partition);
                }
                self.whole.push((found.partition, state.born));
            }
            None => {
                if let Some(damage) = damage {
                    tracing::error!(%damage, "a partition cannot be loaded");
                }
                shared.restore_nothing(found.partition);
                self.lost.push(found.partition);
            }
        }
    }
}
