//! A node without a copy sends reads to the replica in its zone, and keeps their order with what goes to the primary.

use super::{MOMENT, Scene, guards_against};
use crate::harness::client::text;
use crate::harness::http::HttpRequest;
use crate::harness::{Cluster, Setup};
use node::stats::Counter;

/// Two zones of two nodes. The reader is at the `third`, which shares its zone with the replica.
fn zoned(setup: Setup) -> Scene {
    let mut cluster = Cluster::settled(Setup { nodes: 4, zones: 2, ..setup });
    let key = cluster.key_on(0, "key");
    let replica = cluster.replicas_of(&key)[0];
    let third = (replica + 2) % 4;
    let (writer, reader) = (cluster.connect(0), cluster.connect(third));
    cluster.check(writer, &format!("SET {key} old"), "OK");
    Scene { cluster, key, replica, third, writer, reader }
}

fn leased() -> Scene {
    let mut scene = zoned(Setup::default());
    assert!(scene.comes_to_answer("GET $"));
    scene
}

fn replies(scene: &mut Scene, count: usize) -> Vec<String> {
    (0..count).map(|_| text(&scene.cluster.wait(scene.reader))).collect()
}

#[test]
fn reads_do_not_leave_the_zone() {
    let mut scene = leased();
    scene.call(scene.writer, "HSET {$}h f v");
    assert!(scene.comes_to_answer("HGETALL {$}h"));
    scene.cluster.net.stall(scene.third, 0, true);
    let reads = ["GET $", "HGETALL {$}h", "GET $", "GET {$}none", "HGETALL {$}h", "HGET {$}h f", "MGET $"];
    reads.iter().for_each(|read| scene.send(scene.reader, read));
    let seen = replies(&mut scene, reads.len());
    assert_eq!(seen, reads.map(|read| scene.call(scene.writer, read)));
    let request = HttpRequest::call(&scene.cluster, scene.third, "default", &[b"GET", scene.key.as_bytes()]);
    scene.cluster.run(MOMENT);
    assert_eq!(request.reply().as_ref().map(text).as_deref(), Some("\"old\""));
    scene.send(scene.reader, "TTL $");
    assert!(scene.waits(scene.reader), "only the primary answers that");
}

#[test]
fn what_the_replica_cannot_answer_goes_to_the_primary_at_once() {
    let mut scene = zoned(Setup::default());
    let started = scene.cluster.now();
    assert_eq!(scene.read("GET $"), ("\"old\"".to_owned(), false), "it has no lease yet");
    assert!(scene.cluster.now().since(started) < MOMENT / 3);
    let stats = scene.cluster.nodes[scene.replica].shared.stats();
    assert!(stats.errors().is_empty() && stats.total(Counter::ReplicaReadsForwarded) == 1);
    for setup in
        [Setup { replica_reads: false, ..Setup::default() }, Setup { is_upgrading: true, ..Setup::default() }]
    {
        assert!(!zoned(setup).comes_to_answer("GET $"));
    }
}

#[test]
fn a_read_survives_the_loss_of_that_replica() {
    let mut scene = leased();
    scene.cluster.net.stall(scene.third, scene.replica, true);
    scene.send(scene.reader, "GET $");
    assert!(scene.waits(scene.reader));
    let now = scene.cluster.now();
    scene.cluster.net.sever(scene.third, scene.replica, now, &mut scene.cluster.random);
    assert_eq!(replies(&mut scene, 1), ["\"old\""]);
}

#[test]
fn a_pipeline_reads_its_own_writes() {
    guards_against(&["overtake-at-the-replica"], || {
        for (write, read) in
            [("SET $ new", "GET $"), ("MSET $ new", "GET $"), ("SET $ new", "GETRANGE $ 0 9")]
        {
            let mut scene = leased();
            scene.cluster.net.stall(scene.third, 0, true);
            [write, read].iter().for_each(|command| scene.send(scene.reader, command));
            scene.cluster.run(MOMENT);
            scene.cluster.net.stall(scene.third, 0, false);
            assert_eq!(replies(&mut scene, 2), ["OK", "\"new\""]);
        }
    });
}

#[test]
fn a_later_command_on_the_key_neither_overtakes_the_read_nor_waits_for_the_replica() {
    guards_against(&["overtake-a-nearby-read"], || {
        for read in ["GET $", "GETRANGE $ 0 9"] {
            for later in ["SET $ new", "SETRANGE $ 0 new", "TTL $"] {
                let mut scene = leased();
                scene.cluster.net.stall(scene.third, scene.replica, true);
                [read, read, later].iter().for_each(|command| scene.send(scene.reader, command));
                scene.cluster.run(MOMENT);
                scene.call(scene.writer, "SET $ newer");
                scene.cluster.net.stall(scene.third, scene.replica, false);
                assert_eq!(replies(&mut scene, 3)[..2], ["\"old\""; 2], "{read}; {later}");
            }
        }
    });
}

#[test]
fn an_ordered_command_on_another_key_waits_for_the_read() {
    let mut scene = leased();
    scene.cluster.net.stall(scene.third, scene.replica, true);
    ["GET $", "LPUSH {$}l a"].iter().for_each(|command| scene.send(scene.reader, command));
    scene.cluster.run(MOMENT);
    assert_eq!(scene.call(scene.writer, "EXISTS {$}l"), "(0)");
    scene.cluster.net.stall(scene.third, scene.replica, false);
    assert_eq!(replies(&mut scene, 2), ["\"old\"", "(1)"]);
}

#[test]
fn a_read_behind_one_that_the_replica_refuses_does_not_go_back_in_time() {
    guards_against(&["keep-later-nearby-reads"], || {
        let mut scene = zoned(Setup::default());
        scene.cluster.net.stall(scene.replica, scene.third, true);
        // The first is refused, and gets the replica its lease for the last.
        for _ in 0..5 {
            scene.send(scene.reader, "GET $");
            scene.cluster.run(MOMENT);
        }
        let stats = scene.cluster.nodes[scene.replica].shared.stats();
        let counts = [Counter::ReplicaReadsForwarded, Counter::ReplicaReads].map(|it| stats.total(it));
        assert!(counts.iter().all(|count| *count > 0), "{counts:?}");
        scene.call(scene.writer, "SET $ new");
        scene.cluster.net.stall(scene.replica, scene.third, false);
        assert_eq!(replies(&mut scene, 5), ["\"new\""; 5]);
    });
}
