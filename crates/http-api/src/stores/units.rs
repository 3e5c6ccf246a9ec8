//! Sizes and durations as text: `1GB`, `1h30m`.

use crate::field::Form;

/// Names of units with their sizes, the largest first.
type Units = &'static [(&'static str, u64)];

pub(super) const BYTES: Units =
    &[("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20), ("KB", 1 << 10), ("B", 1)];
pub(super) const SECONDS: Units = &[("h", 3_600), ("m", 60), ("s", 1)];
const DIGITS_MAX: usize = 18;

pub(super) const SIZE: Form = Form {
    pattern: "^[0-9]{1,18}(?:[KkMmGgTt]?[Bb])?$",
    expected: "a size such as \"512MB\", in whole B, KB, MB, GB or TB",
    parse: |text| {
        let text = text.to_ascii_uppercase();
        let scaled = |(name, size): &(&str, u64)| Some(number(text.strip_suffix(name)?)? * u128::from(*size));
        Some(number(&text).or_else(|| BYTES.iter().find_map(scaled))?.to_string())
    },
};

pub(super) const DURATION: Form = Form {
    pattern: "^(?:[0-9]{1,18}|(?:[0-9]{1,18}[hms]){1,3})$",
    expected: "a duration such as \"1h30m\", in whole h, m and s",
    parse: |text| {
        let terms: Vec<_> = text.split_inclusive(['h', 'm', 's']).take(SECONDS.len() + 1).collect();
        let scaled = |term: &&str| {
            SECONDS
                .iter()
                .find_map(|(name, size)| Some(number(term.strip_suffix(name)?)? * u128::from(*size)))
        };
        let sum: Option<u128> = terms.iter().map(scaled).sum();
        Some(number(text).or(sum.filter(|_| (1..=SECONDS.len()).contains(&terms.len())))?.to_string())
    },
};

fn number(digits: &str) -> Option<u128> {
    digits.parse().ok().filter(|_| digits.len() <= DIGITS_MAX && !digits.starts_with('+'))
}

/// An amount in the largest unit that divides it.
pub(super) fn show(amount: u64, units: Units) -> String {
    match units.iter().find(|(_, size)| amount > 0 && amount.is_multiple_of(*size)) {
        Some((name, size)) => format!("{}{name}", amount / size),
        None => "0".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_round_trip_and_invalid_ones_are_refused() {
        for (form, units) in [(SIZE, BYTES), (DURATION, SECONDS)] {
            for amount in [0, 1, 60, 1_024, 7_200, 3 << 30] {
                assert_eq!((form.parse)(&show(amount, units)), Some(amount.to_string()));
            }
            for wrong in ["", "-1", "+1", "1G", "1,5GB", "GB", "5ms", "1h30", "1d"] {
                assert_eq!((form.parse)(wrong), None, "{wrong}");
            }
        }
        assert_eq!((DURATION.parse)("1h30m0s").as_deref(), Some("5400"));
    }
}
