//! Gossip behaviour on a simulated network: what each node comes to believe, and how soon.

// The test prints its measurements for the reader.
#![allow(clippy::print_stdout)]

mod network;

use cluster::gossip::{Event, Gossip, MemberState, Outputs, UserEventError};
use network::{Network, address};
use std::time::Duration;
use stdx::{NodeId, Random, Wall};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn clusters_of_all_sizes_converge_from_one_seed() {
    for count in [3, 5, 20] {
        let mut network = Network::new(count);
        for node in 1..=count {
            network.start(node, 1, Some(b"secret"));
            network.join(node, 1);
        }
        let took = network.run_until(2 * SECOND, Network::has_full_view);
        println!("{count} nodes converge in {took:?}");
        network.run(5 * SECOND);
        for node in 1..=count {
            let mut events = network.events(node);
            events.sort();
            let mut expected: Vec<String> =
                (1..=count).filter(|other| *other != node).map(|other| format!("up {other}")).collect();
            expected.sort();
            assert_eq!(events, expected, "at node {node}");
        }
    }
}

#[test]
fn a_killed_node_is_down_at_all_others_within_two_seconds() {
    for (seed, count) in [(1, 3), (2, 5), (3, 20), (4, 2), (5, 3), (6, 3)] {
        let mut network = Network::converged(seed, count);
        network.clear_events();
        network.kill(count);
        let took = network.run_until(2 * SECOND, Network::has_full_view);
        println!("{count} nodes notice a death in {took:?}");
        network.run(5 * SECOND);
        for node in 1..count {
            assert_eq!(network.events(node), [format!("down {count}")], "at node {node}");
        }
    }
}

#[test]
fn leaving_is_told_from_failing() {
    for (seed, count, loss) in [(1, 2, 0.0), (2, 3, 0.0), (3, 20, 0.0), (4, 5, 0.1), (5, 5, 0.2)] {
        let mut network = Network::converged(seed, count);
        network.clear_events();
        network.loss = loss;
        network.leave(count);
        network.run_until(SECOND, |network| network.nodes[&count].gossip.left_spread());
        network.kill(count);
        network.loss = 0.0;
        network.run(5 * SECOND);
        for node in 1..count {
            assert_eq!(network.events(node), [format!("left {count}")], "at node {node} of {count}");
            let gossip = &network.nodes[&node].gossip;
            let (_, state) = gossip
                .members()
                .find(|(identity, _)| identity.node.0 == count)
                .expect("a member that left is remembered");
            assert_eq!(state, MemberState::Left);
        }
        network.start(count, 2, Some(b"secret"));
        network.join(count, 1);
        network.run_until(2 * SECOND, Network::has_full_view);
    }
}

#[test]
fn leaving_alone_is_done_at_once() {
    let mut network = Network::new(1);
    network.start(1, 1, None);
    assert!(!network.node(1).gossip.left_spread());
    network.leave(1);
    assert!(network.node(1).gossip.left_spread());
    let now = network.now;
    assert!(!network.node(1).gossip.join(address(2), now), "a node that left does not join");
    assert_eq!(network.node(1).gossip.next_deadline(), None);
}

#[test]
fn a_paused_node_comes_back_by_itself() {
    for (seed, count) in [(1, 3), (2, 5), (3, 2)] {
        let mut network = Network::converged(seed, count);
        network.clear_events();
        network.pause(count);
        network.run(10 * SECOND);
        for node in 1..count {
            assert_eq!(network.events(node), [format!("down {count}")], "at node {node}");
        }
        network.clear_events();
        network.resume(count);
        network.run_until(5 * SECOND, Network::has_full_view);
        network.run(5 * SECOND);
        network.expect_full_view();
        for node in 1..count {
            assert_eq!(network.events(node), [format!("up {count}")], "at node {node}");
        }
        let own = network.events(count);
        assert_eq!(own.first().map(String::as_str), Some("self down"), "{own:?}");
        if count > 2 {
            assert!(!own.iter().any(|event| event.starts_with("down")), "it declares no peer down: {own:?}");
        }
        assert_eq!(network.node(count).gossip.stats().stalls, 1);
    }
}

