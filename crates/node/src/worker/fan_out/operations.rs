//! The table of running operations. It collects replies and says when an operation ends; it sends nothing.

use crate::base::{Delivery, Owner, ReplyTo, Slab, SlabId, unconfirmed};
use crate::wire::query::Query;
use protocol::Version;
use std::collections::BTreeSet;
use std::sync::Arc;
use stdx::{Mono, NodeId};

/// What is done with an operation's replies.
pub(crate) trait Continuation {
    /// Whether this reply makes the others unnecessary.
    fn is_decided_by(&self, reply: &[u8]) -> bool;
}

/// The running operations. A part's reply is delivered to [`Owner::FanOut`], with its index as the slot.
pub(crate) struct Operations<T> {
    running: Slab<Operation<T>>,
    /// The ids of those that have a [`Repeat`], and so need the timer.
    repeating: BTreeSet<u64>,
}

/// One operation.
pub(crate) struct Operation<T> {
    pub(crate) reply_to: ReplyTo,
    pub(crate) version: Version,
    pub(crate) then: T,
    parts: Vec<Part>,
    /// How many parts are not done.
    open: usize,
    /// The node of each part; empty if the parts are routed.
    pub(crate) targets: Vec<Target>,
    pub(crate) repeat: Option<Arc<Repeat>>,
}

enum Part {
    Waiting,
    /// Its reply counts after this many commits.
    Gated {
        reply: Vec<u8>,
        gates: u32,
    },
    Done(Vec<u8>),
}

/// The process that a part is for.
pub(crate) struct Target {
    pub(crate) node: NodeId,
    /// `None` once it has been declared failed, or has restarted.
    incarnation: Option<u64>,
    is_sent: bool,
}

/// A query that is sent again whenever it is lost.
pub(crate) struct Repeat {
    pub(crate) query: Query,
    pub(crate) until: Mono,
}

impl<T> Default for Operations<T> {
    fn default() -> Self {
        Operations { running: Slab::new(), repeating: BTreeSet::new() }
    }
}

impl<T: Continuation> Operations<T> {
    /// Adds an operation that waits for this many parts.
    pub(crate) fn begin(&mut self, reply_to: ReplyTo, version: Version, then: T, open: usize) -> SlabId {
        let parts = (0..open).map(|_| Part::Waiting).collect();
        self.running.insert(Operation {
            reply_to,
            version,
            then,
            parts,
            open,
            targets: Vec::new(),
            repeat: None,
        })
    }

    /// Names the nodes of an operation that has just begun.
    pub(crate) fn address(&mut self, key: SlabId, targets: Vec<Target>, repeat: Option<Repeat>) {
        let operation = self.running.get_mut(key).expect("it has just begun");
        debug_assert_eq!(targets.len(), operation.open, "one node for each part");
        self.repeating.extend(repeat.is_some().then(|| key.to_bits()));
        operation.targets = targets;
        operation.repeat = repeat.map(Arc::new);
    }

    /// Keeps a part's reply until `gates` commits have happened.
    pub(crate) fn gate_part(&mut self, key: SlabId, part: u64, reply: Vec<u8>, gates: u32) {
        debug_assert!(gates > 0, "nothing would release it");
        let place = self.running.get_mut(key).and_then(|operation| operation.parts.get_mut(part as usize));
        if let Some(place) = place.filter(|place| !place.is_done()) {
            *place = Part::Gated { reply, gates };
        }
    }

    /// Takes a delivery for a part; true if the operation is to end now.
    #[inline]
    pub(crate) fn collect(&mut self, key: SlabId, part: usize, delivery: Delivery) -> bool {
        // An operation that has ended early still gets the replies of its other parts.
        let Some(operation) = self.running.get_mut(key) else { return false };
        let place = &mut operation.parts[part];
        let reply = match (delivery, &mut *place) {
            (Delivery::Released(_), Part::Gated { reply, gates }) => {
                *gates -= 1;
                if *gates > 0 {
                    return false;
                }
                std::mem::take(reply)
            }
            (_, Part::Done(_)) | (Delivery::Released(_), Part::Waiting) => return false,
            (Delivery::Bytes(bytes), _) => bytes,
            (Delivery::Unconfirmed { wrote }, _) => unconfirmed(wrote).to_vec(),
        };
        // No answer to a query is empty, so it was lost.
        if reply.is_empty() && operation.repeat.is_some() {
            operation.targets[part].is_sent = false;
            return false;
        }
        let is_decided = operation.then.is_decided_by(&reply);
        *place = Part::Done(reply);
        operation.open -= 1;
        is_decided || operation.is_complete()
    }

