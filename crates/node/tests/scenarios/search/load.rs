//! More searches than a node can run at a time, and larger results than it can hold at a time.

use super::write_long_documents;
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// It takes several steps at each primary.
const SLOW: &str = "FT.AGGREGATE i * LOAD 1 t APPLY strlen(upper(@t)) AS x GROUPBY 0 REDUCE COUNT 0 AS all";

/// More searches than the nodes can answer within their `forward-timeout`.
fn with_many_waiting() -> (Cluster, Vec<ClientId>) {
    let forward_timeout = Duration::from_millis(400);
    let mut cluster = Cluster::settled(Setup { forward_timeout, workers: 1, ..Setup::default() });
    let clients = Vec::from_iter((0..300).map(|nth| cluster.connect(nth % 2)));
    cluster.check(clients[0], "FT.CREATE i SCHEMA n NUMERIC t TEXT", "OK");
    write_long_documents(&mut cluster, clients[0], 200);
    cluster.round_max = Duration::from_millis(2);
    clients.iter().for_each(|client| cluster.send(*client, SLOW));
    cluster.run(forward_timeout + forward_timeout / 4);
    (cluster, clients)
}

#[test]
fn a_search_waits_for_its_turn_as_long_as_others_are_answered() {
    stdx::planted::guards_against(&["time-searches-out-in-line"], || {
        let (mut cluster, clients) = with_many_waiting();
        for client in clients {
            assert_eq!(text(&cluster.wait(client)), r#"[(1) ["all" "200"]]"#);
        }
    });
}

#[test]
fn it_begins_again_if_its_index_is_altered_meanwhile() {
    stdx::planted::guards_against(&["miss-an-altered-index"], || {
        let (mut cluster, clients) = with_many_waiting();
        let admin = cluster.connect(2);
        cluster.check(admin, "FT.ALTER i SCHEMA ADD g TAG", "OK");
        for client in clients {
            assert_eq!(text(&cluster.wait(client)), r#"[(1) ["all" "200"]]"#);
        }
    });
}

#[test]
fn large_results_are_sent_only_as_the_node_of_their_clients_has_room() {
    stdx::planted::guards_against(&["search-without-room"], || {
        let mut cluster =
            Cluster::settled(Setup { workers: 1, transit_bytes_max: 1 << 20, ..Setup::default() });
        let clients = Vec::from_iter((0..20).map(|_| cluster.connect(0)));
        cluster.check(clients[0], "FT.CREATE i SCHEMA n NUMERIC t TEXT", "OK");
        write_long_documents(&mut cluster, clients[0], 60);
        let (page, before) = ("FT.SEARCH i * LIMIT 0 100", cluster.net.bytes_sent);
        let expected = text(&cluster.call(clients[0], page));
        let result_bytes = cluster.net.bytes_sent - before;

        // Results of the other primary would pile up while one is silent.
        let before = cluster.net.bytes_sent;
        cluster.net.stall(2, 0, true);
        for (nth, client) in clients.iter().enumerate() {
            let multi = ["MULTI", page, "EXEC"];
            let commands = if nth % 2 == 0 { &[page][..] } else { &multi };
            commands.iter().chain(&["PING"]).for_each(|command| cluster.send(*client, command));
        }
        cluster.run(Duration::from_millis(100));
        assert!(
            cluster.net.bytes_sent - before < result_bytes,
            "{} {result_bytes}",
            cluster.net.bytes_sent - before
        );
        cluster.net.stall(2, 0, false);
        cluster.close(clients[18]);
        for (nth, client) in clients.into_iter().enumerate().filter(|(nth, _)| *nth != 18) {
            let multi = ["OK".to_owned(), "QUEUED".to_owned(), format!("[{expected}]")];
            for reply in if nth % 2 == 0 { std::slice::from_ref(&expected) } else { &multi } {
                assert!(text(&cluster.wait(client)) == *reply, "client {nth}");
            }
            assert_eq!(text(&cluster.wait(client)), "PONG");
        }
    });
}

#[test]
fn a_search_with_reserved_memory_passes_those_that_wait_for_their_turn() {
    stdx::planted::guards_against(&["keep-reserved-memory-waiting"], || {
        let mut cluster =
            Cluster::settled(Setup { workers: 1, transit_bytes_max: 1 << 20, ..Setup::default() });
        let (large, others) = (cluster.connect(0), Vec::from_iter((0..100).map(|_| cluster.connect(0))));
        cluster.check(large, "FT.CREATE i SCHEMA n NUMERIC t TEXT", "OK");
        write_long_documents(&mut cluster, large, 200);
        cluster.send(large, "FT.SEARCH i * LIMIT 0 30");
        others.iter().for_each(|client| cluster.send(*client, SLOW));
        assert!(text(&cluster.wait(large)).starts_with("[(200)"));
        let answered = others.iter().filter(|client| cluster.reply(**client).is_some()).count();
        assert!(answered < 50, "{answered}");
    });
}

#[test]
fn a_search_that_waits_for_memory_ends_with_its_connection() {
    let mut cluster = Cluster::settled(Setup { workers: 1, transit_bytes_max: 1 << 20, ..Setup::default() });
    let clients = Vec::from_iter((0..20).map(|_| cluster.connect(0)));
    cluster.check(clients[0], "FT.CREATE i SCHEMA n NUMERIC t TEXT", "OK");
    write_long_documents(&mut cluster, clients[0], 60);
    let (page, before) = ("FT.SEARCH i * LIMIT 0 100", cluster.net.bytes_sent);
    cluster.call(clients[0], page);
    let (result_bytes, before) = (cluster.net.bytes_sent - before, cluster.net.bytes_sent);
    cluster.net.stall(2, 0, true);
    clients.iter().for_each(|client| cluster.send(*client, page));
    cluster.run(Duration::from_millis(50));
    cluster.net.stall(2, 0, false);
    cluster.until("one result is sent", |cluster| cluster.net.bytes_sent - before > result_bytes);
    // A driver sees the end of the input only while it reads.
    assert!(clients.iter().all(|client| !cluster.is_choked(*client)));
    clients.iter().for_each(|client| cluster.close(*client));
    cluster.run(Duration::from_millis(500));
    assert!(cluster.net.bytes_sent - before < 5 * result_bytes, "{}", cluster.net.bytes_sent - before);
}

#[test]
fn clients_that_do_not_read_their_results_hold_no_other_up_while_there_is_room() {
    stdx::planted::guards_against(&["reserve-until-a-result-is-read"], || {
        let mut cluster =
            Cluster::settled(Setup { workers: 1, transit_bytes_max: 1 << 20, ..Setup::default() });
        let ([reader, stuck @ ..], page) =
            ([0; 4].map(|node| cluster.connect(node)), "FT.SEARCH i * LIMIT 0 100");
        cluster.check(reader, "FT.CREATE i SCHEMA n NUMERIC t TEXT", "OK");
        write_long_documents(&mut cluster, reader, 60);
        for client in stuck {
            cluster.stop_reading(client);
            cluster.send(client, page);
        }
        cluster.run(Duration::from_millis(20));
        let began = cluster.now();
        assert!(text(&cluster.call(reader, page)).starts_with("[(60)"));
        assert!(cluster.now().since(began) < Duration::from_secs(1));
    });
}

#[test]
fn results_that_wait_for_a_slow_primary_evict_no_keys() {
    stdx::planted::guards_against(&["take-waiting-replies-for-overhead"], || {
        const LIMIT: u64 = 16 << 20;
        let limited = Some((0, LIMIT, store::eviction::Policy::parse("allkeys-lru").unwrap()));
        let forward_timeout = Duration::from_secs(5);
        let setup = Setup { limited, forward_timeout, transit_bytes_max: 1 << 30, ..Setup::default() };
        let mut cluster = Cluster::settled(setup);
        let clients = Vec::from_iter((0..50).map(|_| cluster.connect(0)));
        cluster.check(clients[0], "FT.CREATE i SCHEMA n NUMERIC t TEXT", "OK");
        write_long_documents(&mut cluster, clients[0], 60);
        cluster.net.stall(2, 0, true);
        clients.iter().for_each(|client| cluster.send(*client, "FT.SEARCH i * LIMIT 0 100"));
        cluster.run(Duration::from_millis(200));
        let keys = cluster.nodes[0].shared.keys_held();
        cluster.nodes[0].allocated.store(LIMIT * 5 / 4, std::sync::atomic::Ordering::Relaxed);
        cluster.run(Duration::from_millis(1_500));
        assert_eq!(cluster.nodes[0].shared.keys_held(), keys);
    });
}
