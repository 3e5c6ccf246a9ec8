//! Vector fields: their definition, and the vectors of an index.

mod distance;
mod field;
mod graph;
mod point;
mod vectors;

pub(crate) use self::field::{EF_MAX, Vector, VectorField};
pub(crate) use self::point::{Estimate, Point};
pub(crate) use self::vectors::Vectors;
