//! JSON documents: packed bytes while they are small, a tree of chunks of such bytes when they are large.
//!
//! A small document is its revision and one packed value (`packed`), in its key's record. In a large one,
//! only the large strings, arrays and objects are nodes (`node`); all else stays packed in their chunks
//! (`container`). So a document takes about as much memory as its text, and a change rewrites one chunk.
//!
//! Every change is a [`JsonSplice`]. It names members by position, which is the same on all replicas because
//! objects keep their order. Paths are the business of the commands.

mod builder;
mod container;
mod names;
mod node;
mod packed;
pub(crate) mod parts;
#[cfg(test)]
pub(crate) mod tests;
pub mod text;
mod value;

pub use builder::{Builder, Limit};
pub use value::{Entries, EntryIter, Json};

use crate::defrag::{Mover, Relocate};
use crate::remains::Remains;
use crate::varint::{push_varint, split_varint};
use effect::{Elements, ElementsBuilder, JsonSplice};
use node::{Edit, Node};

/// Most levels of arrays and objects, as in RedisJSON.
pub const DEPTH_MAX: usize = 128;
/// Most bytes of a packed document. Its text is at most six times as long, and so fits a bulk string.
pub const DOCUMENT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A larger value becomes a node.
const PACKED_BYTES_MAX: usize = 3 * 1024;
/// About the size of one allocation of a large document.
pub const CHUNK_BYTES: usize = 1024;

/// A document in the store.
#[derive(Clone, Copy, Debug)]
pub struct JsonRef<'a>(Form<'a>);

#[derive(Clone, Copy, Debug)]
enum Form<'a> {
    Packed(&'a [u8]),
    Large(&'a Document),
}

impl<'a> JsonRef<'a> {
    pub(crate) fn packed(stored: &'a [u8]) -> JsonRef<'a> {
        JsonRef(Form::Packed(stored))
    }

    /// The number of splices so far, which the next one must carry.
    pub fn revision(&self) -> u64 {
        match self.0 {
            Form::Packed(stored) => split_stored(stored).0,
            Form::Large(document) => document.revision,
        }
    }

    /// The outermost value.
    pub fn root(&self) -> Json<'a> {
        match self.0 {
            Form::Packed(stored) => Json::of(split_stored(stored).1),
            Form::Large(document) => document.root.value(),
        }
    }

    pub(crate) fn push_whole(&self, elements: &mut ElementsBuilder) {
        elements.push(&self.revision().to_le_bytes());
        elements.push(&self.root().to_packed());
    }
}

/// The elements of the [`effect::Effect::SetCollection`] that makes a new document of a packed value.
pub fn new_whole(packed: &[u8]) -> [&[u8]; 2] {
    [&[0; 8], packed]
}

/// The value in the elements of an [`effect::Effect::SetCollection`], if they are a valid document.
pub fn root_of_whole(elements: Elements<'_>) -> Option<Json<'_>> {
    Json::checked(split_whole(elements)?.1)
}

fn split_whole(elements: Elements<'_>) -> Option<(u64, &[u8])> {
    let (revision, value) = elements.pairs().next()?;
    Some((u64::from_le_bytes(revision.try_into().ok()?), value))
}

/// Revision and value of a small document. A record that is being made has no bytes yet.
fn split_stored(stored: &[u8]) -> (u64, &[u8]) {
    split_varint(stored).map_or((0, stored), |(revision, value)| (revision as u64, value))
}

fn store(stored: &mut Vec<u8>, revision: u64, value: &[u8]) -> bool {
    let fits = value.len() <= PACKED_BYTES_MAX;
    if fits {
        stored.clear();
        push_varint(stored, revision as usize);
        stored.reserve_exact(value.len());
        stored.extend_from_slice(value);
    }
    fits
}

/// Makes a small document; false, with nothing changed, if it would not be small.
pub(crate) fn put_whole_packed(stored: &mut Vec<u8>, elements: Elements<'_>) -> bool {
    split_whole(elements).is_none_or(|(revision, value)| store(stored, revision, value))
}

/// Changes a small document; false, with nothing changed, if it would not stay small.
pub(crate) fn splice_packed(stored: &mut Vec<u8>, splice: JsonSplice<'_>) -> bool {
    let (revision, value) = split_stored(stored);
    let Some(edit) = Edit::of(splice, revision) else { return true };
    packed::spliced(value, splice.path, &edit).is_none_or(|value| store(stored, edit.revision, &value))
}

/// A large document, or a draft outside the store.
#[derive(Debug)]
pub struct Document {
    revision: u64,
    hash_seed: u64,
    root: Node,
}

/// The splice that reverts another.
#[derive(Debug)]
pub(crate) struct JsonUndo {
    path: Box<[[u8; 4]]>,
    index: u32,
    removed: u32,
    part: Vec<u8>,
}

impl Document {
    /// A document of a packed value, at revision 0. Clients must not know the seed.
    pub fn new(packed: &[u8], hash_seed: u64) -> Document {
        Document { revision: 0, hash_seed, root: Node::new(packed, hash_seed) }
    }

    pub(crate) fn from_stored(stored: &[u8], hash_seed: u64) -> Document {
        let (revision, value) = split_stored(stored);
        Document { revision, ..Document::new(value, hash_seed) }
    }

    /// A view for reading.
    pub fn view(&self) -> JsonRef<'_> {
        JsonRef(Form::Large(self))
    }

    /// Changes a draft.
    pub fn splice(&mut self, splice: JsonSplice<'_>) {
        self.apply(splice, &mut Vec::new());
    }

    pub(crate) fn put_whole(&mut self, elements: Elements<'_>) {
        if let Some((revision, value)) = split_whole(elements) {
            *self = Document { revision, ..Document::new(value, self.hash_seed) };
        }
    }

    /// Ignores a splice that does not fit: a log that is replayed over a later snapshot has such.
    pub(crate) fn apply(&mut self, splice: JsonSplice<'_>, remains: &mut Vec<Remains>) {
        if let Some(edit) = Edit::of(splice, self.revision)
            && self.root.splice(splice.path, &edit, remains).is_some()
        {
            self.revision = edit.revision;
        }
    }

    /// The inverse of a splice that is made next; `None` if it will be ignored.
    pub(crate) fn before(&self, splice: JsonSplice<'_>) -> Option<JsonUndo> {
        let range = Edit::of(splice, self.revision)?.range;
        let target = self.root.value().at(splice.path.iter().map(|step| u32::from_le_bytes(*step)))?;
        let (part, added) = match (target, Json::of(splice.part)) {
            (Json::String(old), Json::String(new)) => (Json::String(old.get(range)?).to_packed(), new.len()),
            (Json::Array(old), Json::Array(new)) | (Json::Object(old), Json::Object(new)) => {
                (old.packed_range(range)?, new.len())
            }
            _ => return None,
        };
        Some(JsonUndo { path: splice.path.into(), index: splice.index, removed: added as u32, part })
    }

    pub(crate) fn roll_back(&mut self, undo: &JsonUndo, remains: &mut Vec<Remains>) {
        let revision = self.revision;
        let JsonUndo { path, index, removed, part } = undo;
        self.apply(JsonSplice { revision, path, index: *index, removed: *removed, part }, remains);
        self.revision = revision.wrapping_sub(1);
    }

    /// Heap bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.root.memory_bytes()
    }
}

impl Relocate for Document {
    fn relocate(&mut self, mover: &mut Mover) {
        self.root.relocate(mover);
    }
}
