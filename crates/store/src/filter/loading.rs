//! A filter that arrives in pieces. They fill the blocks that its sub-filters will have, so it never exists twice.

use super::{Filter, FilterKind, NoFilter};
use crate::blocks::{Layout, encode_range};
use crate::bloom::BloomFilter;
use crate::cuckoo::CuckooFilter;
use crate::defrag::{Mover, Relocate};
use crate::memory::{allocation_bytes, slice_bytes};

/// A block grows by this factor up to its final size, which a header alone must not allocate.
const GROWTH: usize = 8;

/// A prefix of an encoded filter, with at least its header.
#[derive(Debug)]
pub struct Loading {
    header: Box<[u8]>,
    layout: Box<Layout>,
    blocks: Vec<Vec<u8>>,
}

impl Loading {
    pub(super) fn of_prefix(bytes: &[u8]) -> Result<Loading, NoFilter> {
        let layout = match FilterKind::of_encoded(bytes).ok_or(NoFilter)? {
            FilterKind::Cuckoo => CuckooFilter::layout(bytes),
            FilterKind::Bloom => BloomFilter::layout(bytes),
        };
        let layout = Box::new(layout.map_err(|_| NoFilter)?);
        let (header, rest) = bytes.split_at(layout.header_len);
        let mut loading =
            Loading { header: header.into(), blocks: vec![Vec::new(); layout.block_lens.len()], layout };
        loading.append(rest)?;
        Ok(loading)
    }

    /// A whole filter, as it was when it had `len` bytes.
    pub(super) fn of_filter(filter: &Filter, len: usize) -> Loading {
        let mut bytes = Vec::new();
        filter.encode_range(0, len, &mut bytes);
        Loading::of_prefix(&bytes).expect("it was loaded from these bytes")
    }

    /// Which commands the filter will belong to.
    pub fn kind(&self) -> FilterKind {
        FilterKind::of_encoded(&self.header).expect("a header was read from these bytes")
    }

    /// Bytes that are there.
    pub fn loaded_len(&self) -> usize {
        self.header.len() + self.blocks.iter().map(Vec::len).sum::<usize>()
    }

    /// Bytes of the header.
    pub fn header_len(&self) -> usize {
        self.header.len()
    }

    /// Bytes that the whole filter has.
    pub fn whole_len(&self) -> usize {
        self.header.len() + self.layout.block_lens.iter().sum::<usize>()
    }

    pub(super) fn header(&self) -> &[u8] {
        &self.header
    }

    pub(super) fn encode_range(&self, offset: usize, len: usize, out: &mut Vec<u8>) {
        encode_range(&self.header, self.blocks.iter().map(Vec::as_slice), offset, len, out);
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let blocks: usize = self.blocks.iter().map(|block| allocation_bytes(block.capacity())).sum();
        let lists = slice_bytes::<Vec<u8>>(self.blocks.len()) + slice_bytes::<usize>(self.blocks.len());
        allocation_bytes(self.header.len()) + allocation_bytes(size_of::<Layout>()) + lists + blocks
    }

    /// Fails, and changes nothing, if the piece is too long.
    pub(super) fn append(&mut self, mut piece: &[u8]) -> Result<(), NoFilter> {
        if piece.len() > self.whole_len() - self.loaded_len() {
            return Err(NoFilter);
        }
        for (block, whole_len) in self.blocks.iter_mut().zip(&self.layout.block_lens) {
            let (own, rest) = piece.split_at(piece.len().min(whole_len - block.len()));
            block.reserve_exact(
                capacity_for(block.len() + own.len(), whole_len + self.layout.padding) - block.len(),
            );
            block.extend_from_slice(own);
            piece = rest;
        }
        Ok(())
    }

    pub(super) fn truncate(&mut self, len: usize) {
        let mut left = len - self.header.len();
        for (block, whole_len) in self.blocks.iter_mut().zip(&self.layout.block_lens) {
            block.truncate(left);
            block.shrink_to(capacity_for(block.len(), whole_len + self.layout.padding));
            left -= block.len();
        }
    }

    /// Gives up its blocks to the filter, if all bytes are there. Fails, and keeps them, if they are no filter.
    pub(super) fn complete(&mut self) -> Result<Option<Filter>, NoFilter> {
        if self.loaded_len() < self.whole_len() {
            return Ok(None);
        }
        let whole = match self.kind() {
            FilterKind::Cuckoo => {
                CuckooFilter::from_blocks(&self.header, &mut self.blocks).map(Filter::Cuckoo)
            }
            FilterKind::Bloom => BloomFilter::from_blocks(&self.header, &mut self.blocks).map(Filter::Bloom),
        };
        whole.map(Some).map_err(|_| NoFilter)
    }
}

fn capacity_for(len: usize, last: usize) -> usize {
    let capacities = std::iter::successors(Some(last), |it| (*it > 0).then_some(it / GROWTH));
    capacities.take_while(|capacity| *capacity >= len).last().unwrap_or(last)
}

impl Relocate for Loading {
    fn relocate(&mut self, mover: &mut Mover) {
        self.blocks.iter_mut().for_each(|block| mover.vec(block));
    }
}
