//! What `/api/cache`, the probes and the administration take and answer.

use super::{answer, array, error, json_body, object, ok};
use crate::field::{Field, Kind, object_schema};
use crate::stores::entry::{ENCODING, STALE, TAGS, VALUE};
use serde_json::{Value, json};

pub(crate) const TTL: Field = Field::optional("ttl", Kind::Ttl, "Seconds until the key expires.");
pub(crate) const COUNT: Field =
    Field::optional("count", Kind::Integer(0, 65_535), "How many; 10 by default.");
pub(crate) const CONDITIONS: &[Field] = &[
    Field::optional("If-Match", Kind::Bytes(0, usize::MAX), "`*`: the key must exist."),
    Field::optional("If-None-Match", Kind::Bytes(0, usize::MAX), "`*`: the key must not exist."),
];

pub(crate) fn write_body() -> Value {
    let mut schema = object_schema(None, &[VALUE, ENCODING, TTL, STALE, TAGS]);
    schema["additionalProperties"] = true.into();
    json_body(&schema, true)
}

pub(crate) fn read() -> Value {
    let data = object(&json!({"key": "string", "value": {}, "encoding?": {"const": "base64"}}));
    ok(&json!({
        "success": "boolean", "data": data, "node": "string", "primary": "string",
        "local": "boolean", "forwarded": "boolean",
    }))
}

pub(crate) fn written() -> Value {
    changed("warning?", "string")
}

pub(crate) fn deleted() -> Value {
    changed("deleted", "boolean")
}

fn changed(field: &str, kind: &str) -> Value {
    let mut answers = ok(&json!({
        "success": "boolean", "message": "string", "node": "string", "primary": "string", field: kind,
    }));
    answers["412"] = error("The condition does not hold.");
    answers
}

pub(crate) fn probe(verdict: &str) -> Value {
    let schema = object(&json!({verdict: "boolean", "node": "string", "reason?": "string"}));
    json!({"200": answer("Yes.", &schema), "503": answer("No.", &schema)})
}

pub(crate) fn filters() -> Value {
    let stats = object(&json!({
        "filters": "integer", "size": "integer", "capacity": "integer", "load_factor": "number",
        "memory_usage": "integer", "cuckoo": "object", "bloom": "object",
    }));
    let digests = json!({"type": "object", "additionalProperties": {"type": "integer"}});
    ok(&json!({"node": "string", "stats": stats, "digests": digests}))
}

pub(crate) fn top(name: &str, number: &str) -> Value {
    ok(&json!({"keys": array(&object(&json!({name: "string", number: "integer"})))}))
}

pub(crate) fn status() -> Value {
    ok(&json!({
        "cluster_id": "string", "epoch": "integer", "replication_factor": "integer", "copies": "integer",
        "partitions": "integer", "settled": "boolean", "misplaced": "integer", "leader": ["string", "null"],
        "node": "string", "id": "string", "quorum": "boolean", "failure?": "string", "members": member_list(),
        "feature_level": "integer", "feature_level_supported": "integer", "differing_settings": "object",
        "set_aside?": array(&object(&json!({"node": "string", "path": "string"}))),
        "full_disks?": "array", "tunnels?": "object", "followers?": "array", "backup_error?": "string",
        "standby?": object(&json!({
            "source": "string", "syncing": "boolean", "error": ["string", "null"], "lag_ms": ["integer", "null"],
            "stopped": ["string", "null"],
        })),
        "memory?": object(&json!({"used_bytes": "integer", "free_bytes": "integer", "fits_after_node_loss": "boolean"})),
    }))
}

pub(crate) fn members() -> Value {
    ok(&json!({"members": member_list(), "total_count": "integer", "node": "string", "quorum": "boolean"}))
}

pub(crate) fn findings() -> Value {
    let finding = object(&json!({
        "name": "string", "severity": {"enum": ["critical", "warning"]}, "problem": "string", "advice": "string",
        "command?": "string",
    }));
    ok(&json!({"node": "string", "findings": array(&finding)}))
}

fn member_list() -> Value {
    array(&object(&json!({
        "name": "string", "id": "string", "state": "string", "witness": "boolean", "voter": "boolean",
        "resp": ["string", "null"], "http": "string", "gossip": "string", "draining": "boolean",
        "primaries": "integer", "replicas": "integer", "learners": "integer",
    })))
}

pub(crate) fn done() -> Value {
    ok(&json!({"success": "boolean", "message": "string", "node": "string"}))
}

pub(crate) fn document() -> Value {
    ok(&json!({"openapi": "string", "paths": "object"}))
}
