//! The platform of a simulated node: no configuration changes, no files, no outside services.

use cluster::MapCommand;
use commands::host::{ConfigError, NodeHealth, SaveError, ShutdownMode};
use commands::info::InfoData;
use node::{Ended, Job, Limits, Platform, ProposalAnswer};
use parking_lot::Mutex;
use std::sync::Arc;
use stdx::NodeId;

/// The databases and keys of evictions that the checkers have yet to learn of.
pub(crate) type Evicted = Arc<Mutex<Vec<(u8, Vec<u8>)>>>;

#[derive(Default)]
pub(crate) struct SimPlatform {
    /// Changes of users and libraries that clients have asked for, until the control plane runs.
    pub(crate) proposals: Mutex<Vec<(MapCommand, ProposalAnswer)>>,
    /// What waits for the thread of long jobs.
    pub(crate) jobs: Mutex<Vec<Job>>,
    pub(crate) limits: Mutex<Limits>,
    pub(crate) evicted: Evicted,
}

impl Platform for SimPlatform {
    fn config(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    fn config_set(&self, pairs: &[(&str, &[u8])]) -> Result<(), ConfigError> {
        let name = pairs.first().map_or(String::new(), |(name, _)| (*name).to_owned());
        Err(ConfigError::Unknown { name })
    }

    fn config_rewrite(&self) -> Result<(), String> {
        Err("The server is running without a config file".to_owned())
    }

    fn propose(&self, command: MapCommand, answer: ProposalAnswer) {
        self.proposals.lock().push((command, answer));
    }

    fn limits(&self) -> Limits {
        *self.limits.lock()
    }

    fn complete_info(&self, _info: &mut InfoData) {}

    fn health(&self, _node: NodeId) -> NodeHealth {
        NodeHealth::Up
    }

    fn save(&self, _ended: Option<Ended>) -> Result<(), SaveError> {
        Err(SaveError::Failed("nothing is kept on disk".to_owned()))
    }

    fn shutdown(&self, _mode: ShutdownMode, _asker: Option<Ended>) {}

    fn abort_shutdown(&self) -> bool {
        false
    }

    fn run_in_background(&self, job: Job) {
        self.jobs.lock().push(job);
    }

    fn purge_memory(&self) {}

    fn note_eviction(&self, db: u8, key: &[u8]) {
        self.evicted.lock().push((db, key.to_vec()));
    }
}
