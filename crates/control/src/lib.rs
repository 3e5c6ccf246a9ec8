//! The control plane of one node: membership, the Raft group, leases, links, and status reporting.
//!
//! ```text
//!   UDP ---- gossip ----> View ---------+                 +--> leader: leases, fail-over, plan, voters
//!                                       v                 |        (only while this node leads)
//!   HTTP --- link ------> rpc ------> relay <---> RaftHandle --- map ---> lease ---> data plane
//!             |                         ^                                  (apply the map, extend the lease)
//!             +--> data links           +--- coordinate: what this node wants as primary
//! ```
//!
//! Runs on the tokio runtime it is started on, off the command path. The parts share a `Core` and are small
//! on purpose: plain state machines decide ([`cluster::gossip`], [`cluster::lease`], [`cluster::planner`],
//! `leader::leader_term`), and the tasks here only carry bytes and time to them.
//!
//! Start: directory, gossip, Raft group; then the node creates a cluster, joins one or comes back (`join`). A
//! node without a lease serves nothing, so every step may take as long as it must.
//!
//! Must not know values or HTTP routes.

mod balance;
mod bootstrap;
mod cloned_dir;
mod coordinate;
mod core;
pub mod disk;
mod doctor;
mod error;
mod events;
mod forget;
mod gossip;
pub mod hex;
mod join;
mod last_copy;
mod leader;
mod lease;
mod leave;
mod link;
mod map_changes;
mod metadata;
mod password;
mod placement;
mod plane;
mod recover;
mod relay;
mod round_trip;
mod rpc;
mod settings;
#[cfg(feature = "test-support")]
pub mod simulated;
mod split_brain;
mod stats;
mod status;
mod stop;
#[cfg(test)]
mod tests;
mod transport;
mod tunnel;
mod unknown_nodes;
mod upgrade;

use bytes::Bytes;
use cluster::gossip::{Config as GossipConfig, Identity, Stats as GossipStats, Timing};
use cluster::raft::{RaftConfig, RaftHandle, RaftStatus, StartError};
use cluster::{FeatureLevel, MapCommand, Member, MemberState};
use commands::acl::Users;
use commands::host::NodeHealth;
use http_body_util::Full;
use hyper::{Request as HttpRequest, Response};
use node::{LinkPeer, ProposalAnswer, Shared, WantedLink};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use stdx::random::entropy_u64;
use stdx::{Clock, Epoch, NodeId, PartitionId};
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::sync::{Notify, broadcast};

use config::Config;
use core::{Core, Parts, Settings};
use events::EventBus;
use link::{Encryption, Greeted, Greeting, Kind, Link, Links, Target};
use net::io::LinkRequest;
use plane::NodePlane;
use rpc::Peers;
use transport::Transport;

pub use cloned_dir::refuse_copy;
pub use disk::{Disk, DiskError};
pub use doctor::{Finding, NodeReport, Severity, finding_names};
pub use events::{ClusterEvent, EVENTS_CHANNEL, EVENTS_RECENT_MAX};
pub use forget::OlderCopies;
pub use link::LINK_PATH;
pub use plane::{DataLinks, Plane, Sample};
pub use settings::DifferingSettings;
pub use stats::{NodeStats, Percentiles, RequestStats};
pub use status::{MemberStatus, RingEntry, SetAside, Status};

/// Commands waiting for the gossip task.
const GOSSIP_COMMANDS_MAX: usize = 4;
/// Data links being opened at once.
const DATA_DIALS_MAX: usize = 1_024;

/// The addresses advertised to others, after the ports were bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Addresses {
    /// Where Redis clients connect.
    pub resp: SocketAddr,
    /// Where HTTP clients and other nodes connect.
    pub http: SocketAddr,
    /// Where gossip is exchanged.
    pub gossip: SocketAddr,
}

/// What a control plane is started with.
pub struct StartConfig<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The opened directory; its lock is held as long as the control plane lives.
    pub disk: Disk,
    /// The users of this node's configuration.
    pub users: Arc<Users>,
    /// Whole partitions that were recovered from the disk, each with the epoch in which it last began empty.
    pub recovered: Vec<(PartitionId, Epoch)>,
    /// The gossip socket, bound.
    pub gossip_socket: UdpSocket,
    /// Where this node is reached.
    pub addresses: Addresses,
    /// The receiver of established data links.
    pub data: Arc<dyn DataLinks>,
    /// Data links that workers lack.
    pub link_requests: UnboundedReceiver<LinkRequest>,
    /// Notified when a graceful leave is done and the process may end.
    pub exit: Arc<Notify>,
}

