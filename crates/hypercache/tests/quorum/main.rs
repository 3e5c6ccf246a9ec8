//! Clusters with just enough votes, or too few: witnesses, and operators' membership changes.

mod client_ports;
mod copies;
mod distant;
mod doctor;
mod drain;
mod encrypted;
mod long_scripts;
mod open_files;
mod outage;
#[path = "../support/process.rs"]
mod process;
mod recover;
mod settings;
mod supervised;
#[path = "../support/mod.rs"]
mod support;
mod tls_only;
mod unattended;
mod writes;

use process::{Process, wait_formed};
use serde_json::json;
use std::time::Duration;
use stdx::Clock;
use support::{Client, Wait};
use writes::write_during;

/// The default of lease-ms.
const LEASE: Duration = Duration::from_secs(1);

/// Two nodes with data and a witness.
fn with_witness() -> [Process; 3] {
    with_witness_and(&[])
}

/// Two nodes with data, started with these flags, and a witness.
fn with_witness_and(flags: &[&str]) -> [Process; 3] {
    let first = Process::start("server", "one", None, flags);
    let second = Process::start("server", "two", Some(&first), flags);
    let witness = Process::start("witness", "witness", Some(&first), &[]);
    wait_formed(&[&first, &second, &witness]);
    [first, second, witness]
}

#[test]
fn with_a_witness_two_nodes_survive_the_loss_of_any_member() {
    let [mut first, mut second, mut witness] = with_witness();
    for (round, victim) in [0, 1].into_iter().enumerate() {
        let (victim, survivor) = if victim == 0 { (&mut first, &second) } else { (&mut second, &first) };
        write_during(&mut survivor.client(), round, || victim.kill());
        victim.restart();
        wait_formed(&[&first, &second, &witness]);
    }
    let errors = write_during(&mut first.client(), 2, || witness.kill());
    assert_eq!(errors, [""; 0], "no client notices that a witness is gone");
    witness.restart();
    wait_formed(&[&first, &second, &witness]);
}

#[test]
fn a_witness_has_no_data_and_says_so() {
    let [first, second, witness] = with_witness();
    for process in [&first, &second, &witness] {
        let status = process.status();
        let members = status["members"].as_array().expect("members");
        let own = members.iter().find(|member| member["name"] == "witness").expect("it is a member");
        assert_eq!((&own["witness"], &own["resp"]), (&json!(true), &json!(null)));
        assert_eq!(
            (&own["primaries"], &own["replicas"], &own["learners"]),
            (&json!(0), &json!(0), &json!(0))
        );
        assert_eq!(process.get("/health").map(|answer| answer.status), Some(200));
        assert_eq!(process.get("/metrics").map(|answer| answer.status), Some(200));
    }
    assert!(!witness.has_clients_port());
    let refused = witness.get("/api/cache/key").expect("an answer");
    assert_eq!((refused.status, &refused.json()["error"]), (421, &json!("WITNESS")), "{:#}", refused.json());
    let refused = witness.http().post("/api/cache/key", &json!({"value": 1})).expect("an answer");
    assert_eq!(refused.status, 421);

    let mut client = first.client();
    client.check(&[("SET a 1", "OK"), ("SET b 2", "OK"), ("SET c 3", "OK"), ("DBSIZE", "3")]);
    assert_eq!(client.ask(&["CLUSTER", "NODES"]).lines().count(), 2, "clients have no business with it");
    assert_eq!(client.ask(&["ACL", "SETUSER", "somebody", "on"]), "OK", "no client waits for it either");
    witness.http().post("/api/cluster/leave", &json!({})).expect("an answer");
    let wait = support::Wait::begin();
    while first.status()["members"].as_array().is_none_or(|members| members.len() != 2) {
        assert!(wait.has_time_left(), "it does not leave: {}", witness.log());
    }
}

/// What INFO of a node says of this field.
fn info(client: &mut Client, field: &str) -> String {
    let info = client.ask(&["INFO", "hypercache"]);
    let line = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    line.unwrap_or_else(|| panic!("no {field} in {info}")).to_owned()
}

#[test]
fn without_a_quorum_service_stops_within_the_lease_and_says_so() {
    let [first, mut second, mut witness] = with_witness();
    let mut client = first.client();
    client.check(&[("SET key old", "OK"), ("SET other 1", "OK")]);
    let clock = Clock::system();
    second.kill();
    witness.kill();
    let killed = clock.mono();
    let mut last_answer = Duration::ZERO;
    let mut refusal = String::new();
    while !refusal.contains("quorum") {
        let asked = clock.mono().since(killed);
        match client.ask(&["GET", "key"]).as_str() {
            "old" => last_answer = asked,
            other => refusal = other.to_owned(),
        }
        assert!(asked < Duration::from_secs(10), "{refusal}");
    }
    assert!(refusal.starts_with("-CLUSTERDOWN"), "{refusal}");
    assert!(last_answer <= LEASE, "answered {last_answer:?} after the kill");
    assert!(client.ask(&["SET", "key", "new"]).starts_with("-CLUSTERDOWN"));
    assert_eq!((info(&mut client, "lease"), info(&mut client, "quorum")), ("none".into(), "lost".into()));
    assert_eq!(first.status()["quorum"], false);
    let health = first.get("/health").expect("an answer");
    assert_eq!(health.status, 503);
    assert!(health.json()["reason"].as_str().is_some_and(|reason| reason.contains("quorum")));
    // The node refuses first, and logs then.
    let wait = support::Wait::begin();
    while !first.log().contains("the quorum is lost") {
        assert!(wait.has_time_left(), "{}", first.log());
    }

    client.check(&[("CONFIG SET cluster-on-quorum-loss stale-reads", "OK")]);
    let wait = support::Wait::begin();
    while client.ask(&["GET", "key"]) != "old" {
        assert!(wait.has_time_left(), "no stale reads: {}", first.log());
    }
    client.check(&[("MGET key other nothing", "old 1 (nil)")]);
    assert!(client.ask(&["SET", "key", "new"]).starts_with("-CLUSTERDOWN"), "only reads");
    assert_ne!(info(&mut client, "stale_reads"), "0");

    witness.restart();
    let wait = support::Wait::begin();
    while client.ask(&["SET", "key", "new"]) != "OK" {
        assert!(wait.has_time_left(), "a quorum again: {}", first.log());
    }
    client.check(&[("GET key", "new"), ("GET other", "1")]);
    assert_eq!((info(&mut client, "lease"), info(&mut client, "quorum")), ("held".into(), "ok".into()));
}

#[test]
fn the_level_of_the_log_can_be_changed() {
    let node = Process::start("server", "one", None, &["--loglevel", "warning"]);
    let wait = Wait::begin();
    while !node.has_clients_port() {
        assert!(wait.has_time_left(), "{}", node.log());
    }
    let said = |node: &Process| {
        node.get("/api/cache/nothing");
        node.log().contains("HTTP request")
    };
    assert!(!said(&node), "{}", node.log());
    assert_eq!(node.client().ask(&["CONFIG", "SET", "loglevel", "debug"]), "OK");
    while !said(&node) {
        assert!(wait.has_time_left(), "{}", node.log());
    }
}
