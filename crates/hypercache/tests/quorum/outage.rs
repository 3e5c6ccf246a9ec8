//! All nodes end, and one disk comes back worse or not at all: the best copy of every partition wins.

use crate::process::{Process, cluster, copy_directory, is_ready, wait_formed, wait_until};
use crate::support::{Wait, program};
use crate::with_witness_and;
use std::fs;
use std::ops::Range;

const FLAGS: &[&str] = &["--appendonly", "yes", "--appendfsync", "always", "--partitions", "16"];
const KEYS: usize = 120;
const SEGMENT: &str = "appendonlydir/aof-0000000001.log";

fn write(node: &Process, keys: Range<usize>) {
    let mut client = node.client();
    for number in keys {
        assert_eq!(client.ask(&["SET", &format!("key:{number}"), &number.to_string()]), "OK");
    }
}

/// Waits until every key is answered, and checks that it has its value.
#[track_caller]
fn check_all(node: &Process) {
    wait_until(node, Process::has_clients_port);
    let wait = Wait::begin();
    let mut client = node.client();
    for number in 0..KEYS {
        let key = format!("key:{number}");
        let mut reply = client.ask(&["GET", &key]);
        while reply.starts_with('-') && wait.has_time_left() {
            reply = client.ask(&["GET", &key]);
        }
        assert_eq!(reply, number.to_string(), "{key}: {:#}\n{}", node.status(), node.log());
    }
}

fn filled_cluster() -> Vec<Process> {
    let nodes = cluster(&["one", "two", "three"], FLAGS);
    write(&nodes[0], 0..KEYS);
    nodes
}

/// Changes the frames of a node's first segment; `change` is told where they end.
fn change_log(node: &Process, change: impl FnOnce(&mut Vec<u8>, usize)) {
    let path = node.data_dir().join(SEGMENT);
    let mut bytes = fs::read(&path).expect("it has a log");
    let used = bytes.iter().rposition(|byte| *byte != 0).expect("it has frames");
    change(&mut bytes, used);
    fs::write(&path, bytes).expect("a writable directory");
}

#[test]
fn nothing_is_lost_if_the_last_to_stop_never_returns() {
    let mut nodes = filled_cluster();
    nodes.iter_mut().for_each(Process::terminate);
    nodes[..2].iter_mut().for_each(Process::restart);
    check_all(&nodes[0]);
    assert_eq!(nodes[0].command(&["cluster", "forget", "three"]), "Forgot three\n");
    check_all(&nodes[1]);
}

#[test]
fn nothing_is_lost_if_the_last_to_stop_has_a_flipped_bit() {
    let mut nodes = filled_cluster();
    nodes.iter_mut().rev().for_each(Process::terminate);
    change_log(&nodes[0], |bytes, used| bytes[used / 2] ^= 1);
    nodes.iter_mut().for_each(Process::restart);
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    check_all(&nodes[0]);
    wait_until(&nodes[0], |node| {
        fs::read_dir(node.data_dir().join("set-aside")).into_iter().flatten().count() == 0
    });
}

#[test]
fn damaged_logs_are_set_aside_if_no_node_has_a_sound_one() {
    const DAMAGED: &[u8] = b"in all copies";
    let mut nodes = filled_cluster();
    assert_eq!(nodes[0].client().ask(&["SET", "damaged", str::from_utf8(DAMAGED).expect("text")]), "OK");
    // Later records tell damage from a torn end.
    write(&nodes[0], 0..KEYS);
    nodes.iter().for_each(Process::pause);
    nodes.iter_mut().for_each(Process::kill);
    for node in &nodes {
        change_log(node, |bytes, _| {
            let place = bytes.windows(DAMAGED.len()).position(|it| it == DAMAGED);
            place.into_iter().for_each(|place| bytes[place] ^= 1);
        });
    }
    nodes.iter_mut().for_each(Process::restart);
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    assert!(nodes[0].client().ask(&["DBSIZE"]).parse::<usize>().expect("a number") < KEYS);
    wait_until(&nodes[0], |node| node.status()["set_aside"].as_array().is_some_and(|it| it.len() == 2));
    load_what_is_set_aside(&nodes[0], 1);
    check_all(&nodes[0]);
}

/// Extracts the first directory that the status names, and loads its keys. `check` has to exit with this code.
fn load_what_is_set_aside(node: &Process, code: i32) {
    let path = node.status()["set_aside"][0]["path"].as_str().expect("a path").to_owned();
    let file = node.data_dir().with_file_name("rescued.resp");
    let output = program().args(["check", &path, "--extract"]).arg(&file).output().expect("it runs");
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    let mut client = node.client();
    client.send(&[fs::read(file).expect("it is written"), b"ECHO end\r\n".to_vec()].concat()).expect("sent");
    for reply in std::iter::repeat_with(|| client.reply()).take_while(|reply| reply != "end") {
        assert!(!reply.starts_with('-'), "{reply}");
    }
}

