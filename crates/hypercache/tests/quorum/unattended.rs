//! Clusters without an operator: the same flags everywhere, lost directories, and members that never return.

use crate::process::{Process, cluster, is_ready, wait_formed, wait_until};
use crate::support::free_ports;
use crate::writes::write_during;

/// The names of the members for which `field` is `value`.
fn members(process: &Process, field: &str, value: impl Into<serde_json::Value>) -> Vec<String> {
    let status = process.status();
    let value = value.into();
    let all = status["members"].as_array().into_iter().flatten();
    let mut names: Vec<String> = all
        .filter(|member| member[field] == value)
        .filter_map(|member| Some(member["name"].as_str()?.to_owned()))
        .collect();
    names.sort();
    names
}

/// Starts a node with an empty directory and the flags that all nodes have.
fn start_alike(name: &str, own: [u16; 3], all: &[[u16; 3]]) -> Process {
    let seeds: Vec<String> = all.iter().map(|ports| format!("127.0.0.1:{}", ports[2])).collect();
    Process::start_on(own, "server", name, None, &["--bootstrap-expect", "3", "--join", &seeds.join(" ")])
}

#[test]
fn nodes_with_the_same_flags_create_one_cluster_once_all_are_there() {
    let ports = [free_ports(), free_ports(), free_ports()];
    let (a, b) = (start_alike("a", ports[0], &ports), start_alike("b", ports[1], &ports));
    wait_until(&a, |a| a.log().contains("2 of 3 nodes have found each other"));
    assert!(!is_ready(&a) && !is_ready(&b));
    let c = start_alike("c", ports[2], &ports);
    wait_formed(&[&a, &b, &c]);
    let logs = [&a, &b, &c].map(Process::log).concat();
    assert_eq!(logs.matches("created with 256 partitions").count(), 1, "{logs}");
}

#[test]
fn each_node_in_turn_returns_under_its_name_without_its_directory_and_address() {
    let mut ports = [free_ports(), free_ports(), free_ports()];
    let mut nodes: Vec<Process> =
        (0..3).map(|at| start_alike(&format!("n{at}"), ports[at], &ports)).collect();
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    let cluster_id = nodes[0].status()["cluster_id"].clone();
    nodes[0].client().check(&[("SET before all", "OK")]);
    for round in 0..6 {
        let at = round % 3;
        let is_graceful = round < 3;
        let errors = write_during(&mut nodes[(at + 1) % 3].client(), round, || {
            if is_graceful {
                nodes[at].terminate();
            } else {
                nodes[at].kill();
            }
            ports[at] = free_ports();
            nodes[at] = start_alike(&format!("n{at}"), ports[at], &ports);
            wait_until(&nodes[at], is_ready);
            assert_eq!(members(&nodes[at], "state", "down"), [""; 0]);
            assert_eq!(members(&nodes[at], "voter", true), ["n0", "n1", "n2"]);
        });
        assert!(errors.is_empty() || !is_graceful, "{errors:?}");
    }
    assert_eq!(nodes[0].status()["cluster_id"], cluster_id);
    nodes[0].client().check(&[("GET before", "all")]);
}

#[test]
fn a_first_node_that_loses_its_directory_loses_no_write() {
    let mut nodes = cluster(&["founder", "second", "third"], &[]);
    nodes[0].client().check(&[("SET before 1", "OK")]);
    nodes[0].kill();
    nodes[0] = Process::start_on(nodes[0].ports, "server", "founder", None, &[]);
    wait_until(&nodes[0], |node| {
        node.has_clients_port() && node.client().ask(&["SET", "after", "2"]) == "OK"
    });
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    nodes.iter().for_each(|node| node.client().check(&[("MGET before after", "1 2")]));
}

#[test]
fn a_first_node_that_starts_empty_and_out_of_reach_is_stopped_from_being_a_second_cluster() {
    let mut nodes = cluster(&["founder", "second", "third"], &[]);
    nodes[0].kill();
    nodes[1..].iter().for_each(Process::pause);
    nodes[0] = Process::start_on(nodes[0].ports, "server", "founder", None, &[]);
    wait_until(&nodes[0], is_ready);
    nodes[1..].iter().for_each(Process::resume);
    let reason = |node: &Process| node.get("/readyz").map(|answer| answer.json()["reason"].to_string());
    wait_until(&nodes[0], |node| reason(node).is_some_and(|it| it.contains("a cluster of its own")));
    assert!(nodes[0].client().ask(&["SET", "key", "value"]).starts_with('-'));
    nodes[0].terminate();
    nodes[0] = Process::start_on(nodes[0].ports, "server", "founder", Some(&nodes[1]), &[]);
    wait_formed(&nodes.iter().collect::<Vec<_>>());
}

#[test]
fn five_nodes_stopped_down_to_three_survive_one_more_stop_and_forget_the_two() {
    let flags = ["--forget-member-after", "3"];
    let mut nodes = cluster(&["a", "b", "c"], &flags);
    for name in ["d", "e"] {
        nodes.push(Process::start("server", name, Some(&nodes[0]), &flags));
    }
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    nodes[4].terminate();
    nodes[3].terminate();
    wait_until(&nodes[0], |a| members(a, "voter", true) == ["a", "b", "c"]);
    wait_formed(&nodes[..3].iter().collect::<Vec<_>>());
    write_during(&mut nodes[0].client(), 0, || nodes[2].terminate());
    // Forgotten members may return with their directories.
    nodes[2..].iter_mut().for_each(Process::restart);
    wait_formed(&nodes.iter().collect::<Vec<_>>());
}

#[test]
fn a_pre_stop_hook_leaves_only_when_scaling_down_and_without_a_warning() {
    let flags = ["--partitions", "16", "--weight", "1"];
    let mut nodes = cluster(&["cache-4", "cache-3", "cache-2"], &flags);
    for name in ["cache-1", "cache-0"] {
        nodes.push(Process::start("server", name, Some(&nodes[0]), &flags));
    }
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    let before: Vec<usize> = nodes.iter().map(|node| node.log().len()).collect();
    let hook = |node: &Process, wanted| {
        node.command(&["cluster", "leave", "--if-scaled-down", &node.file("replicas", wanted)])
    };
    for (node, wanted) in [(0, "5\n"), (0, "0"), (2, "3")] {
        assert_eq!(hook(&nodes[node], wanted), "the node stays a member\n");
    }
    let file = nodes[0].file("replicas", "three");
    assert!(
        nodes[0].refusal(&["cluster", "leave", "--if-scaled-down", &file]).contains("does not hold a number")
    );
    let errors = write_during(&mut nodes[4].client(), 0, || {
        std::thread::scope(|scope| {
            for node in &nodes[..2] {
                scope.spawn(|| assert!(hook(node, "3").contains("has left")));
            }
        });
    });
    assert_eq!(errors, [""; 0]);
    wait_formed(&nodes[2..].iter().collect::<Vec<_>>());
    for (node, before) in nodes.iter().zip(before) {
        let log = node.log().split_off(before);
        assert!(!log.contains(" WARN ") && !log.contains(" ERROR "), "{log}");
    }
}
