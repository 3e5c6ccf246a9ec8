//! An index as it was at one moment. A query keeps its snapshot while the index goes on, so neither waits for the other.

use super::shared_vec::SharedVec;
use crate::document::Extracted;
use crate::info::Counts;
use crate::pace::Pace;
use crate::schema::{FieldKind, Schema};
use crate::segment::{Batch, Bits, Record, Segment, build};
use crate::vector::Vectors;
use parking_lot::RwLock;
use std::sync::Arc;
use stdx::PartitionId;

/// Where a document is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Place {
    /// An index into [`Snapshot::segments`].
    pub(crate) segment: u32,
    pub(crate) document: u32,
}

/// A segment, and which of its documents still count.
#[derive(Clone, Debug)]
pub(crate) struct LiveSegment {
    pub(crate) segment: Arc<Segment>,
    pub(crate) documents: Arc<Bits>,
    /// How many those are, and the sum of their sizes.
    pub(crate) len: u32,
    pub(crate) size: u64,
}

impl LiveSegment {
    pub(super) fn new(segment: Segment) -> LiveSegment {
        let (len, size) = (segment.len(), segment.size);
        LiveSegment { segment: Arc::new(segment), documents: Arc::new(Bits::full(len)), len, size }
    }

    /// The memory that a size stands for.
    pub(super) fn bytes_of(&self, size: u64) -> u64 {
        (size as f64 * self.segment.memory_bytes as f64 / self.segment.size as f64) as u64
    }
}

/// The documents of all partitions that a node has a copy of.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) schema: Arc<Schema>,
    /// A segment keeps its index until it is merged or empty.
    pub(crate) segments: Vec<Option<LiveSegment>>,
    /// By slot: the index of the segment plus one, or 0 for a free slot, and the document.
    places: SharedVec<(u32, u32)>,
    /// By partition.
    pub(super) counts: SharedVec<Counts>,
    /// By field. They are no part of the snapshot: they only propose documents, by slot, and a query or the index has
    /// them for one short step at a time.
    vectors: Arc<[Option<RwLock<Vectors>>]>,
    /// The index of the segment of [`Snapshot::with`], and its documents.
    pub(crate) overlay: Option<(u32, Arc<[Extracted]>)>,
    /// The last key that could not be indexed, and why.
    pub(crate) last_failure: Option<(Arc<[u8]>, Arc<str>, stdx::Wall)>,
}

impl Snapshot {
    pub(crate) fn new(schema: Arc<Schema>) -> Snapshot {
        let vectors = schema.fields.iter().map(|field| match field.kind {
            FieldKind::Vector(kind) => Some(RwLock::new(Vectors::new(kind))),
            _ => None,
        });
        let (segments, places, counts, overlay, last_failure) = Default::default();
        Snapshot { vectors: vectors.collect(), schema, segments, places, counts, overlay, last_failure }
    }

    /// A copy in which these keys are as given, or gone. Its counts stay.
    pub async fn with(
        &self,
        keys: Vec<(PartitionId, Box<[u8]>, Option<Extracted>)>,
        seed: u64,
        pace: &mut Pace,
    ) -> Snapshot {
        /// About the nanoseconds to look a key up in a segment.
        const LOOKUP_COST: usize = 300;
        let (mut copy, mut batch) = (self.clone(), Batch::new());
        for (partition, key, document) in keys {
            for live in copy.segments.iter_mut().flatten() {
                // A key is in several partitions while it waits to be removed from one.
                let (names, first) = (&live.segment.keys, live.segment.keys.find(&key).unwrap_or(u32::MAX));
                let own = (first..names.len()).take_while(|it| names.get(*it) == &*key);
                own.for_each(|document| Arc::make_mut(&mut live.documents).remove(document));
                pace.spend(LOOKUP_COST).await;
            }
            batch.extend(document.map(|it| ((key, partition), it)));
        }
        if !batch.is_empty() {
            copy.segments.push(Some(LiveSegment::new(build(&self.schema, &batch, seed, pace).await)));
            copy.overlay = Some((copy.segments.len() as u32 - 1, batch.into_values().collect()));
        }
        copy
    }

    /// Whether it has a key with just this content, or lacks it likewise.
    pub fn agrees(&self, key: &[u8], document: Option<&Extracted>) -> bool {
        let digest = |live: &LiveSegment| {
            let found = live.segment.keys.find(key).filter(|it| live.documents.contains(*it));
            found.map(|it| live.segment.records[it as usize].digest)
        };
        self.segments.iter().flatten().find_map(digest) == document.map(|it| it.digest)
    }

    /// Its documents, in all partitions.
    pub(crate) fn len(&self) -> usize {
        self.live_segments().map(|(_, live)| live.len as usize).sum()
    }

    /// The indices of its segments, the largest first. That one tells a query early what it has to beat.
    pub(crate) fn by_size(&self) -> Vec<u32> {
        let mut all = Vec::with_capacity(self.segments.len());
        all.extend(self.live_segments().map(|(at, _)| at));
        all.sort_by_key(|at| std::cmp::Reverse(self.live(*at).len));
        all
    }

    /// Those of one partition.
    pub fn counts(&self, partition: PartitionId) -> Counts {
        self.counts.get(partition.0.into())
    }

    #[inline]
    pub(crate) fn place(&self, slot: u32) -> Option<Place> {
        let (segment, document) = self.places.get(slot as usize);
        Some(Place { segment: segment.checked_sub(1)?, document })
    }

    pub(super) fn set_place(&mut self, slot: u32, place: Option<Place>) {
        *self.places.get_mut(slot as usize) = place.map_or((0, 0), |it| (it.segment + 1, it.document));
    }

    /// Each with its index.
    pub(crate) fn live_segments(&self) -> impl Iterator<Item = (u32, &LiveSegment)> {
        (0..).zip(&self.segments).filter_map(|(at, live)| Some((at, live.as_ref()?)))
    }

    #[inline]
    pub(crate) fn live(&self, segment: u32) -> &LiveSegment {
        self.segments[segment as usize].as_ref().expect("a place is in a segment of its snapshot")
    }

    #[inline]
    pub(crate) fn key(&self, place: Place) -> &[u8] {
        self.live(place.segment).segment.keys.get(place.document)
    }

    #[inline]
    pub(crate) fn record(&self, place: Place) -> &Record {
        &self.live(place.segment).segment.records[place.document as usize]
    }

    pub(crate) fn vectors(&self, field: usize) -> &RwLock<Vectors> {
        self.vectors[field].as_ref().expect("the parser has checked the type of the field")
    }

    /// Each with its field.
    pub(crate) fn all_vectors(&self) -> impl Iterator<Item = (usize, &RwLock<Vectors>)> {
        self.vectors.iter().enumerate().filter_map(|(field, vectors)| Some((field, vectors.as_ref()?)))
    }

    /// Links a vector into its graph, which takes a few tenths of a millisecond. The index may change meanwhile.
    /// False if none waits for that, or another thread is changing the graph.
    pub fn link_one(&self) -> bool {
        self.all_vectors().any(|(_, vectors)| Vectors::link_one(vectors))
    }

    /// Whether vectors wait to be linked into a graph.
    pub fn has_unlinked(&self) -> bool {
        self.all_vectors().any(|(_, vectors)| vectors.read().has_unlinked())
    }
}
