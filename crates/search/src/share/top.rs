//! The first matches in the order of a result.
//!
//! Within a segment, each document's place in that order is a number, and ties go by the numbers of the documents. Only
//! the best of each segment get their values, by which they compete with those of the others.

use super::Share;
use super::rows::{Hit, Rows};
use crate::Result;
use crate::cell::{Cell, ROWS_MAX, check_size};
use crate::column::Source;
use crate::index::Place;
use crate::matcher::Scan;
use crate::pace::Pace;
use crate::request::Order;
use crate::schema::{FieldKind, SORTED_BYTES_MAX};
use crate::segment::{NO_TEXT, Segment, WINDOW_DOCUMENTS, Window};
use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// So many more are ranked, in place of those that change before they are read.
const SPARE_RANKS: usize = 8;
/// About the nanoseconds to rank a document, and to put one into a heap or take it out.
const RANK_COST: usize = 4;
const HEAP_COST: usize = 100;
/// The rank of a document without a value, in either direction.
const LAST: u64 = u64::MAX;

impl Share<'_> {
    /// The number of matches, and somewhat more than `count` of them in order.
    pub(super) async fn top(
        &self,
        rows: &Rows<'_>,
        order: &Order,
        count: usize,
        pace: &mut Pace,
    ) -> Result<(usize, Vec<Hit>)> {
        let len_max = if count == 0 { 0 } else { count.min(ROWS_MAX) + SPARE_RANKS };
        let (mut best, mut total) = (Best { heap: BinaryHeap::new(), len_max, bytes: 0 }, 0);
        let mut compiler = rows.compiler();
        for at in self.snapshot.by_size() {
            let Some(mut scan) = compiler.scan(at, pace).await? else { continue };
            let (segment, mut own) = (scan.segment(), Ranks::default());
            let ranking = Ranking::of(order, self);
            // In the order of keys, no later match of the segment can be among the best.
            let wanted = if ranking == Ranking::Key || len_max == 0 { len_max } else { usize::MAX };
            while own.heap.len() < wanted
                && let Some((number, mut found)) = scan.next(pace).await
            {
                total += found.len();
                if ranking == Ranking::Score {
                    found = competitive(&mut scan, number, found, &own, &best, rows, order);
                }
                let mut cost = 0;
                for document in found.documents(number).take(wanted) {
                    let hit = Hit { place: Place { segment: at, document }, score: scan.score(document) };
                    if let Some(rank) = ranking.rank(segment, hit, order.is_descending) {
                        cost += own.offer(rank, document, len_max, &|it| ranking.is_partial(segment, it));
                    } else {
                        best.offer(rows.value(&order.source, hit, pace).await?, hit, order, self)?;
                    }
                }
                pace.spend(cost).await;
            }
            total += scan.count(usize::MAX, pace).await;
            check_size(total.min(count), 0, self.bytes_max)?;
            let mut own: Vec<_> = own.heap.into_iter().chain(own.ties).collect();
            pace.sort(&mut own, Ord::cmp).await;
            for (rank, document) in own {
                let score =
                    if ranking == Ranking::Score { number_of(rank, order.is_descending) } else { 0.0 };
                let hit = Hit { place: Place { segment: at, document }, score };
                let is_taken = best.offer(rows.value(&order.source, hit, pace).await?, hit, order, self)?;
                pace.spend(HEAP_COST).await;
                if !is_taken && !ranking.is_partial(segment, document) {
                    break;
                }
            }
        }
        let mut ranked = best.heap.into_vec();
        pace.sort(&mut ranked, Ord::cmp).await;
        let mut hits: Vec<Hit> = ranked.into_iter().map(|it| it.hit).collect();
        if order.source != Source::Score {
            rows.add_scores(hits.iter_mut().collect(), pace).await?;
        }
        Ok((total, hits))
    }
}

/// Scores the matches of a window that may be among the best, and returns those.
fn competitive(
    scan: &mut Scan<'_>,
    number: u32,
    mut found: Window,
    own: &Ranks,
    best: &Best<'_>,
    rows: &Rows<'_>,
    order: &Order,
) -> Window {
    let first_key = scan.segment().keys.get(number * WINDOW_DOCUMENTS);
    let of_segment = own
        .heap
        .peek()
        .filter(|_| own.heap.len() == best.len_max)
        .map(|last| (number_of(last.0, true), false));
    let of_others = best.last().map(|last| (last.hit.score, first_key < last.key));
    let bar = of_segment.into_iter().chain(of_others).max_by(|a, b| a.0.total_cmp(&b.0).then(b.1.cmp(&a.1)));
    if let Some((least, wins_ties)) = bar.filter(|_| order.is_descending) {
        found = scan.competitive(number, found, least, wins_ties, rows.scoring);
    }
    scan.compute_scores(number, found, rows.scoring);
    found
}

