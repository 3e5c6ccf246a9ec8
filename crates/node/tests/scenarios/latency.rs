//! What the operator sees is what the client got: latency from arrival to reply, and the node that caused it.

use crate::harness::client::{ClientId, text};
use crate::harness::http::{ADDRESS, HttpRequest};
use crate::harness::{Cluster, Setup};
use commands::latency::Phase;
use protocol::Value;
use std::sync::atomic::Ordering;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(150);

/// An entry of `SLOWLOG GET -1 WITHPHASES`.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) command: String,
    pub(super) addr: String,
    name: String,
    ms: i64,
    /// Its longest phase and its slowest node.
    cause: String,
}

/// A node's slow log, oldest first.
pub(super) fn slow_log(cluster: &mut Cluster, node: usize) -> Vec<Entry> {
    fn list(value: &Value) -> &[Value] {
        let Value::Array(items) = value else { panic!("{value:?}") };
        items
    }
    let string = |value: &Value| String::from_utf8_lossy(value.as_bytes().unwrap()).into_owned();
    let client = cluster.connect(node);
    let reply = cluster.call(client, "SLOWLOG GET -1 WITHPHASES");
    let entries = list(&reply).iter().rev().map(list).map(|fields| {
        let (phases, rest) = list(&fields[6]).split_at(2 * Phase::ALL.len());
        let longest = phases.chunks(2).max_by_key(|pair| pair[1].as_integer()).unwrap();
        Entry {
            command: list(&fields[3]).iter().map(string).collect::<Vec<_>>().join(" "),
            addr: string(&fields[4]),
            name: string(&fields[5]),
            ms: fields[2].as_integer().unwrap() / 1_000,
            cause: format!("{} {}", string(&longest[0]), string(&rest[1])),
        }
    });
    entries.collect()
}

fn causes(cluster: &mut Cluster, node: usize) -> Vec<String> {
    slow_log(cluster, node).iter().map(|entry| format!("{}: {}", entry.command, entry.cause)).collect()
}

fn cluster_with(setup: Setup) -> (Cluster, ClientId) {
    let mut cluster = Cluster::settled(setup);
    cluster.net.fixed_delay = Some(Duration::from_micros(50));
    let client = cluster.connect(0);
    (cluster, client)
}

fn key_with(cluster: &Cluster, primary: usize, replica: usize) -> String {
    let mut keys = (0..1_000).map(|number| format!("k{number}"));
    keys.find(|key| cluster.primary_of(key) == primary && cluster.replicas_of(key) == [replica]).unwrap()
}

/// Allocations outside the data count against `maxmemory` once they have lasted for two seconds.
pub(super) fn let_memory_count(cluster: &mut Cluster) {
    let usual = std::mem::replace(&mut cluster.round_max, Duration::from_millis(5));
    cluster.run(Duration::from_millis(2_500));
    cluster.round_max = usual;
}

fn p99_ms(cluster: &Cluster) -> f64 {
    cluster.nodes[0].shared.requests_info().latency.percentiles_us[1] / 1_000.0
}

fn pause(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].paused = true;
    cluster.run(PAUSE);
    cluster.nodes[node].paused = false;
}

fn call_during_pause(cluster: &mut Cluster, client: ClientId, node: usize, lines: &[&str]) {
    lines.iter().for_each(|line| cluster.send(client, line));
    pause(cluster, node);
    for line in lines {
        assert!(!matches!(cluster.wait(client), Value::Error(_)), "{line}");
    }
}

/// A cluster in which node 1 has taken 110 ms to execute a request of a client of node 0, with `{}` for its key.
/// Execution takes no time here, so the clock jumps at each reading in turn, until that falls into the command.
fn after_slow_execution(lines: &[&str], command: &str) -> Cluster {
    let attempt = |reading| {
        let (mut cluster, client) = cluster_with(Setup { workers: 1, ..Setup::default() });
        let key = key_with(&cluster, 1, 2);
        let other = cluster.key_on(2, "other");
        cluster.check(client, "CLIENT SETNAME shop", "OK");
        cluster.nodes[0].shared.stats().reset();
        cluster.nodes[1].paused = true;
        lines
            .iter()
            .for_each(|line| cluster.send(client, &line.replace("{}", &key).replace("OTHER", &other)));
        cluster.run(Duration::from_millis(2));
        cluster.nodes[1].paused = false;
        cluster.clock.advance_at_reading(reading, Duration::from_millis(110));
        cluster.run_worker(1, 0);
        lines.iter().for_each(|_| drop(cluster.wait(client)));
        cluster.run(Duration::from_millis(5));
        let mut all = cluster.nodes.iter().flat_map(|node| node.shared.stats().commands());
        all.any(|stats| stats.name == command && stats.usec == 110_000).then_some(cluster)
    };
    (1..12).find_map(attempt).expect("one reading ends the command")
}

