//! The two codecs, and a dictionary for both.

use super::{lz4, zstd};
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

thread_local! {
    static CODEC_BYTES: Cell<u64> = const { Cell::new(0) };
}

/// The plain bytes that this thread has compressed or decompressed: a cost that tests can count.
pub fn codec_bytes() -> u64 {
    CODEC_BYTES.get()
}

/// How values are compressed, in the order of their sizes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Codec {
    /// For size.
    #[default]
    Zstd,
    /// For speed. It takes a third of the time, and its values are about half as large again.
    Lz4,
}

impl Codec {
    /// Appends the compressed form of `plain`.
    pub(super) fn compress(self, plain: &[u8], dictionary: Option<&Dictionary>, out: &mut Vec<u8>) {
        CODEC_BYTES.set(CODEC_BYTES.get() + plain.len() as u64);
        match self {
            Codec::Zstd => zstd::compress(plain, dictionary.map(|it| &it.for_zstd), out),
            Codec::Lz4 => lz4::compress(plain, dictionary.map(|it| &it.for_lz4), out),
        }
    }

    /// The `len` bytes that [`Codec::compress`] was given.
    pub(super) fn decompress(
        self,
        compressed: &[u8],
        len: usize,
        dictionary: Option<&Dictionary>,
    ) -> Vec<u8> {
        /// Both copy in wide steps only while those cannot pass the end of the buffer.
        const SLACK_BYTES: usize = 64;
        CODEC_BYTES.set(CODEC_BYTES.get() + len as u64);
        let mut plain = Vec::with_capacity(len + SLACK_BYTES);
        match self {
            Codec::Zstd => zstd::decompress(compressed, dictionary.map(|it| &it.for_zstd), &mut plain),
            Codec::Lz4 => lz4::decompress(compressed, dictionary.map(|it| &it.for_lz4), &mut plain),
        }
        assert_eq!(plain.len(), len, "a value keeps its dictionary");
        plain
    }
}

/// The dictionaries of a node that have not been freed.
#[derive(Debug, Default)]
pub(super) struct DictionaryTotals {
    pub(super) len: AtomicU64,
    pub(super) bytes: AtomicU64,
}

/// A dictionary, prepared for both codecs.
pub(crate) struct Dictionary {
    for_zstd: zstd::Prepared,
    for_lz4: lz4::Prepared,
    totals: Arc<DictionaryTotals>,
}

impl Dictionary {
    /// Trains on values that lie one after another, with these lengths. `None` if they are too few or too short.
    pub(super) fn train(
        values: &[u8],
        lens: &[usize],
        bytes_max: usize,
        totals: &Arc<DictionaryTotals>,
    ) -> Option<Dictionary> {
        let content: Arc<[u8]> = zstd::train(values, lens, bytes_max)?.into();
        let (for_lz4, for_zstd) = (lz4::Prepared::new(Arc::clone(&content)), zstd::Prepared::new(content)?);
        let dictionary = Dictionary { for_zstd, for_lz4, totals: Arc::clone(totals) };
        totals.len.fetch_add(1, Relaxed);
        totals.bytes.fetch_add(dictionary.memory_bytes(), Relaxed);
        Some(dictionary)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.for_zstd.memory_bytes() + self.for_lz4.index_bytes()) as u64
    }
}

impl Drop for Dictionary {
    fn drop(&mut self) {
        self.totals.len.fetch_sub(1, Relaxed);
        self.totals.bytes.fetch_sub(self.memory_bytes(), Relaxed);
    }
}

/// Each is equal only to itself.
impl PartialEq for Dictionary {
    fn eq(&self, other: &Dictionary) -> bool {
        std::ptr::eq(self, other)
    }
}

/// Without the content, which is users' data.
impl std::fmt::Debug for Dictionary {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Dictionary({} bytes)", self.memory_bytes())
    }
}
