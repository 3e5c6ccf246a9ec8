//! The Raft group that agrees on the cluster map: a thin handle over `openraft`.
//!
//! Every member of the cluster is in the group, one, three or five of them as voters and the rest as
//! learners, so every node receives the map as it changes. Path of a change: [`RaftHandle::propose`] at the
//! leader → log (durable here, then at a quorum) → applied to the map on every node → [`RaftHandle::watch`].
//!
//! How a cluster begins and grows:
//! - One node, told to, calls [`RaftHandle::bootstrap`]: it makes itself the sole voter and registers itself.
//! - Any other node starts with an empty log and waits. Its request to join reaches the leader by other
//!   means, which calls [`RaftHandle::admit`]: the node becomes a learner and is registered in the map.
//! - The leader calls [`RaftHandle::reconcile_voters`] now and then, which moves voters towards the numbers
//!   above, one change at a time.
//!
//! Vote and log are durable before they are acknowledged. The node's id is kept beside the log, and an empty
//! directory means a new id: see [`LogDisk`].
//!
//! Anything beyond proposing needs a recent quorum confirmation: see [`RaftHandle::leadership`].
//!
//! A leader never removes its own vote: it would have the longest log but could not stand for election, and
//! the others might need its vote. It resigns instead, and the next leader removes it.

mod disk;
mod first_election;
mod journal;
mod launch;
mod machine;
mod monitor;
mod network;
#[cfg(test)]
mod tests;
mod timers;
mod types;
mod upgrade;
mod voters;

use crate::{Applied, ClusterMap, MapCommand, Member};
use launch::{Launch, Running};
use monitor::LeadershipCell;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, InitializeError, RaftError};
use openraft::{ChangeMembers, ServerState, SnapshotPolicy};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;
use stdx::NodeId;
use tokio::sync::watch;
use types::{Raft, RaftMetrics};

pub use disk::{LogDisk, MemoryDisk};
pub use first_election::{LATE_START_MAX, LOADING_MAX};
pub use journal::last_map;
pub use network::RaftTransport;
pub use types::{
    Leadership, ProposeError, RaftConfig, RaftNode, RaftState, RaftStatus, StartError, TypeConfig,
};

/// A learner this many entries behind the leader may become a voter.
const CAUGHT_UP_ENTRIES: u64 = 64;
/// Longest time a snapshot may take to travel and be installed.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// Entries kept behind a snapshot, so that a node that was away for a moment needs none.
const ENTRIES_KEPT: u64 = 500;
/// Longest wait for a node that has just created the cluster to lead it.
const FIRST_ELECTION_MAX: Duration = Duration::from_secs(5);
/// A resigned leader waits at most this many election timeouts for a successor. Five are needed: its own
/// leader lease, the candidate's timeout, two more if the candidate once lost to a longer log, and the
/// election. The rest allows for nodes that are configured differently.
const RESIGNATION_TIMEOUTS: u32 = 8;
/// How long a resigned leader does not stand for election, which it might win again.
const STANDS_BACK: Duration = Duration::from_secs(5);

/// What [`RaftHandle::reconcile_voters`] did.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VoterStep {
    /// Nothing: all is as it should be.
    None,
    /// These members receive the log now, or are reached at a new address.
    Nodes(Vec<NodeId>),
    /// These members vote now.
    Voters(Vec<NodeId>),
    /// These nodes are not part of the group any more.
    Removed(Vec<NodeId>),
}

/// This node's part in the Raft group; cheap to clone.
#[derive(Clone)]
pub struct RaftHandle {
    /// Replaced where a new history begins: see [`RaftHandle::begin_anew`].
    running: Arc<RwLock<Running>>,
    launch: Launch,
    config: Arc<RaftConfig>,
    map: watch::Receiver<Arc<ClusterMap>>,
    leadership: LeadershipCell,
    /// Held shared while admitting a node, and exclusively for every other membership change, so that a node
    /// being admitted is not mistaken for a forgotten one.
    membership: Arc<tokio::sync::RwLock<()>>,
    arrivals: Arc<Arrivals>,
}

/// Nodes waiting to become learners. They are added in one batch, as every change lists the whole group.
#[derive(Default)]
struct Arrivals {
    waiting: Mutex<BTreeMap<u64, RaftNode>>,
    turn: tokio::sync::Mutex<()>,
}

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