#[test]
fn a_slow_forwarded_command_is_logged_with_its_client_and_counted_where_it_ran() {
    // GET takes the fast path on both nodes.
    for command in ["sort", "get"] {
        let mut cluster = after_slow_execution(&[&format!("{command} {{}}")], command);
        let figures = cluster.nodes.iter().map(|node| node.shared.info());
        let figures: Vec<_> = figures.map(|it| (it.stats.commands_processed, it.requests.executed)).collect();
        assert_eq!(figures, [(1, 0), (0, 1), (0, 0)]);
        assert!(p99_ms(&cluster) >= 110.0);
        let [entry] = &slow_log(&mut cluster, 0)[..] else { panic!("one entry for {command}") };
        assert!(entry.command.starts_with(command) && (110..115).contains(&entry.ms), "{entry:?}");
        assert_eq!([&entry.addr, &entry.name, &entry.cause], ["127.0.0.1:9", "shop", "execution node-2"]);
        assert!(slow_log(&mut cluster, 1).is_empty());
        let there = cluster.connect(1);
        assert!(
            text(&cluster.call(there, "INFO commandstats"))
                .contains(&format!("cmdstat_{command}:calls=0,usec=110000,"))
        );
        assert!(
            text(&cluster.call(there, "INFO requests")).contains(&format!("calls_for_peers_{command}:1\r"))
        );
    }
}

#[test]
fn a_slow_command_of_a_forwarded_multi_is_logged_in_place_of_exec() {
    let mut cluster = after_slow_execution(&["MULTI", "GET {}", "SORT {}", "EXEC"], "sort");
    let key = key_with(&cluster, 1, 2);
    assert_eq!(causes(&mut cluster, 0), [format!("SORT {key}: execution node-2")]);
}

#[test]
fn a_slow_command_of_a_transaction_is_logged_and_counted_where_it_ran() {
    for (lines, request) in [
        (&["MULTI", "SORT {}", "SET OTHER v", "EXEC"][..], "exec"),
        (&["EVAL return(redis.call('SORT',KEYS[1])) 2 {} OTHER"], "eval"),
        (&["SORT {} STORE OTHER"], "sort"),
    ] {
        let mut cluster = after_slow_execution(lines, "sort");
        let there = cluster.nodes[1].shared.stats().commands();
        let there: Vec<_> = there.iter().map(|it| (it.name, it.calls_for_peers, it.usec)).collect();
        assert_eq!(there, [(request, 1, 110_000)]);
        let here = cluster.nodes[0].shared.info();
        assert_eq!(here.requests.executed + 1, here.stats.commands_processed);
        let logged = causes(&mut cluster, 0);
        assert!(
            logged[0].starts_with("SORT") && logged.iter().all(|it| it.ends_with("execution node-2")),
            "{logged:?}"
        );
    }
}

#[test]
fn the_doctor_names_a_pausing_primary_or_replica() {
    for (primary, replica, phase, finding) in [
        (2, 1, "node", "1. 3 requests waited for node-3 "),
        (0, 2, "replica", "1. 3 requests waited for the replica on node-3 "),
        (1, 2, "replica", "1. 3 requests waited for the replica on node-3 "),
    ] {
        let (mut cluster, client) = cluster_with(Setup::default());
        let set = format!("SET {} v", key_with(&cluster, primary, replica));
        for _ in 0..3 {
            call_during_pause(&mut cluster, client, 2, &[&set]);
            cluster.check(client, &set, "OK");
            cluster.run(Duration::from_millis(100));
        }
        assert!((150.0..190.0).contains(&p99_ms(&cluster)));
        let report = text(&cluster.call(client, "LATENCY DOCTOR"));
        assert!(report.contains(finding) && !report.contains("\n2. "), "{report}");
        assert_eq!(causes(&mut cluster, 0), vec![format!("{set}: {phase} node-3"); 3]);
        let round_trips = cluster.nodes[0].shared.requests_info().round_trips;
        let slow: Vec<_> =
            round_trips.iter().map(|(node, it)| (&node[..], it.percentiles_us[1] > 20_000.0)).collect();
        assert_eq!(slow, [("node-2", false), ("node-3", true)]);
        let there = cluster.connect(2);
        assert!(text(&cluster.call(there, "LATENCY DOCTOR")).contains("This node stalled 3 times"));
        cluster.call(client, "LATENCY RESET");
        assert!(!text(&cluster.call(client, "LATENCY DOCTOR")).contains("requests waited"));
    }
}