#[test]
fn a_short_pause_fails_no_node() {
    let mut network = Network::converged(7, 5);
    network.clear_events();
    for _ in 0..5 {
        network.pause(3);
        network.run(Duration::from_millis(600));
        network.resume(3);
        network.run(5 * SECOND);
    }
    for node in 1..=5 {
        assert_eq!(network.events(node), Vec::<String>::new(), "at node {node}");
    }
    assert!(network.node(3).gossip.stats().stalls >= 5);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let history = |seed| {
        let mut network = Network::new(seed);
        network.loss = 0.15;
        for node in 1..=7 {
            network.start(node, 1, Some(b"secret"));
            network.join(node, 1);
        }
        network.run(5 * SECOND);
        network.node(2).gossip.user_event("deploy", b"v2").expect("room for an event");
        network.kill(3);
        network.pause(4);
        network.run(10 * SECOND);
        network.resume(4);
        network.leave(5);
        network.run(10 * SECOND);
        network.trace()
    };
    let first = history(1);
    assert!(first.len() > 40, "{}", first.len());
    assert_eq!(first, history(1));
    assert_ne!(first, history(2));
}

#[test]
fn ten_percent_loss_fails_no_node() {
    for seed in 1..=5 {
        let mut network = Network::converged(seed, 5);
        network.clear_events();
        network.loss = 0.1;
        network.run(60 * SECOND);
        for node in 1..=5 {
            assert_eq!(network.events(node), Vec::<String>::new(), "seed {seed}, node {node}");
            let stats = network.node(node).gossip.stats();
            assert_eq!((stats.engine_faults, stats.rejected_malformed), (0, 0));
        }
    }
}

#[test]
fn another_secret_or_none_never_joins() {
    for stranger in [Some(&b"other"[..]), None] {
        let mut network = Network::converged(3, 3);
        network.clear_events();
        network.start(9, 1, stranger);
        network.join(9, 1);
        network.run(30 * SECOND);
        assert_eq!(network.view(9), [9]);
        assert_eq!(network.view(1), [1, 2, 3]);
        assert!(network.node(1).gossip.stats().rejected_auth > 10);
        let pending: Vec<_> = network.node(9).gossip.seeds_pending().collect();
        assert_eq!(pending.len(), 1);
        assert!(pending[0].0 == address(1) && pending[0].1 > 10, "{pending:?}");
        assert!((1..=3).all(|node| network.events(node).is_empty()));
    }
}

#[test]
fn a_restart_replaces_its_former_incarnation_at_once() {
    for seed in 1..=10 {
        let mut network = Network::converged(seed, 5);
        network.clear_events();
        network.kill(4);
        network.run(Duration::from_millis(100 * (seed % 4)));
        network.start(4, 2, Some(b"secret"));
        network.join(4, 1);
        network.run_until(SECOND, |network| {
            [1, 2, 3, 5].iter().all(|node| {
                network.nodes[node].events.iter().any(
                    |(_, event)| matches!(event, Event::Up(id) if id.node == NodeId(4) && id.incarnation == 2),
                )
            })
        });
        network.run(20 * SECOND);
        network.expect_full_view();
        for node in [1, 2, 3, 5] {
            let ups = network.events(node).iter().filter(|event| *event == "up 4").count();
            assert_eq!(ups, 1, "at node {node}: {:?}", network.events(node));
            assert!(!network.events(node).contains(&"down 4".to_owned()), "at node {node}");
            let known = network.nodes[&node].gossip.members().find(|(id, _)| id.node == NodeId(4));
            let (identity, state) = known.expect("a live member is known");
            assert_eq!((identity.incarnation, state), (2, MemberState::Alive));
        }
    }
}

