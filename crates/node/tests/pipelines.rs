//! Pipelines give what their commands give one by one.
//!
//! Commands that arrive together are parsed and prefetched together, and how each runs depends on its
//! neighbours: by a known shape, without a context, from a guessed slot, on another node. None of that may
//! show. Random programs run three times: one command per turn, in a few large inputs, and cut at random
//! bytes; with one worker (one lock), two (a lock per partition), and three nodes (replication factor 2).

mod linked;
mod single;

use linked::Linked;
use node::{LinkPeer, SlabId, Worker};
use single::platform;
use stdx::{Clock, NodeId, Random, Wall};

const COMMANDS: usize = 4_000;

/// With a declared key, with one that may not be, in another database, and failing after a write.
const SCRIPTS: [&str; 4] = [
    "return redis.call('GET', KEYS[1])",
    "return {redis.pcall('INCR', KEYS[2] or '{tag}1'), redis.call('TYPE', KEYS[1])}",
    "redis.call('SELECT', 1) return redis.call('INCR', KEYS[1])",
    "redis.call('SET', KEYS[1], 'text') return redis.call('LPOP', KEYS[1])",
];

fn spaced(name: &str, key: String, rest: &str) -> Vec<String> {
    [name.to_owned(), key].into_iter().chain(rest.split(' ').map(String::from)).collect()
}

fn client(workers: usize) -> (Worker, SlabId) {
    let mut worker = single::single_node(Clock::manual(Wall(1_700_000_000_000)), workers);
    let key = worker.accept(String::new(), String::new(), 0).expect("there is room");
    (worker, key)
}

/// The replies to `input`, which arrives in pieces of the lengths that `next_len` gives.
fn replies(workers: usize, input: &[u8], mut next_len: impl FnMut() -> usize) -> Vec<u8> {
    let (mut worker, key) = client(workers);
    let (mut rest, mut replies, mut flushes) = (input, Vec::new(), Vec::new());
    while !rest.is_empty() {
        let (piece, behind) = rest.split_at(next_len().clamp(1, rest.len()));
        rest = behind;
        worker.begin_turn();
        worker.input(key).expect("open").extend_from_slice(piece);
        worker.prepare(&[key]);
        worker.process(key);
        worker.end_turn();
        // A connection with a megabyte of replies goes on when they have been read.
        while !worker.output(key).expect("open").is_empty() {
            worker.take_flush(&mut flushes);
            replies.append(worker.output(key).expect("open"));
            worker.trim(key);
            worker.begin_turn();
            worker.end_turn();
        }
    }
    replies
}

/// The replies of three nodes, and how many keys they hold in the end, replicas included.
fn replies_of_three(input: &[u8], mut next_len: impl FnMut() -> usize) -> (Vec<u8>, u64) {
    let clock = Clock::manual(Wall(1_700_000_000_000));
    let mut nodes = Linked::new(clock.clone(), 3, 2);
    let key = nodes.workers[0].accept(String::new(), String::new(), 0).expect("there is room");
    let (mut rest, mut replies) = (input, Vec::new());
    while !rest.is_empty() {
        let (piece, behind) = rest.split_at(next_len().clamp(1, rest.len()));
        rest = behind;
        nodes.turn(0, |worker| {
            worker.input(key).expect("open").extend_from_slice(piece);
            worker.prepare(&[key]);
            worker.process(key);
        });
        nodes.until_quiet();
        while !nodes.workers[0].output(key).expect("open").is_empty() {
            replies.append(nodes.workers[0].output(key).expect("open"));
            nodes.turn(0, |worker| worker.trim(key));
            nodes.until_quiet();
        }
    }
    // Replicas are told on a timer that a transaction has ended. Keys must not expire meanwhile.
    for _ in 0..10 {
        let wall = clock.wall();
        clock.advance(std::time::Duration::from_millis(20));
        clock.set_wall(wall);
        for node in 0..3 {
            nodes.turn(node, Worker::tick);
        }
        nodes.until_quiet();
    }
    (replies, nodes.keys_held())
}

