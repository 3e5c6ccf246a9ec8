//! Too few copies: `min-replicas-to-write`, and `on-last-copy-lost` when the last one in sync is gone.

use crate::process::{Process, wait_formed};
use crate::support::Wait;
use crate::{with_witness, with_witness_and};

/// Waits until a command is answered so, or with an error that begins so.
#[track_caller]
fn await_reply(node: &Process, command: &str, expected: &str) {
    let wait = Wait::begin();
    let words = command.split(' ').collect::<Vec<_>>();
    loop {
        let reply = node.client().ask(&words);
        if reply.starts_with(expected) {
            return;
        }
        assert!(wait.has_time_left(), "{command}: {reply}\n{}", node.log());
    }
}

#[track_caller]
fn await_log(node: &Process, text: &str) {
    let wait = Wait::begin();
    while !node.log().contains(text) {
        assert!(wait.has_time_left(), "not logged: {text}\n{}", node.log());
    }
}

pub(crate) fn metric(node: &Process, name: &str) -> u64 {
    let body = node.get("/metrics").expect("it answers").body;
    let text = String::from_utf8_lossy(&body).into_owned();
    let line = text.lines().find(|line| line.starts_with(name)).expect("it has the metric");
    line.rsplit(' ').next().and_then(|value| value.parse().ok()).expect("a count")
}

#[test]
fn writes_are_refused_without_enough_replicas() {
    const REFUSED: &str = "-NOREPLICAS Not enough good replicas to write.";
    let [first, mut second, witness] = with_witness();
    let mut client = first.client();
    client.check(&[
        ("CONFIG SET min-slaves-to-write 1", "OK"),
        ("CONFIG GET min-replicas-to-write", "min-replicas-to-write 1"),
    ]);
    await_reply(&first, "SET key old", "OK");
    second.kill();
    await_reply(&first, "SET other v", REFUSED);
    await_reply(&first, "GET key", "old");
    assert!(client.ask(&["INFO", "replication"]).contains("min_slaves_good_slaves:0"));
    client.check(&[
        ("SET key new", REFUSED),
        ("DEL key", REFUSED),
        ("MSET key new other v", REFUSED),
        ("FLUSHALL", REFUSED),
        ("FUNCTION FLUSH", REFUSED),
    ]);
    let script = client.ask(&["EVAL", "return redis.call('SET', KEYS[1], 'new')", "1", "key"]);
    assert!(script.starts_with(REFUSED), "{script}");
    assert_eq!(client.ask(&["EVAL", "return redis.call('GET', KEYS[1])", "1", "key"]), "old");
    assert_eq!(client.ask(&["EVAL", "#!lua\nreturn 1", "0"]), REFUSED);
    assert_eq!(client.ask(&["EVAL", "#!lua flags=no-writes\nreturn 1", "0"]), "1");
    client.check(&[("MULTI", "OK"), ("SET key new", REFUSED)]);
    assert!(client.ask(&["EXEC"]).starts_with("-EXECABORT"));
    client.check(&[("GET key", "old")]);
    second.restart();
    wait_formed(&[&first, &second, &witness]);
    await_reply(&first, "SET key new", "OK");
}

/// The first node lost `key` = `new` with its memory; the second, paused earlier, still has `old`.
fn lose_the_last_copy(policy: &str) -> [Process; 3] {
    let [mut first, second, witness] = with_witness_and(&["--on-last-copy-lost", policy]);
    first.client().check(&[("SET key old", "OK")]);
    second.pause();
    await_log(&first, "two is down");
    await_reply(&first, "SET key new", "OK");
    first.kill();
    first.restart();
    await_log(&witness, "copy of 256 partitions is lost");
    second.resume();
    [first, second, witness]
}

#[test]
fn by_default_a_partition_begins_empty_and_the_older_copy_is_not_dropped_in_silence() {
    let [first, second, witness] = lose_the_last_copy("empty");
    wait_formed(&[&first, &second, &witness]);
    second.client().check(&[("GET key", "(nil)")]);
    await_log(&second, "has discarded its older copies");
    assert!(metric(&second, "hypercache_older_copies_discarded_total") >= 1);
    assert_eq!(metric(&second, "hypercache_last_copies_lost_total"), 256);
}

#[test]
fn an_older_copy_takes_over_if_that_is_wanted() {
    let [first, second, witness] = lose_the_last_copy("older-copy");
    wait_formed(&[&first, &second, &witness]);
    first.client().check(&[("GET key", "old"), ("SET key newer", "OK")]);
    await_log(&witness, "continue from an older copy");
    assert_eq!(metric(&second, "hypercache_older_copies_discarded_total"), 0);
}

#[test]
fn lost_partitions_wait_for_the_operator_if_that_is_wanted() {
    let [first, second, witness] = lose_the_last_copy("wait");
    await_log(&witness, "two is up again");
    let wait = Wait::begin();
    while !first.has_clients_port() || metric(&first, "hypercache_partitions_lost") != 256 {
        assert!(wait.has_time_left(), "{}", first.log());
    }
    assert!(first.client().ask(&["GET", "key"]).starts_with("-CLUSTERDOWN"));
    for node in [&first, &second] {
        node.client().check(&[("CONFIG SET on-last-copy-lost older-copy", "OK")]);
    }
    wait_formed(&[&first, &second, &witness]);
    first.client().check(&[("GET key", "old")]);
}
