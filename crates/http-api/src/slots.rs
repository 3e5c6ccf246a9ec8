//! The limit on HTTP connections, and which connection is evicted when it is reached.
//!
//! A keep-alive connection costs a slot and an open file, authenticated or not. So that idle clients cannot
//! lock others out, a new connection takes the slot of the oldest idle one.

use super::connection::Activity;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// How long a new connection waits for an evicted one to free its slot.
const LEAVING_MAX: Duration = Duration::from_secs(1);

/// How many ended connections may stay listed beside the open ones.
const ENDED_MAX: usize = 64;

/// The connection slots, and the connections that hold them.
pub(crate) struct Slots {
    free: Arc<Semaphore>,
    max: u32,
    /// In the order in which they came.
    taken: Mutex<VecDeque<Weak<Activity>>>,
}

impl Slots {
    pub(super) fn new(max: u32) -> Slots {
        Slots { free: Arc::new(Semaphore::new(max as usize)), max, taken: Mutex::default() }
    }

    /// Admits a connection; false if busy connections hold all slots. Call [`Slots::wait`] next.
    pub(super) fn admit(&self, newcomer: &Arc<Activity>) -> bool {
        let mut taken = self.taken.lock();
        let free = self.free.available_permits();
        if taken.len() > 2 * (self.max as usize - free) + ENDED_MAX {
            taken.retain(|activity| activity.strong_count() > 0);
        }
        if free == 0 && !make_room(&mut taken) {
            return false;
        }
        taken.push_back(Arc::downgrade(newcomer));
        true
    }

    /// The slot of an admitted connection, as soon as it is free.
    pub(super) async fn wait(&self) -> Option<OwnedSemaphorePermit> {
        timeout(LEAVING_MAX, Arc::clone(&self.free).acquire_owned()).await.ok()?.ok()
    }

    /// Waits until all have left; false if that takes longer than `wait_max`.
    pub(super) async fn all_left(&self, wait_max: Duration) -> bool {
        timeout(wait_max, self.free.acquire_many(self.max)).await.is_ok()
    }
}

/// Evicts the oldest idle connection; false if there is none.
fn make_room(taken: &mut VecDeque<Weak<Activity>>) -> bool {
    let has_ended_or_is_idle =
        |activity: &Weak<Activity>| activity.upgrade().is_none_or(|activity| activity.is_idle());
    while let Some(at) = taken.iter().position(has_ended_or_is_idle) {
        if let Some(idle) = taken.remove(at).and_then(|activity| activity.upgrade()) {
            idle.leave();
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn closed_connections_are_removed() {
        let slots = Slots::new(10);
        for _ in 0..1_000 {
            assert!(slots.admit(&Arc::new(Activity::of((Ipv4Addr::LOCALHOST, 0).into()))));
        }
        assert!(slots.taken.lock().len() <= ENDED_MAX + 1);
    }

    #[test]
    fn only_idle_connections_are_closed_to_admit_new_ones() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let slots = Slots::new(2);
        let activity = || Arc::new(Activity::of((Ipv4Addr::LOCALHOST, 0).into()));
        let (busy, idle, next, last) = (activity(), activity(), activity(), activity());
        let request = busy.begin();
        let mut held = Vec::new();
        for one in [&busy, &idle] {
            assert!(slots.admit(one));
            held.push(runtime.block_on(slots.wait()).expect("a free slot"));
        }
        assert!(slots.admit(&next));
        runtime.block_on(idle.close_requested());
        held.pop();
        held.push(runtime.block_on(slots.wait()).expect("the slot of the idle one"));
        let second = next.begin();
        assert!(!slots.admit(&last), "all are busy");
        drop(request);
        assert!(slots.admit(&last));
        runtime.block_on(busy.close_requested());
        drop(second);
    }
}
