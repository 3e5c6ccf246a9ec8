//! Makes one segment of several, without the documents that have been removed.

use super::columns::{FieldData, Numbers, Texts};
use super::postings::{DROPPED, Writer};
use super::{Bits, Segment};
use crate::pace::Pace;
use crate::schema::Schema;
use std::sync::Arc;

/// About the nanoseconds to list or copy a document.
const DOCUMENT_COST: usize = 50;

pub(crate) struct Merged {
    pub(crate) segment: Segment,
    /// For each of its documents, the index of its source and its number there.
    pub(crate) origins: Vec<(u32, u32)>,
}

/// Each source comes with the documents to keep.
pub(crate) async fn merge(schema: &Schema, sources: &[(Arc<Segment>, Arc<Bits>)], pace: &mut Pace) -> Merged {
    let mut origins = Vec::new();
    for (source, (segment, kept)) in (0..).zip(sources) {
        origins.extend(kept.documents().map(|document| (source, document)));
        pace.spend(segment.len() as usize).await;
    }
    let sources: Vec<&Segment> = sources.iter().map(|(segment, _)| &**segment).collect();
    let key = |(source, document): &(u32, u32)| sources[*source as usize].keys.get(*document);
    pace.sort(&mut origins, |a, b| key(a).cmp(key(b))).await;

    let mut segment = Segment::default();
    let mut numbers: Vec<Vec<u32>> = sources.iter().map(|it| vec![DROPPED; it.len() as usize]).collect();
    for origin @ &(source, document) in &origins {
        let (from, at) = (sources[source as usize], document as usize);
        numbers[source as usize][at] = segment.len();
        segment.push(key(origin), from.records[at], from.lengths[at]);
        pace.spend(DOCUMENT_COST).await;
    }
    let renumbered = |source: usize, document: u32| numbers[source][document as usize];
    let mut writer = Writer::new(&schema.weights, &segment.lengths);
    writer.merge(&Vec::from_iter(sources.iter().map(|it| &it.words)), renumbered, pace).await;
    (segment.words, segment.frequency_maxima) = writer.finish();

    for (at, field) in schema.fields.iter().enumerate() {
        if sources.iter().all(|it| it.fields[at].is_none()) {
            segment.fields.push(None);
            continue;
        }
        let parts: Vec<&FieldData> = sources.iter().map(|it| it.field(at)).collect();
        let (len, origin) = (segment.len(), |document: u32| {
            let (source, former) = origins[document as usize];
            (parts[source as usize], former)
        });
        let is_present =
            |document: &u32| matches!(origin(*document), (part, former) if part.present.contains(former));
        let mut data = FieldData { present: (0..len).filter(is_present).collect(), ..FieldData::default() };
        pace.spend(4 * len as usize).await;
        if field.has_numbers() {
            data.numbers = Numbers::new(len, |it| origin(it).0.numbers.of(origin(it).1), pace).await;
        }
        if field.has_texts() {
            data.texts = Texts::new(len, |it| origin(it).0.texts.of(origin(it).1), pace).await;
        }
        let mut writer = Writer::new(&schema.weights, &segment.lengths);
        writer.merge(&Vec::from_iter(parts.iter().map(|it| &it.tags)), renumbered, pace).await;
        data.tags = writer.finish().0;
        segment.fields.push(Some(Box::new(data)));
    }
    Merged { segment: segment.seal(), origins }
}
