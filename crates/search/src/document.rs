//! What an index sees of a key.

use crate::Result;
use crate::cell::{Cell, parse_number};
use crate::pace::{Pace, finish};
use crate::schema::{Field, FieldKind, Filter, SORTED_BYTES_MAX, Schema};
use crate::text::Language;
use crate::vector::Vector;
use stdx::Wall;
use stdx::geo::{Position, cell};
use stdx::hash::{hash64, mix64};

/// Most bytes of the indexed fields of one key. They are copied in one step, which takes 20 ms for so many.
const INDEXED_BYTES_MAX: usize = 32 << 20;

/// One value within a key.
#[derive(Clone, Copy, Debug)]
pub enum Scalar<'a> {
    /// The field of a hash, a JSON string, or the name of a Boolean.
    Text(&'a [u8]),
    /// A JSON number.
    Number(f64),
    /// A JSON array, whose elements follow.
    Array,
    /// A JSON object, or an array within an array.
    Other,
}

/// A hash or a JSON document.
pub trait Document {
    /// Visits the values at a path, and the elements of those that are arrays. Nulls are left out.
    fn scalars(&self, path: &str, visit: &mut dyn FnMut(Scalar<'_>)) -> Result<()>;
    /// The first value at a path, as a reply has it.
    fn text(&self, path: &str) -> Result<Option<Vec<u8>>>;
    /// All values at a path as a JSON array, if it has any. A hash has only its [`Document::text`].
    fn texts(&self, path: &str) -> Result<Option<Vec<u8>>> {
        self.text(path)
    }
    /// Visits all of it, as names and values.
    fn whole(&self, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<()>;
    /// When it next changes without a write: it expires, or one of its fields does.
    fn due_at(&self) -> Option<Wall>;
}

/// The values of one field. Only one of the lists is used.
#[derive(Default)]
pub(crate) struct Values {
    pub(crate) texts: Vec<String>,
    /// For positions, their geohashes.
    pub(crate) numbers: Vec<f64>,
    pub(crate) vectors: Vec<Vector>,
    /// What it is sorted by, if that is a text.
    pub(crate) sorted: Option<Vec<u8>>,
}

/// A copy of a key's indexed fields, so that it can be indexed without its lock.
pub struct Extracted {
    /// The error says why the key cannot be indexed.
    pub(crate) fields: Result<Vec<Values>>,
    pub(crate) bytes: usize,
    pub(crate) digest: u64,
    pub(crate) due_at: Option<Wall>,
    pub(crate) score: f32,
    pub(crate) language: Language,
}

impl Extracted {
    /// Copies them. `None` if the key does not pass the `FILTER` of the index.
    pub fn of(key: &[u8], document: &dyn Document, schema: &Schema) -> Option<Extracted> {
        let mut bytes = 0;
        let fields = match schema.filter.as_ref().map_or(Ok(true), |filter| passes(filter, key, document)) {
            Ok(false) => return None,
            Ok(true) => Result::from_iter(schema.fields.iter().map(|field| {
                Values::of(document, field, schema.is_json, &mut bytes)
                    .map_err(|why| format!("the field '{}' {why}", field.name))
            })),
            Err(why) => Err(format!("the FILTER failed: {why}")),
        };
        // As in Redis, the default takes the place of one that is unfit.
        let own = |path: &Option<String>| document.text(path.as_ref()?).ok()?;
        let score = own(&schema.score_path).and_then(|it| parse_number(&it)).filter(|it| *it >= 0.0);
        let language =
            own(&schema.language_path).and_then(|it| Language::parse(str::from_utf8(&it).ok()?).ok());
        Some(Extracted {
            fields,
            bytes: bytes.min(INDEXED_BYTES_MAX),
            digest: digest(document, schema),
            due_at: document.due_at(),
            score: (score.unwrap_or(schema.score) as f32).min(f32::MAX),
            language: language.unwrap_or(schema.language),
        })
    }

    /// About its memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// By field; none if it cannot be indexed.
    pub(crate) fn values(&self) -> &[Values] {
        self.fields.as_deref().unwrap_or_default()
    }
}

fn passes(filter: &Filter, key: &[u8], document: &dyn Document) -> Result<bool> {
    let cell = |(path, is_number): &(String, bool)| {
        let text = if path == "__key" { Some(key.to_vec()) } else { document.text(path)? };
        let number = text.as_deref().filter(|_| *is_number).and_then(parse_number).map(Cell::Number);
        Ok(number.or_else(|| text.map(Cell::of_text)).unwrap_or_default())
    };
    let row: Vec<Cell> = filter.columns.iter().map(cell).collect::<Result<_>>()?;
    finish(filter.expression.holds(&row, INDEXED_BYTES_MAX, &mut Pace::default())).0
}

/// Changes with any indexed value.
pub(crate) fn digest(document: &dyn Document, schema: &Schema) -> u64 {
    schema.paths().fold(0, |mut digest, path| {
        let outcome = document.scalars(path, &mut |scalar| {
            digest = match scalar {
                Scalar::Text(text) => hash64(digest, text),
                Scalar::Number(number) => mix64(!digest ^ number.to_bits()),
                Scalar::Other => mix64(digest.wrapping_add(1)),
                Scalar::Array => mix64(digest.wrapping_add(2)),
            };
        });
        hash64(digest, &[outcome.is_ok().into()]).rotate_left(1)
    })
}

/// From a longitude and a latitude, with a comma or a space between them.
pub(crate) fn parse_position(text: &[u8]) -> Option<Position> {
    let (longitude, latitude) = str::from_utf8(text).ok()?.trim().split_once([',', ' '])?;
    let degrees = |text: &str| parse_number(text.trim_matches([',', ' ']).as_bytes());
    Some(Position { longitude: degrees(longitude)?, latitude: degrees(latitude)? })
        .filter(|it| cell::is_covered(*it))
}

impl Values {
    /// `bytes` counts those of the key. An error follows the name of the field.
    pub(crate) fn of(
        document: &dyn Document,
        field: &Field,
        is_json: bool,
        bytes: &mut usize,
    ) -> Result<Values> {
        // Each array of numbers is a vector.
        let (mut values, mut outcome, mut starts) = (Values::default(), Ok(()), Vec::new());
        document.scalars(&field.path, &mut |scalar| {
            *bytes += if let Scalar::Text(text) = scalar { text.len() + 1 } else { size_of::<f64>() };
            match scalar {
                _ if outcome.is_err() || *bytes > INDEXED_BYTES_MAX => {}
                Scalar::Array => starts.push(values.numbers.len()),
                _ => outcome = values.push(scalar, field.kind, is_json),
            }
        })?;
        outcome?;
        if *bytes > INDEXED_BYTES_MAX {
            return Err(format!("takes the key beyond {INDEXED_BYTES_MAX} indexed bytes"));
        } else if let FieldKind::Vector(kind) = field.kind
            && !values.numbers.is_empty()
        {
            let mut numbers = std::mem::take(&mut values.numbers);
            if starts.len() > 1 {
                // As in Redis, those that do not fit are left out if there are several.
                let all = starts.iter().rev().map(|start| kind.prepared(numbers.split_off(*start)));
                values.vectors = all.flatten().collect();
            } else {
                values.vectors.push(kind.prepared(numbers)?);
            }
        } else if field.has_texts() && values.len() + starts.len() > 0 {
            values.sorted = document.text(&field.path)?.map(|text| field.comparable(text));
            values.sorted.iter_mut().filter(|_| field.is_truncated()).for_each(|text| {
                text.truncate(SORTED_BYTES_MAX + 1);
                text.shrink_to_fit();
            });
        }
        Ok(values)
    }

    pub(crate) fn len(&self) -> usize {
        self.texts.len() + self.numbers.len() + self.vectors.len()
    }

    fn push(&mut self, scalar: Scalar<'_>, kind: FieldKind, is_json: bool) -> Result<()> {
        match (kind, scalar) {
            (FieldKind::Text { .. } | FieldKind::Tag { .. }, Scalar::Text(text)) => {
                self.texts.push(String::from_utf8_lossy(text).into_owned());
            }
            // Adding zero makes a negative zero positive.
            (FieldKind::Numeric | FieldKind::Vector(_), Scalar::Number(number)) => {
                self.numbers.push(number + 0.0);
            }
            (FieldKind::Numeric, Scalar::Text(text)) if !is_json => {
                self.numbers.push(parse_number(text).ok_or("is no number")? + 0.0);
            }
            (FieldKind::Geo, Scalar::Text(text)) => {
                self.numbers
                    .push(cell::score_of(parse_position(text).ok_or("is no longitude and latitude")?));
            }
            (FieldKind::Vector(kind), Scalar::Text(blob)) if !is_json => {
                self.vectors.push(kind.decoded(blob)?);
            }
            _ => return Err("has the wrong JSON type".to_owned()),
        }
        Ok(())
    }
}
