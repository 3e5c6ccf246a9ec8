//! The one change of a JSON document: a splice of an array, an object or a string in it.

use crate::Corrupt;
use crate::varint::{Reader, write_bytes, write_varint};

/// Replaces a range of an array's elements, an object's members or a string's bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JsonSplice<'a> {
    /// The document's number of splices so far; at another revision this one does nothing.
    pub revision: u64,
    /// The way from the root to the value: the position in each array or object, little-endian.
    pub path: &'a [[u8; 4]],
    /// The first that is replaced.
    pub index: u32,
    /// How many are replaced.
    pub removed: u32,
    /// A packed value of the same type, whose content replaces them.
    pub part: &'a [u8],
}

impl<'a> JsonSplice<'a> {
    /// Flipped in the revision of a splice that brings a part of a copy, and so does not count as one.
    pub const PART: u64 = 1 << 63;

    /// Whether it inserts nothing: a packed value without content is one byte.
    pub(crate) fn only_removes(&self) -> bool {
        self.part.len() == 1
    }

    pub(crate) fn encode(&self, key: &[u8], out: &mut Vec<u8>) {
        write_bytes(out, key);
        for number in [self.revision, self.index.into(), self.removed.into()] {
            write_varint(out, number);
        }
        write_bytes(out, self.path.as_flattened());
        write_bytes(out, self.part);
    }

    /// Reads what follows the key.
    pub(crate) fn read(reader: &mut Reader<'a>) -> Result<JsonSplice<'a>, Corrupt> {
        let revision = reader.varint()?;
        let (Ok(index), Ok(removed)) = (reader.varint()?.try_into(), reader.varint()?.try_into()) else {
            return Err(reader.corrupt("splice beyond the largest document"));
        };
        let (path, []) = reader.bytes()?.as_chunks() else {
            return Err(reader.corrupt("part of a position"));
        };
        Ok(JsonSplice { revision, path, index, removed, part: reader.bytes()? })
    }
}
