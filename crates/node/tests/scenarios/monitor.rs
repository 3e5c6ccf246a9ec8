//! MONITOR: a client sees what other clients of its node send, whichever worker serves them.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// What a listener has seen, without the times.
fn seen(cluster: &mut Cluster, client: ClientId) -> Vec<String> {
    cluster.run(Duration::from_millis(30));
    let mut lines = Vec::new();
    while let Some(value) = cluster.reply(client) {
        let line = text(&value);
        lines.push(line.split_once('[').map_or(line.clone(), |(_, rest)| format!("[{rest}")));
    }
    lines
}

#[test]
fn commands_of_one_node_are_shown() {
    for workers in [1, 2] {
        let mut cluster = Cluster::settled(Setup { workers, ..Setup::default() });
        let keys = [0, 1, 2].map(|node| cluster.key_on(node, "key"));
        let (listener, client, other) = (cluster.connect(0), cluster.connect(0), cluster.connect(1));
        cluster.check(listener, "MONITOR", "OK");
        for key in &keys {
            cluster.check(client, &format!("SET {key} v"), "OK");
            cluster.check(other, &format!("GET {key}"), "\"v\"");
        }
        cluster.check(client, "SELECT 3", "OK");
        cluster.check(client, "CONFIG GET nosuch", "[]");
        cluster.check(client, "GET", "-ERR wrong number of arguments for 'get' command");
        cluster.check(client, "MULTI", "OK");
        cluster.check(client, "INCR n", "QUEUED");
        cluster.check(client, "MONITOR", "QUEUED");
        cluster.check(client, "EXEC", "[(1) -ERR MONITOR isn't allowed for DENY BLOCKING client]");
        let lines: Vec<String> = seen(&mut cluster, listener)
            .into_iter()
            .map(|line| {
                let (from, words) = line.split_once("] ").expect("from whom, and what");
                format!("{} {words}", &from[1..2])
            })
            .collect();
        let mut expected: Vec<String> = keys.iter().map(|key| format!("0 \"SET\" \"{key}\" \"v\"")).collect();
        expected.extend(
            ["3 \"SELECT\" \"3\"", "3 \"MULTI\"", "3 \"INCR\" \"n\"", "3 \"EXEC\""].map(String::from),
        );
        assert_eq!(lines, expected);
        let refused = "-ERR Replica can't interact with the keyspace";
        cluster.check(listener, &format!("GET {}", keys[0]), refused);
        cluster.check(listener, "RESET", "RESET");
        cluster.check(client, "PING", "PONG");
        assert!(seen(&mut cluster, listener).is_empty(), "it listens no longer");
        cluster.check(listener, &format!("GET {}", keys[0]), "\"v\"");
    }
}

/// How often a node says that each of these commands has run, and how often it has failed.
fn calls<const N: usize>(
    cluster: &mut Cluster,
    client: ClientId,
    names: [&str; N],
) -> [Option<(u64, u64)>; N] {
    let info = text(&cluster.call(client, "INFO commandstats"));
    names.map(|name| {
        let (_, line) = info.split_once(&format!("cmdstat_{name}:"))?;
        let number = |what: &str| {
            let (_, rest) = line.split_once(what)?;
            rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
        };
        Some((number("calls=")?, number("failed_calls=")?))
    })
}

#[test]
fn commands_of_scripts_and_transactions_are_shown_and_counted() {
    let mut cluster = Cluster::settled(Setup { workers: 1, ..Setup::default() });
    let key = cluster.key_on(0, "key");
    let (listener, client) = (cluster.connect(0), cluster.connect(0));
    cluster.check(listener, "MONITOR", "OK");
    let script: &[u8] = b"redis.call('SET', KEYS[1], 'v') redis.pcall('LPUSH', KEYS[1], 'v') return 1";
    cluster.send_words(client, &[b"EVAL", script, b"1", key.as_bytes()]);
    assert_eq!(text(&cluster.wait(client)), "(1)");
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, &format!("SET {key} w"), "QUEUED");
    cluster.check(client, "PING", "QUEUED");
    cluster.check(client, "EXEC", "[OK PONG]");
    let lines = seen(&mut cluster, listener);
    let commands = lines.iter().map(|line| line.split('"').nth(1).unwrap_or_default());
    assert_eq!(commands.collect::<Vec<_>>(), ["EVAL", "SET", "LPUSH", "MULTI", "SET", "PING", "EXEC"]);
    assert_eq!(lines[1], format!("[0 lua] \"SET\" \"{key}\" \"v\""));
    let counted = calls(&mut cluster, client, ["eval", "set", "lpush", "ping", "exec", "get"]);
    assert_eq!(counted, [Some((1, 0)), Some((2, 0)), Some((1, 1)), Some((1, 0)), Some((1, 0)), None]);
}

