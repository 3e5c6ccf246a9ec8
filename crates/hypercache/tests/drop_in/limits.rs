//! Requests with very many arguments, and the errors at the limits.

use crate::process::{Process, wait_until};
use crate::{has, ready, start};

#[test]
fn more_than_a_million_arguments_are_forwarded_queued_and_replicated() {
    // Members repeat, because a busy machine takes too long to store a million.
    let members: Vec<String> = (0..1_000).map(|member| format!("m{member}")).collect();
    let members = members.iter().cycle().take(1_100_000).map(String::as_str);
    let command: Vec<&str> = ["SADD", "s"].into_iter().chain(members).collect();
    let flags = ["--forward-timeout-ms", "60000", "--lease-ms", "10000", "--partitions", "1"];
    let first = start(&flags);
    let mut client = ready(&first);
    client.check(&[("MULTI", "OK")]);
    assert_eq!(client.ask(&command), "QUEUED");
    client.check(&[("DEL s", "QUEUED"), ("EXEC", "1000 1")]);

    let second = Process::start("server", "b", Some(&first), &flags);
    wait_until(&second, |node| node.status()["settled"] == true && node.status()["members"][1].is_object());
    let mut client = ready(&second);
    assert_eq!(client.ask(&command), "1000");
    client.check(&[("WAIT 1 0", "1")]);
}

#[test]
fn limits_say_their_names_and_a_count_allocates_nothing() {
    let node = start(&["--client-query-buffer-limit", "1mb"]);
    for (request, limit) in
        [("*2147483648\r\n", "2147483647 arguments"), ("*1\r\n$536870913\r\n", "proto-max-bulk-len")]
    {
        let mut client = ready(&node);
        client.send(request.as_bytes()).expect("it reads");
        has(&client.reply(), limit);
    }
    let mut client = node.client();
    let half = "x".repeat(600_000);
    client.check(&[("MULTI", "OK")]);
    assert_eq!(client.ask(&["SET", "k", &half]), "QUEUED");
    has(&client.ask(&["SET", "k", &half]), "client-query-buffer-limit");

    let mut client = node.client();
    client.send(b"PING\r\n*2147483647\r\n$4\r\nSADD\r\n").expect("it reads");
    assert_eq!(client.reply(), "PONG");
    let info = node.client().ask(&["INFO", "memory"]);
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse::<u64>().ok());
    assert!(used.is_some_and(|bytes| bytes < 100 << 20), "{info}");
}
