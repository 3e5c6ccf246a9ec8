//! The routes under `/api/stores`, and CORS, on real nodes. Each request goes to the next node.

mod access;
#[path = "../../../http-api/tests/http/client.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod client;
mod conditions;
mod keys;
#[path = "../support/process.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod process;
#[path = "../support/mod.rs"]
mod support;
mod values;

use client::{Answer, Client};
use process::{Process, is_ready, wait_until};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Nodes with a store `s`.
struct Api {
    nodes: Vec<Process>,
    next: AtomicUsize,
}

impl Api {
    fn one_node(flags: &[&str]) -> Api {
        Api::of(vec![Process::start("server", "n", None, flags)])
    }

    fn three_nodes() -> Api {
        Api::of(process::cluster(&["a", "b", "c"], &["--partitions", "16"]))
    }

    fn of(nodes: Vec<Process>) -> Api {
        for node in &nodes {
            wait_until(node, is_ready);
            wait_until(node, |node| {
                let status = node.status();
                status["feature_level"].is_u64()
                    && status["feature_level"] == status["feature_level_supported"]
            });
        }
        let api = Api { nodes, next: AtomicUsize::new(0) };
        api.expect(201, "POST /api/stores", "", r#"{"name":"s"}"#);
        api
    }

    /// Sends `METHOD path`; a relative path is in the store `s`. Headers are one a line.
    fn ask(&self, request: &str, headers: &str, body: impl AsRef<[u8]>) -> Answer {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let base = if path.starts_with('/') { "" } else { "/api/stores/s/" };
        let headers: String = headers.lines().flat_map(|line| [line, "\r\n"]).collect();
        let node = &self.nodes[self.next.fetch_add(1, Ordering::Relaxed) % self.nodes.len()];
        let mut client = Client::connect(([127, 0, 0, 1], node.ports[1]).into());
        client.ask(method, &format!("{base}{path}"), &headers, body.as_ref())
    }

    #[track_caller]
    fn expect(&self, status: u16, request: &str, headers: &str, body: impl AsRef<[u8]>) -> Answer {
        let answer = self.ask(request, headers, body);
        assert_eq!(answer.status, status, "{request} {headers}: {}", String::from_utf8_lossy(&answer.body));
        answer
    }

    /// The JSON of a request that succeeds.
    #[track_caller]
    fn ok(&self, request: &str, body: impl AsRef<[u8]>) -> Value {
        self.expect(200, request, "", body).json()
    }

    /// Checks the replies that a Redis client gets in the store `s`.
    #[track_caller]
    fn redis(&self, commands: &[(&str, &str)]) {
        self.nodes[0].client().check(&[&[("SELECT s", "OK")], commands].concat());
    }
}

/// Checks a TTL that was set to so many seconds during this test.
#[track_caller]
fn is_about(ttl: &Value, seconds: f64) {
    assert!(ttl.as_f64().is_some_and(|left| left > seconds - 100.0 && left <= seconds), "{ttl}");
}

#[test]
fn the_rules_of_a_store_are_read_in_any_case() {
    let body = r#"{"name":"web","eviction_policy":"LRU","persistence":"Disabled"}"#;
    let created = Api::three_nodes().expect(201, "POST /api/stores", "", body).json();
    assert_eq!(created["config"]["eviction_policy"], "allkeys-lru");
    assert_eq!(created["config"]["persistence"], "disabled");
}

#[test]
fn stores_are_created_changed_and_dropped() {
    let api = Api::three_nodes();
    let body = r#"{"name":"web","eviction_policy":"ttl","max_memory":"1GB","default_ttl":"30m",
        "cuckoo_filter":true,"persistence":"aof","db":7}"#;
    let created = api.expect(201, "POST /api/stores", "", body);
    assert_eq!(created.header("location"), Some("/api/stores/web"));
    let mut config = json!({
        "db": 7, "eviction_policy": "volatile-ttl", "max_memory": "1GB", "default_ttl": "30m",
        "persistence": "enabled", "placement": "spread", "compression": "default",
    });
    assert_eq!(created.json()["config"], config);
    api.expect(409, "POST /api/stores", "", body);
    let list = api.ok("GET /api/stores", "");
    assert_eq!((&list["stores"][0], &list["total_count"]), (&json!("default"), &json!(3)));

    is_about(&api.ok("PUT /api/stores/web/cache/k", r#"{"value":1}"#)["data"]["ttl"], 1_800.0);
    is_about(&api.ok("POST /api/stores/web/counters/n?ttl=600", "")["data"]["ttl"], 600.0);
    api.expect(404, "GET cache/k", "", "");
    assert_eq!(api.ok("GET /api/stores/web", "")["stats"]["total_items"], 2);
    (config["max_memory"], config["default_ttl"]) = ("2MB".into(), "0".into());
    assert_eq!(
        api.ok("PATCH /api/stores/web", r#"{"max_memory":2097152,"default_ttl":0}"#)["config"],
        config
    );

    api.expect(403, "DELETE /api/stores/default", "", "");
    api.ok("DELETE /api/stores/web", "");
    for request in ["GET /api/stores/web", "DELETE /api/stores/web", "POST /api/stores/web/counters/n"] {
        api.expect(404, request, "", "");
    }
    api.expect(404, "GET /api/cache/n", "", "");
}

#[test]
fn a_configured_store_keeps_the_rules_that_its_line_does_not_name() {
    let first =
        Process::start("server", "a", None, &["--store", "web MAXMEMORY 1mb POLICY allkeys-lfu TTL 60"]);
    let mut api = Api::of(vec![first]);
    for (line, ttl) in [("web", "60"), ("web TTL 900", "900"), ("web", "900")] {
        api.nodes[0].kill();
        api.nodes[0].set_flag("--store", line);
        api.nodes[0].restart();
        wait_until(&api.nodes[0], is_ready);
        // Commands on keys wait until the line is in force.
        api.ok("PUT /api/stores/web/raw/k", "v");
        let info = api.nodes[0].client().ask(&["STORE", "INFO", "web"]);
        let expected = format!("maxmemory 1048576 policy allkeys-lfu ttl {ttl} ");
        assert!(info.contains(&expected), "{line}: {info}");
    }
}

#[test]
fn the_router_has_the_methods_of_the_document() {
    let api = Api::one_node(&[]);
    let document = api.ok("GET /openapi.json", "");
    let paths = document["paths"].as_object().expect("paths");
    assert!(paths.contains_key("/api/cache/{key}") && paths.contains_key("/api/stores/{name}/raw/{key}"));
    for (path, methods) in paths {
        let answer = api.expect(405, &format!("TRACE {}", path.replace(['{', '}'], "")), "", "");
        let allowed: Vec<_> = answer.header("allow").expect("Allow").split(", ").collect();
        assert!(allowed.iter().all(|method| methods[method.to_lowercase()].is_object()), "{path}");
        assert_eq!(allowed.len(), methods.as_object().expect("methods").len(), "{path}");
    }
}
