//! The commit gate: a reply waits until all that its command wrote or read is on the in-sync replicas and,
//! with `appendfsync always`, on disk.

use crate::base::ReplyTo;
use crate::partition::{Role, State, WRITES_LOOKED_AT_MAX, Waiter};
use replication::Message;
use stdx::limits::QUEUE_KEPT_MAX;
use stdx::{Mono, NodeId, planted};

impl State {
    /// Whether everything written is committed.
    pub(crate) fn is_settled(&self) -> bool {
        self.uncommitted.is_empty()
    }

    /// The counter that a read of this key hash has to wait for; 0 if no uncommitted write touches it.
    #[inline]
    pub(crate) fn dirty_counter(&self, db: u8, hash: u64) -> u64 {
        if self.uncommitted.is_empty() || planted("read-uncommitted") {
            return 0;
        }
        self.newest_write(db, hash)
    }

    fn newest_write(&self, db: u8, hash: u64) -> u64 {
        if self.readers.are_recent() && !self.store.cache_leases.is_empty() {
            // The reply may be a token, whose holder must find all earlier writes at the replicas.
            return self.uncommitted.back().map_or(0, |&(counter, ..)| counter);
        }
        let touches =
            |&(_, d, h): &(u64, u8, u64)| d == db && (h == hash || h == commands::context::TOUCHED_ALL);
        // Search only the latest writes and wait for all older ones, to bound the cost of a read.
        let mut latest = self.uncommitted.iter().rev().enumerate();
        let found = latest.find(|(steps, write)| *steps == WRITES_LOOKED_AT_MAX || touches(write));
        found.map_or(0, |(_, &(counter, ..))| counter)
    }

    /// The counter that a read of a whole database has to wait for; 0 if all its writes are committed.
    pub(crate) fn dirty_counter_of_all(&self, db: u8) -> u64 {
        self.uncommitted.iter().rev().find(|&&(_, d, _)| d == db).map_or(0, |&(counter, ..)| counter)
    }

    /// No reader has to wait for the last record: it only repeats what a confirmed prepare record holds.
    pub(crate) fn trust_last_record(&mut self) {
        let last = self.last().counter;
        while self.uncommitted.back().is_some_and(|(counter, ..)| *counter == last) {
            self.uncommitted.pop_back();
        }
    }

    /// Registers `reply_to` for `counter`; false if that is committed already.
    pub(crate) fn wait_for(&mut self, counter: u64, reply_to: ReplyTo, wrote: bool) -> bool {
        let Role::Primary(primary) = &self.role else { return false };
        if counter <= primary.committed() {
            return false;
        }
        debug_assert!(counter <= primary.last().counter, "a reply waits only for a record that is written");
        let waiter = Waiter { counter, reply_to, wrote };
        if self.waiters.back().is_none_or(|newest| newest.counter <= counter) {
            self.waiters.push_back(waiter);
        } else {
            // A read of an older write.
            let at = self.waiters.partition_point(|other| other.counter <= counter);
            self.waiters.insert(at, waiter);
        }
        true
    }

    /// Handles a peer's answer; the replies it releases go to `released`.
    pub(crate) fn peer_says(
        &mut self,
        from: NodeId,
        message: Message<'_>,
        now: Mono,
        released: &mut Vec<ReplyTo>,
    ) {
        if let Role::Primary(primary) = &mut self.role {
            primary.step(from, message, now);
            self.settle(released);
            if self.readers.are_recent() {
                self.review_readers(now);
            }
        }
    }

    /// Stops requiring a learner whose promotion was given up; the replies that releases go to `released`.
    pub(crate) fn unrequire(&mut self, node: NodeId, released: &mut Vec<ReplyTo>) {
        if let Role::Primary(primary) = &mut self.role {
            primary.unrequire(node);
            self.settle(released);
        }
    }

    /// The journal is durable up to `position`; the replies that releases go to `released`.
    pub(crate) fn durable(&mut self, position: u64, released: &mut Vec<ReplyTo>) {
        let mut reached = None;
        while let Some((_, counter)) = self.awaited.front().filter(|(awaited, _)| *awaited <= position) {
            reached = Some(*counter);
            self.awaited.pop_front();
        }
        if let (Some(kept), false) = (&self.kept, self.awaited.is_empty()) {
            kept.awaits();
        }
        if let (Some(counter), Role::Primary(primary)) = (reached, &mut self.role) {
            primary.durable(counter);
            self.settle(released);
        }
    }

    /// Drains the replies that wait for a commit, each with whether its command wrote.
    pub(crate) fn give_up_replies(&mut self) -> impl Iterator<Item = (ReplyTo, bool)> {
        self.waiters.drain(..).map(|waiter| (waiter.reply_to, waiter.wrote))
    }

    /// Releases what has been committed.
    pub(crate) fn settle(&mut self, released: &mut Vec<ReplyTo>) {
        let Role::Primary(primary) = &self.role else { return };
        let committed = primary.committed();
        while self.waiters.front().is_some_and(|waiter| waiter.counter <= committed) {
            released.extend(self.waiters.pop_front().map(|waiter| waiter.reply_to));
        }
        if self.readers.are_recent() {
            // At a replica, these keys may have changed only now.
            let confirmed = self.uncommitted.iter().take_while(|(counter, ..)| *counter <= committed);
            confirmed.for_each(|(.., hash)| self.change_times.note(*hash));
        }
        while self.uncommitted.front().is_some_and(|(counter, ..)| *counter <= committed) {
            self.uncommitted.pop_front();
        }
        if self.uncommitted.is_empty() {
            self.uncommitted.shrink_to(QUEUE_KEPT_MAX);
            self.waiters.shrink_to(QUEUE_KEPT_MAX);
            self.awaited.shrink_to(QUEUE_KEPT_MAX);
        }
    }
}
