//! What has expired but is still stored: a command that meets it has it removed.

use crate::key_record::{expiring_hash, next_field_deadline};
use crate::{DueFields, Locator, Partition};
use effect::INVALIDATED;
use stdx::Wall;

impl Partition {
    /// Visits up to `budget` expired keys (database, key, hash) and returns the count; within a database
    /// roughly the earliest first. They stay until the caller applies their [`Effect::Remove`]. The cost
    /// depends on what is due, not on what is stored.
    pub fn expired(&mut self, now: Wall, budget: usize, visit: &mut dyn FnMut(u8, &[u8], u64)) -> usize {
        if !self.may_have_any_due(now) {
            return 0;
        }
        let used = self.used_databases();
        let first =
            used.clone().find(|db| *db >= self.expiry_turn).or_else(|| used.clone().next()).unwrap_or(0);
        self.expiry_turn = first.wrapping_add(1);
        let mut visited = 0;
        for db in used.clone().filter(|db| *db >= first).chain(used.filter(|db| *db < first)) {
            if self.may_have_due(db, now)
                && let Some(database) = self.databases.get_mut(db)
            {
                visited += database.due(now, budget - visited, &mut |key, hash| visit(db, key, hash));
            }
        }
        self.databases.renew_due();
        visited
    }

    /// A lower bound on all expiry times; it may be that of a key removed or changed since the last
    /// [`Partition::expired`]. `None` if no key has a TTL.
    pub fn next_deadline(&self) -> Option<Wall> {
        self.databases.iter().filter_map(|database| database.deadlines().bound()).min()
    }

    /// A lower bound on the expiry times of a database's keys and hash fields; `None` if none has one.
    #[inline]
    pub fn next_due(&self, db: u8) -> Option<Wall> {
        self.database(db)?.next_due()
    }

    /// The same over all databases. It may be that of a key that has changed since the last [`Partition::expired`].
    #[inline]
    pub fn next_due_of_any(&self) -> Option<Wall> {
        self.databases.next_due()
    }

    #[inline]
    pub(super) fn may_have_any_due(&self, now: Wall) -> bool {
        self.next_due_of_any().is_some_and(|at| at <= now)
    }

    /// False if no key or hash field of a database is due. It costs no look-up.
    #[inline]
    pub fn may_have_due(&self, db: u8, now: Wall) -> bool {
        self.next_due(db).is_some_and(|at| at <= now)
    }

    /// When a key, its stale window or the first of its fields expired, if that was by `now`.
    #[inline]
    pub fn due_since(&self, db: u8, key: &[u8], at: impl Into<Locator>, now: Wall) -> Option<Wall> {
        if self.may_have_due(db, now) {
            self.deadline_of(db, key, at.into()).filter(|at| *at <= now)
        } else {
            None
        }
    }

    #[inline(never)]
    fn deadline_of(&self, db: u8, key: &[u8], at: Locator) -> Option<Wall> {
        let database = self.database(db)?;
        let record = database.table().find(at, key)?;
        match database.lifetime(record) {
            // No clock has hidden it, so no clock brings it back.
            (Some(INVALIDATED), 0) => None,
            (Some(INVALIDATED), stale_until) => Some(Wall(stale_until)),
            (own, _) => own.into_iter().chain(next_field_deadline(record)).min(),
        }
    }

    /// Up to `budget` expired hash fields. They stay until the caller applies the effect that drops them. The
    /// cost depends on what is due, not on what is stored.
    pub fn expired_fields(&self, now: Wall, budget: usize) -> Vec<DueFields> {
        let mut found = Vec::new();
        let mut left = budget;
        for db in self.used_databases().take_while(|_| self.may_have_any_due(now)) {
            let Some(database) = self.database(db) else { continue };
            for (key, hash, fields) in database.due_fields(now) {
                if left == 0 {
                    return found;
                }
                let due: Vec<Vec<u8>> = fields.due(now).take(left).map(<[u8]>::to_vec).collect();
                left -= due.len();
                let is_all = due.len() == fields.fields().len();
                found.push(DueFields { db, key: key.to_vec(), hash, fields: due, is_all });
            }
        }
        found
    }

    /// As [`Partition::expired_fields`], for one hash.
    pub fn expired_fields_of(&self, db: u8, key: &[u8], now: Wall, budget: usize) -> Option<DueFields> {
        let hash = self.hash(key);
        let database = self.database(db)?;
        let record = database.table().find(hash.into(), key)?;
        next_field_deadline(record).filter(|at| *at <= now)?;
        let fields = expiring_hash(database.lend_plain(record))?;
        let due: Vec<Vec<u8>> = fields.due(now).take(budget).map(<[u8]>::to_vec).collect();
        let is_all = due.len() == fields.fields().len();
        (!due.is_empty()).then(|| DueFields { db, key: key.to_vec(), hash, fields: due, is_all })
    }
}
