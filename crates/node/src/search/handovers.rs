//! A primary hands a partition over only to a node that has indexed it, so that no search waits for that.
//!
//! The proposer notes whom it waits for, and a worker asks those nodes. A node that stops does not wait.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, NodeId, PartitionId};

/// How often a node is asked, and how long its answer holds.
const ASKING_PERIOD: Duration = Duration::from_millis(20);
const ANSWER_LIFE: Duration = Duration::from_secs(1);
/// Writes may come faster than any node can index them, and a node has to be able to leave even then.
const WAIT_MAX: Duration = Duration::from_secs(120);

struct Receiver {
    /// Since when the proposer has wanted to hand something over to it, and when it last did.
    wanted: (Mono, Mono),
    asked_at: Option<Mono>,
    /// When the answer came, and the partitions that it names.
    indexed: Option<(Mono, Vec<PartitionId>)>,
}

#[derive(Default)]
pub(crate) struct Handovers(Mutex<BTreeMap<NodeId, Receiver>>);

impl Handovers {
    /// Whether a node is known to have indexed a partition. If not, it will be asked.
    pub(crate) fn is_indexed_at(&self, node: NodeId, partition: PartitionId, now: Mono) -> bool {
        let mut all = self.0.lock();
        let receiver =
            all.entry(node).or_insert(Receiver { wanted: (now, now), asked_at: None, indexed: None });
        receiver.wanted.1 = now;
        let answer = receiver.indexed.as_ref().filter(|(at, _)| now.since(*at) < ANSWER_LIFE);
        answer.is_some_and(|(_, all)| all.contains(&partition)) || now.since(receiver.wanted.0) > WAIT_MAX
    }

    /// The nodes to ask now.
    pub(crate) fn due(&self, now: Mono) -> Vec<NodeId> {
        let mut all = self.0.lock();
        all.retain(|_, receiver| now.since(receiver.wanted.1) < ANSWER_LIFE);
        let due =
            all.iter_mut().filter(|(_, it)| it.asked_at.is_none_or(|at| now.since(at) >= ASKING_PERIOD));
        due.map(|(node, receiver)| (receiver.asked_at = Some(now), *node).1).collect()
    }

    /// Takes an answer: the partitions in two little-endian bytes each.
    pub(crate) fn note(&self, node: NodeId, answer: &[u8], now: Mono) {
        if let Some(receiver) = self.0.lock().get_mut(&node) {
            let partitions = answer.as_chunks().0.iter().map(|id| PartitionId(u16::from_le_bytes(*id)));
            receiver.indexed = Some((now, partitions.collect()));
        }
    }
}
