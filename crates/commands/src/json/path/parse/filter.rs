//! Parses the expression of a filter.
//!
//! ```text
//! expression = all ("||" all)*
//! all        = test ("&&" test)*
//! test       = "!" test | sum (relation sum)?
//! sum        = product (("+" | "-") product)*
//! product    = operand (("*" | "/" | "%") operand)*
//! operand    = ("@" | "$") segment* | literal | ("-" | "+") operand | "(" expression ")"
//!            | function "(" ... ")"
//! ```

use super::Parser;
use crate::error::Outcome;
use crate::json::path::expression::{Expression, Function, Relation};
use std::cmp::Ordering;
use store::json::text;
use store::json::{Builder, Json};

/// Token, relation, and whether it is negated. A token comes before those that it begins with.
const RELATIONS: &[(&str, Relation, bool)] = &[
    ("==", Relation::Equal, false),
    ("!=", Relation::Equal, true),
    ("<=", Relation::Order(Ordering::is_le), false),
    (">=", Relation::Order(Ordering::is_ge), false),
    ("<", Relation::Order(Ordering::is_lt), false),
    (">", Relation::Order(Ordering::is_gt), false),
    ("=~", Relation::Search, false),
    ("in", Relation::In, false),
    ("nin", Relation::In, true),
    ("subsetof", Relation::SubsetOf, false),
    ("anyof", Relation::AnyOf, false),
    ("noneof", Relation::NoneOf, false),
    ("sizeof", Relation::Size, false),
    ("size", Relation::Size, false),
    ("empty", Relation::Empty, false),
];
const FUNCTIONS: &[(&str, Function)] =
    &[("length(", Function::Length), ("count(", Function::Count), ("value(", Function::Value)];
const TESTS: &[(&str, Relation)] = &[("match(", Relation::Match), ("search(", Relation::Search)];

type Parsed<'a> = Outcome<Expression<'a>>;

impl<'a> Parser<'a> {
    pub(super) fn expression(&mut self) -> Parsed<'a> {
        let all = |parser: &mut Self| parser.logical("&&", Expression::All, Self::test);
        self.nested(|parser| parser.logical("||", Expression::Any, all))
    }

    fn logical(
        &mut self,
        operator: &str,
        join: fn(Vec<Expression<'a>>) -> Expression<'a>,
        operand: fn(&mut Self) -> Parsed<'a>,
    ) -> Parsed<'a> {
        let mut operands = vec![operand(self)?];
        while self.eat(operator) {
            operands.push(operand(self)?);
        }
        Ok(if operands.len() == 1 { operands.remove(0) } else { join(operands) })
    }

    fn test(&mut self) -> Parsed<'a> {
        if self.eat("!") {
            return Ok(Expression::Not(Box::new(self.nested(Self::test)?)));
        }
        let left = self.sum()?;
        let Some((_, relation, is_negated)) = RELATIONS.iter().find(|(token, ..)| self.eat(token)) else {
            return Ok(left);
        };
        let test = Expression::Compare(*relation, Box::new([left, self.sum()?]));
        Ok(if *is_negated { Expression::Not(Box::new(test)) } else { test })
    }

    fn sum(&mut self) -> Parsed<'a> {
        self.arithmetic("+-", |parser| parser.arithmetic("*/%", Self::operand))
    }

    fn arithmetic(&mut self, operators: &str, operand: fn(&mut Self) -> Parsed<'a>) -> Parsed<'a> {
        let first = operand(self)?;
        let mut rest = Vec::new();
        while let Some(operator) = self.peek().filter(|next| operators.contains(*next)) {
            self.rest = &self.rest[1..];
            rest.push((operator, operand(self)?));
        }
        Ok(if rest.is_empty() { first } else { Expression::Arithmetic(Box::new(first), rest) })
    }

    fn operand(&mut self) -> Parsed<'a> {
        if self.eat("@") {
            return self.segments(Vec::new()).map(Expression::Current);
        }
        if self.eat("$") {
            return self.segments(Vec::new()).map(Expression::Root);
        }
        if self.eat("(") {
            return self.expression_before(")");
        }
        if let Some((_, function)) = FUNCTIONS.iter().find(|(token, _)| self.eat(token)) {
            return Ok(Expression::Call(*function, Box::new(self.expression_before(")")?)));
        }
        if let Some((_, relation)) = TESTS.iter().find(|(token, _)| self.eat(token)) {
            let sides = [self.expression_before(",")?, self.expression_before(")")?];
            return Ok(Expression::Compare(*relation, Box::new(sides)));
        }
        if let Some(sign @ ('-' | '+')) = self.peek()
            && !matches!(self.rest.as_bytes(), [b'-', b'0'..=b'9', ..])
        {
            self.rest = &self.rest[1..];
            let zero = Expression::Literal(Json::Integer(0).to_packed());
            return Ok(Expression::Arithmetic(Box::new(zero), vec![(sign, self.nested(Self::operand)?)]));
        }
        let mut builder = Builder::default();
        self.literal(&mut builder)?;
        Ok(Expression::Literal(builder.finish()))
    }

    fn expression_before(&mut self, token: &str) -> Parsed<'a> {
        let expression = self.expression()?;
        self.require(token).map(|()| expression)
    }

    /// JSON, whose strings may also have single quotes.
    fn literal(&mut self, builder: &mut Builder) -> Outcome<()> {
        if let Some(string) = self.string()? {
            return Ok(builder.push(Json::String(string.as_bytes()))?);
        }
        let is_object = self.eat("{");
        if !is_object && !self.eat("[") {
            return Ok(builder.push(Json::of(&self.number_or_constant()?))?);
        }
        if is_object { builder.begin_object() } else { builder.begin_array() }?;
        let mut separator = "";
        while !self.eat(if is_object { "}" } else { "]" }) {
            self.require(std::mem::replace(&mut separator, ","))?;
            if is_object {
                let name = self.string()?.ok_or_else(|| self.expected("a quoted name"))?;
                builder.push(Json::String(name.as_bytes()))?;
                self.require(":")?;
            }
            self.nested(|parser| parser.literal(builder))?;
        }
        Ok(builder.end()?)
    }

    fn number_or_constant(&mut self) -> Outcome<Vec<u8>> {
        let start = self.rest;
        let mut may_sign = true;
        let word = self.take_while(|c| {
            let is_sign = std::mem::replace(&mut may_sign, matches!(c, 'e' | 'E')) && matches!(c, '-' | '+');
            is_sign || c == '.' || c.is_ascii_alphanumeric()
        });
        text::parse(word.as_bytes()).map_err(|_| {
            self.rest = start;
            self.expected("a value, a path or a function")
        })
    }
}
