//! A lock holds up only the commands that can reach its database.

use super::eval;
use super::pipelines::{near, replies, send};
use crate::harness::{Setup, fails_with};
use std::time::Duration;

/// Whether commands in database 1 wait for a script that makes this call in database 0, and then runs on.
fn waits_for(call: &str, commands: &str) -> bool {
    let mut cluster = near(Setup::default());
    let body =
        format!("redis.call({call}) while true do redis.call('SPOP', '{}') end", cluster.key_on(2, "far"));
    send(&mut cluster, 0, &[eval(&body, &[])]);
    cluster.run(Duration::from_millis(10));
    let lines: Vec<String> = format!("SELECT 1; {commands}").split("; ").map(str::to_owned).collect();
    let client = send(&mut cluster, 1, &lines);
    replies(&mut cluster, client, lines.len() - 1);
    cluster.run(Duration::from_millis(20));
    cluster.reply(client).is_none()
}

#[test]
fn commands_in_another_database_go_on() {
    for call in ["'INCR', 'k'", "'FLUSHDB'"] {
        for commands in [
            "INCR k",
            "MSET k 1 a 1 b 1",
            "RENAME k a",
            "FLUSHDB",
            "TAG.INVALIDATE t",
            "DBSIZE",
            "SCAN 0",
            "WATCH k",
        ] {
            assert!(!waits_for(call, commands), "{commands} beside {call}");
        }
    }
}

#[test]
fn commands_between_databases_wait_and_are_waited_for() {
    let test = || {
        for call in ["'MOVE', 'k', 1", "'COPY', 'a', 'k', 'DB', 1", "'SWAPDB', 0, 1", "'FLUSHALL'"] {
            assert!(waits_for(call, "INCR k"), "{call}");
        }
        for commands in
            ["MOVE k 0", "COPY a k DB 0", "SWAPDB 0 1", "FLUSHALL", "MULTI; SELECT 0; GET k; EXEC"]
        {
            assert!(waits_for("'INCR', 'k'", commands), "{commands}");
        }
    };
    test();
    assert!(fails_with("lock-only-the-selected-database", test));
}
