//! Values in envelopes, raw and in batches, and what Redis clients see of them.

use super::{Api, is_about};
use serde_json::{Value, json};

#[test]
fn http_and_redis_clients_share_values() {
    let api = Api::three_nodes();
    json_keeps_its_type_without_a_mark(&api);
    raw_bodies_come_back_as_they_were(&api);
    counters_count(&api);
    a_batch_runs_in_order(&api);
}

fn json_keeps_its_type_without_a_mark(api: &Api) {
    for (json, stored) in
        [(r#"{"a": [1]}"#, r#"{"a":[1]}"#), ("null", "null"), ("\"41\"", "41"), ("41", "41")]
    {
        let value: Value = serde_json::from_str(json).expect("JSON");
        let written = api.ok("PUT cache/a/b%2Fc", format!(r#"{{"value":{json}}}"#));
        api.redis(&[("GET a/b/c", stored)]);
        let read = api.ok("GET cache/a/b/c", "");
        assert_eq!((&read["data"]["value"], &read["store"]), (&value, &json!("s")));
        assert_eq!(read["data"], written["data"]);
    }
    api.redis(&[
        ("INCR a/b/c", "42"),
        ("SET text [1] EX 600", "OK"),
        ("SETBIT bits 0 1", "0"),
        ("RPUSH l x", "1"),
    ]);
    assert_eq!(api.ok("GET cache/a/b/c", "")["data"]["value"], 42);
    let text = api.ok("GET cache/text", "");
    assert_eq!(text["data"]["value"], "[1]");
    is_about(&text["data"]["ttl"], 600.0);
    assert_eq!(api.expect(200, "GET raw/bits", "", "").body, [0x80]);
    api.expect(409, "GET cache/l", "", "");
    for existed in [true, false] {
        assert_eq!(api.ok("DELETE cache/text", "")["existed"], existed);
    }
    api.ok("PUT /api/cache/marked", r#"{"value":[1]}"#);
    assert_eq!(api.ok("GET /api/stores/default/cache/marked", "")["data"]["value"], json!([1]));
}

fn raw_bodies_come_back_as_they_were(api: &Api) {
    let long: Vec<u8> = (0..=255).cycle().take(300_000).collect();
    for (content_type, body) in [
        ("image/png", &long[..]),
        ("text/html; charset=utf-8", b"<script>alert(1)</script>"),
        ("application/json", br#"{"value":1,"ttl":1}"#),
        ("application/json", br#""quoted""#),
        ("application/json", b"{broken"),
        ("application/octet-stream", b"1\xffjson"),
        ("text/plain", b""),
    ] {
        api.expect(200, "PUT raw/%FF%00?ttl=600", &format!("Content-Type: {content_type}"), body);
        let head = api.expect(200, "HEAD raw/%FF%00", "", "");
        assert_eq!(head.header("content-length").unwrap_or("0"), body.len().to_string());
        is_about(&head.header("x-ttl").expect("a TTL").parse().expect("a number"), 600.0);
        // An envelope that is written back stores the same.
        let data = api.ok("GET cache/%FF%00", "")["data"].take();
        assert_eq!(data["key"], json!({"base64": "/wA="}));
        let copy =
            json!({"value": data["value"], "encoding": data["encoding"], "content_type": content_type});
        api.ok("PUT cache/copy", copy.to_string());
        api.redis(&[("STRLEN copy", &body.len().to_string()), ("OBJECT CONTENTTYPE copy", content_type)]);
        let read = api.expect(200, "GET raw/%FF%00", "", "");
        assert_eq!((read.header("content-type"), &read.body[..]), (Some(content_type), body));
        assert_eq!(read.header("x-content-type-options"), Some("nosniff"));
        assert!(read.header("content-security-policy").is_some_and(|policy| policy.starts_with("sandbox;")));
    }
}

fn counters_count(api: &Api) {
    assert_eq!(api.ok("POST counters/n?ttl=600", "")["data"]["value"], 1);
    let counter = api.ok("POST counters/n", r#"{"by":-3,"ttl":9000}"#);
    is_about(&counter["data"]["ttl"], 600.0);
    api.redis(&[("GET n", "-2"), ("SET full 9223372036854775807", "OK"), ("SET word x", "OK")]);
    api.expect(409, "POST counters/full", "", "");
    api.expect(409, "POST counters/word", "", "");
}

fn a_batch_runs_in_order(api: &Api) {
    let operations = json!({"operations": [
        {"op": "set", "key": "x", "value": 1, "ttl": 600, "tags": ["t"]},
        {"op": "get", "key": "l"},
        {"op": "increment", "key": {"base64": "eA=="}, "by": 2},
        {"op": "delete", "key": "word"},
        {"op": "get", "key": "word"},
        {"op": "get", "key": "x"},
    ]});
    let results = api.ok("POST batch", operations.to_string())["results"].take();
    let statuses: Value = (0..6).map(|at| results[at]["status"].clone()).collect();
    assert_eq!(statuses, json!([200, 409, 200, 200, 404, 200]));
    assert_eq!((&results[3]["existed"], &results[5]["data"]["value"]), (&json!(true), &json!(3)));
    api.redis(&[("TAG.LIST x", "t")]);
    assert_eq!(api.ok("POST batch", r#"{"operations":[]}"#)["results"], json!([]));
}

#[test]
fn a_ttl_is_never_dropped() {
    let api = Api::one_node(&[]);
    for (request, body) in [
        ("PUT cache/k?ttl=600", r#"{"value":1}"#),
        ("PUT cache/k", "\u{feff}{\"value\":1,\"TTL\":600}"),
        ("PUT cache/k", r#"{"value":1,"ttl_seconds":600}"#),
        ("PUT raw/k?ttl_ms=600000", "x"),
    ] {
        is_about(&api.ok(request, body)["data"]["ttl"], 600.0);
    }
    let both = api.ok("PUT cache/k?TTL=5", r#"{"value":1,"ttl":600}"#);
    assert!(both["warning"].as_str().is_some_and(|warning| warning.starts_with("ignored: TTL")));
}

#[test]
fn a_header_gives_the_ttl_or_is_reported() {
    let api = Api::one_node(&[]);
    let value = r#"{"value":1}"#;
    for (request, body) in
        [("PUT raw/k", "1"), ("PUT cache/k", value), ("POST counters/n", ""), ("PATCH keys/k", "")]
    {
        let answer = api.expect(200, request, "X-TTL: 600.5", body).json();
        is_about(&answer["data"]["ttl"], 600.5);
        assert_eq!(answer.get("warning"), None);
        api.expect(400, request, "X-TTL: soon", body);
        api.ok("PATCH keys/k?ttl=0", "");
    }
    api.expect(200, "PUT /api/cache/k", "X-TTL: 600", value);
    is_about(&api.ok("GET /api/stores/default/keys/k", "")["data"]["ttl"], 600.0);
    for (request, header, body, named) in [
        ("PUT raw/k?ttl=600", "X-TTL: 5", "1", "X-TTL"),
        ("PUT raw/k", "Expires: 0\nX-Tags: a", "1", "expires, x-tags"),
        ("POST batch", "X-TTL: 5", r#"{"operations":[]}"#, "x-ttl"),
        (
            "PUT /api/cache/k?tag=a",
            "X-TTL-Ms: 5",
            r#"{"value":1,"content_type":"a/b"}"#,
            "content_type, tag, x-ttl-ms",
        ),
    ] {
        let answer = api.expect(200, request, header, body).json();
        let expected = format!("ignored: {named}.");
        assert!(answer["warning"].as_str().is_some_and(|it| it.starts_with(&expected)), "{answer}");
    }
}

#[test]
fn the_short_route_takes_tags_and_a_stale_window() {
    let api = Api::one_node(&[]);
    api.expect(200, "PUT /api/cache/k", "If-None-Match: *", r#"{"value":1,"ttl":600,"tags":["a","b"]}"#);
    api.ok("POST /api/stores/default/invalidate", r#"{"tags":["b"]}"#);
    api.expect(404, "GET /api/cache/k", "", "");
    api.expect(400, "PUT /api/cache/k", "", r#"{"value":1,"tags":"a"}"#);
    api.ok("PUT /api/cache/k", r#"{"value":1,"ttl":0.001,"stale":600}"#);
    while api.ask("GET /api/cache/k", "", "").status == 200 {}
    assert_eq!(api.ok("POST /api/stores/default/leases/k", "")["state"], "stale");
}

#[test]
fn bad_input_is_refused_by_name_and_writes_nothing() {
    let api = Api::one_node(&["--http-max-body", "100kb"]);
    let set = json!({"op": "set", "key": "k", "value": 1});
    for (request, body, named) in [
        ("PUT cache/k", r#"{"value":1,"expires":5}"#, r#"unknown field "expires""#),
        ("PUT raw/k?ex=5", "x", r#"unknown parameter "ex""#),
        ("GET cache/k?ttl=5", "", r#"unknown parameter "ttl""#),
        ("DELETE cache/k", r#"{"force":1}"#, r#"unknown field "force""#),
        ("PUT cache/k", r#"{"value":1,"value":2}"#, "given twice"),
        ("PUT cache/k", "", r#""value" is missing"#),
        ("PUT cache/k", r#"{"value":}"#, "line 1 column 10"),
        ("PUT cache/k?ttl=x", r#"{"value":1,"ttl":1}"#, "x is not a number"),
        ("PUT cache/k", r#"{"value":1234,"encoding":"base64"}"#, "not base64"),
        ("PUT cache/k", r#"{"value":1,"content_type":"a\r\nb: c"}"#, "content_type"),
        ("PUT cache/k", &json!({"value": 1, "tags": vec!["t"; 1_025]}).to_string(), "0 to 1024 elements"),
        ("PUT cache/k", &json!({"value": 1, "tags": ["t".repeat(1_025)]}).to_string(), "tags[0]"),
        ("POST batch", &json!({"operations": vec![&set; 1_001]}).to_string(), "0 to 1000 elements"),
        ("POST batch", &json!({"operations": [set, {"op": "get"}]}).to_string(), "operations[1].key"),
        ("POST counters/k", r#"{"by":1.5}"#, "whole number"),
        ("GET keys?count=1&count=2", "", "too often"),
        ("GET keys?prefix=%", "", "hex digits"),
        ("DELETE prefixes/", "", "empty"),
        ("PUT leases/k", r#"{"value":1}"#, r#""token" is missing"#),
        ("GET /api/stores/1/keys", "", "name of a store"),
        ("POST /api/stores", r#"{"name":"t","max_memory":"1 gig"}"#, "max_memory"),
    ] {
        let answer = api.expect(400, request, "", body).json();
        assert!(answer["message"].as_str().is_some_and(|it| it.contains(named)), "{request}: {answer}");
    }
    api.expect(413, "PUT raw/k", "", vec![0; 102_401]);
    api.expect(415, "PUT raw/k", "Content-Encoding: gzip", "x");
    api.expect(400, "PUT raw/k", "Content-Range: bytes 0-0/2", "x");
    api.expect(400, "POST counters/k", "If-Match: *", "");
    api.redis(&[("DBSIZE", "0")]);
}

#[test]
fn a_read_counts_one_hit_or_miss_and_a_write_none() {
    let api = Api::one_node(&[]);
    api.expect(200, "PUT cache/k", "", r#"{"value":1}"#);
    api.expect(200, "POST counters/n", "", "");
    api.expect(200, "GET cache/k", "", "");
    api.expect(404, "GET raw/none", "", "");
    let store = api.expect(200, "GET /api/stores/s", "", "").json();
    assert_eq!(
        ["hit_count", "miss_count"].map(|name| store["stats"][name].as_u64()),
        [Some(1); 2],
        "{store}"
    );
}
