//! A control plane without sockets and files: what the simulator runs.
//!
//! All tasks are those of a real node, and so are the Raft group, the requests between nodes and their
//! encoding. Three things come from outside: a wire in place of links, a Raft log in memory, and in place of
//! gossip a fixed list of the peers that a node may ask for the leader.

use cluster::gossip::Identity;
use cluster::raft::{LogDisk, RaftConfig, RaftHandle};
use net::io::Connection;
use node::{LinkPeer, Shared};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use stdx::{Epoch, NodeId, PartitionId};
use tokio::sync::{Notify, mpsc};

use super::core::{Core, Parts, Settings};
use super::events::EventBus;
use super::link::{Encryption, Links, Version};
use super::plane::{DataLinks, NodePlane, Plane};
use super::rpc::{Asker, Peers, wire};
use super::{
    Addresses, Control, ControlError, GOSSIP_COMMANDS_MAX, Transport, gossip, member, raft_config,
    spawn_tasks,
};
use config::Config;

pub use wire::Wire;

/// What a simulated control plane is started with.
pub struct Surroundings<'a> {
    /// The configuration; its ports and directory mean nothing.
    pub config: &'a Config,
    /// This node and the number of its start.
    pub process: (NodeId, u64),
    /// Where it says it is reached.
    pub addresses: Addresses,
    /// Whole partitions that were recovered from its disk.
    pub recovered: Vec<(PartitionId, Epoch)>,
    /// Its Raft log; calls must return at once.
    pub raft_log: Arc<dyn LogDisk>,
    /// The simulated network.
    pub wire: Arc<dyn Wire>,
    /// Nodes that it may ask: id and HTTP address.
    pub acquaintances: Vec<(NodeId, SocketAddr)>,
    /// Id of the cluster that it would create; not 0.
    pub new_cluster_id: u64,
    /// Notified when a graceful leave is done and the process may end.
    pub exit: Arc<Notify>,
}

/// The simulator sets up data links itself, by asking the workers which they lack.
struct NoLinks;

impl DataLinks for NoLinks {
    fn workers(&self) -> usize {
        0
    }

    fn adopt(&self, _worker: usize, connection: Connection, _peer: LinkPeer) {
        drop(connection);
    }
}

impl Control {
    /// Starts a control plane on the current runtime, which should have one thread and a paused clock.
    /// Fails when the Raft group cannot start on what its log holds.
    pub async fn start_simulated(
        surroundings: Surroundings<'_>,
        shared: Arc<Shared>,
    ) -> Result<Control, ControlError> {
        Control::start_simulated_with(surroundings, shared, |_| {}).await
    }

    /// Like [`Control::start_simulated`], with Raft settings that no directive can give.
    /// Fails when the Raft group cannot start on what its log holds.
    pub async fn start_simulated_with(
        surroundings: Surroundings<'_>,
        shared: Arc<Shared>,
        adjust: impl FnOnce(&mut RaftConfig),
    ) -> Result<Control, ControlError> {
        let Surroundings { config, process, addresses, recovered, raft_log, wire, .. } = surroundings;
        let plane: Arc<dyn Plane> = Arc::new(NodePlane::new(shared));
        let clock = plane.clock();
        let me = member(config, process.0, process.1, addresses, recovered, &*plane);
        let encryption = Encryption::new(false);
        let links = Arc::new(Links::new(me.node, me.incarnation, "", true, encryption));
        let peers = Peers::over(wire, Arc::clone(&links), clock.clone());
        let known = surroundings.acquaintances.into_iter().map(|(node, http)| {
            let name = format!("node {node}");
            Identity::new(node, 0, name, http, http, http)
        });
        let view = gossip::View::fixed(known.collect());
        let transport = Arc::new(Transport { peers: peers.clone(), gossip: view.clone() });
        let mut settings = raft_config(config, me.node, &clock);
        adjust(&mut settings);
        let raft = RaftHandle::start(settings, raft_log, transport).await;
        let (gossip_commands, mut commands) = mpsc::channel(GOSSIP_COMMANDS_MAX);
        let core = Core::new(Parts {
            settings: Settings {
                new_cluster_id: surroundings.new_cluster_id,
                never_waits: true,
                has_fixed_ports: false,
                ..Settings::from(config)
            },
            raft: raft.map_err(ControlError::Raft)?,
            me,
            data: Arc::new(NoLinks),
            peers,
            links,
            gossip: view,
            gossip_commands,
            events: Arc::new(EventBus::new(Arc::clone(&plane), clock)),
            plane,
            exit: surroundings.exit,
        });
        core.tasks.spawn(async move {
            while let Some(command) = commands.recv().await {
                let gossip::Command::Leave(spread) = command else { continue };
                // There is no gossip to announce the leave to; the caller may have stopped waiting.
                let _ = spread.send(());
            }
        });
        let (_, no_requests) = mpsc::unbounded_channel();
        spawn_tasks(&core, false, no_requests);
        Ok(Control { core, _disk: None })
    }

    /// Answers a request that a [`Wire`] has carried here from the process `from`: node and incarnation.
    pub async fn answer(&self, from: (NodeId, u64), request: &[u8]) -> io::Result<Vec<u8>> {
        let (node, incarnation) = from;
        wire::answer(&self.core, Asker { node, incarnation, version: Version::LATEST }, request).await
    }

    /// Does what gossip does when `node` answers at the address of an acquaintance: forgets the former one.
    pub fn see_node(&self, node: NodeId, http: SocketAddr) {
        self.core.gossip.replace(node, http);
    }

    /// The map as this node's Raft group has applied it.
    pub fn map(&self) -> Arc<cluster::ClusterMap> {
        self.core.raft.map()
    }

    /// Whether this node leads the group and a quorum has confirmed that.
    pub fn leads(&self) -> bool {
        self.core.raft.leadership().is_some()
    }
}