#[test]
fn a_paused_node_does_not_blame_its_replica() {
    for (primary, blamed) in [(1, &["node-2"][..]), (0, &[])] {
        let (mut cluster, client) = cluster_with(Setup::default());
        cluster.net.stall(2, primary, true);
        cluster.send(client, &format!("SET {} v", key_with(&cluster, primary, 2)));
        cluster.run(Duration::from_millis(3));
        cluster.net.stall(2, primary, false);
        pause(&mut cluster, primary);
        cluster.wait(client);
        let delays = cluster.nodes[0].shared.requests_info().delays;
        assert_eq!(delays.iter().map(|delay| &delay.node).collect::<Vec<_>>(), blamed);
        assert!(p99_ms(&cluster) >= 150.0);
    }
}

#[test]
fn a_pipeline_is_logged_under_the_command_that_held_it_up() {
    for value in ["v".to_owned(), "v".repeat(5_000)] {
        let (mut cluster, client) = cluster_with(Setup::default());
        let [quick, slow] = [1, 2].map(|replica| key_with(&cluster, 0, replica));
        let get = format!("GET {{{quick}}}other");
        let sets = [&quick, &slow].map(|key| format!("SET {key} {value}"));
        call_during_pause(&mut cluster, client, 2, &[&sets[0], &get, &sets[1], &get, &get, &sets[0], "TIME"]);
        let latency = cluster.nodes[0].shared.requests_info().latency;
        assert!(latency.count == 7 && latency.percentiles_us[0] > 140_000.0, "{latency:?}");
        let entries = slow_log(&mut cluster, 0);
        assert!(
            matches!(&entries[..], [it] if it.command.starts_with(&format!("SET {slow} v"))),
            "{entries:?}"
        );
    }
}

#[test]
fn a_transaction_waits_for_a_node_and_others_for_its_locks() {
    for primary in [0, 1] {
        let (mut cluster, client) = cluster_with(Setup::default());
        let key = key_with(&cluster, primary, 1 - primary);
        cluster.nodes[2].paused = true;
        for line in ["MULTI", &format!("INCR {key}"), &format!("INCR {}", key_with(&cluster, 2, 1)), "EXEC"] {
            cluster.send(client, line);
        }
        cluster.run(Duration::from_millis(5));
        let other = cluster.connect(0);
        call_during_pause(&mut cluster, other, 2, &[&format!("INCR {key}")]);
        assert_eq!(
            causes(&mut cluster, 0),
            ["EXEC: node node-3".to_owned(), format!("INCR {key}: lock node-{}", primary + 1)]
        );
    }
}

#[test]
fn a_transaction_names_the_replica_of_a_participant() {
    for [first, second] in [[(0, 2), (1, 0)], [(0, 1), (1, 2)], [(1, 0), (1, 2)]] {
        let (mut cluster, client) = cluster_with(Setup::default());
        let mset = format!(
            "MSET {} v {} v",
            key_with(&cluster, first.0, first.1),
            key_with(&cluster, second.0, second.1)
        );
        call_during_pause(&mut cluster, client, 2, &[&mset]);
        assert_eq!(causes(&mut cluster, 0), [format!("{mset}: replica node-3")]);
    }
}

#[test]
fn a_slow_disk_is_named() {
    for primary in [0, 1] {
        let cluster = Cluster::empty(Setup { keeps: true, ..Setup::default() });
        let disk = cluster.nodes[primary].book.clone().unwrap();
        disk.awaits_sync.store(true, Ordering::Relaxed);
        let mut cluster = cluster.settle();
        let client = cluster.connect(0);
        disk.is_stuck.store(true, Ordering::Relaxed);
        let set = format!("SET {} v", key_with(&cluster, primary, 2));
        cluster.send(client, &set);
        cluster.run(PAUSE);
        disk.is_stuck.store(false, Ordering::Relaxed);
        cluster.wait(client);
        assert_eq!(causes(&mut cluster, 0), [format!("{set}: disk node-{}", primary + 1)]);
    }
}

