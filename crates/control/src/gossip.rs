//! The socket, clock and seeds around the gossip state machine.
//!
//! One task owns the machine. It receives before it looks at timers, so that an answer that is already here
//! counts. What it knows of the members is published in a [`View`] that others read without asking it.

mod seeds;

use cluster::gossip::{
    Config, DATAGRAM_BYTES_MAX, Event, Gossip, Identity, MemberState, Outputs, ReceiveError, Stats,
};
use parking_lot::RwLock;
use process::logging::RateLimit;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Clock, Mono, NodeId};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, interval_at, sleep};

use super::core::until_next;
use super::disk::Disk;
use super::events::EventBus;
use super::split_brain::Claim;
use config::{HostPort, Secret};
use seeds::SeedResolver;

/// Datagrams taken in before timers are looked at again.
const RECEIVE_BATCH_MAX: usize = 256;
/// How often the view is refreshed and seeds are looked at.
const HOUSEKEEPING: Duration = Duration::from_millis(100);
/// How often the snapshot is written, if it has changed.
const SNAPSHOT_PERIOD: Duration = Duration::from_secs(3);
/// Longest sleep without a deadline.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// Pause after the socket failed, so that a lasting failure does not keep a processor busy.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);

/// What gossip knows of the others; cheap to clone and to read.
#[derive(Clone, Default)]
pub(super) struct View(Arc<RwLock<Seen>>);

#[derive(Default)]
struct Seen {
    members: BTreeMap<NodeId, (Identity, MemberState)>,
    stats: Stats,
    /// The last cluster that has claimed this node.
    claimed_by: Option<u64>,
    /// Whether this node holds a lease, as the control plane has reported.
    has_lease: bool,
    nodes_named: usize,
}

impl View {
    /// A view without gossip: these members count as alive until they are replaced.
    #[cfg(feature = "test-support")]
    pub(super) fn fixed(members: Vec<Identity>) -> View {
        let members = members.into_iter().map(|member| (member.node, (member, MemberState::Alive)));
        View(Arc::new(RwLock::new(Seen { members: members.collect(), ..Seen::default() })))
    }

    /// Puts `node` in the place of the member of a fixed view that had its address.
    #[cfg(feature = "test-support")]
    pub(super) fn replace(&self, node: NodeId, http: SocketAddr) {
        let members = &mut self.0.write().members;
        let former = members.extract_if(.., |_, (identity, _)| identity.http == http).next();
        if let Some((_, (mut identity, state))) = former {
            identity.node = node;
            members.insert(node, (identity, state));
        }
    }

    /// Gossip's state of `node`, if it is known.
    pub(super) fn state(&self, node: NodeId) -> Option<MemberState> {
        self.0.read().members.get(&node).map(|(_, state)| *state)
    }

    /// The HTTP address of `node`, if it is believed to be alive.
    pub(super) fn http(&self, node: NodeId) -> Option<SocketAddr> {
        let seen = self.0.read();
        let (identity, state) = seen.members.get(&node)?;
        is_there(*state).then_some(identity.http)
    }

    /// The id and HTTP address of every member believed to be alive.
    pub(super) fn reachable(&self) -> Vec<(NodeId, SocketAddr)> {
        let seen = self.0.read();
        let there = seen.members.values().filter(|(_, state)| is_there(*state));
        there.map(|(identity, _)| (identity.node, identity.http)).collect()
    }

    /// The full identity of every member believed to be alive.
    pub(super) fn there(&self) -> Vec<Identity> {
        let seen = self.0.read();
        let there = seen.members.values().filter(|(_, state)| is_there(*state));
        there.map(|(identity, _)| identity.clone()).collect()
    }

    /// The cluster that takes this node for one of its members, if one has said so.
    pub(super) fn claimed_by(&self) -> Option<u64> {
        self.0.read().claimed_by
    }

    /// Without a lease the seeds are resolved again: the nodes that answer may not be those of the cluster.
    pub(super) fn set_has_lease(&self, has_lease: bool) {
        self.0.write().has_lease = has_lease;
    }

    /// The most nodes that any one name in `join` stands for.
    pub(super) fn nodes_named(&self) -> usize {
        self.0.read().nodes_named
    }

    pub(super) fn stats(&self) -> Stats {
        self.0.read().stats
    }
}

fn is_there(state: MemberState) -> bool {
    matches!(state, MemberState::Alive | MemberState::Suspect)
}

