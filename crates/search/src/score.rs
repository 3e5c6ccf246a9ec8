//! How well a document fits the words of a query, as Redis computes it. The statistics are those of the whole cluster.

use crate::Result;
use crate::arguments::unsupported;
use crate::segment::{Impact, Segment};

/// BM25's saturation of repeated words, and its weight of a document's length. Redis has them in single precision.
const K1: f64 = 1.2f32 as f64;
const B: f64 = 0.75;
const LEGACY_B: f64 = 0.5;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Scorer {
    #[default]
    Bm25,
    /// The same, brought between 0 and 1 afterwards: by the hyperbolic tangent, or as a share of the best score.
    Bm25Tanh,
    Bm25Norm,
    /// It ignores the length of a document, and divides by the distance between the words.
    LegacyBm25,
    /// Each divides by that distance, and by the greatest frequency in the document or by its length.
    TfIdf,
    TfIdfByLength,
    /// Frequencies alone, and of a union only the greatest.
    DisMax,
    DocumentScore,
    /// It compares payloads, which no document has here.
    Hamming,
}

impl Scorer {
    pub(crate) fn parse(name: &str) -> Result<Scorer> {
        Ok(match name {
            "BM25STD" => Scorer::Bm25,
            "BM25STD.TANH" => Scorer::Bm25Tanh,
            "BM25STD.NORM" => Scorer::Bm25Norm,
            "BM25" => Scorer::LegacyBm25,
            "TFIDF" => Scorer::TfIdf,
            "TFIDF.DOCNORM" => Scorer::TfIdfByLength,
            "DISMAX" => Scorer::DisMax,
            "DOCSCORE" => Scorer::DocumentScore,
            "HAMMING" => Scorer::Hamming,
            other => return unsupported("SCORER", other),
        })
    }

    /// Whether [`Scoring::bound_of_term`] holds for its scores.
    pub(crate) fn has_bounds(self) -> bool {
        matches!(self, Scorer::Bm25 | Scorer::Bm25Norm)
    }

    pub(crate) fn needs_positions(self) -> bool {
        matches!(self, Scorer::LegacyBm25 | Scorer::TfIdf | Scorer::TfIdfByLength)
    }

    pub(crate) fn needs_statistics(self) -> bool {
        !matches!(self, Scorer::DisMax | Scorer::DocumentScore | Scorer::Hamming)
    }
}

/// Sums over documents.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Statistics {
    pub(crate) documents: f64,
    pub(crate) length: f64,
    /// For each term of the query, the documents that have it.
    pub(crate) with_term: Vec<f64>,
}

pub(crate) struct Scoring {
    pub(crate) scorer: Scorer,
    tanh_factor: f64,
    /// By term of the query: its inverse document frequency.
    rarities: Vec<f64>,
    /// BM25 adds these to a frequency before it divides by that: the first, and the second for each word.
    saturation: (f64, f64),
}

impl Scoring {
    pub(crate) fn new(scorer: Scorer, tanh_factor: f64, terms: usize, statistics: &Statistics) -> Scoring {
        let documents = statistics.documents.max(1.0);
        let average_length = Some(statistics.length / documents).filter(|it| *it > 0.0).unwrap_or(1.0);
        let rarity = |term| {
            let with_it = statistics.with_term.get(term).map_or(1.0, |it: &f64| it.clamp(1.0, documents));
            match scorer.needs_positions() {
                true => (1.0 + (documents + 1.0) / with_it).log2().floor(),
                false => ((documents - with_it + 0.5) / (with_it + 0.5)).ln_1p() * (K1 + 1.0),
            }
        };
        let saturation = match scorer {
            Scorer::LegacyBm25 => (K1 * (1.0 - LEGACY_B + LEGACY_B * average_length), 0.0),
            _ => (K1 * (1.0 - B), K1 * B / average_length),
        };
        Scoring { scorer, tanh_factor, rarities: (0..terms).map(rarity).collect(), saturation }
    }

    #[inline]
    pub(crate) fn of_term(&self, term: usize, frequency: f32, length: f32) -> f64 {
        let (rarity, frequency) = (self.rarities[term], f64::from(frequency));
        match self.scorer {
            Scorer::DisMax => frequency,
            Scorer::TfIdf | Scorer::TfIdfByLength => rarity * frequency,
            _ => rarity * frequency / (frequency + self.saturation.0 + self.saturation.1 * f64::from(length)),
        }
    }

    pub(crate) fn bound_of_term(&self, term: usize, impact: Option<Impact>) -> f64 {
        impact.map_or(self.rarities[term], |it| self.of_term(term, it.frequency_max, it.length_min))
    }

    /// From the sum over its terms. `spread` gives the distance between those.
    #[inline]
    pub(crate) fn of_document(
        &self,
        sum: f64,
        segment: &Segment,
        document: u32,
        spread: impl FnOnce() -> f64,
    ) -> f64 {
        let own =
            if segment.has_scores { segment.records[document as usize].score } else { segment.score_max };
        let (at, score) = (document as usize, sum * f64::from(own));
        let divided =
            |by: f32| if self.rarities.is_empty() || by == 0.0 { score } else { score / f64::from(by) };
        match self.scorer {
            Scorer::Bm25 | Scorer::Bm25Norm => score,
            Scorer::Bm25Tanh => (score / self.tanh_factor).tanh(),
            Scorer::LegacyBm25 => score / spread(),
            Scorer::TfIdf => divided(segment.frequency_maxima[at]) / spread(),
            Scorer::TfIdfByLength => divided(segment.lengths[at]) / spread(),
            Scorer::DisMax => sum,
            Scorer::DocumentScore => own.into(),
            Scorer::Hamming => 0.0,
        }
    }
}
