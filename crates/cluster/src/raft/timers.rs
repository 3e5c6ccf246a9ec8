//! Heartbeats and election timeouts.
//!
//! openraft uses its heartbeat interval as the timeout of every append, so frequent heartbeats would rule out
//! distant nodes. Its own timers are therefore off, its interval is only that timeout, and this task triggers
//! heartbeats and elections. Safety does not depend on when either happens.

use openraft::errors::Fatal;
use openraft::{Instant, ServerState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use stdx::NodeId;
use stdx::hash::mix64;
use tokio::sync::watch;
use tokio::time::sleep;

use super::first_election::FirstElection;
use super::monitor::LeadershipCell;
use super::network::RaftTransport;
use super::types::{Raft, RaftConfig, TypeConfig, Vote};
use crate::{ClusterMap, MemberState};

/// Reasons to leave an election to other voters.
#[derive(Default)]
pub(super) struct Candidacy {
    /// A voter has answered this node's last request for votes with a longer log.
    pub(super) has_shorter_log: AtomicBool,
    /// This node has resigned a moment ago.
    pub(super) stands_back: AtomicBool,
}

/// Runs until the group stops.
pub(super) async fn run<T: RaftTransport>(
    raft: Raft,
    config: Arc<RaftConfig>,
    leadership: LeadershipCell,
    map: watch::Receiver<Arc<ClusterMap>>,
    candidacy: Arc<Candidacy>,
    first_election: FirstElection<T>,
) -> Result<(), Fatal<TypeConfig>> {
    let mut first_election = Some(first_election);
    let loaded_at = raft.with_raft_state(|state| state.vote_last_modified()).await?;
    loop {
        let state = raft.with_raft_state(|state| {
            let group = Arc::clone(state.membership_state.effective());
            (state.server_state, *state.vote_ref(), state.vote_last_modified(), group)
        });
        let (role, vote, heard_at, group) = state.await?;
        let silence = heard_at.map_or(Duration::MAX, |heard| heard.elapsed());
        let voters: Vec<u64> = group.voter_ids().collect();
        if vote.is_committed() && heard_at != loaded_at {
            // There has been a leader since this process started.
            first_election = None;
        }
        let term = vote.leader_id.term;
        // The leader's rounds of confirmation are heartbeats too, and make up the rest of the rate.
        let mut pause = config.heartbeat * 3 / 2;
        match role {
            ServerState::Leader if !leadership.has_resigned(term) => raft.trigger().heartbeat().await?,
            ServerState::Follower if voters.len() == 1 => raft.trigger().elect(false).await?,
            ServerState::Follower | ServerState::Candidate
                if voters.len() > 1 && !candidacy.stands_back.load(Ordering::Relaxed) =>
            {
                let mut timeout = election_timeout(&config, &map.borrow(), &vote, &voters);
                if candidacy.has_shorter_log.load(Ordering::Relaxed) {
                    timeout += config.election_max * 2;
                }
                if silence < timeout {
                    pause = pause.min(timeout - silence);
                } else {
                    let may_stand = match &mut first_election {
                        // Asking takes time, in which another candidate may have been heard.
                        Some(first) => {
                            first.may_stand(group.membership(), config.election_max).await
                                && raft.with_raft_state(|state| state.vote_last_modified()).await? == heard_at
                        }
                        None => true,
                    };
                    if may_stand {
                        candidacy.has_shorter_log.store(false, Ordering::Relaxed);
                        raft.trigger().elect(false).await?;
                    }
                }
            }
            _ => {}
        }
        sleep(pause).await;
    }
}

/// For `election_max` after they have heard a leader, voters refuse candidates; an election may take as long.
/// The random part follows from node and term, so that a simulated run repeats.
fn election_timeout(config: &RaftConfig, map: &ClusterMap, vote: &Vote, voters: &[u64]) -> Duration {
    let state = |id: u64| map.member(NodeId(id)).map(|member| member.state);
    let is_leader_going =
        vote.is_committed() && state(vote.leader_id.node_id).is_some_and(|it| it != MemberState::Up);
    let successors = voters.iter().filter(|id| map.is_up(NodeId(**id)));
    if is_leader_going && let Some((turn, _)) = (0..).zip(successors).find(|(_, id)| **id == config.node.0) {
        // Its silence is expected, so the voters that stay stand in turn, well before any lease expires.
        return config.election_max + config.heartbeat / 2 + config.heartbeat * 2 * turn;
    }
    let share = mix64(config.node.0 ^ mix64(vote.leader_id.term)) as f64 / u64::MAX as f64;
    let mut timeout =
        config.election_max + config.election_max.saturating_sub(config.election_min).mul_f64(share);
    if vote.is_committed() {
        timeout += config.election_min;
    }
    if state(config.node.0) == Some(MemberState::Leaving)
        || state(config.node.0) == Some(MemberState::Down) && vote.is_committed()
    {
        // It would have to resign at once, or may not reach the last leader.
        timeout += config.election_max * 2;
    }
    timeout
}
