//! Traces: zstd-compressed, headerless 20-byte records, `u32 time_s | u64 key | u32 size | u32 ttl_s` (LE).
//!
//! TTLs are ignored, as they were by the reference simulators.

use harness::Result;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

const RECORD_BYTES: usize = 20;

/// One request of a trace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Request {
    /// Numbered by first appearance.
    pub(crate) key: u64,
    /// Bytes of its value; 1 where the source has no sizes.
    pub(crate) bytes: u32,
}

/// `HYPERCACHE_TRACES`, or `shared/traces` beside the checkout.
pub(crate) fn directory() -> PathBuf {
    let beside = || harness::context::repository_root().with_file_name("shared").join("traces");
    std::env::var_os("HYPERCACHE_TRACES").map_or_else(beside, PathBuf::from)
}

/// All requests of a trace.
pub(crate) fn read(path: &Path) -> Result<Vec<Request>> {
    read_first(path, u64::MAX)
}

/// At most `count` requests from the start of a trace.
pub(crate) fn read_first(path: &Path, count: u64) -> Result<Vec<Request>> {
    let file = File::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let decoder = zstd::Decoder::with_buffer(BufReader::new(file))
        .map_err(|error| format!("{}: {error}", path.display()))?;
    let mut bytes = Vec::new();
    decoder.take(count.saturating_mul(RECORD_BYTES as u64)).read_to_end(&mut bytes)?;
    Ok(requests(&bytes))
}

fn requests(bytes: &[u8]) -> Vec<Request> {
    let (records, _) = bytes.as_chunks::<RECORD_BYTES>();
    records.iter().filter_map(request).collect()
}

fn request(record: &[u8; RECORD_BYTES]) -> Option<Request> {
    let key = u64::from_le_bytes(*record.get(4..)?.first_chunk()?);
    let bytes = u32::from_le_bytes(*record.get(12..)?.first_chunk()?);
    Some(Request { key, bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_little_endian() {
        let mut bytes = 7u32.to_le_bytes().to_vec();
        bytes.extend(0x0102_0304_0506u64.to_le_bytes());
        bytes.extend(99u32.to_le_bytes());
        bytes.extend(60u32.to_le_bytes());
        assert_eq!(requests(&bytes), [Request { key: 0x0102_0304_0506, bytes: 99 }]);
    }
}
