//! Random sampling, shared by HRANDFIELD, SRANDMEMBER, SPOP and ZRANDMEMBER.

use crate::Args;
use crate::error::{CommandError, Outcome, integer};
use std::collections::HashSet;
use stdx::Random;

/// Drawing one by one until all are different takes few attempts as long as fewer than this share are asked
/// for, as in Redis (`SRANDMEMBER_SUB_STRATEGY_MUL`).
const FEW_SHARE: usize = 3;

/// Most elements that a negative count may request. Redis has no limit and runs until memory is exhausted.
const REPEATED_MAX: i64 = 1 << 24;

/// The count in an argument of HRANDFIELD, SRANDMEMBER or ZRANDMEMBER.
pub(crate) fn count_of(arg: &[u8]) -> Outcome<i64> {
    match integer(arg)? {
        i64::MIN => Err(CommandError::Other(
            "value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        )),
        count if count < -(i64::MAX / 2) => Err(CommandError::Other("value is out of range")),
        count if count < -REPEATED_MAX => {
            Err(CommandError::Other("value is out of range: a reply has at most 16777216 repeated elements"))
        }
        count => Ok(count),
    }
}

/// `count [option]` from argument 2 on: the count, and whether the option, which doubles the reply, is given.
pub(crate) fn count_and_option(args: Args<'_>, option: &str) -> Outcome<(i64, bool)> {
    let count = count_of(args.at(2))?;
    let has_option = args.is(3, option);
    if args.len() > 4 || (args.len() == 4 && !has_option) {
        return Err(CommandError::Syntax);
    }
    if has_option && count.unsigned_abs() > i64::MAX.unsigned_abs() / 2 {
        return Err(CommandError::Other("value is out of range"));
    }
    Ok((count, has_option))
}

/// How elements are best chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sample {
    /// This many, drawn with replacement.
    Repeated(u64),
    /// Every one.
    All,
    /// This many distinct ones, a small share of all: drawn until enough are distinct.
    Few(usize),
    /// This many distinct ones, chosen in one pass over all by [`places`].
    Many(usize),
}

impl Sample {
    /// The strategy for a command's `count` out of `len` elements; a negative count allows repeats.
    pub(crate) fn of(count: i64, len: usize) -> Sample {
        match usize::try_from(count) {
            Err(_) if len == 0 => Sample::All,
            Err(_) => Sample::Repeated(count.unsigned_abs()),
            Ok(count) if count >= len => Sample::All,
            Ok(count) if count.saturating_mul(FEW_SHARE) <= len => Sample::Few(count),
            Ok(count) => Sample::Many(count),
        }
    }

    /// Chooses among the `len` elements of `all`. `one` draws any element, and `name` tells elements apart.
    pub(crate) fn draw<'a, T>(
        self,
        all: impl Iterator<Item = T>,
        len: usize,
        one: impl Fn(&mut Random) -> Option<T>,
        name: impl Fn(&T) -> &'a [u8],
        random: &mut Random,
    ) -> Vec<T> {
        match self {
            Sample::Repeated(count) => (0..count).filter_map(|_| one(random)).collect(),
            Sample::All => all.collect(),
            Sample::Few(count) => {
                let mut seen = HashSet::with_capacity(count);
                let mut drawn = Vec::with_capacity(count);
                while drawn.len() < count {
                    drawn.extend(one(random).filter(|element| seen.insert(name(element))));
                }
                drawn
            }
            Sample::Many(count) => {
                all.zip(places(count, len, random)).filter(|(_, chosen)| *chosen).map(|(it, _)| it).collect()
            }
        }
    }
}

/// Which of `len` places are chosen, `count` of them, every choice being equally likely (Knuth, algorithm S).
pub(crate) fn places(count: usize, len: usize, random: &mut Random) -> Vec<bool> {
    let mut left = count;
    (0..len)
        .map(|place| {
            let chosen = random.below((len - place) as u64) < left as u64;
            left -= usize::from(chosen);
            chosen
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_says_how() {
        assert_eq!(Sample::of(-5, 2), Sample::Repeated(5));
        assert_eq!(
            (Sample::of(-5, 0), Sample::of(0, 0), Sample::of(7, 7)),
            (Sample::All, Sample::All, Sample::All)
        );
        assert_eq!(
            (Sample::of(0, 1), Sample::of(3, 9), Sample::of(4, 9)),
            (Sample::Few(0), Sample::Few(3), Sample::Many(4))
        );
    }

    #[test]
    fn every_place_is_chosen_about_as_often() {
        let mut random = Random::seeded(1);
        let mut chosen = [0; 10];
        for _ in 0..1_000 {
            let places = places(4, 10, &mut random);
            assert_eq!(places.iter().filter(|chosen| **chosen).count(), 4);
            chosen.iter_mut().zip(places).for_each(|(count, chosen)| *count += i32::from(chosen));
        }
        assert!(chosen.iter().all(|count| (330..470).contains(count)), "{chosen:?}");
    }
}
