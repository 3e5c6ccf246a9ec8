//! Makes a segment of documents that have just been read.

use super::columns::{FieldData, Numbers, Texts};
use super::inverter::{Inverter, Place};
use super::{Postings, Record, Segment};
use crate::document::{Extracted, Values};
use crate::pace::Pace;
use crate::schema::{FieldKind, INDEX_EMPTY, NO_INDEX, NO_STEM, Schema};
use crate::text::{BOUNDS_TERM, Words};
use std::collections::BTreeMap;
use stdx::PartitionId;

/// Between two values of a text field, as in Redis. No phrase spans them, and no `SLOP` below this.
const VALUE_GAP: u32 = 100;
/// About the bytes of a document in a segment beside its key, and of each word, tag or number.
const DOCUMENT_SIZE: usize = 48;
const VALUE_SIZE: usize = 6;

/// Documents by key.
pub(crate) type Batch = BTreeMap<(Box<[u8]>, PartitionId), Extracted>;

/// The slots and vectors of its records have yet to be filled in.
pub(crate) async fn build(schema: &Schema, batch: &Batch, seed: u64, pace: &mut Pace) -> Segment {
    let (mut segment, mut inverter) = (Segment::default(), Inverter::new(&schema.weights, seed));
    for (document, ((key, partition), extracted)) in (0..).zip(batch) {
        let mut text =
            Text { inverter: &mut inverter, documents: batch.len(), position: 0, words: 0, length: 0.0 };
        for (field, values) in (0..).zip(extracted.values()) {
            text.add_field(schema, extracted, Place { document, field, position: 0 }, values, pace).await;
        }
        let other_size = extracted
            .values()
            .iter()
            .map(|it| it.sorted.as_ref().map_or(0, Vec::len) + VALUE_SIZE * it.len());
        let record = Record {
            digest: extracted.digest,
            slot: 0,
            words: text.words,
            size: (DOCUMENT_SIZE + key.len() + VALUE_SIZE * text.words as usize + other_size.sum::<usize>())
                as u32,
            vector_bytes: 0,
            score: extracted.score,
            partition: *partition,
            has_failed: extracted.fields.is_err(),
        };
        segment.push(key, record, text.length);
    }
    (segment.words, segment.frequency_maxima) = inverter.finish(&segment.lengths, pace).await;

    for at in 0..schema.fields.len() {
        let values: Vec<_> = batch
            .values()
            .map(|it| it.values().get(at).filter(|it| it.len() > 0 || it.sorted.is_some()))
            .collect();
        let is_used = values.iter().any(Option::is_some);
        let data =
            if is_used { Some(Box::new(field_data(schema, at, &values, seed, pace).await)) } else { None };
        segment.fields.push(data);
    }
    segment.seal()
}

/// The text fields of one document. Positions go on from one to the next.
struct Text<'a, 'b> {
    inverter: &'a mut Inverter<'b>,
    documents: usize,
    position: u32,
    words: u32,
    length: f32,
}

impl Text<'_, '_> {
    async fn add_field(
        &mut self,
        schema: &Schema,
        of: &Extracted,
        place: Place,
        values: &Values,
        pace: &mut Pace,
    ) {
        let field = &schema.fields[place.field as usize];
        let Some(weight) = field.weight().filter(|_| !field.has(NO_INDEX) && !values.texts.is_empty()) else {
            return;
        };
        let (language, before) = ((!field.has(NO_STEM)).then_some(of.language), self.words);
        self.inverter.add_bytes(BOUNDS_TERM, Place { position: self.position, ..place });
        for (nth, text) in values.texts.iter().enumerate() {
            self.position += if nth > 0 { VALUE_GAP } else { 0 };
            if text.is_empty() && field.has(INDEX_EMPTY) {
                self.inverter.add("", Place { position: self.position, ..place }, None);
                (self.position, self.words) = (self.position + 1, self.words + 1);
            }
            let mut words = Words::new(text);
            while let Some((word, span)) = words.next_word() {
                let mut cost = span.len();
                if !schema.is_stop_word(word) {
                    cost += self.inverter.add(word, Place { position: self.position, ..place }, language);
                    (self.position, self.words) = (self.position + 1, self.words + 1);
                }
                if self.inverter.is_full() {
                    self.inverter.end_run(self.documents, pace).await;
                }
                pace.spend(cost).await;
            }
        }
        self.inverter.add_bytes(BOUNDS_TERM, Place { position: self.position, ..place });
        self.length += (self.words - before) as f32 * weight as f32;
    }
}

/// From the values of each document that has any.
async fn field_data(
    schema: &Schema,
    at: usize,
    values: &[Option<&Values>],
    seed: u64,
    pace: &mut Pace,
) -> FieldData {
    let (len, of) = (values.len() as u32, |document: u32| values[document as usize]);
    let mut data = FieldData {
        present: (0..len).filter(|it| of(*it).is_some_and(|it| it.len() > 0)).collect(),
        ..FieldData::default()
    };
    let field = &schema.fields[at];
    if field.has_numbers() {
        data.numbers = Numbers::new(len, |document| of(document).map_or(&[], |it| &it.numbers), pace).await;
    }
    if field.has_texts() {
        data.texts = Texts::new(len, |document| of(document)?.sorted.as_deref(), pace).await;
    }
    if matches!(field.kind, FieldKind::Tag { .. }) && !field.has(NO_INDEX) {
        data.tags = tags(schema, at, values, seed, pace).await;
    }
    data
}

async fn tags(
    schema: &Schema,
    at: usize,
    values: &[Option<&Values>],
    seed: u64,
    pace: &mut Pace,
) -> Postings {
    let mut inverter = Inverter::new(&schema.weights, seed);
    for (document, of_one) in (0..).zip(values) {
        for text in of_one.map_or(&[][..], |it| &it.texts) {
            for tag in schema.fields[at].tags(text) {
                let cost = inverter.add(&tag, Place { document, field: 0, position: 0 }, None);
                if inverter.is_full() {
                    inverter.end_run(values.len(), pace).await;
                }
                pace.spend(cost).await;
            }
        }
    }
    inverter.finish(&vec![0.0; values.len()], pace).await.0
}
