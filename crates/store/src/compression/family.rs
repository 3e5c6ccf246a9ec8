//! Which dictionary a value gets: that of the narrowest of its families that has one, within its store.

use super::frame::Plain;
use super::zstd::{Dictionary, DictionaryTotals};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use stdx::hash::{hash64, mix64};

/// The family of all values of a store.
pub(super) const WHOLE_STORE: u64 = 0;

/// The families of a value, the narrowest first: by key and content, by key, by content, and [`WHOLE_STORE`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FamilyIds(pub(super) [u64; 4]);

impl FamilyIds {
    pub(crate) fn of(key: &[u8], value: &Plain<'_>) -> FamilyIds {
        let form = if value.form.is_string() { 0 } else { value.form as u64 };
        let by_key = key_words(key).fold(mix64(!form), hash64);
        let by_content = hash64(form, first_word(value));
        FamilyIds([mix64(by_key ^ by_content), by_key, by_content, WHOLE_STORE])
    }
}

/// What names the kind of a key: `shop` and `cart` in `shop:17:cart:xyz`.
fn key_words(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    const BYTES_MAX: usize = 64;
    const WORDS_MAX: usize = 3;
    let mut words = key[..key.len().min(BYTES_MAX)].split(|byte| !byte.is_ascii_alphanumeric());
    words.next_back();
    words.filter(|word| !word.is_empty() && word.iter().all(u8::is_ascii_alphabetic)).take(WORDS_MAX)
}

/// Mostly the name of the first field or tag; in a string, with the punctuation that tells its type.
fn first_word<'a>(value: &'a Plain<'_>) -> &'a [u8] {
    const BYTES_MAX: usize = 32;
    let head = &value.bytes[..value.bytes.len().min(BYTES_MAX)];
    let start = head.windows(2).position(|pair| pair.iter().all(u8::is_ascii_alphabetic));
    let rest = &head[start.unwrap_or(head.len())..];
    let letters = rest.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    let marks =
        rest[letters..].iter().take_while(|byte| value.form.is_string() && byte.is_ascii_punctuation());
    &rest[..letters + marks.count()]
}

/// The current dictionaries of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Families {
    pub(super) dictionaries: BTreeMap<u64, Arc<Dictionary>>,
    /// How often they were all dropped.
    pub(super) generation: u64,
}

impl Families {
    pub(super) fn family_of(&self, ids: FamilyIds) -> u64 {
        ids.0.into_iter().find(|id| self.dictionaries.contains_key(id)).unwrap_or(WHOLE_STORE)
    }

    pub(crate) fn dictionary_of(&self, ids: FamilyIds) -> Option<&Arc<Dictionary>> {
        ids.0.iter().find_map(|id| self.dictionaries.get(id))
    }
}

/// What the partitions of a node share for one database.
#[derive(Debug, Default)]
pub struct StoreCompressor {
    /// Whether values are compressed.
    pub is_on: AtomicBool,
    /// Shorter values stay plain. With 0, values are compressed even if they grow.
    pub value_bytes_min: AtomicUsize,
    /// The memory of the values that are plain because they are in frequent use.
    pub hot_bytes: AtomicU64,
    /// The limit of that.
    pub hot_bytes_max: AtomicU64,
    pub(crate) families: RwLock<Families>,
}

impl StoreCompressor {
    /// Drops the dictionaries, and voids a training in progress. Each is freed with the last of its values.
    pub fn drop_dictionaries(&self) {
        let families = &mut *self.families.write();
        families.dictionaries.clear();
        families.generation += 1;
    }

    /// How often that has happened.
    pub fn generation(&self) -> u64 {
        self.families.read().generation
    }

    pub(crate) fn is_forced(&self) -> bool {
        self.value_bytes_min.load(Relaxed) == 0
    }

    pub(crate) fn has_hot_room(&self, bytes: u64) -> bool {
        self.hot_bytes.load(Relaxed) + bytes <= self.hot_bytes_max.load(Relaxed)
    }
}

/// The same for all databases.
#[derive(Debug)]
pub struct Compressor {
    stores: [OnceLock<Arc<StoreCompressor>>; 256],
    pub(super) dictionaries: Arc<DictionaryTotals>,
    pub(super) sample_bytes: AtomicU64,
}

impl Default for Compressor {
    fn default() -> Compressor {
        Compressor {
            stores: [const { OnceLock::new() }; _],
            dictionaries: Arc::default(),
            sample_bytes: 0.into(),
        }
    }
}

impl Compressor {
    /// The state of one database.
    #[inline]
    pub fn of(&self, db: u8) -> &Arc<StoreCompressor> {
        self.stores[usize::from(db)].get_or_init(Arc::default)
    }

    /// The memory of the values that are plain because they are in frequent use.
    pub fn hot_bytes(&self) -> u64 {
        self.stores.iter().filter_map(OnceLock::get).map(|store| store.hot_bytes.load(Relaxed)).sum()
    }

    /// How many dictionaries there are, with those that only older values still have.
    pub fn dictionaries(&self) -> u64 {
        self.dictionaries.len.load(Relaxed)
    }

    /// Their memory.
    #[inline]
    pub fn dictionary_bytes(&self) -> u64 {
        self.dictionaries.bytes.load(Relaxed)
    }

    /// The memory of the samples of a training in progress.
    #[inline]
    pub fn sample_bytes(&self) -> u64 {
        self.sample_bytes.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::Form;
    use super::*;

    fn ids(key: &str, value: &str) -> [u64; 4] {
        let value =
            Plain { form: Form::String, was_large: false, memory_bytes: 0, bytes: value.as_bytes().into() };
        FamilyIds::of(key.as_bytes(), &value).0
    }

    #[test]
    fn ids_in_keys_and_values_make_no_family() {
        let cart = ids("shop:17:cart:xyz", r#"{"id":7,"items":[]}"#);
        assert_eq!(cart, ids("shop:a4:cart:abc", r#"{"id":512,"paid":true}"#));
        let shares = |other: [u64; 4]| std::array::from_fn(|at| cart[at] == other[at]);
        assert_eq!(shares(ids("shop:17:user:xyz", r#"{"id":7}"#)), [false, false, true, true]);
        assert_eq!(shares(ids("shop:17:cart:xyz", r#"{"id":"7"}"#)), [false, true, false, true]);
        assert_eq!(shares(ids("", "")), [false, false, false, true]);
    }
}
