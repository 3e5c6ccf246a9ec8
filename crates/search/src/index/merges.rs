//! Which segments are merged, and when.
//!
//! Segments of about one size form a tier, and a full tier becomes one segment of the next. So a query reads few, and a
//! document is copied a few times in all. A segment is also written again once a part of it has been removed: eviction
//! counts that memory as free.

use super::snapshot::{LiveSegment, Snapshot};
use crate::pace::{Job, Pace, advance};
use crate::segment::{Merged, merge};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The segments of a full tier, and the factor between tiers.
const TIER_SEGMENTS: usize = 6;
/// Segments up to this size form the lowest tier.
const LOWEST_TIER_BYTES: u64 = 4 * 1024;
/// A segment is written again when this share of it has been removed.
const REMOVED_SHARE: u64 = 6;
/// Taking a merged segment into the index is one step, of about 10 ns for each document.
const DOCUMENTS_MAX: u32 = 128 * 1024;

struct Merge {
    /// The indices of its segments, and their memory.
    sources: Vec<u32>,
    bytes: u64,
    job: Job<'static, Merged>,
}

/// Those under way, the smallest last. That one goes first, so small segments do not pile up behind a long merge.
#[derive(Default)]
pub(super) struct Merges(Vec<Merge>);

impl Merges {
    /// Whether a merge reads this segment, which then has to keep its index.
    pub(super) fn reads(&self, segment: u32) -> bool {
        self.0.iter().any(|merge| merge.sources.contains(&segment))
    }

    /// Begins one if it is due. Returns whether any is under way.
    pub(super) fn begin(&mut self, snapshot: &Snapshot, bytes_max: u64) -> bool {
        if let Some((sources, bytes)) = self.choose(snapshot, bytes_max) {
            let inputs = sources.iter().map(|at| snapshot.live(*at));
            let inputs: Vec<_> =
                inputs.map(|it| (Arc::clone(&it.segment), Arc::clone(&it.documents))).collect();
            let schema = Arc::clone(&snapshot.schema);
            let job = Box::pin(async move { merge(&schema, &inputs, &mut Pace::default()).await });
            self.0.push(Merge { sources, bytes, job });
        }
        !self.0.is_empty()
    }

    /// Does a slice of work. Returns a merge that has ended, with the indices of its sources.
    pub(super) fn advance(&mut self) -> Option<(Vec<u32>, Merged)> {
        let merged = advance(&mut self.0.last_mut()?.job)?;
        Some((self.0.pop()?.sources, merged))
    }

    /// The segments of the merge to begin now, if any, and their memory. It is far smaller than those under way, which
    /// bounds their memory together.
    fn choose(&self, snapshot: &Snapshot, bytes_max: u64) -> Option<(Vec<u32>, u64)> {
        let bytes = |live: &LiveSegment| live.bytes_of(live.size);
        let is_wasteful =
            |live: &LiveSegment| live.segment.size - live.size > live.segment.size / REMOVED_SHARE;
        let mut tiers: BTreeMap<u32, Vec<(u32, &LiveSegment)>> = BTreeMap::new();
        for (at, live) in snapshot.live_segments().filter(|(at, _)| !self.reads(*at)) {
            if is_wasteful(live) || bytes(live) <= bytes_max / 2 && live.len <= DOCUMENTS_MAX / 2 {
                let tier = (bytes(live) / LOWEST_TIER_BYTES).checked_ilog(TIER_SEGMENTS as u64);
                tiers.entry(tier.map_or(0, |tier| tier + 1)).or_default().push((at, live));
            }
        }
        let is_due = |tier: &Vec<(u32, &LiveSegment)>| {
            tier.len() >= TIER_SEGMENTS || tier.iter().any(|(_, live)| is_wasteful(live))
        };
        let mut tier = tiers.into_values().find(is_due)?;
        // A tier that is not full only has its waste removed.
        if tier.len() < TIER_SEGMENTS {
            tier.retain(|(_, live)| is_wasteful(live));
        }
        tier.sort_by_key(|(_, live)| (!is_wasteful(live), live.size));
        let (mut sources, mut total, mut documents) = (Vec::new(), 0, 0);
        for (at, live) in tier {
            if sources.is_empty() || total + bytes(live) <= bytes_max && documents + live.len <= DOCUMENTS_MAX
            {
                sources.push(at);
                (total, documents) = (total + bytes(live), documents + live.len);
            }
        }
        self.0.last().is_none_or(|last| total < last.bytes / 2).then_some((sources, total))
    }
}
