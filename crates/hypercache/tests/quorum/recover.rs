//! Recovery after all processes have ended, and `hypercache cluster recover` after most voters are lost.

use crate::process::{Process, cluster, wait_formed};
use crate::support::{Client, Wait};
use serde_json::Value;

const KEYS: u64 = 500;

fn write(client: &mut Client, prefix: &str) {
    for number in 0..KEYS {
        assert_eq!(client.ask(&["SET", &format!("{prefix}:{number}"), &number.to_string()]), "OK");
    }
}

#[track_caller]
fn check(client: &mut Client, prefix: &str) {
    for number in 0..KEYS {
        let key = format!("{prefix}:{number}");
        assert_eq!(client.ask(&["GET", &key]), number.to_string(), "{key}");
    }
}

/// Waits until `node` executes writes.
#[track_caller]
fn wait_for_writes(node: &Process) {
    let wait = Wait::begin();
    let mut client = node.client();
    while client.ask(&["SET", "again", "1"]) != "OK" {
        assert!(wait.has_time_left(), "no writes: {:#}\n{}", node.status(), node.log());
    }
}

/// Waits until `node` has no quorum, and sees at most `left` members up.
#[track_caller]
fn wait_for_the_loss(node: &Process, left: usize) {
    let wait = Wait::begin();
    let hears = |status: &Value| {
        status["members"].as_array().into_iter().flatten().filter(|member| member["state"] == "up").count()
    };
    while node.status()["quorum"] != false || hears(&node.status()) > left {
        assert!(wait.has_time_left(), "the others are not missed: {:#}\n{}", node.status(), node.log());
    }
}

/// Each key is on two of the three disks.
#[test]
fn after_an_outage_two_of_three_have_everything() {
    let mut nodes = cluster(&["one", "two", "three"], &["--appendonly", "yes", "--appendfsync", "always"]);
    write(&mut nodes[0].client(), "before");
    // The leader may be among those that return, or not.
    for missing in 0..3 {
        nodes.iter_mut().for_each(Process::kill);
        nodes.rotate_left(missing);
        nodes[1..].iter_mut().for_each(Process::restart);
        let wait = Wait::begin();
        let key = format!("before:{}", KEYS - 1);
        let has_all = |node: &Process| {
            let mut client = node.client();
            (0..KEYS).all(|number| client.ask(&["GET", &format!("before:{number}")]) == number.to_string())
        };
        while !nodes[1].has_clients_port() || !has_all(&nodes[1]) {
            assert!(
                wait.has_time_left(),
                "without {}: {:#}\n{}",
                nodes[0].name,
                nodes[1].status(),
                nodes[1].log()
            );
        }
        assert_eq!(nodes[1].client().ask(&["DEL", &key]), "1");
        nodes[0].restart();
        wait_formed(&nodes.iter().collect::<Vec<_>>());
        assert_eq!(nodes[0].client().ask(&["GET", &key]), "(nil)", "what was deleted meanwhile stays so");
        assert_eq!(nodes[0].client().ask(&["SET", &key, &(KEYS - 1).to_string()]), "OK");
    }
}

#[test]
fn the_last_of_three_recovers_from_its_disk_and_others_join_it() {
    let flags = ["--appendonly", "yes", "--replication-factor", "3"];
    let mut nodes = cluster(&["one", "two", "three"], &flags);
    write(&mut nodes[0].client(), "before");
    let refused = nodes[2].refusal(&["cluster", "recover", "--force"]);
    assert!(refused.contains("has a quorum"), "{refused}");
    let mut last = nodes.remove(2);
    nodes.iter_mut().for_each(Process::kill);
    // Restarted, it has nothing in memory either.
    last.kill();
    last.restart();
    wait_for_the_loss(&last, 1);
    let said = last.command(&["cluster", "recover"]);
    assert!(said.contains("Nothing was changed") && said.contains("without"), "{said}");
    assert!(last.client().ask(&["SET", "a", "1"]).starts_with('-'));

    let said = last.command(&["cluster", "recover", "--force"]);
    assert!(
        said.contains("three is the only voter now") && said.contains("replicas of 256 of 256"),
        "{said}"
    );
    wait_for_writes(&last);
    check(&mut last.client(), "before");
    for gone in ["one", "two"] {
        last.command(&["cluster", "forget", gone]);
    }
    let fourth = Process::start("server", "four", Some(&last), &flags);
    let fifth = Process::start("server", "five", Some(&last), &flags);
    wait_formed(&[&last, &fourth, &fifth]);
    write(&mut fourth.client(), "after");
    last.kill();
    wait_for_writes(&fifth);
    check(&mut fifth.client(), "before");
    check(&mut fifth.client(), "after");
}

#[test]
fn recovery_can_begin_as_soon_as_the_status_shows_no_quorum() {
    // Gossip then needs longer to miss two nodes than a lease lasts.
    let flags = ["--gossip-probe-interval-ms", "1200", "--gossip-suspicion-ms", "1200"];
    let mut nodes = cluster(&["one", "two", "three"], &flags);
    nodes[1..].iter_mut().for_each(Process::kill);
    wait_for_the_loss(&nodes[0], 3);
    let said = nodes[0].command(&["cluster", "recover", "--force"]);
    assert!(said.contains("one is the only voter now"), "{said}");
    assert!(!nodes[0].log().contains("one is down"), "{}", nodes[0].log());
}

#[test]
fn voters_that_are_only_suspected_are_not_given_up() {
    let mut nodes = cluster(&["one", "two", "three"], &["--gossip-suspicion-ms", "60000"]);
    nodes[2].kill();
    nodes[1].pause();
    wait_for_the_loss(&nodes[0], 1);
    let said = std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(std::time::Duration::from_secs(1));
            nodes[1].resume();
        });
        nodes[0].refusal(&["cluster", "recover", "--force"])
    });
    assert!(said.contains("this node has a quorum"), "{said}");
}

#[test]
fn survivors_find_each_other_with_what_they_have_in_memory() {
    let flags = ["--replication-factor", "3"];
    let mut nodes = cluster(&["one", "two", "three"], &flags);
    let fourth = Process::start("server", "four", Some(&nodes[0]), &flags);
    let wait = Wait::begin();
    while fourth.status()["settled"] != true || fourth.status()["members"].as_array().map(Vec::len) != Some(4)
    {
        assert!(wait.has_time_left(), "it does not join: {:#}", fourth.status());
    }
    write(&mut fourth.client(), "before");
    // Every partition has a copy at one of the two others, and both their processes go on.
    nodes.drain(..2).for_each(|mut node| node.kill());
    let third = &nodes[0];
    wait_for_the_loss(third, 2);
    third.command(&["cluster", "recover", "--force"]);
    let wait = Wait::begin();
    while third.status()["settled"] != true {
        assert!(
            wait.has_time_left(),
            "not whole: {:#}\n{}\n---\n{}",
            third.status(),
            third.log(),
            fourth.log()
        );
    }
    for node in [third, &fourth] {
        wait_for_writes(node);
        check(&mut node.client(), "before");
    }
}
