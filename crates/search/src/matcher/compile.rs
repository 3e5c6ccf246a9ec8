//! Looks the terms of a query up in a segment, and makes its matcher.

use super::positions::Positions;
use super::terms::{ENTRY_COST, Expansion, Ranges, Sought, TermReader};
use super::{Kind, Matcher, Scan};
use crate::Result;
use crate::cell::check_size;
use crate::index::LiveSegment;
use crate::pace::{Job, Pace, job};
use crate::query::{Condition, Matching, Proximity, Query};
use crate::schema::NO_INDEX;
use crate::score::Scorer;
use crate::segment::{Bits, Numbers, Postings, Reader, WINDOW_DOCUMENTS, Window};
use crate::share::Share;
use crate::text::BOUNDS_TERM;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use stdx::geo::area::Area;

/// The documents of more tags are listed at once.
const TAG_READERS_MAX: usize = 8;
/// About the nanoseconds that one step of a scan may take, and to open a list.
const STEP_COST: usize = 800_000;
const OPENING_COST: usize = 100;

/// `None` if nothing matches.
type Compiled<'a> = Result<Option<Matcher<'a>>>;

pub(crate) struct Compiler<'a> {
    share: &'a Share<'a>,
    query: &'a Query,
    /// `None` if no scores are needed.
    scorer: Option<Scorer>,
    /// A target, and the documents that its graph proposes for a range, by segment; `None` if all are to be measured.
    proposed: Vec<(usize, Option<Vec<Bits>>)>,
    /// The index of the present segment.
    at: u32,
    needs_positions: bool,
    /// Of the present matcher: its memory, and about the nanoseconds if every document were a candidate.
    bytes: usize,
    cost: usize,
}

