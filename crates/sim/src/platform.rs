//! The platform of a simulated node: no configuration changes, no files, no outside services.

use cluster::MapCommand;
use node::{Job, Limits, Platform, ProposalAnswer};
use parking_lot::Mutex;
use std::sync::Arc;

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
    fn propose(&self, command: MapCommand, answer: ProposalAnswer) {
        self.proposals.lock().push((command, answer));
    }

    fn limits(&self) -> Limits {
        *self.limits.lock()
    }

    fn run_in_background(&self, job: Job) {
        self.jobs.lock().push(job);
    }

    fn note_eviction(&self, db: u8, key: &[u8]) {
        self.evicted.lock().push((db, key.to_vec()));
    }
}
