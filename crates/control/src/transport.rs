//! The Raft transport over control links.
//!
//! A member that reaches every node but the leader gets no lease and is failed over. It keeps its clients and
//! routes their commands by its map, which must stay current. So messages for a member that is down in the
//! map but alive in gossip are also relayed by a third node. Raft tolerates duplicates. If that lasts, the leader
//! resigns, so that one which reaches the member can take it back.

use super::core::Core;
use super::gossip;
use super::link::Target;
use super::rpc::{Answer, Peers, Request};
use cluster::ClusterMap;
use cluster::raft::{RaftHandle, RaftNode, RaftTransport};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use stdx::NodeId;
use tokio::sync::watch;
use tokio::time::sleep;

/// Longest a request may take; none of the limits of Raft itself is longer.
const PATIENCE: Duration = Duration::from_secs(5);

const CHECK_PERIOD: Duration = Duration::from_millis(500);
/// A leader resigns after so many checks in a row, and at most once in this time: no node may reach all.
const CHECKS_BEFORE_RESIGNING: u32 = 6;
const RESIGNATION_PERIOD: Duration = Duration::from_secs(60);

/// Carries this node's Raft messages to its peers.
pub(super) struct Transport {
    me: NodeId,
    peers: Peers,
    gossip: gossip::View,
    /// Set once the Raft group runs.
    map: OnceLock<watch::Receiver<Arc<ClusterMap>>>,
    /// Messages relayed so far; rotates the choice of relay node.
    detours: AtomicUsize,
}

impl Transport {
    pub(super) fn new(me: NodeId, peers: Peers, gossip: gossip::View) -> Arc<Transport> {
        Arc::new(Transport { me, peers, gossip, map: OnceLock::new(), detours: AtomicUsize::new(0) })
    }

    /// Starts following the map, to know which members are down.
    pub(super) fn follow(&self, raft: &RaftHandle) {
        self.map.get_or_init(|| raft.watch());
    }

    /// The node that should relay a message to `to`, if any.
    fn third_for(&self, to: NodeId) -> Option<Target> {
        let map = Arc::clone(&self.map.get()?.borrow());
        map.member(to).filter(|member| !member.is_alive())?;
        let mut others = self.gossip.reachable();
        others.iter().find(|(node, _)| *node == to)?;
        others.retain(|(node, _)| *node != self.me && map.is_alive(*node));
        let (node, http) = others[self.detours.fetch_add(1, Ordering::Relaxed).checked_rem(others.len())?];
        Some(Target { node, incarnation: 0, http })
    }

    async fn ask(&self, target: Target, request: Request) -> io::Result<Vec<u8>> {
        match self.peers.ask(target, &request, PATIENCE).await? {
            Answer::Raft(bytes) => Ok(bytes),
            other => Err(io::Error::other(format!("no answer of Raft: {other:?}"))),
        }
    }
}

impl RaftTransport for Transport {
    async fn call(&self, to: u64, node: &RaftNode, message: Vec<u8>) -> io::Result<Vec<u8>> {
        let to = NodeId(to);
        let target = Target { node: to, incarnation: 0, http: self.gossip.http(to).unwrap_or(node.http) };
        let Some(third) = self.third_for(to) else { return self.ask(target, Request::Raft(message)).await };
        tokio::select! {
            biased;
            Ok(answer) = self.ask(target, Request::Raft(message.clone())) => Ok(answer),
            Ok(answer) = self.ask(third, Request::PassOn { to, message }) => Ok(answer),
            else => Err(io::ErrorKind::HostUnreachable.into()),
        }
    }
}

/// Relays a Raft message to a member, and its answer back.
pub(super) async fn pass_on(core: &Core, to: NodeId, message: Vec<u8>) -> Answer {
    ask_member(core, to, &Request::Raft(message), PATIENCE).await
}

async fn ask_member(core: &Core, to: NodeId, request: &Request, patience: Duration) -> Answer {
    let Some(http) = core.raft.map().member(to).map(|member| member.http) else {
        return Answer::Refused("no such member".to_owned());
    };
    let answer = core.peers.ask(core.target_of(to, http), request, patience).await;
    answer.unwrap_or_else(|error| Answer::Refused(error.to_string()))
}

/// Gives up the lead while a failed member answers another voter, but not this node.
pub(super) async fn resign_if_cut_off(core: Arc<Core>) {
    let mut checks = 0;
    loop {
        sleep(CHECK_PERIOD).await;
        let Some(name) = cut_off_member(&core).await else {
            checks = 0;
            continue;
        };
        checks += 1;
        if checks == CHECKS_BEFORE_RESIGNING {
            core.events
                .warn(format!("other nodes reach {name}, but this one does not: it gives up the lead"));
            core.raft.resign(core.raft.term());
            checks = 0;
            sleep(RESIGNATION_PERIOD).await;
        }
    }
}

async fn cut_off_member(core: &Core) -> Option<String> {
    core.raft.leadership()?;
    let map = core.raft.map();
    let reachable = core.gossip.reachable();
    let member = reachable.iter().filter_map(|(node, _)| map.member(*node)).find(|it| !it.is_alive())?;
    let voter =
        core.raft.status().voters.into_iter().find(|node| *node != core.me.node && map.is_up(*node))?;
    let through = core.target_of(voter, map.member(voter)?.http);
    let (direct, relayed) = tokio::join!(
        probe(core, member.node),
        core.peers.ask(through, &Request::ProbeOther(member.node), CHECK_PERIOD)
    );
    (direct != Answer::Here && matches!(relayed, Ok(Answer::Here))).then(|| member.name.clone())
}

/// What a member answers to a probe from this node.
pub(super) async fn probe(core: &Core, node: NodeId) -> Answer {
    ask_member(core, node, &Request::Probe, CHECK_PERIOD).await
}
