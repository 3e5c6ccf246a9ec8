//! A cluster without a log saves as one server, and comes back with its last complete save.

use crate::process::{Process, cluster, copy_directory, wait_formed, wait_until};
use crate::support::Wait;
use crate::{has, path};
use std::fs;
use std::time::Duration;

const KEYS: usize = 3_000;
const KEYS_PER_COMMAND: usize = 500;
const SNAPSHOT: &str = "hypercache-snapshot";
const DEFAULTS: &[&str] = &["--partitions", "32"];
const SAVE_POINTS: &[&str] = &["--partitions", "32", "--save", "3600 1"];
/// With one copy, no other node can make up for a snapshot that is wrong.
const ONE_COPY: &[&str] = &[
    "--partitions",
    "32",
    "--replication-factor",
    "1",
    "--save",
    "3600 1",
    "--stop-writes-on-bgsave-error",
    "no",
];

fn batches() -> Vec<Vec<String>> {
    let keys = Vec::from_iter((0..KEYS).map(|number| format!("key:{number}")));
    keys.chunks(KEYS_PER_COMMAND).map(<[String]>::to_vec).collect()
}

fn write(node: &Process, value: &str) {
    for keys in batches() {
        let pairs = keys.iter().flat_map(|key| [key.as_str(), value]);
        assert_eq!(node.client().ask(&Vec::from_iter(["MSET"].into_iter().chain(pairs))), "OK");
    }
}

/// The values of all keys, once they are all served.
fn values(node: &Process) -> Vec<String> {
    wait_until(node, Process::has_clients_port);
    let mut values = Vec::new();
    for keys in batches() {
        let command = Vec::from_iter(["MGET"].into_iter().chain(keys.iter().map(String::as_str)));
        let wait = Wait::begin();
        let mut reply = node.client().ask(&command);
        while reply.starts_with('-') {
            assert!(wait.has_time_left(), "{reply}\n{}", node.log());
            reply = node.client().ask(&command);
        }
        values.extend(reply.split(' ').map(str::to_owned));
    }
    values
}

#[track_caller]
fn check_all(node: &Process, value: &str) {
    let found = values(node).iter().filter(|it| *it == value).count();
    assert_eq!(found, KEYS, "keys with the value {value}\n{}", node.log());
}

fn save(node: &Process) {
    assert_eq!(node.client().ask(&["SAVE"]), "OK", "{}", node.log());
}

fn kill_all(nodes: &mut [Process]) {
    nodes.iter().for_each(Process::pause);
    nodes.iter_mut().for_each(Process::kill);
}

fn saved_cluster(flags: &[&str]) -> Vec<Process> {
    let nodes = cluster(&["a", "b", "c"], flags);
    write(&nodes[0], "first");
    nodes.iter().for_each(save);
    nodes
}

fn join(nodes: &mut Vec<Process>, names: [&str; 2], flags: &[&str]) {
    for name in names {
        nodes.push(Process::start("server", name, Some(&nodes[0]), flags));
    }
    wait_formed(&Vec::from_iter(&*nodes));
}

fn has_undecided_part(node: &Process) -> bool {
    let mut files = fs::read_dir(node.data_dir()).expect("it is there");
    files.any(|file| file.expect("readable").file_name().display().to_string().contains("undecided"))
}

#[test]
fn a_save_at_one_node_saves_the_cluster() {
    let mut nodes = cluster(&["a", "b", "c"], DEFAULTS);
    write(&nodes[0], "saved");
    save(&nodes[1]);
    kill_all(&mut nodes);
    nodes.iter_mut().for_each(Process::restart);
    check_all(&nodes[0], "saved");

    wait_formed(&Vec::from_iter(&nodes));
    write(&nodes[0], "not-saved");
    nodes.iter_mut().for_each(Process::terminate);
    nodes.iter_mut().for_each(Process::restart);
    check_all(&nodes[2], "saved");
}

#[test]
fn a_background_save_has_whole_transactions_of_all_nodes() {
    let mut nodes = cluster(&["a", "b", "c"], &["--partitions", "32", "--replication-factor", "1"]);
    let keys = &batches()[0][..40];
    let mut client = nodes[0].client();
    let mut set_all = |value: &str| {
        let pairs = keys.iter().flat_map(|key| [key.as_str(), value]);
        assert_eq!(client.ask(&Vec::from_iter(["MSET"].into_iter().chain(pairs))), "OK");
    };
    set_all("0");
    nodes[1].client().check(&[("BGSAVE", "Background saving started")]);
    for round in 1.. {
        set_all(&round.to_string());
        let info = nodes[1].client().ask(&["INFO", "persistence"]);
        has(&info, "rdb_last_bgsave_status:ok");
        if info.contains("rdb_saves:1") {
            break;
        }
    }
    kill_all(&mut nodes);
    nodes.iter_mut().for_each(Process::restart);
    let found = &values(&nodes[0])[..keys.len()];
    assert!(found.iter().all(|value| *value == found[0] && value != "(nil)"), "{found:?}");
}

