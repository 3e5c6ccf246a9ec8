//! Starts openraft on this node's log: at process start, and again when a new history begins.

use super::disk::LogDisk;
use super::first_election::FirstElection;
use super::journal::Journal;
use super::library_config;
use super::machine::Machine;
use super::monitor::{self, LeadershipCell};
use super::network::{Network, RaftTransport};
use super::timers::{self, Candidacy};
use super::types::{Raft, RaftConfig, StartError};
use crate::ClusterMap;
use openraft::async_runtime::WatchReceiver;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often the size of the log is looked at.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// A running openraft instance and its journal.
#[derive(Clone)]
pub(super) struct Running {
    pub(super) raft: Raft,
    pub(super) journal: Arc<Journal>,
    pub(super) candidacy: Arc<Candidacy>,
}

type Starting = Pin<Box<dyn Future<Output = Result<Running, StartError>> + Send>>;

/// Starts a new openraft instance, with the same settings, on every call.
pub(super) type Launch = Arc<dyn Fn() -> Starting + Send + Sync>;

/// A launch on `disk` that publishes the map and this node's leadership.
pub(super) fn launcher<T: RaftTransport>(
    config: Arc<RaftConfig>,
    disk: Arc<dyn LogDisk>,
    transport: Arc<T>,
    publish: watch::Sender<Arc<ClusterMap>>,
    leadership: LeadershipCell,
) -> Result<Launch, StartError> {
    let library = Arc::new(library_config(&config)?);
    Ok(Arc::new(move || {
        let config = Arc::clone(&config);
        let library = Arc::clone(&library);
        let disk = Arc::clone(&disk);
        let publish = publish.clone();
        let leadership = leadership.clone();
        let candidacy = Arc::<Candidacy>::default();
        let network = Network(Arc::clone(&transport), Arc::clone(&candidacy));
        let to_voters = Network(Arc::clone(&transport), Arc::clone(&candidacy));
        Box::pin(async move {
            let journal = open(disk, config.node.0).await?;
            let map = publish.subscribe();
            let machine = Machine::new(Arc::clone(&journal), publish);
            let raft = Raft::new(config.node.0, library, network, Arc::clone(&journal), machine)
                .await
                .map_err(|error| StartError::Raft(error.to_string()))?;
            tokio::spawn(timers::run(
                raft.clone(),
                Arc::clone(&config),
                leadership.clone(),
                map,
                Arc::clone(&candidacy),
                FirstElection::new(config.node.0, to_voters, Arc::clone(&journal)),
            ));
            let watched = monitor::watch(raft.clone(), config.clock.clone(), config.heartbeat, leadership);
            tokio::spawn(watched);
            tokio::spawn(keep_small(raft.clone(), Arc::clone(&journal)));
            Ok(Running { raft, journal, candidacy })
        })
    }))
}

/// Replaces a large log with a snapshot; openraft counts only entries, not bytes. Ends when openraft stops.
async fn keep_small(raft: Raft, journal: Arc<Journal>) {
    loop {
        tokio::time::sleep(LOOK_PERIOD).await;
        let (snapshot, stopped) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.snapshot, metrics.running_state.is_err())
        };
        if stopped {
            return;
        }
        if !journal.is_large() {
            continue;
        }
        // Purge up to the previous round's snapshot; the next snapshot covers what came since.
        let upto = snapshot.map_or(0, |log_id| log_id.index);
        if raft.trigger().purge_log(upto).await.is_err() || raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

async fn open(disk: Arc<dyn LogDisk>, node: u64) -> Result<Arc<Journal>, StartError> {
    if disk.is_instant() {
        return Journal::open(disk, node);
    }
    let opening = tokio::task::spawn_blocking(move || Journal::open(disk, node));
    opening.await.map_err(|error| StartError::Disk(std::io::Error::other(error)))?
}
