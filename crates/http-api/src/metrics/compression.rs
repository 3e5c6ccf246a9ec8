//! The metrics of compression.

use super::text::{Kind, Text};
use commands::info::MemoryInfo;

pub(super) fn write(text: &mut Text, memory: &MemoryInfo) {
    let compression = &memory.compression;
    let plain = memory.dataset + compression.values.saved_bytes();
    for (name, help, value) in [
        (
            "hypercache_memory_plain_bytes",
            "What hypercache_memory_bytes would be without compression.",
            plain,
        ),
        (
            "hypercache_compressed_keys",
            "Keys on this node whose value is compressed.",
            compression.values.keys,
        ),
        (
            "hypercache_compression_hot_bytes",
            "Values that are plain because they are in frequent use.",
            compression.hot_bytes,
        ),
        (
            "hypercache_compression_reducible_bytes",
            "About how much memory compression can still free.",
            compression.reducible_bytes,
        ),
        (
            "hypercache_compression_dictionary_bytes",
            "Memory of the dictionaries.",
            compression.dictionary_bytes,
        ),
    ] {
        text.one(name, Kind::Gauge, help, value);
    }
}
