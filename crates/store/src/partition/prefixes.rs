//! Searches by name for a change of placement. They also find the keys that commands no longer see.

use super::Partition;
use stdx::Wall;

/// A key that stands in the way of a change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Obstacle {
    /// It has expired or is invalidated, and is about to be removed.
    Leaving,
    /// It exists, if only as a stale value.
    Lasting,
}

impl Partition {
    /// One step of a [scan](Partition::scan) for keys with a prefix. Gives the next cursor if it meets none.
    pub fn scan_for_prefix(
        &self,
        db: u8,
        cursor: u64,
        count: usize,
        prefix: &[u8],
        now: Wall,
    ) -> Result<u64, Obstacle> {
        let mut found = None;
        let next = self.scan_records(db, cursor, count, |database, record| {
            if record.key().starts_with(prefix) {
                let (expire_at, stale_ms) = database.lifetime(record);
                let has_ended = expire_at.is_some_and(|at| at.0.saturating_add(stale_ms) <= now.0);
                found = found.max(Some(if has_ended { Obstacle::Leaving } else { Obstacle::Lasting }));
            }
        });
        found.map_or(Ok(next), Err)
    }

    /// The names of all stored keys of a database.
    pub fn names(&self, db: u8) -> impl Iterator<Item = &[u8]> {
        self.database(db).into_iter().flat_map(|it| it.table().iter()).map(|record| record.key())
    }
}
