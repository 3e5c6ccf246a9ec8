//! The expiry times of a database in order. A table of a few keys needs no [index] for that.

mod index;
mod keys;

use self::index::Index;
pub(crate) use self::keys::Keys;
use crate::defrag::{Mover, Relocate};
use crate::memory::allocation_bytes;
use stdx::Wall;

/// What a key with a TTL takes in an index.
pub(crate) const TICKET_BYTES: usize = size_of::<u32>();
/// Most keys of a table that is searched instead. An index takes more memory than they do.
pub(crate) const SEARCHED_KEYS_MAX: u64 = 7;

/// Expiry times of one database.
#[derive(Debug)]
pub(crate) struct Deadlines(Repr);

#[derive(Debug)]
enum Repr {
    /// No key has a TTL, or the table is small. No expiry time is before `earliest`.
    Searched {
        keys: u8,
        earliest: Wall,
    },
    Indexed(Box<Index>),
}

impl Default for Deadlines {
    fn default() -> Deadlines {
        Deadlines(Repr::Searched { keys: 0, earliest: Wall(u64::MAX) })
    }
}

impl Deadlines {
    /// Keys with a TTL.
    #[inline]
    pub(crate) fn len(&self) -> u64 {
        match &self.0 {
            Repr::Searched { keys, .. } => (*keys).into(),
            Repr::Indexed(index) => index.len(),
        }
    }

    /// The sum of their expiry times, in milliseconds.
    pub(crate) fn sum(&self, keys: Keys<'_>) -> u128 {
        match &self.0 {
            Repr::Searched { keys: 0, .. } => 0,
            Repr::Searched { .. } => keys.all().map(|(_, at, _)| u128::from(at.0)).sum(),
            Repr::Indexed(index) => index.sum(),
        }
    }

    /// A lower bound on all expiry times; at most the earliest seen since the last search for due keys.
    #[inline]
    pub(crate) fn bound(&self) -> Option<Wall> {
        match &self.0 {
            Repr::Searched { keys, earliest } => (*keys > 0).then_some(*earliest),
            Repr::Indexed(index) => index.bound(),
        }
    }

    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        match &self.0 {
            Repr::Searched { .. } => 0,
            Repr::Indexed(index) => allocation_bytes(size_of::<Index>()) + index.bytes(),
        }
    }

    /// Call before a table of [`SEARCHED_KEYS_MAX`] keys gets another.
    pub(crate) fn allow_for_more(&mut self, keys: Keys<'_>) {
        if let Repr::Searched { keys: 1.., .. } = self.0 {
            let mut index = Box::<Index>::default();
            keys.tickets().for_each(|(at, mark)| index.change(mark, None, Some(at), keys));
            self.0 = Repr::Indexed(index);
        }
    }

    /// Moves the expiry time of the key with this mark from `from` to another. Its record in `keys` is already updated.
    pub(crate) fn change(&mut self, mark: u32, from: Option<Wall>, to: Option<Wall>, keys: Keys<'_>) {
        if matches!(self.0, Repr::Searched { keys: 0, .. })
            && (keys.table.len() > SEARCHED_KEYS_MAX || keys.table.is_big())
        {
            self.0 = Repr::Indexed(Box::default());
        }
        match &mut self.0 {
            Repr::Searched { keys, earliest } => {
                *keys = *keys + u8::from(to.is_some()) - u8::from(from.is_some());
                *earliest = to.map_or(*earliest, |at| at.min(*earliest));
            }
            Repr::Indexed(index) => index.change(mark, from, to, keys),
        }
        if self.len() == 0 {
            *self = Deadlines::default();
        }
    }

    /// Visits up to `budget` due keys with their hashes, roughly the earliest first; returns the count.
    pub(crate) fn due(
        &mut self,
        now: Wall,
        budget: usize,
        keys: Keys<'_>,
        visit: &mut dyn FnMut(&[u8], u64),
    ) -> usize {
        if let Repr::Indexed(index) = &mut self.0 {
            return index.due(now, budget, keys, visit);
        }
        if self.bound().is_none_or(|at| at > now) {
            return 0;
        }
        self.soonest(keys);
        let mut due: Vec<_> = keys.all().filter(|(_, at, _)| *at <= now).collect();
        due.sort_unstable_by_key(|(_, at, hash)| (*at, *hash));
        due.truncate(budget);
        due.iter().for_each(|(record, _, hash)| visit(record.key(), *hash));
        due.len()
    }

    /// The earliest expiry time, which becomes the [bound](Self::bound), and the hash of its key.
    pub(crate) fn soonest(&mut self, keys: Keys<'_>) -> Option<(Wall, u64)> {
        match &mut self.0 {
            Repr::Searched { keys: 0, .. } => None,
            Repr::Searched { earliest, .. } => {
                keys.all().map(|(_, at, hash)| (at, hash)).min().inspect(|(at, _)| *earliest = *at)
            }
            Repr::Indexed(index) => index.soonest(keys),
        }
    }

    /// Verifies it against all records.
    #[cfg(test)]
    pub(crate) fn check(&self, keys: Keys<'_>) {
        match &self.0 {
            Repr::Searched { keys: 0, .. } => assert_eq!(keys.all().count(), 0),
            Repr::Searched { earliest, .. } => {
                assert!(
                    keys.table.len() <= SEARCHED_KEYS_MAX && keys.all().all(|(_, at, _)| at >= *earliest)
                );
            }
            Repr::Indexed(index) => index.check(keys),
        }
    }
}

impl Relocate for Deadlines {
    fn relocate(&mut self, mover: &mut Mover) {
        if let Repr::Indexed(index) = &mut self.0 {
            index.relocate(mover);
        }
    }
}
