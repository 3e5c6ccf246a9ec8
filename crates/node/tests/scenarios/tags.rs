//! Tags and prefixes: once an invalidation has answered, no client of any node reads what it has hit.

use crate::harness::client::{ClientId, code, text};
use crate::harness::{Cluster, Setup, fails_with};
use protocol::Value;
use std::time::Duration;

const A_WHILE: Duration = Duration::from_millis(200);
/// Each hits the keys that begin with `k` and have the tag `t`.
const INVALIDATIONS: [&str; 2] = ["TAG.INVALIDATE t", "DELPREFIX k"];

/// Writes a tagged key on each node.
fn fill(cluster: &mut Cluster, client: ClientId) -> [String; 3] {
    let keys = [0, 1, 2].map(|node| cluster.key_on(node, "k"));
    keys.iter().for_each(|key| cluster.check(client, &format!("SET {key} old TAGS 1 t"), "OK"));
    keys
}

/// Gives node 0 a key with the tag, so that its invalidations begin without a search.
fn skip_the_search(cluster: &mut Cluster, client: ClientId) {
    let key = cluster.key_on(0, "k-near");
    cluster.check(client, &format!("SET {key} old TAGS 1 t"), "OK");
}

fn heard(cluster: &mut Cluster, client: ClientId, time: Duration) -> Vec<String> {
    cluster.run(time);
    std::iter::from_fn(|| cluster.reply(client)).map(|value| text(&value)).collect()
}

#[test]
fn an_invalidation_keeps_its_order_in_a_pipeline_a_multi_and_a_script() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, reader) = (cluster.connect(0), cluster.connect(1));
    for line in INVALIDATIONS {
        let script = format!("EVAL return(redis.call('{}')) 0", line.replace(' ', "','"));
        for lines in [&[line][..], &["MULTI", line, "EXEC"], &[&script]] {
            let [a, b, c] = fill(&mut cluster, client);
            cluster.send(client, &format!("SET {b} before TAGS 1 t"));
            lines.iter().for_each(|line| cluster.send(client, line));
            cluster.send(client, &format!("SET {c} after NX TAGS 1 t"));
            (0..lines.len() + 2).for_each(|_| assert!(!cluster.wait(client).is_error(), "{lines:?}"));
            for wait in [Duration::ZERO, A_WHILE] {
                cluster.run(wait);
                cluster.check(reader, &format!("MGET {a} {b} {c}"), "[nil nil \"after\"]");
                cluster.check(reader, "TAG.KEYS t 0 COUNT 100", &format!("[\"0\" [\"{c}\"]]"));
                cluster.check(reader, "DBSIZE", "(1)");
            }
        }
    }
}

#[test]
fn a_value_does_not_escape_by_moving_to_a_partition_that_is_done() {
    for line in INVALIDATIONS {
        for (verb, padding) in [("RENAME", 0), ("COPY", 0), ("RENAME", 50_000)] {
            let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
            let (client, mover) = (cluster.connect(0), cluster.connect(2));
            let (from, to) = (cluster.key_on(1, "k"), cluster.key_on(2, "k"));
            cluster.check(client, &format!("SET {from} old TAGS 1 t"), "OK");
            cluster.call(client, &format!("SETRANGE {from} {padding} x"));
            skip_the_search(&mut cluster, client);
            cluster.run(A_WHILE);
            cluster.net.stall(0, 1, true);
            cluster.send(client, line);
            cluster.run(Duration::from_millis(10));
            assert!(!cluster.call(mover, &format!("{verb} {from} {to}")).is_error());
            cluster.check(mover, &format!("TAG.LIST {to}"), "[\"t\"]");
            cluster.net.stall(0, 1, false);
            assert_eq!(text(&cluster.wait(client)), "OK");
            cluster.check(mover, &format!("EXISTS {from} {to}"), "(0)");
        }
    }
}

