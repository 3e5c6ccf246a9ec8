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
use super::link::Target;
use super::password::Password;
use super::rpc::{Answer, Asker, Request, Whereabouts};
use crate::{bootstrap, last_copy, leader, leader::admission, password, settings, tunnel, upgrade};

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

/// Answers a request that another node, or this one, has made.
pub(super) async fn serve(core: &Arc<Core>, asker: Asker, request: Request) -> Answer {
    // Its link may have been opened before the level was raised.
    if asker.version.feature_level() < core.feature_level() {
        return refuse_outdated(core, asker);
    }
    match request {
        Request::Raft(bytes) => Answer::Raft(core.raft.serve(&bytes).await),
        Request::PassOn { .. } => Answer::Refused("this release passes on whole links".to_owned()),
        Request::Probe if is_stuck(core) => Answer::Refused("a worker of this node is stuck".to_owned()),
        Request::Probe => Answer::Here,
        Request::ProbeOther(node) => tunnel::probe_other(core, node).await,
        Request::AwaitMap(version) if settings::await_map(core, version).await => {
            // The asker has changed settings, and its client waits until all nodes show them.
            password::fetch_password(core, asker.node).await;
            Answer::Here
        }
        Request::AwaitMap(_) => Answer::Busy,
        Request::Password { digest } => Answer::Password(core.plane.password_with(&digest).map(Password)),
        Request::Stats => Answer::Stats(Box::new(core.board.own())),
        Request::Report => Answer::Report(Box::new(crate::doctor::own_report(core).await)),
        Request::Lease => leader::grant(core, asker),
        Request::Register(member) => admit(core, asker, *member).await,
        Request::Propose(command) => propose(core, command).await,
        Request::Stop => leader::let_stop(core, asker, false),
        Request::StopWithData => leader::let_stop(core, asker, true),
        Request::Stopping => leader::note_stopping(core, asker),
        Request::Goodbye => leader::take_goodbye(core, asker).await,
        Request::KeyCounts => Answer::KeyCounts(core.off_thread(|plane| plane.key_counts()).await),
        Request::Memory(capacity) => Answer::Memory(crate::balance::report(core, capacity).await),
        Request::Bootstrap => bootstrap::vote_on_bootstrap(core, asker.node).await,
        Request::OlderCopies(version) => last_copy::older_copies(core, version).await,
        Request::Finalize => Box::pin(upgrade::finalize_as_leader(core)).await,
        Request::FeatureLevel if core.plane.holds_upgrade() => Answer::HeldFeatureLevel(FeatureLevel::LATEST),
        Request::FeatureLevel => Answer::FeatureLevel(FeatureLevel::LATEST),
        Request::RequireFeatureLevel(level) => upgrade::require_feature_level(core, level).await,
    }
}

fn refuse_outdated(core: &Core, asker: Asker) -> Answer {
    Answer::Refused(core.links.refuse_outdated(asker.node, asker.incarnation, core.feature_level()))
}

async fn admit(core: &Arc<Core>, asker: Asker, member: Member) -> Answer {
    if member.node != asker.node || member.incarnation != asker.incarnation {
        return Answer::Refused("a node can only register itself".to_owned());
    }
    if let Some(name) = without_client_port(&core.raft.map(), &member) {
        return Answer::Refused(format!(
            "{name} needs port or tls-port beside unixsocket to share a cluster"
        ));
    }
    let Some(member) = admission::admissible(core, member).await else { return Answer::Busy };
    match core.raft.admit_supporting(member, asker.version.feature_level()).await.transpose() {
        Some(admitted) => answer(core, admitted),
        None => refuse_outdated(core, asker),
    }
}

/// Whether this node should rather be failed over, if there are others.
pub(super) fn is_stuck(core: &Core) -> bool {
    core.plane.is_stuck(core.clock.mono()) && !core.raft.map().is_sole_member(core.me.node)
}

