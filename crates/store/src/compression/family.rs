//! Which dictionary a value gets: that of the narrowest of its families that has one, within its store.

use super::LONG_BYTES;
use super::dictionary::Dictionary;
use super::frame::Plain;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::hash::{hash64, mix64};

/// The family of all values of a store.
pub(super) const WHOLE_STORE: u64 = 0;

/// The families of a value, the narrowest first: by key and content, by key, by content, and [`WHOLE_STORE`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FamilyIds(pub(super) [u64; 4]);

impl FamilyIds {
    pub(super) fn of(key: &[u8], value: &Plain<'_>) -> FamilyIds {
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
    /// How often they were all dropped, and how often they have changed in any way.
    pub(super) generation: u64,
    pub(super) version: u64,
}

impl Families {
    pub(super) fn family_of(&self, ids: FamilyIds) -> u64 {
        ids.0.into_iter().find(|id| self.dictionaries.contains_key(id)).unwrap_or(WHOLE_STORE)
    }

    pub(super) fn dictionary_of(&self, ids: FamilyIds) -> Option<&Arc<Dictionary>> {
        ids.0.iter().find_map(|id| self.dictionaries.get(id))
    }

    /// The dictionary for the value of a key.
    pub(crate) fn dictionary_for(&self, key: &[u8], value: &Plain<'_>) -> Option<&Arc<Dictionary>> {
        self.dictionary_of(FamilyIds::of(key, value)).filter(|_| value.bytes.len() <= LONG_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(key: &str, value: &str) -> [u64; 4] {
        FamilyIds::of(key.as_bytes(), &Plain::of_string(value.as_bytes())).0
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
