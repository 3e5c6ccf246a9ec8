//! Keyspace events: a subscriber on any node gets the events of keys on every node.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// Messages that a subscriber has got, as `event key` or `channel message`.
fn heard(cluster: &mut Cluster, client: ClientId) -> Vec<String> {
    cluster.run(Duration::from_millis(30));
    let mut messages = Vec::new();
    while let Some(value) = cluster.reply(client) {
        messages.push(text(&value).replace("__keyevent@0__:", ""));
    }
    messages
}

fn message(event: &str, key: &str) -> String {
    format!("[\"pmessage\" \"*\" \"{event}\" \"{key}\"]")
}

#[test]
fn writes_keep_their_shortcuts_until_a_subscriber_of_their_events_is_confirmed() {
    let mut cluster = Cluster::settled(Setup::default());
    let [writer, listener] = [0, 1].map(|node| cluster.connect(node));
    cluster.check(writer, "CONFIG SET notify-keyspace-events EA", "OK");
    let transactions_of_a_pipeline = |cluster: &mut Cluster| {
        let count =
            |cluster: &Cluster| cluster.nodes[0].shared.stats().total(node::stats::Counter::Transactions);
        let before = count(cluster);
        (0..50).for_each(|number| cluster.send(writer, &format!("SET key{number} v")));
        (0..50).for_each(|_| assert_eq!(text(&cluster.wait(writer)), "OK"));
        count(cluster) - before
    };
    cluster.run(Duration::from_millis(1_100));
    assert_eq!(transactions_of_a_pipeline(&mut cluster), 0);
    cluster.call(listener, "PSUBSCRIBE __keyevent@*__:expired");
    assert_eq!(transactions_of_a_pipeline(&mut cluster), 0);
    cluster.check(writer, "SET short v PX 1", "OK");
    cluster.run(Duration::from_millis(200));
    assert_eq!(heard(&mut cluster, listener).len(), 1);

    cluster.call(listener, "SUBSCRIBE __keyevent@0__:set");
    assert!(transactions_of_a_pipeline(&mut cluster) > 0);
    assert_eq!(heard(&mut cluster, listener).len(), 50);
    cluster.close(listener);
    cluster.run(Duration::from_millis(100));
    assert_eq!(transactions_of_a_pipeline(&mut cluster), 0);
}

#[test]
fn a_subscription_in_multi_is_confirmed_once_the_other_nodes_raise_its_events() {
    let mut cluster = Cluster::settled(Setup::default());
    let [writer, local, listener] = [0, 1, 1].map(|node| cluster.connect(node));
    cluster.check(writer, "CONFIG SET notify-keyspace-events EA", "OK");
    cluster.run(Duration::from_millis(1_100));
    for command in ["HELLO 3", "MULTI", "PSUBSCRIBE *"] {
        cluster.call(listener, command);
    }
    cluster.net.stall(1, 0, true);
    cluster.send(listener, "EXEC");
    cluster.run(Duration::from_millis(30));
    ["PUBLISH early 1", "PUBLISH early 2"].into_iter().for_each(|command| cluster.send(local, command));
    assert!(heard(&mut cluster, listener).is_empty(), "neither the reply nor a message before it");
    cluster.net.stall(1, 0, false);
    assert!(text(&cluster.wait(listener)).contains("psubscribe"));
    let key = cluster.key_on(0, "k");
    cluster.check(writer, &format!("SET {key} v"), "OK");
    let heard = heard(&mut cluster, listener);
    assert_eq!(heard, [message("early", "1"), message("early", "2"), message("set", &key)]);
}

