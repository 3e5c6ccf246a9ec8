//! The query language, by recursive descent.
//!
//! In dialect 2, juxtaposition (and) binds tighter than `|`. In dialect 1 it binds looser, but a run of plain words
//! is one operand, also of `-` and of a field. A condition of only stop words is `None`, and is left out.

use super::tree::{Condition, Matching, Nearest, Pattern, Query, Target, Words};
use crate::Result;
use crate::arguments::{Arguments, shown, unsupported};
use crate::cell::parse_number;
use crate::index::ordered;
use crate::schema::{FieldKind, NO_INDEX, Schema};
use crate::text::{is_word_char, take_until, take_word};
use crate::vector::{EF_MAX, Point};
use std::ops::RangeInclusive;

/// Of the query, with its parameters filled in.
const QUERY_BYTES_MAX: usize = 1 << 20;
const DEPTH_MAX: usize = 64;
/// Most words and tags; a word counts once for each field that it is sought in.
const TERMS_MAX: usize = 32 * 1024;
const TARGETS_MAX: usize = 16;
const NEIGHBOURS_MAX: usize = 100_000;

/// The arguments that decide how a query is read.
#[derive(Default)]
pub(crate) struct Options<'a> {
    pub(crate) is_dialect_2: bool,
    pub(crate) is_verbatim: bool,
    pub(crate) parameters: Vec<(&'a str, &'a [u8])>,
    /// `INFIELDS`.
    pub(crate) fields: Vec<&'a str>,
}

type Parsed = Result<Option<Condition>>;

struct Parser<'a> {
    schema: &'a Schema,
    options: &'a Options<'a>,
    len: usize,
    rest: &'a str,
    query: Query,
    /// Where words are sought here.
    fields: Vec<usize>,
    is_negated: bool,
    depth: usize,
    terms: usize,
    bytes: usize,
}

pub(crate) fn parse(text: &[u8], schema: &Schema, options: &Options<'_>) -> Result<Query> {
    let rest = str::from_utf8(text).map_err(|_| "a query must be UTF-8")?;
    let mut parser = Parser {
        schema,
        options,
        len: rest.len(),
        rest,
        query: Query::default(),
        fields: Vec::new(),
        is_negated: false,
        depth: 0,
        terms: 0,
        bytes: 0,
    };
    parser.count_bytes(rest.len())?;
    let named: Vec<usize> = options.fields.iter().map(|name| parser.position(name)).collect::<Result<_>>()?;
    let is_sought = |at: &usize| {
        schema.fields[*at].weight().is_some()
            && !schema.fields[*at].has(NO_INDEX)
            && (named.is_empty() || named.contains(at))
    };
    parser.fields = (0..schema.fields.len()).filter(is_sought).collect();

    let condition = if rest.trim().is_empty() { None } else { parser.expression()? };
    if parser.accept("=>") {
        parser.nearest()?;
    }
    if parser.peek().is_some() {
        return parser.syntax_error();
    }
    Ok(Query { condition: condition.unwrap_or(Condition::Or(Vec::new())), ..parser.query })
}

/// From two bounds, each of which a `(` makes exclusive.
pub(crate) fn range_of(low: &str, high: &str) -> Result<RangeInclusive<i64>> {
    let bound = |text: &str, inwards: i64| {
        let number = parse_number(text.strip_prefix('(').unwrap_or(text).as_bytes());
        number
            .map(|it| ordered(it) + inwards * i64::from(text.starts_with('(')))
            .ok_or_else(|| format!("the bound '{}' is no number", shown(text)))
    };
    Ok(bound(low, 1)?..=bound(high, -1)?)
}

fn joined(mut parts: Vec<Condition>, join: fn(Vec<Condition>) -> Condition) -> Option<Condition> {
    // Distances cost most, so they are measured last, on what is left.
    parts.sort_by_key(|part| matches!(part, Condition::Within(..)));
    if parts.len() > 1 { Some(join(parts)) } else { parts.pop() }
}

fn begins_word(character: char) -> bool {
    character == '\\' || is_word_char(character)
}

impl<'a> Parser<'a> {
    fn expression(&mut self) -> Parsed {
        match self.options.is_dialect_2 {
            true => self.union(|it| it.intersection(Parser::unary)),
            false => self.intersection(|it| it.union(Parser::unary)),
        }
    }

    fn union(&mut self, operand: fn(&mut Self) -> Parsed) -> Parsed {
        let mut parts = Vec::from_iter(operand(self)?);
        while self.accept("|") {
            parts.extend(operand(self)?);
        }
        Ok(joined(parts, Condition::Or))
    }

