//! The parts of a query. Fields are known by their positions in the schema.

use super::pattern::Pattern;
use crate::Result;
use crate::arguments::shown;
use crate::schema::{FieldKind, Schema};
use crate::vector::{Point, Vector, VectorField};
use std::ops::RangeInclusive;
use std::sync::Arc;
use stdx::geo::area::Area;

#[derive(Debug, Default)]
pub(crate) struct Query {
    pub(crate) condition: Condition,
    /// What it seeks in text fields.
    pub(crate) terms: Vec<Term>,
    /// The vectors that it measures from.
    pub(crate) targets: Vec<Target>,
    pub(crate) nearest: Option<Nearest>,
}

impl Query {
    /// Whether it has one vector, and all its matches are within a radius of that.
    pub(crate) fn is_one_range(&self) -> bool {
        fn needs_range(condition: &Condition) -> bool {
            matches!(condition, Condition::Within(..))
                || matches!(condition, Condition::And(parts, _) if parts.iter().any(needs_range))
        }
        self.targets.len() == 1 && needs_range(&self.condition)
    }
}

#[derive(PartialEq, Debug, Default)]
pub(crate) enum Condition {
    #[default]
    All,
    And(Vec<Condition>, Option<Proximity>),
    Or(Vec<Condition>),
    Not(Box<Condition>),
    /// It only adds to the score.
    Optional(Box<Condition>),
    /// Its score is multiplied.
    Weighted(f64, Box<Condition>),
    /// An index into [`Query::terms`].
    Term(usize),
    Tags(usize, Vec<Pattern>),
    Numbers(usize, RangeInclusive<f64>),
    Inside(usize, Area),
    Missing(usize),
    /// An index into [`Query::targets`], and the greatest distance.
    Within(usize, f64),
    /// `INKEYS`.
    Keys(Vec<Vec<u8>>),
}

/// How the words of an intersection have to stand.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Proximity {
    /// One after the other, in one field. An anchored one is the whole field or, if it is open, its beginning.
    Phrase { is_anchored: bool, is_open: bool },
    /// With at most `slop` others between them.
    Near { slop: u32, is_in_order: bool },
}

#[derive(PartialEq, Debug)]
pub(crate) struct Term {
    pub(crate) pattern: Pattern,
    /// Where it counts, in order; `None` for all text fields.
    pub(crate) fields: Option<Arc<[usize]>>,
    /// Then it scores no document.
    pub(crate) is_negated: bool,
}

impl Term {
    #[inline]
    pub(crate) fn is_in(&self, field: u32) -> bool {
        self.fields.as_ref().is_none_or(|all| all.binary_search(&(field as usize)).is_ok())
    }
}

#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) field: usize,
    pub(crate) kind: VectorField,
    pub(crate) vector: Vector,
    pub(crate) point: Point,
    /// The name of the distance in results.
    pub(crate) name: Option<String>,
    /// See [`VectorField::epsilon`].
    pub(crate) epsilon: Option<f64>,
    /// Its range is excluded, so a vector that a graph missed would be a wrong match.
    pub(crate) is_negated: bool,
}

impl Target {
    pub(crate) fn new(field: usize, blob: &[u8], schema: &Schema) -> Result<Target> {
        let FieldKind::Vector(kind) = schema.fields[field].kind else {
            return Err(format!("'{}' is no vector field", shown(&schema.fields[field].name)));
        };
        let vector = kind.decoded(blob).map_err(|why| format!("the vector of the query {why}"))?;
        Ok(Target {
            field,
            kind,
            point: Point::new(&vector, &kind),
            vector,
            name: None,
            epsilon: None,
            is_negated: false,
        })
    }

    /// That of the nearest of these.
    pub(crate) fn distance(&self, vectors: &[Vector]) -> Option<f64> {
        vectors.iter().map(|it| self.kind.distance(it, &self.vector)).reduce(f64::min)
    }
}

/// `KNN`, from the last target.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Nearest {
    pub(crate) count: usize,
    pub(crate) ef: Option<usize>,
    pub(crate) is_exact: bool,
}

impl Nearest {
    pub(crate) const COUNT_MAX: usize = 100_000;
}
