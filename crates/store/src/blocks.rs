//! What both kinds of encoded filter have in common: a header, and a block of bytes for each sub-filter.

use crate::FilterDecodeError;

/// The lengths that a header implies.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) header_len: usize,
    pub(crate) block_lens: Box<[usize]>,
    /// Further bytes that a block takes in memory.
    pub(crate) padding: usize,
}

impl Layout {
    /// Copies the blocks of a whole encoded filter.
    pub(crate) fn blocks_of(&self, bytes: &[u8]) -> Result<Vec<Vec<u8>>, FilterDecodeError> {
        let mut rest = &bytes[self.header_len..];
        let mut blocks = Vec::new();
        for len in &self.block_lens {
            let data = rest.split_off(..*len).ok_or(FilterDecodeError::Truncated)?;
            let mut block = Vec::with_capacity(len + self.padding);
            block.extend_from_slice(data);
            blocks.push(block);
        }
        if rest.is_empty() { Ok(blocks) } else { Err(FilterDecodeError::Trailing) }
    }
}

/// Appends up to `len` bytes of the header and the blocks, from `offset` on.
pub(crate) fn encode_range<'a>(
    header: &'a [u8],
    blocks: impl Iterator<Item = &'a [u8]> + Clone,
    offset: usize,
    len: usize,
    out: &mut Vec<u8>,
) {
    let parts = std::iter::once(header).chain(blocks);
    let end = offset.saturating_add(len).min(parts.clone().map(<[u8]>::len).sum());
    out.reserve(end.saturating_sub(offset));
    let mut begin = 0;
    for part in parts {
        let from = offset.max(begin);
        let to = end.min(begin + part.len());
        if from < to {
            out.extend_from_slice(&part[from - begin..to - begin]);
        }
        begin += part.len();
    }
}
