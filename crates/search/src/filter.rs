//! Which documents meet a condition.

use crate::index::{Index, Stored, ordered};
use crate::pace::Pace;
use crate::query::{Condition, Matching, Pattern, Query, Words};
use crate::terms::Terms;
use roaring::RoaringBitmap;
use std::pin::Pin;

/// About the nanoseconds to look at a document or a term, and to add a term's documents to a set.
pub(crate) const VISIT_COST: usize = 60;
const UNION_COST: usize = 1_000;
/// So few documents are tested one by one rather than looked up by their numbers.
const TESTED_MAX: u64 = 4_096;

/// The ids of the terms that each word of a text condition stands for, in one field.
pub(crate) struct Expanded {
    pub(crate) field: usize,
    words: Vec<RoaringBitmap>,
}

impl Expanded {
    /// How often a field with these terms has the word or phrase.
    pub(crate) fn frequency(&self, of: &Words, terms: &[u32]) -> usize {
        let is_open = of.patterns.last().is_some_and(|last| last.matching == Matching::Prefix);
        let places =
            if of.is_anchored { usize::from(is_open || terms.len() == self.words.len()) } else { usize::MAX };
        let windows = terms.windows(self.words.len()).take(places);
        windows.filter(|window| self.words.iter().zip(*window).all(|(ids, term)| ids.contains(*term))).count()
    }
}

/// A query, with its words looked up in one index.
pub(crate) struct Filter<'a> {
    pub(crate) index: &'a Index,
    pub(crate) query: &'a Query,
    /// For each of the query's texts.
    pub(crate) texts: Vec<Vec<Expanded>>,
}

impl<'a> Filter<'a> {
    pub(crate) async fn new(index: &'a Index, query: &'a Query, pace: &mut Pace) -> Filter<'a> {
        let mut texts = Vec::new();
        for text in &query.texts {
            let mut fields = Vec::new();
            for &field in &text.fields {
                let mut words = Vec::new();
                for pattern in &text.patterns {
                    words.push(expand(&index.lookups[field].terms, pattern, pace).await);
                }
                fields.push(Expanded { field, words });
            }
            texts.push(fields);
        }
        Filter { index, query, texts }
    }

    /// The distance of a document from one of the query's vectors.
    #[inline]
    pub(crate) fn distance(&self, target: usize, id: u32) -> Option<f32> {
        let target = &self.query.targets[target];
        Some(self.index.vectors(target.field).point(id)?.distance(&target.point))
    }

    /// The documents `within` a set that meet the condition.
    pub(crate) fn select<'s>(
        &'s self,
        condition: &'s Condition,
        within: &'s RoaringBitmap,
        pace: &'s mut Pace,
    ) -> Pin<Box<dyn Future<Output = RoaringBitmap> + Send + 's>> {
        Box::pin(self.select_unboxed(condition, within, pace))
    }

    async fn select_unboxed(
        &self,
        condition: &Condition,
        within: &RoaringBitmap,
        pace: &mut Pace,
    ) -> RoaringBitmap {
        pace.spend(UNION_COST + within.len() as usize / 32).await;
        let mut found = RoaringBitmap::new();
        let stored = |id, field: &usize| &self.index.entry(id).fields[*field];
        match condition {
            Condition::All => found.clone_from(within),
            Condition::And(parts) => {
                found.clone_from(within);
                for part in parts {
                    found = self.select(part, &found, pace).await;
                }
            }
            Condition::Or(parts) => {
                for part in parts {
                    found |= self.select(part, within, pace).await;
                }
            }
            Condition::Not(inner) => found = within - self.select(inner, within, pace).await,
            Condition::Text(text) => found = self.with_text(*text, within, pace).await,
            Condition::Tags(field, patterns) => {
                let (terms, mut ids) = (&self.index.lookups[*field].terms, RoaringBitmap::new());
                for pattern in patterns {
                    ids |= expand(terms, pattern, pace).await;
                }
                found = with_any(terms, &ids, within, pace).await;
            }
            Condition::Numbers(field, range) if within.len() <= TESTED_MAX || range.is_empty() => {
                found = tested(within, VISIT_COST, pace, |id| {
                    stored(id, field).numbers().iter().any(|it| range.contains(&ordered(*it)))
                })
                .await;
            }
            Condition::Numbers(field, range) => {
                for (_, id) in
                    self.index.lookups[*field].numbers.range((*range.start(), 0)..=(*range.end(), u32::MAX))
                {
                    found.insert(*id);
                    pace.spend(VISIT_COST).await;
                }
                found &= within;
            }
            Condition::Missing(field) => {
                found =
                    tested(within, VISIT_COST, pace, |id| matches!(stored(id, field), Stored::Missing)).await;
            }
            Condition::Within(target, radius) => {
                let target = &self.query.targets[*target];
                let (vectors, cost) = (self.index.vectors(target.field), target.point.cost());
                found = tested(within, cost, pace, |id| {
                    vectors
                        .point(id)
                        .and_then(|it| it.distance_within(&target.point, f64::from(*radius)))
                        .is_some()
                })
                .await;
            }
        }
        found
    }

    pub(crate) async fn with_text(
        &self,
        text: usize,
        within: &RoaringBitmap,
        pace: &mut Pace,
    ) -> RoaringBitmap {
        let (words, mut found) = (&self.query.texts[text], RoaringBitmap::new());
        for expanded in &self.texts[text] {
            let terms = &self.index.lookups[expanded.field].terms;
            let mut with_all = with_any(terms, &expanded.words[0], within, pace).await;
            for ids in &expanded.words[1..] {
                with_all = with_any(terms, ids, &with_all, pace).await;
            }
            if expanded.words.len() == 1 && !words.is_anchored {
                found |= with_all;
                continue;
            }
            for id in with_all {
                let terms = self.index.entry(id).fields[expanded.field].terms();
                found.extend((expanded.frequency(words, terms) > 0).then_some(id));
                pace.spend(VISIT_COST + 4 * terms.len() * expanded.words.len()).await;
            }
        }
        found
    }
}

