//! `save` without `appendonly`.

use crate::process::{Process, cluster, wait_formed, wait_until};
use crate::{again, has, path, ready, start};
use std::fs;

const SNAPSHOT: &str = "hypercache-snapshot";

fn shows(node: &Process, field: &str) -> bool {
    node.client().ask(&["INFO", "persistence"]).contains(field)
}

#[test]
fn data_is_saved_when_redis_would_save_it() {
    let mut node = start(&["--save", "", "--appendonly", "no"]);
    ready(&node).check(&[("SET k unsaved", "OK")]);
    node.terminate();
    again(&mut node).check(&[("DBSIZE", "0"), ("SET k 1", "OK"), ("SAVE", "OK"), ("INCR k", "2")]);
    assert!(shows(&node, "rdb_changes_since_last_save:1\r"));
    node.terminate();
    again(&mut node).check(&[("INCR k", "2"), ("SHUTDOWN SAVE", "-closed")]);
    node.exits(0);
    node.set_flag("--save", "3600 1");
    again(&mut node).check(&[("INCR k", "3")]);
    node.terminate();
    again(&mut node).check(&[("INCR k", "4"), ("SHUTDOWN NOSAVE", "-closed")]);
    node.exits(0);
    node.set_flag("--save", "1 1");
    again(&mut node).check(&[("INCR k", "4")]);
    wait_until(&node, |node| shows(node, "rdb_saves:1"));
    assert!(shows(&node, "aof_enabled:0") && shows(&node, "rdb_changes_since_last_save:0"));
    node.kill();
    // As after a crash between the two renames of a save.
    fs::rename(path(&node, SNAPSHOT), path(&node, "hypercache-snapshot.old")).expect("it is there");
    node.set_flag("--appendonly", "yes");
    again(&mut node).check(&[("INCR k", "5")]);
    node.terminate();
    again(&mut node).check(&[("GET k", "5")]);
    assert!(!path(&node, SNAPSHOT).exists());
}

#[test]
fn a_snapshot_is_one_point_in_time_and_damage_is_refused() {
    let mut node = start(&["--save-bytes-per-second", "1mb"]);
    let mut client = ready(&node);
    let mut round = 0;
    (0..100).for_each(|key| client.check(&[(&format!("SETRANGE {key} 4999 x"), "5000")]));
    client.check(&[("MSET a 0 b 0 c 0", "OK"), ("BGSAVE", "Background saving started")]);
    while !shows(&node, "rdb_saves:1") {
        round += 1;
        client.check(&[(&format!("MSET a {round} b {round} c {round}"), "OK")]);
        assert!(shows(&node, "rdb_last_bgsave_status:ok"), "{}", node.log());
    }
    node.kill();
    let value = again(&mut node).ask(&["GET", "a"]);
    node.client().check(&[("GET b", &value), ("GET c", &value), ("DBSIZE", "103")]);
    node.kill();
    for file in ["snapshot-0000000001.snap", "aof-0000000002.log"] {
        let file = path(&node, SNAPSHOT).join(file);
        let sound = fs::read(&file).expect("it is there");
        let mut flipped = sound.clone();
        let half = sound.len() / 2;
        flipped[half] ^= 1;
        for damaged in [&flipped[..], &sound[..half]] {
            fs::write(&file, damaged).expect("written");
            node.restart();
            node.exits(1);
        }
        fs::write(&file, sound).expect("written");
    }
    has(&node.log(), "hypercache check");
}

#[test]
fn a_node_that_cannot_save_does_not_exit() {
    let mut node = start(&["--save", "3600 1", "--stop-writes-on-bgsave-error", "no"]);
    let mut client = ready(&node);
    let obstacle = path(&node, "hypercache-snapshot.tmp");
    fs::write(&obstacle, "").expect("written");
    has(&client.ask(&["SAVE"]), "-ERR");
    client.check(&[("SET k v", "OK"), ("SHUTDOWN", "-closed")]);
    wait_until(&node, |node| node.log().contains("cannot save before exit"));
    fs::remove_file(obstacle).expect("removed");
    node.exits(0);
    again(&mut node).check(&[("GET k", "v")]);
}

