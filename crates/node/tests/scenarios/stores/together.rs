//! `PLACEMENT together`: one partition has all keys, and no write is lost while the placement changes.

use super::{cluster_with_clients, converse, fill};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup, index_of};
use node::stats::Counter;
use protocol::Value;
use std::time::Duration;

const CREATE: &str = "STORE CREATE jobs DB 1 PLACEMENT together";

fn primary_of_jobs(cluster: &Cluster) -> usize {
    let map = &cluster.control.map;
    index_of(map.stores().of_db(1).and_then(|store| map.primary_of(store.home?)).expect("it has a home"))
}

#[test]
fn commands_on_many_keys_need_no_transaction() {
    for redirects in [false, true] {
        let (mut cluster, clients) = cluster_with_clients(Setup { redirects, ..Setup::default() });
        cluster.check(clients[0], CREATE, "OK");
        let lines = r#"SELECT jobs -> OK
            MSET a 1 b 2 w1 9 w2 8 -> OK
            MGET a b -> ["1" "2"]
            RPUSH l 1 2 -> (2)
            SORT l BY w* GET w* -> ["8" "9"]
            BLMOVE l m LEFT LEFT 1 -> "1"
            BLPOP x y m 1 -> ["m" "1"]
            EVAL redis.call('incr','a');return(redis.call('incr','b')) 0 -> (3)
            EVAL return(#redis.call('scan',0,'count',99)[2]) 1 z -> (5)
            WATCH a b -> OK
            MULTI -> OK
            RENAME a c -> QUEUED
            DBSIZE -> QUEUED
            FLUSHDB -> QUEUED
            EXEC -> [OK (5) OK]"#;
        clients.into_iter().for_each(|client| converse(&mut cluster, client, lines));
        assert!(cluster.nodes.iter().all(|node| node.shared.stats().total(Counter::Transactions) == 0));
    }
}

#[test]
fn other_databases_are_reached_in_pipelines_and_transactions() {
    let (mut cluster, clients) = cluster_with_clients(Setup::default());
    converse(
        &mut cluster,
        clients[0],
        &format!("STORE CREATE first PLACEMENT together -> OK\n{CREATE} -> OK"),
    );
    for client in clients {
        for key in 0..20 {
            for store in ["default", "jobs"] {
                cluster.send(client, &format!("SELECT {store}"));
                cluster.send(client, &format!("SET k{key} {store}"));
            }
        }
        (0..80).for_each(|_| assert_eq!(text(&cluster.wait(client)), "OK"));
        (0..20).for_each(|key| cluster.check(client, &format!("GET k{key}"), "\"jobs\""));
        for scan in ["SCAN", "CLUSTERSCAN"] {
            let (mut cursor, mut found) = ("0".to_owned(), 0);
            while found == 0 || cursor != "0" {
                let Value::Array(page) = cluster.call(client, &format!("{scan} {cursor} COUNT 3")) else {
                    panic!("{scan} failed")
                };
                cursor = text(&page[0]).replace('"', "");
                found += text(&page[1]).matches('k').count();
                assert!(found > 0 || cursor != "0");
            }
            assert_eq!(found, 20);
        }
        let lines = r#"DBSIZE -> (20)
            MOVE k1 2 -> -ERR MOVE, COPY and SWAPDB cannot
            SWAPDB 0 1 -> -ERR MOVE, COPY and SWAPDB cannot
            SWAPDB 2 3 -> OK
            COPY k1 c DB 1 -> (1)
            EVAL redis.call('select',0);return(redis.call('mget','k1','k2')) 0 -> ["default" "default"]
            MULTI -> OK
            SCAN 0 MATCH c COUNT 99 -> QUEUED
            SELECT 0 -> QUEUED
            GET k3 -> QUEUED
            DBSIZE -> QUEUED
            COPY k1 d DB 1 -> QUEUED
            EXEC -> [["0" ["c"]] OK "default" (20) -ERR MOVE
            SELECT jobs -> OK
            STORE SET jobs PLACEMENT spread -> -ERR database 1 has keys
            FLUSHALL -> OK
            DBSIZE -> (0)
            SELECT 0 -> OK
            DBSIZE -> (0)"#;
        converse(&mut cluster, client, lines);
    }
}

#[test]
fn writes_that_race_with_a_change_of_placement_are_kept() {
    let (mut cluster, clients) = cluster_with_clients(Setup::default());
    let (admin, mut outcomes) = (cluster.connect(0), [0, 0]);
    cluster.check(admin, "STORE CREATE jobs DB 1", "OK");
    clients.into_iter().for_each(|client| cluster.check(client, "SELECT 1", "OK"));
    cluster.control.map_lag_max = Duration::from_millis(15);
    let writes: [&[&str]; 4] = [
        &["SET a# v", "SET b# v"],
        &["MSET a# v b# v"],
        &["MULTI", "SET a# v", "SET b# v", "EXEC"],
        &["EVAL redis.call('mset',KEYS[1],'v','b#','v') 1 a#"],
    ];
    for round in 0..60 {
        cluster.send(admin, &format!("STORE SET jobs PLACEMENT {}", ["together", "spread"][outcomes[1] % 2]));
        let commands = writes[round % writes.len()];
        for (number, client) in clients.into_iter().enumerate() {
            let pause = Duration::from_micros(cluster.random.below(25_000));
            cluster.run(pause);
            commands.iter().for_each(|it| cluster.send(client, &it.replace('#', &number.to_string())));
        }
        let reply = text(&cluster.wait(admin));
        assert!(reply == "OK" || reply.starts_with("-ERR database 1 has keys"), "{reply}");
        outcomes[usize::from(reply == "OK")] += 1;
        for client in clients {
            commands.iter().for_each(|it| assert!(!cluster.wait(client).is_error(), "{it}"));
        }
        converse(&mut cluster, clients[round % 3], "DEL a0 a1 a2 b0 b1 b2 -> (6)\n DBSIZE -> (0)");
    }
    assert!(outcomes.iter().all(|count| *count >= 5), "{outcomes:?}");
}

#[test]
fn blocked_and_watching_clients_follow_the_placement() {
    let (mut cluster, clients) = cluster_with_clients(Setup::default());
    let admin = cluster.connect(0);
    converse(&mut cluster, admin, "STORE CREATE jobs DB 1 -> OK\n SELECT 1 -> OK");
    for placement in ["together", "spread"] {
        for client in clients {
            converse(&mut cluster, client, "SELECT jobs -> OK\n WATCH k -> OK");
            cluster.send(client, "BLPOP a b c 0");
        }
        cluster.run(Duration::from_millis(20));
        cluster.check(admin, &format!("STORE SET jobs PLACEMENT {placement}"), "OK");
        converse(&mut cluster, admin, "RPUSH c x x x -> (3)\n SET k v -> OK\n DEL k -> (1)");
        for client in clients {
            assert_eq!(text(&cluster.wait(client)), r#"["c" "x"]"#);
            converse(&mut cluster, client, "MULTI -> OK\n SET k w -> QUEUED\n EXEC -> nil");
        }
    }
}

#[test]
fn keys_outlast_failovers_to_new_and_to_returning_copies() {
    let (mut cluster, [client, ..]) = cluster_with_clients(Setup { keeps: true, ..Setup::default() });
    converse(&mut cluster, client, &format!("{CREATE} -> OK\n SELECT jobs -> OK"));
    fill(&mut cluster, client);
    (cluster.control.plans, cluster.control.coordinates) = (true, true);
    for round in 1..=2 {
        let primary = primary_of_jobs(&cluster);
        let (client, tracking) = (cluster.connect((primary + 1) % 3), cluster.connect((primary + 2) % 3));
        let lines = "SELECT jobs -> OK\n CLIENT TRACKING on -> OK\n GET k7 -> \"v\"";
        cluster.call(tracking, "HELLO 3");
        converse(&mut cluster, tracking, lines);
        cluster.nodes[primary].paused = true;
        cluster.fail_over(primary);
        cluster.until_settled();
        assert!(matches!(cluster.wait(tracking), Value::Push(_)));
        converse(&mut cluster, client, &format!("SELECT jobs -> OK\n INCR rounds -> ({round})"));
        cluster.nodes[primary].paused = false;
        cluster.restart(primary);
        cluster.take_back(primary);
        cluster.until_settled();
        converse(&mut cluster, client, "DBSIZE -> (41)\n GET k7 -> \"v\"");
    }
}