/// Those that pass a test of this cost.
pub(crate) async fn tested(
    all: &RoaringBitmap,
    cost: usize,
    pace: &mut Pace,
    passes: impl Fn(u32) -> bool,
) -> RoaringBitmap {
    let mut found = RoaringBitmap::new();
    for id in all {
        if passes(id) {
            found.insert(id);
        }
        pace.spend(cost).await;
    }
    found
}

async fn with_any(
    terms: &Terms,
    ids: &RoaringBitmap,
    within: &RoaringBitmap,
    pace: &mut Pace,
) -> RoaringBitmap {
    let mut found = RoaringBitmap::new();
    for id in ids {
        terms.add_documents(id, within, &mut found);
        pace.spend(UNION_COST).await;
    }
    found
}

/// The ids of the terms that match.
async fn expand(terms: &Terms, pattern: &Pattern, pace: &mut Pace) -> RoaringBitmap {
    pace.spend(UNION_COST).await;
    let wanted = pattern.text.as_str();
    let first = match pattern.matching {
        Matching::Exact => return terms.id(wanted).into_iter().collect(),
        Matching::Stem => return terms.with_stem_of(wanted).chain(terms.id(wanted)).collect(),
        Matching::Prefix => wanted,
        Matching::Suffix | Matching::Infix => "",
    };
    let mut ids = RoaringBitmap::new();
    for (text, id) in terms.starting_at(first) {
        if !text.starts_with(first) {
            break;
        }
        let matches =
            if pattern.matching == Matching::Suffix { text.ends_with(wanted) } else { text.contains(wanted) };
        ids.extend(matches.then_some(*id));
        pace.spend(VISIT_COST + text.len()).await;
    }
    ids
}
