//! The parts of a query. Fields are known by their positions in the schema.

use crate::vector::Point;
use std::ops::RangeInclusive;

#[derive(Debug, Default)]
pub(crate) struct Query {
    pub(crate) condition: Condition,
    /// Its text conditions, which score a document unless they are negated.
    pub(crate) texts: Vec<Words>,
    /// The vectors that it measures from.
    pub(crate) targets: Vec<Target>,
    pub(crate) nearest: Option<Nearest>,
}

#[derive(PartialEq, Debug, Default)]
pub(crate) enum Condition {
    #[default]
    All,
    And(Vec<Condition>),
    Or(Vec<Condition>),
    Not(Box<Condition>),
    /// An index into [`Query::texts`].
    Text(usize),
    Tags(usize, Vec<Pattern>),
    /// In the order of `index::ordered`.
    Numbers(usize, RangeInclusive<i64>),
    Missing(usize),
    /// An index into [`Query::targets`], and the greatest distance.
    Within(usize, f32),
}

/// One word, or a phrase, in any of some fields.
#[derive(PartialEq, Debug)]
pub(crate) struct Words {
    pub(crate) fields: Vec<usize>,
    pub(crate) patterns: Vec<Pattern>,
    /// They are the whole field or, if the last is a prefix, its beginning.
    pub(crate) is_anchored: bool,
    pub(crate) is_negated: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Pattern {
    pub(crate) text: String,
    pub(crate) matching: Matching,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Matching {
    Exact,
    Stem,
    Prefix,
    Suffix,
    Infix,
}

#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) field: usize,
    pub(crate) point: Point,
    /// The name of the distance in results.
    pub(crate) name: Option<String>,
}

/// `KNN`, from the last target.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Nearest {
    pub(crate) count: usize,
    pub(crate) ef: Option<usize>,
    pub(crate) is_exact: bool,
}
