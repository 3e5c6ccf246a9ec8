//! `hypercache cluster drain` while clients write.

use crate::process::{Process, cluster, is_ready, wait_formed, wait_until};
use crate::support::Wait;
use crate::writes::{write_during, write_through};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Partitions that `name` has any part in, as `asked` sees it.
fn held(asked: &Process, name: &str) -> Option<u64> {
    let status = asked.status();
    let member = status["members"].as_array()?.iter().find(|member| member["name"] == name)?.clone();
    ["primaries", "replicas", "learners"].iter().map(|role| member[role].as_u64()).sum()
}

fn logs(nodes: &[Process]) -> String {
    nodes.iter().map(|node| format!("{}:\n{}\n", node.name, node.log())).collect()
}

#[test]
fn a_drained_node_holds_nothing_and_serves_everything() {
    let mut nodes = cluster(&["one", "two", "three"], &[]);
    // Through the node that is drained, and through one that takes over from it.
    let errors = write_during(&mut nodes[1].client(), 0, || {
        let errors = write_during(&mut nodes[2].client(), 1, || {
            let said = nodes[0].command(&["cluster", "drain", "two"]);
            assert!(said.contains("two holds no partitions"), "{said}");
        });
        assert_eq!(errors, [""; 0]);
    });
    assert_eq!(errors, [""; 0], "{}", logs(&nodes));
    assert_eq!(held(&nodes[0], "two"), Some(0));
    let status = nodes[0].status();
    assert_eq!((&status["settled"], &status["misplaced"]), (&json!(true), &json!(0)), "{status:#}");

    // It may be stopped and started as often as need be.
    let errors = write_during(&mut nodes[0].client(), 2, || nodes[1].kill());
    assert_eq!(errors, [""; 0], "no client notices");
    nodes[1].restart();
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(held(&nodes[0], "two"), Some(0));

    let errors = write_during(&mut nodes[1].client(), 3, || {
        nodes[0].command(&["cluster", "drain", "two", "--undo"]);
        let wait = Wait::begin();
        while held(&nodes[0], "two") == Some(0) || nodes[0].status()["settled"] != true {
            assert!(wait.has_time_left(), "it gets nothing back: {:#}", nodes[0].status());
        }
    });
    assert_eq!(errors, [""; 0], "{}", logs(&nodes));
}

#[test]
fn drained_nodes_take_over_when_no_other_is_left() {
    let mut nodes = cluster(&["one", "two", "three"], &[]);
    nodes[0].command(&["cluster", "drain", "one"]);
    nodes[0].command(&["cluster", "drain", "two"]);
    let mut client = nodes[0].client();
    for key in 0..100 {
        assert_eq!(client.ask(&["SET", &format!("key:{key}"), "v"]), "OK");
    }
    nodes[2].terminate();
    assert_eq!(client.ask(&["DBSIZE"]), "100", "{}", logs(&nodes));
}

#[test]
fn a_restarted_node_learns_which_events_are_wanted() {
    let mut nodes = cluster(&["one", "two", "three"], &[]);
    nodes[0].client().check(&[("CONFIG SET notify-keyspace-events KEA", "OK")]);
    nodes[1].kill();
    nodes[1].restart();
    let wait = Wait::begin();
    while nodes[1].get("/livez").is_none() {
        assert!(wait.has_time_left(), "{}", nodes[1].log());
    }
    // It may not have heard of the cluster yet.
    nodes[1].client().check(&[("MULTI", "OK"), ("EXISTS x", "QUEUED"), ("EXEC", "0")]);
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    let mut client = nodes[1].client();
    let wait = Wait::begin();
    while client.ask(&["CONFIG", "GET", "notify-keyspace-events"]) != "notify-keyspace-events AKE" {
        assert!(wait.has_time_left(), "{}", client.ask(&["CONFIG", "GET", "notify-keyspace-events"]));
    }
}

