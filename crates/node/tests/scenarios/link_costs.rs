//! What saves writes and wake-ups between nodes does so, and changes no reply.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// The sum of a field of INFO over all nodes.
fn total(cluster: &mut Cluster, field: &str) -> u64 {
    let of_node = |node| {
        let client = cluster.connect(node);
        let info = cluster.call(client, "INFO stats");
        let info = String::from_utf8_lossy(info.as_bytes().expect("a text"));
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.expect("the field").parse::<u64>().expect("a number")
    };
    (0..3).map(of_node).sum()
}

/// Has clients of node 0 count to 20, each in its own key and at its own pace. Returns the writes on links.
fn count_up(cluster: &mut Cluster, clients: usize) -> u64 {
    let before = total(cluster, "total_link_writes");
    let mut counts: Vec<_> = (0..clients).map(|at| (cluster.connect(0), format!("INCR n{at}"), 0)).collect();
    counts.iter().for_each(|(client, command, _)| cluster.send(*client, command));
    cluster.until("all have counted", |cluster| {
        for (client, command, count) in &mut counts {
            let Some(reply) = cluster.reply(*client) else { continue };
            *count += 1;
            assert_eq!(reply.as_integer(), Some(*count));
            if *count < 20 {
                cluster.send(*client, command);
            }
        }
        counts.iter().all(|(.., count)| *count == 20)
    });
    total(cluster, "total_link_writes") - before
}

#[test]
fn many_clients_share_writes_while_answers_are_late() {
    let writes = |batch_delay| {
        count_up(&mut Cluster::settled(Setup { workers: 1, batch_delay, ..Setup::default() }), 50)
    };
    let (at_once, in_batches) = (writes(Duration::ZERO), writes(Duration::from_millis(20)));
    assert!(in_batches * 3 < at_once * 2, "{in_batches} writes against {at_once}");
}

#[test]
fn a_batch_that_is_never_answered_holds_up_no_other() {
    let mut cluster = Cluster::settled(Setup { workers: 1, copies: 1, ..Setup::default() });
    count_up(&mut cluster, 50);
    let (silent, well) = (cluster.key_on(1, "a"), cluster.key_on(2, "b"));
    cluster.net.stall(1, 0, true);
    for _ in 0..20 {
        let client = cluster.connect(0);
        cluster.send(client, &format!("INCR {silent}"));
    }
    cluster.run(Duration::from_millis(3));
    let (client, began) = (cluster.connect(0), cluster.now());
    cluster.check(client, &format!("INCR {well}"), "(1)");
    assert!(cluster.now().since(began) < Duration::from_millis(6));
}

#[test]
fn a_write_wakes_no_other_worker() {
    let mut cluster = Cluster::settled(Setup { workers: 4, ..Setup::default() });
    cluster.run(Duration::from_millis(100));
    let clients: Vec<_> = (0..7).map(|at| cluster.connect(at % 3)).collect();
    let fields = ["eventloop_wakeups", "total_link_frames_received"];
    let before = fields.map(|field| total(&mut cluster, field));
    (0..100).for_each(|at| cluster.check(clients[at % 7], &format!("SET k{at} v"), "OK"));
    let after = fields.map(|field| total(&mut cluster, field));
    assert_eq!(after[0], before[0]);
    assert!(after[1] - before[1] >= 200, "a record and an acknowledgement each");
}

#[test]
fn records_that_any_worker_has_lost_are_sent_again() {
    let mut cluster = Cluster::settled(Setup { workers: 4, ..Setup::default() });
    let key = cluster.key_on(0, "a");
    let replica = cluster.replicas_of(&key)[0];
    for count in 1..=12 {
        let client = cluster.connect(0);
        cluster.net.stall(0, replica, true);
        cluster.send(client, &format!("INCR {key}"));
        cluster.run(Duration::from_millis(5));
        let now = cluster.now();
        cluster.net.break_links(0, replica, now, &mut cluster.random);
        cluster.run(Duration::from_millis(40));
        assert!(cluster.reply(client).is_none());
        cluster.net.stall(0, replica, false);
        assert_eq!(cluster.wait(client).as_integer(), Some(count));
    }
}

#[test]
fn an_mget_over_primaries_answers_in_the_order_of_its_keys() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let client = cluster.connect(0);
    let [a, b, c] = [0, 1, 2].map(|node| cluster.key_on(node, "k"));
    cluster.check(client, &format!("MSET {a} 1 {b} two {c} {}", "3".repeat(100_000)), "OK");
    let lists = [&a, &b].map(|key| format!("{{{key}}}list"));
    lists.iter().for_each(|list| cluster.check(client, &format!("RPUSH {list} x"), "(1)"));
    let missing = format!("{{{c}}}missing");
    cluster.run(Duration::from_millis(200));
    for version in [2, 3] {
        cluster.call(client, &format!("HELLO {version}"));
        for keys in [
            vec![&c, &a, &missing, &b, &a, &c],
            vec![&b, &missing],
            vec![&lists[0], &b],
            vec![&a, &lists[1], &b],
            [&b, &a].repeat(64),
            [&b, &a].repeat(65),
        ] {
            let alone =
                |key: &&String| text(&cluster.call(client, &format!("MGET {key}"))).replace(['[', ']'], "");
            let expected = keys.iter().map(alone).collect::<Vec<_>>().join(" ");
            let command = keys.iter().fold("MGET".to_owned(), |command, key| command + " " + key);
            let hits = total(&mut cluster, "keyspace_hits");
            cluster.check(client, &command, &format!("[{expected}]"));
            let found = keys.iter().filter(|key| ***key != missing).count();
            assert_eq!(total(&mut cluster, "keyspace_hits") - hits, found as u64);
        }
    }
}

#[test]
fn an_mget_that_writes_overtake_reads_again() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let [(here, a), (there, b)] = [0, 1].map(|node| (cluster.connect(node), cluster.key_on(node, "k")));
    let reader = cluster.connect(0);
    cluster.check(reader, &format!("MSET {a} old {b} old"), "OK");
    cluster.run(Duration::from_millis(200));
    cluster.net.stall(0, 1, true);
    cluster.send(reader, &format!("MGET {a} {b}"));
    cluster.run(Duration::from_millis(5));
    cluster.check(here, &format!("SET {a} new"), "OK");
    cluster.check(there, &format!("SET {b} new"), "OK");
    cluster.net.stall(0, 1, false);
    assert_eq!(text(&cluster.wait(reader)), r#"["new" "new"]"#);
}
