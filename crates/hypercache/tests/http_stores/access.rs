//! Access control: ACLs and origins.

use super::Api;
use serde_json::json;

#[test]
fn the_acl_holds_on_every_route() {
    let api = Api::one_node(&[]);
    api.redis(&[
        ("MSET app:1 1 secret 2", "OK"),
        ("ACL SETUSER app on >pw ~app:* +@read +@write db=s", "OK"),
        ("ACL SETUSER writer on >pw %W~app:* +set +select", "OK"),
    ]);
    let app = "Authorization: Bearer app:pw";
    let value = r#"{"value":3}"#;
    for (request, body) in [
        ("GET cache/secret", ""),
        ("HEAD raw/secret", ""),
        ("PUT cache/secret", value),
        ("PUT raw/secret", "3"),
        ("DELETE cache/secret", ""),
        ("GET keys/secret", ""),
        ("PATCH keys/secret?ttl=1", ""),
        ("POST counters/secret", ""),
        ("POST leases/secret", ""),
        ("PUT leases/secret?token=t", value),
        ("DELETE leases/secret?token=t", ""),
        ("DELETE prefixes/s", ""),
        ("POST invalidate", r#"{"tags":["t"]}"#),
        ("POST batch", r#"{"operations":[{"op":"delete","key":"app:1"},{"op":"get","key":"secret"}]}"#),
        ("GET /api/stores/default/cache/app:1", ""),
    ] {
        api.expect(403, request, app, body);
    }
    api.expect(403, "PUT raw/secret", &format!("{app}\nIf-Match: \"guess\""), "3");
    api.redis(&[("MGET app:1 secret", "1 2")]);
    assert_eq!(api.expect(200, "GET keys", app, "").json()["keys"], json!(["app:1"]));
    api.expect(200, "GET cache/app:1", app, "");

    let writer = "Authorization: Bearer writer:pw";
    assert_eq!(api.expect(200, "PUT cache/app:1", writer, value).json()["data"].get("ttl"), None);
    for request in
        ["GET cache/app:1", "GET keys", "GET /api/stores", "GET /api/stores/s", "DELETE /api/stores/s"]
    {
        api.expect(403, request, writer, "");
    }
    api.expect(403, "POST /api/stores", writer, r#"{"name":"t"}"#);
    api.expect(403, "PATCH /api/stores/s", writer, r#"{"default_ttl":1}"#);
}

#[test]
fn only_pages_of_listed_origins_read_and_write() {
    let api = Api::one_node(&["--http-cors-origins", "http://localhost:3000,https://App.example/"]);
    api.redis(&[("CONFIG SET requirepass pw", "OK")]);
    let from = |origin| format!("Origin: {origin}\nSec-Fetch-Site: cross-site\n");
    let listed = from("https://app.example");
    let user = "Authorization: Bearer pw";
    let asks =
        "Access-Control-Request-Method: POST\nAccess-Control-Request-Headers: authorization,upstash-encoding";
    for (path, body) in
        [("counters/n", ""), ("/api/cache/k", r#"{"value":1}"#), ("/redis/pipeline", r#"[["PING"]]"#)]
    {
        let preflight = api.expect(204, &format!("OPTIONS {path}"), &format!("{listed}{asks}"), "");
        assert_eq!(preflight.header("access-control-allow-headers"), Some("authorization,upstash-encoding"));
        assert!(preflight.header("access-control-allow-methods").is_some_and(|it| it.contains("POST")));
        let post = format!("POST {path}");
        for answer in [
            preflight,
            api.expect(401, &post, &listed, body),
            api.expect(200, &post, &format!("{listed}{user}"), body),
        ] {
            assert_eq!(answer.header("access-control-allow-origin"), Some("https://app.example"));
            assert!(answer.header("access-control-expose-headers").is_some_and(|it| it.contains("ETag")));
            assert_eq!(answer.header("access-control-allow-credentials"), None);
        }
        for foreign in ["http://app.example", "https://app.example.test", "null"].map(from) {
            api.expect(403, &format!("OPTIONS {path}"), &format!("{foreign}{asks}"), "");
            api.expect(403, &post, &format!("{foreign}{user}"), body);
        }
    }
    for (origin, is_shared) in [(listed, true), (from("null"), false), (String::new(), false)] {
        let read = api.expect(200, "GET /api/cache/k", &format!("{origin}{user}"), "");
        assert_eq!(read.header("vary"), Some("Origin"));
        assert_eq!(read.header("access-control-allow-origin").is_some(), is_shared);
    }
}

#[test]
fn a_named_user_never_falls_back_to_the_default_user() {
    let api = Api::one_node(&[]);
    api.redis(&[("ACL SETUSER reader on >pw ~* +@read", "OK"), ("ACL SETUSER gone off >pw ~* +@all", "OK")]);
    let write = |status, credentials: &str| {
        let header = format!("Authorization: {credentials}");
        api.expect(status, "PUT /api/cache/k", &header, r#"{"value":1}"#);
        api.expect(status, "PUT /api/stores/default/raw/k", &header, "1").json()
    };
    // The Basic ones are reader:wrong and gone:pw.
    let long = format!("Bearer reader:{}", "x".repeat(9_000));
    for refused in
        ["Bearer reader:wrong", "Bearer gone:pw", "Basic cmVhZGVyOndyb25n", "Basic Z29uZTpwdw==", &long]
    {
        let answer = write(401, refused);
        assert!(answer["message"].as_str().is_some_and(|it| it.contains("invalid credentials")), "{answer}");
        api.expect(401, "GET /api/cache/k", &format!("Authorization: {refused}"), "");
    }
    api.expect(401, "POST /redis/set/k/1?_token=reader:wrong", "", "");
    write(403, "Bearer reader:pw");
    api.expect(404, "GET /api/cache/k", "", "");
    // The Basic one is proxy:pw.
    for no_user in ["Bearer any", "Bearer hush:any", "Bearer default:any", "Basic cHJveHk6cHc=", "Digest x"] {
        write(200, no_user);
    }

    api.redis(&[("CONFIG SET requirepass reader:root", "OK")]);
    write(200, "Bearer reader:root");
    write(401, "Bearer hush:any");
    let log =
        api.expect(200, "POST /redis/acl/log", "Authorization: Bearer reader:root", "").json().to_string();
    assert!(log.contains(r#""username","gone""#) && !log.contains("hush"), "{log}");
}

#[test]
fn the_users_in_the_docs_can_change_only_their_stores() {
    let api = Api::one_node(&[]);
    api.redis(&[("STORE CREATE shop", "OK"), ("STORE CREATE pages", "OK")]);
    let console = include_str!("../../../../docs/use/console.md");
    let stores = include_str!("../../../../docs/use/stores.md");
    for (page, store) in [(console, "shop"), (stores, "pages")] {
        let example =
            page.lines().find_map(|line| line.trim_start_matches("> ").strip_prefix("ACL SETUSER "));
        let example = example.expect("an example");
        api.redis(&[(&format!("ACL SETUSER {example} >test"), "OK")]);
        let user = format!("Authorization: Bearer {}:test", example.split(' ').next().expect("a name"));
        let run = |store: &str, command: &str| {
            let words: Vec<_> = command.split(' ').collect();
            api.ask(&format!("POST /redis/stores/{store}"), &user, json!(words).to_string())
                .json()
                .to_string()
        };
        assert_eq!(run(store, "SET k v"), r#"{"result":"OK"}"#);
        assert!(run("s", "GET k").contains("NOPERM"), "{example}");
        for command in [
            "FUNCTION FLUSH",
            "FUNCTION DELETE library",
            "FUNCTION LOAD REPLACE code",
            "FUNCTION RESTORE payload FLUSH",
            "SCRIPT FLUSH",
            "FLUSHALL",
            "STORE DROP s",
            "ACL SETUSER other on",
            "CONFIG SET maxmemory 0",
            "CLIENT KILL TYPE pubsub",
        ] {
            assert!(run(store, command).contains("NOPERM"), "{example}: {command}");
        }
    }
}

#[test]
fn a_write_that_is_denied_before_its_body_is_counted_once() {
    let api = Api::one_node(&[]);
    api.redis(&[("ACL SETUSER reader on >pw ~* +get", "OK"), ("CONFIG RESETSTAT", "OK")]);
    api.expect(403, "PUT /api/cache/k", "Authorization: Bearer reader:pw", r#"{"value":3}"#);
    let info = api.nodes[0].client().ask(&["INFO", "everything"]);
    for line in [
        "cmdstat_set:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,",
        "errorstat_NOPERM:count=1\r",
        "acl_access_denied_cmd:1\r",
    ] {
        assert!(info.contains(line), "{line}: {info}");
    }
}
