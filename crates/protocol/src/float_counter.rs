//! The numbers of INCRBYFLOAT, HINCRBYFLOAT and INCREX, which Redis computes as `long double`.
//!
//! Decimals with up to 20 digits before and 17 after the point add up exactly. All other numbers have the 80
//! bits of Redis on x86-64.

use crate::FloatError;
use crate::limits::FLOAT_BYTES_MAX;
use rustc_apfloat::ieee::X87DoubleExtended as Extended;
use rustc_apfloat::{Float, Round, Status};
use std::cmp::Ordering;
use std::io::Write as _;
use std::ops::{Add, Neg};

/// Digits after the point of the human form.
const HUMAN_DECIMALS: usize = 17;
/// 10^[`HUMAN_DECIMALS`]: the unit of exact sums.
const HUMAN_UNIT: u128 = 10u128.pow(17);
/// Operands of an exact sum stay below this many units, so that two of them fit `i128` with room to spare.
const EXACT_UNITS_MAX: u128 = 10u128.pow(37);

const _: () = assert!(EXACT_UNITS_MAX < (i128::MAX as u128) / 2);

/// The value or the increment of a floating-point counter.
#[derive(Clone, Copy, Debug)]
pub struct FloatCounter(Number);

#[derive(Clone, Copy, Debug)]
enum Number {
    /// In units of 10^-17.
    Exact(i128),
    Rounded(Extended),
}

impl FloatCounter {
    /// The value of a missing counter.
    pub const ZERO: FloatCounter = FloatCounter(Number::Exact(0));

    /// The greatest finite number.
    pub fn largest() -> FloatCounter {
        FloatCounter(Number::Rounded(Extended::largest()))
    }

    /// Like [`crate::parse_f64`], with the range of a `long double`.
    pub fn parse(text: &[u8]) -> Option<FloatCounter> {
        if text.len() > FLOAT_BYTES_MAX {
            return None;
        }
        let text = std::str::from_utf8(text).ok()?;
        // A double has the same decimal syntax.
        let number = match text.parse::<f64>() {
            Ok(double) if double.is_nan() => return None,
            Ok(_) if let Some(units) = exact_units(text.as_bytes()) => Number::Exact(units),
            Ok(double) if text.contains(['i', 'I']) => {
                Number::Rounded(if double < 0.0 { -Extended::INFINITY } else { Extended::INFINITY })
            }
            Ok(_) => Number::Rounded(parse_extended(text)?),
            Err(_) if !text.trim_start_matches(['+', '-']).get(..2)?.eq_ignore_ascii_case("0x") => {
                return None;
            }
            Err(_) if text.contains(['p', 'P']) => Number::Rounded(parse_extended(text)?),
            Err(_) => Number::Rounded(parse_extended(&format!("{text}p0"))?),
        };
        Some(FloatCounter(number))
    }

    /// Whether it is neither infinite nor NaN.
    pub fn is_finite(self) -> bool {
        match self.0 {
            Number::Exact(_) => true,
            Number::Rounded(number) => number.is_finite(),
        }
    }

    /// Appends it as Redis's `ld2string` does in its human mode: no exponent, at most 17 decimals and no
    /// trailing zeros. Fails if it is not finite.
    pub fn format(self, out: &mut Vec<u8>) -> Result<(), FloatError> {
        match self.0 {
            Number::Exact(units) => format_units(units, out),
            Number::Rounded(number) if number.is_finite() => format_extended(number, out),
            Number::Rounded(_) => return Err(FloatError::NotFinite),
        }
        Ok(())
    }

    fn rounded(self) -> Extended {
        match self.0 {
            Number::Exact(units) => {
                parse_extended(&format!("{units}e-{HUMAN_DECIMALS}")).expect("it is within the range")
            }
            Number::Rounded(number) => number,
        }
    }
}

impl Add for FloatCounter {
    type Output = FloatCounter;
    fn add(self, other: FloatCounter) -> FloatCounter {
        FloatCounter(match (self.0, other.0) {
            (Number::Exact(left), Number::Exact(right)) if let Some(sum) = left.checked_add(right) => {
                Number::Exact(sum)
            }
            _ => Number::Rounded((self.rounded() + other.rounded()).value),
        })
    }
}

