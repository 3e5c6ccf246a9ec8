//! The context of a worker, which its parts take as their first parameter.

pub(crate) mod pressure;

use crate::admit::NodeView;
use crate::base::{Counter, Limits, Owner, ReplyTo, SlabId};
use crate::memory::Memory;
use crate::partition::PartitionLocks;
use crate::shared::local_node::LocalNode;
use crate::shared::shortcuts::Reason;
use crate::shared::{Mail, Routing, Shared, Waker};
use commands::events::Events;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::{Mono, Random, Wall};

/// Without memory pressure, a connection is not read while it has more unparsed bytes than this.
pub(crate) const CHOKE_BYTES: usize = 1024 * 1024;
/// After this long in one turn, a pipeline's remaining commands move to later turns, one each if need be.
pub(crate) const TURN_TIME: Duration = Duration::from_millis(10);
/// A value that a reply refers to is copied at the end of the turn, if its socket is full. So under a limit, those of one
/// turn may have only this share of it, or these bytes.
const SHARED_SHARE: u64 = 256;
const SHARED_BYTES_MIN: u64 = 2 * 1024 * 1024;

/// What every part of a worker reads: the node, its configuration and routing, and the time of this turn.
pub(crate) struct Env {
    pub(crate) index: usize,
    pub(crate) shared: Arc<Shared>,
    /// The parts of `shared` that every request needs.
    pub(crate) node: Arc<LocalNode>,
    pub(crate) memory: Memory,
    pub(crate) partition_locks: Arc<PartitionLocks>,
    pub(crate) routing: Arc<Routing>,
    pub(crate) limits: Limits,
    /// The configuration version that `limits` was read from.
    pub(super) limits_version: u64,
    pub(crate) now: Mono,
    pub(crate) wall: Wall,
    pub(crate) random: Random,
    /// When this turn began; `now` advances during the turn.
    pub(crate) turn_began: Mono,
    /// Whether transit memory was over budget at the last check; a connection's limit on unparsed input.
    pub(crate) is_over_budget: bool,
    pub(crate) input_bytes_max: usize,
    /// The size of the values that the replies of one turn may refer to.
    pub(crate) shared_bytes_max: usize,
    /// The traffic of this worker, in bytes, at which the next check is due.
    pub(crate) pressure_due_at: u64,
    /// Clients have read keys of this node's replicas lately, so prefetching those pays.
    pub(super) reads_replicas: bool,
    /// Commands on keys wait for the stores of this node's configuration.
    pub(super) is_configuring: bool,
    /// Since when some partition has had no primary.
    pub(super) outage_since: Option<Mono>,
    /// By a connection's index: whether the node is one shard to it, where `redirect` does not decide that.
    /// Kept here because a command is routed while its connection is taken out of `Clients`.
    pub(super) shard_views: Vec<Option<bool>>,
}

impl Env {
    pub(crate) fn new(index: usize, shared: Arc<Shared>, now: Mono) -> Env {
        Env {
            index,
            node: Arc::clone(&shared.node),
            memory: shared.memory.clone(),
            partition_locks: shared.node.partition_locks(),
            routing: shared.node.routing(),
            limits: shared.node.platform.limits(),
            limits_version: 0,
            now,
            wall: shared.node.clock.wall(),
            random: Random::system(),
            turn_began: now,
            is_over_budget: false,
            input_bytes_max: CHOKE_BYTES,
            shared_bytes_max: SHARED_BYTES_MIN as usize,
            pressure_due_at: 0,
            reads_replicas: false,
            outage_since: None,
            is_configuring: shared.node.shortcuts.has(Reason::ConfiguringStores),
            shard_views: Vec::new(),
            shared,
        }
    }

