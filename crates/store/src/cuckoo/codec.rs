//! Encoding and decoding of cuckoo filters: docs/internals/formats/cuckoo.md.
//!
//! The header determines the total size, so a reader knows it from the first piece, and every length is
//! checked against the input before allocation. There is no checksum: the enclosing format has one.

use super::buckets::{Buckets, PADDING_BYTES};
use super::config::{BUCKETS_MAX, CuckooConfig, FINGERPRINT_BITS_MAX, FINGERPRINT_BITS_MIN};
use super::sub_filter::SubFilter;
use super::{CuckooFilter, ENCODED_BYTES_MAX, SUB_FILTERS_MAX, extra_bits};
use crate::FilterDecodeError;
use crate::blocks::{Layout, encode_range};

/// First byte of every encoded cuckoo filter.
pub(crate) const FORMAT: u8 = 1;
/// Bytes that give a sub-filter's number of buckets.
const COUNT_BYTES: usize = size_of::<u32>();
/// More deletes than this are never reached in practice.
const PLAUSIBLE_DELETES_MAX: u64 = 1 << 60;

impl CuckooFilter {
    /// Whether a header that comes without a checksum is valid, and has a count of deletes that use can reach.
    pub fn is_plausible_header(bytes: &[u8]) -> bool {
        Header::read(bytes).is_ok_and(|(header, _)| header.deleted <= PLAUSIBLE_DELETES_MAX)
    }

    /// Bytes that [`CuckooFilter::encode`] appends.
    pub fn encoded_len(&self) -> usize {
        self.header().len() + self.sub_filters.iter().map(|part| part.data().len()).sum::<usize>()
    }

    /// Appends the filter. Filters that saw the same operations give the same bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_range(0, usize::MAX, out);
    }

    /// Appends up to `len` bytes of the encoded filter from `offset` on; nothing beyond its end.
    ///
    /// The pieces make one filter only if it did not change between them.
    pub fn encode_range(&self, offset: usize, len: usize, out: &mut Vec<u8>) {
        encode_range(&self.header(), self.sub_filters.iter().map(SubFilter::data), offset, len, out);
    }

    /// Reads a filter from exactly these bytes.
    /// Fails when the bytes are invalid. Corruption that leaves a valid filter is not detected here.
    pub fn decode(bytes: &[u8]) -> Result<CuckooFilter, FilterDecodeError> {
        CuckooFilter::from_blocks(bytes, &mut CuckooFilter::layout(bytes)?.blocks_of(bytes)?)
    }

    /// Takes the blocks of the header's layout, unless it fails.
    pub(crate) fn from_blocks(
        header: &[u8],
        blocks: &mut Vec<Vec<u8>>,
    ) -> Result<CuckooFilter, FilterDecodeError> {
        let (header, _) = Header::read(header)?;
        let mut sub_filters = Vec::with_capacity(blocks.len());
        let mut are_valid = true;
        for (block, (extra_bits, buckets)) in blocks.drain(..).zip(header.sub_filters()) {
            let (part, is_valid) =
                SubFilter::from_data(block, buckets, header.config.fingerprint_bits, extra_bits);
            sub_filters.push(part);
            are_valid &= is_valid;
        }
        if !are_valid {
            blocks.extend(sub_filters.into_iter().map(|part| part.data().to_vec()));
            return Err(FilterDecodeError::Invalid("fingerprint"));
        }
        Ok(CuckooFilter { config: header.config, sub_filters, deleted: header.deleted })
    }

    /// The empty filter with this header.
    pub(crate) fn decode_empty(bytes: &[u8]) -> Result<CuckooFilter, FilterDecodeError> {
        let (header, rest) = Header::read(bytes)?;
        if !rest.is_empty() {
            return Err(FilterDecodeError::Trailing);
        }
        if header.buckets.len() > 1 || header.deleted > 0 {
            return Err(FilterDecodeError::Invalid("number of sub-filters"));
        }
        Ok(CuckooFilter::new(header.config))
    }

    /// That of the filter which begins with these bytes.
    pub(crate) fn layout(bytes: &[u8]) -> Result<Layout, FilterDecodeError> {
        let (header, rest) = Header::read(bytes)?;
        Ok(Layout {
            header_len: bytes.len() - rest.len(),
            block_lens: header.block_lens().collect(),
            padding: PADDING_BYTES,
        })
    }

    /// What precedes the packed buckets of the encoded filter.
    pub(crate) fn header(&self) -> Vec<u8> {
        header(self.config, self.deleted, self.sub_filters.iter().map(SubFilter::buckets))
    }
}

