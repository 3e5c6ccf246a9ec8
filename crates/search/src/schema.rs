//! The definition of an index: the arguments of `FT.CREATE`.

use crate::Result;
use crate::arguments::{Arguments, shown, unsupported};
use crate::text::{Language, STOP_WORDS, words};
use crate::vector::VectorField;
use std::collections::BTreeSet;

const FIELDS_MAX: usize = 1_024;
/// Every node keeps all definitions, and the Raft log has them.
const DEFINITION_BYTES_MAX: usize = 64 * 1024;
const WEIGHT_MAX: f64 = 1e6;

/// Which keys an index has, and what of them.
#[derive(Debug)]
pub struct Schema {
    /// Whether they are JSON documents, or hashes.
    pub is_json: bool,
    /// At least one, which may be empty.
    pub prefixes: Vec<String>,
    pub(crate) score: f64,
    pub(crate) language: Language,
    pub(crate) stop_words: BTreeSet<String>,
    pub(crate) has_own_stop_words: bool,
    pub(crate) fields: Vec<Field>,
}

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
    Vector(VectorField),
}

pub(crate) const CASE_SENSITIVE: &str = "CASESENSITIVE";
pub(crate) const INDEX_EMPTY: &str = "INDEXEMPTY";
pub(crate) const NO_INDEX: &str = "NOINDEX";
pub(crate) const NO_STEM: &str = "NOSTEM";
/// It is sorted as it is, not in lower case.
pub(crate) const UNNORMALIZED: &str = "UNF";

impl Schema {
    /// Reads the arguments after the name of the index.
    pub fn parse(arguments: &[&[u8]]) -> Result<Schema> {
        if arguments.iter().map(|it| it.len() + 1).sum::<usize>() > DEFINITION_BYTES_MAX {
            return Err(format!("the definition of an index may have {DEFINITION_BYTES_MAX} bytes"));
        }
        let rest = &mut Arguments(arguments);
        let stop_words = words(STOP_WORDS).collect();
        let mut schema = Schema {
            is_json: false,
            prefixes: Vec::new(),
            score: 1.0,
            language: Language::ENGLISH,
            stop_words,
            has_own_stop_words: false,
            fields: Vec::new(),
        };
        loop {
            match rest.option().ok_or("No schema found")?.as_str() {
                "ON" if rest.accept("JSON") => schema.is_json = true,
                "ON" if rest.accept("HASH") => schema.is_json = false,
                "ON" => return Err("ON takes HASH or JSON".to_owned()),
                of @ "PREFIX" => schema.prefixes = rest.items(of, |it| Ok(it.text(of)?.to_owned()))?,
                of @ "SCORE" => schema.score = rest.number(of, 0.0..=1.0)?,
                of @ "LANGUAGE" => schema.language = Language::parse(rest.text(of)?)?,
                of @ "STOPWORDS" => {
                    schema.stop_words =
                        rest.items(of, |it| Ok(it.text(of)?.to_lowercase()))?.into_iter().collect();
                    schema.has_own_stop_words = true;
                }
                "SCHEMA" => break,
                other => return unsupported("option", other),
            }
        }
        schema.prefixes.resize(schema.prefixes.len().max(1), String::new());

        while !rest.0.is_empty() || schema.fields.is_empty() {
            let field = Field::parse(rest, schema.is_json)?;
            if schema.position(&field.name).is_some() {
                return Err(format!("Duplicate field in schema - {}", shown(field.name)));
            } else if schema.fields.len() == FIELDS_MAX {
                return Err(format!("an index may have {FIELDS_MAX} fields"));
            }
            schema.fields.push(field);
        }
        Ok(schema)
    }

    /// Where its fields are in a document.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(|field| field.path.as_str())
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name)
    }

    /// The words of a text that are indexed.
    pub(crate) fn words<'a>(&'a self, text: &'a str) -> impl Iterator<Item = String> + 'a {
        words(text).filter(|word| !self.stop_words.contains(word))
    }
}

impl Field {
    fn parse(rest: &mut Arguments<'_>, is_json: bool) -> Result<Field> {
        let path = rest.text("SCHEMA")?;
        let name = rest.alias()?.unwrap_or(path);
        let kind = rest
            .option()
            .ok_or_else(|| format!("'{}' is no supported option, nor a field with a type", shown(name)))?;
        // Every field can be sorted by, searched for suffixes, and asked whether it is missing.
        let (kind, flags): (_, &[&'static str]) = match kind.as_str() {
            "TEXT" => (
                FieldKind::Text { weight: 1.0 },
                &["SORTABLE", "WITHSUFFIXTRIE", UNNORMALIZED, NO_INDEX, INDEX_EMPTY, NO_STEM],
            ),
            "TAG" => (
                FieldKind::Tag { separator: (!is_json).then_some(',') },
                &["SORTABLE", "WITHSUFFIXTRIE", UNNORMALIZED, NO_INDEX, INDEX_EMPTY, CASE_SENSITIVE],
            ),
            "NUMERIC" => (FieldKind::Numeric, &["SORTABLE", UNNORMALIZED, NO_INDEX]),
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
        Ok(field)
    }

    pub(crate) fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    /// A tag as it is indexed.
    pub(crate) fn tag(&self, text: &str) -> String {
        if self.has(CASE_SENSITIVE) { text.to_owned() } else { text.to_lowercase() }
    }

    pub(crate) fn weight(&self) -> Option<f64> {
        if let FieldKind::Text { weight } = self.kind { Some(weight) } else { None }
    }
}

/// Whether the word is a type of field, or the `AS` of an alias.
fn is_type(word: &[u8]) -> bool {
    ["TEXT", "TAG", "NUMERIC", "VECTOR", "AS"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}
