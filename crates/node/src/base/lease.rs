//! Whether this node may serve what the map says it owns.
//!
//! A primary serves only under a lease granted through the Raft leader. The control plane
//! keeps the [`cluster::lease::LeaseHolder`]; the data plane needs only the instant at which the lease
//! expires. A sole member needs no lease, because no other node could take over from it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::Mono;

/// No command starts this close to the lease's expiry. A command still running at expiry is in doubt, while
/// one that has not started only waits for the next lease.
const LAST_CALL: Duration = Duration::from_millis(10);

/// The lease's expiry time; shared by all workers.
#[derive(Debug, Default)]
pub struct Lease {
    until_ns: AtomicU64,
}

impl Lease {
    /// The lease holds until `until`.
    pub fn extend(&self, until: Mono) {
        self.until_ns.store(until.0, Ordering::Release);
    }

    /// There is no lease.
    pub fn revoke(&self) {
        self.until_ns.store(0, Ordering::Release);
    }

    /// Whether it is held at `now`, and for long enough to begin a command.
    pub fn holds(&self, now: Mono) -> bool {
        self.has_lasted(now + LAST_CALL)
    }

    /// Whether it has not expired by `now`.
    pub(crate) fn has_lasted(&self, now: Mono) -> bool {
        now.0 < self.until_ns.load(Ordering::Acquire)
    }

    /// Its expiry time; zero if there is no lease.
    pub fn until(&self) -> Mono {
        Mono(self.until_ns.load(Ordering::Acquire))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_begun_last_has_time_to_end() {
        let lease = Lease::default();
        let last = Mono(1_000);
        lease.extend(last + LAST_CALL + Duration::from_nanos(1));
        assert!(lease.holds(last) && lease.has_lasted(last + LAST_CALL));
        assert!(!lease.holds(last + Duration::from_nanos(1)));
        assert!(!lease.has_lasted(lease.until()));
    }
}