#[test]
fn a_subscriber_on_any_node_gets_events_of_every_key() {
    for seed in 0..4 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let admin = cluster.connect(seed as usize % 3);
        cluster.check(admin, "CONFIG SET notify-keyspace-events EA", "OK");
        let listeners: Vec<ClientId> = (0..3).map(|node| cluster.connect(node)).collect();
        for client in &listeners {
            cluster.check(*client, "PSUBSCRIBE *", "[\"psubscribe\" \"*\" (1)]");
        }
        for owner in 0..3 {
            let key = cluster.key_on(owner, "key");
            let client = cluster.connect((owner + 1) % 3);
            let mut expected = Vec::new();
            for (command, events) in [
                (format!("SET {key} v EX 100"), &["set", "expire"][..]),
                (format!("GET {key}"), &[]),
                (format!("SET {key} v NX"), &[]),
                (format!("APPEND {key} more"), &["append"]),
                (format!("PERSIST {key}"), &["persist"]),
                (format!("DEL {key}"), &["del"]),
                (format!("DEL {key}"), &[]),
                (format!("INCR {key}"), &["incrby"]),
                (format!("GETDEL {key}"), &["del"]),
                (format!("RPUSH {key} a b"), &["rpush"]),
                (format!("LPOP {key}"), &["lpop"]),
                (format!("BRPOP {key} 0"), &["rpop", "del"]),
                (format!("HSET {key} f v"), &["hset"]),
                (format!("HDEL {key} f none"), &["hdel", "del"]),
                (format!("SADD {key} a"), &["sadd"]),
                (format!("SPOP {key}"), &["spop", "del"]),
                (format!("ZADD {key} 1 a"), &["zadd"]),
                (format!("ZADD {key} INCR 1 a"), &["zincr"]),
                (format!("ZPOPMIN {key}"), &["zpopmin", "del"]),
                (format!("SETBIT {key} 1 1"), &["setbit"]),
                (format!("PEXPIRE {key} 1"), &["expire"]),
            ] {
                cluster.call(client, &command);
                expected.extend(events.iter().map(|event| message(event, &key)));
            }
            cluster.run(Duration::from_millis(120));
            expected.push(message("expired", &key));
            for client in &listeners {
                assert_eq!(heard(&mut cluster, *client), expected, "seed {seed}");
            }
        }
    }
}

#[test]
fn overwritten_keys_and_changed_fields_emit_events() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener) = (cluster.connect(0), cluster.connect(1));
    let (key, other) = (cluster.key_on(2, "key"), cluster.key_on(1, "other"));
    cluster.check(client, "CONFIG SET notify-keyspace-events Eoc", "OK");
    cluster.call(listener, "PSUBSCRIBE *");
    for (command, events) in [
        (format!("SET {key} 1"), &[][..]),
        (format!("INCR {key}"), &[]),
        (format!("SET {key} 3"), &["overwritten"]),
        (format!("MSETEX 1 {key} 4 EXAT 1"), &["overwritten"]),
        (format!("SET {key} 5"), &[]),
        (format!("HSET {other} a 1 bb 2"), &[]),
        (format!("RENAME {other} {key}"), &["overwritten", "type_changed"]),
    ] {
        cluster.call(client, &command);
        let expected: Vec<String> = events.iter().map(|event| message(event, &key)).collect();
        assert_eq!(heard(&mut cluster, listener), expected, "{command}");
    }
    cluster.check(client, "CONFIG SET notify-keyspace-events Sh", "OK");
    cluster.check(client, &format!("HDEL {key} bb x a"), "(2)");
    let heard = heard(&mut cluster, listener);
    assert!(matches!(&heard[..], [message] if message.contains("hdel|2:bb,1:a")), "{heard:?}");
}

#[test]
fn misses_and_new_keys_emit_events_if_enabled() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener) = (cluster.connect(0), cluster.connect(1));
    cluster.check(client, "CONFIG SET notify-keyspace-events Enm$gxl", "OK");
    cluster.call(listener, "PSUBSCRIBE *");
    for node in 0..3 {
        let key = cluster.key_on(node, "key");
        for (command, events) in [
            (format!("GET {key}"), &["keymiss"][..]),
            (format!("SET {key} v PX 200000"), &["new", "set", "expire"]),
            (format!("SET {key} w KEEPTTL"), &["set"]),
            (format!("GET {key}"), &[]),
            (format!("DEL {key}"), &["del"]),
            (format!("MSETEX 1 {key} v PX 200000"), &["new", "expire", "set"]),
            (format!("DEL {key}"), &["del"]),
            (format!("EVAL redis.call('RPUSH',KEYS[1],'a') 1 {key}"), &["new", "rpush"]),
            (format!("RPOP {key}"), &["rpop", "del"]),
        ] {
            cluster.call(client, &command);
            let expected: Vec<String> = events.iter().map(|event| message(event, &key)).collect();
            assert_eq!(heard(&mut cluster, listener), expected, "{command}");
        }
    }
}

