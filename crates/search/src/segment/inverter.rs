//! Turns the terms of documents, as they come, into [`Postings`].
//!
//! It collects a few thousand at a time and writes them as a *run*. Several runs are merged, so that a huge document
//! takes neither a long step nor much more memory than its postings.

use super::postings::{Entry, Postings, Writer, write_number};
use super::strings::Strings;
use crate::pace::Pace;
use crate::schema::Weights;
use crate::text::Language;
use hashbrown::HashTable;
use stdx::hash::hash64;

const RUN_OCCURRENCES: usize = 16 * 1024;
/// About the nanoseconds to take an occurrence, to stem a word, and to write a term or an occurrence.
const OCCURRENCE_COST: usize = 50;
const STEM_COST: usize = 300;
const TERM_COST: usize = 100;
const WRITTEN_COST: usize = 15;

/// Where a term stands.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub(super) document: u32,
    pub(super) field: u32,
    pub(super) position: u32,
}

struct Term {
    /// The ends of its chain of occurrences.
    first: u32,
    last: u32,
    /// The last language in which it was stemmed, and the term for its stem if that differs from it.
    stem: Option<(Language, Option<u32>)>,
}

pub(super) struct Inverter<'a> {
    weights: &'a Weights,
    seed: u64,
    texts: Strings,
    ids: HashTable<u32>,
    terms: Vec<Term>,
    /// Each with the index of its term's next one, or 0.
    occurrences: Vec<(Place, u32)>,
    runs: Vec<Postings>,
}

impl<'a> Inverter<'a> {
    pub(super) fn new(weights: &'a Weights, seed: u64) -> Inverter<'a> {
        let (texts, ids, terms, occurrences, runs) = Default::default();
        Inverter { weights, seed, texts, ids, terms, occurrences, runs }
    }

    /// Adds a term, and with a language also its stem. Returns about the nanoseconds that this took.
    pub(super) fn add(&mut self, text: &str, place: Place, language: Option<Language>) -> usize {
        let (id, mut cost) = (self.add_bytes(text.as_bytes(), place), OCCURRENCE_COST + text.len());
        match (language, self.terms[id as usize].stem) {
            (None, _) => {}
            (Some(language), Some((known, stem))) if known == language => {
                stem.into_iter().for_each(|stem| self.append(stem, place));
            }
            (Some(language), _) => {
                let stem = language.stem(text);
                let stem = (stem != text).then(|| self.add_bytes(&crate::text::stem_term(&stem), place));
                (self.terms[id as usize].stem, cost) = (Some((language, stem)), cost + STEM_COST);
            }
        }
        cost
    }

    /// Returns the id of the term.
    pub(super) fn add_bytes(&mut self, text: &[u8], place: Place) -> u32 {
        let Inverter { seed, texts, ids, terms, occurrences, .. } = self;
        let hash = hash64(*seed, text);
        if let Some(&id) = ids.find(hash, |id| texts.get(*id) == text) {
            self.append(id, place);
            return id;
        }
        let (id, at) = (texts.len(), occurrences.len() as u32);
        texts.push(text);
        ids.insert_unique(hash, id, |id| hash64(*seed, texts.get(*id)));
        terms.push(Term { first: at, last: at, stem: None });
        occurrences.push((place, 0));
        id
    }

    pub(super) fn is_full(&self) -> bool {
        self.occurrences.len() >= RUN_OCCURRENCES
    }

    /// For a segment of so many documents.
    pub(super) async fn end_run(&mut self, documents: usize, pace: &mut Pace) {
        let (run, _) = self.write(&vec![0.0; documents], pace).await;
        self.runs.push(run);
    }

    /// See [`Writer::finish`].
    pub(super) async fn finish(mut self, lengths: &[f32], pace: &mut Pace) -> (Postings, Vec<f32>) {
        let last = self.write(lengths, pace).await;
        if self.runs.is_empty() {
            return last;
        }
        let (mut writer, runs) =
            (Writer::new(self.weights, lengths), Vec::from_iter(self.runs.iter().chain([&last.0])));
        writer.merge(&runs, |_, document| document, pace).await;
        writer.finish()
    }

    fn append(&mut self, id: u32, place: Place) {
        let at = self.occurrences.len() as u32;
        let before = std::mem::replace(&mut self.terms[id as usize].last, at);
        self.occurrences[before as usize].1 = at;
        self.occurrences.push((place, 0));
    }

    /// Empties it.
    async fn write(&mut self, lengths: &[f32], pace: &mut Pace) -> (Postings, Vec<f32>) {
        let texts = std::mem::take(&mut self.texts);
        let mut order: Vec<_> = (0..texts.len()).map(|id| (prefix_of(texts.get(id)), id)).collect();
        pace.sort(&mut order, |a, b| a.0.cmp(&b.0).then_with(|| texts.get(a.1).cmp(texts.get(b.1)))).await;
        let (mut writer, mut positions) = (Writer::new(self.weights, lengths), Vec::new());
        for (_, id) in order {
            let mut places = Chain(&self.occurrences, Some(self.terms[id as usize].first)).peekable();
            let mut cost = TERM_COST;
            writer.begin_term(texts.get(id));
            while let Some(&Place { document, field, .. }) = places.peek() {
                let (mut count, mut last) = (0, 0);
                while let Some(place) = places.next_if(|it| it.document == document && it.field == field) {
                    write_number(
                        &mut positions,
                        place.position - std::mem::replace(&mut last, place.position),
                    );
                    (count, cost) = (count + 1, cost + WRITTEN_COST);
                }
                writer.add(Entry { document, field, count }, &positions);
                positions.clear();
            }
            writer.end_term(texts.get(id));
            pace.spend(cost).await;
        }
        self.ids.clear();
        self.terms.clear();
        self.occurrences.clear();
        writer.finish()
    }
}

/// The places of one term, from an occurrence on.
struct Chain<'a>(&'a [(Place, u32)], Option<u32>);

impl Iterator for Chain<'_> {
    type Item = Place;

    fn next(&mut self) -> Option<Place> {
        let (place, next) = self.0[self.1? as usize];
        self.1 = Some(next).filter(|next| *next > 0);
        Some(place)
    }
}

/// The first bytes as a number, which decides most comparisons.
fn prefix_of(text: &[u8]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| text.get(at).copied().unwrap_or(0)))
}
