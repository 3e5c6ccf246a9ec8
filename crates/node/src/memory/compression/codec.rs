//! Which codec a cache uses.
//!
//! zstd holds more, so it is used while that may save keys from eviction. But a cache that keeps evicting compresses every write
//! for ever, and size costs it only its coldest keys. So it uses LZ4 for as long as it evicts quickly.

use stdx::Mono;
use store::compression::Codec;

/// At this rate of plain bytes, zstd takes about a hundredth of a core.
const SLOW_BYTES_PER_SECOND: f64 = 256.0 * 1024.0;
/// What may be evicted beyond that rate before the codec changes.
const BURST_BYTES: f64 = 1024.0 * 1024.0;
/// It changes back after a minute without evictions, at the latest.
const EXCESS_BYTES_MAX: f64 = BURST_BYTES + 60.0 * SLOW_BYTES_PER_SECOND;

/// A leaky bucket of the bytes that a store has evicted.
#[derive(Default)]
pub(super) struct Evictions {
    keys: u64,
    counted_at: Mono,
    excess_bytes: f64,
}

impl Evictions {
    /// Goes on with the count of another store.
    pub(super) fn continue_from(&mut self, keys: u64) {
        self.keys = keys;
    }

    /// The codec for a store that has evicted so many keys by now, whose values have this plain size on average.
    pub(super) fn choose_codec(&mut self, keys: u64, value_bytes: u64, now: Mono) -> Codec {
        let evicted =
            keys.saturating_sub(std::mem::replace(&mut self.keys, keys)) as f64 * value_bytes as f64;
        let seconds = now.since(std::mem::replace(&mut self.counted_at, now)).as_secs_f64();
        self.excess_bytes =
            (self.excess_bytes + evicted - seconds * SLOW_BYTES_PER_SECOND).clamp(0.0, EXCESS_BYTES_MAX);
        if self.excess_bytes > BURST_BYTES { Codec::Lz4 } else { Codec::Zstd }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn only_quick_evictions_choose_lz4_and_only_for_a_minute() {
        let (mut evictions, mut keys, mut now) = (Evictions::default(), 0, Mono(0));
        let mut after = |seconds, keys_per_second| {
            let second = |_| {
                (keys, now) = (keys + keys_per_second, now + Duration::from_secs(1));
                evictions.choose_codec(keys, 1_000, now)
            };
            (0..seconds).map(second).fold(Codec::Zstd, |_, codec| codec)
        };
        assert_eq!(after(600, 200), Codec::Zstd);
        assert_eq!(after(1, 1_000), Codec::Zstd, "a short burst");
        assert_eq!(after(600, 10_000), Codec::Lz4);
        assert_eq!(after(50, 0), Codec::Lz4, "a pause");
        assert_eq!(after(11, 0), Codec::Zstd);
    }
}
