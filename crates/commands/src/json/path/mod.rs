//! Paths into a document, in RedisJSON's two dialects.
//!
//! JSONPath begins with `$`, and a command answers for all of its matches. A legacy path (`.`, `.a`,
//! `a.b[0]`) has the same grammar without the `$`, and a command answers for one match. The libraries for RFC
//! 9535 do not serve here: they lack RedisJSON's names and operators, and cannot bound their work.

mod expression;
mod parse;
mod regex;
mod select;
mod work;

pub use work::Work;

use crate::error::{CommandError, Outcome};
use expression::Expression;
use select::{Place, Selection};
use smallvec::SmallVec;
use std::borrow::Cow;
use store::json::{Entries, Json};

/// The positions that lead from the root to a value.
pub(super) type Positions = SmallVec<u32, 4>;

/// What it costs to keep a match for reading, and for writing. These bound the memory of a command.
const SELECTED_STEPS: usize = 16;
const LOCATED_STEPS: usize = 64;
/// What it costs to keep one byte of a path.
const PARSED_BYTE_STEPS: usize = 8;

/// A parsed path.
#[derive(Debug)]
pub struct Path<'a> {
    text: &'a str,
    segments: Vec<Segment<'a>>,
}

#[derive(Debug)]
struct Segment<'a> {
    /// `..`: the selectors apply to the value and to all below it.
    descends: bool,
    selectors: SmallVec<Selector<'a>, 1>,
}

#[derive(Debug)]
enum Selector<'a> {
    Child(Child<'a>),
    All,
    Slice { start: Option<i64>, end: Option<i64>, step: usize },
    Filter(Box<Expression<'a>>),
}

/// A selector with at most one match.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Child<'a> {
    Name(Cow<'a, str>),
    /// Counts from the end if negative.
    Index(i64),
}

/// A value and where it is.
pub(super) struct Match<'a> {
    pub(super) value: Json<'a>,
    /// The array or object that has it, and its name there; `None` for the root.
    pub(super) parent: Option<(Entries<'a>, &'a [u8])>,
    pub(super) at: Positions,
}

impl<'a> Match<'a> {
    /// The value at these positions.
    pub(super) fn at(root: Json<'a>, positions: &[u32]) -> Option<Match<'a>> {
        let Some((last, before)) = positions.split_last() else {
            return Some(Match { value: root, parent: None, at: Positions::new() });
        };
        let entries = root.at(before.iter().copied())?.entries()?;
        let (name, value) = entries.iter_from(*last as usize).next()?;
        Some(Match { value, parent: Some((entries, name)), at: positions.into() })
    }
}

fn is_legacy(text: &str) -> bool {
    !matches!(text.as_bytes(), [b'$'] | [b'$', b'.' | b'[', ..])
}

impl<'p> Path<'p> {
    /// Parses a path of either dialect.
    pub fn parse(text: &'p [u8]) -> Result<Path<'p>, CommandError> {
        let text = str::from_utf8(text).map_err(|_| CommandError::Other("JSON Path error: invalid UTF-8"))?;
        Ok(Path { text, segments: parse::path(text)? })
    }

    /// As [`Path::parse`], for a command that keeps any number of paths: it pays for their memory.
    pub(super) fn one_of_many(text: &'p [u8], work: &mut Work) -> Outcome<Path<'p>> {
        let path = Path::parse(text)?;
        work.spend(text.len() * PARSED_BYTE_STEPS).map(|()| path)
    }

    /// The values that it matches, in order.
    pub fn select<'a>(
        &'a self,
        root: Json<'a>,
        work: &mut Work,
    ) -> Result<SmallVec<Json<'a>, 1>, CommandError> {
        Selection::new(root, work).values(&self.segments, root, SELECTED_STEPS)
    }

    /// Its matches with their places.
    pub(super) fn locate<'a>(&'a self, root: Json<'a>, work: &mut Work) -> Outcome<Vec<Match<'a>>> {
        locate(&self.segments, root, work)
    }

    /// The matches of all but its last segment.
    pub(super) fn locate_parents<'a>(&'a self, root: Json<'a>, work: &mut Work) -> Outcome<Vec<Match<'a>>> {
        locate(&self.segments[..self.segments.len().saturating_sub(1)], root, work)
    }

    /// Its names and indices, if it consists of nothing else.
    pub(super) fn children(&self) -> Option<Vec<&Child<'p>>> {
        let children = self.segments.iter().map(|segment| match &segment.selectors[..] {
            [Selector::Child(child)] if !segment.descends => Some(child),
            _ => None,
        });
        children.collect()
    }

    pub(super) fn text(&self) -> &'p [u8] {
        self.text.as_bytes()
    }

    pub(super) fn is_legacy(&self) -> bool {
        is_legacy(self.text)
    }

    pub(super) fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    pub(super) fn missing(&self) -> CommandError {
        CommandError::Echo(format!("Path '{}' does not exist", self.with_dollar()))
    }

    pub(super) fn missing_or(&self, otherwise: &str) -> CommandError {
        CommandError::Echo(format!("Path '{}' does not exist or {otherwise}", self.with_dollar()))
    }

    fn with_dollar(&self) -> String {
        match self.text {
            "." => "$".to_owned(),
            text if self.is_legacy() => format!("$.{}", text.strip_prefix('.').unwrap_or(text)),
            text => text.to_owned(),
        }
    }
}

fn locate<'a>(segments: &'a [Segment<'_>], root: Json<'a>, work: &mut Work) -> Outcome<Vec<Match<'a>>> {
    let mut matches = Vec::new();
    Selection::new(root, work).walk(segments, root, None, &mut |value, place, work| {
        let upwards = std::iter::successors(place, |place| place.above);
        let mut at: Positions = upwards.map(|place| place.position as u32).collect();
        at.reverse();
        work.spend(LOCATED_STEPS + 4 * at.len())?;
        matches.push(Match { value, parent: place.map(|Place { parent, name, .. }| (*parent, *name)), at });
        Ok(())
    })?;
    Ok(matches)
}
