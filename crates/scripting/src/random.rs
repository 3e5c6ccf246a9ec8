//! The generator behind `math.random`: Redis's `redisLrand48`, which is `lrand48`, so that a seed gives a
//! script the same numbers as there.

const MULTIPLIER: u64 = 0x5_DEEC_E66D;
const INCREMENT: u64 = 0xB;
const STATE_BITS: u32 = 48;
const STATE_MASK: u64 = (1 << STATE_BITS) - 1;
/// What a seed is extended by.
const LOW_BITS: u64 = 0x330E;
/// What the generator of a Redis server begins with.
pub(crate) const REDIS_FIRST_STATE: u64 = 0x1234_ABCD_330E;
/// One more than the largest number.
pub(crate) const RANDOM_RANGE: i32 = i32::MAX;

/// The state of one interpreter's generator.
#[derive(Clone, Debug)]
pub(crate) struct Random {
    /// `None` until the first number or seed.
    state: Option<u64>,
    first_state: fn() -> u64,
}

impl Random {
    /// The generator of an interpreter that has run nothing.
    pub(crate) fn new(first_state: fn() -> u64) -> Random {
        Random { state: None, first_state }
    }

    /// Starts the sequence of `seed`.
    pub(crate) fn seed(&mut self, seed: i32) {
        self.state = Some(u64::from(seed as u32) << 16 | LOW_BITS);
    }

    pub(crate) fn set_state(&mut self, state: u64) {
        self.state = Some(state);
    }

    /// The next number below two to the power of 31.
    pub(crate) fn next(&mut self) -> i32 {
        let state = self.state.unwrap_or_else(self.first_state);
        let next = state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & STATE_MASK;
        self.state = Some(next);
        (next >> (STATE_BITS - 31)) as i32
    }

    /// The next number from zero to below one.
    pub(crate) fn next_fraction(&mut self) -> f64 {
        f64::from(self.next() % RANDOM_RANGE) / f64::from(RANDOM_RANGE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbers of a redis-server.
    #[test]
    fn the_sequence_is_redis() {
        let mut random = Random::new(|| REDIS_FIRST_STATE);
        assert_eq!((random.next_fraction() * 1e14) as u64, 39_646_477_363_839);
        assert_eq!((random.next_fraction() * 1e14) as u64, 84_048_536_971_234);
        random.seed(42);
        let scaled = [random.next_fraction(), random.next_fraction()].map(|r| (r * 1e6).floor() as u64 + 1);
        assert_eq!(scaled, [744_526, 342_702]);
        random.seed(-5);
        assert_eq!((random.next_fraction() * 1e6).floor() as u64 + 1, 816_817);
    }
}
