//! The changes of one command to one document: collected, put in order, checked, and then emitted.
//!
//! All positions refer to the unchanged document. They stay valid because the splices are made from its end
//! to its start. A change within a value that is itself replaced or removed is dropped, and so is a
//! repetition.

use super::path::{Match, Positions, Work};
use crate::WriteCtx;
use crate::error::Outcome;
use effect::{Effect, Elements, ElementsBuilder, JsonSplice, Kind};
use rdb::Restored;
use smallvec::SmallVec;
use std::ops::Range;
use store::ValueRef;
use store::json::{CHUNK_BYTES, DEPTH_MAX, DOCUMENT_BYTES_MAX, Document, Json, Limit, new_whole};

/// Most bytes by which the head of an enclosing array or object grows.
const HEAD_GROWTH_MAX: usize = 4;
/// What a splice costs besides its bytes.
const SPLICE_STEPS: usize = 16;
/// For a larger document, memory matters more than copying.
const LARGE_BYTES: usize = 1024 * 1024;

pub(super) struct Plan<'a, 'w> {
    pub(super) work: &'w mut Work,
    /// Every effect repeats the key.
    key_len: usize,
    root: Option<Json<'a>>,
    whole: Option<Vec<u8>>,
    /// Each with the value that it splices.
    splices: Vec<(Splice, Json<'a>)>,
    inserted_bytes: usize,
}

#[derive(PartialEq, Eq)]
struct Splice {
    /// The positions of the value, and last the index in it.
    at: Positions,
    removed: u32,
    part: Vec<u8>,
}

/// Changes that are ready to be emitted: a new root, if any, and then splices.
#[derive(Default)]
pub(super) struct Changes {
    whole: Option<Vec<u8>>,
    splices: Vec<Splice>,
}

impl<'a, 'w> Plan<'a, 'w> {
    pub(super) fn new(key: &[u8], root: Option<Json<'a>>, work: &'w mut Work) -> Plan<'a, 'w> {
        Plan { work, key_len: key.len(), root, whole: None, splices: Vec::new(), inserted_bytes: 0 }
    }

    pub(super) fn root(&self) -> Option<Json<'a>> {
        self.root
    }

    pub(super) fn set_root(&mut self, value: Json<'_>) {
        self.whole = Some(value.to_packed());
    }

    pub(super) fn replace(&mut self, found: &Match<'a>, value: Json<'_>) -> Outcome<()> {
        let Some((parent, name)) = found.parent else {
            self.set_root(value);
            return Ok(());
        };
        self.push(
            Splice { at: found.at.clone(), removed: 1, part: parent.part([(name, value)]) },
            parent.value(),
        )
    }

    /// Removes a value other than the root.
    pub(super) fn remove(&mut self, found: &Match<'a>) -> Outcome<()> {
        let (parent, _) = found.parent.expect("the root is removed with its key");
        self.push(Splice { at: found.at.clone(), removed: 1, part: parent.part([]) }, parent.value())
    }

    /// Replaces a range within a value by the content of `part`, which has the same type.
    pub(super) fn splice(&mut self, found: &Match<'a>, range: Range<usize>, part: Vec<u8>) -> Outcome<()> {
        let at = found.at.iter().copied().chain([range.start as u32]).collect();
        self.push(Splice { at, removed: range.len() as u32, part }, found.value)
    }

    fn push(&mut self, splice: Splice, target: Json<'a>) -> Outcome<()> {
        self.work.spend(SPLICE_STEPS + splice.at.len())?;
        self.work.spend_on_bytes(self.key_len + splice.part.len())?;
        self.inserted_bytes += splice.part.len();
        if self.inserted_bytes > DOCUMENT_BYTES_MAX {
            return Err(Limit::Size.into());
        }
        if splice.path().len() + Json::of(&splice.part).depth() > DEPTH_MAX {
            return Err(Limit::Depth.into());
        }
        self.splices.push((splice, target));
        Ok(())
    }

    pub(super) fn finish(mut self) -> Outcome<Changes> {
        self.splices.sort_by(|(left, _), (right, _)| left.at.cmp(&right.at));
        self.splices.dedup_by(|(next, _), (kept, _)| kept.absorbs(next));
        for (splice, target) in &self.splices {
            // A change in the number of entries updates a counter in each chunk.
            if Json::of(&splice.part).entries().is_some_and(|added| added.len() != splice.removed as usize) {
                self.work.spend(target.packed_len() / CHUNK_BYTES / 32)?;
            }
        }
        let room = DOCUMENT_BYTES_MAX.saturating_sub(self.root.map_or(0, Json::packed_len));
        let heads = self.splices.len() * (DEPTH_MAX + 1) * HEAD_GROWTH_MAX;
        let growth = || self.splices.iter().map(|(splice, target)| splice.growth(*target)).sum::<isize>();
        if self.inserted_bytes + heads > room && growth() > room as isize {
            return Err(Limit::Size.into());
        }
        Ok(Changes { whole: self.whole, splices: self.splices.into_iter().rev().map(|(it, _)| it).collect() })
    }
}

