//! Ids and nonces as hexadecimal text, for headers, files and people.

use stdx::NodeId;

pub(super) use ::hex::encode;

/// Exactly `N` bytes.
pub(super) fn decode<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    ::hex::decode_to_slice(text, &mut bytes).ok().map(|()| bytes)
}

/// A node's id as people see it: sixteen digits.
pub fn node(node: NodeId) -> String {
    number(node.0)
}

/// Sixteen digits.
pub(super) fn number(number: u64) -> String {
    format!("{number:016x}")
}

/// Up to sixteen digits.
pub(super) fn parse_number(text: &str) -> Option<u64> {
    let is_plain =
        !text.is_empty() && text.len() <= 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    if is_plain { u64::from_str_radix(text, 16).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_bytes_are_each_others_inverse() {
        assert_eq!(encode([0, 0xab, 0xff]), "00abff");
        assert_eq!(decode::<3>("00abFF"), Some([0, 0xab, 0xff]));
        assert_eq!((decode::<3>("00abf"), decode::<3>("00abfg"), decode::<1>("é")), (None, None, None));
        assert_eq!(parse_number(&number(u64::MAX - 1)), Some(u64::MAX - 1));
        assert_eq!(
            (parse_number(""), parse_number("+1"), parse_number("12345678901234567")),
            (None, None, None)
        );
    }
}