#[test]
fn a_cluster_continues_with_its_newest_copies() {
    let mut nodes = cluster(&["a", "b", "c"], &["--save", "3600 1", "--partitions", "16"]);
    let increment_to = |nodes: &[Process], value| {
        wait_formed(&Vec::from_iter(nodes));
        let mut client = ready(&nodes[0]);
        (0..100).for_each(|key| client.check(&[(&format!("INCR {key}"), value)]));
    };
    let save = |node: &Process| node.client().check(&[("SAVE", "OK")]);
    increment_to(&nodes, "1");
    nodes.iter().for_each(save);
    increment_to(&nodes, "2");
    nodes[0].kill();
    nodes[0].restart();
    increment_to(&nodes, "3");
    // Every partition is on one of these two, and the first node keeps its older snapshot.
    nodes[1..].iter().for_each(save);
    nodes.iter().for_each(Process::pause);
    nodes.iter_mut().for_each(Process::kill);
    nodes.iter_mut().for_each(Process::restart);
    increment_to(&nodes, "4");
    nodes.iter_mut().for_each(Process::terminate);
    nodes.iter_mut().for_each(Process::restart);
    increment_to(&nodes, "5");
}

#[test]
fn a_failed_save_stops_writes_until_one_succeeds() {
    let node = start(&["--save", "3600 1"]);
    let mut client = ready(&node);
    client.check(&[("SET k v", "OK")]);
    let obstacle = path(&node, "hypercache-snapshot.tmp");
    fs::write(&obstacle, "").expect("written");
    has(&client.ask(&["SAVE"]), "-ERR");
    for write in
        ["SET k w", "MSET a 1 k w", "DEL k", "FLUSHALL", "DELPREFIX k", "EVAL redis.call('del','k') 0"]
    {
        has(&client.ask(&Vec::from_iter(write.split(' '))), "-MISCONF");
    }
    client.check(&[("GET k", "v")]);
    fs::remove_file(obstacle).expect("removed");
    wait_until(&node, |node| node.client().ask(&["SET", "k", "w"]) == "OK");
}

#[test]
fn the_log_can_be_turned_on_under_writes() {
    let mut nodes =
        cluster(&["a", "b", "c"], &["--appendonly", "no", "--appendfsync", "always", "--partitions", "16"]);
    wait_formed(&Vec::from_iter(&nodes));
    let mut client = ready(&nodes[0]);
    (0..100).for_each(|key| client.check(&[(&format!("SET {key} old"), "OK")]));
    client.check(&[("SAVE", "OK"), ("CONFIG SET appendonly yes", "OK")]);
    let is_on = |node| shows(node, "aof_enabled:1") && shows(node, "aof_rewrite_in_progress:0");
    wait_until(&nodes[0], |node| node.client().ask(&["INCR", "n"]) != "1" && nodes.iter().all(is_on));
    let count = client.ask(&["INCR", "n"]);
    has(&client.ask(&["CONFIG", "SET", "appendonly", "no"]), "only a restart");
    nodes.iter().for_each(Process::pause);
    nodes.iter_mut().for_each(Process::kill);
    nodes.iter_mut().for_each(Process::restart);
    wait_formed(&Vec::from_iter(&nodes));
    ready(&nodes[1]).check(&[("DBSIZE", "101"), ("GET n", &count)]);
}

#[test]
fn a_log_without_its_first_snapshot_is_finished_by_a_stop_and_discarded_after_a_crash() {
    for (end, keys) in [(Process::terminate as fn(&mut Process), "101"), (Process::kill, "1")] {
        let mut node = start(&["--appendonly", "no", "--save-bytes-per-second", "1mb"]);
        let mut client = ready(&node);
        client.check(&[("SET saved 1", "OK"), ("SAVE", "OK")]);
        (0..100).for_each(|key| client.check(&[(&format!("SETRANGE {key} 199999 x"), "200000")]));
        client.check(&[("CONFIG SET appendonly yes", "OK")]);
        wait_until(&node, |node| shows(node, "aof_enabled:1"));
        end(&mut node);
        again(&mut node).check(&[("DBSIZE", keys)]);
    }
}
