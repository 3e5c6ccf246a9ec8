//! Shares of searches wait for their turn in order. Once one has to wait on, the later ones for its index are not tried:
//! with thousands of clients, that would take more time than the searches.

use crate::partition::Blocker;
use crate::search::wire::SearchShare;
use crate::search::worker::Searches;
use crate::worker::deferred::Deferred;

/// The indexes for which a share has to wait on, in one pass over the deferred requests. Each is an id, and whether that
/// share has priority.
#[derive(Default)]
pub(super) struct AwaitedIndexes(Vec<(u64, bool)>);

impl AwaitedIndexes {
    /// Takes a request that has been tried, and stays deferred.
    pub(super) fn note(&mut self, searches: &Searches, deferred: &Deferred) {
        self.0.extend(awaited_index(searches, deferred));
    }

    /// Whether a request is a share that waits for one of them.
    pub(super) fn hold_back(&self, searches: &Searches, deferred: &Deferred) -> bool {
        !self.0.is_empty() && awaited_index(searches, deferred).is_some_and(|it| self.0.contains(&it))
    }
}

/// `None` unless the request is a share that has not begun.
fn awaited_index(searches: &Searches, deferred: &Deferred) -> Option<(u64, bool)> {
    let waits = deferred.blocker == Some(Blocker::Searches) && searches.get(deferred.reply_to).is_none();
    let argv = deferred.message.as_command().filter(|_| waits)?.argv.slices();
    SearchShare::decode(&argv).map(|share| (share.index, share.has_priority()))
}