#[test]
fn a_value_computed_from_an_old_one_does_not_outlive_the_answer() {
    for line in INVALIDATIONS {
        let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
        let (client, loader) = (cluster.connect(0), cluster.connect(2));
        let keys = [1, 2, 1, 2].into_iter().zip(["ka", "kb", "kc", "kd"]);
        let keys: Vec<String> = keys.map(|(node, name)| cluster.key_on(node, name)).collect();
        cluster.check(client, &format!("SET {} old TAGS 1 t", keys[0]), "OK");
        skip_the_search(&mut cluster, client);
        cluster.net.stall(0, 1, true);
        cluster.send(client, line);
        let mut fill = String::new();
        // Each pass has been to the next key's node, but not yet to that of its source.
        for (depth, late) in [(1, 1), (2, 2), (3, 1)] {
            cluster.run(Duration::from_millis(10));
            let Value::Array(reply) = cluster.call(loader, &format!("CACHE.GET {}", keys[depth])) else {
                panic!("no array")
            };
            cluster.check(loader, &format!("GET {}", keys[depth - 1]), "\"old\"");
            fill = format!("CACHE.FILL {} {} old TAGS 1 t", keys[depth], text(&reply[2]).trim_matches('"'));
            if depth < 3 {
                cluster.check(loader, &fill, "(1)");
                cluster.net.stall(0, 3 - late, true);
            }
            cluster.net.stall(0, late, false);
        }
        assert_eq!(text(&cluster.wait(client)), "OK");
        cluster.check(loader, &fill, "(0)");
        cluster.check(loader, "KEYS *", "[]");
    }
}

