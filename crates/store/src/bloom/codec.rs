//! Encoding and decoding of Bloom filters: docs/internals/formats/bloom.md.
//!
//! The header determines the total size, so a reader knows it from the first piece, and every length is
//! checked against the input before allocation. There is no checksum: the enclosing format has one.

use super::config::{BloomConfig, Shape};
use super::{BloomFilter, ENCODED_BYTES_MAX, SUB_FILTERS_MAX, SubFilter};
use crate::FilterDecodeError;
use crate::blocks::{Layout, encode_range};

/// First byte of every encoded Bloom filter.
pub(crate) const FORMAT: u8 = 0x41;
/// Bytes before the first array.
pub(super) const HEADER_BYTES: usize = 25;

impl BloomFilter {
    /// Bytes that [`BloomFilter::encode`] appends.
    pub fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.sub_filters.iter().map(|part| part.bits.len()).sum::<usize>()
    }

    /// Appends the filter. Filters that saw the same operations give the same bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_range(0, usize::MAX, out);
    }

    /// Appends up to `len` bytes of the encoded filter from `offset` on; nothing beyond its end.
    ///
    /// The pieces make one filter only if it did not change between them.
    pub fn encode_range(&self, offset: usize, len: usize, out: &mut Vec<u8>) {
        encode_range(&self.header(), self.sub_filters.iter().map(|part| &*part.bits), offset, len, out);
    }

    /// Reads a filter from exactly these bytes.
    /// Fails when the bytes are invalid. Corruption that leaves a valid filter is not detected here.
    pub fn decode(bytes: &[u8]) -> Result<BloomFilter, FilterDecodeError> {
        BloomFilter::from_blocks(bytes, &mut BloomFilter::layout(bytes)?.blocks_of(bytes)?)
    }

    /// Takes the blocks of the header's layout, unless it fails.
    pub(crate) fn from_blocks(
        header: &[u8],
        blocks: &mut Vec<Vec<u8>>,
    ) -> Result<BloomFilter, FilterDecodeError> {
        let (header, _) = Header::read(header)?;
        let capacity = header.shapes.iter().map(|shape| shape.capacity).sum();
        let mut sub_filters = Vec::with_capacity(blocks.len());
        sub_filters.extend(
            blocks.drain(..).zip(header.shapes).map(|(bits, shape)| SubFilter { bits: bits.into(), shape }),
        );
        Ok(BloomFilter { config: header.config, sub_filters, items: header.items, capacity })
    }

    /// The empty filter with this header.
    pub(crate) fn decode_empty(bytes: &[u8]) -> Result<BloomFilter, FilterDecodeError> {
        let (header, rest) = Header::read(bytes)?;
        if !rest.is_empty() {
            return Err(FilterDecodeError::Trailing);
        }
        if header.shapes.len() > 1 || header.items > 0 {
            return Err(FilterDecodeError::Invalid("number of items"));
        }
        Ok(BloomFilter::new(header.config))
    }

    /// That of the filter which begins with these bytes.
    pub(crate) fn layout(bytes: &[u8]) -> Result<Layout, FilterDecodeError> {
        let (header, rest) = Header::read(bytes)?;
        Ok(Layout {
            header_len: bytes.len() - rest.len(),
            block_lens: header.shapes.iter().map(|shape| shape.bytes).collect(),
            padding: 0,
        })
    }

    /// What precedes the arrays of the encoded filter.
    pub(crate) fn header(&self) -> Vec<u8> {
        header(self.config, self.sub_filters.len(), self.items)
    }
}

pub(super) fn header(config: BloomConfig, sub_filters: usize, items: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_BYTES);
    out.push(FORMAT);
    out.extend_from_slice(&config.expansion.to_le_bytes());
    out.extend_from_slice(&config.bits_per_item.to_le_bytes());
    out.extend_from_slice(&config.capacity.to_le_bytes());
    out.extend_from_slice(&(sub_filters as u16).to_le_bytes());
    out.extend_from_slice(&items.to_le_bytes());
    out
}

/// Everything before the arrays.
struct Header {
    config: BloomConfig,
    items: u64,
    /// One per sub-filter; together they fit the size limit.
    shapes: Vec<Shape>,
}

impl Header {
    fn read(mut bytes: &[u8]) -> Result<(Header, &[u8]), FilterDecodeError> {
        let input = &mut bytes;
        let [format] = array(input)?;
        if format != FORMAT {
            return Err(FilterDecodeError::Format(format));
        }
        let expansion = u16::from_le_bytes(array(input)?);
        let bits_per_item = u32::from_le_bytes(array(input)?);
        let capacity = u64::from_le_bytes(array(input)?);
        let sub_filters = usize::from(u16::from_le_bytes(array(input)?));
        let items = u64::from_le_bytes(array(input)?);
        let config = BloomConfig::from_parts(capacity, bits_per_item, expansion)
            .ok_or(FilterDecodeError::Invalid("size"))?;
        if !(1..=SUB_FILTERS_MAX).contains(&sub_filters) {
            return Err(FilterDecodeError::Invalid("number of sub-filters"));
        }
        let shapes =
            shapes(config, sub_filters).ok_or(FilterDecodeError::Invalid("number of sub-filters"))?;
        // All but the newest are full, and the newest has an item unless it is the only one.
        let capacity: u64 = shapes.iter().map(|shape| shape.capacity).sum();
        let older = capacity - shapes.last().map_or(0, |newest| newest.capacity);
        if items > capacity || items < older || (sub_filters > 1 && items == older) {
            return Err(FilterDecodeError::Invalid("number of items"));
        }
        Ok((Header { config, items, shapes }, bytes))
    }
}

/// The shapes of `sub_filters` sub-filters; `None` if they exceed the size limit.
fn shapes(config: BloomConfig, sub_filters: usize) -> Option<Vec<Shape>> {
    let mut shape = config.first();
    let mut shapes = vec![shape];
    let mut encoded_len = HEADER_BYTES + shape.bytes;
    while shapes.len() < sub_filters {
        shape = config.after(shape)?;
        encoded_len += shape.bytes;
        if encoded_len > ENCODED_BYTES_MAX {
            return None;
        }
        shapes.push(shape);
    }
    Some(shapes)
}

fn array<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], FilterDecodeError> {
    let (taken, rest) = input.split_first_chunk().ok_or(FilterDecodeError::Truncated)?;
    *input = rest;
    Ok(*taken)
}
