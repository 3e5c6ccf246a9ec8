//! The syntax tree of a filter expression.

use super::Segment;
use std::cmp::Ordering;

/// Chains of operators are lists, so that only brackets add depth.
#[derive(Debug)]
pub(super) enum Expression<'a> {
    /// A packed value.
    Literal(Vec<u8>),
    /// `@...`
    Current(Vec<Segment<'a>>),
    /// `$...`
    Root(Vec<Segment<'a>>),
    Not(Box<Expression<'a>>),
    Any(Vec<Expression<'a>>),
    All(Vec<Expression<'a>>),
    Compare(Relation, Box<[Expression<'a>; 2]>),
    /// An operand, then the operators' characters with theirs, from left to right.
    Arithmetic(Box<Expression<'a>>, Vec<(char, Expression<'a>)>),
    Call(Function, Box<Expression<'a>>),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Relation {
    Equal,
    Order(fn(Ordering) -> bool),
    /// A regular expression matches a part.
    Search,
    /// A regular expression matches the whole.
    Match,
    In,
    SubsetOf,
    AnyOf,
    NoneOf,
    Size,
    Empty,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Function {
    Length,
    Count,
    Value,
}
