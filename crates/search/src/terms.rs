//! The inverted index of one field: its words or tags, each with the documents that have it.

use crate::text::Language;
use roaring::RoaringBitmap;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// About the memory of a term beside its text, and of a set of documents beside their ids.
const TERM_BYTES: usize = 160;
const SET_BYTES: usize = 160;

/// Changes in the memory of terms, each with the document that it counts for.
pub(crate) type Charges = Vec<(u32, i64)>;

struct Term {
    text: Arc<str>,
    documents: Postings,
}

impl Term {
    /// It counts for the first of its documents.
    fn charge(&self, sign: i64) -> (u32, i64) {
        let (first, set_bytes) = match &self.documents {
            Postings::One(only) => (*only, 0),
            Postings::Many(all) => (all.min().expect("it has two or more"), SET_BYTES),
        };
        (first, sign * (TERM_BYTES + self.text.len() + set_bytes) as i64)
    }

    fn recharge(&self, before: (u32, i64), charges: &mut Charges) {
        if self.charge(-1) != before {
            charges.extend([before, self.charge(1)]);
        }
    }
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
    /// Trees, which give their memory back as they shrink.
    terms: BTreeMap<u32, Term>,
    by_text: BTreeMap<Arc<str>, u32>,
    by_stem: BTreeSet<(u64, u32)>,
    last_id: u32,
}

impl Terms {
    pub(crate) fn new(language: Option<Language>) -> Terms {
        Terms { language, ..Terms::default() }
    }

    /// Returns the id of the term, which is below `u32::MAX`.
    pub(crate) fn insert(&mut self, text: &str, document: u32, charges: &mut Charges) -> u32 {
        if let Some(id) = self.id(text) {
            let term = self.terms.get_mut(&id).expect("both maps have the same terms");
            let before = term.charge(-1);
            match &mut term.documents {
                Postings::One(only) if *only == document => {}
                Postings::One(other) => term.documents = Postings::Many(Box::new([*other, document].into())),
                Postings::Many(all) => _ = all.insert(document),
            }
            term.recharge(before, charges);
            return id;
        }
        while self.terms.contains_key(&self.last_id) {
            self.last_id = (self.last_id + 1) % u32::MAX;
        }
        let (id, term) = (self.last_id, Term { text: text.into(), documents: Postings::One(document) });
        charges.push(term.charge(1));
        self.by_stem.extend(self.language.map(|language| (language.stem(text), id)));
        self.by_text.insert(Arc::clone(&term.text), id);
        self.terms.insert(id, term);
        id
    }

    /// Call for all terms of a document before the next insert: a term that it has twice may be gone already.
    pub(crate) fn remove(&mut self, id: u32, document: u32, charges: &mut Charges) {
        let Some(term) = self.terms.get_mut(&id) else { return };
        let before = term.charge(-1);
        match &mut term.documents {
            Postings::Many(all) => {
                all.remove(document);
                if let Some(only) = all.min().filter(|first| all.max() == Some(*first)) {
                    term.documents = Postings::One(only);
                }
                term.recharge(before, charges);
            }
            Postings::One(only) if *only == document => {
                charges.push(before);
                self.by_text.remove(&term.text);
                if let Some(language) = self.language {
                    self.by_stem.remove(&(language.stem(&term.text), id));
                }
                self.terms.remove(&id);
            }
            Postings::One(_) => {}
        }
    }

    pub(crate) fn id(&self, text: &str) -> Option<u32> {
        self.by_text.get(text).copied()
    }

    /// Empty for an id that no term has.
    pub(crate) fn text(&self, id: u32) -> &str {
        self.terms.get(&id).map_or("", |term| &term.text)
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
        match &self.terms[&id].documents {
            Postings::One(only) => found.extend(within.contains(*only).then_some(*only)),
            Postings::Many(all) => *found |= &**all & within,
        }
    }
}
