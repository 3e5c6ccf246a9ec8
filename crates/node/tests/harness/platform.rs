//! The process around a node of the harness: no files, no password.

use cluster::map::MapCommand;
use commands::events::Events;
use commands::host::ConfigError;
use node::{Limits, Platform, ProposalAnswer};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

#[derive(Default)]
pub(crate) struct TestPlatform {
    pub(crate) limits: Limits,
    /// Changes of users and libraries that are not decided yet.
    pub(crate) proposals: Arc<Mutex<Vec<(MapCommand, ProposalAnswer)>>>,
    /// What CONFIG SET has asked for since.
    pub(crate) events: AtomicU32,
    /// What the allocator is said to hold; 0 if it does not count.
    pub(crate) allocated: Arc<AtomicU64>,
    pub(crate) system_memory: u64,
    /// How often a worker has purged its memory.
    pub(crate) purges: Arc<AtomicU64>,
}

/// The shard port of every node.
pub(crate) const SHARD_PORT: u16 = 2;

impl Platform for TestPlatform {
    fn shard_port(&self) -> Option<u16> {
        Some(SHARD_PORT)
    }

    fn advertised_shard_port(&self) -> Option<u16> {
        None
    }

    fn config_set(&self, pairs: &[(&str, &[u8])]) -> Result<(), ConfigError> {
        if let [("notify-keyspace-events", letters)] = pairs
            && let Some(events) = std::str::from_utf8(letters).ok().and_then(Events::parse)
        {
            self.events.store(events.bits(), Ordering::Relaxed);
            return Ok(());
        }
        let name = pairs.first().map_or(String::new(), |(name, _)| (*name).to_owned());
        Err(ConfigError::Unknown { name })
    }

    fn propose(&self, command: MapCommand, answer: ProposalAnswer) {
        self.proposals.lock().expect("one thread").push((command, answer));
    }

    fn limits(&self) -> Limits {
        Limits { events: Events::from_bits(self.events.load(Ordering::Relaxed)), ..self.limits }
    }

    fn system_memory(&self) -> u64 {
        self.system_memory
    }

    fn memory_used(&self) -> Option<u64> {
        Some(self.allocated.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    fn purge_memory(&self) {
        self.purges.fetch_add(1, Ordering::Relaxed);
    }
}
