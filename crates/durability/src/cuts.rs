//! Reads what a log says about cuts, and leaves out the records of void ones.
//!
//! A log says that cuts are void only behind their records, so such a partition is replayed a second time.

use cluster::map::VoidCuts;
use effect::{Effect, Metadata, Seal};
use persistence::RecoverySink;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{PartitionId, Seq};

pub(crate) type Voids = BTreeMap<PartitionId, Vec<VoidCuts>>;

/// What a replay has found.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) seal: Seal,
    pub(crate) bases: BTreeMap<PartitionId, u64>,
    pub(crate) voids: Voids,
}

impl Found {
    pub(crate) fn absorb(&mut self, other: Found) {
        self.seal = self.seal.max(other.seal);
        self.bases.extend(other.bases);
        self.voids.extend(other.voids);
    }
}

/// Stands before another sink.
pub(crate) struct CutFilter<'a, S> {
    sink: &'a mut S,
    /// In a second replay: the only partitions to pass on.
    only: Option<&'a Voids>,
    in_void_cut: BTreeSet<PartitionId>,
    pub(crate) found: Found,
}

impl<'a, S> CutFilter<'a, S> {
    pub(crate) fn new(sink: &'a mut S, only: Option<&'a Voids>) -> Self {
        CutFilter { sink, only, in_void_cut: BTreeSet::new(), found: Found::default() }
    }

    fn skips(&self, partition: PartitionId) -> bool {
        self.only.is_some_and(|only| !only.contains_key(&partition) || self.in_void_cut.contains(&partition))
    }
}

impl<S: RecoverySink> RecoverySink for CutFilter<'_, S> {
    fn reset(&mut self, partition: PartitionId, seq: Seq, state: &[u8]) {
        if !self.skips(partition) {
            self.sink.reset(partition, seq, state);
        }
    }

    fn snapshot_chunk(&mut self, partition: PartitionId, seq: Seq, effects: &[u8]) -> bool {
        match effect::decode(effects).next() {
            Some(Ok(Effect::Metadata { kind: Metadata::Seal, record })) => {
                Seal::decode(record).map(|seal| self.found.seal = seal.max(self.found.seal)).is_some()
            }
            Some(Ok(Effect::Metadata { kind: Metadata::VoidCuts, record })) => {
                self.in_void_cut.remove(&partition);
                let voids = self.found.voids.entry(partition).or_default();
                effect::words(record)
                    .map(|[after, through]| voids.push(VoidCuts { after, through }))
                    .is_some()
            }
            _ if self.skips(partition) => true,
            _ => {
                self.found.bases.extend(effect::cut_in(effects).map(|cut| (partition, cut)));
                self.sink.snapshot_chunk(partition, seq, effects)
            }
        }
    }

    fn record(&mut self, partition: PartitionId, seq: Seq, effects: &[u8]) -> bool {
        if let Some(voids) = self.only.and_then(|only| only.get(&partition))
            && effect::cut_in(effects).is_some_and(|cut| voids.iter().any(|it| it.contains(cut)))
        {
            self.in_void_cut.insert(partition);
        }
        self.skips(partition) || self.sink.record(partition, seq, effects)
    }

    fn state(&mut self, partition: PartitionId, state: &[u8]) {
        self.sink.state(partition, state);
    }

    fn soon(&mut self, partition: PartitionId, effects: &[u8]) {
        self.sink.soon(partition, effects);
    }
}
