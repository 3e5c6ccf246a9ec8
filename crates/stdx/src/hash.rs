//! The 64-bit hash of a key, computed once per command and used for table look-ups.
//!
//! A folded-multiply hash (as in wyhash): fast on short keys, and a client cannot choose colliding keys
//! without the seed. The nodes of a cluster share one secret seed, so that a key has the same place in every
//! copy of its partition. The tail is read as overlapping words rather than copied, so a key of up to sixteen
//! bytes costs two products and no call. Cuckoo filters use their own fixed seed and depend on every bit, so
//! changing this function needs a new filter format (docs/internals/formats/cuckoo.md).

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hasher, RandomState};

const K0: u64 = 0xa076_1d64_78bd_642f;
const K1: u64 = 0xe703_7ed1_a0b4_28db;
/// Bytes that one product takes.
const CHUNK: usize = 16;

#[inline]
fn fold(a: u64, b: u64) -> u64 {
    let wide = u128::from(a) * u128::from(b);
    (wide as u64) ^ ((wide >> 64) as u64)
}

/// Hashes `bytes` under `seed`.
#[inline]
pub fn hash64(seed: u64, bytes: &[u8]) -> u64 {
    let mut state = seed ^ K0;
    // Secret on both sides of the product: a constant here would let a client choose a chunk that zeroes it.
    let secret = seed.rotate_left(29) ^ K1;
    let (low, high) = match bytes.last_chunk::<CHUNK>() {
        None => short_words(bytes),
        Some(last) => {
            // All whole chunks that something follows; the last sixteen bytes may overlap the one before.
            let before = bytes.len().div_ceil(CHUNK) - 1;
            for chunk in bytes.as_chunks::<CHUNK>().0.iter().take(before) {
                let (low, high) = words(chunk);
                state = fold(low ^ secret, high ^ state);
            }
            words(last)
        }
    };
    finish(secret, state, low, high, bytes.len())
}

/// The hash of a text of 8 to 16 bytes by its first eight and its last eight, little-endian.
#[inline(always)]
pub(crate) fn hash_words(seed: u64, low: u64, high: u64, len: usize) -> u64 {
    finish(seed.rotate_left(29) ^ K1, seed ^ K0, low, high, len)
}

#[inline(always)]
fn finish(secret: u64, state: u64, low: u64, high: u64, len: usize) -> u64 {
    // The length tells apart what the words alone do not: texts of different lengths.
    fold(fold(low ^ secret, high ^ state) ^ K0, (len as u64) ^ K1)
}

#[inline]
fn words(chunk: &[u8; CHUNK]) -> (u64, u64) {
    let wide = u128::from_le_bytes(*chunk);
    (wide as u64, (wide >> 64) as u64)
}

/// All bytes of a text of less than a chunk in two words, by reads that overlap.
#[inline]
fn short_words(bytes: &[u8]) -> (u64, u64) {
    if let (Some(first), Some(last)) = (bytes.first_chunk::<8>(), bytes.last_chunk::<8>()) {
        return (u64::from_le_bytes(*first), u64::from_le_bytes(*last));
    }
    if let (Some(first), Some(last)) = (bytes.first_chunk::<4>(), bytes.last_chunk::<4>()) {
        return (u64::from(u32::from_le_bytes(*first)), u64::from(u32::from_le_bytes(*last)));
    }
    (bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)), 0)
}

/// A map keyed by byte strings, for one command. Clients choose the keys, so each map has its own seed.
pub type BytesMap<K, V> = HashMap<K, V, BytesState>;
/// A set of byte strings, seeded like [`BytesMap`].
pub type BytesSet<K> = HashSet<K, BytesState>;

/// Has byte strings hashed by [`hash64`], which takes a third of the time of the standard library's hash.
#[derive(Clone, Copy, Debug)]
pub struct BytesState(u64);

impl Default for BytesState {
    fn default() -> BytesState {
        BytesState(RandomState::new().build_hasher().finish())
    }
}

impl BuildHasher for BytesState {
    type Hasher = BytesHasher;

    #[inline]
    fn build_hasher(&self) -> BytesHasher {
        BytesHasher(self.0)
    }
}

/// See [`BytesState`].
#[derive(Clone, Copy, Debug)]
pub struct BytesHasher(u64);

impl Hasher for BytesHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 = hash64(self.0, bytes);
    }

    /// The length that the standard library puts before a byte string: [`hash64`] has its own.
    #[inline]
    fn write_usize(&mut self, length: usize) {
        self.0 = self.0.wrapping_add(length as u64);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

/// A cheap hasher for keys that are request ids, node ids or already hashes.
#[derive(Debug, Default)]
pub struct IdHasher(u64);

impl Hasher for IdHasher {
    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    #[inline]
    fn write_u32(&mut self, value: u32) {
        self.write_u64(u64::from(value));
    }

    #[inline]
    fn write_u128(&mut self, value: u128) {
        self.write_u64(mix64((value >> 64) as u64) ^ value as u64);
    }

    #[inline]
    fn write_u64(&mut self, value: u64) {
        self.0 = mix64(self.0 ^ value);
    }
}

/// Mixes one word (splitmix64's finaliser).
#[inline]
pub fn mix64(mut x: u64) -> u64 {
    x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spreads_similar_keys() {
        let mut seen = HashSet::new();
        let mut top_bits = [0u32; 16];
        for i in 0..100_000u32 {
            let hash = hash64(7, format!("key:{i}").as_bytes());
            assert!(seen.insert(hash));
            top_bits[(hash >> 60) as usize] += 1;
        }
        assert!(top_bits.iter().all(|&n| (5_500..7_000).contains(&n)), "{top_bits:?}");
        assert_ne!(hash64(1, b"a"), hash64(2, b"a"));
        let chosen = |tail: u64| [K1.to_le_bytes(), tail.to_le_bytes()].concat();
        assert_ne!(hash64(7, &chosen(1)), hash64(7, &chosen(2)), "no chunk makes the rest of the key vanish");
        assert_ne!(hash64(1, b""), hash64(1, b"\0"));
    }

    #[test]
    fn every_byte_counts_at_every_length() {
        for len in 0..=80 {
            let mut bytes = vec![0x5a; len];
            let whole = hash64(11, &bytes);
            for index in 0..len {
                for bit in 0..8 {
                    bytes[index] ^= 1 << bit;
                    let differing = (hash64(11, &bytes) ^ whole).count_ones();
                    assert!(
                        (8..=56).contains(&differing),
                        "{len} bytes, bit {bit} of byte {index}: {differing}"
                    );
                    bytes[index] ^= 1 << bit;
                }
            }
            bytes.push(0x5a);
            assert_ne!(hash64(11, &bytes), whole, "{len} bytes and one more");
        }
    }

    #[test]
    fn maps_find_byte_strings_however_they_are_held() {
        let words: Vec<Vec<u8>> = (0..200u32).map(|number| number.to_string().into_bytes()).collect();
        let map: BytesMap<Vec<u8>, usize> = words.iter().cloned().zip(0..).collect();
        assert!(words.iter().enumerate().all(|(place, word)| map.get(&word[..]) == Some(&place)));
        assert!(!map.contains_key(&b"200"[..]));
        let other = BytesState::default();
        assert_ne!(BytesState::default().hash_one(b"a"), other.hash_one(b"a"), "each has its own seed");
    }
}