#[test]
fn waiting_for_data_is_no_latency() {
    let (mut cluster, client) = cluster_with(Setup::default());
    let writer = cluster.connect(2);
    for key in [cluster.key_on(0, "list"), cluster.key_on(1, "list")] {
        cluster.check(client, &format!("BLPOP {key} 0.1"), "nil");
        cluster.send(client, &format!("BLPOP {key} 0"));
        cluster.send(client, "PING");
        cluster.run(PAUSE);
        cluster.check(writer, &format!("RPUSH {key} v"), "(1)");
        cluster.wait(client);
        cluster.wait(client);
    }
    cluster.call(client, "WAIT 2 100");
    assert_eq!(cluster.nodes[0].shared.requests_info().latency.count, 7);
    assert!(p99_ms(&cluster) < 10.0 && slow_log(&mut cluster, 0).is_empty());
}

#[test]
fn client_pause_is_time_in_the_queue_and_makes_no_command_slow() {
    let (mut cluster, client) = cluster_with(Setup::default());
    cluster.check(client, "CLIENT PAUSE 150 WRITE", "OK");
    let request = HttpRequest::call(&cluster, 0, "default", &[b"SET", b"k", b"v"]);
    cluster.check(client, "SET k v", "OK");
    cluster.until("the call is answered", |_| request.reply().is_some());
    cluster.check(client, "SET k v", "OK");
    let queue_ms = cluster.nodes[0].shared.requests_info().phase_nanos[Phase::Queue as usize] / 1_000_000;
    assert!((2 * 140..2 * 205).contains(&queue_ms), "{queue_ms}");
    let report = text(&cluster.call(client, "LATENCY DOCTOR"));
    assert!(
        report.contains("No request waited 20ms")
            && report.contains(&format!("p99 {:.2}ms", p99_ms(&cluster))),
        "{report}"
    );
    assert!(slow_log(&mut cluster, 0).is_empty());
}

#[test]
fn during_an_upgrade_the_primary_is_named_and_no_new_frame_is_sent() {
    let (mut cluster, client) = cluster_with(Setup { is_upgrading: true, ..Setup::default() });
    let set = format!("SET {} v", key_with(&cluster, 1, 2));
    call_during_pause(&mut cluster, client, 2, &[&set]);
    assert_eq!(causes(&mut cluster, 0), [format!("{set}: node node-2")]);
    assert!(cluster.nodes[0].shared.requests_info().round_trips.is_empty());
}

#[test]
fn a_write_that_its_full_primary_refuses_counts_as_rejected() {
    let limited = Some((1, 1 << 30, store::eviction::Policy::NoEviction));
    let (mut cluster, client) = cluster_with(Setup { limited, copies: 1, ..Setup::default() });
    cluster.nodes[1].allocated.store(2 << 30, Ordering::Relaxed);
    let_memory_count(&mut cluster);
    let [here, there] = [0, 1].map(|node| cluster.key_on(node, "k"));
    for line in [format!("SET {there} v"), format!("LPUSH {there} v"), format!("MSET {here} v {there} v")] {
        assert!(text(&cluster.call(client, &line)).starts_with("-OOM"));
    }
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, &format!("INCR {there}"), "QUEUED");
    assert!(text(&cluster.call(client, "EXEC")).starts_with("-EXECABORT"));
    ["set", "lpush", "mset", "exec"].iter().for_each(|name| assert_only_rejected(&cluster, name, 1));
}

fn assert_only_rejected(cluster: &Cluster, name: &str, count: u64) {
    let all = cluster.nodes[0].shared.stats().commands();
    let it = all.iter().find(|it| it.name == name).unwrap();
    assert_eq!(
        (it.rejected_calls, it.calls, it.failed_calls, it.histogram.len()),
        (count, 0, 0, 0),
        "{name}"
    );
}

#[test]
fn a_write_that_its_store_refuses_counts_as_rejected() {
    let (mut cluster, client) = cluster_with(Setup::default());
    cluster.call(client, "STORE CREATE small MAXMEMORY 1mb");
    cluster.check(client, "SELECT small", "OK");
    for node in [0, 1] {
        let set = format!("SET {} {}", cluster.key_on(node, "k"), "v".repeat(2 << 20));
        assert!(text(&cluster.call(client, &set)).starts_with("-OOM"));
    }
    assert_only_rejected(&cluster, "set", 2);
}

