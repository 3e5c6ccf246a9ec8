//! A filter's configuration (capacity, false positive rate, expansion) and the sizes derived from it.

use super::codec::header;
use super::{ENCODED_BYTES_MAX, codec};
use std::f64::consts::LN_2;
use std::fmt;

/// Items that the first sub-filter may be made for (RedisBloom's limit).
pub const CAPACITY_MAX: u64 = 1 << 30;
/// How many times larger a further sub-filter may be (RedisBloom's limit).
pub const EXPANSION_MAX: u16 = 32_768;

/// Fraction bits of the fixed-point bits per item.
const FRACTION_BITS: u32 = 16;
/// Above the 1,550 bits per item that the smallest positive double needs as a rate.
pub(super) const BITS_PER_ITEM_MAX: u32 = 2_048 << FRACTION_BITS;
/// Halving the false positive rate takes 1 / ln 2 more bits per item, rounded up.
const HALVING: u32 = 94_549;
/// ln 2: the optimal number of hash functions, divided by the bits per item.
const PLACES_PER_BIT: u64 = 45_426;
/// Rounds the number of hash functions up, unless it is less than 0.001 above an integer (rounding error).
const PLACES_ROUNDING: u64 = (1 << (2 * FRACTION_BITS)) - (1 << 22);
/// Arrays are whole words, as RedisBloom's.
const WORD_BITS: u128 = 64;

/// How a filter is made; the same on every node that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BloomConfig {
    pub(super) capacity: u64,
    /// Of the first sub-filter, with [`FRACTION_BITS`] bits of fraction.
    pub(super) bits_per_item: u32,
    pub(super) expansion: u16,
}

/// Sizes of one sub-filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    /// Items that it takes.
    pub(super) capacity: u64,
    bits_per_item: u32,
    /// Bits that an item sets.
    pub(super) hashes: u32,
    /// Bytes of the array.
    pub(super) bytes: usize,
}

/// Why a filter cannot be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BloomConfigError {
    /// The capacity is 0 or above [`CAPACITY_MAX`].
    Capacity,
    /// The rate is not between 0 and 1.
    FalsePositiveRate,
    /// The expansion is above [`EXPANSION_MAX`].
    Expansion,
    /// The filter would take more than [`ENCODED_BYTES_MAX`].
    TooLarge,
}

impl fmt::Display for BloomConfigError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            BloomConfigError::Capacity => "capacity out of range",
            BloomConfigError::FalsePositiveRate => "false positive rate out of range",
            BloomConfigError::Expansion => "expansion out of range",
            BloomConfigError::TooLarge => "the filter would be too large",
        })
    }
}

impl std::error::Error for BloomConfigError {}

impl BloomConfig {
    /// A filter that takes `capacity` items before it grows to `expansion` times that, and answers at most
    /// `false_positive_rate` (0.0 to 1.0) of look-ups of absent items wrongly, however often it grows. With
    /// an expansion of 0 a full filter refuses items.
    /// Fails when an argument is out of range, or the filter would be too large.
    pub fn new(
        capacity: u64,
        false_positive_rate: f64,
        expansion: u16,
    ) -> Result<BloomConfig, BloomConfigError> {
        if !(1..=CAPACITY_MAX).contains(&capacity) {
            return Err(BloomConfigError::Capacity);
        }
        if expansion > EXPANSION_MAX {
            return Err(BloomConfigError::Expansion);
        }
        if !(false_positive_rate > 0.0 && false_positive_rate < 1.0) {
            return Err(BloomConfigError::FalsePositiveRate);
        }
        // A scalable filter starts with half the rate; all later sub-filters share the other half.
        let ln_rate = false_positive_rate.ln() - if expansion > 0 { LN_2 } else { 0.0 };
        let bits_per_item = bits_for(ln_rate);
        BloomConfig::from_parts(capacity, bits_per_item, expansion).ok_or(BloomConfigError::TooLarge)
    }

    /// `None` if an argument is out of range or the filter would be too large.
    pub(super) fn from_parts(capacity: u64, bits_per_item: u32, expansion: u16) -> Option<BloomConfig> {
        let in_range = (1..=CAPACITY_MAX).contains(&capacity)
            && (1..=BITS_PER_ITEM_MAX).contains(&bits_per_item)
            && expansion <= EXPANSION_MAX;
        let config = BloomConfig { capacity, bits_per_item, expansion };
        let fits = in_range
            && Shape::new(capacity, bits_per_item)
                .is_some_and(|shape| codec::HEADER_BYTES + shape.bytes <= ENCODED_BYTES_MAX);
        fits.then_some(config)
    }

