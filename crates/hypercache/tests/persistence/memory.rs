//! The limit of memory in a real process: its allocator counts, and another thread frees.

use super::node::Node;
use super::support::Client;

/// A node without a log, whose buffers come and go, with a set of some 10 MB.
fn with_large_set() -> (Node, Client) {
    let node = Node::without_log();
    let mut client = node.client();
    for batch in 0..200 {
        let members: Vec<String> = (0..1_000).map(|nth| format!("member:{batch:10}:{nth:10}")).collect();
        let words = ["SADD", "large"].into_iter().chain(members.iter().map(String::as_str));
        assert_eq!(client.ask(&words.collect::<Vec<_>>()), "1000");
    }
    (node, client)
}

/// Sets the limit so that the large set has to go, and nothing else.
fn lower_limit(node: &Node, client: &mut Client) {
    let figure = |name| node.info(name).parse::<u64>().expect("a number");
    let large: u64 = client.ask(&["MEMORY", "USAGE", "large"]).parse().expect("a number");
    let limit = figure("used_memory") - figure("used_memory_startup") - large / 2;
    assert_eq!(client.ask(&["CONFIG", "SET", "maxmemory", &limit.to_string()]), "OK");
}

#[test]
fn a_large_victim_takes_no_others_with_it() {
    let (node, mut client) = with_large_set();
    client.check(&[("EXPIRE large 500", "1"), ("CONFIG SET maxmemory-policy volatile-ttl", "OK")]);
    (0..100).for_each(|nth| client.check(&[(&format!("SET key:{nth} v EX 1000"), "OK")]));
    lower_limit(&node, &mut client);
    client.check(&[("SET one more", "OK"), ("EXISTS large", "0"), ("DBSIZE", "101")]);
}

#[test]
fn there_is_room_right_after_a_deletion() {
    let (node, mut client) = with_large_set();
    lower_limit(&node, &mut client);
    assert!(client.ask(&["SET", "key", "v"]).contains("OOM"));
    client.send(b"DEL large\r\nSET key v\r\n").expect("it listens");
    assert_eq!([client.reply(), client.reply()], ["1", "OK"]);
}

#[test]
fn keys_that_are_older_than_the_policy_are_evicted() {
    let (node, mut client) = with_large_set();
    lower_limit(&node, &mut client);
    client.check(&[
        ("CONFIG SET maxmemory-policy allkeys-lru", "OK"),
        ("SET key v", "OK"),
        ("EXISTS large", "0"),
    ]);
}

#[test]
fn a_burst_of_writes_waits_for_the_log_and_evicts_nothing() {
    for appendfsync in ["everysec", "always"] {
        let mut node = Node::start(appendfsync);
        node.kill();
        node.flags = &["--maxmemory", "48mb", "--maxmemory-policy", "allkeys-lru"];
        node.restart();
        let mut client = node.client();
        let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n{}\r\n", "v".repeat(100_000));
        (0..2_000).for_each(|_| client.send(set.as_bytes()).expect("it listens"));
        (0..2_000).for_each(|_| assert_eq!(client.reply(), "OK", "{appendfsync}"));
        assert_eq!(node.info("evicted_keys"), "0", "{appendfsync}");
    }
}
