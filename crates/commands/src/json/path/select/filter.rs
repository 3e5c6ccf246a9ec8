//! The expressions of filters, `[?...]`, and their values.
//!
//! An expression gives a list of values, which is empty for a missing member or an undefined operation. A
//! comparison holds if it does for any pair of its operands' values.

use super::{Selection, Values};
use crate::error::Outcome;
use crate::json::compare::{Numbers, as_float, equal, order};
use crate::json::path::expression::{Expression, Function, Relation};
use crate::json::path::{SELECTED_STEPS, regex};
use store::json::{Entries, Json};

impl<'a> Selection<'a, '_> {
    /// Whether a filter keeps `current`. A path alone tests for existence.
    pub(super) fn holds(&mut self, test: &'a Expression<'_>, current: Json<'a>) -> Outcome<bool> {
        let values = self.evaluate(test, current)?;
        let is_path = matches!(test, Expression::Current(_) | Expression::Root(_));
        Ok(values.first().is_some_and(|value| is_path || !matches!(value, Json::Bool(false))))
    }

    fn evaluate(&mut self, expression: &'a Expression<'_>, current: Json<'a>) -> Outcome<Values<'a>> {
        self.work.spend(1)?;
        let truth = |holds| Some(Json::Bool(holds));
        let value = match expression {
            Expression::Literal(packed) => Some(Json::of(packed)),
            Expression::Current(segments) => return self.values(segments, current, SELECTED_STEPS),
            Expression::Root(segments) => return self.values(segments, self.root, SELECTED_STEPS),
            Expression::Not(test) => truth(!self.holds(test, current)?),
            Expression::Any(tests) => truth(any(tests, |test| self.holds(test, current))?),
            Expression::All(tests) => truth(!any(tests, |test| Ok(!self.holds(test, current)?))?),
            Expression::Compare(relation, sides) => {
                let (left, right) = (self.evaluate(&sides[0], current)?, self.evaluate(&sides[1], current)?);
                truth(any(left, |left| any(&right, |right| self.relates(*relation, left, *right)))?)
            }
            Expression::Arithmetic(first, rest) => {
                let mut result = only(&self.evaluate(first, current)?);
                for (operator, operand) in rest {
                    let operands = result.zip(only(&self.evaluate(operand, current)?));
                    result = operands.and_then(|(left, right)| calculate(*operator, left, right));
                }
                result
            }
            Expression::Call(function, argument) => {
                let values = self.evaluate(argument, current)?;
                match (function, only(&values)) {
                    (Function::Count, _) => Some(Json::Integer(values.len() as i64)),
                    (Function::Length, Some(value)) => self.length(value)?.map(Json::Integer),
                    (_, value) => value,
                }
            }
        };
        Ok(value.into_iter().collect())
    }

    fn relates(&mut self, relation: Relation, left: Json<'_>, right: Json<'_>) -> Outcome<bool> {
        self.work.spend(1)?;
        Ok(match (relation, left, right) {
            (Relation::Equal, ..) => equal(left, right, Numbers::ByValue, self.work)?,
            (Relation::Order(accepts), ..) => order(left, right, self.work)?.is_some_and(accepts),
            (Relation::Search, Json::String(text), Json::String(pattern)) => {
                regex::is_match(pattern, text, self.work)?
            }
            (Relation::Match, Json::String(text), Json::String(pattern)) => {
                regex::is_match(&[b"^(", pattern, b")$"].concat(), text, self.work)?
            }
            (Relation::In, _, Json::Array(among)) => self.contains(among, left)?,
            (Relation::SubsetOf, Json::Array(left), Json::Array(among)) => {
                !any(left.iter(), |(_, element)| Ok(!self.contains(among, element)?))?
            }
            (Relation::AnyOf | Relation::NoneOf, Json::Array(left), Json::Array(among)) => {
                any(left.iter(), |(_, element)| self.contains(among, element))?
                    == matches!(relation, Relation::AnyOf)
            }
            (Relation::Size, ..) => self.length(left)?.is_some_and(|len| Some(len as f64) == as_float(right)),
            (Relation::Empty, _, Json::Bool(is_empty)) => {
                self.length(left)?.is_some_and(|len| (len == 0) == is_empty)
            }
            _ => false,
        })
    }

    fn contains(&mut self, among: Entries<'_>, value: Json<'_>) -> Outcome<bool> {
        self.work.spend(1)?;
        any(among.iter(), |(_, element)| equal(element, value, Numbers::ByValue, self.work))
    }

    /// The characters of a string, or the entries of an array or object.
    fn length(&mut self, value: Json<'_>) -> Outcome<Option<i64>> {
        let len = match value {
            Json::String(bytes) => {
                self.work.spend_on_bytes(bytes.len())?;
                String::from_utf8_lossy(bytes).chars().count()
            }
            Json::Array(entries) | Json::Object(entries) => self.work.count(entries)?,
            _ => return Ok(None),
        };
        Ok(Some(len as i64))
    }
}

fn any<T>(items: impl IntoIterator<Item = T>, test: impl FnMut(T) -> Outcome<bool>) -> Outcome<bool> {
    items.into_iter().map(test).find(|outcome| !matches!(outcome, Ok(false))).unwrap_or(Ok(false))
}

fn only<'a>(values: &[Json<'a>]) -> Option<Json<'a>> {
    if let [value] = values { Some(*value) } else { None }
}

/// Integers stay exact while they fit; division is that of floats.
fn calculate(operator: char, left: Json<'_>, right: Json<'_>) -> Option<Json<'static>> {
    type Exact = fn(i64, i64) -> Option<i64>;
    let (x, y) = (as_float(left)?, as_float(right)?);
    let (exact, float): (Exact, f64) = match operator {
        '+' => (i64::checked_add, x + y),
        '-' => (i64::checked_sub, x - y),
        '*' => (i64::checked_mul, x * y),
        '%' => (i64::checked_rem, x % y),
        _ => (|_, _| None, x / y),
    };
    let integer = if let (Json::Integer(x), Json::Integer(y)) = (left, right) { exact(x, y) } else { None };
    integer.map(Json::Integer).or(float.is_finite().then_some(Json::Float(float)))
}