impl Neg for FloatCounter {
    type Output = FloatCounter;
    fn neg(self) -> FloatCounter {
        FloatCounter(match self.0 {
            Number::Exact(units) => Number::Exact(-units),
            Number::Rounded(number) => Number::Rounded(-number),
        })
    }
}

impl PartialEq for FloatCounter {
    fn eq(&self, other: &FloatCounter) -> bool {
        self.partial_cmp(other) == Some(Ordering::Equal)
    }
}

impl PartialOrd for FloatCounter {
    fn partial_cmp(&self, other: &FloatCounter) -> Option<Ordering> {
        match (self.0, other.0) {
            (Number::Exact(left), Number::Exact(right)) => left.partial_cmp(&right),
            _ => self.rounded().partial_cmp(&other.rounded()),
        }
    }
}

/// Appends the sum of two numbers, given and written as texts, the way INCRBYFLOAT and HINCRBYFLOAT do.
/// Fails if one text is not a number, or the sum is not finite; nothing is appended then.
pub fn add_floats(current: &[u8], increment: &[u8], out: &mut Vec<u8>) -> Result<(), FloatError> {
    let parse = |text| FloatCounter::parse(text).ok_or(FloatError::NotFloat);
    (parse(current)? + parse(increment)?).format(out)
}

/// `None` also for a number too large or too small to be told from infinity or zero.
fn parse_extended(text: &str) -> Option<Extended> {
    let parsed = Extended::from_str_r(text, Round::NearestTiesToEven).ok()?;
    let has_underflowed = parsed.value.is_zero() && parsed.status != Status::OK;
    (parsed.value.is_finite() && !has_underflowed).then_some(parsed.value)
}

fn format_extended(number: Extended, out: &mut Vec<u8>) {
    if number.is_zero() {
        return out.push(b'0');
    }
    // Its magnitude is `significand * 2^exponent`.
    let exponent = number.ilogb() - 63;
    let significand = number.abs().scalbn(-exponent).to_u128(64).value;
    if exponent >= 0 {
        out.extend(number.is_negative().then_some(b'-'));
        return format_integer(significand, exponent.unsigned_abs(), out);
    }
    let scaled = significand * HUMAN_UNIT;
    let divisor = 1u128 << exponent.unsigned_abs().min(127);
    let units = scaled / divisor;
    let rest = scaled % divisor;
    let rounds_up = rest > divisor / 2 || (rest == divisor / 2 && units % 2 == 1);
    let units = (units + u128::from(rounds_up)).cast_signed();
    format_units(if number.is_negative() { -units } else { units }, out);
}

/// Appends all digits of `significand * 2^exponent`, for a significand whose highest bit is bit 63.
fn format_integer(significand: u128, mut exponent: u32, out: &mut Vec<u8>) {
    // Groups of 17 digits, lowest first.
    let mut groups = vec![significand % HUMAN_UNIT, significand / HUMAN_UNIT];
    while exponent > 0 {
        let shift = exponent.min(HUMAN_UNIT.ilog2());
        let mut carry = 0;
        for group in &mut groups {
            let shifted = (*group << shift) + carry;
            (*group, carry) = (shifted % HUMAN_UNIT, shifted / HUMAN_UNIT);
        }
        groups.extend((carry > 0).then_some(carry));
        exponent -= shift;
    }
    for (index, group) in groups.iter().rev().enumerate() {
        let width = if index == 0 { 0 } else { HUMAN_DECIMALS };
        write!(out, "{group:0width$}").expect("a vector takes any bytes");
    }
}

