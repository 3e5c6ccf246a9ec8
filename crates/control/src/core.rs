//! What the parts of the control plane share: one per running node.

use cluster::raft::RaftHandle;
use cluster::{ClusterMap, FeatureLevel, Member};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use stdx::random::entropy_u64;
use stdx::{Clock, MapVersion, Mono, NodeId};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;

use super::bootstrap::BootstrapVote;
use super::events::EventBus;
use super::gossip;
use super::leader::LeaderTerm;
use super::link::Version;
use super::link::{Links, Target};
use super::plane::{DataLinks, Plane};
use super::rpc::Asker;
use super::rpc::Peers;
use super::stats::Board;
use super::unknown_nodes::Strangers;
use config::Config;

/// The part of the configuration that the control plane keeps.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) partitions: u16,
    pub(super) replication_factor: u8,
    /// Length of a lease.
    pub(super) lease: Duration,
    /// How often it is renewed.
    pub(super) lease_renew: Duration,
    /// Extra wait after a lease has expired, before failover.
    pub(super) failover_margin: Duration,
    /// Whether what this node holds is kept on its disk.
    pub(super) keeps_log: bool,
    /// Whether seeds were named: such a node never creates a cluster on its own.
    pub(super) joins: bool,
    /// Whether an earlier node may have had this one's ports: not if the system has chosen them.
    pub(super) has_fixed_ports: bool,
    /// Whether other machines can reach its ports.
    pub(super) is_exposed: bool,
    /// Whether it lets nodes without a secret join, even if it is exposed.
    pub(super) admits_any_node: bool,
    pub(super) has_second_secret: bool,
    /// Nodes that create a cluster together; 0 if this one only joins.
    pub(super) bootstrap_expect: usize,
    /// How long a member may be down before it is removed.
    pub(super) forget_after: Duration,
    /// Id of the cluster that this node would create.
    pub(super) new_cluster_id: u64,
    /// Partitions are never locked for long, so waiting for them needs no blocking thread.
    pub(super) never_waits: bool,
}

impl From<&Config> for Settings {
    fn from(config: &Config) -> Settings {
        Settings {
            partitions: config.partitions,
            replication_factor: config.replication_factor,
            lease: config.lease,
            lease_renew: config.lease_renew,
            failover_margin: config.failover_margin,
            keeps_log: config.appendonly || !config.directives.save().0.is_empty(),
            joins: !config.join.is_empty(),
            has_fixed_ports: config.http_port != 0 && config.gossip_port != 0,
            is_exposed: config.is_exposed(),
            admits_any_node: match config.cluster_secret.is_empty() {
                true => config.allow_insecure_bind,
                false => config.directives.cluster_secret_optional(),
            },
            has_second_secret: !config.directives.cluster_secret_also().is_empty(),
            bootstrap_expect: config.directives.bootstrap_expect() as usize,
            forget_after: match config.directives.forget_member_after() {
                0 => Duration::MAX,
                seconds => Duration::from_secs(seconds),
            },
            new_cluster_id: entropy_u64().max(1),
            never_waits: false,
        }
    }
}

/// The parts of a control plane that the simulator can replace: see `simulated`.
pub(super) struct Parts {
    pub(super) settings: Settings,
    pub(super) me: Member,
    pub(super) plane: Arc<dyn Plane>,
    pub(super) data: Arc<dyn DataLinks>,
    pub(super) raft: RaftHandle,
    pub(super) peers: Peers,
    pub(super) links: Arc<Links>,
    pub(super) gossip: gossip::View,
    pub(super) gossip_commands: mpsc::Sender<gossip::Command>,
    pub(super) events: Arc<EventBus>,
    pub(super) exit: Arc<Notify>,
}

/// The control plane of this node.
pub(super) struct Core {
    pub(super) settings: Settings,
    /// This node as it registers.
    pub(super) me: Member,
    pub(super) clock: Clock,
    pub(super) plane: Arc<dyn Plane>,
    pub(super) data: Arc<dyn DataLinks>,
    pub(super) raft: RaftHandle,
    pub(super) peers: Peers,
    pub(super) links: Arc<Links>,
    pub(super) gossip: gossip::View,
    pub(super) gossip_commands: mpsc::Sender<gossip::Command>,
    pub(super) events: Arc<EventBus>,
    pub(super) board: Board,
    /// What the leader has last said of the cluster's memory, and when.
    pub(super) capacity: Mutex<Option<(cluster::balance::Capacity, Mono)>>,
    /// This process has once had its copy of every partition that it is to have.
    pub(super) was_complete: AtomicBool,
    /// When this process first saw itself as a member.
    pub(super) member_since: std::sync::OnceLock<Mono>,
    pub(super) bootstrap_vote: BootstrapVote,
    pub(super) strangers: Strangers,
    /// This node's state as leader, while it leads.
    pub(super) leader_term: Mutex<Option<LeaderTerm>>,
    /// Wakes the lease task: a map change requires a new registration, or a leader was found.
    pub(super) renew_now: Notify,
    /// Version of the map that the data plane serves by.
    pub(super) in_force: watch::Sender<MapVersion>,
    /// Signals that the ring of another map is known.
    pub(super) placed: watch::Sender<()>,
    /// Held to block the ring's computation.
    #[cfg(test)]
    pub(super) placement_gate: Arc<Mutex<()>>,
    /// A graceful leave was accepted.
    pub(super) leaving: AtomicBool,
    /// The leader has answered a request to stop with the news that the whole cluster is stopping.
    pub(super) are_all_stopping: AtomicBool,
    /// The lease is given up and never extended again. A lock, so that no grant in flight can revive it.
    pub(super) retired: Mutex<bool>,
    /// Why this node is fenced, until it is restarted.
    pub(super) failure: std::sync::OnceLock<String>,
    /// Notified once a graceful leave is done.
    pub(super) exit: Arc<Notify>,
    pub(super) tasks: Tasks,
}