async fn propose(core: &Arc<Core>, mut command: MapCommand) -> Answer {
    if let MapCommand::Changes(changes) = &mut command {
        leader::keep_second_copies(core, changes);
    }
    answer(core, core.raft.propose(command).await)
}

pub(super) fn answer(core: &Core, result: Result<Applied, ProposeError>) -> Answer {
    match result {
        Ok(applied) => {
            if !applied.data_lost.is_empty() {
                let lost = applied.data_lost.len();
                let map = core.raft.map();
                let is_all = lost == usize::from(map.partitions);
                if is_all && map.is_sole_member(core.me.node) && !core.keeps_log() {
                    core.events.info("this node starts empty: its data was only in memory (appendonly no)");
                } else if *core.in_force.borrow() == stdx::MapVersion(0) {
                    // A node that follows the map reports this when it sees the change.
                    core.events.error(super::last_copy::begin_empty(lost));
                }
            }
            Answer::Applied(applied)
        }
        Err(ProposeError::NotLeader { .. }) => not_leader(core),
        Err(ProposeError::Busy) => Answer::Busy,
        Err(ProposeError::Timeout) => Answer::InDoubt,
        Err(stopped @ ProposeError::Stopped(_)) => Answer::Refused(stopped.to_string()),
    }
}

/// Redirects to the leader, unless Raft names this node, which cannot act as one.
pub(super) fn not_leader(core: &Core) -> Answer {
    let leader = core.raft.leader().filter(|(node, _)| *node != core.me.node);
    let leader = leader.map(|(node, at)| Whereabouts { node, http: core.target_of(node, at.http).http });
    Answer::NotLeader { leader }
}

/// Asks the current leader, retrying until `patience` ends; then returns the last error. A request may
/// reach a leader twice: all of them are safe to repeat.
pub(super) async fn ask_leader(
    core: &Arc<Core>,
    request: Request,
    patience: Duration,
) -> Result<Answer, LeaderError> {
    let deadline = core.clock.mono() + patience;
    let mut named: Option<Whereabouts> = None;
    let mut obstacle = LeaderError::Unknown;
    let mut redirects = 0;
    let mut round = 0;
    loop {
        let left = deadline.since(core.clock.mono());
        if left.is_zero() {
            break;
        }
        let answer = match next_to_ask(core, named.take(), round) {
            None => None,
            Some(who) if who.node == core.me.node => Some(serve(core, core.myself(), request.clone()).await),
            Some(who) => {
                let target = core.target_of(who.node, who.http);
                match ask_while_leading(core, target, &request, left.min(CALL_TIMEOUT)).await {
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

/// The leader if one is named or known; on every other attempt another node that may know more.
fn next_to_ask(core: &Core, named: Option<Whereabouts>, attempt: usize) -> Option<Whereabouts> {
    if named.is_some() {
        return named;
    }
    let leader = core.raft.leader().map(|(node, at)| Whereabouts { node, http: at.http });
    if leader.is_some() && attempt.is_multiple_of(2) {
        return leader;
    }
    let others = others(core);
    let (node, http) = *others.get((attempt / 2).checked_rem(others.len())?)?;
    Some(Whereabouts { node, http })
}

/// All other nodes that may be part of the cluster.
fn others(core: &Core) -> Vec<(NodeId, SocketAddr)> {
    let mut others = core.gossip.reachable();
    if others.is_empty() {
        let map = core.raft.map();
        others.extend(map.members.values().map(|member| (member.node, member.http)));
    }
    others.retain(|(node, _)| *node != core.me.node);
    others
}

/// Asks a node, but gives up once another is known to lead: a stopped process may never answer.
fn ask_while_leading(
    core: &Arc<Core>,
    target: Target,
    request: &Request,
    patience: Duration,
) -> impl Future<Output = io::Result<Answer>> + Send + 'static + use<> {
    let answered = core.peers.ask(target, request, patience);
    let core = Arc::clone(core);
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
