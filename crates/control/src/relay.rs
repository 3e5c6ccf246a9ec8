//! Requests that only the leader can answer: answered here if this node leads, else sent to the leader.
//!
//! A non-leader never forwards such a request; it redirects the requester to the leader. So a request takes
//! no hidden paths, and the leader knows the requester from the link.

use cluster::raft::ProposeError;
use cluster::{Applied, FeatureLevel, MapCommand, Member};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;
use tokio::time::sleep;

use super::core::Core;
use super::error::LeaderError;
use super::link::{Target, Version};
use super::password::Password;
use super::rpc::{Answer, Asker, Request, Whereabouts};

/// Pause between attempts, and between checks for a new leader.
const PAUSE: Duration = Duration::from_millis(20);
/// Redirects that are followed without a pause: during an election, nodes may name each other.
const REDIRECTS_MAX: u32 = 3;
/// Longest wait for one node's answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// A data node that other data nodes could not name to their clients, once `member` is registered.
fn without_client_port<'m>(map: &'m cluster::ClusterMap, member: &'m Member) -> Option<&'m str> {
    let others = map.members.values().filter(|other| other.node != member.node);
    let nodes: Vec<&Member> = others.chain([member]).filter(|node| !node.is_witness()).collect();
    nodes.iter().find(|node| nodes.len() > 1 && node.resp.port() == 0).map(|node| node.name.as_str())
}

impl Core {
    /// Answers a request that another node, or this one, has made.
    pub(super) async fn serve(self: &Arc<Self>, asker: Asker, request: Request) -> Answer {
        // Its link may have been opened before the level was raised.
        if asker.version.feature_level() < self.feature_level() {
            return self.refuse_outdated(asker);
        }
        match request {
            Request::Raft(bytes) => Answer::Raft(self.raft.serve(&bytes).await),
            Request::PassOn { to, message } => self.pass_on(to, message).await,
            Request::Probe if self.is_stuck() => Answer::Refused("a worker of this node is stuck".to_owned()),
            Request::Probe => Answer::Here,
            Request::AwaitMap(version) if self.await_map(version).await => {
                // The asker has changed settings, and its client waits until all nodes show them.
                self.fetch_password(asker.node).await;
                Answer::Here
            }
            Request::AwaitMap(_) => Answer::Busy,
            Request::Password { digest } => Answer::Password(self.plane.password_with(&digest).map(Password)),
            Request::Stats => Answer::Stats(self.board.own()),
            Request::Lease => self.grant(asker),
            Request::Register(member) => self.admit(asker, *member).await,
            Request::Propose(command) => self.propose(command).await,
            Request::Stop => self.let_stop(asker, false),
            Request::StopWithData => self.let_stop(asker, true),
            Request::Stopping => self.note_stopping(asker),
            Request::Goodbye => self.take_goodbye(asker).await,
            Request::KeyCounts => Answer::KeyCounts(self.off_thread(|plane| plane.key_counts()).await),
            Request::Bootstrap => self.vote_on_bootstrap(asker.node).await,
            Request::OlderCopies(version) => self.older_copies(version).await,
            Request::FeatureLevel => Answer::FeatureLevel(FeatureLevel::LATEST),
            Request::RequireFeatureLevel(level) => self.require_feature_level(level).await,
        }
    }

    /// The level that the cluster has agreed on.
    pub(super) fn feature_level(&self) -> FeatureLevel {
        self.raft.map().feature_level()
    }

    fn refuse_outdated(&self, asker: Asker) -> Answer {
        Answer::Refused(self.links.refuse_outdated(asker.node, asker.incarnation, self.feature_level()))
    }

    async fn admit(self: &Arc<Self>, asker: Asker, member: Member) -> Answer {
        if member.node != asker.node || member.incarnation != asker.incarnation {
            return Answer::Refused("a node can only register itself".to_owned());
        }
        if let Some(name) = without_client_port(&self.raft.map(), &member) {
            return Answer::Refused(format!(
                "{name} needs port or tls-port beside unixsocket to share a cluster"
            ));
        }
        let Some(member) = self.admissible(member).await else { return Answer::Busy };
        match self.raft.admit_supporting(member, asker.version.feature_level()).await.transpose() {
            Some(admitted) => self.answer(admitted),
            None => self.refuse_outdated(asker),
        }
    }

    /// Whether this node should rather be failed over, if there are others.
    pub(super) fn is_stuck(&self) -> bool {
        self.plane.is_stuck(self.clock.mono()) && !self.raft.map().is_sole_member(self.me.node)
    }

    async fn propose(self: &Arc<Self>, command: MapCommand) -> Answer {
        self.answer(self.raft.propose(command).await)
    }