/// Why a control plane could not be started.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// The gossip socket or its configuration.
    #[error("gossip: {0}")]
    Gossip(#[source] io::Error),
    /// The Raft group.
    #[error(transparent)]
    Raft(StartError),
}

/// The running control plane; cheap to clone.
#[derive(Clone)]
pub struct Control {
    core: Arc<Core>,
    /// Held for its lock.
    _disk: Option<Arc<Disk>>,
}

impl Control {
    /// Starts the control plane of a node. Returns once its directory is read and everything runs; the node
    /// then becomes a member by itself.
    pub async fn start(start: StartConfig<'_>, shared: Arc<Shared>) -> Result<Control, ControlError> {
        Control::start_on(start, Arc::new(NodePlane::new(shared))).await
    }

    /// As [`Control::start`], on any data plane.
    pub async fn start_on(start: StartConfig<'_>, plane: Arc<dyn Plane>) -> Result<Control, ControlError> {
        let StartConfig {
            config,
            disk,
            users,
            recovered,
            gossip_socket,
            addresses,
            data,
            link_requests,
            exit,
        } = start;
        let clock = plane.clock();
        let me = member(config, disk.node_id, disk.incarnation, addresses, recovered, &*plane);
        let events = Arc::new(EventBus::new(Arc::clone(&plane), clock.clone()));
        let snapshot = disk.gossip_snapshot();
        let knows_others = snapshot.is_some();
        // A member reads and writes everything: without a secret only where every client may do so.
        let is_open = !config.is_exposed() && users.default_user().is_open();
        let open_allowed = is_open || config.allow_insecure_bind;
        let setup = gossip::Setup {
            config: gossip_config(config, &me),
            secret_also: config.directives.cluster_secret_also(),
            is_secret_optional: config.directives.cluster_secret_optional(),
            socket: gossip_socket,
            clock: clock.clone(),
            events: Arc::clone(&events),
            seeds: config.join.clone(),
            dir: disk.dir().to_owned(),
            is_deaf: config.cluster_secret.is_empty() && !open_allowed,
            snapshot,
        };
        report_deafness(&setup);
        let runner = gossip::Runner::new(setup).map_err(ControlError::Gossip)?;
        let view = runner.view();
        let (gossip_commands, commands) = mpsc::channel(GOSSIP_COMMANDS_MAX);
        let links = Arc::new(links(config, &me, open_allowed));
        let peers = Peers::new(Arc::clone(&links), clock.clone());
        let transport = Arc::new(Transport { peers: peers.clone(), gossip: view.clone() });
        let log = Arc::new(disk.raft_log());
        let raft = RaftHandle::start(raft_config(config, me.node, &clock), log, transport).await;
        let core = Core::new(Parts {
            settings: Settings::from(config),
            raft: raft.map_err(ControlError::Raft)?,
            me,
            plane,
            data,
            peers,
            links,
            gossip: view,
            gossip_commands,
            events,
            exit,
        });
        core.tasks.spawn(runner.run(commands));
        spawn_tasks(&core, knows_others, link_requests);
        core.tasks.spawn(settings::run(Arc::clone(&core), Arc::clone(&config.directives)));
        core.tasks.spawn(tunnel::run(Arc::clone(&core)));
        core.tasks.spawn(password::run(Arc::clone(&core)));
        core.tasks.spawn(round_trip::watch(Arc::clone(&core), config.clone()));
        if config.reset_users {
            core.tasks.spawn(metadata::replace_users(Arc::clone(&core), users));
        }
        Ok(Control { core, _disk: Some(Arc::new(disk)) })
    }

    /// The cluster as `/api/cluster/status` shows it.
    pub fn status(&self) -> Status {
        status::status(&self.core)
    }

    /// What will hurt in production, the critical findings first. It asks every live member.
    pub async fn findings(&self) -> Vec<Finding> {
        doctor::examine(&self.core).await
    }

    /// The feature level that the cluster has agreed on.
    pub fn feature_level(&self) -> FeatureLevel {
        self.core.feature_level()
    }

    /// The memory of the cluster, if every data node has a limit.
    pub fn capacity(&self) -> Option<cluster::balance::Capacity> {
        balance::capacity(&self.core)
    }

