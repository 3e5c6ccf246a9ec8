//! The nodes that a walk has come to.

/// Most walks see fewer.
const USUAL_LEN: usize = 256;

pub(super) struct Seen {
    /// By id.
    bits: Vec<u64>,
    ids: Vec<u32>,
}

impl Seen {
    /// For the ids below `end`.
    pub(super) fn new(end: usize) -> Seen {
        Seen { bits: vec![0; end.div_ceil(64)], ids: Vec::with_capacity(USUAL_LEN) }
    }

    /// Forgets all, and sees this one.
    pub(super) fn restart(&mut self, from: u32) {
        self.ids.drain(..).for_each(|id| self.bits[id as usize / 64] = 0);
        self.insert_all(&[from]);
    }

    /// Returns those that are new.
    #[inline]
    pub(super) fn insert_all(&mut self, ids: &[u32]) -> &[u32] {
        let (start, mut len) = (self.ids.len(), 0);
        self.ids.extend_from_slice(ids);
        let (bits, fresh) = (&mut self.bits[..], &mut self.ids[start..]);
        // Without a branch, which no processor could predict.
        for &id in ids {
            let (word, bit) = (&mut bits[id as usize / 64], 1 << (id % 64));
            fresh[len] = id;
            len += usize::from(std::mem::replace(word, *word | bit) & bit == 0);
        }
        self.ids.truncate(start + len);
        &self.ids[start..]
    }
}
