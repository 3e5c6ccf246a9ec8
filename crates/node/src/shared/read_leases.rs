//! What the read leases of its partitions ask of a whole node (docs/internals/design/0027-replica-reads.md).

use crate::base::Counter;
use crate::partition::State;
use crate::partition::readers::{HONOURED, Readers};
use crate::shared::local_node::LocalNode;
use cluster::{Assignment, ClusterMap};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::{Mono, NodeId, Wall, planted};

/// How far the wall clock may step forward at once while leases run.
const STEP_MAX_MS: u64 = 50;
/// Leases cost more than they save with this many waits in a period, unless each stands against more reads.
const REVIEW_PERIOD: Duration = Duration::from_millis(250);
const WAITS_MAX: u64 = 16;
const READS_PER_WAIT_MIN: u64 = 16;
/// How long none are granted then.
const PAUSE: Duration = Duration::from_secs(30);

/// The leases that a node has granted or inherited. Requests only read this.
#[derive(Default)]
#[repr(align(64))]
pub(crate) struct ReadLeases {
    /// When the last one ends, in monotonic nanoseconds.
    until: AtomicU64,
    /// About until when this node has leases from others.
    holds_until: AtomicU64,
    /// They promise that the wall clock is at most this many milliseconds ahead of the monotonic one.
    lead_ms: AtomicU64,
    review: Mutex<Review>,
    /// The nodes that have reported `acks insync`, with their incarnations.
    waiting_nodes: Mutex<BTreeMap<NodeId, u64>>,
}

/// The last comparison of costs and savings.
#[derive(Default)]
struct Review {
    at: Mono,
    waits: u64,
    reads: u64,
    paused_until: Mono,
}

impl ReadLeases {
    /// This node has been granted a lease.
    pub(crate) fn note_grant(&self, now: Mono) {
        // Seldom written, since all workers read this cache line.
        if self.holds_until.load(Ordering::Relaxed) < (now + REVIEW_PERIOD).0 {
            self.holds_until.store((now + 2 * REVIEW_PERIOD).0, Ordering::Relaxed);
        }
    }

    /// A hint that replicas answer reads, here or elsewhere.
    #[inline]
    pub(crate) fn are_in_use(&self, now: Mono) -> bool {
        self.has_readers(now) || now.0 < self.holds_until.load(Ordering::Relaxed)
    }

    /// Whether replicas may answer reads of this node's keys. If not, any later lease covers what has run.
    #[inline]
    pub(crate) fn has_readers(&self, now: Mono) -> bool {
        now.0 < self.until.load(Ordering::Acquire)
    }

    fn wall_max(&self, at: Mono) -> Wall {
        Wall(at.as_millis().wrapping_add(self.lead_ms.load(Ordering::Acquire)))
    }

    /// This process of another node has reported `acks insync`.
    pub(crate) fn note_waiting_node(&self, node: NodeId, incarnation: u64) {
        let mut nodes = self.waiting_nodes.lock();
        let known = nodes.entry(node).or_default();
        *known = incarnation.max(*known);
    }

    /// Whether a member is known to have `acks insync`.
    pub(crate) fn waits_for_in_sync(&self, map: &ClusterMap, node: NodeId) -> bool {
        let known = self.waiting_nodes.lock().get(&node).copied();
        map.member(node).is_some_and(|member| Some(member.incarnation) == known)
    }

    /// Whether the wall clock has stepped past what running leases promise. Until they have run out, replicas
    /// may answer with keys that have expired by `wall`, so no command may report those as missing.
    pub(crate) fn has_stepped_past(&self, node: &LocalNode, wall: Wall) -> bool {
        let now = node.clock.mono();
        self.has_readers(now) && wall > self.wall_max(now)
    }

    /// Call before granting a lease. Returns its horizon, or `None` if none may be granted.
    pub(crate) fn expect_readers(&self, node: &LocalNode, now: Mono) -> Option<Wall> {
        let mut review = self.review.lock();
        let periods = now.since(review.at).as_millis() / REVIEW_PERIOD.as_millis();
        if periods > 0 {
            let totals =
                [Counter::ReplicaReadWaits, Counter::ReplicaReadsReported].map(|it| node.stats.total(it));
            let waits = totals[0].saturating_sub(review.waits);
            let reads = totals[1].saturating_sub(review.reads);
            if u128::from(waits / WAITS_MAX) >= periods && waits > reads / READS_PER_WAIT_MIN {
                review.paused_until = now + PAUSE;
            }
            (review.at, review.waits, review.reads) = (now, totals[0], totals[1]);
        }
        // After a step in either direction the leases run out, and the next begin from the new time.
        let has_stepped = self.has_readers(now)
            && (node.clock.wall().0 + STEP_MAX_MS).abs_diff(self.wall_max(now).0) > STEP_MAX_MS;
        if now < review.paused_until || has_stepped {
            return None;
        }
        self.extend_readers(node, now);
        Some(self.wall_max(now + HONOURED))
    }

    /// The caller holds the lock of `review`.
    fn extend_readers(&self, node: &LocalNode, now: Mono) {
        debug_assert!(self.review.is_locked(), "the lead and the end of the leases change together");
        if !self.has_readers(now) {
            let lead_ms = (node.clock.wall().0 + STEP_MAX_MS).wrapping_sub(now.as_millis());
            self.lead_ms.store(lead_ms, Ordering::Release);
        }
        self.until.fetch_max((now + HONOURED).0, Ordering::AcqRel);
    }

    /// Makes a new primary honour the leases that earlier ones may have granted.
    pub(super) fn inherit_readers(
        &self,
        node: &LocalNode,
        state: &mut State,
        before: Option<&Assignment>,
        assignment: &Assignment,
    ) {
        let predecessor =
            before.filter(|it| it.epoch.0 + 1 == assignment.primary_epoch().0).and_then(|it| it.primary);
        if assignment.primary == Some(node.me())
            && before.is_none_or(|it| it.primary_epoch() != assignment.primary_epoch())
            && assignment.replicas().any(|it| Some(it) != predecessor)
            && node.config.wait_for_in_sync
            && !planted("forget-inherited-read-leases")
        {
            let _review = self.review.lock();
            let now = node.clock.mono();
            self.extend_readers(node, now);
            state.readers = Readers::inherited(now);
        }
    }
}
