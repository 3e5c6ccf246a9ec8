//! The query language, by recursive descent.
//!
//! From dialect 2 on, juxtaposition (and) binds tighter than `|`. In dialect 1 it binds looser, but a run of plain words
//! is one operand, also of `-` and of a field. A condition of only stop words is `None`, and is left out.

mod fields;
mod tokens;
mod words;

pub(crate) use self::fields::{area_of, range_of};
use super::tree::{Condition, Nearest, Proximity, Query};
use crate::Result;
use crate::arguments::{Arguments, shown, unsupported};
use crate::schema::{NO_INDEX, Schema};
use crate::text::{Language, begins_word, take_word};
use crate::vector::EF_MAX;
use std::sync::Arc;

const DEPTH_MAX: usize = 64;
const WEIGHT_MAX: f64 = 1e6;

/// The arguments that decide how a query is read.
#[derive(Default)]
pub(crate) struct Options<'a> {
    /// 0 unless it is named.
    pub(crate) dialect: u8,
    pub(crate) is_verbatim: bool,
    pub(crate) keeps_stop_words: bool,
    pub(crate) language: Option<Language>,
    /// `SLOP` and `INORDER`.
    pub(crate) slop: Option<u32>,
    pub(crate) is_in_order: bool,
    pub(crate) parameters: Vec<(&'a str, &'a [u8])>,
    /// `INFIELDS`.
    pub(crate) fields: Vec<&'a str>,
}

impl<'a> Options<'a> {
    pub(crate) fn parameter(&self, name: &str) -> Result<&'a [u8]> {
        let found = self.parameters.iter().find(|(other, _)| *other == name);
        found.map(|(_, value)| *value).ok_or_else(|| format!("No such parameter '{}'", shown(name)))
    }
}

type Parsed = Result<Option<Condition>>;

struct Parser<'a> {
    schema: &'a Schema,
    options: &'a Options<'a>,
    len: usize,
    rest: &'a str,
    query: Query,
    /// Where words are sought here, and how many text fields there are.
    fields: Arc<[usize]>,
    fields_len: usize,
    is_negated: bool,
    depth: usize,
    terms: usize,
    bytes: usize,
}

pub(crate) fn parse(text: &[u8], schema: &Schema, options: &Options<'_>) -> Result<Query> {
    let rest = str::from_utf8(text).map_err(|_| "a query must be UTF-8")?;
    let is_text = |at: &usize| schema.fields[*at].weight().is_some() && !schema.fields[*at].has(NO_INDEX);
    let fields: Arc<[usize]> = (0..schema.fields.len()).filter(is_text).collect();
    let mut parser = Parser {
        schema,
        options,
        len: rest.len(),
        rest,
        query: Query::default(),
        fields_len: fields.len(),
        fields,
        is_negated: false,
        depth: 0,
        terms: 0,
        bytes: 0,
    };
    parser.count_bytes(rest.len())?;
    if !options.fields.is_empty() {
        let named: Vec<usize> =
            options.fields.iter().map(|name| parser.position(name)).collect::<Result<_>>()?;
        parser.fields = parser.fields.iter().copied().filter(|at| named.contains(at)).collect();
    }

    let condition = if rest.trim().is_empty() { None } else { parser.expression()? };
    if parser.accept("=>") {
        parser.nearest()?;
    }
    if parser.peek().is_some() {
        return parser.syntax_error();
    }
    for (at, target) in parser.query.targets.iter().enumerate() {
        let differs = |other: &super::Target| (other.field, &other.vector) != (target.field, &target.vector);
        if let Some(name) = &target.name
            && parser.query.targets[..at].iter().any(|other| other.name == target.name && differs(other))
        {
            return Err(format!("Property `{}` specified more than once", shown(name)));
        }
    }
    Ok(Query { condition: condition.unwrap_or(Condition::Or(Vec::new())), ..parser.query })
}

fn any_of(mut parts: Vec<Condition>) -> Option<Condition> {
    if parts.len() > 1 { Some(Condition::Or(parts)) } else { parts.pop() }
}

fn proximity(slop: Option<u32>, is_in_order: bool) -> Option<Proximity> {
    (slop.is_some() || is_in_order).then(|| Proximity::Near { slop: slop.unwrap_or(u32::MAX), is_in_order })
}

