//! Access control for commands over HTTP.

use crate::{check, start};

#[test]
fn a_request_has_the_rights_of_its_user_and_no_others() {
    let node = start(&["--requirepass", "root+pw"]);
    let (mut admin, ann) = (node.client(), ["authorization: Bearer ann:pw"]);
    admin.check(&[("AUTH root+pw", "OK"), ("ACL SETUSER ann on >pw ~a* db=2 +incr +eval", "OK")]);
    check(
        &node,
        &[],
        &[
            ("POST /redis/ping", "", r#"401 {"error":"WRONGPASS "#),
            ("GET /redis/ping?_token=wrong", "", "401"),
            ("GET /redis/acl/whoami?_token=root+pw", "", r#"200 {"result":"default"}"#),
        ],
    );
    let script = |key| format!(r#"["EVAL","return redis.call('incr','{key}')",0]"#);
    check(
        &node,
        &ann,
        &[
            ("POST /redis/stores/2/multi-exec", r#"[["INCR","a"]]"#, r#"200 [{"result":1}]"#),
            ("POST /redis/stores/2/multi-exec", r#"[["INCR","a"],["INCR","b"]]"#, r#"400 {"error":"NOPERM"#),
            ("POST /redis/stores/2", &script("a"), r#"200 {"result":2}"#),
            ("POST /redis/stores/2", &script("b"), r#"400 {"error":"ERR ACL failure"#),
            ("POST /redis/stores/2/get/a", "", r#"400 {"error":"NOPERM"#),
            ("POST /redis/stores/1/incr/a", "", r#"400 {"error":"NOPERM"#),
            ("POST /redis/incr/a", "", r#"400 {"error":"NOPERM"#),
        ],
    );
    node.client().check(&[
        ("AUTH ann pw", "OK"),
        ("MULTI", "-NOPERM User ann has no permissions to run the 'multi' command"),
    ]);
    admin.check(&[("ACL SETUSER ann alldbs", "OK")]);
    check(&node, &ann, &[("POST /redis/incr/a", "", "200"), ("POST /redis/stores/1/incr/a", "", "403")]);
    admin.check(&[("ACL SETUSER ann +select|1", "OK")]);
    check(
        &node,
        &ann,
        &[("POST /redis/stores/1/incr/a", "", "200"), ("POST /redis/stores/2/incr/a", "", "403")],
    );
    admin.check(&[("ACL DELUSER ann", "1")]);
    check(&node, &ann, &[("POST /redis/stores/1/incr/a", "", "401")]);
}

#[test]
fn cross_origin_requests_run_nothing_and_logs_hold_no_arguments() {
    let node = start(&["--loglevel", "debug"]);
    node.client().check(&[("ACL SETUSER ann on >s3cret ~* +@all", "OK")]);
    for headers in [&[][..], &["sec-fetch-site: cross-site"], &["authorization: Basic YW5uOnMzY3JldA=="]] {
        check(
            &node,
            headers,
            &[
                ("GET /redis/incr/n", "", "403"),
                ("GET /redis/incr/n?_token=guess", "", "403"),
                ("HEAD /redis/incr/n", "", "403"),
            ],
        );
    }
    for header in ["origin: http://other.example", "sec-fetch-site: same-site"] {
        check(&node, &[header], &[("POST /redis/incr/n", "", "403")]);
    }
    check(&node, &["host: other.example"], &[("POST /redis/incr/n?_token=guess", "", "401")]);
    let last = ("GET /redis/mget/n/s3cret?_token=ann:s3cret", "", r#"200 {"result":[null,null]}"#);
    check(&node, &["x-correlation-id: the-last"], &[last]);
    crate::wait_until(&node, |node| node.log().contains("the-last"));
    assert!(!node.log().contains("s3cret"), "{}", node.log());
}

#[test]
fn the_directives_for_clients_hold() {
    let node = start(&["--rename-command", "incr plus", "--rename-command", "multi begin"]);
    check(
        &node,
        &[],
        &[
            ("POST /redis/incr/n", "", r#"400 {"error":"ERR unknown command"#),
            ("POST /redis/begin", "", r#"400 {"error":"ERR 'multi' is not"#),
            ("POST /redis/multi-exec", r#"[["plus","n"]]"#, r#"403 {"error":"NOPERM the 'multi' command"#),
            ("POST /redis/plus/n", "", r#"200 {"result":1}"#),
            ("POST /redis/debug/sleep/0", "", r#"400 {"error":"ERR DEBUG command not allowed"#),
        ],
    );
    let mut only = node.client();
    only.check(&[("CONFIG SET maxclients 1", "OK")]);
    check(&node, &[], &[("POST /redis/ping", "", r#"503 {"error":"ERR max number of clients"#)]);
}