    /// The cluster as a standby and as a source.
    pub fn site_info(&self) -> commands::info::SiteInfo {
        self.core.plane.site_info()
    }

    /// The directives on which live data nodes differ.
    pub fn differing_settings(&self) -> DifferingSettings {
        settings::differing(&self.core.raft.map())
    }

    /// The names of the members that this node cannot reach directly, each with that of the member in between.
    pub fn tunnels(&self) -> BTreeMap<String, String> {
        tunnel::by_name(&self.core)
    }

    /// The names of the members whose disks are full.
    pub fn full_disks(&self) -> Vec<String> {
        let map = self.core.raft.map();
        map.members.values().filter(|it| map.has_full_disk(it.node)).map(|it| it.name.clone()).collect()
    }

    /// The owners of each partition.
    pub fn ring(&self) -> Vec<RingEntry> {
        status::ring(&self.core)
    }

    /// Whether this node is a serving member under its present incarnation, holds its lease, and has at some
    /// time since its start had its copies while every partition had a living primary.
    pub fn is_ready(&self) -> bool {
        status::is_ready(&self.core)
    }

    /// Whether this node may serve what it owns.
    pub fn is_healthy(&self) -> bool {
        self.failure().is_none()
            && self.core.raft.map().is_bootstrapped()
            && self.core.plane.may_serve(self.core.clock.mono())
    }

    /// Members that answer, as far as this one knows.
    pub fn cluster_size(&self) -> usize {
        let map = self.core.raft.map();
        map.members.keys().filter(|node| status::health(&self.core, &map, **node) == NodeHealth::Up).count()
    }

    /// A member's health as this node sees it.
    pub fn health(&self, node: NodeId) -> NodeHealth {
        status::health(&self.core, &self.core.raft.map(), node)
    }

    /// Leaves the cluster. Returns once that is accepted; then everything is moved away, the leave is
    /// announced, and the `exit` given at the start is notified.
    pub async fn leave(&self) -> Result<(), String> {
        leave::leave(&self.core).await.map_err(|error| error.to_string())
    }

    /// Ends a rolling upgrade that `finalize-upgrade manual` has held back, and returns the feature level.
    pub async fn finalize(&self) -> Result<FeatureLevel, String> {
        upgrade::finalize(&self.core).await
    }

    /// Moves all partitions away from a member, which stays one and serves clients; or, with `undo`, gives it
    /// its share again. By name or hexadecimal id. Returns once that is accepted.
    pub async fn drain(&self, node: &str, undo: bool) -> Result<(), String> {
        leave::drain(&self.core, node, undo).await.map_err(|error| error.to_string())
    }

    /// Removes a member that is down, or drained, for good; by name or hexadecimal id. Fails if that would
    /// discard keys in older copies on running members: see [`Control::forget_with`].
    pub async fn forget(&self, node: &str) -> Result<(), String> {
        self.forget_with(node, OlderCopies::Ask).await.map(drop)
    }

    /// Like [`Control::forget`], with a choice for those copies. Returns the consequences, in words.
    pub async fn forget_with(&self, node: &str, choice: OlderCopies) -> Result<String, String> {
        forget::forget(&self.core, node, choice).await.map_err(|error| error.to_string())
    }

    /// Makes this node the only voter, after a majority of the voters is lost for good; without `is_forced`
    /// it only describes what that would mean.
    pub async fn recover(&self, is_forced: bool) -> Result<String, String> {
        recover::recover(&self.core, is_forced).await.map_err(|error| error.to_string())
    }

    /// Proposes a change of users or libraries; `answer` gets the outcome.
    pub fn propose(&self, command: MapCommand, answer: ProposalAnswer) {
        let core = Arc::clone(&self.core);
        self.core.tasks.spawn(async move { answer(metadata::propose_change(&core, command).await) });
    }

    /// Events from now on.
    pub fn events(&self) -> broadcast::Receiver<ClusterEvent> {
        self.core.events.subscribe()
    }

    /// The latest events, oldest first, at most [`EVENTS_RECENT_MAX`].
    pub fn recent_events(&self) -> Vec<ClusterEvent> {
        self.core.events.recent()
    }

