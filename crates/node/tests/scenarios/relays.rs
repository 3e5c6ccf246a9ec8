//! Two nodes that cannot reach each other, while a third reaches both and neither is failed over.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// Cuts nodes 1 and 2 off from each other.
fn sever(cluster: &mut Cluster) {
    let Cluster { net, clock, random, .. } = cluster;
    net.sever(1, 2, clock.mono(), random);
}

#[test]
fn requests_are_relayed_by_a_node_that_reaches_both() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let clients = [0, 1, 2].map(|node| cluster.connect(node));
    let keys = [0, 1, 2].map(|node| cluster.key_on(node, "key"));
    sever(&mut cluster);
    cluster.run(Duration::from_millis(50));
    for (number, &client) in clients.iter().enumerate() {
        for key in &keys {
            cluster.check(client, &format!("SET {key} {number}"), "OK");
            cluster.check(client, &format!("GET {key}"), &format!("\"{number}\""));
        }
        cluster.check(
            client,
            &format!("MGET {} {} {}", keys[0], keys[1], keys[2]),
            &format!("[\"{number}\" \"{number}\" \"{number}\"]"),
        );
        cluster.check(client, "DBSIZE", "(3)");
        cluster.check(client, "MULTI", "OK");
        for key in &keys {
            cluster.check(client, &format!("APPEND {key} x"), "QUEUED");
        }
        cluster.check(client, "EXEC", "[(2) (2) (2)]");
        let script = "for _, key in ipairs(KEYS) do redis.call('append', key, 'y') end return redis.call('get', KEYS[3])";
        let mut words = vec![&b"EVAL"[..], script.as_bytes(), b"3"];
        words.extend(keys.iter().map(String::as_bytes));
        cluster.send_words(client, &words);
        assert_eq!(text(&cluster.wait(client)), format!("\"{number}xy\""));
    }
    let list = cluster.key_on(2, "list");
    cluster.send(clients[1], &format!("BLPOP {list} 0"));
    cluster.run(Duration::from_millis(100));
    cluster.check(clients[0], &format!("RPUSH {list} a"), "(1)");
    assert_eq!(text(&cluster.wait(clients[1])), format!("[\"{list}\" \"a\"]"));
}

#[test]
fn a_tracking_client_may_not_keep_a_relayed_reply() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let (keeping, other) = (cluster.connect(1), cluster.connect(0));
    let key = cluster.key_on(2, "key");
    cluster.check(other, &format!("SET {key} v"), "OK");
    cluster.send(keeping, "HELLO 3");
    cluster.wait(keeping);
    cluster.check(keeping, "CLIENT TRACKING ON", "OK");
    sever(&mut cluster);
    cluster.run(Duration::from_secs(2));
    for _ in 0..2 {
        cluster.check(keeping, &format!("GET {key}"), "\"v\"");
        assert_eq!(text(&cluster.wait(keeping)), r#"["invalidate" nil]"#);
    }
}

/// Sends a burst of numbers to be appended, and reads of the results.
fn burst(cluster: &mut Cluster, client: ClientId, key: &str, from: u32) -> u32 {
    let count = 1 + cluster.random.below(20) as u32;
    for number in from..from + count {
        cluster.send(client, &format!("INCR {key}"));
        cluster.send(client, &format!("MGET {key} other:{}", number % 7));
    }
    count
}

#[test]
fn pipelines_keep_their_order_when_the_route_changes() {
    for seed in 0..12 {
        let setup = Setup { seed, copies: 1, workers: 1 + (seed % 2) as usize, ..Setup::default() };
        let mut cluster = Cluster::settled(setup);
        let (client, key) = (cluster.connect(1), cluster.key_on(2, "counter"));
        // Broken links leave writes in doubt: here links only change while nothing is in flight on them.
        let (mut sent, mut seen) = (0, 0);
        for round in 0..30 {
            if round % 6 == 0 {
                while seen < sent {
                    seen += 1;
                    assert_eq!(text(&cluster.wait(client)), format!("({seen})"), "seed {seed}");
                    let both = text(&cluster.wait(client));
                    assert!(both.starts_with(&format!("[\"{seen}\" ")), "{both}, seed {seed}");
                }
                sever(&mut cluster);
                cluster.run(Duration::from_millis(50));
                cluster.check(client, &format!("EXISTS {key}"), &format!("({})", u32::from(sent > 0)));
            } else if round % 6 == 3 {
                // The link comes back in the middle of a pipeline.
                cluster.net.mend(1, 2);
            }
            sent += burst(&mut cluster, client, &key, sent);
            let time = Duration::from_micros(cluster.random.below(1_500));
            cluster.run(time);
        }
    }
}

#[test]
fn scripts_count_and_reach_the_subscribers_behind_a_relay() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let (publisher, early, late) = (cluster.connect(1), cluster.connect(2), cluster.connect(2));
    let publish = format!("EVAL return(redis.call('PUBLISH','news','m')) 1 {}", cluster.key_on(1, "key"));
    cluster.call(early, "SUBSCRIBE news");
    sever(&mut cluster);
    cluster.run(Duration::from_secs(6));
    cluster.call(late, "PSUBSCRIBE n*");
    for _ in ["relayed", "linked again"] {
        cluster.check(publisher, "PUBSUB NUMPAT", "(1)");
        cluster.check(publisher, &publish, "(2)");
        for subscriber in [early, late] {
            assert!(text(&cluster.wait(subscriber)).ends_with("\"news\" \"m\"]"));
        }
        cluster.net.mend(1, 2);
        cluster.run(Duration::from_secs(5));
    }
    sever(&mut cluster);
    cluster.run(Duration::from_secs(3));
    cluster.call(late, "PUNSUBSCRIBE");
    cluster.check(publisher, &publish, "(1)");
}