    pub(super) fn answer(&self, result: Result<Applied, ProposeError>) -> Answer {
        match result {
            Ok(applied) => {
                if !applied.data_lost.is_empty() {
                    let lost = applied.data_lost.len();
                    let map = self.raft.map();
                    let is_all = lost == usize::from(map.partitions);
                    if is_all && map.is_sole_member(self.me.node) && !self.settings.keeps_log {
                        self.events
                            .info("this node starts empty: its data was only in memory (appendonly no)");
                    } else if *self.in_force.borrow() == stdx::MapVersion(0) {
                        // A node that follows the map reports this when it sees the change.
                        self.events.error(super::last_copy::begin_empty(lost));
                    }
                }
                Answer::Applied(applied)
            }
            Err(ProposeError::NotLeader { .. }) => self.not_leader(),
            Err(ProposeError::Busy) => Answer::Busy,
            Err(ProposeError::Timeout) => Answer::InDoubt,
            Err(stopped @ ProposeError::Stopped(_)) => Answer::Refused(stopped.to_string()),
        }
    }

    /// Redirects to the leader, unless Raft names this node, which cannot act as one.
    pub(super) fn not_leader(&self) -> Answer {
        let leader = self.raft.leader().filter(|(node, _)| *node != self.me.node);
        let leader = leader.map(|(node, at)| Whereabouts { node, http: self.target_of(node, at.http).http });
        Answer::NotLeader { leader }
    }

    /// Asks the current leader, retrying until `patience` ends; then returns the last error. A request may
    /// reach a leader twice: all of them are safe to repeat.
    pub(super) async fn ask_leader(
        self: &Arc<Self>,
        request: Request,
        patience: Duration,
    ) -> Result<Answer, LeaderError> {
        let deadline = self.clock.mono() + patience;
        let mut named: Option<Whereabouts> = None;
        let (mut obstacle, mut redirects) = (LeaderError::Unknown, 0);
        let mut round = 0;
        loop {
            let left = deadline.since(self.clock.mono());
            if left.is_zero() {
                break;
            }
            let answer = match self.next_to_ask(named.take(), round) {
                None => None,
                Some(who) if who.node == self.me.node => {
                    Some(self.serve(self.myself(), request.clone()).await)
                }
                Some(who) => {
                    let target = self.target_of(who.node, who.http);
                    match self.ask_while_leading(target, &request, left.min(CALL_TIMEOUT)).await {
                        Ok(answer) => Some(answer),
                        Err(error) => {
                            obstacle = LeaderError::Unreachable(who.http, error);
                            None
                        }
                    }
                }
            };
            match answer {
                Some(Answer::NotLeader { leader: Some(leader) }) if redirects < REDIRECTS_MAX => {
                    (named, redirects) = (Some(leader), redirects + 1);
                    continue;
                }
                Some(Answer::NotLeader { .. }) => obstacle = LeaderError::Unknown,
                Some(Answer::Busy) => obstacle = LeaderError::Busy,
                Some(Answer::InDoubt) => obstacle = LeaderError::InDoubt,
                Some(answer) => return Ok(answer),
                None => {}
            }
            (redirects, round) = (0, round + 1);
            sleep(PAUSE).await;
        }
        Err(obstacle)
    }

    /// This node as the asker of its own requests.
    pub(super) fn myself(&self) -> Asker {
        Asker { node: self.me.node, incarnation: self.me.incarnation, version: Version::LATEST }
    }

    /// The leader if one is named or known; on every other attempt another node that may know more.
    fn next_to_ask(&self, named: Option<Whereabouts>, attempt: usize) -> Option<Whereabouts> {
        if named.is_some() {
            return named;
        }
        let leader = self.raft.leader().map(|(node, at)| Whereabouts { node, http: at.http });
        if leader.is_some() && attempt.is_multiple_of(2) {
            return leader;
        }
        let others = self.others();
        let (node, http) = *others.get((attempt / 2).checked_rem(others.len())?)?;
        Some(Whereabouts { node, http })
    }

    /// All other nodes that may be part of the cluster.
    fn others(&self) -> Vec<(NodeId, SocketAddr)> {
        let mut others = self.gossip.reachable();
        if others.is_empty() {
            let map = self.raft.map();
            others.extend(map.members.values().map(|member| (member.node, member.http)));
        }
        others.retain(|(node, _)| *node != self.me.node);
        others
    }

    /// Asks a node, but gives up once another is known to lead: a stopped process may never answer.
    fn ask_while_leading(
        self: &Arc<Self>,
        target: Target,
        request: &Request,
        patience: Duration,
    ) -> impl Future<Output = io::Result<Answer>> + Send + 'static + use<> {
        let answered = self.peers.ask(target, request, patience);
        let core = Arc::clone(self);
        async move {
            let before = core.raft.leader().map(|(node, _)| node);
            let deposed = async {
                loop {
                    sleep(PAUSE).await;
                    let leader = core.raft.leader().map(|(node, _)| node);
                    if leader != before && leader.is_some_and(|leader| leader != target.node) {
                        return;
                    }
                }
            };
            tokio::select! {
                biased;
                answer = answered => answer,
                () = deposed => Err(io::Error::other("another node leads now")),
            }
        }
    }
}