    /// The current metrics of every node that has reported them, by name. Peers are polled only while there
    /// are callers, so the first result after a pause has only this node's.
    pub fn node_stats(&self) -> BTreeMap<String, NodeStats> {
        let map = self.core.raft.map();
        let all = self.core.board.all(self.core.me.node, self.core.clock.mono()).into_iter();
        all.map(|(node, stats)| {
            let is_me = node == self.core.me.node;
            (if is_me { self.core.me.name.clone() } else { self.core.name_of(&map, node) }, stats)
        })
        .collect()
    }

    /// This node's current metrics.
    pub fn own_stats(&self) -> NodeStats {
        self.core.board.own()
    }

    /// The Raft group as this node sees it.
    pub fn raft_status(&self) -> RaftStatus {
        self.core.raft.status()
    }

    /// Gossip's counters.
    pub fn gossip_stats(&self) -> GossipStats {
        self.core.gossip.stats()
    }

    /// Answers `GET /internal/link`. The connection must be a plain `TokioIo<TcpStream>` served by hyper's
    /// HTTP/1 connection with upgrades.
    pub async fn accept_link<B>(&self, mut request: HttpRequest<B>) -> Response<Full<Bytes>> {
        match self.core.links.greet(&mut request, &self.core.raft.map()) {
            Greeted::Refused(refusal) => {
                tracing::debug!(status = %refusal.status(), "link refused");
                refusal
            }
            Greeted::Welcome(response, greeting) => {
                self.core.tasks.spawn(welcome(Arc::clone(&self.core), *greeting));
                response
            }
        }
    }

    /// Stops this node from serving until it is restarted, for a `reason` that is shown to users. The others
    /// take over when its lease has expired.
    pub fn fence(&self, reason: &str) {
        self.core.fence(reason);
    }

    /// The reason given to [`Control::fence`], once it was called.
    pub fn failure(&self) -> Option<&str> {
        self.core.failure.get().map(String::as_str)
    }

    /// Before exit: waits, while there is progress, until other nodes have what only this process holds.
    pub async fn hand_on_last_copies(&self) {
        stop::hand_on_last_copies(&self.core).await;
    }

    /// Before exit: hands each replicated partition over to another primary while this node keeps serving, so
    /// that no client waits or is left in doubt. Gives up after a timeout.
    pub async fn hand_over_all(&self) {
        stop::hand_over_all(&self.core).await;
    }

    /// Stops serving, notifies the others, and ends everything. The node stays a member.
    pub async fn shutdown(&self) {
        stop::say_goodbye(&self.core).await;
        self.core.tasks.abort_all();
        self.core.raft.shutdown().await;
    }
}

fn spawn_tasks(core: &Arc<Core>, knows_others: bool, link_requests: UnboundedReceiver<LinkRequest>) {
    let member = Arc::clone(core);
    core.tasks.spawn(async move {
        if let Err(error) = join::bootstrap_if_due(&member, knows_others).await {
            member.events.error(format!("the cluster could not be created: {error}"));
        }
        lease::run(member).await;
    });
    core.tasks.spawn(placement::run(Arc::clone(core)));
    core.tasks.spawn(leader::run(Arc::clone(core)));
    core.tasks.spawn(balance::run(Arc::clone(core)));
    core.tasks.spawn(coordinate::run(Arc::clone(core)));
    core.tasks.spawn(last_copy::run(Arc::clone(core)));
    core.tasks.spawn(stats::run(Arc::clone(core)));
    core.tasks.spawn(unknown_nodes::watch(Arc::clone(core)));
    core.tasks.spawn(split_brain::watch(Arc::clone(core)));
    core.tasks.spawn(dial_data_links(Arc::clone(core), link_requests));
    let guarded = Arc::clone(core);
    core.tasks.spawn(async move {
        let reason = guarded.raft.stopped().await;
        guarded.retire();
        guarded.events.error(format!("this node stopped serving: {reason}"));
    });
}

/// This node as it registers.
fn member(
    config: &Config,
    node: NodeId,
    incarnation: u64,
    addresses: Addresses,
    recovered: Vec<(PartitionId, Epoch)>,
    plane: &dyn Plane,
) -> Member {
    Member {
        node,
        incarnation,
        name: config.node_id.clone(),
        zone: Some(config.zone.clone()).filter(|zone| !zone.is_empty()),
        weight: config.weight,
        resp: addresses.resp,
        http: addresses.http,
        gossip: addresses.gossip,
        state: MemberState::Up,
        recovered,
        restart: plane.restart(),
    }
}

