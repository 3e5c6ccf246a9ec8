//! What an index sees of a key.

use crate::Result;
use crate::cell::parse_number;
use crate::schema::{Field, FieldKind, Schema};
use stdx::Wall;
use stdx::hash::{hash64, mix64};

/// Most bytes of the indexed fields of one key. They are indexed in one step, which takes 50 ms for so much text.
const INDEXED_BYTES_MAX: usize = 1 << 20;

/// One value within a key.
#[derive(Clone, Copy, Debug)]
pub enum Scalar<'a> {
    /// The field of a hash, a JSON string, or the name of a Boolean.
    Text(&'a [u8]),
    /// A JSON number.
    Number(f64),
    /// A JSON object, or an array within an array.
    Other,
}

/// A hash or a JSON document.
pub trait Document {
    /// Visits the values at a path, and the elements of those that are arrays. Nulls are left out.
    fn scalars(&self, path: &str, visit: &mut dyn FnMut(Scalar<'_>)) -> Result<()>;
    /// The first value at a path, as a reply has it.
    fn text(&self, path: &str) -> Result<Option<Vec<u8>>>;
    /// Visits all of it, as names and values.
    fn whole(&self, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<()>;
    /// When it next changes without a write: it expires, or one of its fields does.
    fn due_at(&self) -> Option<Wall>;
}

/// The values of one field. Only one of the lists is used.
#[derive(Default)]
pub(crate) struct Values {
    pub(crate) texts: Vec<String>,
    pub(crate) numbers: Vec<f64>,
    pub(crate) vector: Vec<f32>,
}

/// A copy of a key's indexed fields, so that it can be indexed without its lock.
pub struct Extracted {
    /// The error says why the key cannot be indexed.
    pub(crate) fields: Result<Vec<Values>>,
    pub(crate) digest: u64,
    pub(crate) due_at: Option<Wall>,
}

impl Extracted {
    /// Copies them.
    pub fn of(document: &dyn Document, schema: &Schema) -> Extracted {
        let mut bytes = 0;
        let fields = schema.fields.iter().map(|field| {
            Values::of(document, field, schema.is_json, &mut bytes)
                .map_err(|why| format!("the field '{}' {why}", field.name))
        });
        Extracted { fields: fields.collect(), digest: digest(document, schema), due_at: document.due_at() }
    }
}

/// Changes with any indexed value.
pub(crate) fn digest(document: &dyn Document, schema: &Schema) -> u64 {
    schema.paths().fold(0, |mut digest, path| {
        let outcome = document.scalars(path, &mut |scalar| {
            digest = match scalar {
                Scalar::Text(text) => hash64(digest, text),
                Scalar::Number(number) => mix64(!digest ^ number.to_bits()),
                Scalar::Other => mix64(digest.wrapping_add(1)),
            };
        });
        hash64(digest, &[outcome.is_ok().into()]).rotate_left(1)
    })
}

impl Values {
    fn of(document: &dyn Document, field: &Field, is_json: bool, bytes: &mut usize) -> Result<Values> {
        let (mut values, mut outcome) = (Values::default(), Ok(()));
        document.scalars(&field.path, &mut |scalar| {
            *bytes += if let Scalar::Text(text) = scalar { text.len() + 1 } else { size_of::<f64>() };
            if outcome.is_ok() && *bytes <= INDEXED_BYTES_MAX {
                outcome = values.push(scalar, field.kind, is_json);
            }
        })?;
        outcome?;
        match field.kind {
            _ if *bytes > INDEXED_BYTES_MAX => {
                Err(format!("takes the key beyond {INDEXED_BYTES_MAX} indexed bytes"))
            }
            FieldKind::Vector(kind) if !values.vector.is_empty() => {
                Ok(Values { vector: kind.prepared(values.vector)?, ..values })
            }
            _ => Ok(values),
        }
    }

    fn push(&mut self, scalar: Scalar<'_>, kind: FieldKind, is_json: bool) -> Result<()> {
        match (kind, scalar) {
            (FieldKind::Text { .. } | FieldKind::Tag { .. }, Scalar::Text(text)) => {
                self.texts.push(String::from_utf8_lossy(text).into_owned());
            }
            (FieldKind::Numeric, Scalar::Number(number)) => self.numbers.push(number),
            (FieldKind::Numeric, Scalar::Text(text)) if !is_json => {
                self.numbers.push(parse_number(text).ok_or("is no number")?);
            }
            (FieldKind::Vector(_), Scalar::Number(number)) => self.vector.push(number as f32),
            (FieldKind::Vector(kind), Scalar::Text(blob)) if !is_json => self.vector = kind.decoded(blob)?,
            _ => return Err("has the wrong JSON type".to_owned()),
        }
        Ok(())
    }
}
