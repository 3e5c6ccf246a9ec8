//! A value with allocations of its own: a large one, or the root of a [`super::Document`].

use super::container::Container;
use super::packed::{self, ARRAY, OBJECT, STRING};
use super::{DEPTH_MAX, Entries, Json};
use crate::defrag::{Mover, Relocate};
use crate::memory::allocation_bytes;
use crate::remains::Remains;
use effect::JsonSplice;
use std::ops::Range;

#[derive(Debug)]
pub(super) enum Node {
    /// Packed; the root of a draft, or a member with a very long name.
    Scalar(Box<[u8]>),
    String(Vec<u8>),
    Container(Container),
}

/// What a splice does at the end of its path.
pub(super) struct Edit<'a> {
    /// The type of the value that it applies to.
    pub(super) code: u8,
    pub(super) range: Range<usize>,
    pub(super) body: &'a [u8],
    /// The revision of the document afterwards.
    pub(super) revision: u64,
}

impl<'a> Edit<'a> {
    /// `None` if the splice is for another revision, or would leave an invalid document.
    pub(super) fn of(splice: JsonSplice<'a>, revision: u64) -> Option<Edit<'a>> {
        let levels = DEPTH_MAX.checked_sub(splice.path.len())?;
        let (part, _) = packed::split(splice.part)?;
        let index = splice.index as usize;
        let revision = match splice.revision ^ revision {
            0 => revision.wrapping_add(1),
            JsonSplice::PART => revision,
            _ => return None,
        };
        let edit = Edit {
            code: part.code,
            range: index..index + splice.removed as usize,
            body: part.body,
            revision,
        };
        packed::is_valid(splice.part, levels).then_some(edit)
    }
}

impl Node {
    pub(super) fn new(value: &[u8], hash_seed: u64) -> Node {
        let (item, _) = packed::split(value).unwrap_or_default();
        match item.code {
            STRING => Node::String(item.body.to_vec()),
            ARRAY | OBJECT => Node::Container(Container::new(item.code, item.body, hash_seed)),
            _ => Node::Scalar(value.into()),
        }
    }

    pub(super) fn value(&self) -> Json<'_> {
        match self {
            Node::Scalar(packed) => Json::of(packed),
            Node::String(bytes) => Json::String(bytes),
            Node::Container(container) => Entries::chunked(container).value(),
        }
    }

    /// Heap bytes, in constant time.
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Node::Scalar(packed) => allocation_bytes(packed.len()),
            Node::String(bytes) => allocation_bytes(bytes.capacity()),
            Node::Container(container) => container.memory_bytes(),
        }
    }

    /// Makes an edit at `path`; `None`, with nothing changed, if it does not fit.
    pub(super) fn splice(
        &mut self,
        path: &[[u8; 4]],
        edit: &Edit<'_>,
        remains: &mut Vec<Remains>,
    ) -> Option<()> {
        match (self, path) {
            (Node::String(bytes), []) if edit.code == STRING && edit.range.end <= bytes.len() => {
                // Size classes grow geometrically, so appending takes amortized constant time.
                let capacity = allocation_bytes(bytes.len() - edit.range.len() + edit.body.len());
                bytes.reserve_exact(capacity.saturating_sub(bytes.len()));
                bytes.splice(edit.range.clone(), edit.body.iter().copied());
                bytes.shrink_to(capacity);
                Some(())
            }
            (Node::Container(container), []) if edit.code == container.code => {
                container.splice(edit.range.clone(), edit.body, remains)
            }
            (Node::Container(container), [step, path @ ..]) => {
                container.splice_within(u32::from_le_bytes(*step) as usize, path, edit, remains)
            }
            _ => None,
        }
    }
}

impl Relocate for Node {
    fn relocate(&mut self, mover: &mut Mover) {
        match self {
            Node::Scalar(bytes) => mover.slice(bytes),
            Node::String(bytes) => mover.vec(bytes),
            Node::Container(container) => container.relocate(mover),
        }
    }
}
