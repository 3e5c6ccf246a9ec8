//! How well a document fits the words of a query. The statistics are those of the whole cluster.

use crate::cell::Partial;
use crate::filter::Filter;

/// BM25's saturation of repeated words, and its weight of a document's length.
const K1: f64 = 1.2;
const B: f64 = 0.75;

/// The sums of the statistics: documents, their words, and then the documents with each text of the query.
const DOCUMENTS: usize = 0;
const WORDS: usize = 1;
const FIRST_TEXT: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Scorer {
    #[default]
    Bm25,
    TfIdf,
}

impl Scorer {
    pub(crate) fn score(self, filter: &Filter<'_>, statistics: &Partial, id: u32) -> f64 {
        let (entry, schema) = (filter.index.entry(id), &filter.index.schema);
        if filter.query.texts.is_empty() {
            return schema.score;
        }
        let documents = statistics.sum(DOCUMENTS).max(1.0);
        let length = f64::from(entry.words) * documents / statistics.sum(WORDS).max(1.0);
        let texts = filter.query.texts.iter().enumerate().filter(|(_, words)| !words.is_negated);
        let scores = texts.map(|(at, words)| {
            let in_fields = filter.texts[at].iter().map(|it| {
                it.frequency(words, entry.fields[it.field].terms()) as f64
                    * schema.fields[it.field].weight().unwrap_or(1.0)
            });
            let (frequency, with_it): (f64, _) =
                (in_fields.sum(), statistics.sum(FIRST_TEXT + at).clamp(1.0, documents));
            match self {
                Scorer::TfIdf => frequency * (1.0 + documents / with_it).log2(),
                Scorer::Bm25 => {
                    let rarity = ((documents - with_it + 0.5) / (with_it + 0.5)).ln_1p();
                    rarity * frequency * (K1 + 1.0) / (frequency + K1 * (1.0 - B + B * length))
                }
            }
        });
        schema.score * scores.sum::<f64>() + 0.0
    }
}