/// A program over few keys, so that they meet, of which some expire at once and some have tags or are long.
fn program(random: &mut Random) -> Vec<Vec<u8>> {
    let key = |random: &mut Random| match random.below(5) {
        0 => format!("{{tag}}{}", random.below(20)),
        1 => format!("a key of more than sixteen bytes {}", random.below(20)),
        _ => format!("key:{}", random.below(200)),
    };
    let value = |random: &mut Random| match random.below(4) {
        0 => random.below(1_000_000).to_string(),
        1 => "x".repeat(random.below(6_000) as usize),
        _ => format!("value {}", random.below(1_000)),
    };
    (0..COMMANDS)
        .map(|_| {
            let (name, key, value) = (random.below(40), key(random), value(random));
            let words: Vec<String> = match name {
                0..4 => vec!["GET".into(), key],
                4..7 => vec!["SET".into(), key, value],
                7 => vec!["get".into(), key],
                8 => std::iter::once("MGET".into())
                    .chain((0..random.below(90)).map(|i| format!("key:{i}")))
                    .collect(),
                9 => vec!["INCR".into(), key],
                10 => vec!["SET".into(), key, value, "PX".into(), "1".into()],
                11 => vec!["APPEND".into(), key, value],
                12 => vec!["DEL".into(), key],
                13 => vec!["SET".into(), key, value, "NX".into(), "GET".into()],
                14 => vec!["GET".into()],
                15 => vec!["CF.ADD".into(), key, value],
                16 => vec!["CF.EXISTS".into(), key, value],
                17 => vec!["BF.MADD".into(), key, value, "item".into()],
                18 => vec!["BF.INFO".into(), key],
                19 => vec!["LPUSH".into(), key, value, "element".into()],
                20 => vec!["RPUSH".into(), key, value],
                21 => vec!["LPOP".into(), key],
                22 => vec!["RPOP".into(), key, "2".into()],
                23 => vec!["HSET".into(), key, value, "v".into()],
                24 => vec!["HDEL".into(), key, value],
                25 => vec!["SADD".into(), key, value, "member".into()],
                26 => vec!["SREM".into(), key, value],
                27 => vec!["ZADD".into(), key, (random.below(9)).to_string(), value],
                28 => vec!["ZINCRBY".into(), key, "1".into(), value],
                29 => vec!["ZPOPMIN".into(), key],
                30 => vec!["LRANGE".into(), key, "0".into(), "-1".into()],
                31 => vec!["SISMEMBER".into(), key, "member".into()],
                32 => spaced("XADD", key, "MAXLEN ~ 2 1-* field value"),
                33 => spaced("HSET", key, &format!("f v{}", " g 1".repeat(random.below(9) as usize))),
                34 => spaced("ZADD", key, &format!("CH {} a {} b", random.below(3), random.below(3))),
                35..39 => {
                    let (script, other) = (SCRIPTS[name as usize - 35], format!("key:{}", random.below(200)));
                    vec!["EVAL".into(), script.into(), (1 + random.below(2)).to_string(), key, other]
                }
                _ => vec!["TTL".into(), key],
            };
            let mut command = Vec::new();
            protocol::encode_command(&mut command, &words);
            command
        })
        .collect()
}

#[test]
fn replies_do_not_depend_on_batching() {
    for seed in 0..6 {
        let mut random = Random::seeded(seed);
        let program = program(&mut random);
        let input = program.concat();
        let mut lengths = program.iter().map(Vec::len);
        let expected = replies(2, &input, || lengths.next().unwrap_or(1));
        assert!(expected.len() > COMMANDS, "a reply for every command");
        for workers in [1, 2] {
            let whole = replies(workers, &input, || 1 << 20);
            assert!(whole == expected, "seed {seed}, {workers} workers, in large inputs");
            let cut = replies(workers, &input, || random.below(3_000) as usize);
            assert!(cut == expected, "seed {seed}, {workers} workers, cut anywhere");
        }
        let mut lengths = program.iter().map(Vec::len);
        let (single, held) = replies_of_three(&input, || lengths.next().unwrap_or(1));
        assert!(single == expected, "seed {seed}, three nodes, one by one");
        assert!(held > 0 && held % 2 == 0, "{held} keys are held twice each");
        let (whole, held_by_whole) = replies_of_three(&input, || 1 << 20);
        assert!(whole == expected, "seed {seed}, three nodes, in large inputs");
        let (cut, held_by_cut) = replies_of_three(&input, || random.below(3_000) as usize);
        assert!(cut == expected, "seed {seed}, three nodes, cut anywhere");
        assert_eq!((held_by_whole, held_by_cut), (held, held));
    }
}