    fn intersection(&mut self, operand: fn(&mut Self) -> Parsed) -> Parsed {
        let mut parts = Vec::from_iter(operand(self)?);
        while !matches!(self.peek(), None | Some(')' | '|' | '=')) {
            parts.extend(operand(self)?);
        }
        Ok(joined(parts, Condition::And))
    }

    fn unary(&mut self) -> Parsed {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!("a query may nest {DEPTH_MAX} levels deep"));
        }
        self.count_terms(1)?;
        self.skip_punctuation();
        let condition = if self.accept("-") {
            self.is_negated ^= true;
            let inner = self.unary()?;
            self.is_negated ^= true;
            inner.map(|it| Condition::Not(Box::new(it)))
        } else if self.accept("~") {
            self.unary()?.map(|_| Condition::All)
        } else {
            self.primary()?
        };
        self.attributes(if let Some(Condition::Within(target, _)) = condition {
            Some(target)
        } else {
            None
        })?;
        self.skip_punctuation();
        self.depth -= 1;
        Ok(condition)
    }

    fn primary(&mut self) -> Parsed {
        if self.accept("(") {
            let inner = self.expression()?;
            return self.expect(")").map(|()| inner);
        } else if self.accept("ismissing(") {
            self.expect("@")?;
            let field = self.field()?;
            return self.expect(")").map(|()| Some(Condition::Missing(field)));
        } else if self.accept("@") {
            return self.in_fields();
        } else if let Some(phrase) = self.quoted()? {
            let words = self.schema.words(phrase).chain(phrase.is_empty().then(String::new));
            let patterns = words.map(|text| Pattern { text, matching: Matching::Exact }).collect();
            return self.text(patterns, false);
        } else if self.rest.starts_with('%') {
            return Err("fuzzy matching with '%' is not supported".to_owned());
        } else if self
            .rest
            .strip_prefix('*')
            .is_some_and(|rest| !rest.starts_with(|it| it == '$' || begins_word(it)))
        {
            return self.expect("*").map(|()| Some(Condition::All));
        }
        let mut words = Vec::from_iter(self.word()?);
        while !self.options.is_dialect_2
            && self.peek().is_some_and(begins_word)
            && !self.rest.starts_with("ismissing(")
        {
            words.extend(self.word()?);
        }
        Ok(joined(words, Condition::And))
    }

    fn word(&mut self) -> Parsed {
        let Pattern { text, mut matching } = self.pattern(take_word)?;
        let text = text.to_lowercase();
        // The apostrophe in "don't" begins no phrase.
        self.rest = self.rest.trim_start_matches('\'');
        if matching == Matching::Exact && self.schema.stop_words.contains(&text) {
            return Ok(None);
        }
        // Clients escape a whole value, such as `users\.17`, whether or not they have escaped it in the document.
        let mut parts: Vec<Pattern> =
            self.schema.words(&text).map(|text| Pattern { text, matching: Matching::Exact }).collect();
        let mut either = Vec::new();
        if let Some(last) = parts
            .last_mut()
            .filter(|last| last.text != text && matches!(matching, Matching::Exact | Matching::Prefix))
        {
            last.matching = matching;
            either.extend(self.text(parts, true)?);
        }
        if matching == Matching::Exact && !self.options.is_verbatim {
            matching = Matching::Stem;
        }
        either.extend(self.text(vec![Pattern { text, matching }], false)?);
        Ok(joined(either, Condition::Or))
    }

    fn text(&mut self, patterns: Vec<Pattern>, is_anchored: bool) -> Parsed {
        self.count_terms(patterns.len() * self.fields.len().max(1))?;
        Ok((!patterns.is_empty()).then(|| {
            self.query.texts.push(Words {
                fields: self.fields.clone(),
                patterns,
                is_anchored,
                is_negated: self.is_negated,
            });
            Condition::Text(self.query.texts.len() - 1)
        }))
    }

    /// A parameter or what `take` reads, perhaps with a star at either end.
    fn pattern(&mut self, take: fn(&mut &str) -> String) -> Result<Pattern> {
        if self.accept("w'") {
            return Err("wildcard matching with w'...' is not supported".to_owned());
        }
        let is_open_at_start = self.accept("*");
        let text = match self.parameter()? {
            Some(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            None => Some(take(&mut self.rest))
                .filter(|it| !it.is_empty())
                .map_or_else(|| self.syntax_error(), Ok)?,
        };
        let matching = match (is_open_at_start, self.rest.starts_with('*') && self.accept("*")) {
            (false, false) => Matching::Exact,
            (false, true) => Matching::Prefix,
            (true, false) => Matching::Suffix,
            (true, true) => Matching::Infix,
        };
        Ok(Pattern { text, matching })
    }

    /// What follows an `@`.
    fn in_fields(&mut self) -> Parsed {
        let mut fields = vec![self.field()?];
        while self.accept("|") {
            self.accept("@");
            fields.push(self.field()?);
        }
        let (field, has_colon) = (fields[0], self.accept(":"));
        let is_text = fields.iter().all(|at| self.schema.fields[*at].weight().is_some());
        match (self.schema.fields[field].kind, self.peek()) {
            (_, next) if is_text && has_colon && !matches!(next, Some('{' | '[')) => {
                self.in_text_fields(fields)
            }
            _ if fields.len() > 1 => self.syntax_error(),
            (FieldKind::Numeric, _) if !has_colon => self.comparison(field).map(Some),
            (FieldKind::Numeric, Some('[')) => self.numbers(field).map(Some),
            (FieldKind::Tag { .. }, Some('{')) => self.tags(field).map(Some),
            (FieldKind::Vector(_), Some('[')) => self.within(field).map(Some),
            _ => self.syntax_error().map_err(|error| {
                format!("{error}: it does not fit the type of '{}'", shown(&self.schema.fields[field].name))
            }),
        }
    }

    fn in_text_fields(&mut self, mut fields: Vec<usize>) -> Parsed {
        fields.retain(|field| self.fields.contains(field));
        let outer = std::mem::replace(&mut self.fields, fields);
        let mut parts = Vec::from_iter(self.unary()?);
        while !self.options.is_dialect_2
            && self.peek() == Some('|')
            && self.rest[1..].trim_start().starts_with(begins_word)
        {
            self.expect("|")?;
            parts.extend(self.unary()?);
        }
        self.fields = outer;
        Ok(joined(parts, Condition::Or))
    }

    fn tags(&mut self, field: usize) -> Result<Condition> {
        self.expect("{")?;
        let mut patterns = Vec::new();
        while patterns.is_empty() || self.accept("|") {
            self.count_terms(1)?;
            let pattern = match self.quoted()? {
                Some(mut quoted) => Pattern { text: take_until(&mut quoted, &[]), matching: Matching::Exact },
                None => self.pattern(|rest| take_until(rest, &['|', '}', '*']))?,
            };
            let text = if pattern.matching == Matching::Exact { pattern.text.trim() } else { &pattern.text };
            patterns.push(Pattern { text: self.schema.fields[field].tag(text), ..pattern });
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

    fn within(&mut self, field: usize) -> Result<Condition> {
        self.expect("[")?;
        self.expect("VECTOR_RANGE")?;
        let radius = Arguments(&[self.value()?.as_bytes()]).number("VECTOR_RANGE", 0.0..=f32::INFINITY)?;
        let target = self.target(field)?;
        self.expect("]").map(|()| Condition::Within(target, radius))
    }

    /// What follows the `=>` at the end.
    fn nearest(&mut self) -> Result<()> {
        self.expect("[")?;
        self.expect("KNN")?;
        let count = Arguments(&[self.value()?.as_bytes()]).number("KNN", 0..=NEIGHBOURS_MAX)?;
        self.query.nearest = Some(Nearest { count, ..Nearest::default() });
        self.expect("@")?;
        let field = self.field()?;
        let target = self.target(field)?;
        self.query.targets[target].name = Some(format!("__{}_score", self.schema.fields[field].name));
        while !self.accept("]") {
            let name = self.value()?;
            self.attribute(Some(target), &name)?;
        }
        self.attributes(Some(target))
    }

    fn target(&mut self, field: usize) -> Result<usize> {
        let FieldKind::Vector(kind) = self.schema.fields[field].kind else {
            return Err(format!("'{}' is no vector field", shown(&self.schema.fields[field].name)));
        };
        let Some(blob) = self.parameter()? else { return self.syntax_error() };
        let vector = kind
            .decoded(blob)
            .and_then(|it| kind.prepared(it))
            .map_err(|why| format!("the vector of the query {why}"))?;
        if self.query.targets.len() == TARGETS_MAX {
            return Err(format!("a query may have {TARGETS_MAX} vectors"));
        }
        self.query.targets.push(Target { field, point: Point::new(vector, &kind), name: None });
        Ok(self.query.targets.len() - 1)
    }

    /// `=>{$name: value; ...}`, if that is next.
    fn attributes(&mut self, target: Option<usize>) -> Result<()> {
        let before = self.rest;
        if !(self.accept("=>") && self.accept("{")) {
            self.rest = before;
            return Ok(());
        }
        while !self.accept("}") {
            self.expect("$")?;
            let name = take_word(&mut self.rest);
            self.expect(":")?;
            self.attribute(target, &name)?;
            self.accept(";");
        }
        Ok(())
    }

    fn attribute(&mut self, target: Option<usize>, name: &str) -> Result<()> {
        let text = self.value()?;
        let mut value = Arguments(&[text.as_bytes()]);
        match (name.to_ascii_uppercase().as_str(), target, &mut self.query.nearest) {
            ("AS" | "YIELD_DISTANCE_AS", Some(target), _) => {
                self.query.targets[target].name = Some(text.clone());
            }
            (of @ "EF_RUNTIME", _, Some(nearest)) => nearest.ef = Some(value.number(of, 1..=EF_MAX)?),
            ("HYBRID_POLICY", _, Some(nearest)) if value.accept("ADHOC_BF") => nearest.is_exact = true,
            // A range is exact, which meets any tolerance.
            (of @ "EPSILON", Some(_), None) => _ = value.number(of, 0.0..=f64::INFINITY)?,
            _ => return unsupported("query attribute", &format!("{name} {text}")),
        }
        Ok(())
    }

    fn field(&mut self) -> Result<usize> {
        let name = take_word(&mut self.rest);
        self.position(&name)
    }

    fn position(&self, name: &str) -> Result<usize> {
        match self.schema.position(name) {
            Some(at) if self.schema.fields[at].has(NO_INDEX) => {
                Err(format!("the field '{}' has NOINDEX", shown(name)))
            }
            at => at.ok_or_else(|| format!("Unknown field '{}'", shown(name))),
        }
    }

    /// A number or a name, which may be a parameter.
    fn value(&mut self) -> Result<String> {
        if let Some(bytes) = self.parameter()? {
            return Ok(String::from_utf8_lossy(bytes).into_owned());
        }
        let text = take_until(&mut self.rest, &[' ', '\t', '\r', '\n', ']', '}', ')', ';', ',', '|', '=']);
        if text.is_empty() { self.syntax_error() } else { Ok(text) }
    }

    fn parameter(&mut self) -> Result<Option<&'a [u8]>> {
        if !self.accept("$") {
            return Ok(None);
        } else if !self.options.is_dialect_2 {
            return Err("parameters and vectors need DIALECT 2".to_owned());
        }
        let name = take_word(&mut self.rest);
        let found = self.options.parameters.iter().find(|(other, _)| *other == name);
        let (_, value) = found.ok_or_else(|| format!("No such parameter '{}'", shown(name)))?;
        self.count_bytes(value.len()).map(|()| Some(*value))
    }

    /// The text between quotes, with its backslashes.
    fn quoted(&mut self) -> Result<Option<&'a str>> {
        let Some(quote @ ('"' | '\'')) = self.peek() else { return Ok(None) };
        let inner = &self.rest[1..];
        let mut after = inner;
        take_until(&mut after, &[quote]);
        let Some(rest) = after.strip_prefix(quote) else { return self.syntax_error() };
        self.rest = rest;
        Ok(Some(&inner[..inner.len() - after.len()]))
    }

    /// Punctuation without a meaning only separates words.
    fn skip_punctuation(&mut self) {
        self.rest = self.rest.trim_start_matches(|it: char| it.is_whitespace() || ",.!?#&+/^`".contains(it));
    }

    fn peek(&mut self) -> Option<char> {
        self.rest = self.rest.trim_start();
        self.rest.chars().next()
    }

    fn accept(&mut self, token: &str) -> bool {
        self.peek();
        let rest =
            self.rest.split_at_checked(token.len()).filter(|(head, _)| head.eq_ignore_ascii_case(token));
        rest.map(|(_, rest)| self.rest = rest).is_some()
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        if self.accept(token) {
            Ok(())
        } else {
            self.syntax_error().map_err(|error| format!("{error}: expected '{token}'"))
        }
    }

    fn syntax_error<T>(&self) -> Result<T> {
        Err(format!("Syntax error at offset {} near '{}'", self.len - self.rest.len(), shown(self.rest)))
    }

    fn count_terms(&mut self, terms: usize) -> Result<()> {
        self.terms += terms;
        if self.terms > TERMS_MAX { Err(format!("a query may have {TERMS_MAX} terms")) } else { Ok(()) }
    }

    fn count_bytes(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > QUERY_BYTES_MAX {
            Err(format!("a query may have {QUERY_BYTES_MAX} bytes with its parameters"))
        } else {
            Ok(())
        }
    }
}
