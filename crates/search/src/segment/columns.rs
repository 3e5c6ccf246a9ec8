//! The values of one field in a segment, by document. Sorting, grouping and ranges read them in place of the keys.

use super::bits::Bits;
use super::postings::Postings;
use super::strings::Strings;
use crate::pace::Pace;
use std::ops::RangeInclusive;

/// The ordinal of a document without a text.
pub(crate) const NO_TEXT: u32 = u32::MAX;
/// About the nanoseconds to copy the value of a document.
const COPY_COST: usize = 30;

/// A field uses the parts for its type, and the others are empty.
#[derive(Debug, Default)]
pub(crate) struct FieldData {
    /// The documents that have a value.
    pub(crate) present: Bits,
    pub(crate) tags: Postings,
    pub(crate) numbers: Numbers,
    pub(crate) texts: Texts,
}

impl FieldData {
    pub(super) fn memory_bytes(&self) -> usize {
        let Numbers { values, ends, documents, sorted } = &self.numbers;
        size_of::<FieldData>()
            + self.present.memory_bytes()
            + self.tags.memory_bytes()
            + size_of_val(&values[..])
            + size_of_val(&ends[..])
            + size_of_val(&documents[..])
            + size_of_val(&sorted[..])
            + self.texts.sorted.memory_bytes()
            + size_of_val(&self.texts.ordinals[..])
    }
}

/// Numbers, or the geohashes of positions.
#[derive(Debug, Default)]
pub(crate) struct Numbers {
    values: Vec<f64>,
    /// Where those of each document end, and the document of each. Both are empty if every document has just one.
    ends: Vec<u32>,
    documents: Vec<u32>,
    /// The indices of the values, in the order of the values.
    sorted: Vec<u32>,
}

impl Numbers {
    pub(super) async fn new<'a>(len: u32, of: impl Fn(u32) -> &'a [f64], pace: &mut Pace) -> Numbers {
        let Numbers { mut values, mut ends, mut documents, .. } = Numbers::default();
        for document in 0..len {
            values.extend_from_slice(of(document));
            documents.resize(values.len(), document);
            ends.push(values.len() as u32);
            pace.spend(COPY_COST).await;
        }
        if ends.iter().copied().eq(1..=len) {
            (ends, documents) = Default::default();
        }
        let mut sorted = Vec::from_iter(0..values.len() as u32);
        pace.sort(&mut sorted, |a, b| values[*a as usize].total_cmp(&values[*b as usize])).await;
        values.shrink_to_fit();
        [&mut ends, &mut documents, &mut sorted].into_iter().for_each(Vec::shrink_to_fit);
        Numbers { values, ends, documents, sorted }
    }

    #[inline]
    pub(crate) fn of(&self, document: u32) -> &[f64] {
        let at = document as usize;
        let Some(end) = self.ends.get(at) else { return self.values.get(at..=at).unwrap_or_default() };
        &self.values[at.checked_sub(1).map_or(0, |before| self.ends[before]) as usize..*end as usize]
    }

    /// The document of each value in a range.
    pub(crate) fn within(&self, range: &RangeInclusive<f64>) -> impl ExactSizeIterator<Item = u32> + use<'_> {
        let rest =
            &self.sorted[self.sorted.partition_point(|at| self.values[*at as usize] < *range.start())..];
        let within = &rest[..rest.partition_point(|at| self.values[*at as usize] <= *range.end())];
        within.iter().map(|at| *self.documents.get(*at as usize).unwrap_or(at))
    }
}

/// One text for each document, as it is sorted. It may be only the beginning: see [`crate::schema::Field::is_truncated`].
#[derive(Debug, Default)]
pub(crate) struct Texts {
    /// The distinct ones.
    pub(crate) sorted: Strings,
    ordinals: Vec<u32>,
}

impl Texts {
    pub(super) async fn new<'a>(len: u32, of: impl Fn(u32) -> Option<&'a [u8]>, pace: &mut Pace) -> Texts {
        let mut all = Vec::new();
        for document in 0..len {
            all.extend(of(document).map(|text| (text, document)));
            pace.spend(COPY_COST).await;
        }
        pace.sort(&mut all, |a, b| a.0.cmp(b.0)).await;
        let (mut texts, mut last) =
            (Texts { sorted: Strings::default(), ordinals: vec![NO_TEXT; len as usize] }, None);
        for (text, document) in all {
            if last.replace(text) != Some(text) {
                texts.sorted.push(text);
            }
            texts.ordinals[document as usize] = texts.sorted.len() - 1;
            pace.spend(COPY_COST + text.len()).await;
        }
        texts.sorted.shrink_to_fit();
        texts
    }

    /// The place of a document's text among the sorted ones, or [`NO_TEXT`].
    #[inline]
    pub(crate) fn ordinal(&self, document: u32) -> u32 {
        self.ordinals.get(document as usize).copied().unwrap_or(NO_TEXT)
    }

    #[inline]
    pub(crate) fn of(&self, document: u32) -> Option<&[u8]> {
        Some(self.ordinal(document)).filter(|it| *it != NO_TEXT).map(|ordinal| self.sorted.get(ordinal))
    }
}
