//! The inverted index of one field: its words or tags, each with the documents that have it.

use crate::text::Language;
use roaring::RoaringBitmap;
use slab::Slab;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// About the memory of a term beside its text.
const TERM_BYTES: usize = 130;

struct Term {
    text: Arc<str>,
    documents: Postings,
}

/// Most tags are ids, which one document has.
enum Postings {
    One(u32),
    Many(Box<RoaringBitmap>),
}

#[derive(Default)]
pub(crate) struct Terms {
    /// `None` if the field is not stemmed.
    language: Option<Language>,
    terms: Slab<Term>,
    by_text: BTreeMap<Arc<str>, u32>,
    by_stem: BTreeSet<(u64, u32)>,
}

impl Terms {
    pub(crate) fn new(language: Option<Language>) -> Terms {
        Terms { language, ..Terms::default() }
    }

    /// Returns the id of the term. A new one adds to `bytes`.
    pub(crate) fn insert(&mut self, text: &str, document: u32, bytes: &mut usize) -> u32 {
        if let Some(id) = self.id(text) {
            let documents = &mut self.terms[id as usize].documents;
            match documents {
                Postings::One(only) if *only == document => {}
                Postings::One(other) => *documents = Postings::Many(Box::new([*other, document].into())),
                Postings::Many(all) => _ = all.insert(document),
            }
            return id;
        }
        *bytes += TERM_BYTES + text.len();
        let text = Arc::<str>::from(text);
        let id =
            self.terms.insert(Term { text: Arc::clone(&text), documents: Postings::One(document) }) as u32;
        self.by_stem.extend(self.language.map(|language| (language.stem(&text), id)));
        self.by_text.insert(text, id);
        id
    }

    /// Call for all terms of a document before the next insert: a term that it has twice may be gone already.
    pub(crate) fn remove(&mut self, id: u32, document: u32) {
        let is_unused = self.terms.get_mut(id as usize).is_some_and(|term| match &mut term.documents {
            Postings::One(only) => *only == document,
            Postings::Many(all) => all.remove(document) && all.is_empty(),
        });
        if is_unused {
            let Term { text, .. } = self.terms.remove(id as usize);
            self.by_text.remove(&text);
            if let Some(language) = self.language {
                self.by_stem.remove(&(language.stem(&text), id));
            }
        }
    }

    pub(crate) fn id(&self, text: &str) -> Option<u32> {
        self.by_text.get(text).copied()
    }

    /// Empty for an id that no term has.
    pub(crate) fn text(&self, id: u32) -> &str {
        self.terms.get(id as usize).map_or("", |term| &term.text)
    }

    pub(crate) fn with_stem_of(&self, word: &str) -> impl Iterator<Item = u32> {
        let stem = self.language.map(|language| language.stem(word));
        stem.into_iter().flat_map(|stem| self.by_stem.range((stem, 0)..=(stem, u32::MAX))).map(|(_, id)| *id)
    }

    /// The terms from this text on, in order.
    pub(crate) fn starting_at(&self, text: &str) -> std::collections::btree_map::Range<'_, Arc<str>, u32> {
        self.by_text.range::<str, _>((Bound::Included(text), Bound::Unbounded))
    }

    /// Adds the documents of a term that are `within` a set to `found`.
    pub(crate) fn add_documents(&self, id: u32, within: &RoaringBitmap, found: &mut RoaringBitmap) {
        match &self.terms[id as usize].documents {
            Postings::One(only) => found.extend(within.contains(*only).then_some(*only)),
            Postings::Many(all) => *found |= &**all & within,
        }
    }
}
