//! Runs a matcher over its segment.

use super::scores::{Scored, Scores, offset};
use super::terms::TermReader;
use super::{Kind, Matcher};
use crate::index::LiveSegment;
use crate::pace::Pace;
use crate::score::Scoring;
use crate::segment::{Bits, Segment, WINDOW_DOCUMENTS, Window};
use crate::share::Keys;
use std::sync::Arc;

/// About the nanoseconds to check the name of a key against a user's patterns.
const PERMISSION_COST: usize = 100;

pub(crate) struct Scan<'a> {
    pub(super) matcher: Matcher<'a>,
    pub(super) live: &'a LiveSegment,
    /// The documents of the partitions of the query.
    pub(super) selected: Arc<Bits>,
    /// Only for a restricted user.
    pub(super) keys: Option<&'a dyn Keys>,
    /// The first document that it has not come to.
    pub(crate) next: u32,
    /// It takes so many at a time: a window, or less where each may take long.
    pub(super) step: u32,
    pub(super) scores: Option<Box<Scores>>,
    /// About the nanoseconds that no pace has been told of.
    pub(super) cost: usize,
}

impl<'a> Scan<'a> {
    pub(crate) fn segment(&self) -> &'a Segment {
        &self.live.segment
    }

    /// The next matches, with the number of their window.
    pub(crate) async fn next(&mut self, pace: &mut Pace) -> Option<(u32, Window)> {
        while self.next < self.segment().len() {
            pace.spend(std::mem::take(&mut self.cost)).await;
            let Some(number) = self.matcher.next_window(self.next / WINDOW_DOCUMENTS) else { break };
            let (first, start) =
                (number * WINDOW_DOCUMENTS, self.next.saturating_sub(number * WINDOW_DOCUMENTS));
            let end = (start + self.step).min(WINDOW_DOCUMENTS);
            self.next = first + end;
            let found = self.find(
                number,
                if end - start < WINDOW_DOCUMENTS { Window::between(start, end) } else { Window::FULL },
            );
            if !found.is_empty() {
                return Some((number, found));
            }
        }
        self.next = u32::MAX;
        pace.spend(std::mem::take(&mut self.cost)).await;
        None
    }

    /// How many matches it has not given yet. It may stop counting at `enough`.
    pub(crate) async fn count(mut self, enough: usize, pace: &mut Pace) -> usize {
        let documents = match &self.matcher.kind {
            _ if self.keys.is_some() || !self.next.is_multiple_of(WINDOW_DOCUMENTS) => None,
            Kind::All => Some(&*self.selected),
            Kind::Term(TermReader { reader, sought: None }) => reader.dense,
            _ => None,
        };
        if let Some(documents) = documents {
            pace.spend(self.segment().len() as usize / 64).await;
            return documents.count_common(
                &self.selected,
                &self.live.documents,
                self.next / WINDOW_DOCUMENTS,
            );
        }
        let mut count = 0;
        while count < enough
            && let Some((_, found)) = self.next(pace).await
        {
            count += found.len();
        }
        count
    }

    /// The score of any one document, if it matches.
    pub(crate) async fn score_of(
        &mut self,
        document: u32,
        scoring: &Scoring,
        pace: &mut Pace,
    ) -> Option<f64> {
        let number = document / WINDOW_DOCUMENTS;
        let found = self.find(number, Window::only(document));
        self.compute_scores(number, found, scoring);
        pace.spend(std::mem::take(&mut self.cost)).await;
        (!found.is_empty()).then(|| self.score(document))
    }

    /// Of the last matches, those that may score more than this, or as much if `wins_ties`.
    pub(crate) fn competitive(
        &self,
        number: u32,
        found: Window,
        least: f64,
        wins_ties: bool,
        scoring: &Scoring,
    ) -> Window {
        let (of, mut bound) = (Scored { scoring, segment: self.segment(), number, cost: 0 }, 0.0);
        if !scoring.scorer.has_bounds() {
            return found;
        }
        self.matcher.add_bound(1.0, &mut bound, &of);
        let factor = f64::from(of.segment.score_max);
        if bound * factor < least || bound * factor == least && !wins_ties {
            return Window::EMPTY;
        }
        found & self.matcher.essential(least / factor, &of)
    }

    /// For [`Scan::score`], of some of the last matches.
    pub(crate) fn compute_scores(&mut self, number: u32, wanted: Window, scoring: &Scoring) {
        let (segment, mut buffers) = (self.segment(), Vec::new());
        let scores = self.scores.get_or_insert_with(|| Box::new([0.0; _]));
        wanted.documents(number).for_each(|document| scores[offset(document)] = 0.0);
        let mut of = Scored { scoring, segment, number, cost: 0 };
        self.matcher.add_scores(wanted, 1.0, scores, &mut of);
        for document in wanted.documents(number) {
            let spread = || self.matcher.spread(document, &mut buffers, &mut of.cost);
            scores[offset(document)] =
                scoring.of_document(scores[offset(document)], segment, document, spread);
        }
        self.cost += of.cost;
    }

    #[inline]
    pub(crate) fn score(&self, document: u32) -> f64 {
        self.scores.as_ref().map_or(0.0, |scores| scores[offset(document)])
    }

    #[inline]
    fn find(&mut self, number: u32, among: Window) -> Window {
        let candidates = among & self.live.documents.window(number) & self.selected.window(number);
        let found = self.matcher.find(number, candidates, &mut self.cost);
        let Some(keys) = self.keys else { return found };
        self.cost += found.len() * PERMISSION_COST;
        found.filter(number, |document| keys.allows(self.segment().keys.get(document)))
    }
}
