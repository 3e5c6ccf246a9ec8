//! Creating one cluster from several empty nodes that have the same flags (`bootstrap-expect`).
//!
//! Of the nodes that gossip shows, the one with the lowest id asks each for its vote. A node that has ever
//! been part of a cluster refuses, and one that has voted for another candidate does too for a while. With
//! the votes of all, and at least the expected number, the candidate creates the cluster; the others join it.
//!
//! If the expected number is that of all nodes, every node knows the one candidate, so there is one cluster
//! whatever is lost or delayed. If it is only a majority, candidates share a voter, and there is one cluster
//! unless that voter restarts, or cannot join within [`VOTE_LASTS`]. All candidates ask in the order of ids,
//! so no two wait for each other.

use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, planted};
use tokio::time::sleep;

use super::core::Core;
use super::rpc::{Answer, Request};

/// How long a node refuses other candidates after it has voted. A candidate uses a vote for half as long.
const VOTE_LASTS: Duration = Duration::from_secs(10);
/// Longest wait for one vote.
const VOTE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The wait before the first warning, and between further ones.
const WARN_AFTER: Duration = Duration::from_secs(3);
const WARN_PERIOD: Duration = Duration::from_secs(30);

/// The candidate that this node has voted for, and when.
#[derive(Default)]
pub(super) struct BootstrapVote(Mutex<Option<(NodeId, Mono)>>);

impl BootstrapVote {
    /// Votes for `candidate`, unless a vote for another one still lasts.
    fn grant(&self, candidate: NodeId, now: Mono) -> bool {
        let mut vote = self.0.lock();
        let is_free = vote.is_none_or(|(other, at)| other == candidate || now.since(at) >= VOTE_LASTS);
        if is_free {
            *vote = Some((candidate, now));
        }
        is_free || planted("vote-for-two-founders")
    }
}

/// Why this node does not create the cluster now.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("{0} of {1} nodes have found each other")]
    TooFew(usize, usize),
    #[error("a name in join has {1} addresses, and only {0} nodes have found each other")]
    Unanswered(usize, usize),
    #[error("{0} is to create it, and needs bootstrap-expect too")]
    NotFirst(String),
    #[error("{0} does not agree: {1}")]
    NoVote(String, String),
    #[error("the other nodes answered too slowly")]
    TooSlow,
}

/// Waits until this node is to create the cluster (true), or has become part of one (false).
pub(super) async fn await_bootstrap(core: &Arc<Core>) -> bool {
    let mut warn_at = core.clock.mono() + WARN_AFTER;
    // If Raft has stopped, another task reports that.
    while matches!(core.raft.is_initialized().await, Ok(false)) {
        let Err(obstacle) = collect_votes(core).await else { return true };
        if core.clock.mono() >= warn_at {
            warn_at = core.clock.mono() + WARN_PERIOD;
            core.events.warn(format!("waiting to create or join a cluster (bootstrap-expect): {obstacle}"));
        }
        sleep(RETRY_PAUSE).await;
    }
    false
}

async fn collect_votes(core: &Arc<Core>) -> Result<(), Obstacle> {
    // Witnesses have no port for clients. They vote, but neither count nor stand.
    let others = core.gossip.there().into_iter().filter(|other| other.node != core.me.node);
    let mut nodes: Vec<(NodeId, String, SocketAddr, bool)> =
        others.map(|other| (other.node, other.name, other.http, other.resp.port() != 0)).collect();
    nodes.push((core.me.node, core.me.name.clone(), core.me.http, true));
    nodes.sort_unstable();
    let data_nodes = || nodes.iter().filter(|(.., has_data)| *has_data);
    if data_nodes().count() < core.settings.bootstrap_expect {
        return Err(Obstacle::TooFew(data_nodes().count(), core.settings.bootstrap_expect));
    }
    // After scaling up, the new nodes alone may be as many as expected; the silent ones have the cluster.
    if nodes.len() < core.gossip.nodes_named() {
        return Err(Obstacle::Unanswered(nodes.len(), core.gossip.nodes_named()));
    }
    if let Some((_, name, ..)) = data_nodes().next().filter(|(node, ..)| *node != core.me.node) {
        return Err(Obstacle::NotFirst(name.clone()));
    }
    let began = core.clock.mono();
    for (node, name, http, _) in nodes {
        let answer = match node == core.me.node {
            true => Ok(vote_on_bootstrap(core, node).await),
            false => core.peers.ask(core.target_of(node, http), &Request::Bootstrap, VOTE_TIMEOUT).await,
        };
        match answer {
            Ok(Answer::Here) => {}
            Ok(Answer::Refused(reason)) => return Err(Obstacle::NoVote(name, reason)),
            Ok(other) => return Err(Obstacle::NoVote(name, format!("unexpected answer {other:?}"))),
            Err(error) => return Err(Obstacle::NoVote(name, error.to_string())),
        }
    }
    if core.clock.mono().since(began) < VOTE_LASTS / 2 { Ok(()) } else { Err(Obstacle::TooSlow) }
}

/// Answers a candidate that wants to create the cluster.
pub(super) async fn vote_on_bootstrap(core: &Core, candidate: NodeId) -> Answer {
    Answer::Refused(match core.raft.is_initialized().await {
        Ok(false) if core.bootstrap_vote.grant(candidate, core.clock.mono()) => return Answer::Here,
        Ok(false) => "it has voted for another node".to_owned(),
        Ok(true) => "it is part of a cluster".to_owned(),
        Err(error) => error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_binds_for_a_while_from_the_last_request() {
        let (vote, start) = (BootstrapVote::default(), Mono(0));
        assert!(vote.grant(NodeId(1), start));
        assert!(vote.grant(NodeId(1), start + VOTE_LASTS / 2));
        assert!(!vote.grant(NodeId(2), start + VOTE_LASTS));
        assert!(vote.grant(NodeId(2), start + VOTE_LASTS * 2));
    }

    #[test]
    fn planted_bugs_are_caught() {
        assert!(stdx::planted::fails_with(
            "vote-for-two-founders",
            a_vote_binds_for_a_while_from_the_last_request
        ));
    }
}
