//! Text files as editors save them: with a byte order mark, in UTF-16, or with comments in Latin-1.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Most bytes of a configuration file: a wrong path should not read a disk image.
const FILE_LEN_MAX: u64 = 1 << 20;
/// A byte that is not UTF-8 becomes this private-use code point plus its value, so that a rewrite keeps it.
const RAW_BYTE_BASE: u32 = 0x10_fe00;

/// The decoded content of a file.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let text = read_verbatim(path)?;
    Ok(with_line_feeds(text))
}

/// Otherwise a first comment would swallow a file whose lines end in carriage returns.
pub(crate) fn with_line_feeds(text: String) -> String {
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

/// Like [`read`], but line ends stay as they are: in a secret, every character counts.
pub(crate) fn read_verbatim(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_LEN_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_LEN_MAX {
        return Err(io::Error::other(format!("the file is larger than {FILE_LEN_MAX} bytes")));
    }
    decode(&bytes)
}

/// The text of `bytes`, without a byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
        text.ok().filter(|_| rest.is_empty()).ok_or_else(|| io::Error::other("the file is invalid UTF-16"))
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => Ok(from_bytes(rest)),
    }
}

/// `bytes` as text; [`to_bytes`] is the inverse.
pub(crate) fn from_bytes(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(
            chunk.invalid().iter().filter_map(|byte| char::from_u32(RAW_BYTE_BASE + u32::from(*byte))),
        );
    }
    text
}

/// `text` in UTF-8, with the bytes that were not UTF-8 restored.
pub(crate) fn to_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for character in text.chars() {
        match raw_byte(character) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    bytes
}

/// Whether `text` came from bytes that are not UTF-8.
pub(crate) fn has_raw_bytes(text: &str) -> bool {
    text.chars().any(|character| raw_byte(character).is_some())
}

/// Whether `line` is empty or a comment.
pub(crate) fn is_comment(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

fn raw_byte(character: char) -> Option<u8> {
    u8::try_from(u32::from(character).checked_sub(RAW_BYTE_BASE)?).ok().filter(|byte| !byte.is_ascii())
}
