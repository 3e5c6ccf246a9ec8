//! `FT.INFO`. Clients rebuild their schemas from it, so names and order are Redis's.

use crate::cell::{Cell, format_number};
use crate::partial::Partial;
use crate::schema::{Field, FieldKind, Schema};
use crate::text::Language;
use protocol::{Reply, Value, Version};

const MEGABYTE: f64 = (1 << 20) as f64;

/// Sums over the keys of an index.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Those that are indexed.
    pub documents: i64,
    /// Those with a value that does not fit its field.
    pub failures: i64,
    /// Their words.
    pub words: i64,
    /// The same, each with the weight of its field.
    pub length: f64,
    /// Their memory in the index.
    pub bytes: i64,
}

impl Counts {
    pub(crate) fn add(&mut self, other: Counts, sign: i64) {
        self.documents += sign * other.documents;
        self.failures += sign * other.failures;
        self.words += sign * other.words;
        self.length += sign as f64 * other.length;
        self.bytes += sign * other.bytes;
    }
}

/// RedisVL reads a definition as a list or a map. The chat history of langchain-redis 0.2, which goes by its name,
/// reads only a list, although redis-py 8 connects it with RESP3.
const REDISVL: &[u8] = b"redis-py(redisvl";

type Pairs = Vec<(&'static str, Value)>;

/// Writes the reply from the sum of all [`crate::Share::info`], for a client of this `LIB-NAME`.
pub fn reply_info(name: &[u8], schema: &Schema, found: &Partial, library: &[u8], reply: &mut Reply<'_>) {
    let [documents, failures, words, bytes, partitions, built, busy] =
        std::array::from_fn(|at| found.sum(at));
    let version = reply.version();
    let texts = |all: &mut dyn Iterator<Item = &String>| Value::Array(all.map(|it| text(it)).collect());
    let latest = found.rows.iter().max_by_key(|row| row.get(2));
    let failure = |at| match latest.and_then(|row| row.get(at)) {
        Some(Cell::Text(bytes)) => Value::Bulk(bytes.to_vec()),
        _ => text("N/A"),
    };
    let mut definition = vec![
        ("key_type", text(if schema.is_json { "JSON" } else { "HASH" })),
        ("prefixes", texts(&mut schema.prefixes.iter())),
    ];
    definition.extend(schema.filter.as_ref().map(|it| ("filter", text(&it.text))));
    definition.extend(
        (schema.language != Language::ENGLISH).then(|| ("default_language", text(&schema.language.name()))),
    );
    definition.extend(schema.language_path.as_ref().map(|it| ("language_field", text(it))));
    definition.push(("default_score", number(schema.score, version)));
    definition.extend(schema.score_path.as_ref().map(|it| ("score_field", text(it))));
    let errors = vec![
        ("indexing failures", Value::Integer(failures as i64)),
        ("last indexing error", failure(1)),
        ("last indexing error key", failure(0)),
    ];
    let mut all = vec![
        ("index_name", Value::Bulk(name.to_vec())),
        ("index_options", Value::Array(schema.hints.iter().copied().map(text).collect())),
        (
            "index_definition",
            if library.starts_with(REDISVL) {
                Value::Array(flat(definition).collect())
            } else {
                map(definition)
            },
        ),
        ("attributes", Value::Array(schema.fields.iter().map(|field| attribute(field, version)).collect())),
        ("num_docs", Value::Integer(documents as i64)),
        ("num_records", Value::Integer(words as i64)),
        ("total_index_memory_sz_mb", number(bytes / MEGABYTE, version)),
        ("hash_indexing_failures", Value::Integer(failures as i64)),
        ("indexing", Value::Integer((busy > 0.0).into())),
        ("percent_indexed", number(built / partitions.max(1.0), version)),
        ("Index Errors", map(errors)),
    ];
    all.extend(schema.has_own_stop_words.then(|| ("stopwords_list", texts(&mut schema.stop_words.iter()))));
    map(all).encode(reply);
}

fn attribute(field: &Field, version: Version) -> Value {
    let integer = |number: usize| Value::Integer(number as i64);
    let mut pairs = vec![("identifier", text(&field.path)), ("attribute", text(&field.name))];
    match field.kind {
        FieldKind::Text { weight } => {
            pairs.extend([("type", text("TEXT")), ("WEIGHT", number(weight, version))]);
        }
        FieldKind::Tag { separator } => {
            pairs.extend([("type", text("TAG")), ("SEPARATOR", text(&String::from_iter(separator)))]);
        }
        FieldKind::Numeric => pairs.push(("type", text("NUMERIC"))),
        FieldKind::Geo => pairs.push(("type", text("GEO"))),
        FieldKind::Vector(vector) => {
            pairs.extend([
                ("type", text("VECTOR")),
                ("algorithm", text(if vector.has_graph { "HNSW" } else { "FLAT" })),
                ("data_type", text(vector.type_name())),
                ("dim", integer(vector.dimensions)),
                ("distance_metric", text(vector.metric_name())),
            ]);
            if vector.has_graph {
                pairs.extend([
                    ("M", integer(vector.links)),
                    ("ef_construction", integer(vector.ef_construction)),
                    ("ef_runtime", integer(vector.ef_runtime)),
                ]);
            }
        }
    }
    let flags = field.flags.iter().copied().map(text);
    if version == Version::Resp2 {
        return Value::Array(flat(pairs).chain(flags).collect());
    }
    pairs.push(("flags", Value::Array(flags.collect())));
    map(pairs)
}

fn flat(pairs: Pairs) -> impl Iterator<Item = Value> {
    pairs.into_iter().flat_map(|(name, value)| [text(name), value])
}

fn map(pairs: Pairs) -> Value {
    Value::Map(pairs.into_iter().map(|(name, value)| (text(name), value)).collect())
}

fn text(text: &str) -> Value {
    Value::Bulk(text.into())
}

fn number(number: f64, version: Version) -> Value {
    if version == Version::Resp2 { text(&format_number(number)) } else { Value::Double(number) }
}