impl RaftHandle {
    /// Starts this node's part: recovers the disk, then follows, or stands for election if it is a voter.
    /// Must be called on a tokio runtime, which it runs on.
    pub async fn start<T: RaftTransport>(
        config: RaftConfig,
        disk: Arc<dyn LogDisk>,
        transport: Arc<T>,
    ) -> Result<RaftHandle, StartError> {
        let config = Arc::new(config);
        let (publish, map) = watch::channel(Arc::default());
        let leadership = LeadershipCell::default();
        let launch = launch::launcher(Arc::clone(&config), disk, transport, publish, leadership.clone())?;
        let running = Arc::new(RwLock::new(launch().await?));
        Ok(RaftHandle {
            running,
            launch,
            config,
            map,
            leadership,
            membership: Arc::default(),
            arrivals: Arc::default(),
        })
    }

    /// Recovers after a majority of the voters is permanently lost: this node becomes the only voter. Its map
    /// begins a new history, in which all members, itself included, have to register again; see
    /// `ClusterMap::begin_anew`.
    ///
    /// Nodes of the old history that are met later follow the new one, because its terms are higher than any
    /// of theirs can be. What they have agreed on without this node is lost then.
    pub async fn begin_anew(&self) -> Result<(), StartError> {
        let _changing = self.membership.write().await;
        let Running { raft, journal, .. } = self.now_running();
        raft.try_shutdown().await.map_err(|error| StartError::Raft(error.to_string()))?;
        journal.begin_anew().await.map_err(StartError::Disk)?;
        let next = (self.launch)().await?;
        *self.running.write().unwrap_or_else(PoisonError::into_inner) = next;
        Ok(())
    }

    /// Whether this node is, or has ever been, part of a cluster: its log is not empty.
    pub async fn is_initialized(&self) -> Result<bool, StartError> {
        self.raft().is_initialized().await.map_err(|error| StartError::Raft(error.to_string()))
    }