/// The hits and the misses of all nodes.
fn lookups(cluster: &mut Cluster) -> [usize; 2] {
    let infos = [0, 1, 2].map(|node| {
        let client = cluster.connect(node);
        crate::harness::client::text(&cluster.call(client, "INFO stats"))
    });
    ["keyspace_hits:", "keyspace_misses:"].map(|name| {
        let count = |info: &str| {
            info.split_once(name)?.1.split(|it: char| !it.is_ascii_digit()).next()?.parse::<usize>().ok()
        };
        infos.iter().map(|info| count(info).expect("a number")).sum()
    })
}

#[test]
fn every_read_of_a_key_is_a_hit_or_a_miss() {
    // Without events, commands take the fast path.
    for (node, has_events) in [(0, false), (1, false), (0, true), (1, true)] {
        let mut cluster = Cluster::settled(Setup::default());
        let (client, listener) = (cluster.connect(0), cluster.connect(1));
        if has_events {
            cluster.check(client, "CONFIG SET notify-keyspace-events Em", "OK");
        }
        cluster.call(listener, "PSUBSCRIBE *");
        let tag = format!("{{{}}}", cluster.key_on(node, "tag"));
        for (line, hits, misses) in [
            ("RPUSH $list 1", 0, 0),
            ("EXISTS $1 $list $1", 1, 2),
            ("TYPE $1", 0, 1),
            ("TTL $1", 0, 1),
            ("PEXPIRETIME $list", 1, 0),
            ("OBJECT ENCODING $list", 1, 0),
            ("GETEX $1", 0, 1),
            ("GETDEL $1", 0, 1),
            ("BITFIELD $1 GET u8 0", 0, 1),
            ("XACK $1 g 1", 0, 1),
            ("XREAD STREAMS $1 0", 0, 2),
            ("XREAD STREAMS $1 x", 0, 1),
            ("XREADGROUP GROUP g c STREAMS $1 >", 0, 1),
            ("XGROUP CREATE $stream g 0 MKSTREAM", 0, 0),
            ("XREAD STREAMS $stream $1 0 0", 2, 2),
            ("XREADGROUP GROUP g c STREAMS $stream >", 2, 0),
            ("SORT $list BY $*", 1, 1),
            ("SORT_RO $list GET $*", 1, 1),
            ("SET $1 v XX", 0, 0),
            ("GETSET $1 v", 0, 1),
            ("GETDEL $1", 1, 0),
            ("SET $1 v GET", 0, 1),
            ("SET $1 v GET", 1, 0),
        ] {
            let before = lookups(&mut cluster);
            cluster.call(client, &line.replace('$', &tag));
            let events = vec![message("keymiss", &format!("{tag}1")); if has_events { misses } else { 0 }];
            assert_eq!(heard(&mut cluster, listener), events, "{line}");
            assert_eq!(lookups(&mut cluster), [before[0] + hits, before[1] + misses], "{line}");
        }
    }
}

#[test]
fn a_destination_on_another_node_is_no_miss() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener) = (cluster.connect(0), cluster.connect(1));
    cluster.check(client, "CONFIG SET notify-keyspace-events Em", "OK");
    cluster.call(listener, "PSUBSCRIBE *");
    let (from, to) = (cluster.key_on(1, "from"), cluster.key_on(2, "to"));
    for line in ["RENAME $a $b", "COPY $a $b", "SMOVE $a $b m", "SUNIONSTORE $b $a", "MSETNX $a 1 $b 1"] {
        cluster.call(client, &format!("DEL {from} {to}"));
        cluster.check(client, &format!("SADD {from} m"), "(1)");
        cluster.call(client, &line.replace("$a", &from).replace("$b", &to));
        assert_eq!(heard(&mut cluster, listener), [""; 0], "{line}");
    }
    cluster.call(client, &format!("SUNION {from} {to}"));
    assert!(heard(&mut cluster, listener).contains(&message("keymiss", &to)));
}