impl Splice {
    fn path(&self) -> &[u32] {
        &self.at[..self.at.len() - 1]
    }

    fn range(&self) -> Range<u32> {
        let index = self.at[self.at.len() - 1];
        index..index + self.removed
    }

    /// Whether this splice makes the next one needless; it takes over an adjacent removal.
    fn absorbs(&mut self, next: &Splice) -> bool {
        let only_removes = Json::of(&next.part).entries().is_some_and(|added| added.is_empty());
        match next.at.strip_prefix(self.path()) {
            Some([index]) if *index == self.range().end && only_removes => {
                self.removed += next.removed;
                true
            }
            Some([index, ..]) => self.range().contains(index) || self == next,
            _ => false,
        }
    }

    /// At least the bytes by which it makes the document grow.
    fn growth(&self, target: Json<'_>) -> isize {
        let old = target.entries().map_or(1, |entries| {
            entries.part(entries.iter_from(self.range().start as usize).take(self.range().len())).len()
        });
        match self.part.len() as isize - old as isize {
            growth @ 1.. => growth + (self.at.len() * HEAD_GROWTH_MAX) as isize,
            // The head of the part may have shrunk, and not that of the target.
            growth => (growth + HEAD_GROWTH_MAX as isize).min(0),
        }
    }

    fn with_effect(&self, revision: u64, visit: impl FnOnce(JsonSplice<'_>)) {
        let path: SmallVec<[u8; 4], 8> = self.path().iter().map(|step| step.to_le_bytes()).collect();
        visit(JsonSplice {
            revision,
            path: &path,
            index: self.range().start,
            removed: self.removed,
            part: &self.part,
        });
    }
}

impl Changes {
    /// How many values are replaced or removed.
    pub(super) fn replaced(&self) -> usize {
        usize::from(self.whole.is_some()) + self.splices.iter().map(|it| it.removed as usize).sum::<usize>()
    }

    /// Makes the changes. The key keeps its TTL and attributes, even with a new root.
    pub(super) fn emit(self, ctx: &mut WriteCtx<'_>, key: &[u8]) {
        let db = ctx.db;
        let entry = ctx.peek(key);
        let revision = match (&self.whole, entry.map(|entry| entry.value())) {
            (None, Some(ValueRef::Json(document))) => document.revision(),
            _ => 0,
        };
        if let Some(packed) = self.whole {
            let expire_at = entry.and_then(|entry| entry.expire_at());
            let attributes = entry.and_then(|entry| ctx.attributes_of(key, entry));
            if packed.len() > LARGE_BYTES {
                let mut elements = ElementsBuilder::new();
                new_whole(&packed).iter().for_each(|word| elements.push(word));
                drop(packed);
                ctx.store_owned(key, Restored::Collection(Kind::Json, elements), expire_at, entry.is_some());
            } else {
                let words = new_whole(&packed);
                ctx.emit_keeping_ttl(
                    key,
                    Effect::SetCollection {
                        db,
                        key,
                        kind: Kind::Json,
                        elements: Elements::words(&words),
                        expire_at,
                    },
                );
            }
            ctx.carry_attributes(db, key, attributes);
        }
        for (splice, revision) in self.splices.iter().zip(revision..) {
            splice.with_effect(revision, |splice| ctx.emit(Effect::SpliceJson { db, key, splice }));
        }
    }
}

/// A copy of a document, for the rare command whose later changes depend on its earlier ones.
pub(super) struct Draft {
    document: Option<Document>,
    hash_seed: u64,
    /// All that has been applied.
    pub(super) changes: Changes,
}

impl Draft {
    pub(super) fn new(root: Option<Json<'_>>, hash_seed: u64, work: &mut Work) -> Outcome<Draft> {
        work.spend_on_bytes(root.map_or(0, Json::packed_len))?;
        let document = root.map(|root| Document::new(&root.to_packed(), hash_seed));
        Ok(Draft { document, hash_seed, changes: Changes::default() })
    }

    pub(super) fn root(&self) -> Option<Json<'_>> {
        self.document.as_ref().map(|document| document.view().root())
    }

    pub(super) fn apply(&mut self, Changes { whole, splices }: Changes) {
        if let Some(packed) = &whole {
            self.document = Some(Document::new(packed, self.hash_seed));
            self.changes = Changes { whole, splices: Vec::new() };
        }
        for splice in splices {
            let document = self.document.as_mut().expect("a splice was planned on the document");
            splice.with_effect(document.view().revision(), |splice| document.splice(splice));
            self.changes.splices.push(splice);
        }
    }
}
