//! Whether a node has room for more copies of partitions. Better one copy of a partition than a process that is killed with the last ones.

use crate::partition::State;
use crate::shared::eviction::Room;
use crate::worker::Worker;
use cluster::map::{Assignment, ClusterMap};
use replication::Message;
use std::time::Duration;
use stdx::Wall;
use store::eviction::Policy;

/// Copies may take a node above its limit by this share of it: so it can take all of a primary that is just full.
const LEEWAY_SHARE: u64 = 64;
/// While a member may come back, or a slow replica recover, a node begins no copy unless this share is free.
const SPARE_SHARE: u64 = 8;
/// How often it says that there is no room.
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// What decides about copies, for a run of messages.
#[derive(Clone, Copy)]
pub(crate) struct CopyRoom {
    limit: u64,
    /// Keys may be evicted for copies, and some can be.
    evicts: bool,
    awaits_member: bool,
}

impl CopyRoom {
    /// Whether keys are evicted for this copy: not while it may turn out to be needless.
    fn makes_room(self, assignment: &Assignment) -> bool {
        self.evicts && !self.is_provisional(assignment)
    }

    fn is_provisional(self, assignment: &Assignment) -> bool {
        self.awaits_member || assignment.slow.is_some()
    }

    /// Whether a copy may begin while the node uses `kept` bytes.
    fn begins(self, assignment: &Assignment, state: &State, kept: u64) -> bool {
        let most = match self.is_provisional(assignment) {
            true => self.limit - self.limit / SPARE_SHARE,
            false => self.limit.saturating_add(self.limit / LEEWAY_SHARE),
        };
        // One that was given up is larger than it had become by then. Doubling bounds the number of attempts.
        let expected = if self.makes_room(assignment) { 0 } else { state.given_up_bytes * 2 };
        kept + expected <= most
    }

    /// What a learner says in place of `answer` if it has no room for the copy, while the node uses `kept` bytes. The primary asks again.
    pub(crate) fn declines(
        self,
        (assignment, state): (&Assignment, &mut State),
        answer: Option<&Message<'_>>,
        (kept, wall): (u64, Wall),
    ) -> Option<Message<'static>> {
        let is_overfull =
            !self.makes_room(assignment) && kept > self.limit.saturating_add(self.limit / LEEWAY_SHARE);
        match *answer? {
            Message::Position { primary_epoch, stream, .. }
                if state.store.is_empty() && !self.begins(assignment, state, kept) =>
            {
                Some(Message::Behind { primary_epoch, stream })
            }
            // Only a copy that adds to what the node holds: one that corrects an older one takes no more room.
            Message::Ack { .. } if is_overfull && state.is_whole() == Some(false) && state.is_new_copy => {
                let complaint = state.give_up_copy(wall);
                state.count_data();
                complaint
            }
            Message::Position { .. } => {
                state.is_new_copy = state.store.is_empty();
                None
            }
            _ => None,
        }
    }
}

impl Worker {
    /// `None` if there is no limit.
    pub(crate) fn copy_room(&mut self) -> Option<CopyRoom> {
        let limit = Some(self.limits.memory_bytes_max).filter(|limit| *limit > 0)?;
        let has_room = self.make_room(Duration::ZERO) != Room::None;
        let evicts = has_room && self.limits.eviction != Policy::NoEviction;
        Some(CopyRoom { limit, evicts, awaits_member: self.awaits_member() })
    }

    /// Whether a member has gone down within `maxmemory-copy-delay`, and is not back.
    fn awaits_member(&self) -> bool {
        self.fallen.iter().any(|(_, at)| self.now.since(*at) < self.limits.copy_delay)
    }

    /// Notes who has gone down since the map `before`, and who is back.
    pub(crate) fn note_fallen(&mut self, before: &ClusterMap) {
        let is_down = |node| self.routing.map.member(node).is_some_and(|member| !member.is_alive());
        self.fallen.extend(before.partners_of(self.routing.me).map(|member| (member.node, self.now)));
        self.fallen.retain(|(node, _)| is_down(*node));
    }

    /// Tells the operator that a copy was not made for want of room, unless eviction is about to make room.
    pub(crate) fn warn_of_declined_copies(&mut self, room: CopyRoom) {
        if self.now >= self.warn_at && (room.awaits_member || !room.evicts) {
            self.warn_at = self.now + WARNING_PERIOD;
            tracing::warn!(
                within_maxmemory_copy_delay = room.awaits_member,
                "no room under maxmemory for more copies: partitions stay with fewer than they should have"
            );
        }
    }
}
