//! A primary's search for keys with the closed prefix, whose rule can change only if there are none.
//!
//! No command can create such a key meanwhile, so a scan in short steps finds all that remain.

use crate::partition::{Role, State};
use cluster::ClosedPrefix;
use effect::Effect;
use stdx::{Epoch, Layout, Wall, planted};
use store::Obstacle;

/// What a search has found.
pub(crate) enum Finding {
    /// No in-sync copy has such a key.
    NoKey,
    /// This database has one.
    KeyIn(u8),
    NotYet,
}

/// One search, by one primary.
pub(super) struct Search {
    /// [`ClosedPrefix::since`].
    since: u64,
    primary_epoch: Epoch,
    /// The database and the cursor at which it goes on.
    next: (u8, u64),
    /// The last record when it had seen all keys.
    ended_at: Option<u64>,
}

impl State {
    /// Goes on with the search, and takes the keys that it looks at off the `budget`.
    pub(crate) fn search_prefix(
        &mut self,
        closed: &ClosedPrefix,
        layout: &Layout,
        wall: Wall,
        budget: &mut usize,
    ) -> Finding {
        let (since, primary_epoch) = (closed.since, self.primary_epoch);
        let begun =
            self.prefix_search.take().filter(|it| (it.since, it.primary_epoch) == (since, primary_epoch));
        let mut search =
            begun.unwrap_or_else(|| Box::new(Search { since, primary_epoch, next: (0, 0), ended_at: None }));
        let finding = self.advance_search(&mut search, closed.prefix.as_bytes(), layout, wall, budget);
        self.prefix_search = Some(search);
        finding
    }

    fn advance_search(
        &mut self,
        search: &mut Search,
        prefix: &[u8],
        layout: &Layout,
        wall: Wall,
        budget: &mut usize,
    ) -> Finding {
        if search.ended_at.is_none() {
            // An abort may bring back a key, and a commit may create one.
            let may_match =
                |it: &Effect<'_>| it.changes_keys() && it.key().is_none_or(|key| key.starts_with(prefix));
            if self.branches.open.iter().any(|branch| branch.has_effect(may_match)) {
                return Finding::NotYet;
            }
            let first = search.next.0;
            for db in self.store.used_databases().filter(|db| *db >= first && layout.home(*db).is_none()) {
                search.next = search.next.max((db, 0));
                let count = (*budget).min(self.store.len(db) as usize).max(1);
                loop {
                    if *budget == 0 {
                        return Finding::NotYet;
                    }
                    *budget = budget.saturating_sub(count);
                    match self.store.scan_for_prefix(db, search.next.1, count, prefix, wall) {
                        Ok(0) => break,
                        Ok(cursor) => search.next.1 = cursor,
                        Err(_) if planted("change-a-prefix-rule-despite-its-keys") => break,
                        Err(Obstacle::Leaving) => return Finding::NotYet,
                        Err(Obstacle::Lasting) => return Finding::KeyIn(db),
                    }
                }
            }
            self.store.cache_leases.void_prefix(None, prefix);
            search.ended_at = Some(self.last().counter);
        }
        match &self.role {
            Role::Primary(primary) if Some(primary.committed()) >= search.ended_at => Finding::NoKey,
            _ => Finding::NotYet,
        }
    }

    /// Whether this primary has itself seen that no key had the prefix that was closed at `since`.
    pub(super) fn has_searched(&self, since: u64) -> bool {
        let search = self.prefix_search.as_ref().filter(|it| it.ended_at.is_some());
        search.is_some_and(|it| (it.since, it.primary_epoch) == (since, self.primary_epoch))
    }
}