/// The names of the commands that a listener has seen.
fn names(cluster: &mut Cluster, listener: ClientId) -> String {
    let lines = seen(cluster, listener);
    lines.iter().map(|line| line.split('"').nth(1).unwrap_or_default()).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_calls_of_a_script_come_before_the_next_command_of_its_client() {
    let script = "EVAL redis.call('incr',KEYS[1])redis.call('decr',KEYS[2]) 2 @ %";
    let cases = [
        ("SCRIPT; GET @; SCRIPT; PING", "EVAL incr decr GET EVAL incr decr PING"),
        ("MULTI; SCRIPT; GET @; SCRIPT; EXEC; PING", "MULTI EVAL incr decr GET EVAL incr decr EXEC PING"),
        ("MULTI; EVAL ( 1 @; ECHO a; SCRIPT; GET %; EXEC", "MULTI EVAL ECHO EVAL incr decr GET EXEC"),
        ("EVAL ( 1 @; PING; SCRIPT; PING", "EVAL PING EVAL incr decr PING"),
    ];
    let mut cluster = Cluster::settled(Setup::default());
    let (listener, client) = (cluster.connect(0), cluster.connect(0));
    cluster.check(listener, "MONITOR", "OK");
    let keys = [0, 1, 2].map(|node| cluster.key_on(node, "key"));
    for (first, second) in [(0, 0), (1, 1), (0, 1), (1, 2)] {
        for (pipeline, expected) in cases {
            let pipeline =
                pipeline.replace("SCRIPT", script).replace('@', &keys[first]).replace('%', &keys[second]);
            pipeline.split("; ").for_each(|command| cluster.send(client, command));
            pipeline.split("; ").for_each(|_| drop(cluster.wait(client)));
            assert_eq!(names(&mut cluster, listener), expected, "{pipeline}");
        }
    }
}

#[test]
fn the_calls_of_a_restarted_script_are_shown_and_counted_once() {
    let mut cluster = Cluster::settled(Setup::default());
    let (listener, clients) = (cluster.connect(0), [0, 1].map(|node| cluster.connect(node)));
    let keys = [0, 1].map(|node| cluster.key_on(node, "key"));
    cluster.check(listener, "MONITOR", "OK");
    for _ in 0..20 {
        // Each takes the key of its own node first, so that one has to give way.
        for (node, client) in clients.into_iter().enumerate() {
            let script = "redis.call('incr',KEYS[1])redis.call('decr',ARGV[1])";
            cluster.send(client, &format!("EVAL {script} 1 {} {}", keys[node], keys[1 - node]));
        }
        for client in clients {
            assert_eq!(text(&cluster.wait(client)), "nil");
        }
        assert_eq!(names(&mut cluster, listener), "EVAL incr decr");
    }
    let infos = clients.map(|client| text(&cluster.call(client, "INFO transactions")));
    assert!(infos.iter().any(|info| info.contains("retries:") && !info.contains("retries:0")), "{infos:?}");
    for client in clients {
        assert_eq!(calls(&mut cluster, client, ["incr", "decr"]), [Some((20, 0)); 2]);
    }
}

/// The database and the name in each line that a pipeline causes.
fn shown_for(cluster: &mut Cluster, pipeline: &str) -> String {
    let (listener, client) = (cluster.connect(0), cluster.connect(0));
    cluster.check(listener, "MONITOR", "OK");
    pipeline.split("; ").for_each(|line| cluster.send(client, line));
    pipeline.split("; ").for_each(|_| drop(cluster.wait(client)));
    let short = |line: &String| format!("{}:{}", &line[1..2], line.split('"').nth(1).unwrap());
    seen(cluster, listener).iter().map(short).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_commands_of_an_aborted_exec_are_not_shown() {
    let mut cluster = Cluster::settled(Setup::default());
    for key in [0, 1, 2].map(|node| cluster.key_on(node, "key")) {
        for queued in [format!("GET {key}"), "MSET a 1 b 2 c 3; PING".to_owned(), "EVAL return 0".to_owned()]
        {
            let pipeline = format!("WATCH {key}; SET {key} 1; MULTI; {queued}; EXEC; LPOP missing 2");
            assert_eq!(shown_for(&mut cluster, &pipeline), "0:WATCH 0:SET 0:MULTI 0:EXEC 0:LPOP");
        }
    }
}

#[test]
fn a_write_that_its_full_primary_refuses_is_not_shown() {
    let limited = Some((1, 1 << 30, store::eviction::Policy::NoEviction));
    let mut cluster = Cluster::settled(Setup { limited, copies: 1, ..Setup::default() });
    cluster.nodes[1].allocated.store(2 << 30, std::sync::atomic::Ordering::Relaxed);
    super::latency::let_memory_count(&mut cluster);
    let [here, full] = [0, 1].map(|node| cluster.key_on(node, "k"));
    let pipeline =
        format!("SET {full} 1; INCR {here}; MSET {here} 1 {full} 1; MULTI; SET {full} 1; EXEC; DEL {full}");
    assert_eq!(shown_for(&mut cluster, &pipeline), "0:INCR 0:MULTI 0:EXEC 0:DEL");
}

#[test]
fn a_select_in_a_multi_shows_from_its_own_line_on() {
    let shown = shown_for(&mut Cluster::settled(Setup::default()), "MULTI; GET k; SELECT 3; SET k 1; EXEC");
    assert_eq!(shown, "0:MULTI 0:GET 3:SELECT 3:SET 3:EXEC");
}
