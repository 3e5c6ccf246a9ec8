//! The conditions on one field.

use super::{Parsed, Parser, any_of};
use crate::Result;
use crate::arguments::{Arguments, shown};
use crate::cell::parse_number;
use crate::query::{Condition, Matching, Pattern, Target};
use crate::schema::FieldKind;
use crate::text::{begins_word, take_until};
use std::ops::RangeInclusive;
use stdx::geo::area::{Area, Shape};
use stdx::geo::{Position, metres_of};

const TARGETS_MAX: usize = 16;

/// From two bounds, each of which a `(` makes exclusive.
pub(crate) fn range_of(low: &str, high: &str) -> Result<RangeInclusive<f64>> {
    let bound = |text: &str| {
        parse_number(text.strip_prefix('(').unwrap_or(text).as_bytes())
            .ok_or_else(|| format!("the bound '{}' is no number", shown(text)))
    };
    let (start, end) = (bound(low)? + 0.0, bound(high)? + 0.0);
    Ok(match (low.starts_with('('), high.starts_with('(')) {
        (true, _) if start == f64::INFINITY => 1.0..=0.0,
        (_, true) if end == f64::NEG_INFINITY => 1.0..=0.0,
        (is_above, is_below) => {
            (if is_above { start.next_up() } else { start })..=(if is_below { end.next_down() } else { end })
        }
    })
}

/// Takes a longitude, a latitude, a radius and its unit.
pub(crate) fn area_of(rest: &mut Arguments<'_>) -> Result<Area> {
    let longitude = rest.number("a longitude", -180.0..=180.0)?;
    let center = Position { longitude, latitude: rest.number("a latitude", -90.0..=90.0)? };
    let (radius, unit) = (rest.number("a radius", 0.0..=f64::INFINITY)?, rest.bytes("a radius")?);
    let metres =
        metres_of(unit).ok_or_else(|| format!("the unit '{}' is none of m, km, mi and ft", shown(unit)))?;
    Ok(Area { center, shape: Shape::Circle { radius: radius * metres } })
}

impl Parser<'_> {
    /// What follows an `@`.
    pub(super) fn in_fields(&mut self) -> Parsed {
        let mut fields = vec![self.field()?];
        while self.accept("|") {
            self.accept("@");
            fields.push(self.field()?);
        }
        let (field, has_colon) = (fields[0], self.accept(":"));
        let is_text = fields.iter().all(|at| self.schema.fields[*at].weight().is_some());
        match (self.schema.fields[field].kind, self.peek()) {
            (_, next) if is_text && has_colon && !matches!(next, Some('{' | '[')) => {
                self.in_text_fields(&fields)
            }
            _ if fields.len() > 1 => self.syntax_error(),
            (FieldKind::Numeric, _) if !has_colon => self.comparison(field).map(Some),
            (FieldKind::Numeric, Some('[')) => self.numbers(field).map(Some),
            (FieldKind::Geo, Some('[')) => self.inside(field).map(Some),
            (FieldKind::Tag { .. }, Some('{')) => self.tags(field).map(Some),
            (FieldKind::Vector(_), Some('[')) => self.within(field).map(Some),
            _ => self.syntax_error().map_err(|error| {
                format!("{error}: it does not fit the type of '{}'", shown(&self.schema.fields[field].name))
            }),
        }
    }

    fn in_text_fields(&mut self, named: &[usize]) -> Parsed {
        let fields = self.fields.iter().copied().filter(|field| named.contains(field)).collect();
        let outer = std::mem::replace(&mut self.fields, fields);
        let mut parts = Vec::from_iter(self.unary()?);
        while self.options.dialect < 2
            && self.peek() == Some('|')
            && self.rest[1..].trim_start().starts_with(begins_word)
        {
            self.expect("|")?;
            parts.extend(self.unary()?);
        }
        self.fields = outer;
        Ok(any_of(parts))
    }

    fn tags(&mut self, field: usize) -> Result<Condition> {
        self.expect("{")?;
        let mut patterns = Vec::new();
        while patterns.is_empty() || self.accept("|") {
            self.count_terms(1)?;
            let pattern = match self.quoted()? {
                Some(mut quoted) => Pattern::exact(take_until(&mut quoted, &[])),
                None => self.pattern(|rest| take_until(rest, &['|', '}', '*']))?,
            };
            let text = if pattern.matching == Matching::Exact { pattern.text.trim() } else { &pattern.text };
            patterns.push(Pattern { text: self.schema.fields[field].tag(text).into_owned(), ..pattern });
        }
        self.expect("}").map(|()| Condition::Tags(field, patterns))
    }

    fn numbers(&mut self, field: usize) -> Result<Condition> {
        self.expect("[")?;
        let low = self.bound()?;
        self.accept(",");
        let high = if self.peek() == Some(']') { low.clone() } else { self.bound()? };
        self.expect("]")?;
        Ok(Condition::Numbers(field, range_of(&low, &high)?))
    }

    fn bound(&mut self) -> Result<String> {
        let marks: String = ["(", "-", "+"].into_iter().filter(|mark| self.accept(mark)).collect();
        Ok(marks + &self.value()?)
    }

    fn comparison(&mut self, field: usize) -> Result<Condition> {
        let Some(operator) = ["==", "!=", "<=", ">=", "<", ">"].into_iter().find(|it| self.accept(it)) else {
            return self.syntax_error();
        };
        let bound = if operator.len() == 1 { "(" } else { "" }.to_owned() + &self.value()?;
        let low = if operator.starts_with('<') { "-inf" } else { &bound };
        let numbers =
            Condition::Numbers(field, range_of(low, if operator.starts_with('>') { "inf" } else { &bound })?);
        Ok(if operator == "!=" { Condition::Not(Box::new(numbers)) } else { numbers })
    }

    fn inside(&mut self, field: usize) -> Result<Condition> {
        self.expect("[")?;
        let mut next = || self.bound().inspect(|_| _ = self.accept(","));
        let values = [next()?, next()?, next()?, next()?];
        let area = area_of(&mut Arguments(&values.each_ref().map(String::as_bytes)))?;
        self.expect("]").map(|()| Condition::Inside(field, area))
    }

    fn within(&mut self, field: usize) -> Result<Condition> {
        self.expect("[")?;
        self.expect("VECTOR_RANGE")?;
        let radius = Arguments(&[self.value()?.as_bytes()]).number("VECTOR_RANGE", 0.0..=f64::INFINITY)?;
        let target = self.target(field)?;
        let radius = self.query.targets[target].kind.rounded(radius);
        self.expect("]").map(|()| Condition::Within(target, radius))
    }

    /// Returns its index.
    pub(super) fn target(&mut self, field: usize) -> Result<usize> {
        let Some(blob) = self.parameter()? else { return self.syntax_error() };
        if self.query.targets.len() == TARGETS_MAX {
            return Err(format!("a query may have {TARGETS_MAX} vectors"));
        }
        self.query
            .targets
            .push(Target { is_negated: self.is_negated, ..Target::new(field, blob, self.schema)? });
        Ok(self.query.targets.len() - 1)
    }
}