#[test]
fn a_missing_source_of_a_write_is_one_miss() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener) = (cluster.connect(0), cluster.connect(1));
    cluster.check(client, "CONFIG SET notify-keyspace-events Em", "OK");
    cluster.call(listener, "PSUBSCRIBE *");
    let apart = (cluster.key_on(1, "from"), cluster.key_on(2, "to"));
    for (from, to) in [apart, ("{t}from".to_owned(), "{t}to".to_owned())] {
        for line in [
            "SUNIONSTORE $b $a",
            "ZUNIONSTORE $b 1 $a",
            "ZRANGESTORE $b $a 0 -1",
            "COPY $a $b",
            "BITOP NOT $b $a",
            "SORT $a STORE $b",
            "SORT $a",
        ] {
            cluster.call(client, &line.replace("$a", &from).replace("$b", &to));
            assert_eq!(heard(&mut cluster, listener), [message("keymiss", &from)], "{line} {from}");
        }
        // As in Redis, its destination is a source too.
        cluster.check(client, &format!("PFMERGE {to} {from}"), "OK");
        let mut missed = heard(&mut cluster, listener);
        missed.sort();
        assert_eq!(missed, [message("keymiss", &from), message("keymiss", &to)]);
    }
}

#[test]
fn two_keys_and_transactions_have_their_events() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener) = (cluster.connect(0), cluster.connect(1));
    cluster.check(client, "CONFIG SET notify-keyspace-events KEA", "OK");
    cluster.call(listener, "PSUBSCRIBE __keyevent@0__:*");
    let (a, b) = ("{t}a", "{t}b");
    for command in [
        format!("RPUSH {a} x"),
        format!("LMOVE {a} {b} LEFT RIGHT"),
        format!("RENAME {b} {a}"),
        format!("COPY {a} {b}"),
        "MULTI".to_owned(),
        format!("DEL {a}"),
        format!("SADD {a} 1 2"),
        "EXEC".to_owned(),
        format!("SUNIONSTORE {b} {a}"),
        format!("SDIFFSTORE {b} {a} {a}"),
    ] {
        cluster.call(client, &command);
    }
    let got: Vec<String> = heard(&mut cluster, listener)
        .iter()
        .map(|line| line.replace("[\"pmessage\" \"*\" ", "").replace(['"', ']'], ""))
        .collect();
    assert_eq!(
        got,
        [
            "rpush {t}a",
            "rpush {t}b",
            "lpop {t}a",
            "del {t}a",
            "rename_from {t}b",
            "rename_to {t}a",
            "copy_to {t}b",
            "del {t}a",
            "sadd {t}a",
            "sunionstore {t}b",
            "del {t}b"
        ]
    );
    // Off again: silence.
    cluster.check(client, "CONFIG SET notify-keyspace-events ", "OK");
    cluster.call(client, &format!("SADD {a} 3"));
    assert_eq!(heard(&mut cluster, listener), Vec::<String>::new());
}

#[test]
fn overwriting_an_expired_key_emits_expired() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener) = (cluster.connect(0), cluster.connect(0));
    cluster.check(client, "CONFIG SET notify-keyspace-events Ex", "OK");
    cluster.call(listener, "PSUBSCRIBE *");
    let writes = [("SET", " new"), ("APPEND", " more"), ("INCR", ""), ("DEL", "")];
    for (owner, (name, rest)) in (0..3).cycle().zip(writes.repeat(6)) {
        let key = cluster.key_on(owner, "key");
        cluster.check(client, &format!("SET {key} old PX 1"), "OK");
        cluster.run(Duration::from_millis(2));
        cluster.call(client, &format!("{name} {key}{rest}"));
        assert_eq!(heard(&mut cluster, listener), [message("expired", &key)]);
    }
}

