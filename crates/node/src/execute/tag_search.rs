//! One primary's share of a search for the keys of an invalidation's tags, which mostly have none.
//!
//! A search voids the cache tokens for these tags. It changes no key, so it needs no probe and holds no command.

use super::invalidation::PassReport;
use super::{Executed, Executor};
use crate::partition::{ALL_KEYS, Refusal, State};
use crate::transaction::locks::Mode;
use crate::wire::Route;
use smallvec::SmallVec;
use stdx::planted;

impl Executor<'_> {
    /// Searches these partitions. A single one is refused rather than left out, so that it waits.
    pub(crate) fn search_tags(
        &mut self,
        tags: &[&[u8]],
        routes: &[Route],
        report: &mut PassReport,
    ) -> Result<Executed, Refusal> {
        if !self.shared.node.may_serve(self.now) {
            return Err(Refusal::NotNow);
        }
        let (shared, db) = (self.shared, self.db);
        let hashes: SmallVec<u64, 4> = tags.iter().map(|tag| shared.node.hash(tag)).collect();
        let read_version = || match planted("search-tags-without-versions") {
            true => 0,
            false => hashes.iter().map(|hash| u64::from(shared.tag_writes.version(*hash))).sum(),
        };
        let version = read_version();
        let mut executed = Executed::default();
        let mut has_voided = planted("search-tags-without-voiding");
        for route in routes {
            let mut state = self.partition_locks.get(route.partition).ok_or(Refusal::Behind)?.state.lock();
            match self.may_search(&mut state, *route) {
                Ok(()) => report.add(*route, version),
                Err(refusal) if routes.len() == 1 => return Err(refusal),
                Err(_) => {
                    report.left_out.push(route.partition);
                    continue;
                }
            }
            if needs_passes(&state, db, tags) {
                report.has_found = true;
                break;
            }
            if !state.store.cache_leases.is_empty() {
                if !std::mem::replace(&mut has_voided, true) {
                    shared.cache_leases.invalidate_tags(db, &hashes);
                }
                state.store.cache_leases.follow_node();
            }
            if !state.is_settled() {
                // An unconfirmed write may have removed the last key with the tag.
                let counter = state.dirty_counter_of_all(db);
                self.await_commit(&mut state, counter, &mut executed);
            }
        }
        // Another worker may have used a token before it was voided.
        report.has_found |= read_version() != version;
        self.now = shared.node.clock.mono();
        executed.lease_lost = !shared.node.may_still_serve(self.now);
        Ok(executed)
    }

    #[inline]
    fn may_search(&self, state: &mut State, route: Route) -> Result<(), Refusal> {
        if state.serves(route.primary_epoch) {
            return Ok(());
        }
        state.check_primary(route.primary_epoch)?;
        if state.is_handing_over {
            return Err(Refusal::NotNow);
        }
        self.check_lock(state, Some(self.db), ALL_KEYS, Mode::Exclusive)
    }
}

/// Whether a key has one of the tags here, or may have at a replica that is ahead of this new primary.
#[inline]
pub(crate) fn needs_passes(state: &State, db: u8, tags: &[&[u8]]) -> bool {
    state.store.cache_leases.inherited_up_to().is_some()
        || tags.iter().any(|tag| state.store.tag_outlasts(db, tag, None))
}
