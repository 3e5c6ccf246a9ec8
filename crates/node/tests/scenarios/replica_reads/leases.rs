//! A replica stays in sync for as long as its read lease runs.

use super::{Scene, guards_against};
use crate::harness::{Setup, id};
use cluster::map::{MapCommand, PartitionOp};
use std::time::Duration;

/// A replica with a lease that hears nothing more, of three copies.
fn cut_off() -> Scene {
    let mut scene = Scene::leased(Setup { copies: 3, ..Setup::default() });
    scene.cluster.nodes[scene.replica].isolated = true;
    scene.cluster.net.stall(0, scene.replica, true);
    scene.cluster.net.stall(scene.third, scene.replica, true);
    scene.cluster.control.coordinates = true;
    scene
}

fn drain_write_and_read(mut scene: Scene) {
    scene.cluster.commit(&MapCommand::Drain { node: id(scene.replica), undo: false });
    scene.cluster.control.plans = true;
    assert_eq!(scene.call(scene.writer, "SET $ new"), "OK");
    assert!(
        scene.cluster.nodes[scene.replica].shared.may_serve(scene.cluster.now()),
        "its own lease still runs"
    );
    scene.send(scene.reader, "GET $");
    assert!(scene.waits(scene.reader), "a stale read");
}

#[test]
fn a_replica_is_dropped_only_after_its_lease() {
    for bug in ["drop-a-reading-replica", "read-without-a-read-lease"] {
        guards_against(&[bug], || drain_write_and_read(cut_off()));
    }
}

#[test]
fn a_new_primary_honours_the_leases_of_the_former() {
    guards_against(&["forget-inherited-read-leases"], || {
        let mut scene = cut_off();
        scene.cluster.change(&scene.key, PartitionOp::HandOver { to: id(scene.third) });
        scene.cluster.deliver_map(0);
        drain_write_and_read(scene);
    });
}

#[test]
fn a_slow_replica_that_keeps_asking_stalls_writes_no_longer() {
    let mut scene = Scene::leased(Setup { copies: 3, ..Setup::default() });
    scene.cluster.control.coordinates = true;
    scene.cluster.net.stall(0, scene.replica, true);
    scene.send(scene.writer, "SET $ new");
    let end = scene.cluster.now() + Duration::from_millis(1_600);
    while scene.waits(scene.writer) {
        let reader = scene.cluster.connect(scene.replica);
        scene.send(reader, "GET $");
        assert!(scene.cluster.now() < end);
    }
    assert_eq!(scene.cluster.replicas_of(&scene.key), [scene.third]);
}
