//! A slab whose ids carry a generation, so that a stale id never finds a later entry.

/// A slab index, with a generation that detects reuse of the index.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SlabId {
    /// Index in the slab.
    pub index: u32,
    /// Serial number of the entry.
    pub generation: u32,
}

impl SlabId {
    /// The id as a number, which names a request on a link.
    #[inline]
    pub(crate) fn to_bits(self) -> u64 {
        u64::from(self.index) << 32 | u64::from(self.generation)
    }

    #[inline]
    pub(crate) fn from_bits(bits: u64) -> SlabId {
        SlabId { index: (bits >> 32) as u32, generation: bits as u32 }
    }
}

/// Keyed slab with generations.
#[derive(Debug)]
pub(crate) struct Slab<T> {
    slab: slab::Slab<(u32, T)>,
    generation: u32,
}

impl<T> Default for Slab<T> {
    fn default() -> Slab<T> {
        Slab::new()
    }
}

impl<T> Slab<T> {
    pub(crate) fn new() -> Slab<T> {
        Slab { slab: slab::Slab::new(), generation: 0 }
    }

    #[inline(always)]
    pub(crate) fn insert(&mut self, value: T) -> SlabId {
        self.generation = self.generation.wrapping_add(1);
        let index = self.slab.insert((self.generation, value));
        SlabId { index: u32::try_from(index).expect("fewer than 2^32 entries"), generation: self.generation }
    }

    /// The id that the next insert will return.
    pub(crate) fn next_key(&self) -> SlabId {
        let index = u32::try_from(self.slab.vacant_key()).expect("fewer than 2^32 entries");
        SlabId { index, generation: self.generation.wrapping_add(1) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slab.is_empty()
    }

    pub(crate) fn get_mut(&mut self, key: SlabId) -> Option<&mut T> {
        let (generation, value) = self.slab.get_mut(key.index as usize)?;
        (*generation == key.generation).then_some(value)
    }

    pub(crate) fn get(&self, key: SlabId) -> Option<&T> {
        let (generation, value) = self.slab.get(key.index as usize)?;
        (*generation == key.generation).then_some(value)
    }

    #[inline(always)]
    pub(crate) fn remove(&mut self, key: SlabId) -> Option<T> {
        self.get(key)?;
        Some(self.slab.remove(key.index as usize).1)
    }

    pub(crate) fn len(&self) -> usize {
        self.slab.len()
    }

    pub(crate) fn keys(&self) -> Vec<SlabId> {
        self.slab
            .iter()
            .map(|(index, (generation, _))| SlabId {
                index: u32::try_from(index).expect("fewer than 2^32 entries"),
                generation: *generation,
            })
            .collect()
    }
}
