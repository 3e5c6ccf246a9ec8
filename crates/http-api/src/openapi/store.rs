//! What the routes under `/api/stores` answer.

use super::{array, error, object, ok};
use serde_json::{Value, json};

/// A success with these fields besides the common ones.
fn success(mut fields: Value) -> Value {
    fields["success"] = json!({"const": true});
    for name in ["store", "node", "message?", "warning?"] {
        fields[name] = "string".into();
    }
    ok(&fields)
}

/// A key or tag.
fn name() -> Value {
    json!({"anyOf": [{"type": "string"}, object(&json!({"base64": "string"}))]})
}

fn ttl() -> Value {
    json!({"type": ["number", "null"], "description": "Seconds left; null if the key does not expire."})
}

fn entry() -> Value {
    object(&json!({
        "key": name(), "value?": {}, "encoding?": {"const": "base64"}, "content_type": ["string", "null"],
        "etag": "string", "ttl?": ttl(),
    }))
}

fn counter() -> Value {
    object(&json!({"key": name(), "value": "integer", "ttl?": ttl()}))
}

fn conditional(mut answers: Value) -> Value {
    answers["412"] = error("If-Match or If-None-Match does not hold.");
    answers
}

fn with_etag(mut answers: Value) -> Value {
    answers["200"]["headers"] = json!({
        "ETag": {"required": true, "schema": {"type": "string"}},
        "X-TTL": {"description": "Seconds left, if the key expires.", "schema": {"type": "number"}},
    });
    answers
}

fn revalidated(answers: Value) -> Value {
    let mut answers = conditional(with_etag(answers));
    answers["304"] = json!({"description": "If-None-Match matches.", "headers": answers["200"]["headers"]});
    answers
}

pub(crate) fn read() -> Value {
    revalidated(success(json!({"data": entry()})))
}

pub(crate) fn raw() -> Value {
    revalidated(super::text("*/*"))
}

pub(crate) fn raw_body() -> Value {
    json!({"description": "Any bytes.", "content": {"application/octet-stream": {}, "*/*": {}}})
}

pub(crate) fn filled() -> Value {
    with_etag(success(json!({"data": entry()})))
}

pub(crate) fn written() -> Value {
    let mut answers = conditional(filled());
    answers["415"] = error("The body has a Content-Encoding.");
    answers
}

pub(crate) fn deleted() -> Value {
    conditional(success(json!({"key": name(), "existed": "boolean"})))
}

pub(crate) fn batch() -> Value {
    let result = object(&json!({
        "success": "boolean", "status": "integer", "data?": {"anyOf": [entry(), counter()]},
        "existed?": "boolean", "error?": "string", "message?": "string", "warning?": "string",
    }));
    success(json!({"results": array(&result)}))
}

pub(crate) fn counted() -> Value {
    success(json!({"data": counter()}))
}

pub(crate) fn leased() -> Value {
    let state = json!({"enum": ["hit", "stale", "miss", "busy"]});
    success(json!({"state": state, "token": ["string", "null"], "data?": entry()}))
}

pub(crate) fn released() -> Value {
    success(json!({"released": "boolean"}))
}

pub(crate) fn listed() -> Value {
    success(json!({"keys": array(&name()), "cursor": ["string", "null"]}))
}

pub(crate) fn described() -> Value {
    let data = object(&json!({"key": name(), "type": "string", "ttl": ttl(), "tags": array(&name())}));
    success(json!({"data": data}))
}

pub(crate) fn done() -> Value {
    success(json!({}))
}

pub(crate) fn stores() -> Value {
    ok(&json!({"stores": array(&json!({"type": "string"})), "total_count": "integer", "node": "string"}))
}

pub(crate) fn shown() -> Value {
    let config = object(&json!({
        "db": "integer", "eviction_policy": "string", "max_memory": "string", "default_ttl": "string",
        "persistence": {"enum": ["enabled", "disabled"]}, "placement": {"enum": ["spread", "together"]},
        "compression": {"enum": ["auto", "always", "no", "default"]},
    }));
    let stats = object(&json!({
        "total_items": "integer", "expiring_items": "integer", "total_memory": "integer",
        "plain_memory": "integer", "compressed_items": "integer",
        "hit_count": "integer", "miss_count": "integer", "eviction_count": "integer",
        "expired_count": "integer", "hit_rate": {"type": "number", "description": "In percent."},
    }));
    success(json!({"config?": config, "stats?": stats}))
}

pub(crate) fn created() -> Value {
    let mut answer = shown()["200"].take();
    answer["headers"] = json!({"Location": {"required": true, "schema": {"type": "string"}}});
    for id in ["getStore", "updateStore", "dropStore", "setEntry", "listKeys", "batch"] {
        answer["links"][id] = json!({"operationId": id, "parameters": {"name": "$response.body#/store"}});
    }
    json!({"201": answer})
}
