//! A query string, parsed against a schema.

mod explain;
mod parser;
mod pattern;
#[cfg(test)]
mod tests;
mod tree;

pub(crate) use self::explain::explain;
pub(crate) use self::parser::{Options, area_of, parse, range_of};
pub(crate) use self::pattern::{Matching, Pattern};
pub(crate) use self::tree::{Condition, Nearest, Proximity, Query, Target, Term};