/// Says why this node ignores others; an error if it has known some.
fn report_deafness(setup: &gossip::Setup) {
    if setup.is_deaf && setup.snapshot.is_some() {
        setup
            .events
            .error("ignoring other nodes: when clients need a password, cluster-secret must be set as well");
    } else if setup.is_deaf {
        tracing::info!("no other node can join until cluster-secret is set");
    }
}

fn links(config: &Config, me: &Member, open_allowed: bool) -> Links {
    Links::new(
        me.node,
        me.incarnation,
        config.cluster_secret.expose(),
        open_allowed,
        Encryption::new(config.tls_cluster),
    )
    .with_second_secret(config.directives.cluster_secret_also().expose())
    .with_optional_secret(config.directives.cluster_secret_optional())
}

fn gossip_config(config: &Config, me: &Member) -> GossipConfig {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let secret = Some(config.cluster_secret.expose()).filter(|secret| !secret.is_empty());
    let identity = Identity::new(me.node, me.incarnation, me.name.clone(), me.gossip, me.http, me.resp);
    GossipConfig {
        timing: Timing {
            probe_period_ms: ms(config.gossip_probe_interval),
            probe_rtt_ms: ms(config.gossip_probe_timeout),
            suspect_ms: ms(config.gossip_suspicion),
            gossip_ms: ms(config.gossip_interval),
            ..Timing::default()
        },
        ..GossipConfig::new(identity, secret.map(|secret| secret.as_bytes().to_vec()), entropy_u64())
    }
}

fn raft_config(config: &Config, node: NodeId, clock: &Clock) -> RaftConfig {
    RaftConfig {
        heartbeat: config.raft_heartbeat,
        election_min: config.raft_election_min,
        election_max: config.raft_election_max,
        ..RaftConfig::new(node, clock.clone())
    }
}

/// Finishes the handshake of a link that was asked for, and puts it to its use.
async fn welcome(core: Arc<Core>, greeting: Greeting) {
    let from = greeting.from();
    let kind = greeting.kind();
    let link = match greeting.finish().await {
        Ok(link) => link,
        Err(error) => {
            tracing::debug!(node = %hex::node(from), %kind, %error, "link not established");
            return;
        }
    };
    let served = match kind {
        Kind::Data { worker } => return adopt(&core, usize::from(worker), link, false),
        Kind::Tunnel(to) => tunnel::serve(&core, link, to).await,
        Kind::Control => {
            let serve = |asker, request| {
                let core = Arc::clone(&core);
                async move { relay::serve(&core, asker, request).await }
            };
            rpc::serve_link(link, core.clock.clone(), serve).await
        }
    };
    if let Err(error) = served {
        tracing::debug!(node = %hex::node(from), %kind, %error, "link ended");
    }
}

/// Hands an established data link to a worker.
fn adopt(core: &Core, worker: usize, link: Link, outbound: bool) {
    let peer = LinkPeer { node: link.node, incarnation: link.incarnation, outbound };
    match link.carrier.into_connection() {
        Ok(connection) => core.data.adopt(worker % core.data.workers().max(1), connection, peer),
        Err(error) => tracing::warn!(%error, "a data link could not be handed over"),
    }
}

/// Opens the data links that workers lack; each only once at a time.
async fn dial_data_links(core: Arc<Core>, mut requests: UnboundedReceiver<LinkRequest>) {
    let dialing: Arc<Mutex<BTreeSet<(usize, NodeId, u64)>>> = Arc::default();
    while let Some(LinkRequest { worker, wanted }) = requests.recv().await {
        let WantedLink { node, incarnation, http } = wanted;
        let key = (worker, node, incarnation);
        {
            let mut dialing = dialing.lock();
            if dialing.len() >= DATA_DIALS_MAX || !dialing.insert(key) {
                continue;
            }
        }
        let core_of_dial = Arc::clone(&core);
        let dialing = Arc::clone(&dialing);
        core.tasks.spawn(async move {
            let core = core_of_dial;
            let target = Target { node, incarnation, http };
            let kind = Kind::Data { worker: u16::try_from(worker).unwrap_or(u16::MAX) };
            match core.links.dial(target, kind).await {
                Ok(link) => adopt(&core, worker, link, true),
                Err(error) => tracing::debug!(node = %hex::node(node), %http, %error, "no data link"),
            }
            dialing.lock().remove(&key);
        });
    }
}