/// What decides the order.
#[derive(Clone, Copy, PartialEq)]
enum Ranking {
    Key,
    Score,
    Number(usize),
    /// The field, and whether the index has only the beginnings of long texts.
    Text(usize, bool),
    /// Each match is asked for its value.
    Value,
}

impl Ranking {
    fn of(order: &Order, share: &Share<'_>) -> Ranking {
        match order.source {
            Source::Nothing => Ranking::Key,
            Source::Score => Ranking::Score,
            Source::Comparable(at) => match &share.snapshot.schema.fields[at] {
                field if field.has_texts() => Ranking::Text(at, field.is_truncated()),
                field if matches!(field.kind, FieldKind::Numeric) => Ranking::Number(at),
                _ => Ranking::Value,
            },
            _ => Ranking::Value,
        }
    }

    #[inline]
    fn rank(self, segment: &Segment, hit: Hit, is_descending: bool) -> Option<u64> {
        let document = hit.place.document;
        let rank = match self {
            Ranking::Value => return None,
            Ranking::Key => None,
            Ranking::Score => Some(rank_of(hit.score)),
            Ranking::Number(at) => segment.field(at).numbers.of(document).first().map(|it| rank_of(*it)),
            Ranking::Text(at, _) => Some(segment.field(at).texts.ordinal(document))
                .filter(|it| *it != NO_TEXT)
                .map(|it| u64::from(it) + 1),
        };
        Some(rank.map_or(LAST, |rank| if is_descending { !rank } else { rank }))
    }

    /// Whether documents of the same rank may differ in their values.
    fn is_partial(self, segment: &Segment, document: u32) -> bool {
        let is_long =
            |at| segment.field(at).texts.of(document).is_some_and(|text| text.len() > SORTED_BYTES_MAX);
        matches!(self, Ranking::Text(at, true) if is_long(at))
    }
}

/// An integer with the order of the number.
#[inline]
fn rank_of(number: f64) -> u64 {
    let bits = (number + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

fn number_of(rank: u64, is_descending: bool) -> f64 {
    let rank = if is_descending { !rank } else { rank };
    f64::from_bits(if rank >> 63 == 1 { rank ^ 1 << 63 } else { !rank })
}

/// The best documents of one segment, each behind its rank.
#[derive(Default)]
struct Ranks {
    heap: BinaryHeap<(u64, u32)>,
    /// Others of the last rank, if that does not decide.
    ties: Vec<(u64, u32)>,
}

impl Ranks {
    /// Returns about the nanoseconds that it took.
    #[inline]
    fn offer(
        &mut self,
        rank: u64,
        document: u32,
        len_max: usize,
        is_partial: &impl Fn(u32) -> bool,
    ) -> usize {
        let Some(&last) = self.heap.peek().filter(|_| self.heap.len() == len_max) else {
            self.heap.push((rank, document));
            return HEAP_COST;
        };
        if rank >= last.0 {
            self.ties.extend((rank == last.0 && is_partial(document)).then_some((rank, document)));
            return RANK_COST;
        }
        self.heap.peek_mut().into_iter().for_each(|mut last| *last = (rank, document));
        if self.heap.peek().is_some_and(|new| new.0 == last.0) && is_partial(last.1) {
            self.ties.push(last);
        } else {
            self.ties.clear();
        }
        HEAP_COST
    }
}

/// The best documents of all segments, by their values and then by their keys.
struct Best<'a> {
    heap: BinaryHeap<Ranked<'a>>,
    len_max: usize,
    bytes: usize,
}

struct Ranked<'a> {
    value: Cell,
    is_descending: bool,
    key: &'a [u8],
    hit: Hit,
}

impl<'a> Best<'a> {
    /// Whether it has taken it.
    fn offer(&mut self, value: Cell, hit: Hit, order: &Order, share: &Share<'a>) -> Result<bool> {
        let new =
            Ranked { value, is_descending: order.is_descending, key: share.snapshot.key(hit.place), hit };
        if self.last().is_some_and(|last| new >= *last) {
            return Ok(false);
        }
        self.bytes += new.value.memory_bytes();
        self.heap.push(new);
        self.bytes -= (self.heap.len() > self.len_max)
            .then(|| self.heap.pop())
            .flatten()
            .map_or(0, |it| it.value.memory_bytes());
        check_size(0, self.bytes, share.bytes_max).map(|()| true)
    }

    /// The one to beat, once it is full.
    fn last(&self) -> Option<&Ranked<'a>> {
        self.heap.peek().filter(|_| self.heap.len() == self.len_max)
    }
}

impl Ord for Ranked<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.value.order(&other.value, self.is_descending).then_with(|| self.key.cmp(other.key))
    }
}

impl PartialOrd for Ranked<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ranked<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Ranked<'_> {}
