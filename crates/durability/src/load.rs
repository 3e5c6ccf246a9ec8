//! Loading: what the log and the newest snapshot hold goes back into the partitions, by several threads.

use crate::cuts::{CutFilter, Found, Voids};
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
    /// Whether any of them is damaged.
    pub(super) is_damaged: bool,
    pub(super) read: Read,
    pub(super) cuts: Found,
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
    let mut loaded = Loaded {
        whole: Vec::new(),
        lost: Vec::new(),
        is_damaged: !plan.refused().is_empty(),
        cuts: Found::default(),
        read: Read::default(),
    };
    for (recovered, states, read, found) in replay(plan, shared, threads, None)? {
        loaded.cuts.absorb(found);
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
    loaded.cuts.voids.retain(|id, _| !loaded.lost.contains(id));
    if !loaded.cuts.voids.is_empty() {
        reload(plan, shared, threads, &loaded.cuts.voids)?;
    }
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
                    self.is_damaged = true;
                }
                shared.restore_nothing(found.partition);
                self.lost.push(found.partition);
            }
        }
    }
}

type Replayed = (Vec<Recovered>, BTreeMap<PartitionId, PartitionState>, Read, Found);

fn replay(
    plan: &Plan,
    shared: &Shared,
    threads: usize,
    only: Option<&Voids>,
) -> Result<Vec<Replayed>, AnyError> {
    let of = u16::try_from(threads.max(1)).unwrap_or(u16::MAX);
    let results = std::thread::scope(|scope| {
        let loaders: Vec<_> = (0..of)
            .map(|index| {
                scope.spawn(move || {
                    let mut loader = Loader::new(shared);
                    let mut filter = CutFilter::new(&mut loader, only);
                    let recovered = plan.replay(Share { index, of }, &mut filter);
                    let found = filter.found;
                    recovered.map(|recovered| (recovered, loader.states, loader.read, found))
                })
            })
            .collect();
        loaders
            .into_iter()
            .map(|loader| loader.join().map_err(|_| AnyError::from("a loader panicked")))
            .collect::<Vec<_>>()
    });
    results.into_iter().map(|result| Ok(result?.map_err(|error| error.to_string())?)).collect()
}

/// Loads partitions again, without their void cuts.
fn reload(plan: &Plan, shared: &Shared, threads: usize, voids: &Voids) -> Result<(), AnyError> {
    let recovered = replay(plan, shared, threads, Some(voids))?.into_iter().flat_map(|it| it.0);
    let damage = recovered.filter(|it| voids.contains_key(&it.partition.partition)).find_map(|it| it.damage);
    damage.map_or(Ok(()), |damage| Err(damage.to_string().into()))
}

/// Lets the node go back to an earlier cut, should its cluster decide so.
pub(super) fn allow_rewind(plan: Plan, shared: &Shared, threads: usize, found: Found) {
    let Found { seal, bases, mut voids } = found;
    shared.recovered(node::Recovery {
        seal,
        bases,
        reload: Box::new(move |shared, more| {
            voids.retain(|id, _| more.contains_key(id));
            more.iter().for_each(|(id, void)| voids.entry(*id).or_default().push(*void));
            reload(&plan, shared, threads, &voids).map_err(|error| error.to_string())
        }),
    });
}