#[test]
fn writes_and_leases_after_the_old_value_is_gone_are_not_invalidated() {
    for line in INVALIDATIONS {
        let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
        let [client, writer, transaction, loader] = [0, 2, 2, 2].map(|node| cluster.connect(node));
        let [a, b, c] = ["ka", "kb", "kc"].map(|name| cluster.key_on(2, name));
        let far = cluster.key_on(0, "k");
        cluster.check(client, &format!("SET {a} old TAGS 1 t"), "OK");
        skip_the_search(&mut cluster, client);
        cluster.net.stall(0, 1, true);
        cluster.send(client, line);
        cluster.run(Duration::from_millis(10));
        cluster.check(writer, &format!("GET {a}"), "nil");
        // Other keys and hits do not wait.
        let (began, other) = (cluster.now(), cluster.key_on(2, "other"));
        cluster.check(writer, &format!("SET {other} v TAGS 1 u"), "OK");
        cluster.check(writer, &format!("CACHE.GET {other}"), r#"["hit" "v" nil]"#);
        assert!(cluster.now().since(began) < Duration::from_millis(20));
        cluster.send(writer, &format!("SET {a} new TAGS 1 t"));
        for line in ["MULTI", &format!("SET {b} new TAGS 1 t"), &format!("SET {far} new TAGS 1 t"), "EXEC"] {
            cluster.send(transaction, line);
        }
        cluster.send(loader, &format!("CACHE.GET {c}"));
        cluster.run(Duration::from_millis(10));
        cluster.net.stall(0, 1, false);
        assert_eq!([client, writer].map(|it| text(&cluster.wait(it))), ["OK"; 2]);
        (0..4).for_each(|_| assert!(!cluster.wait(transaction).is_error()));
        let Value::Array(reply) = cluster.wait(loader) else { panic!("no array") };
        let token = text(&reply[2]);
        cluster.check(loader, &format!("CACHE.FILL {c} {} new TAGS 1 t", token.trim_matches('"')), "(1)");
        cluster.check(client, &format!("MGET {a} {b} {c} {far}"), r#"["new" "new" "new" "new"]"#);
        assert!(cluster.now().since(began) < Duration::from_millis(150), "the second pass ends the wait");
    }
}

#[test]
fn old_data_that_keeps_moving_is_caught() {
    for (seed, line) in (0..4).zip(INVALIDATIONS.into_iter().cycle()) {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let [client, mover, writer] = [0, 1, 2].map(|node| cluster.connect(node));
        cluster.check(client, "SET k0 old TAGS 1 t", "OK");
        (0..40).for_each(|hop| cluster.send(mover, &format!("RENAME k{hop} k{}", hop + 1)));
        cluster.send(client, line);
        // No pass is without a write.
        let busy = format!("SET {} new TAGS 1 t", cluster.key_on(2, "k-busy"));
        cluster.until("it answers", |cluster| {
            cluster.send(writer, &busy);
            cluster.reply(client).inspect(|reply| assert_eq!(text(reply), "OK")).is_some()
        });
        cluster.check(client, "KEYS k[0-9]*", "[]");
    }
}

#[test]
fn an_invalidation_works_in_a_together_store() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    cluster.check(client, "STORE CREATE jobs PLACEMENT together", "OK");
    cluster.check(client, "SELECT jobs", "OK");
    for line in INVALIDATIONS {
        cluster.check(client, "SET k 1 TAGS 1 t", "OK");
        cluster.check(client, "TAG.KEYS t 0", "[\"0\" [\"k\"]]");
        cluster.check(client, line, "OK");
        cluster.check(client, "GET k", "nil");
    }
}

#[test]
fn an_invalidation_waits_for_a_prepared_transaction_and_blocks_no_other_partition() {
    for line in INVALIDATIONS {
        let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
        let (client, other, writer) = (cluster.connect(0), cluster.connect(0), cluster.connect(2));
        let [a, b, c] = fill(&mut cluster, client);
        cluster.run(A_WHILE);
        cluster.net.stall(1, 2, true);
        for line in ["MULTI", &format!("SET {b} 1 TAGS 1 t"), &format!("SET {c} 1 TAGS 1 t"), "EXEC"] {
            cluster.send(writer, line);
        }
        cluster.run(Duration::from_millis(10));
        cluster.send(client, line);
        assert!(heard(&mut cluster, client, Duration::from_millis(30)).is_empty());
        cluster.check(other, &format!("INCR {a}"), "(1)");
        cluster.net.stall(1, 2, false);
        assert_eq!(text(&cluster.wait(client)), "OK");
        cluster.check(other, &format!("MGET {b} {c}"), "[nil nil]");
    }
}

#[test]
fn the_reply_waits_for_an_unconfirmed_write_that_took_the_key_away() {
    for line in INVALIDATIONS {
        let mut cluster = Cluster::settled(Setup::default());
        let key = cluster.key_on(0, "k");
        let replica = cluster.replicas_of(&key)[0];
        let (writer, client) = (cluster.connect(0), cluster.connect(3 - replica));
        cluster.check(writer, &format!("SET {key} old TAGS 1 t"), "OK");
        cluster.run(A_WHILE);
        cluster.net.stall(0, replica, true);
        cluster.send(writer, &format!("DEL {key}"));
        cluster.run(Duration::from_millis(10));
        cluster.send(client, line);
        assert!(heard(&mut cluster, client, A_WHILE).is_empty());
        cluster.net.stall(0, replica, false);
        assert_eq!(text(&cluster.wait(client)), "OK");
    }
}

#[test]
fn a_new_primary_hides_and_removes_what_was_invalidated() {
    for line in INVALIDATIONS {
        let mut cluster = Cluster::settled(Setup::default());
        let client = cluster.connect(1);
        let keys = fill(&mut cluster, client).join(" ");
        cluster.run(A_WHILE);
        cluster.check(client, line, "OK");
        cluster.nodes[0].paused = true;
        cluster.fail_over(0);
        cluster.run(A_WHILE);
        cluster.check(client, &format!("EXISTS {keys}"), "(0)");
        cluster.check(client, "DBSIZE", "(0)");
    }
}

#[test]
fn only_a_watch_on_a_key_that_was_hit_ends() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, watcher) = (cluster.connect(0), cluster.connect(1));
    for line in INVALIDATIONS {
        for (watched, expected) in [("k{a}", "nil"), ("other{a}", "[\"1\"]")] {
            cluster.check(client, "SET k{a} 1 TAGS 1 t", "OK");
            cluster.check(client, "SET other{a} 1 TAGS 1 u", "OK");
            cluster.check(watcher, &format!("WATCH {watched}"), "OK");
            cluster.check(client, line, "OK");
            cluster.check(watcher, "MULTI", "OK");
            cluster.check(watcher, "GET other{a}", "QUEUED");
            cluster.check(watcher, "EXEC", expected);
        }
    }
}

