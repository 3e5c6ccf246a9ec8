//! What must be true of the cluster itself, whatever clients see.
//!
//! Checked whenever the control planes have run: nodes that have applied the same map version hold the same
//! map, epochs only rise, no partition is served by two nodes at once, and no partition begins empty a second
//! time. Checked once the cluster is quiet: all replicas of a partition are equal.

use crate::world::World;
use cluster::ClusterMap;
use node::Shared;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Epoch, MapVersion, PartitionId};

/// How often nodes are asked what they serve.
const LOOKS: Duration = Duration::from_millis(4);
/// Versions of the map that are remembered.
const MAPS_MAX: usize = 500;
/// Violations of one kind that are kept.
const KEPT_MAX: usize = 5;

/// Remembers what has been seen.
#[derive(Default)]
pub(crate) struct Invariants {
    /// The newest map that any node has applied.
    pub(crate) newest: Arc<ClusterMap>,
    /// What each node had applied when it was looked at last.
    applied: BTreeMap<usize, Arc<ClusterMap>>,
    /// Every version that was seen.
    maps: BTreeMap<MapVersion, Arc<ClusterMap>>,
    looked_at: stdx::Mono,
    pub(crate) violations: Vec<String>,
}

impl Invariants {
    pub(super) fn report(&mut self, violation: String) {
        if self.violations.len() < KEPT_MAX && !self.violations.contains(&violation) {
            self.violations.push(violation);
        }
    }

    /// `node` has applied `map`.
    fn see_map(&mut self, node: usize, map: &Arc<ClusterMap>) {
        let before = self.applied.insert(node, Arc::clone(map));
        if before.is_some_and(|before| Arc::ptr_eq(&before, map)) {
            return;
        }
        if let Some(known) = self.maps.get(&map.version) {
            if known != map {
                self.report(format!("two maps of version {}", map.version));
            }
            return;
        }
        self.maps.insert(map.version, Arc::clone(map));
        if self.maps.len() > MAPS_MAX {
            self.maps.pop_first();
        }
        if let Err(broken) = map.check() {
            self.report(format!("map {}: {broken}", map.version));
        }
        if map.version < self.newest.version {
            return;
        }
        let before = std::mem::replace(&mut self.newest, Arc::clone(map));
        for ((partition, old), new) in before.iter().zip(&map.assignments) {
            if new.epoch < old.epoch
                || new.primary_epoch() < old.primary_epoch()
                || (new.epoch == old.epoch && new != old)
            {
                self.report(format!("partition {partition}: {new:?} followed {old:?}"));
            }
            if old.primary.is_some() && new.born != old.born {
                self.report(format!("partition {partition} has lost its last copy: {old:?}, then {new:?}"));
            }
        }
    }
}

impl World {
    /// Looks at all nodes.
    pub(crate) fn observe(&mut self) {
        let known = Arc::clone(&self.invariants.newest);
        for (node, machine) in self.machines.iter().enumerate() {
            if let Some(process) = &machine.process {
                self.invariants.see_map(node, &process.control.map());
            }
        }
        if self.invariants.newest.version != known.version {
            let changes = changes(&known, &self.invariants.newest);
            self.log_event(&changes);
            self.note_failed_subscribers();
            if !self.setup.waits_for_replicas
                && self.invariants.newest.members.values().any(|it| !it.is_alive())
            {
                self.allow_loss();
            }
        }
        if !self.setup.has_clients() || self.now.since(self.invariants.looked_at) < LOOKS {
            return;
        }
        self.invariants.looked_at = self.now;
        let mut served: BTreeMap<PartitionId, (usize, Epoch)> = BTreeMap::new();
        for node in 0..self.machines.len() {
            self.machines[node].update_clock(self.now);
            let Some(process) = &self.machines[node].process else { continue };
            for (partition, reign) in process.shared.serves_now() {
                if let Some((other, theirs)) = served.insert(partition, (node, reign)) {
                    self.invariants.report(format!(
                        "partition {partition} is served by node {other} in reign {theirs} and by node {node} in {reign}"
                    ));
                }
            }
        }
    }

    /// Compares the replicas of every partition, once the cluster is quiet.
    pub(crate) fn compare_copies(&mut self) {
        let map = Arc::clone(&self.invariants.newest);
        for (partition, assignment) in map.iter() {
            let mut copies = Vec::new();
            for node in &assignment.in_sync {
                let machine = &self.machines[crate::machine::index_of(*node)];
                copies.extend(
                    machine.process.as_ref().map(|process| (*node, content(&process.shared, partition))),
                );
            }
            for pair in copies.windows(2) {
                let [(a, here), (b, there)] = pair else { continue };
                if here != there {
                    let different = here.iter().filter(|effect| !there.contains(effect));
                    let different = different
                        .chain(there.iter().filter(|effect| !here.contains(effect)))
                        .next()
                        .map(|it| it.escape_ascii().to_string());
                    self.invariants
                        .report(format!("nodes {a} and {b} differ in partition {partition}: {different:?}"));
                }
            }
        }
    }
}

/// Everything a node has of a partition, in an order that does not depend on how it came there.
fn content(shared: &Shared, partition: PartitionId) -> Vec<Vec<u8>> {
    let pieces = match shared.copy_partition(partition) {
        Ok(pieces) => pieces,
        Err(missing) => return vec![format!("{missing:?}").into_bytes()],
    };
    let effects = pieces.iter().flat_map(|piece| effect::decode(piece));
    // Replicas learn only roughly when keys were used.
    let effects = effects
        .filter(|it| !matches!(it, Ok(effect::Effect::Metadata { kind: effect::Metadata::KeyUses, .. })));
    let encoded = |effect: effect::Effect<'_>| {
        let mut record = effect::RecordBuilder::new();
        record.push(&effect);
        record.take()
    };
    let mut effects: Vec<_> = effects.map(|it| encoded(it.expect("nodes write valid effects"))).collect();
    effects.sort_unstable();
    effects
}

/// What a newer map says that an older one did not.
fn changes(old: &ClusterMap, new: &ClusterMap) -> String {
    let mut text = format!("map {}", new.version);
    for (node, member) in &new.members {
        let state = (member.incarnation, member.state);
        if old.member(*node).map(|member| (member.incarnation, member.state)) != Some(state) {
            text.push_str(&format!("; node {}: {state:?}", crate::machine::index_of(*node)));
        }
    }
    let index = |nodes: &[stdx::NodeId]| -> Vec<usize> {
        nodes.iter().map(|node| crate::machine::index_of(*node)).collect()
    };
    for (partition, now) in new.iter().filter(|(partition, now)| old.assignment(*partition) != Some(*now)) {
        let (in_sync, learners) = (index(&now.in_sync), index(&now.learners));
        let primary = now.primary.map(crate::machine::index_of);
        text.push_str(&format!("; {partition}@{} {primary:?} {in_sync:?} {learners:?}", now.epoch));
    }
    text
}