#[test]
fn a_restart_after_the_death_was_noticed_comes_up_again() {
    let mut network = Network::converged(1, 3);
    network.clear_events();
    network.kill(2);
    network.run(3 * SECOND);
    network.start(2, 2, Some(b"secret"));
    network.join(2, 3);
    network.run_until(SECOND, Network::has_full_view);
    network.run(5 * SECOND);
    assert_eq!(network.events(1), ["down 2", "up 2"]);
    assert_eq!(network.events(3), ["down 2", "up 2"]);
}

#[test]
fn partitions_heal() {
    for (seed, count, minority) in [(1, 2, 1), (2, 3, 1), (3, 5, 2), (4, 6, 3)] {
        let mut network = Network::converged(seed, count);
        for node in 1..=minority {
            network.groups.insert(node, 1);
        }
        network.run(10 * SECOND);
        assert_eq!(network.view(1), (1..=minority).collect::<Vec<_>>());
        assert_eq!(network.view(count), (minority + 1..=count).collect::<Vec<_>>());
        network.groups.clear();
        let took = network.run_until(15 * SECOND, Network::has_full_view);
        println!("{count} nodes heal in {took:?}");
        network.run(10 * SECOND);
        network.expect_full_view();
    }
}

#[test]
fn after_any_partitions_no_node_stays_suspected() {
    for seed in 80..120 {
        let mut network = Network::converged(seed, 3);
        let mut random = Random::seeded(seed);
        for _ in 0..4 {
            network.groups = (1..=3).map(|node| (node, random.below(3) as u8)).collect();
            network.run(Duration::from_millis(random.below(2_500)));
            network.groups.clear();
            network.run(Duration::from_millis(random.below(1_500)));
        }
        network.run(15 * SECOND);
        for node in 1..=3 {
            let states =
                network.node(node).gossip.members().map(|(identity, state)| (identity.node.0, state));
            let suspected: Vec<(u64, MemberState)> =
                states.filter(|(_, state)| *state != MemberState::Alive).collect();
            assert_eq!(suspected, [], "seed {seed}, as seen by {node}");
        }
    }
}

#[test]
fn a_seed_that_starts_later_or_loses_the_first_request_is_joined() {
    let mut network = Network::new(1);
    network.start(2, 1, None);
    network.join(2, 1);
    network.run(60 * SECOND);
    network.start(1, 1, None);
    network.run_until(6 * SECOND, Network::has_full_view);
    // Two pairs that found each other first and share only a seed that was not there.
    let mut network = Network::new(2);
    for (node, seed) in [(1, 5), (2, 1), (3, 5), (4, 3)] {
        network.start(node, 1, None);
        network.join(node, seed);
    }
    network.run(10 * SECOND);
    assert_eq!((network.view(1), network.view(3)), (vec![1, 2], vec![3, 4]));
    network.start(5, 1, None);
    network.run_until(6 * SECOND, Network::has_full_view);
}

#[test]
fn a_snapshot_brings_back_a_node_whose_seed_is_gone() {
    let mut network = Network::converged(1, 4);
    let snapshot = network.node(4).gossip.snapshot();
    network.kill(1);
    network.kill(4);
    network.run(3 * SECOND);
    network.start(4, 2, Some(b"secret"));
    network.join(4, 1);
    for peer in Gossip::parse_snapshot(&snapshot).expect("a snapshot just written") {
        let now = network.now;
        assert!(network.node(4).gossip.join(peer, now));
    }
    network.run_until(SECOND, Network::has_full_view);
}

#[test]
fn a_user_event_reaches_every_other_node_once() {
    for (seed, count, loss) in [(1, 3, 0.0), (2, 20, 0.0), (3, 5, 0.1), (4, 20, 0.1)] {
        let mut network = Network::converged(seed, count);
        network.clear_events();
        network.loss = loss;
        network.node(2).gossip.user_event("deploy", b"v2").expect("room for an event");
        network.node(1).gossip.user_event("deploy", b"v2").expect("room for an event");
        let took = network.run_until(2 * SECOND, |network| {
            network.nodes.iter().all(|(id, node)| node.events.len() == if *id <= 2 { 1 } else { 2 })
        });
        println!("{count} nodes hear an event in {took:?}");
        network.run(10 * SECOND);
        for node in 3..=count {
            let mut events = network.events(node);
            events.sort();
            assert_eq!(events, ["deploy from 1: v2", "deploy from 2: v2"], "at node {node}");
        }
        assert_eq!(network.events(1), ["deploy from 2: v2"]);
    }
}

