//! The definition of an index: the arguments of `FT.CREATE`.

mod field;

pub(crate) use self::field::{Field, FieldKind, INDEX_EMPTY, NO_INDEX, NO_STEM, SORTED_BYTES_MAX};
use crate::Result;
use crate::aggregate::Expression;
use crate::arguments::{Arguments, shown, unsupported};
use crate::text::{BOUNDS_TERM, Language, STEM_MARK, STOP_WORDS, words};
use std::collections::BTreeSet;

const FIELDS_MAX: usize = 1_024;
/// Every node keeps all definitions, and the Raft log has them.
const DEFINITION_BYTES_MAX: usize = 64 * 1024;
/// As in Redis, a stem gets this share of a field's weight, unless that takes it below 1.
const STEM_WEIGHT: f32 = 0.2;
/// They only save memory in Redis, at the cost of some queries.
const HINTS: [&str; 5] = ["NOFREQS", "NOFIELDS", "NOOFFSETS", "NOHL", "MAXTEXTFIELDS"];

/// Which keys an index has, and what of them.
#[derive(Debug)]
pub struct Schema {
    /// Whether they are JSON documents, or hashes.
    pub is_json: bool,
    /// At least one, which may be empty.
    pub prefixes: Vec<String>,
    pub(crate) score: f64,
    pub(crate) language: Language,
    /// The paths at which a key may have its own.
    pub(crate) score_path: Option<String>,
    pub(crate) language_path: Option<String>,
    pub(crate) filter: Option<Filter>,
    pub(crate) hints: Vec<&'static str>,
    pub(crate) stop_words: BTreeSet<String>,
    /// No longer word needs to be looked up in those.
    stop_word_bytes_max: usize,
    pub(crate) has_own_stop_words: bool,
    pub(crate) fields: Vec<Field>,
    pub(crate) weights: Weights,
}

/// What a key has to meet to be in the index.
#[derive(Debug)]
pub(crate) struct Filter {
    pub(crate) text: String,
    pub(crate) expression: Expression,
    /// Where the columns of that are in a key, and whether each is a number. `__key` is its name.
    pub(crate) columns: Vec<(String, bool)>,
}

/// By field: how much an occurrence of a term counts towards its frequency.
#[derive(Debug, Default)]
pub(crate) struct Weights {
    words: Vec<f32>,
    stems: Vec<f32>,
}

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
            score_path: None,
            language_path: None,
            filter: None,
            hints: Vec::new(),
            stop_words,
            stop_word_bytes_max: 0,
            has_own_stop_words: false,
            fields: Vec::new(),
            weights: Weights::default(),
        };
        let mut filter = None;
        loop {
            match rest.option().ok_or("No schema found")?.as_str() {
                "ON" if rest.accept("JSON") => schema.is_json = true,
                "ON" if rest.accept("HASH") => schema.is_json = false,
                "ON" => return Err("ON takes HASH or JSON".to_owned()),
                of @ "PREFIX" => schema.prefixes = rest.items(of, |it| Ok(it.text(of)?.to_owned()))?,
                of @ "SCORE" => schema.score = rest.number(of, 0.0..=1.0)?,
                of @ "LANGUAGE" => schema.language = Language::parse(rest.text(of)?)?,
                of @ "SCORE_FIELD" => schema.score_path = Some(rest.text(of)?.to_owned()),
                of @ "LANGUAGE_FIELD" => schema.language_path = Some(rest.text(of)?.to_owned()),
                of @ "FILTER" => filter = Some(rest.text(of)?),
                of @ "STOPWORDS" => {
                    schema.stop_words =
                        rest.items(of, |it| Ok(it.text(of)?.to_lowercase()))?.into_iter().collect();
                    schema.has_own_stop_words = true;
                }
                "SCHEMA" => break,
                other => match HINTS.into_iter().find(|hint| *hint == other) {
                    Some(hint) => schema.hints.push(hint),
                    None => return unsupported("option", other),
                },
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
        schema.weights = Weights::of(&schema.fields);
        schema.stop_word_bytes_max = schema.stop_words.iter().map(String::len).max().unwrap_or(0);
        schema.filter = filter.map(|text| schema.parse_filter(text)).transpose()?;
        Ok(schema)
    }

    fn parse_filter(&self, text: &str) -> Result<Filter> {
        let mut columns = Vec::new();
        let expression = Expression::parse(text, &mut |name| {
            let field = self.position(name).map(|at| &self.fields[at]);
            let is_number = field.is_some_and(|it| matches!(it.kind, FieldKind::Numeric));
            let column = (field.map_or(name, |it| &it.path).to_owned(), is_number);
            let at = columns.iter().position(|other| *other == column).unwrap_or(columns.len());
            columns.extend((at == columns.len()).then_some(column));
            Ok(at)
        })?;
        Ok(Filter { text: text.to_owned(), expression, columns })
    }

    /// Whether release 0.2.0 would refuse it.
    pub fn is_new(&self) -> bool {
        let is_new = |field: &Field| match field.kind {
            FieldKind::Vector(vector) => vector.has_new_type(),
            other => matches!(other, FieldKind::Geo),
        };
        let has_new_path = self.score_path.is_some() || self.language_path.is_some();
        has_new_path || self.filter.is_some() || !self.hints.is_empty() || self.fields.iter().any(is_new)
    }

    /// All that it reads of a document.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        let filtered = self.filter.iter().flat_map(|it| &it.columns).map(|(path, _)| path);
        let others =
            self.score_path.iter().chain(&self.language_path).chain(filtered.filter(|it| *it != "__key"));
        self.fields.iter().map(|field| &field.path).chain(others).map(String::as_str)
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.fields.iter().position(|field| field.name == name)
    }

    /// The words of a text that are indexed.
    pub(crate) fn words<'a>(&'a self, text: &'a str) -> impl Iterator<Item = String> + 'a {
        words(text).filter(|word| !self.is_stop_word(word))
    }

    #[inline]
    pub(crate) fn is_stop_word(&self, word: &str) -> bool {
        word.len() <= self.stop_word_bytes_max && self.stop_words.contains(word)
    }
}

impl Weights {
    fn of(fields: &[Field]) -> Weights {
        let words: Vec<f32> = fields.iter().map(|field| field.weight().unwrap_or(0.0) as f32).collect();
        Weights { stems: words.iter().map(|it| (it * STEM_WEIGHT).max(it.min(1.0))).collect(), words }
    }

    pub(crate) fn of_term(&self, term: &[u8]) -> &[f32] {
        match term {
            BOUNDS_TERM => &[],
            [STEM_MARK, ..] => &self.stems,
            _ => &self.words,
        }
    }
}
