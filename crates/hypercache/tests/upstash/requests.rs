//! The forms of requests and replies.

use crate::{check, process, send, start, wait_for_info};
use serde_json::{Value, json};

#[test]
fn commands_come_in_the_body_or_the_path() {
    check(
        &start(&[]),
        &["authorization: Bearer any"],
        &[
            (
                "POST /redis",
                r#"["RPUSH","l",12345678901234567890123,1.50,true,"é\n"]"#,
                r#"200 {"result":4}"#,
            ),
            (
                "GET /redis/lrange/l/0/-1",
                "",
                r#"200 {"result":["12345678901234567890123","1.50","true","é\n"]}"#,
            ),
            ("POST /redis/set/a%2Fb?EXAT=9999999999&NX", "v w", r#"200 {"result":"OK"}"#),
            ("GET /redis/expiretime/a%2Fb", "", r#"200 {"result":9999999999}"#),
            ("PUT /redis/", r#"["MGET","a/b","none"]"#, r#"200 {"result":["v w",null]}"#),
            ("POST /redis", r#"["EVAL","return {{},{1,{'['}},2}",0]"#, r#"200 {"result":[[],[1,["["]],2]}"#),
            ("GET /redis/get/l", "", r#"400 {"error":"WRONGTYPE "#),
            ("GET /redis/post", "", r#"400 {"error":"ERR unknown command"#),
            ("GET /redis/get", "", r#"400 {"error":"ERR wrong number"#),
            ("GET /redis/get/%zz", "", r#"400 {"error":"ERR the URL has a %"#),
            ("POST /redis?EX=1", r#"["SET","k","v"]"#, r#"400 {"error":"ERR only a command in the path"#),
            ("DELETE /redis/del/l", "", r#"405 {"error":"ERR "#),
            ("GET /redis/stores/3/incr/l", "", r#"200 {"result":1}"#),
            ("GET /redis/stores/99/del/l", "", r#"404 {"error":"ERR no such store"#),
            ("GET /redis/stores/none/del/l", "", r#"404 {"error":"ERR no such store"#),
            ("GET /redis/type/l", "", r#"200 {"result":"list"}"#),
        ],
    );
}

#[test]
fn pipelines_go_on_after_an_error_and_transactions_are_discarded() {
    let node = start(&[]);
    let both = r#"[["INCR","n"],["LPOP","n"]]"#;
    check(
        &node,
        &[],
        &[
            ("POST /redis/pipeline", both, r#"200 [{"result":1},{"error":"WRONGTYPE"#),
            ("POST /redis/multi-exec", both, r#"200 [{"result":2},{"error":"WRONGTYPE"#),
            ("POST /redis/multi-exec", r#"[["INCR","n"],["GET"]]"#, r#"400 {"error":"ERR wrong number"#),
            ("POST /redis/multi-exec", r#"[["INCR","n"],["EXEC"]]"#, r#"400 {"error":"ERR 'exec' is not"#),
        ],
    );
    let many = json!(vec![["INCR", "n"]; 100_001]).to_string();
    for body in
        ["", "[]", "[[]]", "{}", r#"["GET","n"]"#, r#"[["INCR","n"],["GET",[]]]"#, r#"[["PING"]]x"#, &many]
    {
        check(&node, &[], &[("POST /redis/pipeline", body, r#"400 {"error":"ERR the body must be"#)]);
    }
    let lasting = "SELECT 1,MULTI,WATCH n,HELLO 3,AUTH x,RESET,QUIT,MONITOR,SYNC,SUBSCRIBE a b,\
        UNSUBSCRIBE a b,CLIENT REPLY OFF,CLIENT TRACKING ON,REPLCONF ACK 1";
    for line in lasting.split(',') {
        let body = json!([line.split(' ').collect::<Vec<_>>(), ["GET", "n"]]).to_string();
        let answer = send(&node, "POST /redis/pipeline", &[], &body).answer();
        assert!(answer.contains("over HTTP") && answer.ends_with(r#"{"result":"2"}]"#), "{line}: {answer}");
    }
    wait_for_info(&node, "connected_clients:1");
}

#[test]
fn encodings_carry_any_bytes() {
    let node = start(&[]);
    let encoded = ["upstash-encoding: base64", "hypercache-argument-encoding: base64"];
    check(
        &node,
        &encoded,
        &[
            ("POST /redis", r#"["U0VU","/w==","/wA="]"#, r#"200 {"result":"OK"}"#),
            ("POST /redis/get/%ff", "", r#"200 {"result":"/wA="}"#),
            ("POST /redis/echo/OK", "", r#"200 {"result":"T0s="}"#),
            ("POST /redis/ping", "", r#"200 {"result":"UE9ORw=="}"#),
            ("POST /redis", r#"["?"]"#, r#"400 {"error":"ERR the body must be"#),
        ],
    );
    check(&node, &[], &[("POST /redis/get/%ff", "", "200 {\"result\":\"\u{fffd}\\u0000\"}")]);
    check(
        &node,
        &["upstash-response-format: resp2"],
        &[
            ("POST /redis/pipeline", r#"[["PING"],["GET","k"]]"#, "200 +PONG\r\n$-1\r\n"),
            ("POST /redis/multi-exec", r#"[["PING"]]"#, "200 *1\r\n+PONG\r\n"),
        ],
    );
    check(&node, &["upstash-encoding: hex"], &[("POST /redis/ping", "", r#"400 {"error":"ERR the header"#)]);
}

#[test]
fn values_larger_than_the_budget_for_clients_get_through() {
    let node = start(&["--maxmemory-clients", "1mb"]);
    let value = "v".repeat(1_200_000);
    let body = json!([["SET", "a", value], ["GET", "a"], ["SET", "b", value], ["GET", "b"]]).to_string();
    let expected = json!([{"result": "OK"}, {"result": value}, {"result": "OK"}, {"result": value}]);
    std::thread::scope(|scope| {
        for line in ["POST /redis/pipeline", "POST /redis/stores/1/pipeline", "POST /redis/multi-exec"] {
            let node = &node;
            let body = &body;
            let expected = &expected;
            scope.spawn(move || {
                let answer = send(node, line, &[], body).answer();
                let replies = serde_json::from_str::<Value>(&answer[4..]);
                assert!(replies.is_ok_and(|it| it == *expected), "{line}: {answer:.300}");
            });
        }
    });
    node.client().ask(&["CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0"]);
    check(&node, &[], &[("POST /redis/get/a", "", r#"504 {"error":"INDOUBT disconnected"#)]);
}

#[test]
fn requests_are_never_redirected_and_wait_out_a_failover() {
    let mut nodes =
        process::cluster(&["a", "b", "c"], &["--redirect", "moved", "--forward-timeout-ms", "20000"]);
    let each = |name| json!((0..30).map(|key| json!([name, key])).collect::<Vec<_>>()).to_string();
    let all = |result| format!("200 {}", json!(vec![json!({ "result": result }); 30]));
    check(
        &nodes[1],
        &[],
        &[
            ("POST /redis/multi-exec", &each("INCR"), &all(1)),
            ("POST /redis/dbsize", "", r#"200 {"result":30}"#),
        ],
    );
    nodes[0].pause();
    let in_flight = send(&nodes[1], "POST /redis/pipeline", &[], &each("EXISTS"));
    nodes[0].kill();
    assert_eq!(in_flight.answer(), all(1));
    check(&nodes[1], &[], &[("POST /redis/pipeline", &each("INCR"), &all(2))]);
}

#[test]
fn a_transaction_runs_only_while_its_conditions_hold() {
    let node = start(&[]);
    node.client().check(&[("RPUSH l a b", "2"), ("ACL SETUSER ann on >pw ~l* +@read +@write", "OK")]);
    let post = "POST /redis/multi-exec";
    let edit = r#"[["LINDEX","l",0,"a"],["LSET","l",0,"x"]]"#;
    check(
        &node,
        &["authorization: Bearer ann:pw", "hypercache-conditions: 1"],
        &[
            (post, edit, r#"200 [{"result":"OK"}]"#),
            (post, edit, r#"412 {"error":"ERR condition 1 does not hold"#),
            (post, r#"[["LINDEX","l",9,""],["DEL","l"]]"#, "412"),
            (post, r#"[["EXISTS","l2",0],["RPUSH","l2","a"]]"#, r#"200 [{"result":1}]"#),
            (post, r#"[["LPOP","l","x"],["DEL","l"]]"#, "400"),
            (post, r#"[["LRANGE","l",0,-1,"x"],["DEL","l"]]"#, "400"),
            (post, r#"[["x"],["DEL","l"]]"#, "400"),
            (post, r#"[["LLEN","l",2]]"#, "400"),
            (post, r#"[["EXISTS","secret",0],["DEL","l"]]"#, "40"),
            ("POST /redis/pipeline", edit, "400"),
        ],
    );
    node.client().check(&[("LRANGE l 0 -1", "x b"), ("SET n 0", "OK")]);

    // If a check and its write were apart, two clients would add to the same number.
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for seen in 0..25 {
                    let body = format!(r#"[["GET","n",{seen}],["INCR","n"]]"#);
                    let answer = send(&node, post, &["hypercache-conditions: 1"], &body).answer();
                    let won = format!(r#"200 [{{"result":{}}}]"#, seen + 1);
                    assert!(answer == won || answer.starts_with("412"), "{seen}: {answer}");
                }
            });
        }
    });
    node.client().check(&[("GET n", "25")]);
}

#[test]
fn head_runs_a_command() {
    let cases = [("HEAD /redis/incr/n", "", "200"), ("GET /redis/get/n", "", r#"200 {"result":"1"}"#)];
    check(&start(&[]), &["authorization: Bearer any"], &cases);
}

#[test]
fn half_of_an_emoji_is_replaced() {
    let body = r#"[["ECHO","a\ud83d"],["ECHO","\ude42\ud83d\ud83d\ude42\ud83d\n"],["ECHO","\\ud83d"]]"#;
    let results = ["a\u{fffd}", "\u{fffd}\u{fffd}🙂\u{fffd}\n", "\\ud83d"].map(|it| json!({ "result": it }));
    let expected = format!("200 {}", json!(results));
    check(
        &start(&[]),
        &[],
        &[("POST /redis/pipeline", body, &expected), ("POST /redis/multi-exec", body, &expected)],
    );
}