    /// What admission needs of it.
    #[inline(always)]
    pub(crate) fn view(&self) -> NodeView<'_> {
        NodeView {
            shared: &self.shared,
            routing: &self.routing,
            limits: &self.limits,
            worker: self.worker(),
            now: self.now,
        }
    }

    pub(crate) fn worker(&self) -> u16 {
        u16::try_from(self.index).expect("workers are few")
    }

    pub(crate) fn stat(&self, counter: Counter, by: u64) {
        self.node.count(self.index, counter, by);
    }

    /// Keeps the node from resting.
    #[inline]
    pub(crate) fn note_work(&self) {
        self.node.note_work(self.index, self.now);
    }

    pub(crate) fn reply_to(&self, owner: Owner, slot: u64) -> ReplyTo {
        ReplyTo { worker: self.worker(), owner, slot }
    }

    /// Reads the directives that may change while the server runs.
    pub(crate) fn refresh_limits(&mut self) {
        self.limits_version = self.shared.settings.limits_version.load(Ordering::Acquire);
        self.limits = self.shared.settings.reload_limits();
        self.memory.eviction.set_policy(self.limits.eviction);
        self.memory.set_limits(&self.limits);
        self.memory.compression.heed_new_rules();
        self.shared_bytes_max = match self.limits.has_budget() {
            true => SHARED_BYTES_MIN.max(self.limits.memory_bytes_max / SHARED_SHARE) as usize,
            false => usize::MAX,
        };
    }

    /// Whether no command waits for a partition without a primary any more: the others of its connection would too.
    pub(crate) fn is_long_outage(&self) -> bool {
        self.outage_since.is_some_and(|since| self.now.since(since) >= self.node.config.forward_timeout)
    }

    /// Twenty times a second.
    pub(super) fn note_outage(&mut self) {
        self.outage_since = self.outage_since.or(Some(self.now)).filter(|_| self.routing.has_unavailable);
    }

    /// When a command that arrives now times out.
    pub(crate) fn deadline(&self) -> Mono {
        self.now + self.node.config.forward_timeout
    }

    /// When a peer's request is returned: well before the sender times out, so it learns that nothing ran.
    pub(crate) fn deadline_for_link(&self) -> Mono {
        self.now + self.node.config.forward_timeout / 2
    }

    /// A `ReplyTo` without a recipient.
    pub(crate) fn discarded_reply(&self) -> ReplyTo {
        self.reply_to(Owner::Call(SlabId { index: u32::MAX, generation: 0 }), 0)
    }

    /// Which events are published, if any.
    pub(crate) fn wanted_events(&self) -> Events {
        self.node.events.enabled()
    }

    /// Whether this turn has taken so long that other connections must be served first.
    pub(crate) fn is_turn_over(&self) -> bool {
        self.node.clock.mono().since(self.turn_began) > TURN_TIME
    }

    /// [`Env::is_turn_over`] after a command that began at `started`, by its clock reading if it made one.
    #[inline]
    pub(crate) fn ended_turn(&self, started: stdx::Mono) -> bool {
        if self.now == started { self.is_turn_over() } else { self.now.since(self.turn_began) > TURN_TIME }
    }

    /// Records the port of a new connection.
    pub(crate) fn note_local_port(&mut self, conn_id: SlabId, port: Option<u16>) {
        let is_shard_port = port.is_some() && port == self.node.platform.shard_port();
        self.set_shard_view(conn_id, is_shard_port.then_some(true));
    }

    /// Records whether the node is one shard to a new connection; `None` leaves that to `redirect`.
    pub(crate) fn set_shard_view(&mut self, conn_id: SlabId, view: Option<bool>) {
        let index = conn_id.index as usize;
        if view.is_some() || index < self.shard_views.len() {
            self.shard_views.resize(self.shard_views.len().max(index + 1), None);
            self.shard_views[index] = view;
        }
    }

    /// Whether the node is one shard to this client, instead of the whole cluster.
    #[inline]
    pub(crate) fn is_shard_for(&self, client: Option<SlabId>) -> bool {
        client.and_then(|id| *self.shard_views.get(id.index as usize)?).unwrap_or(self.limits.redirects)
    }

    /// A waker that notifies this worker when a reservation is granted.
    pub(crate) fn waker(&self, mail: impl Fn() -> Mail + Send + Sync + 'static) -> Waker {
        let shared = Arc::downgrade(&self.shared);
        let worker = self.index;
        Box::new(move || shared.upgrade().into_iter().for_each(|shared| shared.node.post(worker, mail())))
    }
}
