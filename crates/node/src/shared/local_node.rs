//! What every subject needs of its own node: the clock, the partitions, the map, the lease, and mail to the workers.

pub(crate) mod sums;

use crate::base::lease::Lease;
use crate::base::platform::Platform;
use crate::base::{Counter, Delivery, Limits, ReleasedBy, ReplyTo};
use crate::observation::base::stats::AllStats;
use crate::partition::PartitionLocks;
use crate::shared::Waker;
use crate::shared::lease::Serving;
use crate::shared::notifications::KeyspaceEvents;
use crate::shared::shortcuts::{Reason, Shortcuts};
use crate::shared::topology::Topology;
use crate::shared::{Mail, NodeConfig, Routing};
use cluster::ClusterMap;
use crossbeam_utils::CachePadded;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use stdx::{Clock, Mono, NodeId, PartitionId, planted};
use store::Garbage;

/// Each probe forgets one part in this many of a longer round trip.
const DECAY_SHARE: u64 = 8;
/// Messages that an empty mailbox keeps room for.
const MAIL_KEPT_MAX: usize = 256;
/// A node is at rest once no worker has had work for so long.
const REST_DELAY: Duration = Duration::from_millis(250);

/// When a worker began its last turn, and when it last had work, in nanoseconds.
#[derive(Default)]
struct Activity {
    turn_at: AtomicU64,
    worked_at: AtomicU64,
}

/// Its padded field also keeps it off the cache lines of its neighbours.
struct Mailbox {
    activity: CachePadded<Activity>,
    mail: Mutex<Vec<Mail>>,
    waker: RwLock<Option<Waker>>,
    awake: AtomicBool,
}

/// The part of a node that depends on no subject.
pub(crate) struct LocalNode {
    pub(crate) config: NodeConfig,
    pub(crate) clock: Clock,
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) topology: Topology,
    pub(crate) lease: Lease,
    pub(crate) serving: Serving,
    pub(crate) shortcuts: Shortcuts,
    pub(crate) stats: AllStats,
    pub(crate) events: KeyspaceEvents,
    pub(super) hash_seed: AtomicU64,
    /// See [`LocalNode::round_trip`].
    round_trip_nanos: CachePadded<AtomicU64>,
    mailboxes: Vec<Mailbox>,
}

impl LocalNode {
    pub(super) fn new(config: NodeConfig, clock: Clock, platform: Arc<dyn Platform>) -> LocalNode {
        let mailbox = || Mailbox {
            activity: CachePadded::default(),
            mail: Mutex::new(Vec::new()),
            waker: RwLock::new(None),
            awake: AtomicBool::new(false),
        };
        let shortcuts = Shortcuts::default();
        shortcuts.follow(&platform.limits(), &cluster::ClusterMap::default());
        shortcuts.set(Reason::ConfiguringStores, !platform.stores().is_empty());
        LocalNode {
            topology: Topology::new(&config),
            lease: Lease::default(),
            serving: Serving::default(),
            stats: AllStats::new(config.workers),
            events: KeyspaceEvents::default(),
            hash_seed: AtomicU64::new(0),
            round_trip_nanos: CachePadded::default(),
            mailboxes: (0..config.workers).map(|_| mailbox()).collect(),
            shortcuts,
            config,
            clock,
            platform,
        }
    }

    pub(super) fn set_waker(&self, worker: usize, waker: Waker) {
        *self.mailboxes[worker].waker.write() = Some(waker);
    }

    /// This node.
    pub(crate) fn me(&self) -> NodeId {
        self.config.node
    }

    /// The limits that this node is configured with now.
    pub(crate) fn limits(&self) -> Limits {
        let limits = self.platform.limits();
        if self.is_standby() { limits.of_standby() } else { limits }
    }

    /// Makes every worker retry its deferred commands (the lease or a pause has changed).
    pub(crate) fn changed(&self) {
        (0..self.mailboxes.len()).for_each(|worker| self.post(worker, Mail::Changed));
    }

    /// The seed of key hashes.
    #[inline]
    pub(crate) fn hash_seed(&self) -> u64 {
        self.hash_seed.load(Ordering::Relaxed)
    }