/// Commands for the gossip task.
pub(super) enum Command {
    /// Announce a graceful leave; answered once it has spread.
    Leave(oneshot::Sender<()>),
    /// Contact these addresses, and spread these claims.
    Search { addresses: Vec<SocketAddr>, claims: Vec<Claim> },
}

/// What the task is made from.
pub(super) struct Setup {
    pub(super) config: Config,
    pub(super) secret_also: Secret,
    pub(super) is_secret_optional: bool,
    pub(super) socket: std::net::UdpSocket,
    pub(super) clock: Clock,
    pub(super) events: Arc<EventBus>,
    pub(super) seeds: Vec<HostPort>,
    pub(super) dir: PathBuf,
    /// No node can join without a secret, so incoming datagrams are ignored.
    pub(super) is_deaf: bool,
    /// The snapshot of the last run.
    pub(super) snapshot: Option<Vec<u8>>,
}

/// The task: runs until it is dropped, or has left.
pub(super) struct Runner {
    gossip: Gossip,
    socket: UdpSocket,
    clock: Clock,
    events: Arc<EventBus>,
    view: View,
    seeds: SeedResolver,
    out: Outputs,
    dir: PathBuf,
    is_deaf: bool,
    saved: Vec<u8>,
    /// Rate limit for warnings about failed snapshot writes.
    complaints: RateLimit,
    /// Rate limit for warnings about clock skew.
    skews: RateLimit,
    leaving: Option<oneshot::Sender<()>>,
}

impl Runner {
    /// Creates the task, which will contact the seeds and the members of the last run.
    pub(super) fn new(setup: Setup) -> io::Result<Runner> {
        let Setup {
            config,
            secret_also,
            is_secret_optional,
            socket,
            clock,
            events,
            seeds,
            dir,
            is_deaf,
            snapshot,
        } = setup;
        socket.set_nonblocking(true)?;
        let socket = UdpSocket::from_std(socket)?;
        let now = clock.mono();
        let mut gossip =
            Gossip::new(config, now).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        if is_secret_optional {
            gossip.accept_plain();
        } else if !secret_also.is_empty() {
            gossip.add_secret(secret_also.expose().as_bytes());
        }
        let saved = snapshot.unwrap_or_default();
        if !saved.is_empty() {
            match Gossip::parse_snapshot(&saved) {
                Ok(known) => {
                    for address in known {
                        gossip.join(address, now);
                    }
                }
                Err(error) => tracing::warn!(%error, "the membership snapshot of the last run is not used"),
            }
        }
        let own = gossip.identity().gossip;
        let seeds = SeedResolver::new(seeds, own, now);
        Ok(Runner {
            gossip,
            socket,
            clock,
            events,
            view: View::default(),
            is_deaf,
            seeds,
            out: Outputs::default(),
            dir,
            saved,
            complaints: RateLimit::default(),
            skews: RateLimit::default(),
            leaving: None,
        })
    }

    /// Where the task publishes what it knows.
    pub(super) fn view(&self) -> View {
        self.view.clone()
    }

