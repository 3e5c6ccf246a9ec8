//! What a primary asks of the map, and rule 8: hand-overs.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup, id};
use cluster::map::{PartitionOp, Role};
use std::time::Duration;
use stdx::planted::fails_with;

fn role(cluster: &Cluster, node: usize, key: &str) -> Role {
    cluster.control.map.role_of(id(node), cluster.partition_of(key))
}

fn proposed(cluster: &Cluster) -> Vec<PartitionOp> {
    cluster.control.proposed.iter().map(|(_, change)| change.op).collect()
}

/// A cluster with a key whose partition is at its replica, while the ring wants it at node 0.
fn displaced() -> (Cluster, String, usize) {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(0, "k");
    let replica = cluster.replicas_of(&key)[0];
    cluster.change(&key, PartitionOp::HandOver { to: id(replica) });
    cluster.run(Duration::from_millis(100));
    cluster.control.proposed.clear();
    (cluster, key, replica)
}

#[test]
fn learners_are_promoted_under_writes_once_they_have_everything() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let key = cluster.key_on(0, "k");
    let client = cluster.connect(2);
    for number in 0..50 {
        cluster.check(client, &format!("SET {{{key}}}{number} {}", "x".repeat(3_000)), "OK");
    }
    cluster.change(&key, PartitionOp::AddLearner(id(1)));
    cluster.control.coordinates = true;
    let mut written = 0;
    while role(&cluster, 1, &key) != Role::InSync {
        written += 1;
        cluster.check(client, &format!("INCR {key}"), &format!("({written})"));
        assert!(written < 5_000, "never promoted");
    }
    // The learner alone has it all now.
    cluster.control.coordinates = false;
    cluster.nodes[0].paused = true;
    cluster.fail_over(0);
    cluster.check(client, &format!("GET {key}"), &format!("\"{written}\""));
    cluster.check(client, &format!("STRLEN {{{key}}}49"), "(3000)");
}

#[test]
fn a_learner_that_lacks_acknowledged_writes_is_not_promoted() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let key = cluster.key_on(0, "k");
    let client = cluster.connect(0);
    cluster.change(&key, PartitionOp::AddLearner(id(1)));
    let caught_up = |cluster: &mut Cluster| {
        cluster.nodes[0].shared.replication_lag().get(&id(1)).is_some_and(|lag| *lag == (0, 0))
    };
    cluster.until("the learner streams", caught_up);
    // A few records short, which is near enough to begin with, but not to be proposed.
    cluster.net.stall(0, 1, true);
    cluster.check(client, &format!("SET {key} acknowledged"), "OK");
    cluster.control.coordinates = true;
    let mut slowest = Duration::ZERO;
    for number in 0..20 {
        let before = cluster.now();
        cluster.check(client, &format!("SET {key} {number}"), "OK");
        slowest = slowest.max(cluster.now().since(before));
        cluster.run(Duration::from_millis(7));
    }
    assert!(!proposed(&cluster).contains(&PartitionOp::Promote(id(1))));
    assert!(slowest < Duration::from_millis(80), "a promotion that stalls is given up: {slowest:?}");
    cluster.net.stall(0, 1, false);
    cluster.until("promoted", |cluster| role(cluster, 1, &key) == Role::InSync);
}

#[test]
fn a_replica_that_confirms_nothing_leaves_the_set_if_another_remains() {
    let mut cluster = Cluster::settled(Setup { copies: 3, ..Setup::default() });
    let key = cluster.key_on(0, "k");
    let replica = cluster.replicas_of(&key)[0];
    cluster.control.coordinates = true;
    cluster.net.stall(0, replica, true);
    let client = cluster.connect(0);
    cluster.control.proposed.clear();
    let before = cluster.now();
    cluster.check(client, &format!("SET {key} v"), "OK");
    let waited = cluster.now().since(before);
    assert!(waited > Duration::from_millis(1_500) && waited < Duration::from_millis(2_000), "{waited:?}");
    assert_eq!(proposed(&cluster), [PartitionOp::DropInSync(id(replica))]);
    assert_eq!(role(&cluster, replica, &key), Role::None);
}

#[test]
fn rule_6_the_only_replica_is_waited_for_or_replaced() {
    stall_the_only_replica();
    for bug in ["drop-the-slow-replica", "keep-the-replaced-replica"] {
        assert!(crate::harness::fails_with(bug, stall_the_only_replica), "{bug}");
    }
}

fn stall_the_only_replica() {
    for is_replaced in [false, true] {
        let mut cluster = Cluster::settled(Setup::default());
        let (client, key) = (cluster.connect(0), cluster.key_on(0, "k"));
        let slow = cluster.replicas_of(&key)[0];
        cluster.control.coordinates = true;
        cluster.net.stall(0, slow, true);
        cluster.send(client, &format!("SET {key} v"));
        cluster.run(Duration::from_secs(3));
        assert_eq!((cluster.reply(client), cluster.replicas_of(&key)), (None, vec![slow]));
        cluster.control.plans = is_replaced;
        cluster.net.stall(0, slow, is_replaced);
        assert_eq!(text(&cluster.wait(client)), "OK");
        assert_eq!(cluster.replicas_of(&key), [if is_replaced { 3 - slow } else { slow }]);
    }
}

