//! A set of database numbers.

/// One bit for each database.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DatabaseSet([u64; 4]);

impl DatabaseSet {
    /// Every database.
    pub const ALL: DatabaseSet = DatabaseSet([u64::MAX; 4]);

    /// No database.
    pub const EMPTY: DatabaseSet = DatabaseSet([0; 4]);

    /// Adds a database.
    #[inline]
    pub fn insert(&mut self, db: u8) {
        self.0[usize::from(db / 64)] |= 1 << (db % 64);
    }

    /// Whether it has no database.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0 == [0; 4]
    }

    /// Whether it has this database.
    #[inline]
    pub fn contains(&self, db: u8) -> bool {
        self.0[usize::from(db / 64)] >> (db % 64) & 1 == 1
    }

    /// The members in ascending order; the others take no time.
    #[inline]
    pub fn iter(mut self) -> impl Iterator<Item = u8> + Clone {
        std::iter::from_fn(move || {
            let (word, bits) = (0..).zip(&mut self.0).find(|(_, bits)| **bits != 0)?;
            let db = word * 64 + bits.trailing_zeros();
            *bits &= *bits - 1;
            u8::try_from(db).ok()
        })
    }
}

impl FromIterator<u8> for DatabaseSet {
    fn from_iter<I: IntoIterator<Item = u8>>(members: I) -> DatabaseSet {
        let mut set = DatabaseSet::default();
        members.into_iter().for_each(|db| set.insert(db));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_come_once_and_in_order() {
        let set = DatabaseSet::from_iter([255, 0, 64, 63, 64]);
        assert_eq!(Vec::from_iter(set.iter()), [0, 63, 64, 255]);
        assert!(set.iter().eq((0..=u8::MAX).filter(|db| set.contains(*db))));
    }
}