#[test]
fn user_events_are_bounded() {
    let mut network = Network::converged(1, 3);
    let gossip = &mut network.node(1).gossip;
    assert_eq!(gossip.user_event("n", &[0; 512]), Err(UserEventError::TooLarge));
    assert_eq!(gossip.user_event(&"n".repeat(65), b""), Err(UserEventError::TooLarge));
    for _ in 0..cluster::gossip::EVENTS_QUEUED_MAX {
        gossip.user_event("n", &[7; 511]).expect("room for an event");
    }
    assert_eq!(gossip.user_event("n", b""), Err(UserEventError::Backlogged));
    network.clear_events();
    network.run(60 * SECOND);
    assert_eq!(network.events(3).len(), cluster::gossip::EVENTS_QUEUED_MAX);
    assert_eq!(network.events(2).len(), cluster::gossip::EVENTS_QUEUED_MAX);
    network.expect_full_view();
}

#[test]
fn local_health_suffers_when_no_peer_is_heard_and_recovers() {
    let mut network = Network::converged(1, 5);
    assert_eq!(network.node(1).gossip.local_health(), 0);
    network.groups.insert(1, 1);
    network.run(SECOND);
    assert!(network.node(1).gossip.local_health() >= 2);
    network.groups.clear();
    network.run(10 * SECOND);
    assert_eq!(network.node(1).gossip.local_health(), 0);
    network.expect_full_view();
}

#[test]
fn datagrams_stay_small_and_the_idle_network_is_quiet() {
    let mut network = Network::converged(1, 20);
    let before: u64 = network.nodes.values().map(|node| node.gossip.stats().sent).sum();
    network.run(10 * SECOND);
    let after: u64 = network.nodes.values().map(|node| node.gossip.stats().sent).sum();
    let per_node_second = (after - before) / (20 * 10);
    println!("{per_node_second} datagrams per node and second when idle");
    assert!(per_node_second <= 15, "{per_node_second}");
    let (now, wall) = (network.now, Wall(1_800_000_000_000));
    let mut out = Outputs::default();
    network.node(1).gossip.tick(now + SECOND, wall, &mut out);
    assert!(!out.datagrams.is_empty());
    assert!(out.datagrams.iter().all(|(_, bytes)| bytes.len() <= cluster::gossip::DATAGRAM_BYTES_MAX));
}

/// The measurements behind the defaults: run it by hand after changing a period.
#[test]
#[ignore = "a campaign of many minutes of virtual time, run by hand"]
fn campaign_of_losses_and_deaths() {
    for (loss, allowed) in [(0.0, 0), (0.1, 0), (0.2, usize::MAX)] {
        let (mut deaths, mut rejoins, mut slowest) = (0, 0, Duration::ZERO);
        for seed in 1..=40 {
            let mut network = Network::converged(1_000 + seed, 5);
            network.clear_events();
            network.loss = loss;
            network.run(60 * SECOND);
            let events: Vec<String> = (1..=5).flat_map(|node| network.events(node)).collect();
            deaths += events.iter().filter(|event| event.starts_with("down")).count();
            rejoins += events.iter().filter(|event| *event == "self down").count();
            network.kill(5);
            slowest = slowest.max(network.run_until(10 * SECOND, Network::has_full_view));
        }
        println!(
            "loss {loss}: {deaths} false deaths, {rejoins} rejoins in 40 minutes, slowest notice {slowest:?}"
        );
        assert!(deaths <= allowed);
    }
    for count in [40, 80] {
        let mut network = Network::new(count);
        for node in 1..=count {
            network.start(node, 1, Some(b"secret"));
            network.join(node, 1);
        }
        println!("{count} nodes converge in {:?}", network.run_until(60 * SECOND, Network::has_full_view));
    }
}