impl Parser<'_> {
    fn expression(&mut self) -> Parsed {
        match self.options.dialect {
            2.. => self.union(|it| it.intersection(Parser::unary)),
            _ => self.intersection(|it| it.union(Parser::unary)),
        }
    }

    fn union(&mut self, operand: fn(&mut Self) -> Parsed) -> Parsed {
        let mut parts = Vec::from_iter(operand(self)?);
        while self.accept("|") {
            parts.extend(operand(self)?);
        }
        Ok(any_of(parts))
    }

    fn intersection(&mut self, operand: fn(&mut Self) -> Parsed) -> Parsed {
        let mut parts = Vec::from_iter(operand(self)?);
        while !matches!(self.peek(), None | Some(')' | '|' | '=')) {
            parts.extend(operand(self)?);
        }
        Ok(self.all_of(parts))
    }

    fn all_of(&self, mut parts: Vec<Condition>) -> Option<Condition> {
        let proximity = proximity(self.options.slop, self.options.is_in_order);
        if parts.len() > 1 { Some(Condition::And(parts, proximity)) } else { parts.pop() }
    }

    fn unary(&mut self) -> Parsed {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!("a query may nest {DEPTH_MAX} levels deep"));
        }
        self.count_terms(1)?;
        self.skip_punctuation();
        let mut condition = if self.accept("-") {
            let outer = std::mem::replace(&mut self.is_negated, true);
            let inner = self.unary()?;
            self.is_negated = outer;
            inner.map(|it| Condition::Not(Box::new(it)))
        } else if self.accept("~") {
            self.unary()?.map(|it| Condition::Optional(Box::new(it)))
        } else {
            self.primary()?
        };
        let mut weight = None;
        for (name, text) in self.attributes()? {
            weight = self.condition_attribute(condition.as_mut(), &name, &text)?.or(weight);
        }
        if let Some(weight) = weight {
            condition = condition.map(|it| Condition::Weighted(weight, Box::new(it)));
        }
        self.skip_punctuation();
        self.depth -= 1;
        Ok(condition)
    }

    fn primary(&mut self) -> Parsed {
        let is_star = |rest: &str| !rest.starts_with(|it| it == '$' || begins_word(it));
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
            return self.phrase(phrase);
        } else if self.rest.strip_prefix('*').is_some_and(is_star) {
            return self.expect("*").map(|()| Some(Condition::All));
        }
        let mut words = Vec::from_iter(self.word()?);
        while self.options.dialect < 2
            && self.peek().is_some_and(|next| next == '%' || begins_word(next))
            && !self.rest.starts_with("ismissing(")
        {
            words.extend(self.word()?);
        }
        Ok(self.all_of(words))
    }

    /// What follows the `=>` at the end.
    fn nearest(&mut self) -> Result<()> {
        self.expect("[")?;
        self.expect("KNN")?;
        let count = Arguments(&[self.value()?.as_bytes()]).number("KNN", 0..=Nearest::COUNT_MAX)?;
        self.expect("@")?;
        let field = self.field()?;
        let (target, mut nearest) = (self.target(field)?, Nearest { count, ..Nearest::default() });
        let (mut name, mut attributes) = (format!("__{}_score", self.schema.fields[field].name), Vec::new());
        while !self.accept("]") {
            self.count_terms(1)?;
            attributes.push((self.value()?.to_ascii_uppercase(), self.value()?));
        }
        for (of, text) in attributes.into_iter().chain(self.attributes()?) {
            let mut value = Arguments(&[text.as_bytes()]);
            match of.as_str() {
                "AS" | "YIELD_DISTANCE_AS" => name.clone_from(&text),
                "EF_RUNTIME" => nearest.ef = Some(value.number(&of, 1..=EF_MAX)?),
                "HYBRID_POLICY" if value.accept("ADHOC_BF") => nearest.is_exact = true,
                // Hints that nothing needs: one walk takes the place of batches, and each node gives all its neighbours.
                "HYBRID_POLICY" if value.accept("BATCHES") => {}
                "BATCH_SIZE" | "SHARD_K_RATIO" => _ = value.number(&of, 0.0..=f64::INFINITY)?,
                _ => return unsupported("attribute of KNN", &format!("{of} {text}")),
            }
        }
        (self.query.targets[target].name, self.query.nearest) = (Some(name), Some(nearest));
        Ok(())
    }

    /// Those of `=>{$name: value; ...}`, if that is next. The names are in upper case.
    fn attributes(&mut self) -> Result<Vec<(String, String)>> {
        let (before, mut all) = (self.rest, Vec::new());
        if !(self.accept("=>") && self.accept("{")) {
            self.rest = before;
            return Ok(all);
        }
        while !self.accept("}") {
            self.count_terms(1)?;
            self.expect("$")?;
            let name = take_word(&mut self.rest).to_ascii_uppercase();
            self.expect(":")?;
            all.push((name, self.value()?));
            self.accept(";");
        }
        Ok(all)
    }

    /// Returns the weight, if it is one.
    fn condition_attribute(
        &mut self,
        of: Option<&mut Condition>,
        name: &str,
        text: &str,
    ) -> Result<Option<f64>> {
        let mut value = Arguments(&[text.as_bytes()]);
        match (name, of) {
            ("WEIGHT", _) => return value.number(name, 0.0..=WEIGHT_MAX).map(Some),
            ("SLOP" | "INORDER", of) => {
                let mut other = None;
                let near = match of {
                    Some(Condition::And(_, near @ (None | Some(Proximity::Near { .. })))) => near,
                    _ => &mut other,
                };
                let (slop, is_in_order) = match *near {
                    Some(Proximity::Near { slop, is_in_order }) => {
                        (Some(slop).filter(|it| *it < u32::MAX), is_in_order)
                    }
                    _ => (None, false),
                };
                *near = match name {
                    "SLOP" => proximity(value.slop()?, is_in_order),
                    _ => proximity(slop, value.boolean(name)?),
                };
            }
            ("PHONETIC", _) if !value.boolean(name)? => {}
            ("YIELD_DISTANCE_AS", Some(Condition::Within(target, _))) => {
                self.query.targets[*target].name = Some(text.to_owned());
            }
            ("EPSILON", Some(Condition::Within(target, _))) => {
                self.query.targets[*target].epsilon = Some(value.number(name, 0.0..=f64::INFINITY)?);
            }
            _ => return unsupported("query attribute", &format!("{name} {text}")),
        }
        Ok(None)
    }
}