    /// Bytes that the first sub-filter will take, to check against a limit before creating the filter.
    pub fn memory_bytes(&self) -> usize {
        self.first().bytes
    }

    /// Items that the first sub-filter takes.
    pub fn capacity(&self) -> u64 {
        self.capacity
    }

    /// How many times larger each further sub-filter is; 0 for none.
    pub fn expansion(&self) -> u16 {
        self.expansion
    }

    pub(super) fn first(&self) -> Shape {
        Shape::new(self.capacity, self.bits_per_item).expect("a configuration is made only if its shape fits")
    }

    /// The sub-filter after this one; `None` if there is none, or one beyond all limits.
    pub(super) fn after(&self, shape: Shape) -> Option<Shape> {
        if self.expansion == 0 {
            return None;
        }
        let capacity = shape.capacity.checked_mul(u64::from(self.expansion))?;
        Shape::new(capacity, shape.bits_per_item.checked_add(HALVING)?)
    }

    /// The header of an empty filter with this configuration; enough to create it on any node.
    pub fn header(&self) -> Vec<u8> {
        header(*self, 1, 0)
    }
}

/// Bits per item for the rate whose logarithm is `ln_rate`.
///
/// The optimal number of hash functions is rarely an integer, and rounding it up needs a few more bits.
/// RedisBloom omits them: its filters for a rate of 0.2 have one of 0.207.
fn bits_for(ln_rate: f64) -> u32 {
    let unit = f64::from(1u32 << FRACTION_BITS);
    let places = f64::from(places_for((-ln_rate / (LN_2 * LN_2) * unit).ceil() as u32));
    // rate = (share of set bits)^places, and a bit is unset with probability e^(-places / bits per item).
    let set = (ln_rate / places).exp();
    ((-places / (-set).ln_1p() * unit).ceil() as u32).max(1)
}

/// Bits that an item sets: ln 2 times the bits per item, rounded up.
fn places_for(bits_per_item: u32) -> u32 {
    let places = (u64::from(bits_per_item) * PLACES_PER_BIT + PLACES_ROUNDING) >> (2 * FRACTION_BITS);
    (places as u32).max(1)
}

impl Shape {
    /// `None` if it alone is larger than a filter may be.
    fn new(capacity: u64, bits_per_item: u32) -> Option<Shape> {
        let bits = ((u128::from(capacity) * u128::from(bits_per_item)) >> FRACTION_BITS).max(1);
        let bytes = usize::try_from(bits.div_ceil(WORD_BITS) * (WORD_BITS / 8)).ok()?;
        let shape = Shape { capacity, bits_per_item, hashes: places_for(bits_per_item), bytes };
        (bytes <= ENCODED_BYTES_MAX).then_some(shape)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of RedisBloom's `bloom_init`, apart from the correction in `bits_for`.
    #[test]
    fn sizes_are_close_to_those_of_redisbloom() {
        for (capacity, rate, expansion, bytes, hashes) in [
            (100, 0.01, 2, 144, 8),
            (100, 0.01, 0, 120, 7),
            (1_000, 0.001, 0, 1_800, 10),
            (1_000, 0.001, 1, 1_984, 11),
            (1_000_000, 0.5, 0, 180_344, 1),
            (1_000_000, 0.2, 0, 426_624, 3),
        ] {
            let config = BloomConfig::new(capacity, rate, expansion).unwrap();
            let shape = config.first();
            assert_eq!((shape.bytes, shape.hashes), (bytes, hashes), "{capacity} {rate}");
            assert_eq!((config.capacity(), config.expansion()), (capacity, expansion));
            let next = config.after(shape);
            assert_eq!(next.map(|next| next.hashes), (expansion > 0).then_some(hashes + 1));
        }
    }

    #[test]
    fn what_is_out_of_range_is_refused() {
        for bad_rate in [0.0, 1.0, -1.0, f64::NAN, f64::INFINITY] {
            assert_eq!(BloomConfig::new(10, bad_rate, 2), Err(BloomConfigError::FalsePositiveRate));
        }
        for capacity in [0, CAPACITY_MAX + 1, u64::MAX] {
            assert_eq!(BloomConfig::new(capacity, 0.01, 2), Err(BloomConfigError::Capacity));
        }
        assert_eq!(BloomConfig::new(10, 0.01, EXPANSION_MAX + 1), Err(BloomConfigError::Expansion));
        assert_eq!(BloomConfig::new(CAPACITY_MAX, 0.001, 2), Err(BloomConfigError::TooLarge));
        for rate in [f64::MIN_POSITIVE, 5e-324, 1.0 - f64::EPSILON] {
            let config = BloomConfig::new(1, rate, 1).unwrap();
            assert!(config.memory_bytes() <= 200, "{rate}");
        }
    }
}