#[test]
fn a_replica_that_confirms_nothing_leaves_the_set_although_another_is_ready_to_join() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(0, "k");
    let replica = cluster.replicas_of(&key)[0];
    let learner = (1..3).find(|node| *node != replica).expect("three nodes");
    cluster.change(&key, PartitionOp::AddLearner(id(learner)));
    cluster.run(Duration::from_millis(200));
    assert_eq!(cluster.nodes[0].shared.replication_lag().get(&id(learner)), Some(&(0, 0)));
    cluster.net.stall(0, replica, true);
    let client = cluster.connect(0);
    cluster.send(client, &format!("SET {key} v"));
    cluster.run(Duration::from_millis(20));
    cluster.control.coordinates = true;
    assert_eq!(text(&cluster.wait(client)), "OK");
    cluster.until("the learner joins", |cluster| role(cluster, learner, &key) == Role::InSync);
}

#[test]
fn rule_8_a_handover_holds_clients_and_loses_nothing() {
    let (mut cluster, key, replica) = displaced();
    let clients: Vec<_> = (0..3).map(|node| cluster.connect(node)).collect();
    cluster.control.coordinates = true;
    let (mut written, mut slowest) = (0, Duration::ZERO);
    while role(&cluster, 0, &key) != Role::Primary || written < 50 {
        let before = cluster.now();
        written += 1;
        cluster.check(clients[written % 3], &format!("INCR {key}"), &format!("({written})"));
        slowest = slowest.max(cluster.now().since(before));
    }
    assert!(proposed(&cluster).contains(&PartitionOp::HandOver { to: id(0) }));
    assert_eq!(role(&cluster, replica, &key), Role::InSync, "it stays in sync");
    assert!(slowest < Duration::from_millis(60), "{slowest:?}");
}

#[test]
fn rule_8_the_source_of_a_handover_can_take_over_again_at_once() {
    stdx::planted::guards_against(&["delete-the-source-early"], || {
        let (mut cluster, key, source) = displaced();
        let client = cluster.connect(source);
        cluster.check(client, &format!("SET {key} v"), "OK");
        cluster.control.coordinates = true;
        cluster.until("a proposal", |cluster| !proposed(cluster).is_empty());
        cluster.nodes[0].paused = true;
        cluster.until("handed over", |cluster| role(cluster, 0, &key) == Role::Primary);
        cluster.fail_over(0);
        cluster.run(Duration::from_millis(300));
        cluster.check(client, &format!("GET {key}"), "\"v\"");
    });
}

#[test]
fn rule_8_the_source_of_a_handover_serves_nothing_until_it_knows_the_outcome() {
    stdx::planted::guards_against(&["serve-during-a-hand-over"], || {
        let (mut cluster, key, source) = displaced();
        let client = cluster.connect(source);
        cluster.control.coordinates = true;
        cluster.until("a proposal", |cluster| !proposed(cluster).is_empty());
        cluster.nodes[source].isolated = true;
        cluster.send(client, &format!("GET {key}"));
        cluster.run(Duration::from_millis(20));
        assert_eq!(cluster.reply(client), None);
        cluster.nodes[source].isolated = false;
        assert_eq!(text(&cluster.wait(client)), "nil");
    });
}

#[test]
fn rule_8_a_handover_that_cannot_drain_is_aborted() {
    let (mut cluster, key, primary) = displaced();
    let tag = key.clone();
    let (writer, reader) = (cluster.connect(primary), cluster.connect(primary));
    cluster.check(writer, &format!("SET {{{tag}}}other v"), "OK");
    cluster.net.stall(primary, 0, true);
    cluster.send(writer, &format!("SET {key} v"));
    cluster.run(Duration::from_millis(5));
    cluster.control.coordinates = true;
    let (mut slowest, mut held) = (Duration::ZERO, 0);
    for _ in 0..60 {
        let before = cluster.now();
        cluster.check(reader, &format!("GET {{{tag}}}other"), "\"v\"");
        let waited = cluster.now().since(before);
        slowest = slowest.max(waited);
        held += u32::from(waited > Duration::from_millis(15));
        cluster.run(Duration::from_millis(10));
    }
    assert!(!proposed(&cluster).contains(&PartitionOp::HandOver { to: id(0) }));
    assert!((1..=3).contains(&held) && slowest < Duration::from_millis(80), "{held} {slowest:?}");
    cluster.net.stall(primary, 0, false);
    assert_eq!(text(&cluster.wait(writer)), "OK");
    cluster.until("handed over", |cluster| role(cluster, 0, &key) == Role::Primary);
}

