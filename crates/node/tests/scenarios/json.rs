//! JSON in a cluster: several primaries, failover, scripts, events and permissions.

use crate::harness::client::{code, text};
use crate::harness::{Cluster, Setup};

#[test]
fn documents_on_several_primaries_change_together_and_survive_a_failover() {
    // Small documents are copied to the coordinator, and large ones to a primary.
    for padding in [1, 30_000] {
        let mut cluster = Cluster::settled(Setup::default());
        let (a, b, client) = (cluster.key_on(0, "a"), cluster.key_on(1, "b"), cluster.connect(2));
        let document = format!(r#"{{"pad":[{}0],"n":0}}"#, "1,".repeat(padding));
        cluster.check(client, &format!("JSON.MSET {a} $ {document} {b} $ {document}"), "OK");
        cluster.check(client, &format!("JSON.NUMINCRBY {a} n 5"), "\"5\"");
        cluster.check(client, &format!("EXPIRE {a} 1000"), "(1)");
        cluster.check(client, &format!("JSON.MSET {a} $.m 1 {b} $.m 2 {b} $.n 3"), "OK");
        cluster.check(client, &format!("JSON.MSET {a} $.n 9 {b} $[0] 9"), "-ERR array index out of range");
        cluster.nodes[0].paused = true;
        cluster.fail_over(0);
        cluster.check(client, &format!("JSON.MGET {a} none {b} $['n','m']"), r#"["[5,1]" nil "[3,2]"]"#);
        cluster.check(client, &format!("PERSIST {a}"), "(1)");
        cluster.check(client, &format!("RENAME {b} {a}"), "OK");
        cluster.check(
            client,
            &format!("EVAL return(redis.call('JSON.NUMINCRBY',KEYS[1],'n',1)) 1 {a}"),
            "\"4\"",
        );
    }
}

#[test]
fn a_command_has_one_event_for_each_key_that_it_changes() {
    let mut cluster = Cluster::settled(Setup::default());
    let (a, b) = (cluster.key_on(0, "a"), cluster.key_on(1, "b"));
    let (client, listener) = (cluster.connect(2), cluster.connect(0));
    cluster.check(client, "CONFIG SET notify-keyspace-events KA", "OK");
    cluster.call(listener, &format!("SUBSCRIBE __keyspace@0__:{a}"));
    for (command, event) in [
        (format!("JSON.SET {a} $ [1,2]"), Some("json.set")),
        (format!("JSON.NUMINCRBY {a} $.* 1"), Some("json.numincrby")),
        (format!("JSON.TOGGLE {a} $.*"), None),
        (format!("JSON.FORGET {a} $[0]"), Some("json.del")),
        (format!("JSON.DEL {a}"), Some("json.del")),
        (format!("JSON.MSET {a} $ 1 {b} $ 2"), Some("json.mset")),
    ] {
        assert_eq!(code(&cluster.call(client, &command)), "");
        if let Some(event) = event {
            assert_eq!(
                text(&cluster.wait(listener)),
                format!(r#"["message" "__keyspace@0__:{a}" "{event}"]"#)
            );
        }
    }
}

#[test]
fn the_category_permits_the_commands() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    cluster.check(client, "ACL SETUSER app on >secret ~doc* +@json -@write", "OK");
    cluster.check(client, "AUTH app secret", "OK");
    cluster.check(client, "JSON.MGET doc1 doc2 $", "[nil nil]");
    for command in ["JSON.SET doc $ 1", "JSON.DEBUG MEMORY other", "GET doc"] {
        assert_eq!(code(&cluster.call(client, command)), "NOPERM", "{command}");
    }
}

#[test]
fn a_reply_that_is_too_deep_for_a_script_is_an_error() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    cluster.check(client, &format!("JSON.SET k $ {}{}", "[".repeat(128), "]".repeat(128)), "OK");
    let reply = text(&cluster.call(client, "EVAL return(redis.call('JSON.RESP',KEYS[1])) 1 k"));
    assert!(reply.starts_with("-ERR a script cannot take this reply"), "{reply}");
}

#[test]
fn the_format_of_a_read_is_an_option() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, key) = (cluster.connect(0), cluster.key_on(1, "k"));
    cluster.check(client, &format!(r#"JSON.SET {key} $ {{"a":1,"l":[2,"x"],"format":3}}"#), "OK");
    let get = |arguments: &str| format!("JSON.GET {key} {arguments}");
    cluster.check(client, &get("FORMAT STRING $.a"), r#""[1]""#);
    cluster.check(client, &get("format"), r#""3""#);
    for wrong in ["FORMAT EXPAND $.a", "FORMAT XML $.a"] {
        assert_eq!(code(&cluster.call(client, &get(wrong))), "ERR", "{wrong}");
    }
    cluster.call(client, "HELLO 3");
    cluster.check(client, &get("$.a FORMAT STRING"), r#""[1]""#);
    cluster.check(client, &get("FORMAT EXPAND $.l $.none .a"), r#"[[[(2) "x"]] [] [(1)]]"#);
    cluster.check(client, &get("FORMAT EXPAND1 $.l $.a"), r#"[["[2,"x"]"] [(1)]]"#);
}