/// A valid decimal text as a number of 10^-17, if it is one exactly and not too large.
fn exact_units(text: &[u8]) -> Option<i128> {
    let (negative, text) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    let mut parts = text.splitn(2, |byte| matches!(byte, b'e' | b'E'));
    let mantissa = parts.next()?;
    let exponent: i64 = match parts.next() {
        Some(text) => std::str::from_utf8(text).ok()?.parse().ok()?,
        None => 0,
    };
    let mut units: u128 = 0;
    let mut decimals: i64 = 0;
    let mut after_point = false;
    for byte in mantissa {
        match byte {
            b'.' => after_point = true,
            b'0'..=b'9' => {
                units = units.checked_mul(10)?.checked_add(u128::from(byte - b'0'))?;
                decimals += i64::from(after_point);
            }
            _ => return None,
        }
    }
    if units == 0 {
        return Some(0);
    }
    let shift = exponent.checked_add(17)?.checked_sub(decimals)?;
    let factor = 10u128.checked_pow(u32::try_from(shift.unsigned_abs()).ok()?)?;
    let units = if shift >= 0 {
        units.checked_mul(factor)?
    } else if units.is_multiple_of(factor) {
        units / factor
    } else {
        return None;
    };
    let units = i128::try_from(units).ok().filter(|units| units.unsigned_abs() < EXACT_UNITS_MAX)?;
    Some(if negative { -units } else { units })
}

fn format_units(units: i128, out: &mut Vec<u8>) {
    let sign = if units < 0 { "-" } else { "" };
    let whole = units.unsigned_abs() / HUMAN_UNIT;
    let fraction = units.unsigned_abs() % HUMAN_UNIT;
    write!(out, "{sign}{whole}.{fraction:0HUMAN_DECIMALS$}").expect("a vector takes any bytes");
    trim_fraction(out);
}

/// Removes the trailing zeros of a text with a decimal point, and the point when nothing follows it.
fn trim_fraction(out: &mut Vec<u8>) {
    while out.last() == Some(&b'0') {
        out.pop();
    }
    if out.last() == Some(&b'.') {
        out.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_sum(current: &str, increment: &str, expect: Result<&str, FloatError>) {
        let mut out = b"x".to_vec();
        let result = add_floats(current.as_bytes(), increment.as_bytes(), &mut out);
        let text = String::from_utf8_lossy(out.get(1..).unwrap_or_default()).into_owned();
        assert_eq!(result.map(|()| text.as_str()), expect, "{current} + {increment}");
    }

    #[test]
    fn sums_are_exact_decimals() {
        check_sum("10.5", "0.1", Ok("10.6"));
        check_sum("0.1", "0.2", Ok("0.3"));
        check_sum("5.0e3", "2.0e2", Ok("5200"));
        check_sum("3.0", "0", Ok("3"));
        check_sum("-1.5", "+1.25", Ok("-0.25"));
        check_sum("-.5", "5.e-1", Ok("0"));
        check_sum("1", "1e-17", Ok("1.00000000000000001"));
        check_sum("9007199254740993", "1", Ok("9007199254740994"));
        check_sum("1.000000000000000000000000", "1", Ok("2"));
        check_sum("1e30", "1", Ok("1000000000000000000024696061952"));
        check_sum("1e-30", "0", Ok("0"));
        check_sum("abc", "1", Err(FloatError::NotFloat));
        check_sum("1", " 1", Err(FloatError::NotFloat));
        check_sum("inf", "1", Err(FloatError::NotFinite));
        check_sum("inf", "-inf", Err(FloatError::NotFinite));
        check_sum("1e4932", "1e4932", Err(FloatError::NotFinite));
    }

    #[test]
    fn other_sums_have_80_bits() {
        check_sum("1e400", "-1e400", Ok("0"));
        check_sum("1", "1e-4940", Ok("1"));
        check_sum("1", "0.123456789012345678", Ok("1.12345678901234568"));
        check_sum("0xffffffffffffffff", "-1", Ok("18446744073709551614"));
        check_sum("-0x1p-18", "0", Ok("-0.00000381469726562"));
        check_sum("1e22", "0", Ok("10000000000000000000000"));
        check_sum("-1e-20", "-0", Ok("0"));
        for text in ["1e4933", "1e-4960", "nan", "0x", "0x1p", "--0x1", "1e", ".", ""] {
            check_sum(text, "0", Err(FloatError::NotFloat));
        }
    }
}