#[test]
fn a_node_that_is_about_to_stop_hands_over_everything_and_gets_nothing_back() {
    let mut cluster = Cluster::settled(Setup::default());
    let keys: Vec<_> = (0..3).map(|node| cluster.key_on(node, "k")).collect();
    let clients: Vec<_> = (0..3).map(|node| cluster.connect(node)).collect();
    cluster.control.coordinates = true;
    cluster.nodes[0].shared.hand_over_all();
    let (began, mut written, mut elapsed) = (cluster.now(), 0, Duration::ZERO);
    while elapsed < Duration::from_secs(6) {
        written += 1;
        for (client, key) in clients.iter().zip(&keys) {
            let before = cluster.now();
            cluster.check(*client, &format!("INCR {key}"), &format!("({written})"));
            assert!(cluster.now().since(before) < Duration::from_millis(60));
        }
        cluster.run(Duration::from_millis(5));
        elapsed = cluster.now().since(began);
        let is_primary = cluster.control.map.assignments.iter().any(|held| held.primary == Some(id(0)));
        assert!(!is_primary || elapsed < Duration::from_millis(100), "{elapsed:?}");
    }
}

/// As when a member returns while a hand-over is on its way that the ring wanted without it.
#[test]
fn a_partition_goes_back_at_once_to_a_node_that_stays() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(0, "k");
    let replica = cluster.replicas_of(&key)[0];
    cluster.change(&key, PartitionOp::HandOver { to: id(replica) });
    cluster.control.coordinates = true;
    let began = cluster.now();
    cluster.until_settled();
    let took = cluster.now().since(began);
    assert!(took < Duration::from_millis(200), "{took:?}");
}

#[test]
fn rule_8_the_epoch_is_raised_after_a_lost_answer() {
    for seed in 0..6 {
        let (mut cluster, key, primary) = displaced();
        cluster.random = stdx::Random::seeded(seed);
        let client = cluster.connect(primary);
        cluster.control.lost_answers = 1.0;
        // The primary gets no map for a while, so it cannot know whether its proposal was applied.
        cluster.control.map_lag_max = Duration::from_millis(60);
        cluster.control.coordinates = true;
        cluster.until("a proposal", |cluster| !proposed(cluster).is_empty());
        cluster.check(client, &format!("SET {key} v"), "OK");
        cluster.until("the epoch is forced on", |cluster| {
            let map = cluster.nodes[primary].shared.map();
            map.version == cluster.control.map.version && role(cluster, 0, &key) == Role::Primary
        });
        let ops = proposed(&cluster);
        assert_eq!(ops[0], PartitionOp::HandOver { to: id(0) });
        assert!(ops.contains(&PartitionOp::Assert), "{ops:?}");
        cluster.check(client, &format!("GET {key}"), "\"v\"");
    }
}

#[test]
fn a_primary_that_was_paused_gives_its_replicas_time_to_confirm() {
    let mut cluster = Cluster::settled(Setup { copies: 3, ..Setup::default() });
    let key = cluster.key_on(0, "k");
    let client = cluster.connect(0);
    cluster.control.coordinates = true;
    cluster.control.proposed.clear();
    cluster.net.stall(0, 1, true);
    cluster.send(client, &format!("SET {key} v"));
    cluster.run(Duration::from_millis(100));
    cluster.nodes[0].paused = true;
    cluster.run(Duration::from_secs(2));
    cluster.nodes[0].paused = false;
    cluster.run(Duration::from_millis(500));
    assert!(!proposed(&cluster).contains(&PartitionOp::DropInSync(id(1))));
}

/// It will drop its copy when it learns of its removal, so what it holds until then must not count.
#[test]
fn a_replica_that_has_missed_its_removal_is_not_promoted() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(0, "k");
    let replica = cluster.replicas_of(&key)[0];
    cluster.nodes[replica].isolated = true;
    cluster.change(&key, PartitionOp::DropInSync(id(replica)));
    cluster.run(Duration::from_millis(20));
    cluster.change(&key, PartitionOp::AddLearner(id(replica)));
    cluster.control.coordinates = true;
    cluster.run(Duration::from_millis(500));
    assert_eq!(role(&cluster, replica, &key), Role::Learner);
    cluster.nodes[replica].isolated = false;
    cluster.until("it is promoted", |cluster| role(cluster, replica, &key) == Role::InSync);
}

#[test]
fn planted_bugs_are_caught() {
    assert!(fails_with("assume-it-failed", rule_8_the_epoch_is_raised_after_a_lost_answer));
    assert!(fails_with("drop-without-lease", a_primary_that_was_paused_gives_its_replicas_time_to_confirm));
    assert!(fails_with("attach-by-an-old-map", a_replica_that_has_missed_its_removal_is_not_promoted));
}
