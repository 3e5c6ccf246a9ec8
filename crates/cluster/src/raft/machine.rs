//! The Raft state machine: applies committed commands to the map and publishes every new version.

use super::journal::{Journal, StoredSnapshot};
use super::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::{Applied, ClusterMap};
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

/// The map after some entry of the log.
#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) map: ClusterMap,
    pub(super) applied: Option<LogId>,
    pub(super) membership: StoredMembership,
}

impl State {
    /// What a snapshot holds.
    pub(super) fn of(StoredSnapshot { meta, map }: StoredSnapshot) -> State {
        State { map, applied: meta.last_log_id, membership: meta.last_membership }
    }

    /// Applies the next entry.
    pub(super) fn apply(&mut self, entry: Entry) -> Applied {
        self.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Normal(command) => return self.map.apply(&command),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            EntryPayload::Blank => {}
        }
        Applied { version: self.map.version, ..Applied::default() }
    }

    /// A snapshot of it.
    pub(super) fn to_snapshot(&self) -> StoredSnapshot {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        StoredSnapshot { meta, map: self.map.clone() }
    }
}

/// The map as far as it has been applied, and the channel that publishes it.
pub(super) struct Machine {
    journal: Arc<Journal>,
    state: State,
    publish: watch::Sender<Arc<ClusterMap>>,
}

impl Machine {
    /// The machine as of the journal's snapshot, which it publishes.
    pub(super) fn new(journal: Arc<Journal>, publish: watch::Sender<Arc<ClusterMap>>) -> Machine {
        let state = journal.snapshot().map(State::of).unwrap_or_default();
        let machine = Machine { journal, state, publish };
        machine.publish();
        machine
    }

    fn publish(&self) {
        self.publish.send_replace(Arc::new(self.state.map.clone()));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.journal.machine_stopped();
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = ClusterMap;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.state.applied, self.state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let before = self.state.map.version;
        let mut answers = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let applied = self.state.apply(entry);
            answers.extend(responder.map(|responder| (responder, applied)));
        }
        // A proposer that has its answer finds its change in the map.
        if self.state.map.version != before {
            self.publish();
        }
        answers.into_iter().for_each(|(responder, applied)| responder.send(applied));
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { journal: Arc::clone(&self.journal), snapshot: self.state.to_snapshot() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, map: ClusterMap) -> io::Result<()> {
        let stored = StoredSnapshot { meta: meta.clone(), map };
        self.journal.save_snapshot(stored.clone()).await?;
        self.state = State::of(stored);
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.journal.snapshot().map(Snapshot::from))
    }
}

/// A snapshot in the making: the map as it was when it was asked for.
pub(super) struct Builder {
    journal: Arc<Journal>,
    snapshot: StoredSnapshot,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = ClusterMap;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.journal.save_snapshot(self.snapshot.clone()).await?;
        Ok(self.snapshot.clone().into())
    }
}

impl From<StoredSnapshot> for Snapshot {
    fn from(StoredSnapshot { meta, map }: StoredSnapshot) -> Snapshot {
        Snapshot { meta, snapshot: map }
    }
}
