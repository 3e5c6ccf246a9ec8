//! The error of the Bloom and cuckoo filters' decoders.

use std::fmt;

/// Why decoding failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterDecodeError {
    /// A format that this version does not know.
    Format(u8),
    /// The bytes end before the filter does.
    Truncated,
    /// Bytes follow after the end of the filter.
    Trailing,
    /// The named field has an invalid value.
    Invalid(&'static str),
}

impl fmt::Display for FilterDecodeError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FilterDecodeError::Format(format) => write!(out, "unknown filter format {format}"),
            FilterDecodeError::Truncated => out.write_str("the filter is cut short"),
            FilterDecodeError::Trailing => out.write_str("bytes after the end of the filter"),
            FilterDecodeError::Invalid(field) => write!(out, "no filter has this {field}"),
        }
    }
}

impl std::error::Error for FilterDecodeError {}
