//! Memory reservations for large requests and replies, granted first come, first served.
//!
//! A sole reservation is always granted, so a value larger than the budget gets through, alone.

use crate::shared::Waker;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

/// After this many checks without a grant, the holders of reservations count as slow.
const LOOKS_MAX: u64 = 5;

/// One queue of reservations.
#[derive(Default)]
pub(crate) struct Reservations {
    waiting: Mutex<VecDeque<Arc<Ticket>>>,
    /// Changes only under that lock.
    granted_bytes: AtomicU64,
    /// Checks since the last grant during which a request waited.
    looks: AtomicU64,
    /// Bytes of the reservations that have overtaken slow holders.
    passed_bytes: AtomicU64,
}

struct Ticket {
    bytes: u64,
    is_granted: AtomicBool,
    has_passed: AtomicBool,
    waker: Waker,
}

/// Requested memory; released on drop.
pub struct Reservation {
    all: Arc<Reservations>,
    ticket: Arc<Ticket>,
}

impl Reservations {
    /// Queues a request. `free` is what the budget has left.
    pub(crate) fn request(self: &Arc<Self>, bytes: u64, waker: Waker, free: u64) -> Reservation {
        let ticket = Arc::new(Ticket {
            bytes,
            is_granted: AtomicBool::new(false),
            has_passed: AtomicBool::new(false),
            waker,
        });
        self.waiting.lock().push_back(Arc::clone(&ticket));
        self.grant(free);
        Reservation { all: Arc::clone(self), ticket }
    }

    pub(crate) fn granted_bytes(&self) -> u64 {
        self.granted_bytes.load(Acquire)
    }

    /// Grants the oldest requests while they fit. Earlier grants count: they may not be allocated yet.
    pub(crate) fn grant(&self, free: u64) {
        let mut waiting = self.waiting.lock();
        let fits =
            |ticket: &Arc<Ticket>| self.granted_bytes() == 0 || self.granted_bytes() + ticket.bytes <= free;
        while waiting.front().is_some_and(fits)
            && let Some(ticket) = waiting.pop_front()
        {
            self.admit(&ticket);
        }
    }

    /// If the queue is stalled, grants the oldest request that fits into `passed_max` along with earlier such
    /// grants. The limit is for holders that wait for a slow node, where more requests would only pile up.
    pub(crate) fn pass_slow_holders(&self, passed_max: u64) {
        let mut waiting = self.waiting.lock();
        if waiting.is_empty() || self.looks.fetch_add(1, Release) < LOOKS_MAX {
            return;
        }
        let place =
            waiting.iter().position(|ticket| self.passed_bytes.load(Acquire) + ticket.bytes <= passed_max);
        if let Some(ticket) = place.and_then(|place| waiting.remove(place)) {
            self.passed_bytes.fetch_add(ticket.bytes, Release);
            ticket.has_passed.store(true, Release);
            self.admit(&ticket);
        }
    }

    fn admit(&self, ticket: &Ticket) {
        self.granted_bytes.fetch_add(ticket.bytes, Release);
        self.looks.store(0, Release);
        ticket.is_granted.store(true, Release);
        (ticket.waker)();
    }
}

impl Reservation {
    /// Whether the memory may be used.
    pub fn is_granted(&self) -> bool {
        self.ticket.is_granted.load(Acquire)
    }

    /// Whether it is granted, and others wait for it.
    pub fn is_contended(&self) -> bool {
        self.is_granted() && !self.all.waiting.lock().is_empty()
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut waiting = self.all.waiting.lock();
        let mut free = 0;
        if self.ticket.has_passed.load(Acquire) {
            self.all.passed_bytes.fetch_sub(self.ticket.bytes, Release);
        }
        if self.is_granted() {
            free = self.all.granted_bytes.fetch_sub(self.ticket.bytes, Release);
        } else {
            waiting.retain(|ticket| !Arc::ptr_eq(ticket, &self.ticket));
        }
        drop(waiting);
        self.all.grant(free);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_granted_in_order_and_one_always_gets_it() {
        let all = Arc::new(Reservations::default());
        let woken = Arc::new(AtomicU64::new(0));
        let request = |bytes| {
            let woken = Arc::clone(&woken);
            all.request(bytes, Box::new(move || _ = woken.fetch_add(1, Release)), 100)
        };
        let [huge, gone, first, second, third] = [400, 90, 60, 40, 1_000].map(request);
        assert!(huge.is_contended() && !gone.is_granted() && !second.is_granted());
        drop((gone, huge));
        assert!(first.is_granted() && second.is_granted() && !third.is_granted());
        drop((first, second));
        assert!(third.is_granted() && !third.is_contended());
        drop(third);
        assert_eq!((all.granted_bytes(), woken.load(Acquire)), (0, 4));
    }

    #[test]
    fn what_fits_passes_a_slow_holder() {
        let all = Arc::new(Reservations::default());
        let [_slow, huge, small, next] =
            [400, 400, 30, 30].map(|bytes| all.request(bytes, Box::new(|| {}), 100));
        (0..LOOKS_MAX).for_each(|_| all.pass_slow_holders(50));
        assert!(!small.is_granted());
        all.pass_slow_holders(50);
        assert!(small.is_granted() && !huge.is_granted());
        (0..=LOOKS_MAX).for_each(|_| all.pass_slow_holders(50));
        assert!(!next.is_granted());
        drop(small);
        all.pass_slow_holders(50);
        assert!(next.is_granted());
    }
}
