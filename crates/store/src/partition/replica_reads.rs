//! What reads at replicas need from the store: at the replica, and at the primary that hears of them.

use super::Partition;
use crate::Locator;
use crate::key_record::next_field_deadline;
use stdx::Wall;

impl Partition {
    /// Whether a key reads the same at every time up to `until`: it is absent, or wholly visible then.
    #[inline]
    pub fn is_steady(&self, db: u8, key: &[u8], at: Locator, until: Wall) -> bool {
        let record = self.database(db).and_then(|database| database.table().find(at, key));
        record.is_none_or(|record| {
            self.shows(db, record, until) && next_field_deadline(record).is_none_or(|due| due > until)
        })
    }

    /// Counts a read that another copy has answered. A miss is no use of a key that was written since.
    #[inline]
    pub fn note_read(&self, db: u8, key: &[u8], at: Locator, is_hit: bool, now: Wall) {
        if is_hit {
            self.get(db, key, at, now);
        } else if let Some(hooks) = self.hooks.of(db).filter(|hooks| hooks.is_sampled(at.hash()))
            && self.database(db).is_some_and(|database| database.table().find(at, key).is_some())
        {
            // The client's SET usually arrives before the report of its miss.
            self.look_ups.set(self.look_ups.get().wrapping_add(1));
            hooks.missed_earlier(db, at.hash());
        } else {
            self.note_use(db, at.hash(), None, now);
        }
    }
}
