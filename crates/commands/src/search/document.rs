//! Hashes and JSON documents as an index sees them.

use crate::error::CommandError;
use crate::json::path::{Path, Work};
use ::search::{Document, Result, Scalar, Schema};
use stdx::Wall;
use store::json::Json;
use store::json::text::compact;
use store::{EntryRef, HashRef, ValueRef};

/// A recursive path gives each part of a document many times.
const ARRAY_BYTES_MAX: usize = 64 << 20;

/// Whether the key has the type that the schema is for.
pub fn has_type_of(entry: EntryRef<'_>, schema: &Schema) -> bool {
    entry.type_name() == if schema.is_json { "ReJSON-RL" } else { "hash" }
}

/// Visits the key if it has.
pub fn with_document(entry: EntryRef<'_>, schema: &Schema, visit: &mut dyn FnMut(&dyn Document)) {
    if has_type_of(entry, schema) {
        entry.read_once(|plain| match plain.value() {
            // Its last field has expired, and the sweep has not come yet.
            ValueRef::Hash(hash) if hash.iter().next().is_none() => {}
            ValueRef::Hash(hash) => visit(&HashDocument { hash, schema, expire_at: entry.expire_at() }),
            ValueRef::Json(json) => visit(&JsonDocument { root: json.root(), expire_at: entry.expire_at() }),
            _ => {}
        });
    }
}

struct HashDocument<'a> {
    hash: HashRef<'a>,
    schema: &'a Schema,
    expire_at: Option<Wall>,
}

impl Document for HashDocument<'_> {
    fn scalars(&self, path: &str, visit: &mut dyn FnMut(Scalar<'_>)) -> Result<()> {
        self.hash.get(path.as_bytes()).map(Scalar::Text).into_iter().for_each(visit);
        Ok(())
    }

    fn text(&self, path: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.hash.get(path.as_bytes()).map(<[u8]>::to_vec))
    }

    fn whole(&self, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        self.hash.iter().for_each(|(field, value)| visit(field, value));
        Ok(())
    }

    fn due_at(&self) -> Option<Wall> {
        let indexed = self.schema.paths().map(str::as_bytes).filter(|field| self.hash.get(field).is_some());
        // The key lasts at least as long as any one of its fields.
        let any = self.hash.iter().next().map(|(field, _)| field);
        indexed.chain(any).filter_map(|field| self.hash.deadline(field)).chain(self.expire_at).min()
    }
}

struct JsonDocument<'a> {
    root: Json<'a>,
    expire_at: Option<Wall>,
}

impl JsonDocument<'_> {
    fn select<T>(&self, path: &str, read: impl FnOnce(&[Json<'_>]) -> T) -> Result<T> {
        let path = Path::parse(path.as_bytes()).map_err(without_code)?;
        Ok(read(&path.select(self.root, &mut Work::default()).map_err(without_code)?))
    }
}

impl Document for JsonDocument<'_> {
    fn scalars(&self, path: &str, visit: &mut dyn FnMut(Scalar<'_>)) -> Result<()> {
        self.select(path, |values| {
            for value in values {
                match value {
                    Json::Array(elements) => {
                        visit(Scalar::Array);
                        elements.iter().filter_map(|(_, it)| scalar(it)).for_each(&mut *visit);
                    }
                    other => scalar(*other).into_iter().for_each(&mut *visit),
                }
            }
        })
    }

    fn text(&self, path: &str) -> Result<Option<Vec<u8>>> {
        self.select(path, |values| match values.first() {
            None | Some(Json::Null) => Ok(None),
            Some(Json::String(text)) => Ok(Some(text.to_vec())),
            // As in Redis.
            Some(Json::Bool(is_true)) => Ok(Some(vec![b'0' + u8::from(*is_true)])),
            Some(other) => compact(*other).map(Some).map_err(|error| error.0),
        })?
    }

    fn texts(&self, path: &str) -> Result<Option<Vec<u8>>> {
        self.select(path, |values| {
            let mut out = Vec::new();
            for value in values {
                out.push(if out.is_empty() { b'[' } else { b',' });
                out.append(&mut compact(*value).map_err(|error| error.0)?);
                if out.len() > ARRAY_BYTES_MAX {
                    return Err(format!("the values at a path may have {ARRAY_BYTES_MAX} bytes"));
                }
            }
            out.push(b']');
            Ok((!values.is_empty()).then_some(out))
        })?
    }

    fn whole(&self, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<()> {
        compact(self.root).map(|text| visit(b"$", &text)).map_err(|error| error.0)
    }

    fn due_at(&self) -> Option<Wall> {
        self.expire_at
    }
}

fn scalar(value: Json<'_>) -> Option<Scalar<'_>> {
    Some(match value {
        Json::Null => return None,
        Json::Bool(is_true) => Scalar::Text(if is_true { b"true" } else { b"false" }),
        Json::Integer(number) => Scalar::Number(number as f64),
        Json::Unsigned(number) => Scalar::Number(number as f64),
        Json::Float(number) => Scalar::Number(number),
        Json::String(text) => Scalar::Text(text),
        Json::Array(_) | Json::Object(_) => Scalar::Other,
    })
}

pub(super) fn without_code(error: CommandError) -> String {
    error.to_string().trim_start_matches("ERR ").to_owned()
}
