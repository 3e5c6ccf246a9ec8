//! The first election that a process stands in: it leaves that to a voter with a longer log.
//!
//! Raft relies on every voter keeping its log. One that was put back from an older copy would elect a
//! candidate that lacks committed entries, and the map would go back in time. So after an outage a candidate
//! first asks all voters where their logs end. It stands if none is further, or once a quorum has waited for
//! the others long enough.

use super::journal::Journal;
use super::network::{Network, RaftTransport};
use super::types::{RaftNode, TypeConfig};
use openraft::Membership;
use openraft::network::RaftNetworkFactory;
use openraft::storage::RaftLogStorage;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use stdx::planted;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// After an outage: how long nodes that are back wait for one that may know more than they do.
pub const LATE_START_MAX: Duration = Duration::from_secs(2);
/// How long they go on waiting while that node answers that it is loading its data.
pub const LOADING_MAX: Duration = Duration::from_secs(600);

/// What a process knows before it has heard a leader.
pub(super) struct FirstElection<T> {
    me: u64,
    network: Network<T>,
    journal: Arc<Journal>,
    /// Since when a quorum answers.
    quorum_since: Option<Instant>,
    /// When a voter last answered that it is loading.
    loading_at: Option<Instant>,
}

impl<T: RaftTransport> FirstElection<T> {
    pub(super) fn new(me: u64, network: Network<T>, journal: Arc<Journal>) -> FirstElection<T> {
        FirstElection { me, network, journal, quorum_since: None, loading_at: None }
    }

    /// Asks the other voters, each for at most `timeout`, and says whether this node may stand now.
    pub(super) async fn may_stand(&mut self, group: &Membership<u64, RaftNode>, timeout: Duration) -> bool {
        if planted("elect-the-first-to-return") {
            return true;
        }
        // A log that cannot be read stops the group, which reports that.
        let Ok(log) = RaftLogStorage::<TypeConfig>::get_log_state(&mut self.journal).await else {
            return false;
        };
        let own = log.last_log_id;
        let mut asked = JoinSet::new();
        for voter in group.voter_ids().filter(|voter| *voter != self.me) {
            let node = group.get_node(&voter).cloned().unwrap_or_default();
            let client = self.network.new_client(voter, &node).await;
            asked.spawn(async move { (voter, client.last_log_id(own, timeout).await) });
        }
        let mut present = BTreeSet::from([self.me]);
        let mut is_longest = true;
        for (voter, answer) in asked.join_all().await {
            is_longest &= answer.as_ref().is_ok_and(|theirs| *theirs <= own);
            match answer {
                Ok(_) => drop(present.insert(voter)),
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                    self.loading_at = Some(Instant::now());
                }
                Err(error) => tracing::debug!(voter, %error, "a voter is not back yet"),
            }
        }
        let is_majority = |voters: &BTreeSet<u64>| 2 * voters.intersection(&present).count() > voters.len();
        if !group.get_joint_config().iter().all(is_majority) {
            self.quorum_since = None;
            return false;
        }
        let waited = self.quorum_since.get_or_insert_with(Instant::now).elapsed();
        let is_loading = self.loading_at.is_some_and(|at| at.elapsed() < LATE_START_MAX);
        is_longest || waited >= if is_loading { LOADING_MAX } else { LATE_START_MAX }
    }
}
