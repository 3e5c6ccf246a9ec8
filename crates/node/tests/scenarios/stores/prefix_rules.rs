//! Prefix rules: keys that are used together live together, and no key is lost while a rule changes.

use super::{cluster_with_clients, converse};
use crate::harness::Setup;
use crate::harness::client::text;
use node::stats::Counter;
use std::time::Duration;
use stdx::planted::guards_against;

#[test]
fn the_keys_of_a_queue_need_no_transaction_and_keep_their_slots() {
    let (mut cluster, clients) = cluster_with_clients(Setup::default());
    cluster.check(clients[0], "PLACEMENT SET jobs: 1", "OK");
    for (client, queue) in clients.into_iter().zip(["bull:mail", "bull:video", "jobs:mail"]) {
        let lines = r#"MSET Q:a 1 Q:b 2 Q:c:d 3 -> OK
            RPUSH Q:wait 1 2 -> (2)
            BLMOVE Q:wait Q:active LEFT LEFT 1 -> "1"
            EVAL redis.call('incr',KEYS[1]);return(redis.call('incr','Q:c:d')) 1 Q:a -> (4)
            MULTI -> OK
            RENAME Q:a Q:e -> QUEUED
            MGET Q:b Q:e -> QUEUED
            EXEC -> [OK ["2" "2"]]"#;
        converse(&mut cluster, client, &lines.replace("Q:", &format!("{queue}:")));
    }
    assert!(cluster.nodes.iter().all(|node| node.shared.stats().total(Counter::Transactions) == 0));
    assert_ne!(cluster.partition_of("bull:mail:a"), cluster.partition_of("bull:video:a"));
    let slot = stdx::crc16::slot_of(b"bull:mail:b").0;
    converse(&mut cluster, clients[1], &format!("CLUSTER KEYSLOT bull:mail:b -> ({slot})\n DBSIZE -> (15)"));
}

#[test]
fn a_cluster_client_reaches_every_key_at_the_node_of_its_slot() {
    let (mut cluster, clients) = cluster_with_clients(Setup { redirects: true, ..Setup::default() });
    for key in (0..40).map(|id| format!("bull:mail:{id}")) {
        let of_slot = stdx::PartitionId::of_key(key.as_bytes(), cluster.setup.partitions);
        let node = crate::harness::index_of(cluster.control.map.primary_of(of_slot).unwrap());
        converse(&mut cluster, clients[node], &format!("SET {key} v -> OK\n GET {key} -> \"v\""));
    }
}

#[test]
fn a_walk_over_the_slots_finds_a_key_in_that_of_its_rule() {
    let (mut cluster, clients) = cluster_with_clients(Setup::default());
    cluster.check(clients[0], "SET bull:mail:1 v", "OK");
    let slot = stdx::crc16::slot_of(b"bull:mail").0;
    let lines = format!(
        "CLUSTER COUNTKEYSINSLOT {slot} -> (1)\n CLUSTER GETKEYSINSLOT {slot} 9 -> [\"bull:mail:1\"]"
    );
    let primary = cluster.primary_of("bull:mail:1");
    converse(&mut cluster, clients[primary], &lines);
}

#[test]
fn a_rule_changes_only_while_no_key_has_its_prefix() {
    guards_against(&["change-a-prefix-rule-despite-its-keys"], || {
        let (mut cluster, [a, b, _]) = cluster_with_clients(Setup::default());
        let lines = r#"PLACEMENT DEL q: -> -ERR there is no rule for the prefix "q:"
            PLACEMENT SET q:* 1 -> -ERR a prefix is not a pattern
            PLACEMENT SET q: 256 -> -ERR the number of parts must be
            SELECT 3 -> OK
            SET q:a:1 v -> OK
            PLACEMENT SET q: 1 -> -ERR database 3 has keys that begin with "q:"
            GET q:a:1 -> "v"
            PEXPIRE q:a:1 1 -> (1)"#;
        converse(&mut cluster, a, lines);
        cluster.run(Duration::from_millis(2));
        let lines = r#"PLACEMENT SET q: 1 -> OK
            SET q:a:1 w -> OK
            PLACEMENT SET q: 1 -> OK
            PLACEMENT DEL q: -> -ERR database 0 has keys
            PLACEMENT SET q:a 0 -> -ERR database 0 has keys
            PLACEMENT DEL dramatiq: -> OK
            PLACEMENT LIST -> ["bull:" (1) "laravel-database-queues:" (1) "laravel_database_queues:" (1) "q:" (1)]
            GET q:a:1 -> "w""#;
        converse(&mut cluster, b, lines);
    });
}

#[test]
fn an_upgraded_cluster_has_no_rules_and_takes_none_while_releases_are_mixed() {
    let (mut cluster, [client, ..]) = cluster_with_clients(Setup { is_upgrading: true, ..Setup::default() });
    converse(&mut cluster, client, "PLACEMENT LIST -> []\n PLACEMENT SET bull: 1 -> -TRYAGAIN");
}