/// Reads a key as `GET /api/cache` does.
fn http_get(cluster: &mut Cluster, key: &str) {
    if cluster.nodes[0].shared.read_now_for(ADDRESS.parse().ok(), 0, key.as_bytes()).is_none() {
        let request = HttpRequest::call(cluster, 0, "default", &[b"GET", key.as_bytes()]);
        cluster.until("the call is answered", |_| request.reply().is_some());
    }
}

#[test]
fn a_request_to_the_cache_api_reaches_monitor_keymiss_and_the_slow_log() {
    let (mut cluster, monitor) = cluster_with(Setup::default());
    let key = cluster.key_on(0, "k");
    cluster.clock.advance_at_reading(2, Duration::from_millis(30));
    http_get(&mut cluster, &key);
    let [entry] = &slow_log(&mut cluster, 0)[..] else { panic!("one entry") };
    assert_eq!((entry.ms, &entry.addr[..], &entry.name[..]), (30, ADDRESS, "http"));

    cluster.check(monitor, "MONITOR", "OK");
    http_get(&mut cluster, &key);
    assert!(text(&cluster.wait(monitor)).ends_with(&format!(r#"[0 {ADDRESS}] "GET" "{key}""#)));
    cluster.close(monitor);

    let subscriber = cluster.connect(0);
    cluster.check(subscriber, "CONFIG SET notify-keyspace-events Em", "OK");
    cluster.call(subscriber, "SUBSCRIBE __keyevent@0__:keymiss");
    http_get(&mut cluster, &key);
    assert!(text(&cluster.wait(subscriber)).contains(&key));
}

#[test]
fn a_request_that_starts_again_counts_its_hits_and_misses_once() {
    let script = "EVAL for\ti=1,3\tdo\tredis.call('GET',ARGV[i])end 0 {a} {c} {b}";
    for events in ["E", "Em"] {
        let (mut cluster, client) = cluster_with(Setup::default());
        cluster.net.fixed_delay = Some(Duration::from_millis(1));
        let subscriber = cluster.connect(0);
        cluster.check(client, &format!("CONFIG SET notify-keyspace-events {events}"), "OK");
        cluster.call(subscriber, "SUBSCRIBE __keyevent@0__:keymiss");
        let [a, b, c, d] =
            [(0, "a"), (1, "b"), (0, "c"), (1, "d")].map(|(node, name)| cluster.key_on(node, name));
        for (line, hits, misses) in [
            ("MGET {a} {b} {c}", 2, 1),
            ("EXISTS {a} {b} {d}", 2, 1),
            (script, 2, 1),
            ("XREAD BLOCK 20 STREAMS {c} {d} 0 0", 0, 4),
        ] {
            cluster.nodes.iter().for_each(|node| node.shared.stats().reset());
            cluster.check(client, &format!("MSET {a} 1 {b} 2"), "OK");
            cluster.call(
                client,
                &line.replace("{a}", &a).replace("{b}", &b).replace("{c}", &c).replace("{d}", &d),
            );
            cluster.run(Duration::from_millis(60));
            let all = cluster.nodes.iter().map(|node| node.shared.info().stats);
            let sums = all.fold((0, 0), |sum, it| (sum.0 + it.keyspace_hits, sum.1 + it.keyspace_misses));
            assert_eq!(sums, (hits, misses), "{line}");
            let raised = std::iter::from_fn(|| cluster.reply(subscriber)).count() as u64;
            assert_eq!(raised, if events == "Em" { misses } else { 0 }, "{line}");
        }
    }
}

#[test]
fn a_node_that_is_failed_over_is_named() {
    for (command, primary, replica, phase) in
        [("INCR", 0, 2, "replica"), ("INCR", 1, 2, "replica"), ("GET", 2, 1, "node")]
    {
        let (mut cluster, client) = cluster_with(Setup::default());
        let line = format!("{command} {}", key_with(&cluster, primary, replica));
        cluster.nodes[2].paused = true;
        cluster.send(client, &line);
        cluster.run(PAUSE);
        cluster.fail_over(2);
        cluster.wait(client);
        assert_eq!(causes(&mut cluster, 0), [format!("{line}: {phase} node-3")]);
    }
}

#[test]
fn a_wait_within_the_timeout_of_a_blocked_client_is_no_latency() {
    let (mut cluster, client) = cluster_with(Setup::default());
    let pop = format!("BLPOP {} {} 0.3", cluster.key_on(1, "list"), cluster.key_on(2, "list"));
    call_during_pause(&mut cluster, client, 2, &[&pop]);
    assert!(p99_ms(&cluster) < 10.0 && slow_log(&mut cluster, 0).is_empty());
}
