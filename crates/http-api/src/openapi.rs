//! `GET /openapi.json`: the route table as an OpenAPI 3.1 document.

pub(crate) mod node;
pub(crate) mod store;
pub(crate) mod upstash;

use super::field::{Field, Kind, object_schema};
use super::respond::{self, Body};
use super::route::{Operation, Route, Run, Takes};
use super::routes::ROUTES;
use super::stores::NAME;
use hyper::Response;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

/// The errors that any request of a user may get.
const ERRORS: &[(&str, &str)] = &[
    ("400", "The request is wrong; the message names the cause."),
    ("401", "Credentials are missing or wrong."),
    ("403", "The user, or the page's origin, may not do this."),
    ("404", "No such store or key."),
    ("408", "The body stalled."),
    ("409", "The state of the key, store or cluster does not allow it."),
    ("413", "The body or the answer is larger than http-max-body."),
    ("421", "This node is a witness."),
    ("503", "Not executed; safe to send again."),
    ("504", "Executed, but not confirmed by all replicas in time."),
    ("507", "Out of memory."),
];

/// The response.
pub(crate) fn response() -> Response<Body> {
    static TEXT: LazyLock<String> = LazyLock::new(|| document().to_string());
    respond::fresh("application/json", TEXT.as_str())
}

fn document() -> Value {
    let mut paths = json!({});
    for route in ROUTES {
        for operation in route.operations.iter().filter(|operation| !matches!(operation.run, Run::Link)) {
            for method in operation.methods {
                paths[route.path.replace('*', "")][method.to_lowercase()] =
                    describe(route, operation, method);
            }
        }
    }
    let errors: Map<_, _> =
        ERRORS.iter().map(|(status, about)| (format!("Error{status}"), error(about))).collect();
    let failure =
        json!({"success": {"const": false}, "error": "string", "message": "string", "node?": "string"});
    json!({
        "openapi": "3.1.0",
        "info": {"title": "HyperCache", "version": env!("CARGO_PKG_VERSION")},
        "paths": paths,
        "security": [{"bearer": []}, {"basic": []}],
        "components": {
            "responses": errors,
            "schemas": {"Error": object(&failure)},
            "securitySchemes": {
                "basic": {"type": "http", "scheme": "basic"},
                "bearer": {"type": "http", "scheme": "bearer", "description": "password, or user:password"},
            },
        },
    })
}

fn describe(route: &Route, operation: &Operation, method: &str) -> Value {
    let placeholders = route.path.split('/').filter(|segment| segment.starts_with('{'));
    let takes_ttl = operation.query.iter().any(|field| matches!(field.kind, Kind::Ttl));
    let parameters: Vec<_> = placeholders
        .map(|segment| path_parameter(segment.trim_matches(['{', '*', '}'])))
        .chain(operation.query.iter().map(|field| parameter(field, "query")))
        .chain(operation.headers.iter().map(|field| parameter(field, "header")))
        .chain(takes_ttl.then(|| parameter(&crate::ttl::HEADER, "header")))
        .collect();
    let mut responses = (operation.answers)();
    // From hyper, without a body.
    responses["414"] = json!({"description": "The URL is longer than 64 KiB."});
    responses["431"] =
        json!({"description": "The head is longer than 128 KiB, or has more than 64 headers."});
    for (status, about) in ERRORS.iter().filter(|_| !route.is_exempt()) {
        if responses[status].is_null() {
            let shared = json!({"$ref": format!("#/components/responses/Error{status}")});
            responses[status] = if method == "HEAD" { error(about) } else { shared };
        }
    }
    if let Some(responses) = responses.as_object_mut().filter(|_| method == "HEAD") {
        responses.values_mut().filter_map(Value::as_object_mut).for_each(|it| drop(it.remove("content")));
    }
    let suffix = if method == operation.methods[0] { "" } else { method };
    let mut described = json!({
        "operationId": format!("{}{suffix}", operation.id),
        "summary": operation.summary,
        "parameters": parameters,
        "responses": responses,
    });
    match operation.body {
        Takes::Nothing => {}
        _ if matches!(method, "GET" | "HEAD") => {}
        Takes::Fields(fields) => {
            let is_required = fields.iter().any(|field| field.is_required);
            described["requestBody"] = json_body(&object_schema(None, fields), is_required);
        }
        Takes::Other(body) => described["requestBody"] = body(),
    }
    if route.is_exempt() {
        described["security"] = json!([]);
    }
    described
}

fn path_parameter(name: &str) -> Value {
    let mut parameter = json!({"name": name, "in": "path", "required": true});
    if name == NAME.name {
        parameter["schema"] = NAME.kind.schema(true);
        parameter["description"] = NAME.about.into();
    } else {
        parameter["schema"] = json!({"type": "string", "minLength": 1});
    }
    match name {
        "name" | "database" => parameter["example"] = "default".into(),
        "command" => parameter["example"] = "ping".into(),
        _ => {}
    }
    parameter
}

fn parameter(field: &Field, place: &str) -> Value {
    let Field { name, kind, is_required, about } = field;
    let schema = kind.schema(true);
    json!({"name": name, "in": place, "required": is_required, "description": about, "schema": schema})
}

/// A request body of JSON.
pub(crate) fn json_body(schema: &Value, is_required: bool) -> Value {
    json!({"required": is_required, "content": {"application/json": {"schema": schema}}})
}

/// The schema of an object, from the schemas or type names of its fields. Optional ones end with `?`.
pub(crate) fn object(fields: &Value) -> Value {
    let (mut properties, mut required) = (json!({}), Vec::new());
    for (name, schema) in fields.as_object().expect("fields by name") {
        properties[name.trim_end_matches('?')] =
            if schema.is_object() { schema.clone() } else { json!({"type": schema}) };
        required.extend((!name.ends_with('?')).then_some(name));
    }
    json!({"type": "object", "properties": properties, "required": required})
}

/// The schema of an array.
pub(crate) fn array(items: &Value) -> Value {
    json!({"type": "array", "items": items})
}

/// A response with JSON of this schema.
pub(crate) fn answer(about: &str, schema: &Value) -> Value {
    json!({"description": about, "content": {"application/json": {"schema": schema}}})
}

/// A response with an error.
pub(crate) fn error(about: &str) -> Value {
    answer(about, &json!({"$ref": "#/components/schemas/Error"}))
}

/// The responses of an operation that answers with an [`object`].
pub(crate) fn ok(fields: &Value) -> Value {
    json!({"200": answer("OK", &object(fields))})
}

/// The responses of an operation that answers with text.
pub(crate) fn text(media_type: &str) -> Value {
    json!({"200": {"description": "OK", "content": {media_type: {}}}})
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_method_of_the_table_is_described_under_a_name_of_its_own() {
        let document = document();
        let mut ids = BTreeSet::new();
        for route in ROUTES.iter().filter(|route| route.path != "/internal/link") {
            for method in route.allow().to_str().expect("ASCII").split(", ") {
                let described = &document["paths"][route.path.replace('*', "")][method.to_lowercase()];
                assert!(ids.insert(described["operationId"].as_str().expect(route.path)), "{described}");
            }
        }
    }
}