    /// Creates a cluster with this node as its only member. Never triggered by gossip: two nodes doing so
    /// would make two clusters. A node that stopped half-way may repeat it; a member of a cluster may not.
    pub async fn bootstrap(
        &self,
        cluster_id: u64,
        partitions: u16,
        replication_factor: u8,
        me: Member,
    ) -> Result<Applied, StartError> {
        let id = self.config.node.0;
        let group = BTreeMap::from([(id, RaftNode::from(&me))]);
        match self.raft().initialize(group).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                let is_alone = self.voters() == BTreeSet::from([id]);
                // Check the log, as the map may lag: an older member could not read a second `Bootstrap`.
                if !is_alone || self.now_running().journal.has_cluster() {
                    return Err(StartError::AlreadyMember);
                }
            }
            Err(error) => return Err(StartError::Raft(error.to_string())),
        }
        let elected = self.raft().wait(Some(FIRST_ELECTION_MAX));
        let leads = |metrics: &RaftMetrics| monitor::led_term(metrics).is_some();
        elected
            .metrics(leads, "the creator leads")
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?;
        let create = MapCommand::Bootstrap {
            cluster_id,
            partitions,
            replication_factor,
            level: self.config.first_level,
        };
        let created = self.propose(create).await.map_err(StartError::Propose)?;
        match created.refused {
            None => {}
            Some(crate::Refusal::AlreadyBootstrapped) => return Err(StartError::AlreadyMember),
            Some(_) => {
                let reason =
                    format!("{partitions} partitions with {replication_factor} copies are not possible");
                return Err(StartError::Config(reason));
            }
        }
        self.propose(MapCommand::Register { member: me }).await.map_err(StartError::Propose)
    }

    /// Commits `command` and returns its result. Only the leader can; waits at most the configured time.
    pub async fn propose(&self, command: MapCommand) -> Result<Applied, ProposeError> {
        if self.leadership.has_resigned(self.term()) {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }
        let written = self
            .bounded(|raft| {
                let command = command.clone();
                async move { raft.client_write(command).await }
            })
            .await?;
        Ok(written.data)
    }

    /// Admits a node that wants to join or to rejoin, at the leader: it receives the log from now on, and is
    /// registered in the map. The answer is that of [`MapCommand::Register`].
    pub async fn admit(&self, member: Member) -> Result<Applied, ProposeError> {
        let _admitting = self.membership.read().await;
        self.register(member).await
    }

    /// The leader, as far as this node knows. Never this node if it has resigned or only remembers having
    /// led: it would then never ask another node.
    pub fn leader(&self) -> Option<(NodeId, RaftNode)> {
        let metrics = self.metrics();
        let leader = metrics.current_leader?;
        if leader == metrics.id && !self.leads(&metrics) {
            return None;
        }
        let node = metrics.membership_config.membership().get_node(&leader).cloned().unwrap_or_default();
        Some((NodeId(leader), node))
    }

    /// Whether this node believes it leads. It may have been replaced: see [`RaftHandle::leadership`].
    pub fn is_leader(&self) -> bool {
        self.leads(&self.metrics())
    }

    /// Resolves when this node next becomes the leader; never if the group stops first.
    pub async fn elected(&self) {
        let mut states = self.raft().server_metrics();
        drop(states.borrow_and_update());
        while states.changed().await.is_ok() {
            if states.borrow_and_update().state == openraft::ServerState::Leader {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.metrics().current_term
    }

    /// This node's leadership, if it leads, has applied everything committed before its term, and a quorum
    /// has confirmed it. Anything beyond proposing requires that confirmation to be recent.
    pub fn leadership(&self) -> Option<Leadership> {
        self.leadership.get(monitor::led_term(&self.metrics())?)
    }

    /// The latest applied map.
    pub fn map(&self) -> Arc<ClusterMap> {
        Arc::clone(&self.map.borrow())
    }

    /// Follows the map. Versions may be skipped.
    pub fn watch(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.map.clone()
    }

    /// A summary for people and metrics.
    pub fn status(&self) -> RaftStatus {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        RaftStatus {
            state: match metrics.state {
                ServerState::Learner => RaftState::Learner,
                ServerState::Follower => RaftState::Follower,
                ServerState::Candidate => RaftState::Candidate,
                ServerState::Leader => RaftState::Leader,
                ServerState::Shutdown => RaftState::Shutdown,
            },
            term: metrics.current_term,
            leader: metrics.current_leader.map(NodeId),
            last_log: metrics.last_log_index.unwrap_or(0),
            applied: metrics.last_applied.map_or(0, |log_id| log_id.index),
            voters: ids(&membership.voter_ids().collect()),
            learners: membership.non_write_voter_ids().map(NodeId).collect(),
            fault: metrics.running_state.err().map(|fault| fault.to_string()),
        }
    }

    /// Whether the group has the nodes and voters that the map calls for, and that is committed. Until then
    /// it may survive fewer failures than its size suggests.
    pub fn has_settled_voters(&self, map: &ClusterMap) -> bool {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let chosen = voters::choose(&voters::Situation {
            map,
            leader: metrics.current_leader.unwrap_or(metrics.id),
            voters: &voters,
            caught_up: &map.members.keys().map(|node| node.0).collect(),
            down_for: |_| None,
            replace_after: self.config.voter_replace_after,
        });
        chosen == voters
            && membership.get_joint_config().len() == 1
            && membership.non_write_voter_ids().all(|id| map.member(NodeId(id)).is_some())
            && *metrics.membership_config.log_id() <= metrics.last_applied
    }

    /// Resolves with the reason once the group has stopped on this node, be it a failed disk or a shutdown.
    pub async fn stopped(&self) -> String {
        loop {
            let watched = self.now_running();
            let reason = until_stopped(&watched.raft).await;
            // Unless a new history begins.
            let _changing = self.membership.read().await;
            if Arc::ptr_eq(&self.now_running().journal, &watched.journal) {
                return reason;
            }
        }
    }

    /// Answers a request of another node, carried here by its [`RaftTransport`].
    pub async fn serve(&self, request: &[u8]) -> Vec<u8> {
        network::serve(&self.raft(), self.config.node.0, request).await
    }

    /// Takes the next step towards the right members and voters of the group, at the leader: at most one
    /// change per call. `down_for` says how long a member has been down or silent.
    ///
    /// Nodes in the map are in the group; forgotten ones are removed. A voter that leaves or is forgotten is
    /// replaced at once; one that is down, after the configured time and if another member is up. Former
    /// voters stay learners while they are members, to follow the map. A leader losing its vote resigns.
    pub async fn reconcile_voters(
        &self,
        down_for: impl Fn(NodeId) -> Option<Duration>,
    ) -> Result<VoterStep, ProposeError> {
        let _changing = self.membership.write().await;
        let map = self.map();
        let metrics = self.metrics();
        if !self.leads(&metrics) {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }
        if map.members.is_empty() {
            return Ok(VoterStep::None);
        }
        let membership = metrics.membership_config.membership();
        let is_missing = |member: &&Member| {
            membership.get_node(&member.node.0).is_none_or(|node| *node != RaftNode::from(*member))
        };
        let missing: BTreeMap<u64, RaftNode> =
            map.members.values().filter(is_missing).map(|member| (member.node.0, member.into())).collect();
        if !missing.is_empty() {
            let added = missing.keys().copied().map(NodeId).collect();
            self.set_nodes(missing).await?;
            return Ok(VoterStep::Nodes(added));
        }
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let caught_up = caught_up(&metrics);
        let mut chosen = voters::choose(&voters::Situation {
            map: &map,
            leader: metrics.id,
            voters: &voters,
            caught_up: &caught_up,
            down_for: &down_for,
            replace_after: self.config.voter_replace_after,
        });
        if !chosen.contains(&metrics.id) {
            let can_follow =
                |id: &u64| voters.contains(id) && caught_up.contains(id) && down_for(NodeId(*id)).is_none();
            if chosen.iter().any(can_follow) {
                self.resign(metrics.current_term);
                return Err(ProposeError::NotLeader { leader: None });
            }
            chosen.insert(metrics.id);
        }
        // A change that lost its leader half-way left both the old and the new voters in charge; finish it.
        if chosen != voters || membership.get_joint_config().len() > 1 {
            let step = VoterStep::Voters(ids(&chosen));
            self.change(ChangeMembers::ReplaceAllVoters(chosen)).await?;
            return Ok(step);
        }
        let is_gone = |id: &u64| !map.members.contains_key(&NodeId(*id));
        let gone: BTreeSet<u64> = membership.non_write_voter_ids().filter(is_gone).collect();
        if gone.is_empty() {
            return Ok(VoterStep::None);
        }
        let step = VoterStep::Removed(ids(&gone));
        self.change(ChangeMembers::RemoveNodes(gone)).await?;
        Ok(step)
    }

    /// Stops this node's part; what is on disk stays.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft().try_shutdown().await {
            tracing::warn!(%error, "the raft group did not stop cleanly");
        }
    }

    /// The caller holds `membership`.
    async fn register(&self, member: Member) -> Result<Applied, ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }
        // A stale process must not redirect the log of its successor.
        let known = self.map().member(member.node).map(|known| known.incarnation);
        if known.is_none_or(|incarnation| incarnation <= member.incarnation) {
            self.take_in(member.node.0, RaftNode::from(&member)).await?;
        }
        self.propose(MapCommand::Register { member }).await
    }

    async fn take_in(&self, id: u64, node: RaftNode) -> Result<(), ProposeError> {
        let waiting = || self.arrivals.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting().insert(id, node.clone());
        let _turn = self.arrivals.turn.lock().await;
        let mut nodes = std::mem::take(&mut *waiting());
        nodes.insert(id, node);
        self.set_nodes(nodes).await
    }

    /// Adds nodes as learners, or gives known ones a new address; nothing if all is so already.
    async fn set_nodes(&self, nodes: BTreeMap<u64, RaftNode>) -> Result<(), ProposeError> {
        let membership = Arc::clone(&self.metrics().membership_config);
        let is_known = |(id, node): (&u64, &RaftNode)| membership.membership().get_node(id) == Some(node);
        if nodes.iter().all(is_known) {
            return Ok(());
        }
        // An id is never reused for another log, so that a new address cannot make two voters of one.
        self.change(ChangeMembers::SetNodes(nodes)).await
    }

    /// Changes the group; former voters go on as learners.
    async fn change(&self, change: ChangeMembers<u64, RaftNode>) -> Result<(), ProposeError> {
        self.bounded(|raft| {
            let change = change.clone();
            async move { raft.change_membership(change, true).await }
        })
        .await?;
        Ok(())
    }

    /// Stops acting as the leader of `term`, so that another voter takes over. If none does in time, this
    /// node resumes leading.
    pub fn resign(&self, term: u64) {
        self.leadership.resign(term);
        let (Running { raft, candidacy, .. }, leadership) = (self.now_running(), self.leadership.clone());
        let patience = self.config.election_max * RESIGNATION_TIMEOUTS;
        tokio::spawn(async move {
            let replaced = |metrics: &RaftMetrics| monitor::led_term(metrics) != Some(term);
            let outcome = raft.wait(Some(patience)).metrics(replaced, "another leads").await;
            match outcome {
                Ok(_) => {
                    candidacy.stands_back.store(true, Ordering::Relaxed);
                    tokio::time::sleep(STANDS_BACK).await;
                    candidacy.stands_back.store(false, Ordering::Relaxed);
                }
                Err(error) => {
                    tracing::info!(%error, "no successor elected: still the leader");
                    leadership.lead_on();
                }
            }
        });
    }

    fn leads(&self, metrics: &RaftMetrics) -> bool {
        metrics.state == ServerState::Leader && !self.leadership.has_resigned(metrics.current_term)
    }

    async fn bounded<R, F>(&self, write: impl Fn(Raft) -> F) -> Result<R, ProposeError>
    where
        F: Future<Output = Result<R, WriteError>>,
    {
        // The library refuses a write while no quorum has answered lately, which is usual with distant nodes.
        let patiently = async {
            loop {
                let written = write(self.raft()).await;
                let refusal = written.as_ref().err().and_then(RaftError::forward_to_leader);
                if refusal.is_none_or(|it| it.reason != ForwardReason::LeaseExpired) {
                    return written;
                }
                // Not until the metrics change, since each refusal changes them.
                tokio::time::sleep(self.config.heartbeat).await;
            }
        };
        match tokio::time::timeout(self.config.propose_timeout, patiently).await {
            Err(_) | Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) => {
                Err(ProposeError::Timeout)
            }
            Ok(Ok(written)) => Ok(written),
            Ok(Err(RaftError::Fatal(fatal))) => Err(ProposeError::Stopped(fatal.to_string())),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => {
                let leader = to.leader_id.map(|id| (NodeId(id), to.leader_node.unwrap_or_default()));
                Err(ProposeError::NotLeader { leader })
            }
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => {
                // Another change is uncommitted, or a node has just vanished: the next round retries.
                if !matches!(
                    error,
                    ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_)
                ) {
                    tracing::warn!(%error, "membership change refused");
                }
                Err(ProposeError::Busy)
            }
            Ok(Err(RaftError::APIError(ClientWriteError::PreconditionFailed(_)))) => Err(ProposeError::Busy),
        }
    }

    fn now_running(&self) -> Running {
        self.running.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn raft(&self) -> Raft {
        self.now_running().raft
    }

    /// A copy, so that the library's lock on its metrics is never held for long.
    fn metrics(&self) -> RaftMetrics {
        self.raft().metrics().borrow_watched().clone()
    }

    fn voters(&self) -> BTreeSet<u64> {
        self.metrics().membership_config.membership().voter_ids().collect()
    }
}

