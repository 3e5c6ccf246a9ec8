//! Floating-point numbers as Redis reads and writes them.
//!
//! [`format_double`] is `d2string` (scores, RESP3 doubles): the shortest digits that read back as the same
//! number, laid out as the `fpconv` library does, with an exponent for very large and very small numbers.

use crate::limits::FLOAT_BYTES_MAX;
use std::fmt::Write as _;

/// Whole doubles within this bound are written as integers, as Redis's `double2ll` does (2^62).
const WHOLE_MAX: f64 = (1u64 << 62) as f64;
/// Longest text that a double is written as: sign, 17 digits, point, `e-308`, with room to spare.
pub(crate) const DOUBLE_BYTES_MAX: usize = 40;

/// The number that `text` writes: decimal with optional sign, point and exponent, hexadecimal (`0x1.8p3`), or
/// `inf`/`infinity` in any case.
///
/// `None` for anything else, `nan` included, and, as with Redis's use of `strtod`, for a number too large or
/// too small to be told from infinity or zero.
pub fn parse_f64(text: &[u8]) -> Option<f64> {
    // Most scores are integers. The conversion rounds to the nearest, as parsing does.
    if let Some(integer) = crate::parse_i64(text) {
        return Some(integer as f64);
    }
    if text.len() > FLOAT_BYTES_MAX {
        return None;
    }
    if let Some(value) = parse_hexadecimal(text) {
        return Some(value);
    }
    let value: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let spelled = text.iter().any(|byte| matches!(byte, b'i' | b'I'));
    let mantissa = text.split(|byte| matches!(byte, b'e' | b'E')).next().unwrap_or_default();
    let overflowed = value.is_infinite() && !spelled;
    let underflowed = value == 0.0 && mantissa.iter().any(|byte| matches!(byte, b'1'..=b'9'));
    (!value.is_nan() && !overflowed && !underflowed).then_some(value)
}

/// Sign, `0x`, digits with an optional point, and an optional binary exponent, as strtod(3) reads them.
fn parse_hexadecimal(text: &[u8]) -> Option<f64> {
    let (sign, text) = match text {
        [b'-', rest @ ..] => (-1.0, rest),
        [b'+', rest @ ..] => (1.0, rest),
        rest => (1.0, rest),
    };
    let [b'0', b'x' | b'X', text @ ..] = text else { return None };
    let mut parts = text.splitn(2, |byte| matches!(byte, b'p' | b'P'));
    let mantissa = parts.next()?;
    let mut exponent: i32 = match parts.next() {
        Some(text) => std::str::from_utf8(text).ok()?.parse().ok()?,
        None => 0,
    };
    let mut value = 0_u64;
    let mut digits = 0;
    let mut after_point = false;
    for byte in mantissa {
        if *byte == b'.' && !after_point {
            after_point = true;
            continue;
        }
        let digit = u64::from(char::from(*byte).to_digit(16)?);
        digits += 1;
        let has_room = value >> 60 == 0;
        // Digits beyond a double's precision matter only for rounding: whether any is nonzero.
        value = if has_room { value * 16 + digit } else { value | u64::from(digit != 0) };
        exponent = exponent.checked_add(match (has_room, after_point) {
            (true, true) => -4,
            (false, false) => 4,
            _ => 0,
        })?;
    }
    let value = value as f64 * 2_f64.powi(exponent);
    (digits > 0 && value.is_finite()).then_some(sign * value)
}

/// Appends `value` as Redis 7.2's `d2string` writes it: `3`, `0.1`, `1e+21`, `inf`, `-inf`, `nan`.
pub fn format_double(value: f64, out: &mut Vec<u8>) {
    out.extend_from_slice(DoubleText::new(value).as_bytes());
}

/// The text of a double, on the stack: a RESP2 reply needs its length before its bytes.
pub(crate) struct DoubleText {
    bytes: [u8; DOUBLE_BYTES_MAX],
    len: usize,
}

impl DoubleText {
    /// The text of `value`.
    pub(crate) fn new(value: f64) -> DoubleText {
        let mut text = DoubleText { bytes: [0; DOUBLE_BYTES_MAX], len: 0 };
        text.write(value).expect("the longest double fits the buffer");
        text
    }

    /// The bytes written.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }

    fn write(&mut self, value: f64) -> std::fmt::Result {
        if value.is_nan() {
            self.write_str("nan")
        } else if value.is_infinite() {
            self.write_str(if value < 0.0 { "-inf" } else { "inf" })
        } else if value == 0.0 {
            self.write_str(if value.is_sign_negative() { "-0" } else { "0" })
        } else if value.abs() <= WHOLE_MAX && (value as i64) as f64 == value {
            self.write_str(itoa::Buffer::new().format(value as i64))
        } else {
            self.write_shortest(value)
        }
    }