impl Core {
    /// A control plane of which nothing runs yet. Must be called on the runtime that it will run on.
    pub(super) fn new(parts: Parts) -> Arc<Core> {
        let Parts { settings, me, plane, data, raft, peers, links, gossip, gossip_commands, events, exit } =
            parts;
        Arc::new(Core {
            settings,
            me,
            clock: plane.clock(),
            plane,
            data,
            raft,
            peers,
            links,
            gossip,
            gossip_commands,
            events,
            board: Board::default(),
            capacity: Mutex::default(),
            was_complete: false.into(),
            member_since: std::sync::OnceLock::new(),
            bootstrap_vote: BootstrapVote::default(),
            strangers: Strangers::default(),
            leader_term: Mutex::new(None),
            renew_now: Notify::new(),
            in_force: watch::Sender::default(),
            placed: watch::Sender::default(),
            #[cfg(test)]
            placement_gate: Arc::default(),
            leaving: false.into(),
            are_all_stopping: false.into(),
            retired: false.into(),
            failure: std::sync::OnceLock::new(),
            exit,
            tasks: Tasks::here(),
        })
    }

    /// Where to dial `node`: gossip knows its present address before the map does.
    pub(super) fn target_of(&self, node: NodeId, known: SocketAddr) -> Target {
        Target { node, incarnation: 0, http: self.gossip.http(node).unwrap_or(known) }
    }

    /// The round trip to the most distant node, which fixed timeouts are extended by.
    pub(super) fn round_trip(&self) -> Duration {
        *self.links.paths.round_trip.lock()
    }

    /// A node's name for messages.
    pub(super) fn name_of(&self, map: &ClusterMap, node: NodeId) -> String {
        map.member(node).map_or_else(|| super::hex::node(node), |member| member.name.clone())
    }

    /// Runs code that may take long, or block on partitions that a script holds, so lease renewal goes on.
    pub(super) async fn off_thread<T: Send + 'static>(
        &self,
        run: impl FnOnce(&dyn Plane) -> T + Send + 'static,
    ) -> T {
        if self.settings.never_waits {
            return run(&*self.plane);
        }
        let plane = Arc::clone(&self.plane);
        match tokio::task::spawn_blocking(move || run(&*plane)).await {
            Ok(value) => value,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is ending, and this task with it.
            Err(_) => std::future::pending().await,
        }
    }

    /// The time until the next multiple of `period`. Periodic tasks that wait so long share their wake-ups.
    pub(super) fn until_next(&self, period: Duration) -> Duration {
        until_next(self.clock.mono(), period)
    }

    /// Whether the map has this process as a member that serves.
    pub(super) fn is_registered(&self, map: &ClusterMap) -> bool {
        map.member(self.me.node)
            .is_some_and(|member| member.incarnation == self.me.incarnation && member.is_alive())
    }

    /// Stops renewing the lease and gives it up.
    pub(super) fn retire(&self) {
        let mut retired = self.retired.lock();
        *retired = true;
        self.plane.revoke_lease();
    }

    /// Stops serving until the process is restarted, for a `reason` that is shown to users.
    pub(super) fn fence(&self, reason: &str) {
        self.retire();
        if self.failure.set(reason.to_owned()).is_ok() {
            self.events.error(format!("this node stopped serving: {reason}"));
        }
    }

    pub(super) fn is_retired(&self) -> bool {
        *self.retired.lock()
    }

    /// The lease holds until `until`, unless it has been given up.
    pub(super) fn extend_lease(&self, until: Mono) {
        let retired = self.retired.lock();
        if !*retired {
            self.plane.extend_lease(until);
        }
    }

    /// Whether what this node holds is kept on its disk. The log may have been turned on since the start.
    pub(super) fn keeps_log(&self) -> bool {
        self.settings.keeps_log || self.plane.has_log()
    }

    /// The level that the cluster has agreed on.
    pub(super) fn feature_level(&self) -> FeatureLevel {
        self.raft.map().feature_level()
    }

    /// This node as the asker of its own requests.
    pub(super) fn myself(&self) -> Asker {
        Asker { node: self.me.node, incarnation: self.me.incarnation, version: Version::LATEST }
    }
}

/// See [`Core::until_next`].
pub(super) fn until_next(now: Mono, period: Duration) -> Duration {
    period - Duration::from_nanos(now.0 % period.as_nanos() as u64)
}

/// Tasks that end with the control plane. They run on its runtime, wherever they are spawned.
pub(super) struct Tasks {
    runtime: Handle,
    running: Mutex<Vec<AbortHandle>>,
}

impl Tasks {
    /// Tasks on the present runtime.
    pub(super) fn here() -> Tasks {
        Tasks { runtime: Handle::current(), running: Mutex::default() }
    }

    /// Runs `task` until it ends or the control plane stops.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut running = self.running.lock();
        running.retain(|task| !task.is_finished());
        running.push(self.runtime.spawn(task).abort_handle());
    }

    /// Stops all of them.
    pub(super) fn abort_all(&self) {
        self.running.lock().drain(..).for_each(|task| task.abort());
    }
}