    /// The hash of a key as the partitions compute it.
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        stdx::hash::hash64(self.hash_seed.load(Ordering::Relaxed), key)
    }

    /// The worker that replicates a partition.
    pub(crate) fn owner_of(&self, partition: PartitionId) -> usize {
        usize::from(partition.0) % self.mailboxes.len()
    }

    pub(crate) fn post(&self, worker: usize, mail: Mail) {
        let mailbox = &self.mailboxes[worker];
        mailbox.mail.lock().push(mail);
        if !mailbox.awake.swap(true, Ordering::AcqRel)
            && let Some(waker) = &*mailbox.waker.read()
        {
            waker();
        }
    }

    /// A worker begins a turn.
    #[inline]
    pub(crate) fn turn_begun(&self, worker: usize, now: Mono) {
        self.mailboxes[worker].activity.turn_at.store(now.0, Ordering::Relaxed);
    }

    /// A worker has done or found something that may change a partition.
    #[inline]
    pub(crate) fn note_work(&self, worker: usize, now: Mono) {
        let worked_at = &self.mailboxes[worker].activity.worked_at;
        let before = worked_at.load(Ordering::Relaxed);
        worked_at.store(now.0, Ordering::Relaxed);
        if now.0.saturating_sub(before) >= const { REST_DELAY.as_nanos() as u64 } {
            self.platform.end_rest();
        }
    }

    /// Whether nothing has happened lately. Periodic tasks then seldom look at the partitions.
    pub(crate) fn is_at_rest(&self, now: Mono) -> bool {
        now >= self.worked_at() + REST_DELAY && !self.serving.is_stopping()
    }

    /// Whether it is at rest, and no worker is still in a long command.
    pub(crate) fn is_idle(&self, now: Mono) -> bool {
        self.is_at_rest(now) && self.longest_turn(now) < REST_DELAY
    }

    /// When a worker last had work.
    pub(crate) fn worked_at(&self) -> Mono {
        Mono(self.mailboxes.iter().map(|it| it.activity.worked_at.load(Ordering::Relaxed)).max().unwrap_or(0))
    }

    /// How long a worker has been in its current turn; an idle one starts several per second.
    pub(crate) fn turn_time(&self, worker: usize, now: Mono) -> Duration {
        match self.mailboxes[worker].activity.turn_at.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            begun => now.since(Mono(begun)),
        }
    }

    /// The longest [`Shared::turn_time`] of all workers.
    pub(crate) fn longest_turn(&self, now: Mono) -> Duration {
        (0..self.mailboxes.len()).map(|worker| self.turn_time(worker, now)).max().unwrap_or_default()
    }

    pub(crate) fn take_mail(&self, worker: usize) -> Vec<Mail> {
        let mailbox = &self.mailboxes[worker];
        mailbox.awake.store(false, Ordering::Release);
        // The buffer stays: freeing what another thread allocated writes to that thread's heap.
        let mut waiting = mailbox.mail.lock();
        let mut mail = Vec::new();
        mail.append(&mut waiting);
        waiting.shrink_to(MAIL_KEPT_MAX);
        mail
    }

    /// Tells the workers that replies need not wait any longer.
    pub(crate) fn release(&self, released: Vec<ReplyTo>, by: ReleasedBy) {
        let mut mail: Vec<Vec<(ReplyTo, Delivery)>> = self.mailboxes.iter().map(|_| Vec::new()).collect();
        for reply_to in released {
            mail[usize::from(reply_to.worker)].push((reply_to, Delivery::Released(by)));
        }
        for (worker, deliveries) in mail.into_iter().enumerate().filter(|(_, mail)| !mail.is_empty()) {
            self.post(worker, Mail::Deliver(deliveries));
        }
    }

    pub(crate) fn count(&self, worker: usize, counter: Counter, by: u64) {
        self.stats.of(worker).add(counter, by);
    }

    /// Whether this node may serve what it owns at `now`: it holds a lease, or is alone.
    pub(crate) fn may_serve(&self, now: Mono) -> bool {
        self.lease.holds(now)
            || self.serving.is_sole_member.load(Ordering::Acquire)
            || planted("serve-without-lease")
    }

    /// Whether the lease still held at `after`, a time after a command ran; if not, its reads may be stale.
    pub(crate) fn may_still_serve(&self, after: Mono) -> bool {
        self.lease.has_lasted(after) || self.may_serve(after) || planted("check-the-lease-first")
    }

    /// Frees what changes have left behind, here if that is quick. No partition must be locked.
    pub(crate) fn free(&self, garbage: Garbage) {
        if garbage.is_slow_to_free() {
            self.platform.discard(garbage);
        }
    }

    /// Whether clients may not write, and keys neither expire nor are evicted.
    #[inline]
    pub(crate) fn is_standby(&self) -> bool {
        self.shortcuts.has(Reason::Standby)
    }

    /// Whether any client has run MONITOR.
    #[inline]
    pub(crate) fn is_monitored(&self) -> bool {
        self.shortcuts.has(Reason::Monitored)
    }

    /// Whether a `CLIENT PAUSE` is in force, or may be.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.shortcuts.has(Reason::Paused)
    }

    /// Whether most commands are refused with LOADING.
    #[inline]
    pub(crate) fn is_loading(&self) -> bool {
        self.shortcuts.has(Reason::Loading)
    }

    /// The map applied last.
    pub(crate) fn map(&self) -> Arc<ClusterMap> {
        Arc::clone(&self.topology.routing.read().map)
    }

    pub(crate) fn partition_locks(&self) -> Arc<PartitionLocks> {
        Arc::clone(&self.topology.partitions.read())
    }

    pub(crate) fn routing(&self) -> Arc<Routing> {
        Arc::clone(&self.topology.routing.read())
    }

    /// About the longest round trip to a peer in the last second.
    pub(crate) fn round_trip(&self) -> Duration {
        Duration::from_nanos(self.round_trip_nanos.load(Ordering::Relaxed))
    }

    /// A probe has come back. Only one worker sends them.
    pub(crate) fn note_round_trip(&self, nanos: u64) {
        let former = self.round_trip_nanos.load(Ordering::Relaxed);
        self.round_trip_nanos.store(nanos.max(former - former / DECAY_SHARE), Ordering::Relaxed);
    }
}
