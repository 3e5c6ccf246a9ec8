//! What one key holds for a client that pops from the keys of several primaries.

use super::queue::{Queue, kind_of};
use super::{Client, Place};
use crate::partition::{LockName, State};
use crate::transaction::partition::branch::Branch;
use crate::wire::poll::Finding;
use stdx::{Mono, Wall};

impl State {
    /// The finding, and since when the client has been in the key's queue.
    pub(crate) fn poll(
        &mut self,
        place: Place,
        key: &[u8],
        client: &Client,
        wall: Wall,
        now: Mono,
    ) -> (Finding, Option<Mono>) {
        let (db, hash) = place;
        let name = LockName::in_database(db, hash);
        let position = self.blocked.queues.get_mut(&place).and_then(|queue| queue.hear_from(client));
        let queue = self.blocked.queues.get(&place);
        let own = queue.zip(position).map(|(queue, at)| &*queue.clients()[at]);
        let is_locked = self.branches.locks.is_locked(db, hash);
        // The store may lack a write that has been answered.
        let is_hidden = is_locked && !self.branches.open.iter().all(Branch::is_applied);
        let is_changing =
            || self.unconfirmed_write(name).is_some() || is_locked && self.is_changed_by_branch(name);
        let entry = self.store.peek(db, key, hash, wall);
        let len = entry.as_ref().and_then(|entry| entry.value().elements_len()).unwrap_or(0);
        let finding = match entry.as_ref().map(|entry| entry.value()) {
            _ if own.is_some_and(Client::is_exclusive) => Finding::Reserved,
            _ if is_hidden && own.is_some() => Finding::Changing,
            _ if is_hidden || self.store.due_since(db, key, hash, wall).is_some() => Finding::NeedsAttempt,
            None if is_changing() => Finding::Changing,
            None => Finding::Empty,
            Some(value) if kind_of(&value) != client.kind => {
                if own.is_some() && is_changing() {
                    Finding::Changing
                } else {
                    Finding::OtherType
                }
            }
            Some(_) if queue.is_some_and(|it| is_promised(it, position, len)) => Finding::Promised,
            // The release of the lock will wake it.
            Some(_) if own.is_some() && is_locked => Finding::Changing,
            // It has come after younger clients were woken. They may be waiting for it at another key.
            Some(_) if own.is_some() && queue.is_some_and(Queue::is_reserved) => Finding::Reserved,
            Some(_) => Finding::NeedsAttempt,
        };
        if matches!(finding, Finding::Empty | Finding::OtherType)
            && let Some(at) = position.filter(|_| own.is_some_and(|own| own.is_behind_transaction))
        {
            self.blocked.change(place, |queue| queue.count_as_queued_at(at, now));
            return (Finding::Emptied, Some(now));
        }
        let queued_at = own.map(|own| own.queued_at);
        if let Some(at) = position.filter(|_| finding == Finding::Reserved) {
            self.blocked.change(place, |queue| queue.confirm_reservation(at, len, wall));
        }
        (finding, queued_at)
    }

    /// Whether a transaction has locked a key that has elements, or may have had some before it.
    pub(crate) fn has_locked_elements(&self, place: Place, key: &[u8], wall: Wall) -> bool {
        let (db, hash) = place;
        self.branches.locks.is_locked(db, hash)
            && (self.store.peek(db, key, hash, wall).is_some()
                || !self.branches.open.iter().all(Branch::is_applied)
                || self.is_changed_by_branch(LockName::in_database(db, hash)))
    }

    fn is_changed_by_branch(&self, name: LockName) -> bool {
        let mut touched = self.branches.open.iter().flat_map(|branch| branch.touched());
        touched.any(|it| name.overlaps(LockName::in_database(it.place.0, it.place.1)))
    }
}

/// Whether a client at this position, or a new one, has to leave `len` elements to others. None waits for a
/// younger one, so no two wait for each other.
fn is_promised(queue: &Queue, position: Option<usize>, mut len: usize) -> bool {
    match position {
        Some(at) => queue.is_reserved() && queue.older_than(at).any(Client::is_exclusive),
        None => queue.clients().iter().filter_map(|client| client.take).any(|take| {
            len = len.saturating_sub(take.count);
            len == 0
        }),
    }
}
