//! Syncing a follower by sending only what differs: the primary's side.
//!
//! Both sides scan their keys in the same order (see [`crate::Applier::order`]), cut into *spans* of a few
//! keys. The primary sends digests of the next few dozen spans; the follower reports which differ, and the
//! primary resends those. One Compare is in flight at a time.
//!
//! This is correct under concurrent writes because digests, records and chunks share one ordered stream. When
//! the follower compares, it has applied exactly the records written before the digests were computed, so an
//! equal span stays equal under later records. A differing span may hold anything (records may have been
//! applied to stale keys) until it is emptied and refilled by a chunk, which is captured after all earlier
//! records. So a deleted key cannot come back: either its span is replaced, or the span was equal without it.
//! Spans not yet compared may hold anything too.
//!
//! Hence the follower's initial data need not be a state that ever existed. An interrupted sync is simply
//! repeated, and finds most spans equal.
//!
//! Left out: a second level of coarser digests. Digests of sixteen-key spans take 1.5 bytes per key.

use crate::ChunkSource;
use std::collections::VecDeque;
use stdx::hash::mix64;
use stdx::{Cursor, Epoch};

/// The position at which a scan ends.
pub(crate) const END: u64 = u64::MAX;

/// A half-open range of positions in the key order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    /// Start, inclusive.
    pub from: u64,
    /// End, exclusive.
    pub to: u64,
}

/// The primary's digest of a span that starts where the previous one ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SpanDigest {
    /// End, exclusive.
    pub to: u64,
    /// Equal on two nodes if the span's content is.
    pub digest: [u64; 2],
}

/// Gives each sync different digests, so that a collision does not recur in the next sync.
pub(crate) fn salt(primary_epoch: Epoch, stream: u64) -> u64 {
    mix64(primary_epoch.0 ^ mix64(stream))
}

/// State of a sync by digest comparison.
#[derive(Clone, Debug, Default)]
pub(crate) struct Difference {
    /// How far the follower has compared.
    reached: u64,
    /// The Compare in flight: each span's end and size in bytes.
    asked: Vec<(u64, u64)>,
    /// Spans to resend.
    differing: VecDeque<Span>,
    /// Progress within the first of them, if it is partly sent.
    sent: Option<Cursor>,
}

/// What is to be sent next.
pub(crate) enum Next {
    /// Nothing until the follower answers.
    Wait,
    /// A Compare message.
    Ask { from: u64, spans: Vec<SpanDigest> },
    /// A chunk of a differing span.
    Replace { span: Span, effects: Vec<u8> },
    /// The final chunk.
    End,
}

impl Difference {
    /// Returns the next thing to send, and counts it as sent.
    pub(crate) fn next(&mut self, source: &mut dyn ChunkSource, salt: u64) -> Next {
        if let Some(span) = self.differing.front() {
            let at = self.sent.unwrap_or(Cursor::at(span.from));
            let (effects, next) = source.chunk(at, span.to);
            // A chunk may have keys beyond the span; nothing there must be cleared.
            let to = next.map_or(span.to, |next| next.place.min(span.to));
            let span = Span { from: at.place.min(to), to };
            self.sent = next;
            if next.is_none() {
                self.differing.pop_front();
            }
            return Next::Replace { span, effects };
        }
        if !self.asked.is_empty() {
            return Next::Wait;
        }
        if self.reached == END {
            return Next::End;
        }
        let mut spans = Vec::new();
        let from = self.reached;
        for (span, bytes) in source.digests(from, salt) {
            spans.push(span);
            self.asked.push((span.to, bytes));
        }
        Next::Ask { from, spans }
    }

    /// Handles an answer and returns the bytes saved; `None` if it matches no Compare in flight.
    pub(crate) fn answered(&mut self, reached: u64, spans: &[Span]) -> Option<u64> {
        let end = self.asked.last()?.0;
        let mut at = self.reached;
        for span in spans {
            if span.from < at || span.to <= span.from {
                return None;
            }
            at = span.to;
        }
        if reached <= self.reached || reached > end || at > reached {
            return None;
        }
        let mut from = self.reached;
        let mut spared = 0;
        for (to, bytes) in self.asked.drain(..) {
            let touched = spans.iter().any(|span| span.from < to && from < span.to);
            spared += if to <= reached && !touched { bytes } else { 0 };
            from = to;
        }
        self.reached = reached;
        self.differing.extend(spans);
        Some(spared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Spans of ten positions up to 40; a chunk covers at most three positions.
    struct Places;

    impl ChunkSource for Places {
        fn chunk(&mut self, cursor: Cursor, to: u64) -> (Vec<u8>, Option<Cursor>) {
            let end = cursor.place + 3;
            (vec![1], (end < to).then_some(Cursor::at(end)))
        }

        fn order(&self) -> u64 {
            1
        }

        fn digests(&mut self, from: u64, _: u64) -> Vec<(SpanDigest, u64)> {
            let to = |to| if to >= 40 { END } else { to };
            [from + 10, from + 20].map(|end| (SpanDigest { to: to(end), digest: [0; 2] }, 100)).into()
        }
    }

    fn span(from: u64, to: u64) -> Span {
        Span { from, to }
    }

    fn ask(difference: &mut Difference) -> u64 {
        let Next::Ask { from, .. } = difference.next(&mut Places, 0) else { panic!("a question is due") };
        assert!(matches!(difference.next(&mut Places, 0), Next::Wait));
        from
    }

    #[test]
    fn what_differs_is_sent_before_the_next_question() {
        let mut difference = Difference::default();
        assert_eq!(ask(&mut difference), 0);
        assert_eq!(difference.answered(20, &[span(10, 14)]), Some(100));
        for expected in [span(10, 13), span(13, 14)] {
            let next = difference.next(&mut Places, 0);
            assert!(matches!(next, Next::Replace { span, .. } if span == expected));
        }
        assert_eq!(ask(&mut difference), 20);
        assert_eq!(difference.answered(25, &[]), Some(0), "part of a span is not known to be equal");
        assert_eq!(ask(&mut difference), 25);
        assert_eq!(difference.answered(END, &[]), Some(200));
        assert!(matches!(difference.next(&mut Places, 0), Next::End));
    }

    #[test]
    fn an_answer_that_fits_no_question_is_refused() {
        let mut difference = Difference::default();
        assert_eq!(difference.answered(10, &[]), None, "nothing was asked");
        ask(&mut difference);
        let wrong: [(u64, &[Span]); 6] = [
            (0, &[]),
            (21, &[]),
            (20, &[span(5, 5)]),
            (20, &[span(5, 21)]),
            (10, &[span(5, 11)]),
            (20, &[span(5, 9), span(8, 12)]),
        ];
        for (reached, spans) in wrong {
            assert_eq!(difference.answered(reached, spans), None, "{reached} {spans:?}");
        }
        assert_eq!(difference.answered(20, &[span(0, 20)]), Some(0));
        assert_eq!(difference.answered(20, &[]), None, "it was answered");
    }
}