/// Bytes that a sub-filter adds to an encoded filter.
pub(super) fn encoded_len_of_one(buckets: u32, bits: u32) -> usize {
    COUNT_BYTES + Buckets::data_bytes(buckets, bits)
}

pub(super) fn header(
    config: CuckooConfig,
    deleted: u64,
    buckets: impl ExactSizeIterator<Item = u32>,
) -> Vec<u8> {
    let mut out = vec![FORMAT, config.fingerprint_bits as u8, buckets.len() as u8];
    out.extend_from_slice(&config.expansion.to_le_bytes());
    out.extend_from_slice(&deleted.to_le_bytes());
    buckets.for_each(|count| out.extend_from_slice(&count.to_le_bytes()));
    out
}

/// Everything before the packed buckets.
struct Header {
    config: CuckooConfig,
    deleted: u64,
    /// Of each sub-filter; their sum is at most [`BUCKETS_MAX`].
    buckets: Vec<u32>,
}

impl Header {
    fn read(mut bytes: &[u8]) -> Result<(Header, &[u8]), FilterDecodeError> {
        let whole_len = bytes.len();
        let input = &mut bytes;
        let [format] = array(input)?;
        if format != FORMAT {
            return Err(FilterDecodeError::Format(format));
        }
        let [bits, sub_filters] = array(input)?.map(u32::from);
        if !(FINGERPRINT_BITS_MIN..=FINGERPRINT_BITS_MAX).contains(&bits) {
            return Err(FilterDecodeError::Invalid("width of fingerprints"));
        }
        let sub_filters = sub_filters as usize;
        if !(1..=SUB_FILTERS_MAX).contains(&sub_filters) {
            return Err(FilterDecodeError::Invalid("number of sub-filters"));
        }
        let expansion = u16::from_le_bytes(array(input)?);
        // Any count is valid: one at a limit would make the filter unreadable with its next delete.
        let deleted = u64::from_le_bytes(array(input)?);
        let mut buckets: Vec<u32> = Vec::with_capacity(sub_filters);
        let mut total = 0u64;
        for _ in 0..sub_filters {
            let count = u32::from_le_bytes(array(input)?);
            let follows = match buckets.last() {
                None => count > 0,
                Some(&before) => {
                    expansion > 0
                        && (count == before || u64::from(count) == u64::from(before) * u64::from(expansion))
                }
            };
            total += u64::from(count);
            if !follows || total > u64::from(BUCKETS_MAX) {
                return Err(FilterDecodeError::Invalid("number of buckets"));
            }
            buckets.push(count);
        }
        let first = buckets.first().copied().ok_or(FilterDecodeError::Truncated)?;
        let config = CuckooConfig { buckets: first, fingerprint_bits: bits, expansion };
        let header = Header { config, deleted, buckets };
        if whole_len - bytes.len() + header.block_lens().sum::<usize>() > ENCODED_BYTES_MAX {
            return Err(FilterDecodeError::Invalid("number of buckets"));
        }
        Ok((header, bytes))
    }

    /// Of each sub-filter: how many bits wider than the first, and its buckets.
    fn sub_filters(&self) -> impl Iterator<Item = (u32, u32)> {
        let base_bits = self.config.fingerprint_bits;
        self.buckets.iter().enumerate().map(move |(index, &buckets)| (extra_bits(base_bits, index), buckets))
    }

    /// Bytes of each sub-filter's packed buckets.
    fn block_lens(&self) -> impl Iterator<Item = usize> {
        let base_bits = self.config.fingerprint_bits;
        self.sub_filters().map(move |(extra, buckets)| Buckets::data_bytes(buckets, base_bits + extra))
    }
}

fn array<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], FilterDecodeError> {
    let (taken, rest) = input.split_first_chunk().ok_or(FilterDecodeError::Truncated)?;
    *input = rest;
    Ok(*taken)
}
