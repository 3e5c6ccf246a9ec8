//! Finds the documents of one segment that meet a condition.
//!
//! A [`Matcher`] is asked which of some candidates in one window match. An intersection asks its most selective part
//! first, and the others only for what is left. So a query costs about what its most selective part finds.

mod compile;
mod positions;
mod scan;
mod scores;
mod terms;

pub(crate) use self::compile::Compiler;
pub(crate) use self::scan::Scan;

use self::positions::Positions;
use self::terms::{Expansion, Ranges, TermReader};
use crate::query::Target;
use crate::segment::{Bits, Window};
use crate::share::Share;

/// About the nanoseconds to ask a matcher for a window.
const WINDOW_COST: usize = 20;

pub(crate) struct Matcher<'a> {
    kind: Kind<'a>,
    /// About how many documents it has.
    estimate: u32,
    /// Its last answer, from which scores and positions follow.
    found: Window,
}

enum Kind<'a> {
    All,
    Listed(Bits),
    Missing(&'a Bits),
    Term(TermReader<'a>),
    Expansion(Expansion<'a>),
    Ranges(Ranges<'a>),
    Within {
        share: &'a Share<'a>,
        /// Its index.
        segment: u32,
        target: &'a Target,
        radius: f64,
        /// By the graph; `None` if every candidate is measured.
        proposed: Option<Bits>,
    },
    /// The parts stay in the order of the query, so that every segment adds their scores alike.
    And {
        parts: Vec<Matcher<'a>>,
        order: Vec<usize>,
        positions: Option<Box<Positions<'a>>>,
    },
    Or(Vec<Matcher<'a>>),
    Not(Box<Matcher<'a>>),
    Optional(Box<Matcher<'a>>),
    Weighted(f64, Box<Matcher<'a>>),
}

impl Matcher<'_> {
    /// The candidates that match, in the window with this number. Adds about the nanoseconds that it took to `cost`.
    fn find(&mut self, number: u32, candidates: Window, cost: &mut usize) -> Window {
        *cost += WINDOW_COST;
        self.found = match &mut self.kind {
            Kind::All => candidates,
            Kind::Listed(documents) | Kind::Expansion(Expansion { documents, .. }) => {
                candidates & documents.window(number)
            }
            Kind::Missing(present) => candidates - present.window(number),
            Kind::Term(term) => term.find(number, candidates, cost),
            Kind::Ranges(ranges) => ranges.find(number, candidates, cost),
            Kind::Within { share, segment, target, radius, proposed } => {
                let candidates = proposed.as_ref().map_or(candidates, |it| candidates & it.window(number));
                share.within(target, *radius, *segment, number, candidates, cost)
            }
            Kind::And { parts, order, positions } => {
                let mut left = candidates;
                for at in order {
                    left = parts[*at].find(number, left, cost);
                    if left.is_empty() {
                        break;
                    }
                }
                positions
                    .as_mut()
                    .map_or(left, |it| left.filter(number, |document| it.fit(parts, document, cost)))
            }
            Kind::Or(parts) => {
                parts.iter_mut().fold(Window::EMPTY, |all, it| all | it.find(number, candidates, cost))
            }
            Kind::Not(inner) => candidates - inner.find(number, candidates, cost),
            Kind::Optional(inner) => candidates | inner.find(number, candidates, cost),
            Kind::Weighted(_, inner) => inner.find(number, candidates, cost),
        };
        self.found
    }

    /// The first window from this one on that may have a match.
    fn next_window(&mut self, from: u32) -> Option<u32> {
        match &mut self.kind {
            Kind::Listed(documents)
            | Kind::Expansion(Expansion { documents, .. })
            | Kind::Within { proposed: Some(documents), .. }
            | Kind::Ranges(Ranges { documents: Some(documents), .. }) => documents.next_window(from),
            Kind::Term(term) => term.next_window(from),
            Kind::And { parts, order, .. } => parts[order[0]].next_window(from),
            Kind::Or(parts) => parts.iter_mut().filter_map(|it| it.next_window(from)).min(),
            Kind::Weighted(_, inner) => inner.next_window(from),
            _ => Some(from),
        }
    }
}