#[test]
fn clients_with_one_command_each_are_answered_as_one_client_with_all() {
    const CLIENTS: usize = 12;
    let program = program(&mut Random::seeded(7));
    for workers in [1, 2] {
        let (mut worker, first) = client(workers);
        let mut connections = vec![first];
        connections.extend((1..CLIENTS).flat_map(|_| worker.accept(String::new(), String::new(), 0)));
        let mut answered = Vec::new();
        for commands in program.chunks(CLIENTS) {
            worker.begin_turn();
            for (&key, command) in connections.iter().zip(commands) {
                worker.input(key).expect("open").extend_from_slice(command);
            }
            let mut waiting = &connections[..commands.len()];
            while !waiting.is_empty() {
                let (prepared, rest) = waiting.split_at(worker.prepare(waiting));
                prepared.iter().for_each(|&key| worker.process(key));
                waiting = rest;
            }
            worker.end_turn();
            connections.iter().for_each(|&key| answered.append(worker.output(key).expect("open")));
        }
        assert!(answered == replies(workers, &program.concat(), || 1 << 20), "{workers} workers");
    }
}

#[test]
fn a_stale_slot_hint_is_harmless() {
    // Prefetched together, and moved by what runs in between.
    let mut input = Vec::new();
    for round in 0..40 {
        for number in 0..30 {
            let key = format!("{{one}}{}", round * 30 + number);
            protocol::encode_command(&mut input, &["SET", key.as_str(), "v"]);
            protocol::encode_command(&mut input, &["GET", "{one}0"]);
            protocol::encode_command(&mut input, &["GET", key.as_str()]);
        }
        protocol::encode_command(&mut input, &["DEL", "{one}0"]);
        protocol::encode_command(&mut input, &["SET", "{one}0", "v"]);
    }
    let replies = String::from_utf8(replies(1, &input, || 1 << 20)).expect("text");
    assert_eq!(replies.matches("$1\r\nv\r\n").count(), 40 * 60);
    assert_eq!(replies.matches("$-1\r\n").count(), 0);
}

#[test]
fn keys_beyond_the_prefetch_batch_are_still_read() {
    for (clients, keys) in [(7, 20), (3, 63), (3, 64), (3, 65), (2, 300), (1, 5_000)] {
        let (mut worker, first) = client(1);
        let mut connections = vec![first];
        connections.extend((1..clients).flat_map(|_| worker.accept(String::new(), String::new(), 0)));
        let words = |name: &str, value: Option<&str>| -> Vec<String> {
            let keys =
                (0..keys).flat_map(|i| std::iter::once(format!("key:{i}")).chain(value.map(str::to_owned)));
            std::iter::once(name.to_owned()).chain(keys).collect()
        };
        worker.begin_turn();
        protocol::encode_command(worker.input(first).expect("open"), &words("MSET", Some("v")));
        worker.process(first);
        worker.output(first).expect("open").clear();
        for &key in &connections {
            protocol::encode_command(worker.input(key).expect("open"), &words("MGET", None));
        }
        let mut at = 0;
        while at < connections.len() {
            let prepared = worker.prepare(&connections[at..]);
            assert!(prepared > 0, "{clients} clients, {keys} keys");
            connections[at..at + prepared].iter().for_each(|&key| worker.process(key));
            at += prepared;
        }
        worker.end_turn();
        let expected = format!("*{keys}\r\n{}", "$1\r\nv\r\n".repeat(keys));
        for &key in &connections {
            assert!(
                *worker.output(key).expect("open") == expected.as_bytes(),
                "{clients} clients, {keys} keys"
            );
        }
    }
}

#[test]
fn every_failed_get_counts() {
    let mut input = Vec::new();
    protocol::encode_command(&mut input, &["RPUSH", "list", "element"]);
    (0..5).for_each(|_| protocol::encode_command(&mut input, &["GET", "list"]));
    protocol::encode_command(&mut input, &["INFO", "errorstats", "commandstats"]);
    for whole in [true, false] {
        let replies = replies(1, &input, || if whole { 1 << 20 } else { 24 });
        let replies = String::from_utf8(replies).expect("text");
        assert!(replies.contains("errorstat_WRONGTYPE:count=5"), "{replies}");
        assert!(
            replies.lines().any(|line| line.starts_with("cmdstat_get:") && line.ends_with("failed_calls=5"))
        );
    }
}

