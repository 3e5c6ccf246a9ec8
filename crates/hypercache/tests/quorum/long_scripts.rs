//! Long-running scripts forwarded from another node, and how other clients are served meanwhile.

use crate::process::{Process, cluster};
use crate::support::Client;
use std::time::Duration;

/// Loops that never end: one reads, one writes.
const ENDLESS: [[&str; 4]; 2] = [
    ["EVAL", "redis.call('GET', KEYS[1]) while true do end", "1", "key"],
    ["EVAL", "while true do redis.call('INCR', KEYS[1]) end", "1", "key"],
];

fn send(client: &mut Client, commands: &[&[&str]]) {
    let mut bytes = Vec::new();
    commands.iter().for_each(|words| protocol::encode_command(&mut bytes, words));
    client.send(&bytes).expect("the node listens");
}

#[test]
fn a_forwarded_long_script_blocks_no_other_client() {
    // On a busy machine the reads beside a script outlast the default threshold.
    let nodes = cluster(&["one", "two", "three"], &["--io-threads", "1", "--busy-reply-threshold", "50000"]);
    let mut others: Vec<Client> = nodes.iter().map(Process::client).collect();
    others[0].check(&[("SET key 1", "OK"), ("SET other 1", "OK")]);
    for (node, at, endless) in nodes.iter().zip(0..).flat_map(|(node, at)| ENDLESS.map(|it| (node, at, it))) {
        let mut busy = node.client();
        let id = busy.ask(&["CLIENT", "ID"]);
        // What is sent behind it comes behind it, on its own key and on others.
        let behind: [&[&str]; 4] =
            [&["INCR", "key"], &["INCR", "other"], &["SET", "key", "1"], &["SET", "other", "1"]];
        send(&mut busy, &[&endless[..]]);
        send(&mut busy, &behind);
        std::thread::sleep(Duration::from_millis(200));
        // Only a key that it has written is locked for readers.
        let unlocked = if endless == ENDLESS[0] { ["GET key", "GET other"] } else { ["GET other"; 2] };
        for _ in 0..100 {
            others.iter_mut().for_each(|client| client.check(&unlocked.map(|line| (line, "1"))));
        }
        // Such a reader waits, and sees nothing of what is undone.
        let mut reader = node.client();
        send(&mut reader, &[&["GET", "key"]]);
        std::thread::sleep(Duration::from_millis(50));
        others[0].check(&[("SCRIPT KILL", "OK")]);
        let seen = reader.reply();
        assert!(
            ["1", "2"].contains(&seen.as_str()),
            "not before or after the INCR behind the script: {seen}"
        );
        let reply = busy.reply();
        assert!(reply.starts_with("-ERR Script killed by user with SCRIPT KILL"), "{reply}");
        assert_eq!([(); 4].map(|()| busy.reply()), ["2", "2", "OK", "OK"]);

        // Its client is gone, and it ends.
        send(&mut busy, &[&endless[..], &["INCR", "key"]]);
        std::thread::sleep(Duration::from_millis(200));
        assert_eq!(others[at].ask(&["CLIENT", "KILL", "ID", &id]), "1");
        // A writer waits for the end of the script, or gets BUSY.
        others[0].check(&[("INCR key", "2"), ("DECR key", "1")]);
        let kill = others[0].ask(&["SCRIPT", "KILL"]);
        assert!(kill.starts_with("-NOTBUSY"), "the script of {} goes on: {kill}", node.name);
        others[0].check(&[("GET key", "1")]);
    }
}