/// Whichever node registers last, one of the rounds gives it the short log.
#[test]
fn a_log_that_was_cut_short_loses_against_its_replicas() {
    let mut nodes = filled_cluster();
    for victim in 0..nodes.len() {
        nodes.iter_mut().for_each(Process::kill);
        let log = nodes[victim].data_dir().join("appendonlydir");
        let last = log.join(format!("aof-{:010}.log", victim + 1));
        let bytes = fs::read(&last).expect("each start begins a segment");
        let used = bytes.iter().rposition(|byte| *byte != 0).expect("it has frames");
        fs::write(&last, &bytes[..used / 2]).expect("a writable directory");
        nodes.iter_mut().for_each(Process::restart);
        wait_formed(&nodes.iter().collect::<Vec<_>>());
        check_all(&nodes[victim]);
        // The next segment has to be the only place for these keys.
        nodes[0].client().check(&[("FLUSHALL", "OK")]);
        write(&nodes[0], 0..KEYS);
    }
}

/// The founder leads, so its directory also brings back an older Raft log of the present term.
#[test]
fn an_older_directory_loses_against_its_replicas() {
    let mut nodes = cluster(&["one", "two", "three"], FLAGS);
    write(&nodes[0], 0..KEYS / 2);
    let data = nodes[0].data_dir();
    let backup = nodes[0].data_dir().with_extension("old");
    nodes[0].pause();
    copy_directory(&data, &backup);
    nodes[0].resume();
    write(&nodes[0], KEYS / 2..KEYS);
    nodes[0].client().check(&[("ACL SETUSER later on nopass", "OK")]);
    nodes.iter_mut().for_each(Process::kill);
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&backup, &data)).expect("a writable directory");
    nodes.iter_mut().for_each(Process::restart);
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    check_all(&nodes[0]);
    nodes[0].client().check(&[("ACL USERS", "default later")]);
}

/// Starts all nodes but the second, and that one only once they serve every key without it.
fn start_with_a_late_node(nodes: &mut [Process]) {
    nodes[0].restart();
    nodes[2].restart();
    wait_until(&nodes[0], |node| {
        let serves = |number| !node.client().ask(&["GET", &format!("key:{number}")]).starts_with('-');
        node.has_clients_port() && (0..KEYS).all(serves)
    });
    nodes[1].restart();
    wait_formed(&nodes.iter().collect::<Vec<_>>());
}

/// The first node returns with an old directory, so that only the second has some of the keys.
fn lose_the_keys_of_the_second_node(nodes: &mut [Process]) {
    let data = nodes[0].data_dir();
    let backup = data.with_extension("old");
    write(&nodes[0], 0..KEYS / 2);
    nodes[0].pause();
    copy_directory(&data, &backup);
    nodes[0].resume();
    write(&nodes[0], KEYS / 2..KEYS);
    nodes.iter().for_each(Process::pause);
    nodes.iter_mut().for_each(Process::kill);
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&backup, &data)).expect("a writable directory");
}

#[test]
fn a_late_node_sets_aside_the_writes_that_the_cluster_has_continued_without() {
    let mut nodes = cluster(&["one", "two", "three"], FLAGS);
    lose_the_keys_of_the_second_node(&mut nodes);
    start_with_a_late_node(&mut nodes);
    assert_ne!(nodes[0].client().ask(&["DBSIZE"]), KEYS.to_string());
    wait_until(&nodes[2], |node| node.status()["set_aside"][0]["node"] == "two");
    let path = nodes[2].status()["set_aside"][0]["path"].as_str().expect("a path").to_owned();
    assert!(nodes[2].command(&["cluster", "status"]).contains(&path) && nodes[1].log().contains(&path));
    assert_eq!(
        [0, 1].map(|at| crate::copies::metric(&nodes[at], "hypercache_set_aside_directories")),
        [0, 1]
    );

    nodes[1].kill();
    nodes[1].restart();
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(nodes[2].status()["set_aside"].as_array().map(Vec::len), Some(1));
    load_what_is_set_aside(&nodes[0], 0);
    check_all(&nodes[0]);
    fs::remove_dir_all(path).expect("a writable directory");
    wait_until(&nodes[2], |node| node.status()["set_aside"].is_null());
}

