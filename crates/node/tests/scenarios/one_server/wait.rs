//! WAIT and WAITAOF, for writes that ran on other nodes.

use super::{MOMENT, ask, block, start};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use node::Journal;

#[test]
fn waiting_for_the_listed_replicas_ends_with_the_true_number_of_copies() {
    for (copies, waits_for_in_sync) in [(2, true), (2, false), (3, true)] {
        let (mut cluster, [a, ..]) =
            start(Setup { copies, waits_for_in_sync, partitions: 64, ..Setup::default() });
        assert!(ask(&mut cluster, a, "INFO replication").contains("connected_slaves:2\r\n"));
        cluster.check(a, "SET k v", "OK");
        let replicas = format!("({})", copies - 1);
        cluster.check(a, "WAIT 2 0", &replicas);
        block(&mut cluster, a, "WAIT 3 200");
        assert_eq!(text(&cluster.wait(a)), replicas);
    }
}

#[test]
fn a_missing_copy_is_waited_for() {
    let (mut cluster, [a, ..]) = start(Setup::default());
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    cluster.run(MOMENT);
    block(&mut cluster, a, "WAIT 1 0");
    (cluster.control.plans, cluster.control.coordinates) = (true, true);
    assert_eq!(text(&cluster.wait(a)), "(1)");
}

#[test]
fn with_acks_primary_a_forwarded_write_counts_once_its_replica_has_it() {
    for primary_fails in [false, true] {
        let (mut cluster, clients) = start(Setup { waits_for_in_sync: false, ..Setup::default() });
        let key = cluster.key_on(0, "k");
        let replica = cluster.replicas_of(&key)[0];
        let client = clients[3 - replica];
        cluster.net.stall(0, replica, true);
        cluster.check(client, &format!("SET {key} v"), "OK");
        cluster.check(client, "WAIT 1 50", "(0)");
        block(&mut cluster, client, "WAIT 1 0");
        if primary_fails {
            cluster.nodes[0].paused = true;
            cluster.fail_over(0);
        }
        cluster.net.stall(0, replica, false);
        assert_eq!(cluster.wait(client).as_integer(), Some(i64::from(!primary_fails)));
    }
}

#[test]
fn waitaof_waits_for_the_log_that_has_the_write() {
    let sync = |cluster: &Cluster, node: usize| {
        let node = &cluster.nodes[node];
        node.shared.journal_is_durable(node.book.as_ref().expect("it keeps one").position());
    };
    for waits_for_in_sync in [true, false] {
        let (mut cluster, [a, ..]) =
            start(Setup { keeps: true, waits_for_in_sync, partitions: 64, ..Setup::default() });
        cluster.check(a, &format!("SET {} v", cluster.key_on(1, "k")), "OK");
        cluster.run(MOMENT);
        [0, 2].into_iter().for_each(|node| sync(&cluster, node));
        cluster.check(a, "WAITAOF 1 0 50", "[(0) (0)]");
        block(&mut cluster, a, "WAITAOF 1 2 0");
        cluster.run(cluster.setup.forward_timeout);
        sync(&cluster, 1);
        assert_eq!(text(&cluster.wait(a)), "[(1) (1)]");
    }
}
