//! The life of a partition's cache leases ([`store::CacheLeases`]): they end with their primary's epoch.

use crate::partition::{Role, State};
use cluster::Assignment;
use stdx::hash::mix64;
use stdx::{Mono, Wall};

impl State {
    /// The role or the primary epoch has changed.
    pub(super) fn restart_cache_leases(
        &mut self,
        assignment: &Assignment,
        is_alone: bool,
        now: Mono,
        wall: Wall,
    ) {
        // The clocks tell processes apart whose cluster has begun anew, with the same epochs.
        let parts = [assignment.primary_epoch().0, now.0, wall.0];
        let nonce = parts.into_iter().fold(self.store.draw(), |nonce, part| mix64(nonce ^ part));
        self.store.cache_leases.restart(self.store.hash(&nonce.to_le_bytes()));
        let has_taken_over =
            matches!(self.role, Role::Primary(_)) && assignment.primary_epoch() > assignment.born;
        // After a restart, this copy is also compared with those that are out of sync.
        let has_rivals = assignment.in_sync.len() > 1 || self.kept.is_some() && !is_alone;
        let inherited = (has_taken_over && has_rivals).then(|| self.last().counter);
        self.store.cache_leases.set_inherited_up_to(inherited);
    }

    /// The primary's periodic work.
    pub(crate) fn maintain_cache_leases(&mut self, wall: Wall) {
        let Role::Primary(primary) = &self.role else { return };
        let leases = &mut self.store.cache_leases;
        leases.set_inherited_up_to(leases.inherited_up_to().filter(|last| primary.committed() <= *last));
        leases.expire(wall);
    }
}
