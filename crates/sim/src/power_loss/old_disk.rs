//! One disk comes back as an older copy of itself, and another node starts late.
//!
//! The partitions that those two share continue from the old disk. Every write must then be in the cluster,
//! or among what the late node has set aside; and no other partition may go back.

use super::{PATIENCE, Run};
use crate::world::outage::Backup;
use node::{Archive, Shared};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use stdx::PartitionId;

const KEYS: usize = 32;
/// After so long without writes, all of them are beyond the window of a power loss.
const QUIET: Duration = Duration::from_secs(7);

/// The keys of the copies that a process has set aside.
#[derive(Clone, Default)]
struct SetAside(Arc<Mutex<BTreeSet<Vec<u8>>>>);

impl Archive for SetAside {
    fn set_aside(&self, shared: &Shared, partitions: &[PartitionId]) -> bool {
        for partition in partitions {
            let pieces = shared.read_copy(*partition, |copy| Vec::from_iter(copy.pieces));
            for piece in pieces.expect("only complete copies are set aside") {
                let effects = effect::decode(&piece).flatten();
                self.0.lock().extend(effects.filter_map(|effect| effect.key().map(<[u8]>::to_vec)));
            }
        }
        true
    }
}

impl Run<'_> {
    pub(super) fn return_with_an_old_disk(&mut self) -> Result<(), String> {
        // Copies are set aside only from the latest level on.
        self.finish_upgrade();
        let nodes = self.world.setup.nodes;
        let old = self.world.random.below(nodes as u64) as usize;
        let late = (old + 1) % nodes;
        self.world.until(QUIET, |_| false);
        let backup = Backup::of(&self.world.machines[old]).ok_or("the cluster lacks voters")?;
        self.send(0, (0..KEYS).map(|number| format!("INCR k{number}\r\n")).collect());
        if !self.world.until(PATIENCE, |world| world.loaders[0].1.len() == KEYS) {
            return Err("the last writes are not answered".to_owned());
        }
        self.world.until(QUIET, |_| false);

        (0..nodes).for_each(|node| self.world.end_process(node));
        self.world.log_event(&format!("the disk of node {old} is an old copy, and node {late} starts late"));
        backup.restore(&mut self.world.machines[old]);
        self.start_all_but(late);
        self.world.start(late);
        let set_aside = SetAside::default();
        let process = self.world.machines[late].process.as_ref().ok_or("a node does not run")?;
        process.shared.set_archive(Box::new(set_aside.clone()));
        self.heal()?;

        let values = self.read('k', KEYS)?;
        let set_aside = set_aside.0.lock();
        let is_lost =
            |number: &usize| values[*number] != 1 && !set_aside.contains(format!("k{number}").as_bytes());
        match (0..KEYS).find(is_lost) {
            Some(number) => Err(format!("k{number} is neither in the cluster nor set aside")),
            None if values.iter().all(|value| *value == 1) && !set_aside.is_empty() => {
                Err("copies are set aside although the cluster has every write".to_owned())
            }
            None => Ok(()),
        }
    }
}