#[test]
fn a_late_node_that_cannot_set_its_writes_aside_keeps_them_and_does_not_serve() {
    let mut nodes = cluster(&["one", "two", "three"], FLAGS);
    lose_the_keys_of_the_second_node(&mut nodes);
    let obstacle = nodes[1].data_dir().join("set-aside/incomplete");
    fs::create_dir(nodes[1].data_dir().join("set-aside"))
        .and_then(|()| fs::write(&obstacle, ""))
        .expect("written");
    nodes[0].restart();
    nodes[2].restart();
    wait_until(&nodes[0], |node| {
        node.has_clients_port() && node.client().ask(&["DBSIZE"]).parse::<u64>().is_ok()
    });
    nodes[1].restart();
    wait_until(&nodes[1], |node| {
        node.status()["failure"].as_str().is_some_and(|it| it.contains("set aside"))
    });
    nodes[1].kill();
    fs::remove_file(obstacle).expect("removed");
    nodes[1].restart();
    wait_until(&nodes[2], |node| node.status()["set_aside"][0]["node"] == "two");
}

#[test]
fn a_late_node_without_further_writes_sets_nothing_aside() {
    let mut nodes = filled_cluster();
    nodes.iter().for_each(Process::pause);
    nodes.iter_mut().for_each(Process::kill);
    start_with_a_late_node(&mut nodes);
    check_all(&nodes[1]);
    assert!(nodes.iter().all(|node| !node.data_dir().join("set-aside").exists()));
}

#[test]
fn an_older_directory_rejoins_a_running_cluster() {
    let mut nodes = filled_cluster();
    let data = nodes[2].data_dir();
    let backup = nodes[2].data_dir().with_extension("old");
    nodes[2].kill();
    copy_directory(&data, &backup);
    nodes[2].restart();
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    nodes[2].client().check(&[("ACL SETUSER later on nopass", "OK")]);
    wait_until(&nodes[2], is_ready);
    nodes[2].kill();
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&backup, &data)).expect("a writable directory");
    nodes[2].restart();
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    check_all(&nodes[2]);
    nodes[2].client().check(&[("ACL USERS", "default later")]);
}

#[test]
fn a_node_without_its_last_segment_does_not_start_alone() {
    let mut node = Process::start("server", "one", None, FLAGS);
    wait_formed(&[&node]);
    write(&node, 0..1);
    node.kill();
    fs::remove_file(node.data_dir().join(SEGMENT)).expect("it has a log");
    node.restart();
    node.exits(1);
    assert!(node.log().contains("last-segment-0000000001 says that the log ends there"), "{}", node.log());
}

/// With a witness the second node serves alone, so the first one's copies are older ones when it is lost.
fn lose_the_only_node_in_sync() -> [Process; 2] {
    let [mut first, mut second, witness] = with_witness_and(FLAGS);
    write(&first, 0..KEYS);
    first.terminate();
    second.kill();
    first.restart();
    wait_until(&witness, |witness| {
        witness.log().contains("two is down") && witness.log().contains("one is back")
    });
    let refusal = witness.refusal(&["cluster", "forget", "two"]);
    let stakes = format!("older copies of 16 partitions with {KEYS} keys");
    assert!(refusal.contains(&stakes) && refusal.contains("--keep-newest"), "{refusal}");
    [first, witness]
}

#[test]
fn forget_needs_no_choice_if_no_running_node_has_keys_to_keep() {
    let flags = [FLAGS, &["--replication-factor", "1"]].concat();
    let mut nodes = cluster(&["one", "two", "three"], &flags);
    write(&nodes[0], 0..KEYS);
    nodes[2].kill();
    wait_until(&nodes[0], |node| node.log().contains("three is down"));
    let said = nodes[0].command(&["cluster", "forget", "three"]);
    assert!(said.contains("keys, judging by the others) have no known copy on a running node"), "{said}");
}

#[test]
fn forget_offers_to_keep_the_newest_copies() {
    let [first, witness] = lose_the_only_node_in_sync();
    let said = witness.command(&["cluster", "forget", "two", "--keep-newest"]);
    assert!(said.contains(&format!("16 partitions with {KEYS} keys continue")), "{said}");
    check_all(&first);
}

#[test]
fn forget_discards_older_copies_when_told_to() {
    let [first, _witness] = lose_the_only_node_in_sync();
    let said = first.command(&["cluster", "forget", "two", "--discard"]);
    assert!(said.contains(&format!("with {KEYS} keys had older copies, which are discarded")), "{said}");
    wait_until(&first, |first| first.client().ask(&["DBSIZE"]) == "0");
}

#[test]
fn the_only_copy_in_sync_loses_against_an_older_one_that_has_more() {
    let [mut first, mut second, _witness] = with_witness_and(FLAGS);
    write(&first, 0..KEYS);
    first.terminate();
    second.terminate();
    change_log(&second, |bytes, used| bytes.truncate(used / 2));
    second.restart();
    first.restart();
    check_all(&second);
}
