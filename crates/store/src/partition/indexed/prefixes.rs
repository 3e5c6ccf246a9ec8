//! Finds the indexes of a key at a cost that does not grow with their number.

use super::IndexedKeys;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The indexes of a node, by their prefixes. All its partitions share it.
#[derive(Debug)]
pub struct IndexTable {
    indexes: Vec<Arc<IndexedKeys>>,
    /// In order.
    prefixes: Vec<Prefix>,
    /// By the first byte of a key: whether it may have any of them.
    is_first_byte: [bool; 256],
}

#[derive(Debug)]
struct Prefix {
    db: u8,
    bytes: Box<[u8]>,
    /// The longest other one that it begins with.
    parent: Option<usize>,
    /// The positions of the indexes that have it, and no shorter one of its keys.
    indexes: Vec<usize>,
}

impl IndexTable {
    /// For these indexes, in the order of their ids.
    pub fn new(indexes: Vec<Arc<IndexedKeys>>) -> IndexTable {
        let mut sorted: BTreeMap<(u8, &[u8]), Vec<usize>> = BTreeMap::new();
        for (at, keys) in indexes.iter().enumerate() {
            let mut own: Vec<&[u8]> = keys.prefixes.iter().map(String::as_bytes).collect();
            own.sort_unstable();
            own.dedup_by(|longer, shorter| longer.starts_with(shorter));
            own.into_iter().for_each(|prefix| sorted.entry((keys.db, prefix)).or_default().push(at));
        }
        let mut table = IndexTable { indexes: Vec::new(), prefixes: Vec::new(), is_first_byte: [false; 256] };
        for ((db, bytes), indexes) in sorted {
            match bytes.first() {
                Some(first) => table.is_first_byte[usize::from(*first)] = true,
                None => table.is_first_byte.fill(true),
            }
            table.prefixes.push(Prefix { db, bytes: bytes.into(), parent: table.search(db, bytes), indexes });
        }
        IndexTable { indexes, ..table }
    }

    pub(super) fn indexes(&self) -> &[Arc<IndexedKeys>] {
        &self.indexes
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.indexes.binary_search_by_key(&id, |it| it.id).is_ok()
    }

    /// False if the first byte of a key rules all of them out.
    #[inline]
    pub(super) fn may_have(&self, key: &[u8]) -> bool {
        key.first().is_none_or(|first| self.is_first_byte[usize::from(*first)])
    }

    /// The indexes that have a prefix of a key.
    pub(super) fn indexes_of(&self, db: u8, key: &[u8]) -> impl Iterator<Item = &Arc<IndexedKeys>> + use<'_> {
        self.with_parents(self.search(db, key))
            .flat_map(|at| self.prefixes[at].indexes.iter().map(|it| &self.indexes[*it]))
    }

    /// Every prefix of a key is also one of the last that is not greater than the key.
    #[inline(never)]
    fn search(&self, db: u8, key: &[u8]) -> Option<usize> {
        let last = self.prefixes.partition_point(|it| (it.db, &*it.bytes) <= (db, key)).checked_sub(1);
        self.with_parents(last)
            .find(|at| self.prefixes[*at].db == db && key.starts_with(&self.prefixes[*at].bytes))
    }

    fn with_parents(&self, prefix: Option<usize>) -> impl Iterator<Item = usize> {
        std::iter::successors(prefix, |at| self.prefixes[*at].parent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_gets_each_of_its_indexes_once() {
        let mut random = stdx::Random::seeded(1);
        let mut draw = |len_max| {
            (0..random.below(len_max)).map(|_| ["a", "b", "c"][random.below(3) as usize]).collect::<String>()
        };
        for len in 0..60 {
            let index = |nth| {
                let (prefixes, changed, news) =
                    (vec![draw(5) + "a", draw(60 - len)], Default::default(), Arc::default());
                Arc::new(IndexedKeys { id: nth, db: nth as u8 % 2, prefixes, is_json: false, changed, news })
            };
            let table = IndexTable::new((0..len).map(index).collect());
            for (db, key) in (0..300).map(|nth| (nth as u8 % 3, draw(8))) {
                let indexes = table.indexes_of(db, key.as_bytes()).filter(|_| table.may_have(key.as_bytes()));
                let mut found = Vec::from_iter(indexes.map(|it| it.id as usize));
                found.sort_unstable();
                let has = |at: &usize| table.indexes[*at].db == db && table.indexes[*at].has(key.as_bytes());
                assert_eq!(found, Vec::from_iter((0..len as usize).filter(has)), "{key}");
            }
        }
    }
}
