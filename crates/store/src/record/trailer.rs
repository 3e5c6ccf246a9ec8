//! The optional trailer of a key record, with its labels and stale window. Records without one pay no byte.
//!
//! ```text
//! trailer: | label id (4) ... | stale window in ms (8), 0 (1): only if there is one |
//! packed:  the header's value length covers | value | trailer | trailer length (2) |
//! large:   the key's allocation is | key | trailer | trailer length (2) |
//! ```

use super::{DEFAULT_TTL, Payload, Record, TRAILER};
use effect::INVALIDATED;
use stdx::Wall;

const ID_BYTES: usize = size_of::<u32>();
/// No multiple of an id's size, so that the trailer's length tells whether there is a window.
const WINDOW_BYTES: usize = size_of::<u64>() + 1;

impl<O: Payload> Record<O> {
    #[inline]
    pub(crate) fn has_trailer(&self) -> bool {
        self.header().bits & TRAILER != 0
    }

    /// The ids of its tags and content type.
    pub(crate) fn label_ids(&self) -> impl Iterator<Item = u32> {
        self.trailer_parts().0.as_chunks().0.iter().map(|id| u32::from_le_bytes(*id))
    }

    /// How long it is kept after its expiry time.
    pub(crate) fn stale_ms(&self) -> u64 {
        self.trailer_parts().1.first_chunk().map_or(0, |window| u64::from_le_bytes(*window))
    }

    /// When active expiry has to look at it: at its expiry time or, once marked stale, at its window's end.
    #[inline]
    pub(crate) fn due_at(&self) -> Option<Wall> {
        self.expire_at().map(|at| if at == INVALIDATED { Wall(self.stale_ms()) } else { at })
    }

    /// Whether it has a trailer, or a default TTL.
    #[inline]
    pub(crate) fn has_attributes(&self) -> bool {
        self.header().bits & (TRAILER | DEFAULT_TTL) != 0
    }

    /// Replaces its attributes.
    pub(crate) fn set_attributes(&mut self, ids: &[u32], stale_ms: u64, has_default_ttl: bool) {
        let mut trailer: Vec<u8> = ids.iter().copied().flat_map(u32::to_le_bytes).collect();
        if stale_ms > 0 {
            trailer.extend_from_slice(&stale_ms.to_le_bytes());
            trailer.push(0);
        }

        self.set_trailer(&trailer);
        self.set_default_ttl(has_default_ttl);
    }

    /// Like [`Record::replace`] for a change in place: `new` takes over the attributes too.
    #[inline]
    pub(crate) fn rebuild(&mut self, mut new: Record<O>) -> Record<O> {
        if self.has_attributes() {
            new.set_trailer(self.trailer());
            new.set_default_ttl(self.has_default_ttl());
        }
        self.replace(new)
    }

    /// May clear the mark of a default TTL.
    fn set_trailer(&mut self, trailer: &[u8]) {
        if trailer.is_empty() && !self.has_trailer() {
            return;
        }
        let len = u16::try_from(trailer.len()).expect("the decoder and the commands bound the tags");
        let end: &[u8] = if len == 0 { &[] } else { &len.to_le_bytes() };
        let key_len = self.key().len();
        if let Some(large) = self.as_large_mut() {
            large.key = [&large.key[..key_len], trailer, end].concat().into();
        } else {
            let body = [self.stored(), trailer, end].concat();
            self.replace(Record::packed(self.key(), self.encoding(), &body, self.expire_at(), self.access()));
        }
        self.set_flag::<TRAILER>(len > 0);
    }

    fn trailer(&self) -> &[u8] {
        match self.as_large() {
            _ if !self.has_trailer() => &[],
            Some(large) => split(&large.key).1,
            None => split(self.body()).1,
        }
    }

    /// The ids and the window.
    fn trailer_parts(&self) -> (&[u8], &[u8]) {
        let trailer = self.trailer();
        let window_bytes = if trailer.len().is_multiple_of(ID_BYTES) { 0 } else { WINDOW_BYTES };
        trailer.split_at(trailer.len() - window_bytes)
    }
}

/// What comes before a trailer, and the trailer.
#[inline(never)]
pub(super) fn split(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (rest, len) = bytes.split_last_chunk().expect("a trailer ends with its length");
    rest.split_at(rest.len() - usize::from(u16::from_le_bytes(*len)))
}