#[test]
fn tracking_clients_are_invalidated_at_once() {
    for (line, mode) in INVALIDATIONS.into_iter().flat_map(|line| [(line, "ON"), (line, "ON BCAST")]) {
        for (count, told) in [(1, "[\"k{a}0\"]"), (200, "nil")] {
            let mut cluster = Cluster::settled(Setup::default());
            let (client, tracker) = (cluster.connect(0), cluster.connect(1));
            (0..count)
                .for_each(|number| cluster.check(client, &format!("SET k{{a}}{number} 1 TAGS 1 t"), "OK"));
            cluster.call(tracker, "HELLO 3");
            cluster.check(tracker, &format!("CLIENT TRACKING {mode}"), "OK");
            cluster.check(tracker, "GET k{a}0", "\"1\"");
            cluster.check(client, line, "OK");
            let messages = heard(&mut cluster, tracker, Duration::from_millis(10));
            assert_eq!(messages.first(), Some(&format!("[\"invalidate\" {told}]")), "{line}, {mode}");
        }
    }
}

#[test]
fn a_key_expires_when_it_goes_stale_and_is_deleted_when_it_is_gone() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, listener, tracker) = (cluster.connect(0), cluster.connect(1), cluster.connect(2));
    cluster.check(client, "CONFIG SET notify-keyspace-events KA", "OK");
    cluster.call(listener, "SUBSCRIBE __keyspace@0__:k");
    cluster.call(tracker, "HELLO 3");
    cluster.check(tracker, "CLIENT TRACKING ON", "OK");
    let events = |names: &[&str]| -> Vec<String> {
        names.iter().map(|name| format!("[\"message\" \"__keyspace@0__:k\" \"{name}\"]")).collect()
    };
    for (line, expected) in [
        ("TAG.INVALIDATE t", &["set", "tag.add", "del"][..]),
        ("DELPREFIX k", &["set", "tag.add", "del"]),
        ("TAG.INVALIDATE t STALE 1", &["set", "tag.add", "expired"]),
        ("PEXPIRE k 100", &["set", "tag.add", "expire", "expired"]),
    ] {
        cluster.check(client, "SET k 1 STALE 1 CONTENTTYPE a/b", "OK");
        cluster.check(client, "TAG.ADD k t", "(1)");
        cluster.call(client, line);
        if line.starts_with("PEXPIRE") {
            cluster.check(tracker, "GET k", "\"1\"");
        }
        assert_eq!(heard(&mut cluster, listener, A_WHILE), events(expected), "{line}");
        assert_eq!(cluster.reply(tracker).is_some(), line.starts_with("PEXPIRE"));
        if expected.contains(&"expired") {
            cluster.check(client, "SET k 2 XX", "nil");
            cluster.check(client, "OBJECT CONTENTTYPE k", "\"a/b\"");
            assert_eq!(heard(&mut cluster, listener, Duration::from_secs(1)), events(&["del"]), "{line}");
        }
        cluster.check(client, "DBSIZE", "(0)");
    }
}

#[test]
fn blocking_commands_find_nothing_in_what_was_invalidated() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, consumer) = (cluster.connect(0), cluster.connect(1));
    for line in ["RPUSH list a", "TAG.ADD list t", "XGROUP CREATE s g $ MKSTREAM", "TAG.ADD s t"] {
        assert!(!cluster.call(client, line).is_error());
    }
    cluster.send(consumer, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >");
    cluster.run(A_WHILE);
    cluster.check(client, "TAG.INVALIDATE t", "OK");
    cluster.check(client, "BLPOP list 0.01", "nil");
    assert_eq!(code(&cluster.wait(consumer)), "NOGROUP");
}