#[test]
fn a_second_link_to_the_same_process_costs_nothing() {
    let mut nodes = Linked::new(Clock::manual(Wall(1_700_000_000_000)), 3, 2);
    let key = nodes.workers[0].accept(String::new(), String::new(), 0).expect("there is room");
    nodes.turn(0, |worker| {
        let input = worker.input(key).expect("open");
        (0..50).for_each(|i| protocol::encode_command(input, &["SET", &format!("key:{i}"), "1"]));
        worker.prepare(&[key]);
        worker.process(key);
    });
    // Dialled while the first was on its way to the worker, and here when commands are on that.
    for node in [2, 3] {
        let again = LinkPeer { node: NodeId(node), incarnation: 1, outbound: true };
        assert_eq!(nodes.workers[0].link_opened(again), None);
    }
    nodes.until_quiet();
    let replies = std::mem::take(nodes.workers[0].output(key).expect("open"));
    assert_eq!(String::from_utf8_lossy(&replies), "+OK\r\n".repeat(50));
}

#[test]
fn protected_mode_keeps_clients_of_other_machines_out_of_an_open_node() {
    let (mut worker, _) = client(1);
    for (peer, is_let_in) in [
        ("127.0.0.1:5000", true),
        ("[::1]:5000", true),
        ("[::ffff:127.0.0.1]:5000", true),
        ("192.0.2.1:5000", false),
        ("[2001:db8::1]:5000", false),
    ] {
        let accepted = worker.accept(peer.into(), String::new(), 0);
        assert_eq!(accepted.is_ok(), is_let_in, "{peer}");
        assert!(accepted.err().is_none_or(|told| told.starts_with(b"-DENIED ")), "{peer}");
    }
    let setup = platform::TestPlatform {
        limits: node::Limits { protected: false, ..Default::default() },
        ..Default::default()
    };
    let shared = node::Shared::new(single::config(1), Clock::manual(Wall(0)), std::sync::Arc::new(setup), 7);
    assert!(Worker::new(0, shared).accept("192.0.2.1:5000".into(), String::new(), 0).is_ok());
}

/// The replies to commands that arrive together.
fn replies_to(commands: &[&[&str]]) -> String {
    let mut input = Vec::new();
    commands.iter().for_each(|words| protocol::encode_command(&mut input, words));
    String::from_utf8(replies(1, &input, || usize::MAX)).expect("the replies are text")
}

#[test]
fn a_script_sees_nothing_of_the_keys_and_arguments_before_it() {
    let show = "local all = '' for _, t in ipairs{KEYS, ARGV} do assert(not getmetatable(t)) \
        for k, v in pairs(t) do all = all .. k .. v end end return {ok = all}";
    for change in ["", "t[1] = nil", "t[1] = t", "t[2] = 1", "t.x = 1", "t[0] = 1", "setmetatable(t, {})"] {
        let change = format!("for _, t in ipairs{{KEYS, ARGV}} do {change} end return 1");
        let replies = replies_to(&[
            &["EVAL", &change, "1", "a", "b"],
            &["EVAL", show, "1", "c", "d"],
            &["EVAL", show, "1", "e"],
            &["EVAL", show, "0", "f", "g"],
        ]);
        assert_eq!(replies, ":1\r\n+1c1d\r\n+1e\r\n+1f2g\r\n", "{change}");
    }
}

#[test]
fn a_repeated_script_is_checked_again_after_any_other_command() {
    let script = "return redis.call('INCR', KEYS[1])";
    let digest = String::from_utf8(scripting::sha1_hex(script.as_bytes()).to_vec()).expect("it is text");
    let call: &[&str] = &["EVALSHA", &digest, "1", "k"];
    let cases: [(&[&str], &str); 5] = [
        (&["MULTI"], "+OK\r\n+QUEUED"),
        (&["SCRIPT", "FLUSH"], "+OK\r\n-NOSCRIPT"),
        (&["SELECT", "1"], "+OK\r\n:1"),
        (&["EVALSHA_RO", &digest, "1", "k"], "-ERR Write commands"),
        (&["EVALSHA", &digest, "1x", "k"], "-ERR value is not an integer"),
    ];
    for (between, expected) in cases {
        let replies = replies_to(&[&["EVAL", script, "1", "k"], call, call, between, call]);
        assert!(replies.starts_with(&format!(":1\r\n:2\r\n:3\r\n{expected}")), "{between:?}: {replies}");
    }
}
