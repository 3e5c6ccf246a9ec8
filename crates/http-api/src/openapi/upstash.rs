//! What the routes under `/redis` take and answer.

use super::{ERRORS, answer, array, json_body, object};
use serde_json::{Value, json};

fn command() -> Value {
    let word = json!({"type": ["string", "number", "boolean", "null"]});
    json!({"type": "array", "items": word, "minItems": 1})
}

pub(crate) fn command_body() -> Value {
    let mut schema = command();
    schema["examples"] = json!([["SET", "greeting", "hello", "EX", 60]]);
    json_body(&schema, true)
}

pub(crate) fn commands_body() -> Value {
    let example = json!([["INCR", "visits"], ["GET", "greeting"]]);
    json_body(&json!({"type": "array", "items": command(), "minItems": 1, "examples": [example]}), true)
}

pub(crate) fn argument_body() -> Value {
    json!({"description": "One more argument.", "content": {"application/octet-stream": {}}})
}

pub(crate) fn reply() -> Value {
    answers(&object(&json!({"result": {}})))
}

pub(crate) fn replies() -> Value {
    let mut answers = answers(&array(&object(&json!({"result?": {}, "error?": "string"}))));
    answers["412"] = answer(
        "Only from multi-exec with `HyperCache-Conditions: N`: one of the first N commands does not reply \
         what its last word says.",
        &object(&json!({"error": "string"})),
    );
    answers
}

pub(crate) fn reply_or_events() -> Value {
    let mut answers = reply();
    answers["200"]["content"]["text/event-stream"] = json!({});
    answers
}

fn answers(schema: &Value) -> Value {
    let error = object(&json!({"error": "string"}));
    let mut answers: Value = ERRORS.iter().map(|(status, about)| (*status, answer(about, &error))).collect();
    answers["200"] = answer(
        "Strings are in Base64 with `Upstash-Encoding: base64`; the body is RESP with \
         `Upstash-Response-Format: resp2`.",
        schema,
    );
    answers["400"]["description"] = "The request is wrong, or the command answered with an error.".into();
    for status in ["200", "400"] {
        answers[status]["content"]["application/octet-stream"] = json!({});
    }
    answers
}