    /// Takes an operation out of the table.
    #[inline]
    pub(crate) fn remove(&mut self, key: SlabId) -> Option<Operation<T>> {
        let operation = self.running.get(key)?;
        debug_assert_eq!(operation.open, operation.parts.iter().filter(|part| !part.is_done()).count());
        if operation.repeat.is_some() {
            self.repeating.remove(&key.to_bits());
        }
        self.running.remove(key)
    }

    /// Drops an operation without a reply.
    pub(crate) fn cancel(&mut self, key: SlabId) {
        self.remove(key);
    }

    pub(crate) fn get_mut(&mut self, key: SlabId) -> Option<&mut Operation<T>> {
        self.running.get_mut(key)
    }

    /// The replies that wait for the other parts of their operations.
    pub(crate) fn reply_bytes(&self) -> usize {
        let bytes = |part: &Part| match part {
            Part::Waiting => 0,
            Part::Gated { reply, .. } | Part::Done(reply) => reply.capacity(),
        };
        self.running
            .keys()
            .into_iter()
            .filter_map(|key| self.running.get(key))
            .flat_map(|it| &it.parts)
            .map(bytes)
            .sum()
    }

    /// Whether a query may have to be sent again, or may time out.
    pub(crate) fn needs_timer(&self) -> bool {
        !self.repeating.is_empty()
    }

    /// The operations that need the timer.
    pub(crate) fn repeating(&self) -> Vec<SlabId> {
        self.repeating.iter().copied().map(SlabId::from_bits).collect()
    }

    /// The final recipient for `reply_to`, which may be a part of an operation.
    pub(crate) fn root(&self, reply_to: ReplyTo) -> ReplyTo {
        let mut root = reply_to;
        while let Owner::FanOut(key) = root.owner
            && let Some(operation) = self.running.get(key)
        {
            root = operation.reply_to;
        }
        root
    }

    /// The node that this part is for, unless it is routed.
    pub(crate) fn node_of_part(&self, reply_to: ReplyTo) -> Option<NodeId> {
        let Owner::FanOut(key) = reply_to.owner else { return None };
        Some(self.running.get(key)?.targets.get(usize::try_from(reply_to.slot).ok()?)?.node)
    }
}

impl<T> Operation<T> {
    pub(crate) fn is_complete(&self) -> bool {
        self.open == 0
    }

    /// Stops waiting for the processes that are gone. `live_incarnation` is `None` for a node that is down.
    pub(crate) fn skip_failed(&mut self, live_incarnation: impl Fn(NodeId) -> Option<u64>) {
        for (part, target) in self.parts.iter_mut().zip(&mut self.targets) {
            if !part.is_done() && (target.is_gone() || live_incarnation(target.node) != target.incarnation) {
                target.incarnation = None;
                *part = Part::Done(Vec::new());
                self.open -= 1;
            }
        }
    }

    /// The open parts that are not on their way, with their nodes.
    pub(crate) fn unsent(&self) -> Vec<(usize, NodeId)> {
        self.open_targets()
            .filter(|(_, target)| !target.is_sent)
            .map(|(part, target)| (part, target.node))
            .collect()
    }

    pub(crate) fn mark_sent(&mut self, part: usize) {
        self.targets[part].is_sent = true;
    }

    pub(crate) fn has_parts_in_flight(&self) -> bool {
        self.open_targets().any(|(_, target)| target.is_sent)
    }

    /// The reply of each part, which is empty if it has none.
    #[inline]
    pub(crate) fn take_replies(&mut self) -> Vec<Vec<u8>> {
        let reply =
            |part: &mut Part| if let Part::Done(reply) = part { std::mem::take(reply) } else { Vec::new() };
        self.parts.iter_mut().map(reply).collect()
    }

    fn open_targets(&self) -> impl Iterator<Item = (usize, &Target)> {
        self.targets.iter().enumerate().filter(|(part, _)| !self.parts[*part].is_done())
    }
}

impl Part {
    fn is_done(&self) -> bool {
        matches!(self, Part::Done(_))
    }
}

impl Target {
    pub(crate) fn new(node: NodeId, incarnation: Option<u64>) -> Target {
        Target { node, incarnation, is_sent: false }
    }

    pub(crate) fn is_gone(&self) -> bool {
        self.incarnation.is_none()
    }
}

#[cfg(test)]
mod tests;
