//! Random values, for filling memory and disks. A repeated byte or value would be compressed to nothing.

use stdx::Random;

/// Bytes that cannot be compressed. Each seed gives other ones.
pub fn bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut value = vec![0; len];
    Random::seeded(stdx::hash::mix64(seed)).fill(&mut value);
    value
}

/// Text that needs no escapes in JSON. Compression takes at most a fifth off it.
pub fn text(seed: u64, len: usize) -> String {
    let mut value = bytes(seed, len);
    for byte in &mut value {
        *byte = b'#' + *byte % (b'~' - b'#');
        *byte += u8::from(*byte >= b'\\');
    }
    String::from_utf8(value).expect("it is ASCII")
}