/// Each key has a consumer at the node that stops; what it has not got has to be in the list still.
#[test]
fn elements_popped_for_clients_of_a_stopping_node_reach_them() {
    const QUEUES: usize = 30;
    let mut nodes = cluster(&["one", "two", "three"], &[]);
    let queue = |number: usize| format!("queue:{number}");
    let mut consumers: Vec<_> = (0..QUEUES).map(|_| nodes[1].client()).collect();
    let mut producer = nodes[0].client();
    let is_over = AtomicBool::new(false);
    let mut pushed = 0;
    let taken: Vec<Vec<String>> = std::thread::scope(|scope| {
        let threads: Vec<_> = consumers
            .iter_mut()
            .enumerate()
            .map(|(number, client)| {
                scope.spawn(move || {
                    let answers = std::iter::from_fn(|| Some(client.ask(&["BLPOP", &queue(number), "0"])));
                    answers.map_while(|answer| Some(answer.split_once(' ')?.1.to_owned())).collect()
                })
            })
            .collect();
        let pushes = scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                pushed += 1;
                (0..QUEUES)
                    .for_each(|number| _ = producer.ask(&["RPUSH", &queue(number), &pushed.to_string()]));
            }
        });
        std::thread::sleep(Duration::from_millis(500));
        nodes[1].terminate();
        is_over.store(true, Ordering::Relaxed);
        pushes.join().expect("the survivor serves");
        threads.into_iter().map(|thread| thread.join().expect("it ends with the connection")).collect()
    });
    for (number, mut elements) in taken.into_iter().enumerate() {
        let left = producer.ask(&["LRANGE", &queue(number), "0", "-1"]);
        elements.extend(left.split_whitespace().map(str::to_owned));
        let expected: Vec<String> = (1..=pushed).map(|element| element.to_string()).collect();
        assert_eq!(elements, expected, "{}\n{}", queue(number), logs(&nodes));
    }
}

/// Each partition is on two nodes: those that stop together must not count on each other.
#[test]
fn nodes_that_stop_together_lose_no_data() {
    const KEYS: usize = 1_000;
    let mut nodes = cluster(&["one", "two", "three"], &[]);
    for name in ["four", "five"] {
        nodes.push(Process::start("server", name, Some(&nodes[0]), &[]));
    }
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    let mut client = nodes[0].client();
    for key in 0..KEYS {
        assert_eq!(client.ask(&["SET", &format!("key:{key}"), "v"]), "OK");
    }
    let [.., one, other] = &mut nodes[..] else { unreachable!("there are five") };
    std::thread::scope(|scope| {
        scope.spawn(|| one.terminate());
        scope.spawn(|| other.terminate());
    });
    assert_eq!(client.ask(&["DBSIZE"]), KEYS.to_string(), "{}", logs(&nodes));
}

/// A rolling restart by a supervisor that only waits for `/readyz`, with all data in memory only.
#[test]
fn a_rolling_restart_loses_no_data_and_causes_no_errors() {
    const KEYS: usize = 1_000;
    let mut nodes = cluster(&["one", "two", "three"], &[]);
    let mut client = nodes[0].client();
    for key in 0..KEYS {
        assert_eq!(client.ask(&["SET", &format!("key:{key}"), "v"]), "OK");
    }
    for index in 0..nodes.len() {
        let others = (0..8).map(|client| nodes[(index + 1 + client % 2) % 3].client());
        let errors = write_through(&mut others.collect::<Vec<_>>(), index, || nodes[index].terminate());
        assert_eq!(errors, [""; 0], "{}", logs(&nodes));
        nodes[index].restart();
        let wait = Wait::begin();
        while nodes[index].get("/readyz").is_none_or(|answer| answer.status != 200) {
            assert!(wait.has_time_left(), "it does not become ready: {}", logs(&nodes));
        }
    }
    let mut client = nodes[0].client();
    for key in 0..KEYS {
        assert_eq!(client.ask(&["GET", &format!("key:{key}")]), "v", "{}", logs(&nodes));
    }
}

#[test]
fn nodes_stay_ready_when_partitions_are_lost_but_a_new_one_waits() {
    let mut nodes = cluster(&["one", "two", "three"], &["--replication-factor", "1"]);
    nodes.iter().for_each(|node| wait_until(node, is_ready));
    nodes[2].kill();
    let is_up = |member: &&serde_json::Value| member["state"] != "down";
    let up = |node: &Process| node.status()["members"].as_array().map(|all| all.iter().filter(is_up).count());
    nodes[..2].iter().for_each(|node| wait_until(node, |node| up(node) == Some(2) && is_ready(node)));
    let new = Process::start("server", "four", Some(&nodes[0]), &["--replication-factor", "1"]);
    wait_until(&new, |new| up(new) == Some(3) && new.status()["quorum"] == true);
    assert!(!is_ready(&new));
}
