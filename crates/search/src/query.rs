//! A query string, parsed against a schema.

mod parser;
#[cfg(test)]
mod tests;
mod tree;

pub(crate) use self::parser::{Options, parse, range_of};
pub(crate) use self::tree::{Condition, Matching, Pattern, Query, Words};
