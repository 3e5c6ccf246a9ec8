//! Values that move in parts: commands give what they give in one step, and no failure leaves a part behind.

use crate::harness::client::{ClientId, code, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;
use store::eviction::Policy;

const PART_BYTES: usize = 64;

/// How a value `@` gets its element `#`, how it is read, and commands that make `TO` of it and of `MORE`.
const TYPES: &[(&str, &str, &[&str])] = &[
    ("APPEND @ abc#", "GET @", &["BITOP XOR TO @ MORE", "BITOP NOT TO @", "LCS @ MORE LEN"]),
    (
        "HSET @ f# #|HEXPIREAT @ 9000000# FIELDS 1 f#",
        "HMGET @ f100 f399|HLEN @|HEXPIRETIME @ FIELDS 1 f100",
        &[],
    ),
    ("RPUSH @ #", "LRANGE @ 0 -1|LPUSH @ x", &["SORT @ DESC STORE TO"]),
    ("SADD @ m#", "SORT @ ALPHA", &["SUNIONSTORE TO @ MORE", "SDIFFSTORE @ @ MORE", "SINTERCARD 2 @ MORE"]),
    (
        "ZADD @ # m#",
        "ZRANGE @ 0 -1 WITHSCORES",
        &[
            "ZUNIONSTORE TO 2 @ MORE WEIGHTS 2 3",
            "ZRANGESTORE TO @ 5 -5",
            "ZRANGESTORE TO @ 1 0",
            "ZINTER 2 @ MORE",
        ],
    ),
    (
        "XADD @ #-1 f v|XGROUP CREATE @ g 0|XREADGROUP GROUP g c STREAMS @ >",
        "XRANGE @ - +|XPENDING @ g|XINFO GROUPS @",
        &[],
    ),
    (
        "JSON.SET @ $ {\"a\":[],\"s\":\"\"} NX|JSON.ARRAPPEND @ $.a [#]|JSON.STRAPPEND @ $.s \"é#\"",
        "JSON.ARRPOP @ $.a|JSON.GET @",
        &[],
    ),
    ("BF.ADD @ #", "BF.ADD @ x|DUMP @", &[]),
    ("CF.ADD @ #", "CF.DEL @ 100|DUMP @", &[]),
];
const FOR_ALL: &[&str] = &[
    "RENAME @ TO",
    "RENAME @ MORE",
    "RENAMENX @ MORE",
    "RENAME @ @",
    "COPY @ TO DB 1",
    "MOVE @ 1",
    "MULTI|COPY @ TO|RENAME TO MORE|COPY MORE TO|EXEC",
    "EVAL return(redis.call('rename',KEYS[1],KEYS[2])) 2 @ TO",
];

fn in_parts(setup: Setup) -> Cluster {
    let cluster = Cluster::settled(setup);
    cluster.nodes.iter().for_each(|node| node.shared.set_part_bytes(PART_BYTES));
    cluster
}

fn run(cluster: &mut Cluster, client: ClientId, commands: &str) -> Vec<String> {
    commands.split('|').for_each(|command| cluster.send(client, command));
    commands.split('|').map(|_| text(&cluster.wait(client))).collect()
}

fn fill(add: &str, key: &str, numbers: std::ops::Range<usize>) -> String {
    numbers
        .map(|number| add.replace('@', key).replace('#', &number.to_string()))
        .collect::<Vec<_>>()
        .join("|")
}

fn unfinished_bytes(cluster: &mut Cluster, node: usize) -> u64 {
    let client = cluster.connect(node);
    let info = text(&cluster.call(client, "INFO transactions"));
    info.lines()
        .find_map(|line| line.strip_prefix("transaction_staged_bytes:")?.parse().ok())
        .expect("INFO has it")
}

/// The replies of every command, and the keys afterwards.
fn transcript(mut cluster: Cluster, tag: &str) -> Vec<Vec<String>> {
    let client = cluster.connect(0);
    let [key, more, to] = [0, 1, 2].map(|node| format!("{tag}{}", cluster.key_on(node, "key")));
    let mut all = Vec::new();

    for (add, read, commands) in TYPES {
        let made = format!(
            "FLUSHALL|SELECT 2|{}|{}|EXPIREAT {key} 9000000000|TAG.ADD {key} t",
            fill(add, &key, 100..400),
            fill(add, &more, 300..500)
        );
        run(&mut cluster, client, &made);
        for command in commands.iter().chain(FOR_ALL) {
            run(
                &mut cluster,
                client,
                &format!(
                    "SELECT 1|FLUSHDB|SELECT 0|FLUSHDB|SELECT 2|COPY {key} {key} DB 0|COPY {more} {more} DB 0|SELECT 0"
                ),
            );
            let command = command
                .replace('@', &key)
                .replace(" MORE", &format!(" {more}"))
                .replace(" TO", &format!(" {to}"));
            let mut seen = run(&mut cluster, client, &command);
            assert!(seen.iter().all(|reply| !reply.contains("ERR")), "{command}: {seen:?}");
            for (db, name) in [(0, &key), (0, &more), (0, &to), (1, &key), (1, &to)] {
                seen.extend(run(
                    &mut cluster,
                    client,
                    &format!("SELECT {db}|EXPIRETIME @|TAG.LIST @|{read}").replace('@', name),
                ));
            }
            seen.insert(0, command);
            all.push(seen);
        }
    }
    cluster.run(Duration::from_millis(100));
    assert!((0..3).all(|node| unfinished_bytes(&mut cluster, node) == 0));
    all
}

#[test]
fn every_type_and_command_gives_in_parts_what_it_gives_in_one_step() {
    for tag in ["", "{together}"] {
        let whole = transcript(Cluster::settled(Setup::default()), tag);
        for (seen, expected) in transcript(in_parts(Setup::default()), tag).iter().zip(&whole) {
            assert_eq!(seen, expected);
        }
    }
}

/// Loses the coordinator, the source or the destination at every stage of a RENAME.
fn check_failures() {
    let mut interrupted = 0;
    for seed in 0..60 {
        let cluster = &mut in_parts(Setup { seed, ..Setup::default() });
        let (from, to, client) = (cluster.key_on(1, "from"), cluster.key_on(2, "to"), cluster.connect(0));
        run(cluster, client, &fill("RPUSH @ #", &from, 100..200));
        let list = run(cluster, client, &format!("LRANGE {from} 0 -1")).remove(0);
        cluster.send(client, &format!("RENAME {from} {to}"));
        (0..seed * 3).for_each(|_| cluster.round());
        interrupted += usize::from(unfinished_bytes(cluster, 2) > 0);
        let is_acknowledged = cluster.reply(client).is_some();
        let lost = seed as usize % 3;
        cluster.nodes[lost].paused = true;
        cluster.fail_over(lost);
        cluster.restart(lost);
        (cluster.control.plans, cluster.control.coordinates) = (true, true);
        cluster.take_back(lost);
        cluster.until_settled();
        cluster.run(Duration::from_secs(2));
        let client = cluster.connect(0);
        let seen = run(cluster, client, &format!("EXISTS {from} {to}|LRANGE {from} 0 -1|LRANGE {to} 0 -1"));
        assert!(
            seen[0] == "(1)" && (seen[2] == list || seen[1] == list && !is_acknowledged),
            "seed {seed}: {seen:?}"
        );
        assert!((0..3).all(|node| unfinished_bytes(cluster, node) == 0), "seed {seed}");
    }
    assert!((10..55).contains(&interrupted), "{interrupted} were interrupted");
}

#[test]
fn a_failure_leaves_a_renamed_value_whole_under_one_key() {
    check_failures();
    for bug in ["stage-without-replicas", "keep-what-was-staged"] {
        assert!(stdx::planted::fails_with(bug, check_failures), "{bug}");
    }
}

#[test]
fn a_result_that_cannot_fit_is_refused_before_anything_changes() {
    for policy in [Policy::NoEviction, Policy::parse("allkeys-lru").unwrap()] {
        let cluster = &mut Cluster::settled(Setup {
            nodes: 1,
            copies: 1,
            limited: Some((0, 20_000_000, policy)),
            ..Setup::default()
        });
        let client = cluster.connect(0);
        run(
            cluster,
            client,
            "SET small 1|SETRANGE large 12000000 x|BF.RESERVE grows 0.0001 1000 EXPANSION 30000",
        );
        let items: Vec<_> = (0..1_100).map(|item| item.to_string()).collect();
        for command in [
            "COPY large to",
            "BITOP NOT to large",
            "SETRANGE large 30000000 x",
            "SETBIT to 240000000 1",
            "BITFIELD to SET u8 240000000 1",
            "BF.RESERVE to 0.01 30000000",
            "CF.RESERVE to 30000000",
            &format!("BF.MADD grows {}", items.join(" ")),
        ] {
            assert_eq!(code(&cluster.call(client, command)), "OOM", "{command}");
            assert_eq!(run(cluster, client, "DBSIZE|STRLEN large"), ["(3)", "(12000001)"], "{command}");
        }
        for call in ["call", "pcall"] {
            let script = format!("redis.call('del','small') return redis.{call}('copy','large','to')");
            cluster.send_words(client, &[b"EVAL", script.as_bytes(), b"0"]);
            assert_eq!(code(&cluster.wait(client)), "OOM", "{script}");
            cluster.check(client, "DBSIZE", "(3)");
        }
        run(cluster, client, "MULTI|DEL small|BITOP NOT to large");
        assert_eq!(code(&cluster.call(client, "EXEC")), "OOM");
        cluster.check(client, "DBSIZE", "(3)");
        assert_eq!(run(cluster, client, "MULTI|RENAME large to|EXEC|STRLEN to")[3], "(12000001)");
    }
}

#[test]
fn a_script_moves_a_large_value_in_a_loop() {
    let cluster = &mut in_parts(Setup::default());
    let (key, client) = (cluster.key_on(1, "key"), cluster.connect(0));
    cluster.call(client, &format!("SETRANGE {key} 999 x"));
    let script = b"for i=1,8 do redis.call('move',KEYS[1],i%2) redis.call('select',i%2) end return redis.call('strlen',KEYS[1])";
    cluster.send_words(client, &[b"EVAL", script, b"1", key.as_bytes()]);
    assert_eq!(text(&cluster.wait(client)), "(1000)");
}

fn limited(policy: &str) -> Cluster {
    let limited = Some((0, 8_000_000, Policy::parse(policy).unwrap()));
    Cluster::settled(Setup { nodes: 2, limited, others_limit: 8_000_000, ..Setup::default() })
}

#[test]
fn a_loop_of_copies_evicts_nothing() {
    for (bytes, error) in [(500_000, ""), (1_200_000, "OOM")] {
        let cluster = &mut limited("allkeys-lru");
        let (from, to, client) = (cluster.key_on(0, "from"), cluster.key_on(1, "to"), cluster.connect(0));
        run(cluster, client, &format!("{}|SETRANGE {from} {bytes} x", fill("SET k# v", "", 0..100)));
        let script =
            b"for i=1,50 do redis.call('rename',KEYS[1],KEYS[2]) redis.call('rename',KEYS[2],KEYS[1]) end";
        cluster.send_words(client, &[b"EVAL", script, b"2", from.as_bytes(), to.as_bytes()]);
        assert_eq!(code(&cluster.wait(client)), error);
        cluster.check(client, "DBSIZE", "(101)");
    }
}

#[test]
fn the_second_copy_of_a_renamed_value_refuses_no_other_write() {
    let cluster = &mut limited("noeviction");
    let [client, other] = [0, 0].map(|node| cluster.connect(node));
    run(cluster, client, "SETRANGE filler 5500000 x|SETRANGE from 1500000 x");
    cluster.send(client, "RENAME from to");
    let reply = loop {
        cluster.check(other, "SET small 1", "OK");
        if let Some(reply) = cluster.reply(client) {
            break reply;
        }
    };
    assert_eq!(text(&reply), "OK");
}
