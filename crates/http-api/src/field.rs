//! Fields of request bodies and query parameters. One description gives both their checks and their schema.

use super::value::TTL_SECONDS_MAX;
use serde_json::{Map, Value, json};

/// Canonical Base64 with padding (RFC 4648), which is what the decoder takes.
pub(crate) const BASE64: &str =
    "^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";

/// A field of a JSON object, or a query parameter.
#[derive(Clone, Copy)]
pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// If not, `null` counts as absent.
    pub(crate) is_required: bool,
    pub(crate) about: &'static str,
}

/// What a field holds.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// Any JSON, kept as text.
    Json,
    Boolean,
    /// A whole number from the first to the second.
    Integer(i64, i64),
    /// Seconds, under any of the names that [`crate::ttl`] knows.
    Ttl,
    /// A string of at least and at most so many bytes, or `{"base64": ...}` for one that is not text.
    Bytes(usize, usize),
    /// One of these words, in any case.
    Word(fn() -> Vec<&'static str>),
    /// A string of a certain form.
    Text(Form),
    /// A whole number up to this one, or a string with a unit.
    Amount(i64, Form),
    /// At least and at most so many elements. In a query, the parameter is repeated.
    List(&'static Kind, usize, usize),
    /// An object whose field `op` names its other fields.
    OneOf(&'static [(&'static str, &'static [Field])]),
}

/// The form of a string.
#[derive(Clone, Copy)]
pub(crate) struct Form {
    /// As a regular expression.
    pub(crate) pattern: &'static str,
    /// In words, for a refusal.
    pub(crate) expected: &'static str,
    /// Gives the argument of a command, for exactly the strings that match.
    pub(crate) parse: fn(&str) -> Option<String>,
}

impl Field {
    pub(crate) const fn optional(name: &'static str, kind: Kind, about: &'static str) -> Field {
        Field { name, kind, is_required: false, about }
    }

    pub(crate) const fn required(name: &'static str, kind: Kind, about: &'static str) -> Field {
        Field { name, kind, is_required: true, about }
    }
}

impl Kind {
    /// What a refusal says that the field must be.
    pub(crate) fn expected(self) -> String {
        match self {
            Kind::Json => "JSON".to_owned(),
            Kind::Boolean => "true or false".to_owned(),
            Kind::Integer(min, max) => format!("a whole number from {min} to {max}"),
            Kind::Ttl => "a number of seconds".to_owned(),
            Kind::Bytes(1, usize::MAX) => "a string that is not empty".to_owned(),
            Kind::Bytes(min, max) => format!("a string of {min} to {max} bytes"),
            Kind::Word(words) => format!("one of {}", words().join(", ")),
            Kind::Text(form) => form.expected.to_owned(),
            Kind::Amount(max, form) => format!("a whole number up to {max}, or {}", form.expected),
            Kind::List(_, min, max) => format!("a list of {min} to {max} elements"),
            Kind::OneOf(shapes) => {
                let names: Vec<_> = shapes.iter().map(|(name, _)| *name).collect();
                format!("an object whose \"op\" is one of {}", names.join(", "))
            }
        }
    }

    /// Its JSON Schema. A query has no objects: percent-encoding gives it any bytes.
    pub(crate) fn schema(self, in_query: bool) -> Value {
        match self {
            Kind::Json => json!({}),
            Kind::Boolean => json!({"type": "boolean"}),
            Kind::Integer(min, max) => json!({"type": "integer", "minimum": min, "maximum": max}),
            Kind::Ttl => json!({"type": ["number", "null"], "minimum": 0, "maximum": TTL_SECONDS_MAX}),
            Kind::Bytes(min, usize::MAX) if in_query => json!({"type": "string", "minLength": min}),
            Kind::Bytes(min, max) if in_query => {
                json!({"type": "string", "minLength": min, "maxLength": max})
            }
            Kind::Bytes(min, _) => {
                let encoded = json!({"base64": {"type": "string", "pattern": BASE64, "minLength": 4 * min}});
                json!({"anyOf": [self.schema(true), closed(&encoded, &["base64"])]})
            }
            Kind::Word(words) => json!({"type": "string", "enum": words()}),
            Kind::Text(form) => json!({"type": "string", "pattern": form.pattern}),
            Kind::Amount(max, form) => {
                json!({"anyOf": [Kind::Integer(0, max).schema(in_query), Kind::Text(form).schema(in_query)]})
            }
            Kind::List(kind, min, max) => {
                json!({"type": "array", "items": kind.schema(in_query), "minItems": min, "maxItems": max})
            }
            Kind::OneOf(shapes) => {
                let shapes = shapes.iter().map(|(op, fields)| object_schema(Some(op), fields));
                json!({"anyOf": shapes.collect::<Vec<_>>()})
            }
        }
    }
}

/// The JSON Schema of an object with these fields, and perhaps this `op`.
pub(crate) fn object_schema(op: Option<&str>, fields: &[Field]) -> Value {
    let mut properties = Map::from_iter(op.map(|op| ("op".to_owned(), json!({"const": op}))));
    let mut required = Vec::from_iter(op.map(|_| "op"));
    for field in fields {
        let mut schema = field.kind.schema(false);
        if field.is_required {
            required.push(field.name);
        } else if !matches!(field.kind, Kind::Ttl) {
            schema = json!({"anyOf": [schema, {"type": "null"}]});
        }
        schema["description"] = field.about.into();
        properties.insert(field.name.to_owned(), schema);
    }
    let has_encoding = properties.contains_key("encoding");
    let mut schema = closed(&properties.into(), &required);
    if has_encoding {
        schema["if"] = json!({"properties": {"encoding": {"const": "base64"}}, "required": ["encoding"]});
        schema["then"] = json!({"properties": {"value": {"type": "string", "pattern": BASE64}}});
    }
    schema
}

fn closed(properties: &Value, required: &[&str]) -> Value {
    json!({"type": "object", "properties": properties, "required": required, "additionalProperties": false})
}
