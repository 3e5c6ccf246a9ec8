//! Compaction: the sparsest spans take no new blocks while the owners of theirs move them elsewhere.

use super::SPANS;
use super::span::Span;
use super::spans::Spans;

/// A span is sparse if its holes exceed this share of its blocks. It bounds the bytes copied per byte gained.
const SPARSE_SHARE: u64 = 16;
/// Copies take at most this share of the size of all holes: they may fit none, and the spans that they leave
/// are not empty until the end.
const COPIED_SHARE: u64 = 2;

/// How the heap uses its memory.
#[derive(Clone, Copy, Default, Debug)]
pub struct Usage {
    /// An upper bound of what is resident.
    pub touched_bytes: u64,
    /// The holes of sparse spans: what evacuations can gain.
    pub sparse_bytes: u64,
}

impl Usage {
    /// Reads a cache line per span, and takes no lock.
    pub fn now() -> Usage {
        Usage::of(&SPANS)
    }

    pub(super) fn of(spans: &Spans) -> Usage {
        spans.iter().fold(Usage::default(), |sum, span| Usage {
            touched_bytes: sum.touched_bytes + span.limit(),
            sparse_bytes: sum.sparse_bytes + if_sparse(span).map_or(0, |(_, holes)| holes),
        })
    }
}

/// While it lives, the blocks of some spans [should move](super::should_move). A block that stays, as in an
/// undo log, only keeps its span in use.
#[derive(Default)]
pub struct Evacuation {
    /// Each with the bytes of its holes at the start.
    spans: Vec<(&'static Span, u64)>,
}

impl Evacuation {
    /// Chooses the sparsest spans.
    pub fn begin() -> Evacuation {
        Evacuation::of(&SPANS)
    }

    pub(super) fn of(spans: &Spans) -> Evacuation {
        let mut sparse: Vec<_> = spans.iter().filter_map(|span| Some((span, if_sparse(span)?))).collect();
        sparse.sort_by_key(|(_, (live, holes))| (live << u16::BITS) / holes);
        let budget = sparse.iter().map(|(_, (_, holes))| holes).sum::<u64>() / COPIED_SHARE;
        let mut spans = Vec::new();
        let mut copied = 0;
        for (span, (live, holes)) in sparse {
            if copied > budget {
                break;
            }
            copied += live;
            span.begin_evacuation();
            spans.push((span, holes));
        }
        Evacuation { spans }
    }

    /// The holes that the spans had which have become empty.
    pub fn gained_bytes(&self) -> u64 {
        self.spans.iter().filter(|(span, _)| !span.is_evacuating()).map(|(_, holes)| holes).sum()
    }
}

impl Drop for Evacuation {
    fn drop(&mut self) {
        self.spans.iter().for_each(|(span, _)| span.end_evacuation());
    }
}

fn if_sparse(span: &Span) -> Option<(u64, u64)> {
    Some(span.live_and_holes()).filter(|(live, holes)| holes * SPARSE_SHARE > *live)
}