#[test]
fn concurrent_event_settings_converge_on_all_nodes() {
    for seed in 0..8 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let clients = [0, 1, 2].map(|node| cluster.connect(node));
        for (client, letters) in clients.into_iter().zip(["E$", "Eg", "Ex"]) {
            cluster.send(client, &format!("CONFIG SET notify-keyspace-events {letters}"));
        }
        assert_eq!(clients.map(|client| text(&cluster.wait(client))), ["OK"; 3]);
        cluster.run(Duration::from_millis(30));
        cluster.call(clients[0], "PSUBSCRIBE *");
        let told = [0, 1, 2].map(|owner| {
            let key = cluster.key_on(owner, "key");
            cluster.check(clients[1], &format!("SET {key} v PX 1"), "OK");
            cluster.run(Duration::from_millis(120));
            heard(&mut cluster, clients[0]).concat().replace(&key, "")
        });
        assert!(told.iter().all(|one| !one.is_empty() && *one == told[0]), "seed {seed}: {told:?}");
    }
}

#[test]
fn a_member_or_key_that_is_named_like_an_option_does_not_change_the_event() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener) = (cluster.connect(0), cluster.connect(1));
    cluster.check(client, "CONFIG SET notify-keyspace-events Ez", "OK");
    cluster.call(listener, "PSUBSCRIBE *");
    for (command, event) in [
        ("ZADD key NX 1 INCR 2 c", "zadd"),
        ("ZADD key XX INCR 1 c", "zincr"),
        ("ZMPOP 2 key max MIN", "zpopmin"),
    ] {
        cluster.call(client, command);
        assert_eq!(heard(&mut cluster, listener), [message(event, "key")], "{command}");
    }
}

#[test]
fn rename_to_follows_rename_from_wherever_the_keys_are() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    cluster.check(client, "CONFIG SET notify-keyspace-events Eg", "OK");
    let listeners = [0, 1, 2].map(|node| cluster.connect(node));
    for listener in listeners {
        cluster.call(listener, "PSUBSCRIBE *");
    }
    for number in 0..18 {
        let from = cluster.key_on(number % 3, &format!("from{number}"));
        let to = cluster.key_on(number / 3 % 3, &format!("to{number}"));
        // A large value is renamed at its primary, and a small one at the coordinator.
        cluster.call(client, &format!("SETRANGE {from} {} v", number / 9 * 20_000));
        let there_and_back = "redis.call('RENAME',KEYS[1],KEYS[2])redis.call('RENAME',KEYS[2],KEYS[1])";
        cluster.check(client, &format!("EVAL {there_and_back} 2 {from} {to}"), "nil");
        cluster.check(client, &format!("RENAME {from} {to}"), "OK");
        cluster.check(client, &format!("DEL {to}"), "(1)");
        let rename = |from, to| vec![message("rename_from", from), message("rename_to", to)];
        let expected =
            [rename(&from, &to), rename(&to, &from), rename(&from, &to), vec![message("del", &to)]];
        for listener in listeners {
            assert_eq!(heard(&mut cluster, listener), expected.concat());
        }
    }
}

#[test]
fn only_the_renamed_key_waits_for_a_late_rename_from_and_not_for_ever() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let (client, listener) = (cluster.connect(0), cluster.connect(2));
    let (from, to, other) = (cluster.key_on(1, "from"), cluster.key_on(0, "to"), cluster.key_on(0, "other"));
    cluster.check(client, "CONFIG SET notify-keyspace-events Eg", "OK");
    cluster.call(listener, "PSUBSCRIBE *");
    cluster.check(client, &format!("MSET {from} v {other} v"), "OK");
    cluster.net.stall(1, 2, true);
    for command in [format!("RENAME {from} {to}"), format!("DEL {to}"), format!("DEL {other}")] {
        assert!(!cluster.call(client, &command).is_error());
    }
    assert_eq!(heard(&mut cluster, listener), [message("del", &other)]);
    cluster.run(Duration::from_millis(1_200));
    assert_eq!(heard(&mut cluster, listener), [message("rename_to", &to), message("del", &to)]);
}

