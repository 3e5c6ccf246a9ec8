//! `hypercache cluster doctor` on real nodes: its findings, their commands and its exit codes.

use crate::process::{Process, cluster, is_ready, wait_formed, wait_until};
use crate::support::{Client, program};
use serde_json::Value;

const PASSWORD: &str = "a-password";

/// The exit code and the findings.
fn doctor(node: &Process, flags: &[&str]) -> (i32, Vec<Value>) {
    let address = format!("127.0.0.1:{}", node.ports[1]);
    let words = ["cluster", "doctor", "--json", "--requirepass", PASSWORD, "--http", &address];
    let output = program().args(words).args(flags).output().expect("the binary runs");
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().unwrap(), answer["findings"].as_array().cloned().unwrap_or_default())
}

/// Waits until the doctor ends with this code and has just these findings.
#[track_caller]
fn finds(node: &Process, code: i32, names: &[&str]) -> Vec<Value> {
    let wait = crate::support::Wait::begin();
    loop {
        let (seen, findings) = doctor(node, &[]);
        if seen == code && findings.iter().map(|it| it["name"].as_str().unwrap()).eq(names.iter().copied()) {
            return findings;
        }
        assert!(wait.has_time_left(), "{seen} {findings:#?}");
    }
}

fn logged_in(node: &Process) -> Client {
    let mut client = node.client();
    client.check(&[(&format!("AUTH {PASSWORD}"), "OK")]);
    client
}

#[test]
fn its_commands_make_a_default_cluster_sound_and_a_failure_shows() {
    let flags = ["--cluster-secret", "0123456789abcdef", "--replication-factor", "1"];
    let mut nodes = cluster(&["one", "two", "three"], &flags);
    let names = ["single-copy", "no-memory-limit", "eviction-policy", "open-default-user"];
    let findings = finds(&nodes[1], 3, &names);
    assert_eq!(doctor(&nodes[1], &["--ignore", &names.join(",")]), (0, vec![]));
    assert_eq!(doctor(&nodes[1], &["--ignore", "no-limit"]).0, 2);
    for finding in findings {
        let command = finding["command"].as_str().unwrap().replace("PASSWORD", PASSWORD);
        nodes[1].client().check(&[(&command, "OK")]);
    }
    let finding = &finds(&nodes[0], 3, &["copies-in-one-zone"])[0];
    assert!(finding["problem"].as_str().unwrap().contains("on one machine"), "{finding}");
    for (node, zone) in nodes.iter_mut().zip(["a", "b", "c"]) {
        node.terminate();
        node.set_flag("--zone", zone);
        node.restart();
        wait_until(node, is_ready);
    }
    finds(&nodes[2], 0, &[]);
    assert_eq!(
        nodes[2].command(&["cluster", "doctor", "--requirepass", PASSWORD]),
        "The doctor has no finding.\n"
    );
    assert!(nodes[2].refusal(&["cluster", "doctor"]).contains("401"));

    logged_in(&nodes[0]).check(&[("CONFIG SET appendonly yes", "OK")]);
    finds(&nodes[0], 3, &["no-backup"]);
    let (file, from) = (nodes[0].file("backup.rdb", ""), format!("127.0.0.1:{}", nodes[1].ports[0]));
    let backup =
        program().args(["backup", &file, "--from", &from, "--requirepass", PASSWORD]).output().unwrap();
    assert!(backup.status.success(), "{backup:?}");
    finds(&nodes[0], 0, &[]);

    nodes[2].kill();
    let forget = format!("hypercache cluster forget three --http 127.0.0.1:{}", nodes[0].ports[1]);
    assert_eq!(finds(&nodes[0], 3, &["node-down"])[0]["command"], forget);
    nodes[1].kill();
    wait_until(&nodes[0], |it| matches!(doctor(it, &[]), (4, found) if found[0]["name"] == "no-quorum"));
    assert_eq!(doctor(&nodes[1], &[]).0, 1);
}

#[test]
fn keys_in_stores_with_a_policy_of_their_own_need_none_of_the_node() {
    let flags = ["--maxmemory", "64mb", "--requirepass", PASSWORD, "--store", "pages MAXMEMORY 1mb"];
    let node = Process::start("server", "one", None, &flags);
    wait_until(&node, is_ready);
    let mut client = logged_in(&node);
    client.check(&[("SELECT pages", "OK"), ("SET a 1", "OK")]);
    finds(&node, 3, &["single-copy"]);
    client.check(&[("SELECT 0", "OK"), ("SET a 1", "OK")]);
    finds(&node, 3, &["single-copy", "eviction-policy"]);
}

#[test]
fn a_node_is_full_only_once_compression_can_free_no_more() {
    let node = Process::start("server", "one", None, &["--maxmemory", "16mb"]);
    wait_until(&node, is_ready);
    let is_full = |node: &Process| doctor(node, &[]).1.iter().any(|it| it["name"] == "memory-full");
    let mut client = node.client();
    let script = "for i = 1, 100 do
        local key = redis.sha1hex(ARGV[1] .. ':' .. i)
        redis.call('SET', key, string.rep('<li>an item of ' .. key .. ' in a dull list</li>', 20))
    end";
    let mut batches = (0..).map(|batch: u32| client.ask(&["EVAL", script, "0", &batch.to_string()]));
    // As plain values, these take more than the limit.
    assert!(batches.by_ref().take(120).all(|reply| reply == "(nil)"));
    wait_until(&node, |node| !is_full(node));
    assert!(batches.find(|reply| reply != "(nil)").unwrap().contains("OOM"));
    wait_until(&node, is_full);
}

#[test]
fn frequent_delays_and_rounds_of_latency_doctor_are_findings() {
    let nodes = cluster(&["one", "two", "three"], &["--lease-ms", "6000"]);
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    let has = |name: &str| doctor(&nodes[0], &[]).1.iter().any(|it| it["name"] == name);
    assert!(!has("slow-requests") && !has("prefix-rule"));
    let mut clients: Vec<Client> = (0..300).map(|_| nodes[0].client()).collect();
    // A finding takes 100 delays of one cause. A pause gives about as many, and fewer to clients not yet accepted.
    for _ in 0..4 {
        nodes[1].pause();
        for (number, client) in clients.iter_mut().enumerate() {
            client.send(format!("SET key{number} 1\r\n").as_bytes()).unwrap();
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
        nodes[1].resume();
        clients.iter_mut().for_each(|client| assert_eq!(client.reply(), "OK"));
    }
    assert!(has("slow-requests"));

    let script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";
    for job in 0..3_000 {
        clients[0].ask(&["EVAL", script, "2", &format!("jobs:mail:{job}"), &format!("jobs:mail:{job}:log")]);
    }
    wait_until(&nodes[0], |_| has("prefix-rule"));
}