impl std::fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftHandle").field("node", &self.config.node).field("status", &self.status()).finish()
    }
}

async fn until_stopped(raft: &Raft) -> String {
    let mut metrics = raft.metrics();
    loop {
        if let Err(fault) = &metrics.borrow_and_update().running_state {
            return fault.to_string();
        }
        if metrics.changed().await.is_err() {
            return "raft has stopped".into();
        }
    }
}

fn ids(set: &BTreeSet<u64>) -> Vec<NodeId> {
    set.iter().copied().map(NodeId).collect()
}

/// Nodes that have nearly all of the leader's log.
fn caught_up(metrics: &RaftMetrics) -> BTreeSet<u64> {
    let last = metrics.last_log_index.unwrap_or(0);
    let is_near = |matched: u64| matched + CAUGHT_UP_ENTRIES >= last;
    let progress = metrics.replication.iter().flatten();
    let near = progress.filter(|(_, matched)| matched.is_some_and(|matched| is_near(matched.index)));
    near.map(|(id, _)| *id).collect()
}

fn library_config(config: &RaftConfig) -> Result<openraft::Config, StartError> {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    if config.heartbeat >= config.election_min || config.election_min >= config.election_max {
        return Err(StartError::Config("the heartbeat and the two election timeouts must ascend".to_owned()));
    }
    openraft::Config {
        cluster_name: "hypercache".into(),
        // With the timers off, the next two are only the timeouts of appends and votes. They must ascend.
        enable_heartbeat: false,
        enable_elect: false,
        heartbeat_interval: ms(config.election_max).saturating_sub(2),
        election_timeout_min: ms(config.election_max).saturating_sub(1),
        election_timeout_max: ms(config.election_max),
        install_snapshot_timeout: ms(SNAPSHOT_TIMEOUT),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT.min(config.snapshot_entries),
        replication_lag_threshold: config.snapshot_entries.saturating_mul(2),
        // A follower's log gets shorter when its directory is put back from a copy.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    }
    .validate()
    .map_err(|error| StartError::Config(error.to_string()))
}