#[test]
fn writes_that_race_with_a_change_of_their_rule_are_kept() {
    guards_against(&["serve-a-closed-prefix", "trust-routes-by-former-prefix-rules"], || {
        let (mut cluster, clients) = cluster_with_clients(Setup::default());
        let (admin, mut outcomes) = (cluster.connect(0), [0, 0]);
        cluster.control.map_lag_max = Duration::from_millis(15);
        let writes: [&[&str]; 4] = [
            &["SET q:a# v", "SET q:b# v"],
            &["MSET q:a# v q:b# v"],
            &["MULTI", "SET q:a# v", "SET q:b# v", "EXEC"],
            &["EVAL redis.call('mset',KEYS[1],'v','q:b#','v') 1 q:a#"],
        ];
        for round in 0..120 {
            // A request that was routed before the change arrives after it.
            let is_late = round % 5 == 0;
            cluster.send(admin, ["PLACEMENT SET q: 0", "PLACEMENT DEL q:"][outcomes[1] % 2]);
            cluster.net.stall(1, 2, is_late);
            let commands = writes[round % writes.len()];
            for (number, client) in clients.into_iter().enumerate().cycle().skip(1).take(3) {
                let pause =
                    if is_late { 100_000 * u64::from(number == 2) } else { cluster.random.below(25_000) };
                cluster.run(Duration::from_micros(pause));
                commands.iter().for_each(|it| cluster.send(client, &it.replace('#', &number.to_string())));
            }
            cluster.net.stall(1, 2, false);
            let reply = text(&cluster.wait(admin));
            assert!(reply == "OK" || reply.starts_with("-ERR database 0 has keys"), "{reply}");
            outcomes[usize::from(reply == "OK")] += 1;
            for client in clients {
                commands.iter().for_each(|it| assert!(!cluster.wait(client).is_error(), "{it}"));
            }
            let lines = "DEL q:a0 q:a1 q:a2 q:b0 q:b1 q:b2 -> (6)\n DBSIZE -> (0)";
            converse(&mut cluster, clients[round % 3], lines);
        }
        assert!(outcomes.iter().all(|count| *count >= 5), "{outcomes:?}");
    });
}

#[test]
fn blocked_watching_and_tracking_clients_follow_the_rule() {
    let (mut cluster, clients) = cluster_with_clients(Setup::default());
    let admin = cluster.connect(0);
    for change in ["PLACEMENT SET q: 0", "PLACEMENT DEL q:"] {
        let tracking = cluster.connect(1);
        cluster.call(tracking, "HELLO 3");
        converse(&mut cluster, tracking, "CLIENT TRACKING on -> OK\n GET q:k -> nil");
        for client in clients {
            cluster.check(client, "WATCH q:k", "OK");
            cluster.send(client, "BLPOP q:a q:b q:c 0");
        }
        cluster.run(Duration::from_millis(20));
        cluster.check(admin, change, "OK");
        converse(&mut cluster, admin, "RPUSH q:c x x x -> (3)\n SET q:k v -> OK\n DEL q:k -> (1)");
        assert!(matches!(cluster.wait(tracking), protocol::Value::Push(_)));
        for client in clients {
            assert_eq!(text(&cluster.wait(client)), r#"["q:c" "x"]"#);
            converse(&mut cluster, client, "MULTI -> OK\n SET q:k w -> QUEUED\n EXEC -> nil");
        }
    }
}

/// The only node returns with a journal that lacks the deletion of the keys, as an old snapshot would.
#[test]
fn old_data_brings_back_no_key_in_a_partition_where_it_no_longer_belongs() {
    guards_against(&["keep-keys-of-former-prefix-rules"], || {
        let mut cluster =
            crate::harness::Cluster::settled(Setup { nodes: 1, copies: 1, keeps: true, ..Setup::default() });
        let client = cluster.connect(0);
        (0..40).for_each(|key| cluster.check(client, &format!("SET q:{key} v"), "OK"));
        let old = cluster.nodes[0].book.as_ref().map(|book| std::sync::Arc::new(book.copy()));
        converse(&mut cluster, client, "FLUSHALL -> OK\n PLACEMENT SET q: 0 -> OK");
        cluster.nodes[0].book = old;
        cluster.restart(0);
        cluster.until_settled();
        let client = cluster.connect(0);
        let keys = String::from_iter((0..40).map(|key| format!(" q:{key}")));
        let reachable = text(&cluster.call(client, &format!("EXISTS{keys}")));
        cluster.check(client, "DBSIZE", &reachable);
    });
}

#[test]
fn the_doctor_names_the_prefix_that_costs_most_until_it_has_its_rule() {
    let (mut cluster, [client, ..]) = cluster_with_clients(Setup::default());
    for job in 0..200 {
        let script = "redis.call('lpush',KEYS[1],redis.call('incr',ARGV[1]))";
        cluster.check(client, &format!("EVAL {script} 1 a\"b:mail:wait a\"b:mail:{job}"), "nil");
        converse(&mut cluster, client, &format!("MSET plain:{job} v plain:x v -> OK"));
        if job % 8 == 0 {
            let multi = "MULTI -> OK\n INCR few:a -> Q\n INCR few:b -> Q\n INCR few:c -> Q\n EXEC -> [";
            converse(&mut cluster, client, multi);
        }
    }
    let report = text(&cluster.call(client, "LATENCY DOCTOR"));
    assert!(report.contains(r#"PLACEMENT SET "a\"b:" 1"#) && !report.contains("plain:"), "{report}");
    converse(&mut cluster, client, "FLUSHALL -> OK\n PLACEMENT SET a\"b: 1 -> OK");
    assert!(!text(&cluster.call(client, "LATENCY DOCTOR")).contains("b:"));
}