    /// Runs until the leave has spread; forever without one.
    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut buffer = vec![0u8; DATAGRAM_BYTES_MAX + 1];
        let mut housekeeping =
            interval_at(Instant::now() + until_next(self.clock.mono(), HOUSEKEEPING), HOUSEKEEPING);
        self.keep_house();
        housekeeping.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut snapshots = interval(SNAPSHOT_PERIOD);
        snapshots.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let wait = self.gossip.next_deadline().map_or(SLEEP_MAX, |due| due.since(self.clock.mono()));
            tokio::select! {
                biased;
                received = self.socket.recv_from(&mut buffer) => self.received(received, &buffer).await,
                Some(command) = commands.recv() => self.obey(command),
                _ = housekeeping.tick() => self.keep_house(),
                _ = snapshots.tick() => self.save_snapshot().await,
                resolved = self.seeds.resolved() => self.seeds.take(resolved, &mut self.gossip, self.clock.mono()),
                () = sleep(wait.min(SLEEP_MAX)) => {}
            }
            self.drain(&mut buffer);
            if self.gossip.next_deadline().is_some_and(|due| due <= self.clock.mono()) {
                self.gossip.tick(self.clock.mono(), self.clock.wall(), &mut self.out);
            }
            self.carry_out().await;
            if self.leaving.is_some() && self.gossip.left_spread() {
                self.save_snapshot().await;
                if let Some(done) = self.leaving.take() {
                    // The caller may have stopped waiting.
                    let _ = done.send(());
                }
                return;
            }
        }
    }

    async fn received(&mut self, received: io::Result<(usize, SocketAddr)>, buffer: &[u8]) {
        match received {
            Ok((length, from)) => self.take(from, &buffer[..length]),
            Err(error) => {
                tracing::debug!(%error, "gossip socket");
                sleep(FAILURE_PAUSE).await;
            }
        }
    }

    /// Takes in what else has arrived already.
    fn drain(&mut self, buffer: &mut [u8]) {
        for _ in 0..RECEIVE_BATCH_MAX {
            match self.socket.try_recv_from(buffer) {
                Ok((length, from)) => self.take(from, &buffer[..length]),
                Err(_) => return,
            }
        }
    }

    fn take(&mut self, from: SocketAddr, datagram: &[u8]) {
        if self.is_deaf {
            return;
        }
        let (now, wall) = (self.clock.mono(), self.clock.wall());
        if let Err(error) = self.gossip.receive(from, datagram, now, wall, &mut self.out) {
            tracing::debug!(%from, %error, "gossip datagram refused");
            // The sender gets no reply, and its operator would suspect the secret.
            if matches!(error, ReceiveError::Skew { .. }) && self.skews.allows(now) {
                self.events
                    .warn(format!("ignoring gossip from the node at {from}: {error}. Sync clocks (NTP)"));
            }
        }
    }

    fn obey(&mut self, command: Command) {
        let (now, wall) = (self.clock.mono(), self.clock.wall());
        match command {
            Command::Leave(done) => {
                self.gossip.leave(now, wall, &mut self.out);
                self.leaving = Some(done);
            }
            Command::Search { addresses, claims } => {
                addresses
                    .into_iter()
                    .for_each(|address| self.gossip.announce(address, now, wall, &mut self.out));
                for claim in claims {
                    if let Err(error) = self.gossip.user_event(Claim::EVENT, &claim.encode()) {
                        tracing::debug!(%error, "a claim is sent in the next round");
                    }
                }
            }
        }
    }

    /// Sends the pending datagrams and reports the pending events.
    async fn carry_out(&mut self) {
        for (to, datagram) in self.out.datagrams.drain(..) {
            if let Err(error) = self.socket.send_to(&datagram, to).await {
                tracing::debug!(%to, %error, "gossip datagram not sent");
            }
        }
        if self.out.events.is_empty() {
            return;
        }
        let events = std::mem::take(&mut self.out.events);
        self.publish();
        for event in &events {
            match event {
                Event::User { name, payload, .. } if name == Claim::EVENT => {
                    if let Some(cluster) = Claim::cluster_for(self.gossip.identity().node, payload) {
                        self.view.0.write().claimed_by = Some(cluster);
                    }
                }
                _ => self.events.gossip(event),
            }
        }
    }

    fn keep_house(&mut self) {
        self.publish();
        if self.leaving.is_none() {
            let now = self.clock.mono();
            let has_lease = self.view.0.read().has_lease;
            self.seeds.look(&self.gossip, has_lease, now).into_iter().for_each(|text| self.events.warn(text));
        }
    }

    fn publish(&self) {
        let members =
            self.gossip.members().map(|(identity, state)| (identity.node, (identity.clone(), state)));
        let members = members.collect();
        let mut seen = self.view.0.write();
        (seen.members, seen.stats) = (members, self.gossip.stats());
        seen.nodes_named = self.seeds.nodes_named();
    }

    /// Writes the addresses of live members. A node that has lost sight of all keeps those it knew.
    async fn save_snapshot(&mut self) {
        let snapshot = self.gossip.snapshot();
        let knows_no_peer = Gossip::parse_snapshot(&snapshot).is_ok_and(|known| known.is_empty());
        if snapshot == self.saved || knows_no_peer {
            return;
        }
        let dir = self.dir.clone();
        let bytes = snapshot.clone();
        let written = tokio::task::spawn_blocking(move || Disk::save_gossip_snapshot(&dir, &bytes)).await;
        match written.map_err(io::Error::other).and_then(|written| written) {
            Ok(()) => self.saved = snapshot,
            Err(error) if self.complaints.allows(self.clock.mono()) => {
                tracing::warn!(%error, "the membership snapshot could not be written");
            }
            Err(_) => {}
        }
    }
}

/// The time from `earlier` to `now` in whole seconds, for messages.
fn seconds(now: Mono, earlier: Mono) -> u64 {
    now.since(earlier).as_secs()
}
