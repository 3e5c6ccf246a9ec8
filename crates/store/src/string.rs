//! What a reader sees of a string, whatever its layout in memory.
//!
//! A string that is the shortest decimal form of a 64-bit integer is kept as that integer (Redis's
//! `string2ll`), and is rendered when its bytes are asked for.

use crate::compression::dictionary::Dictionary;
use crate::compression::frame::{Form, Frame};
use std::ops::Deref;

/// Longest decimal form of an `i64`: that of the least.
pub(crate) const INTEGER_CHARS_MAX: usize = 20;
/// Longest string that Redis calls `embstr` (`OBJ_ENCODING_EMBSTR_SIZE_LIMIT`).
const EMBSTR_BYTES_MAX: usize = 44;

/// A string value.
#[derive(Clone, Copy, Debug)]
pub struct StringRef<'a>(pub(crate) Repr<'a>);

/// How a string is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Repr<'a> {
    Integer(i64),
    /// `raw`: was changed in place, which Redis's encoding remembers.
    Bytes {
        bytes: &'a [u8],
        raw: bool,
    },
    /// Never an integer.
    Compressed(Frame<'a>, Option<&'a Dictionary>),
}

/// The bytes of a string, as a slice. It borrows them if they are stored as they are read, and owns them if
/// they had to be decoded, so no reader knows of encodings. The default is empty.
#[derive(Debug)]
pub struct StringBytes<'a>(View<'a>);

#[derive(Debug)]
enum View<'a> {
    Stored(&'a [u8]),
    Decompressed(Vec<u8>),
    Digits { digits: [u8; INTEGER_CHARS_MAX], start: u8 },
}

impl Default for StringBytes<'_> {
    fn default() -> Self {
        StringBytes(View::Stored(&[]))
    }
}

impl Deref for StringBytes<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            View::Stored(bytes) => bytes,
            View::Decompressed(bytes) => bytes,
            View::Digits { digits, start } => &digits[usize::from(*start)..],
        }
    }
}

impl<'a> StringRef<'a> {
    /// The representation of a value that was set as a whole.
    #[inline]
    pub(crate) fn of(bytes: &'a [u8]) -> StringRef<'a> {
        match parse_integer(bytes) {
            Some(integer) => StringRef(Repr::Integer(integer)),
            None => StringRef(Repr::Bytes { bytes, raw: false }),
        }
    }

    /// The representation of a value that was changed in place.
    #[inline]
    pub(crate) fn raw(bytes: &'a [u8]) -> StringRef<'a> {
        StringRef(Repr::Bytes { bytes, raw: true })
    }

    /// Length in bytes.
    pub fn len(&self) -> usize {
        match self.0 {
            Repr::Integer(integer) => render_integer(integer, &mut [0; INTEGER_CHARS_MAX]).len(),
            Repr::Bytes { bytes, .. } => bytes.len(),
            Repr::Compressed(frame, _) => frame.plain_bytes(),
        }
    }

    /// Whether the string is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes, in whatever form the string is stored.
    #[inline]
    pub fn bytes(&self) -> StringBytes<'a> {
        StringBytes(match self.0 {
            Repr::Integer(integer) => {
                let mut digits = [0; INTEGER_CHARS_MAX];
                let start = INTEGER_CHARS_MAX - render_integer(integer, &mut digits).len();
                View::Digits { digits, start: start as u8 }
            }
            Repr::Bytes { bytes, .. } => View::Stored(bytes),
            Repr::Compressed(frame, dictionary) => {
                View::Decompressed(frame.decompressed(dictionary).bytes.into_owned())
            }
        })
    }

    /// The number, if the string is the shortest decimal form of a 64-bit integer, in whatever encoding.
    pub fn as_integer(&self) -> Option<i64> {
        match self.0 {
            Repr::Integer(integer) => Some(integer),
            Repr::Bytes { bytes, raw: true } => parse_integer(bytes),
            // Had it been a number, it would have been kept as one.
            Repr::Bytes { raw: false, .. } | Repr::Compressed(..) => None,
        }
    }

    /// OBJECT ENCODING as Redis answers it: `int`, `embstr` or `raw`.
    pub fn encoding(&self) -> &'static str {
        match self.0 {
            Repr::Integer(_) => "int",
            Repr::Bytes { bytes, raw: false } if bytes.len() <= EMBSTR_BYTES_MAX => "embstr",
            Repr::Compressed(frame, _) if frame.form() == Form::String && self.len() <= EMBSTR_BYTES_MAX => {
                "embstr"
            }
            Repr::Bytes { .. } | Repr::Compressed(..) => "raw",
        }
    }
}

/// The number whose shortest decimal form is `bytes`: no sign `+`, no leading zeros, no `-0`.
#[inline]
pub(crate) fn parse_integer(bytes: &[u8]) -> Option<i64> {
    // Most values are told apart from a number by their first byte or by their length.
    if bytes.len() > INTEGER_CHARS_MAX {
        return None;
    }
    let (negative, digits) = match bytes.split_first()? {
        (b'-', digits) => (true, digits),
        _ => (false, bytes),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    // Summed as a negative number, because the least integer has no positive counterpart.
    let mut value = 0i64;
    for &digit in digits {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        value = value.checked_mul(10)?.checked_sub(i64::from(digit))?;
    }
    if negative { Some(value) } else { value.checked_neg() }
}

pub(crate) fn render_integer(value: i64, scratch: &mut [u8; INTEGER_CHARS_MAX]) -> &[u8] {
    let mut rest = value.unsigned_abs();
    let mut start = INTEGER_CHARS_MAX;
    loop {
        start -= 1;
        scratch[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        start -= 1;
        scratch[start] = b'-';
    }
    &scratch[start..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, integer: Option<i64>, encoding: &str) {
        let string = StringRef::of(text.as_bytes());
        assert_eq!(string.as_integer(), integer, "{text}");
        assert_eq!(string.encoding(), encoding, "{text}");
        assert_eq!(&*string.bytes(), text.as_bytes());
        assert_eq!((string.len(), string.is_empty()), (text.len(), text.is_empty()));
        let raw = StringRef::raw(text.as_bytes());
        assert_eq!((raw.as_integer(), raw.encoding()), (integer, "raw"));
    }

    #[test]
    fn strings_are_encoded_as_in_redis() {
        for integer in [0, 7, -7, 10, i64::MAX, i64::MIN, i64::MIN + 1] {
            check(&integer.to_string(), Some(integer), "int");
        }
        for text in ["", "-", "-0", "+1", "01", " 1", "1 ", "1a", "1:", "9223372036854775808"] {
            check(text, None, "embstr");
        }
        check("-9223372036854775809", None, "embstr");
        check("184467440737095516160", None, "embstr");
        check(&"x".repeat(44), None, "embstr");
        check(&"x".repeat(45), None, "raw");
    }
}
