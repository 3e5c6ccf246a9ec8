//! Keyspace events that wait for a replica that answers reads: a subscriber would find the old value there.

use crate::base::{Owner, ReplyTo};
use crate::worker::env::Env;
use commands::events::Event;
use std::collections::VecDeque;
use stdx::PartitionId;

/// In their order. A replica that confirms nothing loses its read lease, which bounds the wait.
#[derive(Default)]
pub(crate) struct HeldEvents(VecDeque<(Event, Option<Record>)>);

#[derive(Clone, Copy)]
struct Record {
    partition: PartitionId,
    counter: u64,
}

impl HeldEvents {
    /// Adds an event. This worker gets a turn when its write is confirmed.
    pub(crate) fn push(&mut self, env: &Env, event: Event) {
        let record = env.shared.read_leases.has_readers(env.now).then(|| await_write(env, &event));
        self.0.push_back((event, record.flatten()));
    }

    /// The oldest event, if it may be published.
    pub(crate) fn pop(&mut self, env: &Env) -> Option<Event> {
        if let (_, Some(Record { partition, counter })) = *self.0.front()? {
            let state = env.partition_locks.get(partition)?.state.lock();
            if state.readers.exist(env.now) && state.awaits_readers(counter) {
                return None;
            }
        }
        let (event, _) = self.0.pop_front()?;
        if self.0.is_empty() {
            self.clear();
        }
        Some(event)
    }

    /// Drops all, with their memory.
    #[inline]
    pub(crate) fn clear(&mut self) {
        if self.0.capacity() > 0 {
            self.0 = VecDeque::new();
        }
    }
}

fn await_write(env: &Env, event: &Event) -> Option<Record> {
    let partition = env.routing.layout().partition_of(event.db, &event.key);
    let mut state = env.partition_locks.get(partition)?.state.lock();
    let counter = state.unseen_write(state.store.hash(&event.key), env.now)?;
    let wake = ReplyTo { worker: env.worker(), owner: Owner::Retry, slot: 0 };
    state.wait_for(counter, wake, false).then_some(Record { partition, counter })
}
