//! BY and GET of SORT read keys that the arguments do not name. Here those share the slot of the sorted key.

use super::*;

/// The node that is primary of the keys with the tag `{s}`, and another.
fn filled(seed: u64) -> (Cluster, usize, usize) {
    let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
    let client = cluster.connect(0);
    cluster.check(client, "RPUSH {s}list 1", "(1)");
    cluster.check(client, "SET {s}weight1 0", "OK");
    let primary = cluster.primary_of("{s}list");
    (cluster, primary, (primary + 1) % 3)
}

/// Runs a script through another node, while a client of the primary repeats a command. Returns the replies of both.
fn race(seed: u64, script: &str, command: &str) -> (String, Vec<String>) {
    let (mut cluster, primary, other) = filled(seed);
    let (runner, rival) = (cluster.connect(other), cluster.connect(primary));
    cluster.send_words(runner, &[b"EVAL", script.as_bytes(), b"0"]);
    let mut replies = Vec::new();
    for _ in 0..1_000 {
        replies.push(text(&cluster.call(rival, command)));
        if let Some(reply) = cluster.reply(runner) {
            return (text(&reply), replies);
        }
    }
    panic!("the script does not end");
}

#[test]
fn they_do_not_change_until_the_transaction_ends() {
    let script = "local first = redis.call('SORT_RO', '{s}list', 'GET', '{s}weight*')[1] \
        redis.call('LLEN', '{s}list') return redis.call('GET', '{s}weight1') - first";
    for seed in 0..4 {
        assert_eq!(race(seed, script, "INCR {s}weight1").0, "(0)", "seed {seed}");
    }
}

#[test]
fn uncommitted_values_are_not_read() {
    let script = "redis.call('INCR', '{s}weight1') redis.call('GET', '{s}weight1') return redis.call('DECR', '{s}weight1')";
    for seed in 0..4 {
        let (reply, seen) = race(seed, script, "SORT_RO {s}list GET {s}weight*");
        assert_eq!(reply, "(0)");
        assert!(seen.iter().all(|it| it == r#"["0"]"#), "seed {seed}: {seen:?}");
    }
}

#[test]
fn their_values_are_stored_on_another_node() {
    let (mut cluster, _, other) = filled(0);
    let target = cluster.key_on(other, "target");
    for node in 0..3 {
        let client = cluster.connect(node);
        cluster.check(client, &format!("SORT {{s}}list GET {{s}}weight* STORE {target}"), "(1)");
        cluster.check(client, &format!("LPOP {target}"), r#""0""#);
    }
}

#[test]
fn a_large_source_is_sorted_where_it_is() {
    let (mut cluster, _, other) = filled(0);
    let elsewhere = cluster.key_on(other, "elsewhere");
    let client = cluster.connect(other);
    cluster.check(client, &format!("RPUSH {{s}}list{}", " 1".repeat(9_999)), "(10000)");
    cluster.run(Duration::from_millis(100));
    let before = cluster.net.bytes_sent;
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, &format!("INCR {elsewhere}"), "QUEUED");
    cluster.check(client, "SORT {s}list GET {s}weight* LIMIT 0 1", "QUEUED");
    cluster.check(client, "EXEC", r#"[(1) ["0"]]"#);
    let sent = cluster.net.bytes_sent - before;
    assert!(sent < 5_000, "{sent} bytes went over the links");
}