fn matcher(kind: Kind<'_>, estimate: u32) -> Option<Matcher<'_>> {
    Some(Matcher { kind, estimate, found: Window::EMPTY })
}

fn union(parts: Vec<Matcher<'_>>) -> Option<Matcher<'_>> {
    let estimate = parts.iter().map(|it| it.estimate).reduce(u32::saturating_add)?;
    matcher(Kind::Or(parts), estimate)
}

impl<'a> Compiler<'a> {
    pub(crate) fn new(share: &'a Share<'a>, query: &'a Query, scorer: Option<Scorer>) -> Compiler<'a> {
        Compiler {
            share,
            query,
            scorer,
            proposed: Vec::new(),
            at: 0,
            needs_positions: false,
            bytes: 0,
            cost: 0,
        }
    }

    /// The query on the segment with this index; `None` if nothing there matches.
    pub(crate) async fn scan(&mut self, at: u32, pace: &mut Pace) -> Result<Option<Scan<'a>>> {
        (self.at, self.bytes, self.cost) = (at, 0, 0);
        let proposed = self.proposed.first().and_then(|(_, all)| all.as_ref());
        if proposed.is_some_and(|all| all[at as usize].next_window(0).is_none()) && self.query.is_one_range()
        {
            return Ok(None);
        }
        self.needs_positions = self.scorer.is_some_and(Scorer::needs_positions);
        let matcher = self.compile(&self.query.condition, self.len(), pace).await?;
        Ok(matcher.map(|matcher| self.scan_of(matcher)))
    }

    /// How many documents of a segment have a term of the query, in any field.
    pub(crate) async fn count(&mut self, at: u32, term: usize, pace: &mut Pace) -> Result<usize> {
        (self.at, self.bytes, self.cost) = (at, 0, 0);
        let (words, mut places) = (&self.live().segment.words, Vec::new());
        self.query.terms[term].pattern.expand(&words.terms, &mut places, pace).await;
        self.count_any(at, words, &places, usize::MAX, pace).await
    }

    /// How many documents of a segment have any of these terms. It may stop counting at `enough`.
    pub(crate) async fn count_any(
        &mut self,
        at: u32,
        postings: &'a Postings,
        terms: &[u32],
        enough: usize,
        pace: &mut Pace,
    ) -> Result<usize> {
        (self.at, self.bytes, self.cost) = (at, 0, 0);
        let Some(matcher) = self.any_of(postings, terms, pace).await? else { return Ok(0) };
        Ok(self.scan_of(matcher).count(enough, pace).await)
    }

    fn scan_of(&self, matcher: Matcher<'a>) -> Scan<'a> {
        let (live, Share { partitions, keys, .. }) = (self.live(), *self.share);
        let step =
            (STEP_COST * self.len() as usize / self.cost.max(1)).clamp(1, WINDOW_DOCUMENTS as usize) as u32;
        let (selected, keys) = (live.segment.in_partitions(partitions), keys.is_restricted().then_some(keys));
        Scan { matcher, live, selected, keys, next: 0, step, scores: None, cost: 0 }
    }

    fn live(&self) -> &'a LiveSegment {
        self.share.snapshot.live(self.at)
    }

    fn len(&self) -> u32 {
        self.live().segment.len()
    }

    /// It will be asked for about so many `candidates`.
    fn compile<'s>(
        &'s mut self,
        condition: &'a Condition,
        candidates: u32,
        pace: &'s mut Pace,
    ) -> Job<'s, Compiled<'a>> {
        job(move || async move {
            let (segment, len) = (&self.live().segment, self.len());
            Ok(match condition {
                // Its column is there only for sorting.
                Condition::Numbers(field, _) | Condition::Inside(field, _)
                    if self.share.snapshot.schema.fields[*field].has(NO_INDEX) =>
                {
                    None
                }
                Condition::All => matcher(Kind::All, len),
                Condition::And(parts, proximity) => {
                    self.intersection(parts, *proximity, candidates, pace).await?
                }
                Condition::Or(parts) => {
                    let mut all = Vec::new();
                    for part in parts {
                        all.extend(self.compile(part, candidates, pace).await?);
                    }
                    union(all)
                }
                Condition::Not(inner) | Condition::Optional(inner) => {
                    let nothing = || matcher(Kind::Listed(Bits::default()), 0);
                    let wrap =
                        if matches!(condition, Condition::Not(_)) { Kind::Not } else { Kind::Optional };
                    self.compile(inner, candidates, pace)
                        .await?
                        .or_else(nothing)
                        .and_then(|it| matcher(wrap(Box::new(it)), len))
                }
                Condition::Weighted(weight, inner) => {
                    self.compile(inner, candidates, pace).await?.map(|inner| Matcher {
                        estimate: inner.estimate,
                        kind: Kind::Weighted(*weight, Box::new(inner)),
                        found: Window::EMPTY,
                    })
                }
                Condition::Term(index) => self.term(*index, pace).await?,
                Condition::Tags(field, patterns) => {
                    let (tags, mut places) = (&segment.field(*field).tags, Vec::new());
                    for pattern in patterns {
                        pattern.expand(&tags.terms, &mut places, pace).await;
                        self.charge(0, size_of_val(&places[..]))?;
                    }
                    self.any_of(tags, &places, pace).await?
                }
                Condition::Numbers(field, range) => {
                    self.ranges(&segment.field(*field).numbers, vec![range.clone()], None)?
                }
                Condition::Inside(field, area) => {
                    let cells = area.cells().into_iter().map(|cell| cell.scores().0..=cell.scores().1);
                    let ranges = if area.is_polar() { vec![0.0..=f64::INFINITY] } else { cells.collect() };
                    self.ranges(&segment.field(*field).numbers, ranges, Some(area))?
                }
                Condition::Missing(field) => matcher(Kind::Missing(&segment.field(*field).present), len),
                Condition::Within(target, radius) => self.within(*target, *radius, candidates, pace).await,
                Condition::Keys(keys) => {
                    pace.spend(keys.len() * OPENING_COST).await;
                    listed(keys.iter().filter_map(|key| segment.keys.find(key)))
                }
            })
        })
    }

    async fn intersection(
        &mut self,
        all: &'a [Condition],
        proximity: Option<Proximity>,
        mut candidates: u32,
        pace: &mut Pace,
    ) -> Compiled<'a> {
        let outer = self.needs_positions;
        self.needs_positions |= proximity.is_some();
        // Distances cost most, so they are measured last, on what is left.
        let is_last = |at: &usize| matches!(all[*at], Condition::Within(..));
        let mut parts = BTreeMap::new();
        for at in (0..all.len()).filter(|at| !is_last(at)).chain((0..all.len()).filter(is_last)) {
            let Some(part) = self.compile(&all[at], candidates, pace).await? else { break };
            candidates = candidates.min(part.estimate);
            parts.insert(at, part);
        }
        self.needs_positions = outer;
        if parts.len() < all.len() {
            return Ok(None);
        }
        let (parts, mut order): (Vec<_>, Vec<_>) = (parts.into_values().collect(), (0..all.len()).collect());
        order.sort_by_key(|at| {
            (matches!(parts[*at].kind, Kind::Within { proposed: None, .. }), parts[*at].estimate)
        });
        let words = &self.live().segment.words;
        let positions = proximity.map(|proximity| {
            let is_anchored = matches!(proximity, Proximity::Phrase { is_anchored: true, .. });
            let bounds =
                is_anchored.then(|| words.terms.find(BOUNDS_TERM).map(|at| words.reader(at))).flatten();
            Box::new(Positions { proximity, bounds, places: Vec::new() })
        });
        Ok(matcher(Kind::And { parts, order, positions }, candidates))
    }

    async fn term(&mut self, index: usize, pace: &mut Pace) -> Compiled<'a> {
        let (term, words, mut places) = (&self.query.terms[index], &self.live().segment.words, Vec::new());
        term.pattern.expand(&words.terms, &mut places, pace).await;
        let Some(first) = places.first() else { return Ok(None) };
        let sought = Sought {
            term,
            index,
            weights: self.share.snapshot.schema.weights.of_term(words.terms.get(*first)),
        };
        if places.len() == 1 || matches!(term.pattern.matching, Matching::Exact) {
            return self.reader(words, *first, Some(sought));
        }
        let needs_scores = self.scorer.is_some() && !term.is_negated;
        let frequencies = vec![0.0; if needs_scores { self.len() as usize } else { 0 }];
        let mut all = Expansion { documents: Bits::default(), sought, frequencies, places: Vec::new() };
        let (mut reader, mut estimate) = (Reader::default(), 0u32);
        for place in places {
            reader.open(words, place);
            estimate = estimate.saturating_add(reader.documents);
            let mut cost = OPENING_COST + reader.documents as usize * ENTRY_COST;
            reader.visit(0, u32::MAX, |entry| {
                if term.is_in(entry.field) {
                    all.documents.insert(entry.document);
                }
                if let Some(frequency) = all.frequencies.get_mut(entry.document as usize) {
                    *frequency += entry.count as f32 * sought.weights[entry.field as usize];
                }
            });
            let mut next = 0;
            while self.needs_positions
                && let Some(document) = reader.seek(next)
            {
                reader.visit_positions(document, |at, field| {
                    all.places.extend(term.is_in(field).then_some((document, at, field)));
                });
                (next, cost) = (document + 1, cost + OPENING_COST);
            }
            self.charge(0, size_of_val(&all.places[..]))?;
            pace.spend(cost).await;
        }
        pace.sort(&mut all.places, Ord::cmp).await;
        self.charge(
            all.documents.memory_bytes() + size_of_val(&all.frequencies[..]) + size_of_val(&all.places[..]),
            0,
        )?;
        Ok(matcher(Kind::Expansion(all), estimate))
    }

    /// The documents with any of these terms, without scores.
    async fn any_of(&mut self, postings: &'a Postings, terms: &[u32], pace: &mut Pace) -> Compiled<'a> {
        if let [only] = terms {
            return self.reader(postings, *only, None);
        } else if terms.len() <= TAG_READERS_MAX {
            let parts = terms.iter().filter_map(|term| self.reader(postings, *term, None).transpose());
            return parts.collect::<Result<_>>().map(union);
        }
        let (mut documents, mut reader, mut estimate) = (Bits::default(), Reader::default(), 0u32);
        for term in terms {
            reader.open(postings, *term);
            reader.visit(0, u32::MAX, |entry| documents.insert(entry.document));
            estimate = estimate.saturating_add(reader.documents);
            pace.spend(OPENING_COST + reader.documents as usize * ENTRY_COST).await;
        }
        self.charge(documents.memory_bytes(), 0)?;
        Ok(matcher(Kind::Listed(documents), estimate))
    }

    fn reader(&mut self, postings: &'a Postings, term: u32, sought: Option<Sought<'a>>) -> Compiled<'a> {
        let reader = postings.reader(term);
        let estimate = reader.documents;
        self.cost += ENTRY_COST * if self.needs_positions { reader.len_bytes() } else { estimate as usize };
        Ok(matcher(Kind::Term(TermReader { reader, sought }), estimate))
    }

    fn ranges(
        &mut self,
        numbers: &'a Numbers,
        ranges: Vec<RangeInclusive<f64>>,
        area: Option<&'a Area>,
    ) -> Compiled<'a> {
        let len: usize = ranges.iter().map(|range| numbers.within(range).len()).sum();
        self.cost += ENTRY_COST * len;
        self.charge(self.len().div_ceil(u8::BITS) as usize, 0)?;
        let ranges = Ranges { numbers, ranges, area, tests_left: len, documents: None };
        Ok(matcher(Kind::Ranges(ranges), len.min(self.len() as usize) as u32).filter(|_| len > 0))
    }

    async fn within(
        &mut self,
        index: usize,
        radius: f64,
        candidates: u32,
        pace: &mut Pace,
    ) -> Option<Matcher<'a>> {
        let (target, segment) = (&self.query.targets[index], self.at);
        let known = self.proposed.iter().position(|(other, _)| *other == index);
        if known.is_none() {
            // The first segment is the largest, and stands for all.
            let share = f64::from(candidates) / f64::from(self.len());
            self.proposed.push((index, self.share.proposed_within(target, radius, share, pace).await));
        }
        let (_, all) = &self.proposed[known.unwrap_or(self.proposed.len() - 1)];
        let proposed = all.as_ref().map(|all| all[segment as usize].clone());
        let len = proposed.as_ref().map(|it| it.documents().count() as u32);
        self.cost += len.unwrap_or(candidates) as usize * Share::measuring_cost(target);
        let kind = Kind::Within { share: self.share, segment, target, radius, proposed };
        matcher(kind, len.unwrap_or(self.len())).filter(|_| len != Some(0))
    }

    /// Counts memory that the matcher keeps, and checks it together with some that is only in use now.
    fn charge(&mut self, kept: usize, passing: usize) -> Result<()> {
        self.bytes += kept;
        check_size(0, self.bytes + passing, self.share.bytes_max)
    }
}

fn listed<'a>(documents: impl Iterator<Item = u32>) -> Option<Matcher<'a>> {
    let mut len = 0;
    let documents = documents.inspect(|_| len += 1).collect();
    matcher(Kind::Listed(documents), len).filter(|_| len > 0)
}
