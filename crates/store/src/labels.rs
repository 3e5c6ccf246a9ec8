//! The labels of one database: its interned tags and content types, each with the keys that have it.
//!
//! Key records refer to labels by id. An invalidation *retires* a tag's id, which hides all its keys at once;
//! later writes get a new id under the same name. A label goes with its last key. B-trees hold them, because
//! they shrink by themselves and never rehash.

mod by_name;
mod marks;

pub(crate) use self::marks::Marks;
use crate::defrag::{Mover, Relocate};
use crate::memory::allocation_bytes;
use std::collections::BTreeMap;
use stdx::Wall;
use stdx::hash::{hash64, mix64};

/// A label's share of `by_id` and `by_name`: 44 bytes in nodes that are about two-thirds full, and 2 of a filter.
const LABEL_BYTES: usize = 78;
/// Likewise of `retired`.
const RETIRED_BYTES: usize = 36;

/// What a label is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LabelKind {
    Tag,
    ContentType,
}

/// A label's kind and text.
pub(crate) type Name<'a> = (LabelKind, &'a [u8]);

/// The invalidation of a tag.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retired {
    /// Orders it among the partition's invalidations and checkpoints.
    pub(crate) serial: u64,
    /// Its keys are stale until then at the latest.
    pub(crate) until: Wall,
}

#[derive(Debug)]
struct Label {
    /// The kind as a byte, then the text.
    name: Box<[u8]>,
    marks: Marks,
}

impl Label {
    fn name(&self) -> Name<'_> {
        let is_tag = self.name[0] == LabelKind::Tag as u8;
        (if is_tag { LabelKind::Tag } else { LabelKind::ContentType }, &self.name[1..])
    }

    fn bytes(&self) -> usize {
        LABEL_BYTES + allocation_bytes(self.name.len()) + self.marks.bytes()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Labels {
    hash_seed: u64,
    by_id: BTreeMap<u32, Label>,
    /// At most one id of a name is not retired.
    by_name: by_name::ByName,
    retired: BTreeMap<u32, Retired>,
    bytes: usize,
}

impl Labels {
    pub(crate) fn new(hash_seed: u64) -> Labels {
        Labels { hash_seed, ..Labels::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        allocation_bytes(size_of::<Labels>()) + self.bytes + self.retired.len() * RETIRED_BYTES
    }

    pub(crate) fn name(&self, id: u32) -> Name<'_> {
        self.by_id[&id].name()
    }

    pub(crate) fn marks(&self, id: u32) -> &Marks {
        &self.by_id[&id].marks
    }

    /// All ids of a name, retired or not.
    pub(crate) fn ids(&self, name: Name<'_>) -> impl Iterator<Item = u32> {
        self.by_name.get(self.hash(name)).filter(move |id| self.name(*id) == name)
    }

    pub(crate) fn live_id(&self, name: Name<'_>) -> Option<u32> {
        self.ids(name).find(|id| !self.retired.contains_key(id))
    }

    pub(crate) fn retired(&self, id: u32) -> Option<Retired> {
        self.retired.get(&id).copied()
    }

    pub(crate) fn all_retired(&self) -> impl Iterator<Item = (u32, Retired)> {
        self.retired.iter().map(|(id, retired)| (*id, *retired))
    }

    pub(crate) fn set_retired(&mut self, id: u32, retired: Option<Retired>) {
        match retired {
            Some(retired) => self.retired.insert(id, retired),
            None => self.retired.remove(&id),
        };
    }

    /// Adds a key to the live label of this name and returns its id. A new id is drawn from `serial`.
    pub(crate) fn link(&mut self, name: Name<'_>, mark: u32, serial: &mut u64) -> u32 {
        let id = self.live_id(name).unwrap_or_else(|| self.unused_id(serial));
        self.link_as(id, name, mark);
        id
    }

    /// Adds a key to the label with this id, which is created if need be.
    pub(crate) fn link_as(&mut self, id: u32, name: Name<'_>, mark: u32) {
        let hash = self.hash(name);
        let label = self.by_id.entry(id).or_insert_with(|| {
            let label = Label { name: [&[name.0 as u8], name.1].concat().into(), marks: Marks::EMPTY };
            self.by_name.insert(hash, id);
            self.bytes += label.bytes();
            label
        });
        self.bytes -= label.marks.bytes();
        label.marks.insert(mark);
        self.bytes += label.marks.bytes();
    }

    pub(crate) fn unlink(&mut self, id: u32, mark: u32) {
        let label = self.by_id.get_mut(&id).expect("a label lives as long as its keys");
        self.bytes -= label.bytes();
        label.marks.remove(mark);
        if label.marks.len() > 0 {
            self.bytes += label.bytes();
        } else if let Some(label) = self.by_id.remove(&id) {
            self.by_name.remove(self.hash(label.name()), id);
            self.retired.remove(&id);
        }
    }

    /// Ids recur only after 2^32 others, so an undo log may keep one. They are scattered, because ascending
    /// ones would leave the tree's nodes half empty.
    fn unused_id(&self, serial: &mut u64) -> u32 {
        loop {
            *serial += 1;
            let id = (*serial as u32).wrapping_mul(0x9e37_79b9);
            let id = (id ^ id >> 16).wrapping_mul(0x85eb_ca6b);
            if !self.by_id.contains_key(&id) {
                return id;
            }
        }
    }

    fn hash(&self, name: Name<'_>) -> u32 {
        let (_, text) = name;
        hash64(mix64(self.hash_seed), text) as u32
    }
}

impl Relocate for Labels {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.each(3, |mover, part| match part {
            0 => mover.map(&mut self.by_id),
            1 => mover.values(&mut self.by_id),
            _ => self.by_name.relocate(mover),
        });
    }
}

impl Relocate for Label {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.name);
        if let Marks::Leaves(leaves) = &mut self.marks {
            leaves.relocate(mover);
        }
    }
}
