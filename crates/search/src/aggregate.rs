//! The steps of `FT.AGGREGATE`.

mod expression;
mod pipeline;
mod plan;
mod reducer;

pub(crate) use self::pipeline::{Collector, Pipeline};
pub(crate) use self::plan::{Clause, plan};
