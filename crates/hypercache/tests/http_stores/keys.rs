//! Listing, tags, prefixes and leases.

use super::{Api, is_about};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The keys of all pages.
fn listed(api: &Api, query: &str) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    let mut cursor = json!("0");
    while let Some(from) = cursor.as_str() {
        let mut page = api.ok(&format!("GET keys?count=7&cursor={from}&{query}"), "");
        keys.extend(serde_json::from_value::<Vec<String>>(page["keys"].take()).expect("names"));
        cursor = page["cursor"].take();
    }
    keys
}

#[test]
fn keys_are_listed_and_removed_by_prefix_and_tag() {
    let api = Api::three_nodes();
    for prefix in ["a*", "ab", "[a]", "?", "\\", "x y"] {
        let set = |n: usize| {
            let tag = ["even", "STALE"][n % 2];
            json!({"op": "set", "key": format!("{prefix}{n}"), "value": n, "tags": [tag]})
        };
        api.ok("POST batch", json!({"operations": (0..10).map(set).collect::<Value>()}).to_string());
    }
    for (query, prefix) in [("a*", "a*"), ("%5Ba%5D", "[a]"), ("%3F", "?"), ("%5C", "\\"), ("x+y", "x y")] {
        assert_eq!(
            listed(&api, &format!("prefix={query}")),
            (0..10).map(|n| format!("{prefix}{n}")).collect()
        );
    }
    assert_eq!(["", "tag=even", "tag=even&prefix=a"].map(|query| listed(&api, query).len()), [60, 30, 10]);
    api.ok("DELETE prefixes/a*", "");
    assert_eq!(listed(&api, "prefix=a").len(), 10);
    api.ok("POST invalidate", r#"{"tags":["none","STALE","5"]}"#);
    api.expect(404, "GET cache/ab1", "", "");
    assert_eq!(listed(&api, "").len(), 25);

    api.ok("PUT raw/page?tag=a&tag=%FF", "x");
    let page = api.ok("PATCH keys/page", r#"{"remove_tags":["a"]}"#);
    assert_eq!(page["data"]["tags"], json!([{"base64": "/w=="}]));
    api.redis(&[("HSET h f v", "1")]);
    is_about(&api.ok("PATCH keys/h", r#"{"add_tags":["t"],"ttl":600}"#)["data"]["ttl"], 600.0);
    api.ok("PATCH keys/h?ttl=0", "");
    api.ok("PATCH keys/h?ttl=0", " \t\r\n");
    for body in ["\x0c", " \x0c\n", "\x0b", "\0", "\x0c{}"] {
        api.expect(400, "PATCH keys/h?ttl=9", "", body);
    }
    assert_eq!(
        api.ok("GET keys/h", "")["data"],
        json!({"key": "h", "type": "hash", "ttl": null, "tags": ["t"]})
    );
    api.expect(404, "PATCH keys/none", "", r#"{"add_tags":["t"]}"#);
}

#[test]
fn one_client_fills_and_the_others_wait_or_get_the_stale_value() {
    let api = Api::three_nodes();
    let acquire = |state: &str| {
        let found = api.ok("POST leases/k", r#"{"lease_ms":600000,"early":700}"#);
        assert_eq!(found["state"], state);
        format!("leases/k?token={}", found["token"].as_str().expect("a token"))
    };
    let lease = acquire("miss");
    assert_eq!(api.ok("POST leases/k", r#"{"wait_ms":1}"#)["state"], "busy");
    assert_eq!(api.ok(&format!("DELETE {lease}"), "")["released"], true);
    let lease = acquire("miss");
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| api.ok("POST leases/k", r#"{"wait_ms":60000}"#));
        assert_eq!(api.ok("POST leases/k", r#"{"wait_ms":50}"#)["state"], "busy");
        api.ok(&format!("PUT {lease}"), r#"{"value":[1],"ttl":600,"stale":600,"tags":["t"]}"#);
        let found = waiter.join().expect("no panic");
        assert_eq!((&found["state"], &found["data"]["value"]), (&json!("hit"), &json!([1])));
    });
    api.ok("POST invalidate", r#"{"tags":["t"],"stale":600}"#);
    api.expect(404, "GET cache/k", "", "");
    let lease = acquire("stale");
    let other = api.ok("POST leases/k", "");
    assert_eq!((&other["token"], &other["data"]["value"]), (&Value::Null, &json!([1])));
    api.ok("PUT cache/k?ttl=600", r#"{"value":"new"}"#);
    api.expect(409, &format!("PUT {lease}"), "", r#"{"value":"old"}"#);
    api.redis(&[("GET k", "new")]);
    acquire("hit");
}

#[test]
fn a_patch_that_finds_no_key_leaves_its_stale_value() {
    let api = Api::one_node(&[]);
    api.ok("PUT raw/k?tag=t", "old");
    api.ok("POST invalidate", r#"{"tags":["t"],"stale":600}"#);
    for change in [r#"{"ttl":60}"#, r#"{"ttl":0}"#, r#"{"add_tags":["u"],"remove_tags":["t"]}"#] {
        api.expect(404, "PATCH keys/k", "", change);
        assert_eq!(api.ok("POST leases/k", r#"{"lease_ms":0}"#)["state"], "stale", "{change}");
    }
}
