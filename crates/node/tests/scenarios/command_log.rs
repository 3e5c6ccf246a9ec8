//! COMMANDLOG shows the large requests and replies of a node's clients, wherever their keys are.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};

#[test]
fn each_large_request_and_reply_is_logged_once_with_its_size() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, here, there) = (cluster.connect(0), cluster.key_on(0, "a"), cluster.key_on(1, "b"));
    let mut expect = |lines: &[&str], log: &str, entry: &str| {
        for line in lines {
            cluster.send(client, line);
        }
        for _ in lines {
            cluster.wait(client);
        }
        cluster.check(client, &format!("COMMANDLOG LEN {log}"), "(1)");
        let found = text(&cluster.call(client, &format!("COMMANDLOG GET -1 {log}")));
        assert!(found.contains(entry), "{entry}: {found}");
        cluster.check(client, &format!("COMMANDLOG RESET {log}"), "OK");
    };
    let value = "v".repeat(30_000);
    for key in [&here, &there] {
        let get = format!("GET {key}");
        expect(&[&format!("SET {key} {value}")], "large-request", "v... (29872 more bytes)");
        expect(
            &[&format!("GET {{{key}}}missing"), &get, "PING"],
            "large-reply",
            &format!(r#"(30010) ["GET" "{key}"]"#),
        );
        expect(&[&format!("GETRANGE {key} 0 -1")], "large-reply", r#"(30010) ["GETRANGE""#);
        expect(&["MULTI", &get, "EXEC"], "large-reply", r#"(30014) ["EXEC"]"#);
    }
    expect(&[&format!("MGET {here} {there}")], "LARGE-REPLY", r#"(60024) ["MGET""#);
    expect(&[&format!("AUTH {value}")], "large-request", r#"["AUTH" "(redacted)"]"#);
    assert!(text(&cluster.call(client, "COMMANDLOG LEN other")).starts_with("-ERR type should be"));
}
