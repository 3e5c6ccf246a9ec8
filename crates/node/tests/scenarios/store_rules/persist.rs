//! `PERSIST no`, and changing it.

use super::{client_of, define};
use crate::harness::{Cluster, Setup, member};
use cluster::map::{MapCommand, Member};

/// Two nodes with journals that both hold everything: 20 keys in `default`, and 20 in `s`.
fn filled(persist: &str) -> Cluster {
    let mut cluster = Cluster::settled(Setup { nodes: 2, keeps: true, ..Setup::default() });
    define(&mut cluster, &format!("CREATE s DB 1 PERSIST {persist}"));
    for (store, value) in [("default", "durable"), ("s", "secret")] {
        let client = client_of(&mut cluster, 0, store);
        for number in 0..10 {
            cluster.check(client, &format!("MSET a{number} {value} b{number} {value}"), "OK");
        }
    }
    cluster.run(super::SETTLE);
    cluster
}

fn stop(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].paused = true;
    cluster.fail_over(node);
}

fn take_back(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].paused = false;
    cluster.take_back(node);
    (cluster.control.plans, cluster.control.coordinates) = (true, true);
    cluster.until_settled();
}

/// Restarts the first node, which has the only copies in sync.
fn restart_primary(cluster: &mut Cluster) {
    let recovered = cluster.control.map.iter().map(|(id, assignment)| (id, assignment.born)).collect();
    cluster.commit(&MapCommand::Register { member: Member { incarnation: 2, recovered, ..member(0) } });
    cluster.restart(0);
    cluster.deliver_map(0);
}

fn keys_held(cluster: &Cluster) -> Vec<u64> {
    cluster.nodes.iter().map(|node| node.shared.keys_held()).collect()
}

#[test]
fn a_restarted_node_gets_the_keys_from_its_peers_even_if_the_rule_has_changed() {
    for persist in ["no", "yes"] {
        let mut cluster = filled("no");
        stop(&mut cluster, 1);
        define(&mut cluster, &format!("SET s PERSIST {persist}"));
        cluster.restart(1);
        assert_eq!(keys_held(&cluster), [40, 20]);
        take_back(&mut cluster, 1);
        assert_eq!(keys_held(&cluster), [40, 40]);
        for book in cluster.nodes.iter().flat_map(|node| &node.book) {
            assert_eq!((book.mentions("durable"), book.mentions("secret")), (true, persist == "yes"));
        }
    }
}

#[test]
fn the_keys_of_a_dropped_store_are_not_logged_but_later_ones_in_its_database_are() {
    let mut cluster = filled("no");
    define(&mut cluster, "DROP s");
    let client = client_of(&mut cluster, 0, "1");
    cluster.check(client, "SET k later", "OK");
    let mut books = cluster.nodes.iter().flat_map(|node| &node.book);
    assert!(books.all(|book| book.mentions("later") && !book.mentions("secret")));
}

#[test]
fn no_replica_keeps_the_keys_that_a_restarted_primary_has_lost() {
    for persist in ["no", "yes"] {
        let mut cluster = filled(persist);
        stop(&mut cluster, 1);
        define(&mut cluster, "SET s PERSIST no");
        restart_primary(&mut cluster);
        assert_eq!(keys_held(&cluster), [20, 40]);
        take_back(&mut cluster, 1);
        assert_eq!(keys_held(&cluster), [20, 20]);
    }
}

#[test]
fn a_crash_while_old_keys_are_logged_loses_no_new_write_and_leaves_no_part_of_a_key() {
    const KEYS: u64 = 1_500;
    for is_early in [true, false] {
        let setup = Setup { nodes: 1, workers: 1, keeps: true, ..Setup::default() };
        let mut cluster = Cluster::settled(setup);
        define(&mut cluster, "CREATE s");
        let client = client_of(&mut cluster, 0, "s");
        cluster.check(client, "SET old v", "OK");
        define(&mut cluster, "SET s PERSIST no");
        cluster.check(client, "DEL old", "(1)");
        (0..KEYS).for_each(|number| cluster.send(client, &format!("SETRANGE {{t}}{number} 3999 v")));
        (0..KEYS).for_each(|_| assert!(!cluster.wait(client).is_error()));
        define(&mut cluster, "SET s PERSIST yes");
        for number in 0..10 {
            cluster.check(
                client,
                &format!("APPEND {{t}}{} w", number / 2),
                &format!("({})", 4_001 + number % 2),
            );
        }
        if !is_early {
            cluster.run(super::SETTLE);
        }
        restart_primary(&mut cluster);
        assert_eq!(keys_held(&cluster)[0] < KEYS, is_early);
        let client = client_of(&mut cluster, 0, "s");
        cluster.check(client, "EXISTS old", "(0)");
        for number in 0..5 {
            cluster.check(client, &format!("GETRANGE {{t}}{number} 3999 -1"), "\"vww\"");
        }
    }
}