#[test]
fn limits_are_named() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    let tags = (0..1_024).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    cluster.check(client, &format!("SET k {} TAGS 1024 {tags}", "v".repeat(4_090)), "OK");
    for (line, limit) in [
        ("TAG.ADD k more".to_owned(), "at most 1024 for a key"),
        (format!("SET k v TAGS 1025 {tags} more"), "at most 1024 for a key"),
        (format!("TAG.INVALIDATE {}", "t".repeat(1_025)), "at most 1024 bytes"),
        (format!("SET k v CONTENTTYPE {}", "t".repeat(256)), "at most 255 bytes"),
        (format!("DELPREFIX {}", "k".repeat(4_097)), "at most 4096 bytes"),
    ] {
        assert!(text(&cluster.call(client, &line)).contains(limit), "{limit}");
    }
    cluster.check(client, "STRLEN k", "(4090)");
}

#[test]
fn dbsize_leaves_out_invalidated_keys_before_and_after_they_are_freed() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for number in 0..1_200 {
        let tags = format!("half{} third{}", number % 2, number % 3);
        cluster.send(client, &format!("SET {{k}}{}:{number} v TAGS 2 {tags}", number % 5));
    }
    (0..1_200).for_each(|_| assert!(!cluster.wait(client).is_error()));
    for (invalidation, left) in [
        ("TAG.INVALIDATE half0 third0", 400),
        ("DELPREFIX {k}0", 320),
        ("TAG.INVALIDATE third1 STALE 600", 160),
    ] {
        cluster.check(client, "MULTI", "OK");
        cluster.check(client, invalidation, "QUEUED");
        cluster.check(client, "DBSIZE", "QUEUED");
        cluster.check(client, "EXEC", &format!("[OK ({left})]"));
        for _ in 0..20 {
            cluster.check(client, "DBSIZE", &format!("({left})"));
            cluster.run(Duration::from_millis(10));
        }
    }
}

fn move_a_key_ahead_of_both_searches() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let (client, mover) = (cluster.connect(0), cluster.connect(2));
    let keys = [0, 1, 2].map(|node| cluster.key_on(node, "k"));
    cluster.check(client, &format!("SET {} old TAGS 1 t", keys[1]), "OK");
    cluster.net.stall(0, 1, true);
    cluster.send(client, "TAG.INVALIDATE t");
    for (late, early) in [(1, 2), (2, 1)] {
        cluster.run(Duration::from_millis(10));
        cluster.check(mover, &format!("RENAME {} {}", keys[late], keys[early]), "OK");
        cluster.run(Duration::from_millis(10));
        cluster.net.stall(0, early, early == 2);
        cluster.net.stall(0, late, false);
    }
    assert_eq!(text(&cluster.wait(client)), "OK");
    cluster.check(mover, "KEYS *", "[]");
}

#[test]
fn a_key_that_no_search_meets_is_invalidated() {
    move_a_key_ahead_of_both_searches();
    assert!(fails_with("search-tags-without-versions", move_a_key_ahead_of_both_searches));
}

fn fill_after_a_search() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    // New primaries write a record for their first invalidation.
    cluster.check(client, "TAG.INVALIDATE t", "OK");
    cluster.run(Duration::from_secs(2));
    for (node, tag, filled) in [(0, "t", "(0)"), (1, "t", "(0)"), (1, "u", "(1)")] {
        let key = cluster.key_on(node, tag);
        let Value::Array(reply) = cluster.call(client, &format!("CACHE.GET {key}")) else {
            panic!("no array")
        };
        cluster.check(client, "TAG.INVALIDATE s t", "OK");
        let token = text(&reply[2]);
        cluster.check(
            client,
            &format!("CACHE.FILL {key} {} v TAGS 1 {tag}", token.trim_matches('"')),
            filled,
        );
    }
}

#[test]
fn a_tag_without_keys_still_voids_its_pending_fills() {
    fill_after_a_search();
    assert!(fails_with("search-tags-without-voiding", fill_after_a_search));
}

#[test]
fn planted_bugs_are_caught() {
    assert!(fails_with("invalidate-without-replicas", a_new_primary_hides_and_removes_what_was_invalidated));
}
