//! The steps of `FT.AGGREGATE`.

mod collector;
mod expression;
mod functions;
mod groups;
mod pipeline;
mod plan;
mod reducer;

pub(crate) use self::collector::Collector;
pub(crate) use self::expression::Expression;
pub(crate) use self::pipeline::{Pipeline, sort};
pub(crate) use self::plan::{Clause, Planner};
