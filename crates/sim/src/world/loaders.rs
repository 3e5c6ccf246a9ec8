//! Clients that a part of a run drives by itself. Their checkers know no eviction, so under a memory limit their keys are
//! in a store that evicts none, as queues beside a cache are.

use super::documents::refuse_errors;
use crate::run::ANSWERS_WITHIN;
use crate::world::World;

/// The database of that store.
pub(super) const UNEVICTED_DB: u8 = 6;

impl World {
    /// The command that selects the database of such clients.
    pub(crate) fn select_unevicted(&self) -> String {
        format!("SELECT {}", self.setup.eviction.map_or(0, |_| UNEVICTED_DB))
    }

    /// Creates that store. Nodes that cannot evict for its keys get more memory.
    pub(crate) fn make_room_for_loaders(&mut self) -> Result<(), String> {
        if self.setup.eviction.is_none() {
            return Ok(());
        }
        if !self.takes_any_write() {
            self.double_memory();
        }
        let command = format!("STORE CREATE unevicted DB {UNEVICTED_DB} POLICY noeviction");
        refuse_errors(&self.call_all(
            0,
            &[command.split(' ').map(str::to_owned).collect()],
            ANSWERS_WITHIN,
        )?)
    }

    /// Replaces all loaders with one at each of these nodes.
    pub(crate) fn connect_loaders(&mut self, nodes: impl Iterator<Item = usize>) -> Result<(), String> {
        self.loaders.clear();
        for (number, node) in nodes.enumerate() {
            let connection = self.connect_to(node).ok_or("a client's node does not run")?;
            self.loaders.push((connection, Vec::new()));
            self.send_as_loader(number, (self.select_unevicted() + "\r\n").into_bytes());
        }
        if !self.until(ANSWERS_WITHIN, |world| world.loaders.iter().all(|it| !it.1.is_empty())) {
            return Err("SELECT is not answered".to_owned());
        }
        self.loaders.iter_mut().try_for_each(|it| refuse_errors(&std::mem::take(&mut it.1)))
    }

    pub(crate) fn send_as_loader(&mut self, number: usize, bytes: Vec<u8>) {
        let connection = &self.loaders[number].0;
        self.deliver(connection.place, connection.key, bytes);
    }
}
