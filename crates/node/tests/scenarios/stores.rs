//! Stores: every node obeys a change once it is answered, and a dropped store leaves nothing behind.

mod prefix_rules;
mod together;

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// Checks lines of the form `command -> beginning of its reply`.
#[track_caller]
fn converse(cluster: &mut Cluster, client: ClientId, lines: &str) {
    for (command, expected) in lines.lines().filter_map(|line| line.trim().split_once(" -> ")) {
        let reply = text(&cluster.call(client, command));
        assert!(reply.starts_with(expected), "{command}: {reply} (seed {})", cluster.setup.seed);
    }
}

fn cluster_with_clients(setup: Setup) -> (Cluster, [ClientId; 3]) {
    let mut cluster = Cluster::settled(setup);
    let clients = [0, 1, 2].map(|node| cluster.connect(node));
    (cluster, clients)
}

fn fill(cluster: &mut Cluster, client: ClientId) {
    (0..40).for_each(|key| cluster.check(client, &format!("SET k{key} v"), "OK"));
}

#[test]
fn store_changes_apply_on_every_node_at_once() {
    let (mut cluster, [a, b, c]) = cluster_with_clients(Setup::default());
    cluster.control.map_lag_max = Duration::from_millis(40);
    cluster.check(a, "STORE CREATE pages maxmemory 1mb POLICY ALLKEYS-LFU PERSIST no", "OK");
    converse(&mut cluster, b, "SELECT pages -> OK\n SET k v -> OK\n STORE SET pages TTL 60 -> OK");
    let lines = r#"STORE INFO pages -> ["name" "pages" "db" (16) "maxmemory" (1048576) "policy" "allkeys-lfu"
        GET k -> nil
        SELECT 17 -> -ERR DB index is out of range
        SELECT 16 -> OK
        GET k -> "v"
        STORES -> ["default" "pages"]
        MOVE k 0 -> (1)
        STORE CREATE main DB 0 -> OK
        SELECT main -> OK
        GET k -> "v"
        SWAPDB 0 16 -> OK
        DBSIZE -> (0)
        FLUSHALL -> OK
        STORES -> ["main" "pages"]
        STORE DROP main -> OK"#;
    assert!(text(&cluster.call(c, "STORE INFO pages")).contains(r#""ttl" (60) "persist" "no""#));
    converse(&mut cluster, c, lines);
    converse(&mut cluster, b, "STORES -> [\"default\" \"pages\"]\n DBSIZE -> (0)");
}

#[test]
fn invalid_store_commands_are_explained() {
    let (mut cluster, [client, ..]) = cluster_with_clients(Setup::default());
    let lines = "STORE CREATE a DB 3 -> OK
        STORE CREATE a -> -ERR store already exists
        STORE CREATE default -> -ERR store already exists
        STORE CREATE b DB 3 -> -ERR store already exists: 'a' has database 3
        STORE CREATE 7up -> -ERR invalid store name '7up'
        STORE CREATE b DB 256 -> -ERR DB takes a number from 0 to 255
        STORE CREATE b TTL -> -ERR TTL takes 0 to
        STORE CREATE b TTL 99999999999 -> -ERR TTL takes 0 to
        STORE CREATE b TTL 1 ttl 2 -> -ERR syntax error: TTL is given twice
        STORE CREATE b MAXMEMORY -1 -> -ERR MAXMEMORY takes bytes
        STORE CREATE b POLICY lru -> -ERR POLICY takes noeviction, allkeys-lru
        STORE CREATE b SIZE 1 -> -ERR syntax error: 'SIZE'
        STORE SET a DB 4 -> -ERR the DB of a store cannot change
        STORE SET b TTL 1 -> -ERR no such store 'b'
        STORE INFO A -> -ERR no such store
        STORE DROP b -> -ERR no such store
        STORE DROP default -> -ERR the store 'default' cannot be dropped
        SELECT b -> -ERR no such store
        MULTI -> OK
        SELECT b -> -ERR no such store
        SET k v -> QUEUED
        EXEC -> -EXECABORT";
    converse(&mut cluster, client, lines);
}

#[test]
fn of_concurrent_creations_one_wins_each_name() {
    let (mut cluster, clients) = cluster_with_clients(Setup::default());
    for (number, client) in clients.into_iter().enumerate() {
        cluster.send(client, "STORE CREATE same");
        cluster.send(client, &format!("STORE CREATE own{number} PLACEMENT together"));
    }
    assert_eq!(clients.iter().filter(|client| text(&cluster.wait(**client)) == "OK").count(), 1);
    assert_eq!(clients.map(|client| text(&cluster.wait(client))), ["OK"; 3]);
    let map = &cluster.control.map;
    let primaries = map.stores().iter().filter_map(|store| map.primary_of(store.home?));
    assert_eq!(primaries.collect::<std::collections::BTreeSet<_>>().len(), 3);
}

#[test]
fn clients_of_a_dropped_store_never_reach_its_successor() {
    for seed in 0..6 {
        let (mut cluster, [admin, writer, blocked]) =
            cluster_with_clients(Setup { seed, ..Setup::default() });
        let (queued, numbered) = (cluster.connect(1), cluster.connect(2));
        cluster.control.map_lag_max = Duration::from_millis(20);
        cluster.check(admin, "STORE CREATE old DB 5", "OK");
        [admin, writer, blocked].into_iter().for_each(|client| cluster.check(client, "SELECT old", "OK"));
        converse(&mut cluster, queued, "MULTI -> OK\n SELECT old -> QUEUED\n SET q v -> QUEUED");
        cluster.check(numbered, "SELECT 5", "OK");
        cluster.send(blocked, "BLPOP list 0");
        fill(&mut cluster, writer);
        ["STORE DROP old", "STORE CREATE new DB 5"].into_iter().for_each(|it| cluster.send(admin, it));
        for key in 0..100 {
            cluster.send(writer, &format!("SET w{key} v"));
            cluster.send(writer, &format!("MSET a{key} v b{key} v"));
            cluster.run(Duration::from_millis(1));
        }
        assert_eq!([(); 2].map(|()| text(&cluster.wait(admin))), ["OK"; 2]);
        (0..200).for_each(|_| drop(cluster.wait(writer)));
        assert!(cluster.wait(blocked).is_error());
        converse(&mut cluster, queued, "EXEC -> -EXECABORT");
        converse(&mut cluster, numbered, "DBSIZE -> (0)\n SET k v -> OK");
        let lines = "GET k -> -ERR no such store\n PING -> PONG\n SELECT new -> OK\n DBSIZE -> (1)";
        converse(&mut cluster, writer, lines);
    }
}

#[test]
fn a_node_that_has_missed_a_drop_deletes_its_keys_on_return() {
    let (mut cluster, [client, ..]) = cluster_with_clients(Setup { copies: 1, ..Setup::default() });
    converse(&mut cluster, client, "STORE CREATE old -> OK\n SELECT old -> OK");
    fill(&mut cluster, client);
    cluster.nodes[2].paused = true;
    cluster.send(client, "STORE DROP old");
    cluster.fail_over(2);
    assert_eq!(text(&cluster.wait(client)), "OK");
    let lines = "STORE CREATE new PLACEMENT together -> -CLUSTERDOWN\n STORE CREATE new DB 16 -> OK";
    converse(&mut cluster, client, lines);
    cluster.nodes[2].paused = false;
    cluster.take_back(2);
    converse(&mut cluster, client, "SELECT new -> OK\n DBSIZE -> (0)");
}

#[test]
fn users_are_limited_to_stores_by_name() {
    let (mut cluster, [admin, named, numbered]) = cluster_with_clients(Setup::default());
    let lines = "ACL SETUSER n on nopass +@all ~* db=Mine -> OK
        ACL SETUSER m on nopass +@all ~* db=3,default -> OK
        STORE CREATE Mine DB 3 -> OK
        STORE CREATE other -> OK";
    converse(&mut cluster, admin, lines);
    converse(
        &mut cluster,
        named,
        "AUTH n x -> OK\n GET k -> nil\n SELECT 0 -> -NOPERM\n STORES -> [\"Mine\"]",
    );
    converse(&mut cluster, numbered, "AUTH m x -> OK\n GET k -> nil");
    let key = cluster.key_on(0, "k");
    let lines = format!(
        "SELECT other -> -NOPERM
        SELECT 16 -> -NOPERM
        STORE INFO other -> -NOPERM
        STORE DROP Mine -> -NOPERM
        STORE INFO Mine -> [
        SELECT Mine -> OK
        SELECT 3 -> OK
        EVAL return(redis.call('set',KEYS[1],1)) 1 {key} -> OK
        EVAL return(redis.call('select','other')) 1 {key} -> -ERR ACL"
    );
    [named, numbered].into_iter().for_each(|client| converse(&mut cluster, client, &lines));
    converse(&mut cluster, admin, "STORE DROP Mine -> OK\n STORE CREATE later DB 3 -> OK");
    converse(&mut cluster, named, "GET k -> -NOPERM");
    let early = cluster.connect(0);
    converse(&mut cluster, early, "AUTH n x -> OK\n GET k -> -NOPERM");
    converse(&mut cluster, admin, "STORE CREATE Mine -> OK");
    converse(&mut cluster, named, "INCR k -> (1)");
    converse(&mut cluster, early, "INCR k -> (2)");
}

#[test]
fn without_stores_only_a_queued_store_command_makes_select_take_a_name() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    let lines = "MULTI -> OK
        FUNCTION FLUSH -> QUEUED
        ACL SETUSER u -> QUEUED
        SELECT x -> QUEUED
        STORE CREATE x -> QUEUED
        SELECT x -> -ERR no such store";
    converse(&mut cluster, client, lines);
}
