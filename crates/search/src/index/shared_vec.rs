//! An array whose copies share all chunks that neither has changed.

use std::sync::Arc;

const CHUNK_LEN: usize = 256;
const CHUNKS_LEN: usize = 256;

type Chunk<T> = Arc<[T; CHUNK_LEN]>;

/// Each item has the default value until it is changed. With two levels of chunks, a copy costs a pointer for every
/// 65,536 items.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedVec<T>(Vec<Arc<Vec<Chunk<T>>>>);

impl<T: Copy + Default> SharedVec<T> {
    #[inline]
    pub(crate) fn get(&self, at: usize) -> T {
        let chunk =
            self.0.get(at / CHUNK_LEN / CHUNKS_LEN).and_then(|it| it.get(at / CHUNK_LEN % CHUNKS_LEN));
        chunk.map_or_else(T::default, |chunk| chunk[at % CHUNK_LEN])
    }

    pub(crate) fn get_mut(&mut self, at: usize) -> &mut T {
        let chunks = grown(&mut self.0, at / CHUNK_LEN / CHUNKS_LEN, Vec::new);
        &mut grown(chunks, at / CHUNK_LEN % CHUNKS_LEN, || [T::default(); CHUNK_LEN])[at % CHUNK_LEN]
    }
}

/// One item, which is created or copied if need be.
fn grown<T: Clone>(all: &mut Vec<Arc<T>>, at: usize, new: impl Fn() -> T) -> &mut T {
    if all.len() <= at {
        all.resize_with(at + 1, || Arc::new(new()));
    }
    Arc::make_mut(&mut all[at])
}
