//! A key's attributes: what it has besides its value and expiry time.

use crate::varint::{Reader, write_bytes, write_varint};
use crate::{Corrupt, Elements, ElementsBuilder};
use stdx::Wall;

/// Most tags of one key.
pub const TAGS_MAX: usize = 1_024;

/// The expiry time of a key that was invalidated or has gone stale. It has passed on every clock, and no
/// command can set it.
pub const INVALIDATED: Wall = Wall(0);

/// Tags, content type, stale window, and where the TTL came from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Attributes<'a> {
    /// Distinct, and at most [`TAGS_MAX`].
    pub tags: Elements<'a>,
    /// Empty for none.
    pub content_type: &'a [u8],
    /// How long the value is kept as a stale one after its expiry time.
    pub stale_ms: u64,
    /// The TTL is the default of a store, and no client has set it.
    pub has_default_ttl: bool,
}

/// [`Attributes`] that borrow nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OwnedAttributes {
    /// Distinct, and at most [`TAGS_MAX`].
    pub tags: ElementsBuilder,
    /// Empty for none.
    pub content_type: Vec<u8>,
    /// How long the value is kept as a stale one after its expiry time.
    pub stale_ms: u64,
    /// The TTL is the default of a store, and no client has set it.
    pub has_default_ttl: bool,
}

impl OwnedAttributes {
    /// As an effect carries them.
    pub fn borrowed(&self) -> Attributes<'_> {
        Attributes {
            tags: self.tags.elements(),
            content_type: &self.content_type,
            stale_ms: self.stale_ms,
            has_default_ttl: self.has_default_ttl,
        }
    }
}

impl<'a> Attributes<'a> {
    /// Whether a client has given any of them.
    pub fn are_given(&self) -> bool {
        !self.tags.is_empty() || !self.content_type.is_empty() || self.stale_ms > 0
    }

    /// Appends those that clients give, encoded.
    pub fn encode(&self, out: &mut Vec<u8>) {
        write_varint(out, self.stale_ms);
        write_bytes(out, self.content_type);
        self.tags.encode(out);
    }

    /// Reads exactly what [`Attributes::encode`] wrote.
    pub fn decode(bytes: &'a [u8]) -> Result<Attributes<'a>, Corrupt> {
        let mut reader = Reader::new(bytes);
        let attributes = Attributes::read(&mut reader)?;
        if reader.is_empty() { Ok(attributes) } else { Err(reader.corrupt("bytes after the attributes")) }
    }

    pub(crate) fn read(reader: &mut Reader<'a>) -> Result<Attributes<'a>, Corrupt> {
        let stale_ms = reader.varint()?;
        let content_type = reader.bytes()?;
        let tags = Elements::read(reader)?;
        if tags.len() > TAGS_MAX {
            return Err(reader.corrupt("too many tags"));
        }
        Ok(Attributes { tags, content_type, stale_ms, has_default_ttl: false })
    }
}