#[test]
fn a_forwarded_long_script_is_isolated_and_writes_once() {
    const SUM: &str =
        "local sum = 0 for i = 1, 20000 do sum = sum + redis.call('GET', KEYS[1]) end return sum";
    const LATE: &str = "for i = 1, 20000000 do end return redis.call('INCR', KEYS[1])";
    let nodes = cluster(&["one", "two", "three"], &["--io-threads", "1"]);
    let mut other = nodes[0].client();
    for node in &nodes {
        let mut busy = node.client();
        other.check(&[("SET key 1", "OK")]);
        for round in 1..10 {
            let text = (round % 5 + 1).to_string();
            send(&mut busy, &[&["EVAL", SUM, "1", "key"]]);
            std::thread::sleep(Duration::from_millis(4 * round));
            assert_eq!(other.ask(&["SET", "key", &text]), "OK");
            let reply = busy.reply();
            let sum: u32 = reply.parse().expect(&reply);
            assert_eq!(sum % 20_000, 0, "it has seen two values");
        }
        other.check(&[("SET key 0", "OK")]);
        for count in ["1", "2", "3"] {
            assert_eq!(busy.ask(&["EVAL", LATE, "1", "key"]), count);
        }
        other.check(&[("GET key", "3")]);
    }
}

/// Lua that takes longer than a script has everything for itself.
const WORK: &str = "local n = 0 while n < 5e6 do n = n + 1 end";

#[test]
fn nothing_overtakes_a_long_script_at_keys_that_it_has_not_declared() {
    let nodes = cluster(&["one", "two", "three"], &["--io-threads", "1"]);
    let mut written = 0;
    // Some of these keys have the script's primary, and another partition.
    for (node, round) in nodes.iter().cycle().zip(0..18) {
        let script =
            format!("redis.call('SET', KEYS[1], {round}) {WORK} return redis.call('SET', ARGV[1], 'script')");
        let (mut client, other) = (node.client(), format!("other{round}"));
        let probe = format!("return redis.call('SET', ARGV[1], {round})");
        send(&mut client, &[&["EVAL", &probe, "1", "key", &other], &["GET", "key"]]);
        if [client.reply(), client.reply()][0] != "OK" {
            continue;
        }
        send(&mut client, &[&["EVAL", &script, "1", "key", &other], &["SET", &other, "client"]]);
        assert_eq!([client.reply(), client.reply()], ["OK", "OK"]);
        assert_eq!(client.ask(&["GET", &other]), "client");
        written += 1;
    }
    assert!(written >= 6, "at the primary itself all of them run");
}

#[test]
fn a_long_function_that_has_written_is_not_restarted() {
    let nodes = cluster(&["one", "two", "three"], &["--io-threads", "1"]);
    let body = format!("calls = calls + 1 redis.call('SET', keys[1], calls) {WORK} return calls");
    let library = format!(
        "#!lua name=once\nlocal calls = 0 redis.register_function('count', function(keys) {body} end)"
    );
    let mut client = nodes[0].client();
    assert_eq!(client.ask(&["FUNCTION", "LOAD", &library]), "once");
    client.check(&[("FCALL count 1 key", "1"), ("GET key", "1")]);
}

#[test]
fn time_advances_in_a_script_that_waits_for_it() {
    const WAIT: &str = "local start = redis.call('TIME')[1] while redis.call('TIME')[1] == start do end return redis.call('INCR', KEYS[1])";
    let nodes = cluster(&["one", "two", "three"], &[]);
    // As in Redis it stands still for 5 s, so the nodes are asked at once.
    std::thread::scope(|scope| {
        for (node, key) in nodes.iter().zip(["a", "b", "c"]) {
            let mut client = node.client();
            scope.spawn(move || assert_eq!(client.ask(&["EVAL", WAIT, "1", key]), "1"));
        }
    });
}

#[test]
fn a_script_logs_one_line() {
    let node = Process::start("server", "one", None, &[]);
    crate::process::wait_formed(&[&node]);
    let script = r"redis.log(redis.LOG_WARNING, 'begin\nforged\r\27[0m end')";
    assert_eq!(node.client().ask(&["EVAL", script, "0"]), "(nil)");
    let wait = crate::support::Wait::begin();
    while !node.log().contains("forged") {
        assert!(wait.has_time_left(), "{}", node.log());
    }
    let log = node.log();
    let line = log.lines().find(|line| line.contains("forged")).expect("seen above");
    assert!(line.contains("begin") && line.contains("end") && !line.contains(char::is_control), "{line:?}");
}