#[test]
fn sort_over_several_nodes_counts_every_read() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener) = (cluster.connect(0), cluster.connect(1));
    cluster.check(client, "CONFIG SET notify-keyspace-events Em", "OK");
    cluster.call(listener, "PSUBSCRIBE *");
    let (found, missing) = (cluster.key_on(1, "found"), cluster.key_on(2, "missing"));
    cluster.check(client, &format!("RPUSH list {found} {found} {missing}"), "(3)");
    cluster.check(client, &format!("SET {found} 1"), "OK");
    for (line, hits, misses) in [
        ("SORT list BY *", 3, 1),
        ("SORT_RO list BY * GET * GET *", 7, 3),
        ("SORT_RO list ALPHA GET * LIMIT 0 1", 2, 0),
        ("SORT list BY * GET * GET # LIMIT 0 2 STORE out", 4, 2),
    ] {
        let before = lookups(&mut cluster);
        assert!(!cluster.call(client, line).is_error(), "{line}");
        assert_eq!(heard(&mut cluster, listener), vec![message("keymiss", &missing); misses], "{line}");
        assert_eq!(lookups(&mut cluster), [before[0] + hits, before[1] + misses], "{line}");
    }
}

/// Runs each command, and compares the messages that `channel` gets with these `letters`.
fn check_channel(letters: &str, channel: &str, cases: &[(&str, &[&str])]) {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener) = (cluster.connect(0), cluster.connect(1));
    cluster.check(client, &format!("CONFIG SET notify-keyspace-events {letters}"), "OK");
    cluster.call(listener, "PSUBSCRIBE *");
    for (line, events) in cases {
        assert!(!cluster.call(client, line).is_error(), "{line}");
        let expected: Vec<String> = events.iter().map(|event| message(channel, event)).collect();
        assert_eq!(heard(&mut cluster, listener), expected, "{line}");
    }
}

#[test]
fn a_subkey_event_names_a_field_once_for_each_change() {
    check_channel(
        "Sh",
        "__subkeyspace@0__:k",
        &[
            ("HSET k a 1 b 1 a 2", &["hset|1:a,1:b,1:a"]),
            ("HEXPIRE k 100 FIELDS 3 a b a", &["hexpire|1:a,1:b,1:a"]),
            ("HEXPIRE k 200 GT FIELDS 3 a b a", &["hexpire|1:a,1:b"]),
            ("HPERSIST k FIELDS 2 a a", &["hpersist|1:a"]),
            ("HGETEX k EX 100 FIELDS 3 a b a", &["hexpire|1:a,1:b,1:a"]),
            ("HGETEX k PERSIST FIELDS 2 a a", &["hpersist|1:a"]),
            ("HSETEX k EX 100 FIELDS 2 a 1 a 2", &["hset|1:a,1:a", "hexpire|1:a,1:a"]),
            ("HSETEX k PXAT 1 FIELDS 2 a 1 a 2", &["hset|1:a,1:a", "hdel|1:a,1:a"]),
            ("HEXPIRE k 0 FIELDS 2 b b", &["hdel|1:b"]),
        ],
    );
}

#[test]
fn set_with_a_time_in_the_past_only_deletes() {
    check_channel(
        "KAno",
        "__keyspace@0__:k",
        &[
            ("SET k v PXAT 1", &[]),
            ("SET k v", &["new", "set"]),
            ("SET k v NX EXAT 1", &[]),
            ("SET k v EXAT 1 GET", &["del"]),
        ],
    );
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for line in ["WATCH k", "SET k v PXAT 1", "MULTI"] {
        cluster.check(client, line, "OK");
    }
    cluster.check(client, "EXEC", "[]");
    cluster.check(client, "SET k v PXAT 1 STALE 9000000000", "OK");
    cluster.check(client, "CACHE.GET k LEASE 0", r#"["stale" "v" nil]"#);
    cluster.check(client, "SET k v PXAT 1", "OK");
    cluster.check(client, "CACHE.GET k LEASE 0", r#"["miss" nil nil]"#);
}

#[test]
fn bitfield_has_no_event_if_all_its_writes_fail() {
    check_channel(
        "KAn",
        "__keyspace@0__:k",
        &[
            ("BITFIELD k OVERFLOW FAIL SET u2 0 9", &["new"]),
            ("BITFIELD k OVERFLOW FAIL INCRBY u2 80 9 GET u2 0", &[]),
            ("BITFIELD k OVERFLOW FAIL SET u2 160 9 SET u2 0 0", &["setbit"]),
        ],
    );
}