#[test]
fn saved_partitions_survive_a_move_to_nodes_that_start_late() {
    for flags in [SAVE_POINTS, DEFAULTS] {
        let mut nodes = saved_cluster(flags);
        join(&mut nodes, ["d", "e"], flags);
        kill_all(&mut nodes);
        nodes[..3].iter_mut().for_each(Process::restart);
        std::thread::sleep(Duration::from_secs(5));
        nodes[3..].iter_mut().for_each(Process::restart);
        check_all(&nodes[0], "first");
    }
}

#[test]
fn moved_partitions_wait_for_the_late_nodes_that_have_saved_them() {
    let flags = ["--partitions", "32", "--replication-factor", "1"];
    let mut nodes = vec![Process::start("server", "a", None, &flags)];
    wait_formed(&[&nodes[0]]);
    write(&nodes[0], "first");
    save(&nodes[0]);
    join(&mut nodes, ["b", "c"], &flags);
    kill_all(&mut nodes);
    nodes[1..].iter_mut().for_each(Process::restart);
    wait_until(&nodes[1], |node| node.log().contains("the last in-sync copy"));
    nodes[0].restart();
    check_all(&nodes[1], "first");

    // The node with the snapshot keeps running this time, and has long dropped those partitions.
    wait_formed(&Vec::from_iter(&nodes));
    nodes[2].kill();
    nodes[2].restart();
    wait_formed(&Vec::from_iter(&nodes));
    check_all(&nodes[1], "first");
}

#[test]
fn a_save_that_fails_on_one_node_replaces_no_snapshot() {
    let mut nodes = saved_cluster(ONE_COPY);
    write(&nodes[0], "second");
    let obstacle = path(&nodes[2], "hypercache-snapshot.tmp");
    wait_until(&nodes[2], |node| {
        node.client().ask(&["INFO", "persistence"]).contains("bgsave_in_progress:0")
    });
    fs::write(&obstacle, "").expect("written");
    let reply = nodes[0].client().ask(&["SAVE"]);
    kill_all(&mut nodes);
    fs::remove_file(obstacle).expect("removed");
    nodes.iter_mut().for_each(Process::restart);
    check_all(&nodes[0], "first");
    has(&reply, "-ERR c cannot save");
}

/// The directories are put together as an outage at the end of the fourth save would leave them.
#[test]
fn an_outage_at_the_end_of_a_save_leaves_one_whole_save() {
    for (is_complete, value) in [(true, "second"), (false, "first")] {
        let mut nodes = saved_cluster(ONE_COPY);
        let before = |node: &Process| node.data_dir().with_extension("before");
        let is_idle = |node: &Process| node.client().ask(&["INFO", "persistence"]).contains("rdb_saves:3");
        nodes.iter().for_each(|node| wait_until(node, is_idle));
        nodes.iter().for_each(Process::pause);
        nodes.iter().for_each(|node| copy_directory(&node.data_dir(), &before(node)));
        nodes.iter().for_each(Process::resume);
        wait_formed(&Vec::from_iter(&nodes));
        write(&nodes[0], "second");
        save(&nodes[0]);
        kill_all(&mut nodes);

        let (data, part) = (nodes[0].data_dir(), "hypercache-snapshot.undecided-4");
        if is_complete {
            fs::rename(data.join(SNAPSHOT), data.join(part)).expect("it is there");
            fs::rename(before(&nodes[0]).join(SNAPSHOT), data.join(SNAPSHOT)).expect("it is there");
        } else {
            fs::rename(data.join(SNAPSHOT), before(&nodes[0]).join(part)).expect("it is there");
            for node in &nodes {
                fs::remove_dir_all(node.data_dir()).expect("it is there");
                fs::rename(before(node), node.data_dir()).expect("it is there");
            }
        }
        nodes.iter_mut().for_each(Process::restart);
        check_all(&nodes[1], value);
        wait_until(&nodes[0], |node| !has_undecided_part(node));
    }
}

#[test]
fn a_save_says_what_it_lacks() {
    let mut nodes = saved_cluster(ONE_COPY);
    nodes[2].kill();
    wait_until(&nodes[0], |node| node.log().contains("c is down"));
    has(&nodes[0].client().ask(&["SAVE"]), "partitions, which are unavailable");
    nodes[1].kill();
    has(&nodes[0].client().ask(&["SAVE"]), "-ERR saved only the partitions of this node");
    nodes[0].client().check(&[("SHUTDOWN SAVE", "-closed")]);
    nodes[0].exits(0);
    nodes.iter_mut().for_each(Process::restart);
    check_all(&nodes[0], "first");
}
