//! Vector fields: their definition, and the vectors of an index.

mod distance;
mod field;
mod graph;
mod point;

pub(crate) use self::field::{EF_MAX, VectorField};
pub(crate) use self::graph::Vectors;
pub(crate) use self::point::Point;
