//! One field of a schema.

use crate::Result;
use crate::arguments::{Arguments, shown, unsupported};
use crate::vector::VectorField;
use std::borrow::Cow;

const WEIGHT_MAX: f64 = 1e6;
/// An index has only the beginning of a longer text for sorting, unless its field is `SORTABLE`. A UUID fits.
pub(crate) const SORTED_BYTES_MAX: usize = 40;

#[derive(Debug)]
pub(crate) struct Field {
    /// A field of a hash, or a JSONPath.
    pub(crate) path: String,
    /// What queries call it.
    pub(crate) name: String,
    pub(crate) kind: FieldKind,
    /// Its options without a value.
    pub(crate) flags: Vec<&'static str>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum FieldKind {
    Text { weight: f64 },
    Tag { separator: Option<char> },
    Numeric,
    Geo,
    Vector(VectorField),
}

const SORTABLE: &str = "SORTABLE";
const CASE_SENSITIVE: &str = "CASESENSITIVE";
pub(crate) const INDEX_EMPTY: &str = "INDEXEMPTY";
pub(crate) const NO_INDEX: &str = "NOINDEX";
pub(crate) const NO_STEM: &str = "NOSTEM";
/// It is sorted as it is, not in lower case.
const UNNORMALIZED: &str = "UNF";

impl Field {
    pub(super) fn parse(rest: &mut Arguments<'_>, is_json: bool) -> Result<Field> {
        let path = rest.text("SCHEMA")?;
        let name = rest.alias()?.unwrap_or(path);
        let kind = rest
            .option()
            .ok_or_else(|| format!("'{}' is no supported option, nor a field with a type", shown(name)))?;
        // Every field can be sorted by, searched for suffixes, and asked whether it is missing.
        let (kind, flags): (_, &[&'static str]) = match kind.as_str() {
            "TEXT" => (
                FieldKind::Text { weight: 1.0 },
                &[SORTABLE, "WITHSUFFIXTRIE", UNNORMALIZED, NO_INDEX, INDEX_EMPTY, NO_STEM],
            ),
            "TAG" => (
                FieldKind::Tag { separator: (!is_json).then_some(',') },
                &[SORTABLE, "WITHSUFFIXTRIE", UNNORMALIZED, NO_INDEX, INDEX_EMPTY, CASE_SENSITIVE],
            ),
            "NUMERIC" => (FieldKind::Numeric, &[SORTABLE, UNNORMALIZED, NO_INDEX]),
            "GEO" => (FieldKind::Geo, &[SORTABLE, UNNORMALIZED, NO_INDEX]),
            "VECTOR" => (FieldKind::Vector(VectorField::parse(rest)?), &[]),
            other => {
                return Err(format!("the type '{other}' of the field '{}' is not supported", shown(name)));
            }
        };
        let mut field = Field { path: path.to_owned(), name: name.to_owned(), kind, flags: Vec::new() };
        // A field may be called like an option.
        while !rest.0.get(1).is_some_and(|next| is_type(next) && !rest.0.get(2).is_some_and(|it| is_type(it)))
        {
            match &mut field.kind {
                FieldKind::Text { weight } if rest.accept("WEIGHT") => {
                    *weight = rest.number("WEIGHT", 0.0..=WEIGHT_MAX)?;
                }
                FieldKind::Text { .. } if rest.accept("PHONETIC") => {
                    return unsupported("option", "PHONETIC");
                }
                FieldKind::Tag { separator } if rest.accept("SEPARATOR") => {
                    *separator =
                        Some(rest.text("SEPARATOR")?.parse().map_err(|_| "SEPARATOR takes one character")?);
                }
                _ => match flags.iter().chain(&["INDEXMISSING"]).find(|flag| rest.accept(flag)) {
                    Some(flag) => field.flags.push(flag),
                    None => break,
                },
            }
        }
        // As in Redis.
        let keeps_case = is_json || field.has(CASE_SENSITIVE) || matches!(field.kind, FieldKind::Numeric);
        if keeps_case && field.has(SORTABLE) && !field.has(UNNORMALIZED) {
            field.flags.push(UNNORMALIZED);
        }
        Ok(field)
    }

    pub(crate) fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    /// A tag as it is indexed.
    pub(crate) fn tag<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let is_lower_case = || text.bytes().all(|it| it.is_ascii() && !it.is_ascii_uppercase());
        if self.has(CASE_SENSITIVE) || is_lower_case() { text.into() } else { text.to_lowercase().into() }
    }

    /// Those of a value.
    pub(crate) fn tags<'a>(&'a self, text: &'a str) -> impl Iterator<Item = Cow<'a, str>> {
        let separator = if let FieldKind::Tag { separator } = self.kind { separator } else { None };
        let mut pieces = text.split(move |it| Some(it) == separator);
        let is_indexed = |tag: &&str| !tag.is_empty() || self.has(INDEX_EMPTY);
        std::iter::from_fn(move || pieces.by_ref().map(str::trim).find(is_indexed).map(|tag| self.tag(tag)))
    }

    pub(crate) fn has_numbers(&self) -> bool {
        matches!(self.kind, FieldKind::Numeric | FieldKind::Geo)
    }

    /// Whether it is sorted as a text that an index has.
    pub(crate) fn has_texts(&self) -> bool {
        matches!(self.kind, FieldKind::Text { .. } | FieldKind::Tag { .. } | FieldKind::Geo)
    }

    /// Whether it is sorted, grouped and compared in lower case.
    pub(crate) fn is_normalized(&self) -> bool {
        self.has(SORTABLE) && !self.has(UNNORMALIZED)
    }

    /// A value as it is compared.
    pub(crate) fn comparable(&self, text: Vec<u8>) -> Vec<u8> {
        if self.is_normalized() { String::from_utf8_lossy(&text).to_lowercase().into() } else { text }
    }

    /// Whether an index may have only the beginning of a value for sorting, with one byte more than the limit.
    pub(crate) fn is_truncated(&self) -> bool {
        !self.has(SORTABLE)
    }

    pub(crate) fn weight(&self) -> Option<f64> {
        if let FieldKind::Text { weight } = self.kind { Some(weight) } else { None }
    }
}

/// Whether the word is a type of field, or the `AS` of an alias.
fn is_type(word: &[u8]) -> bool {
    ["TEXT", "TAG", "NUMERIC", "GEO", "GEOSHAPE", "VECTOR", "AS"]
        .iter()
        .any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}
