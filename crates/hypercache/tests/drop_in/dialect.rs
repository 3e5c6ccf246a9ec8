//! `databases` and `rename-command`.

use crate::process::{Process, wait_formed};
use crate::{again, has, ready, start, tool};

const RANGE: &str = "-ERR DB index is out of range";

/// Two nodes with default directives that have joined `first`.
fn join(first: &Process) -> [Process; 2] {
    let others = ["b", "c"].map(|name| Process::start("server", name, Some(first), &[]));
    wait_formed(&[first, &others[0], &others[1]]);
    others
}

#[test]
fn nodes_hold_databases_that_they_do_not_offer() {
    let first = start(&["--databases", "256"]);
    let mut client = ready(&first);
    client.check(&[("SELECT 256", RANGE), ("SELECT 255", "OK"), ("MSET a 1 b 2 c 3 d 4 e 5", "OK")]);
    let others = join(&first);
    ready(&others[0]).check(&[("SELECT 15", "OK"), ("SELECT 16", RANGE), ("MOVE a 16", RANGE)]);
    for key in ["a", "b", "c", "d", "e"] {
        client.check(&[(&format!("COPY {key} {key}2 DB 64"), "1"), (&format!("MOVE {key} 16"), "1")]);
    }
    client.check(&[("SWAPDB 16 255", "OK"), ("EVAL return(redis.call('incr','a')) 1 a", "2")]);
    client.check(&[("MULTI", "OK"), ("SELECT 64", "QUEUED"), ("MGET a2 e2", "QUEUED"), ("EXEC", "OK 1 5")]);

    let file = first.file("backup", "");
    assert_eq!(tool(&["backup", &file, "--from"], &others[0]).0, Some(0));
    has(&tool(&["restore", &file, "--flush", "--to"], &others[0]).1, "raise `databases`");
    for command in ["restore", "import"] {
        client.check(&[("DBSIZE", "5")]);
        others[1].client().check(&[("FLUSHALL", "OK")]);
        client.check(&[("DBSIZE", "0")]);
        assert_eq!(tool(&[command, &file, "--to"], &first).0, Some(0));
        client.check(&[("SELECT 255", "OK"), ("MGET a b c d e", "2 2 3 4 5")]);
    }
}

#[test]
fn a_lower_count_hides_keys_and_loses_none() {
    let mut node = start(&["--databases", "256", "--appendonly", "yes"]);
    ready(&node).check(&[("SELECT 255", "OK"), ("SET k v", "OK")]);
    node.terminate();
    node.set_flag("--databases", "1");
    let mut client = again(&mut node);
    for command in ["SELECT 1", "MOVE k 1", "COPY k l REPLACE DB 255", "SWAPDB 0 1", "SWAPDB 255 0"] {
        client.check(&[(command, RANGE), ("MULTI", "OK"), (command, "QUEUED"), ("EXEC", RANGE)]);
    }
    has(&client.ask(&["EVAL", "redis.call('select', 1)", "0"]), RANGE);
    has(&client.ask(&["INFO", "keyspace"]), "db255:keys=1");
    client.check(&[("SET db v", "OK"), ("COPY db 20", "1"), ("GET 20", "v"), ("SAVE", "OK")]);
    node.terminate();
    node.set_flag("--databases", "256");
    again(&mut node).check(&[("SELECT 255", "OK"), ("GET k", "v")]);
}

#[test]
fn commands_have_the_names_of_the_node_that_takes_them() {
    let renames = [["GET", "hush"], ["FLUSHALL", ""], ["CONFIG", "cfg"], ["STRLEN", "config"]];
    let first = start(renames.map(|[name, new]| ["--rename-command", name, new]).as_flattened());
    let mut client = ready(&first);
    client.check(&[("MSET a 1 b 1 c 1 d 1", "OK"), ("config a", "1"), ("cfg GET hz", "hz 10")]);
    for command in [&["get", "a"][..], &["FLUSHALL"], &[""], &["STRLEN"]] {
        has(&client.ask(command), "-ERR unknown command");
    }
    // A long script continues as a transaction.
    for delay in ["", "local t = os.clock() while os.clock() - t < 0.05 do end"] {
        assert_eq!(client.ask(&["EVAL", &format!("{delay} return redis.call('hush', 'a')"), "0"]), "1");
        has(&client.ask(&["EVAL", &format!("{delay} return redis.call('get', 'a')"), "0"]), "Unknown");
    }
    client.check(&[("COMMAND INFO get flushall", "(nil) (nil)"), ("COMMAND GETKEYS hush k", "k")]);
    client.check(&[("COMMAND LIST FILTERBY PATTERN flush*", "flushdb")]);
    assert!(!client.ask(&["COMMAND"]).contains("hush") && !client.ask(&["cfg", "GET", "*"]).contains("hush"));
    assert_eq!(first.get("/api/cache/a").expect("an answer").json()["error"], "NOPERM");
    client.check(&[("MULTI", "OK")]);
    has(&client.ask(&["FLUSHALL"]), "-ERR unknown command");
    has(&client.ask(&["EXEC"]), "-EXECABORT");

    let others = join(&first);
    for key in ["a", "b", "c", "d"] {
        let read = format!("HUSH {key}");
        client.check(&[(&read, "1"), ("MULTI", "OK"), (&read, "QUEUED"), ("EXEC", "1")]);
        others[0].client().check(&[(&format!("GET {key}"), "1")]);
    }
}

#[test]
fn without_the_json_mark_redis_clients_use_what_http_wrote() {
    use serde_json::json;
    let node = start(&["--http-json-mark", "no"]);
    let mut client = ready(&node);
    let stores =
        |key, body| node.http().post(&format!("/api/cache/{key}"), &body).expect("an answer").is_success();
    assert!(stores("n", json!({"value": 41})) && stores("o", json!({"value": {"a": [1]}})));
    assert!(!stores("n", json!({"value": 1234, "encoding": "base64"})));
    client.check(&[("INCR n", "42"), ("GET o", r#"{"a":[1]}"#)]);
}
