//! Heartbeats and election timeouts.
//!
//! openraft uses its heartbeat interval as the timeout of every append, so frequent heartbeats would rule out
//! distant nodes. Its own timers are therefore off, its interval is only that timeout, and this task triggers
//! heartbeats and elections. Safety does not depend on when either happens.

use openraft::ServerState;
use openraft::error::Fatal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use stdx::hash::mix64;
use tokio::time::sleep;

use super::monitor::LeadershipCell;
use super::types::{RaftConfig, TypeConfig};

/// Reasons to leave an election to other voters.
#[derive(Default)]
pub(super) struct Candidacy {
    /// A voter has answered this node's last request for votes with a longer log.
    pub(super) has_shorter_log: AtomicBool,
    /// This node has resigned a moment ago.
    pub(super) stands_back: AtomicBool,
}

/// Runs until the group stops.
pub(super) async fn run(
    raft: openraft::Raft<TypeConfig>,
    config: Arc<RaftConfig>,
    leadership: LeadershipCell,
    candidacy: Arc<Candidacy>,
) -> Result<(), Fatal<u64>> {
    loop {
        let state = raft.with_raft_state(|state| {
            let silence = state.vote_last_modified().map_or(Duration::MAX, |heard| heard.elapsed());
            (
                state.server_state,
                *state.vote_ref(),
                silence,
                state.membership_state.effective().voter_ids().count(),
            )
        });
        let (role, vote, silence, voters) = state.await?;
        let term = vote.leader_id.term;
        // The leader's rounds of confirmation are heartbeats too, and make up the rest of the rate.
        let mut pause = config.heartbeat * 3 / 2;
        match role {
            ServerState::Leader if !leadership.has_resigned(term) => raft.trigger().heartbeat().await?,
            ServerState::Follower if voters == 1 => raft.trigger().elect().await?,
            ServerState::Follower | ServerState::Candidate
                if voters > 1 && !candidacy.stands_back.load(Ordering::Relaxed) =>
            {
                let mut timeout = election_timeout(&config, term, vote.is_committed());
                if candidacy.has_shorter_log.load(Ordering::Relaxed) {
                    timeout += config.election_max * 2;
                }
                if silence < timeout {
                    pause = pause.min(timeout - silence);
                } else {
                    candidacy.has_shorter_log.store(false, Ordering::Relaxed);
                    raft.trigger().elect().await?;
                }
            }
            _ => {}
        }
        sleep(pause).await;
    }
}

/// For `election_max` after they have heard a leader, voters refuse candidates; an election may take as long.
/// The random part follows from node and term, so that a simulated run repeats.
fn election_timeout(config: &RaftConfig, term: u64, has_leader: bool) -> Duration {
    let share = mix64(config.node.0 ^ mix64(term)) as f64 / u64::MAX as f64;
    let random = config.election_max.saturating_sub(config.election_min).mul_f64(share);
    config.election_max + random + if has_leader { config.election_min } else { Duration::ZERO }
}