    /// Lays the shortest digits out as `emit_digits` of fpconv does.
    fn write_shortest(&mut self, value: f64) -> std::fmt::Result {
        // The language writes the shortest digits as "d.ddde-dd"; only the layout differs.
        let mut scientific = DoubleText { bytes: [0; DOUBLE_BYTES_MAX], len: 0 };
        write!(scientific, "{:e}", value.abs())?;
        let text = std::str::from_utf8(scientific.as_bytes()).map_err(|_| std::fmt::Error)?;
        let (mantissa, exponent) = text.split_once('e').ok_or(std::fmt::Error)?;
        let (head, tail) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent: i32 = exponent.parse().map_err(|_| std::fmt::Error)?;
        let digits = i32::try_from(head.len() + tail.len()).map_err(|_| std::fmt::Error)?;
        // The value is the digits taken as one integer, times ten to this power.
        let power = exponent - digits + 1;

        if value < 0.0 {
            self.write_str("-")?;
        }
        if power >= 0 && exponent.abs() < digits + 7 {
            write!(self, "{head}{tail}{:0<1$}", "", usize::try_from(power).unwrap_or_default())
        } else if power < 0 && exponent < 0 && (power > -7 || exponent.abs() < 4) {
            let zeros = usize::try_from(-exponent - 1).unwrap_or_default();
            write!(self, "0.{:0<zeros$}{head}{tail}", "")
        } else if power < 0 && (power > -7 || exponent.abs() < 4) {
            let (whole, fraction) = tail.split_at(usize::try_from(exponent).unwrap_or_default());
            write!(self, "{head}{whole}.{fraction}")
        } else {
            let point = if tail.is_empty() { "" } else { "." };
            write!(self, "{head}{point}{tail}e{exponent:+}")
        }
    }
}

impl std::fmt::Write for DoubleText {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        let end = self.len + text.len();
        let room = self.bytes.get_mut(self.len..end).ok_or(std::fmt::Error)?;
        room.copy_from_slice(text.as_bytes());
        self.len = end;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_double(value: f64, expect: &str) {
        assert_eq!(std::str::from_utf8(DoubleText::new(value).as_bytes()), Ok(expect), "{value:e}");
    }

    #[test]
    fn doubles_are_written_as_redis_writes_them() {
        for (value, expect) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (3.0, "3"),
            (-17.0, "-17"),
            (0.1, "0.1"),
            (3.1, "3.1"),
            (-1.5, "-1.5"),
            (1234.5678, "1234.5678"),
            (0.000001, "0.000001"),
            (1e-7, "1e-7"),
            (1.5e-7, "1.5e-7"),
            (0.00012345, "1.2345e-4"),
            (0.0012345678901234, "0.0012345678901234"),
            (123456.789012, "123456.789012"),
            (1706492816.123456, "1706492816.123456"),
            // Seven decimals or more from 10,000 on: an exponent, surprising but Redis's.
            (12345.678901234567, "1.2345678901234567e+4"),
            (1e17, "100000000000000000"),
            (4611686018427387904.0, "4611686018427387904"),
            (9223372036854775808.0, "9223372036854776000"),
            (1e21, "1e+21"),
            (-1.25e100, "-1.25e+100"),
            (f64::MAX, "1.7976931348623157e+308"),
            (-f64::MIN_POSITIVE, "-2.2250738585072014e-308"),
            (5e-324, "5e-324"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ] {
            check_double(value, expect);
        }
    }

    #[test]
    fn floats_are_read_strictly() {
        for (text, expect) in [
            ("0", 0.0),
            ("-3.5", -3.5),
            ("+2", 2.0),
            (".5", 0.5),
            ("5.", 5.0),
            ("1e3", 1000.0),
            ("1E-3", 0.001),
            ("0e5", 0.0),
            ("0x10", 16.0),
            ("-0X1.8p3", -12.0),
            ("0x.8", 0.5),
            ("0x109223372036854775806", 1.252_058_014_288_152e24),
            ("0x1.00000000000008000000000000001", 1.0 + f64::EPSILON),
            ("inf", f64::INFINITY),
            ("-INF", f64::NEG_INFINITY),
            ("+Infinity", f64::INFINITY),
        ] {
            assert_eq!(parse_f64(text.as_bytes()), Some(expect), "{text}");
        }
        let long = "1".repeat(FLOAT_BYTES_MAX + 1);
        for text in [
            "", " 1", "1 ", "nan", "-NaN", "1e", "e1", ".", "1.2.3", "1e400", "1e-400", "abc", "1\0", "0x",
            "0x1.2.3", "0xg", &long,
        ] {
            assert_eq!(parse_f64(text.as_bytes()), None, "{text}");
        }
    }
}
