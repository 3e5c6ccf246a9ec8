//! Blocked stream consumers: in each group the first gets the next entry, whichever node it has asked.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// Time for everything in flight to arrive; too short to notice that a woken client has not retried.
const REST: Duration = Duration::from_millis(20);
const CONSUMERS: usize = 6;

/// A cluster, a client, and a stream with the groups `a` and `b`.
fn stream(seed: u64) -> (Cluster, ClientId, String) {
    let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
    let (adding, key) = (cluster.connect(1), cluster.key_on(seed as usize % 3, "stream"));
    for group in ["a", "b"] {
        cluster.check(adding, &format!("XGROUP CREATE {key} {group} $ MKSTREAM"), "OK");
    }
    (cluster, adding, key)
}

/// Consumers at all nodes that have begun to wait for one entry, in this order.
fn consumers(cluster: &mut Cluster, key: &str, group: &str) -> Vec<ClientId> {
    let consumer = |number| {
        let client = cluster.connect(number % 3);
        cluster.send(client, &format!("XREADGROUP GROUP {group} c{number} COUNT 1 BLOCK 0 STREAMS {key} >"));
        cluster.run(REST);
        client
    };
    (0..CONSUMERS).map(consumer).collect()
}

fn entry(key: &str, number: usize) -> String {
    format!("[[\"{key}\" [[\"{number}-1\" [\"f\" \"v\"]]]]]")
}

/// The replies that have come after a rest.
fn replies(cluster: &mut Cluster, clients: &[ClientId]) -> Vec<Option<String>> {
    cluster.run(REST);
    clients.iter().map(|client| cluster.reply(*client).as_ref().map(text)).collect()
}

#[test]
fn consumers_are_served_in_the_order_in_which_they_came() {
    for seed in 0..6 {
        let (mut cluster, adding, key) = stream(seed);
        let groups = ["a", "b"].map(|group| consumers(&mut cluster, &key, group));
        for number in 0..CONSUMERS {
            cluster.call(adding, &format!("XADD {key} {number}-1 f v"));
            let expected: Vec<_> = (0..CONSUMERS).map(|at| (at == number).then(|| entry(&key, at))).collect();
            for group in &groups {
                assert_eq!(replies(&mut cluster, group), expected, "seed {seed}");
            }
        }
    }
}

#[test]
fn entries_added_together_go_to_the_first_consumers() {
    for seed in 0..6 {
        let (mut cluster, adding, key) = stream(seed);
        (0..4).for_each(|number| drop(cluster.call(adding, &format!("XADD {key} {number}-1 f v"))));
        cluster.check(adding, &format!("XGROUP SETID {key} a $"), "OK");
        let waiting = consumers(&mut cluster, &key, "a");
        // One change makes four entries new.
        cluster.check(adding, &format!("XGROUP SETID {key} a 0"), "OK");
        cluster.run(REST);
        let mut got = replies(&mut cluster, &waiting);
        got[..4].sort();
        let expected: Vec<_> = (0..CONSUMERS).map(|at| (at < 4).then(|| entry(&key, at))).collect();
        assert_eq!(got, expected, "seed {seed}");
    }
}

#[test]
fn the_entry_of_a_consumer_that_cannot_read_it_goes_to_the_next() {
    for seed in 0..3 {
        let (mut cluster, adding, key) = stream(seed);
        let (first, other) = (cluster.connect(2), format!("{{{key}}}other"));
        cluster.check(adding, &format!("XGROUP CREATE {other} a $ MKSTREAM"), "OK");
        cluster.send(first, &format!("XREADGROUP GROUP a first BLOCK 0 STREAMS {key} {other} > >"));
        cluster.run(REST);
        let waiting = consumers(&mut cluster, &key, "a");
        for command in ["MULTI", &format!("XADD {key} 0-1 f v"), &format!("DEL {other}"), "EXEC"] {
            cluster.call(adding, command);
        }
        assert!(text(&cluster.wait(first)).starts_with("-NOGROUP"), "seed {seed}");
        assert_eq!(text(&cluster.wait(waiting[0])), entry(&key, 0), "seed {seed}");
    }
}

#[test]
fn all_consumers_get_an_error_when_their_stream_is_deleted() {
    for seed in 0..3 {
        let (mut cluster, adding, key) = stream(seed);
        let waiting = consumers(&mut cluster, &key, "a");
        cluster.check(adding, &format!("DEL {key}"), "(1)");
        for reply in replies(&mut cluster, &waiting) {
            assert!(
                reply.as_ref().is_some_and(|reply| reply.starts_with("-NOGROUP")),
                "seed {seed}: {reply:?}"
            );
        }
    }
}

#[test]
fn a_claiming_consumer_is_woken_by_a_release_and_by_idleness() {
    for seed in 0..3 {
        let (mut cluster, client, key) = stream(seed);
        for number in 1..=2 {
            cluster.call(client, &format!("XADD {key} {number}-1 f v"));
        }
        cluster.call(client, &format!("XREADGROUP GROUP a first STREAMS {key} >"));
        let waiting =
            [(0, ""), (1, "CLAIM 2000 "), (2, "CLAIM 2000 "), (0, "CLAIM 2000 ")].map(|(node, claim)| {
                let waiting = cluster.connect(node);
                cluster
                    .send(waiting, &format!("XREADGROUP GROUP a c COUNT 1 BLOCK 0 {claim}STREAMS {key} >"));
                cluster.run(REST);
                waiting
            });
        let served = |cluster: &mut Cluster| -> Vec<bool> {
            replies(cluster, &waiting)
                .iter()
                .map(|reply| reply.as_ref().is_some_and(|it| it.contains("-1")))
                .collect()
        };
        cluster.check(client, &format!("XNACK {key} a FAIL IDS 2 2-1 1-1"), "(2)");
        assert_eq!(served(&mut cluster), [false, true, true, false]);
        cluster.run(Duration::from_millis(1_900));
        assert_eq!(served(&mut cluster), [false; 4]);
        cluster.run(Duration::from_millis(200));
        assert_eq!(served(&mut cluster), [false, false, false, true]);
    }
}

#[test]
fn limits_iids_and_released_entries_outlast_the_primary() {
    let mut setup = Setup::default();
    setup.idempotence.seconds = 777;
    let mut cluster = Cluster::settled(setup);
    let (client, key, other) = (cluster.connect(0), cluster.key_on(1, "stream"), cluster.key_on(1, "other"));
    let add = format!("XADD {key} IDMP p i * f v");
    let id = text(&cluster.call(client, &add));
    for key in [&key, &other] {
        cluster.check(client, &format!("XGROUP CREATE {key} g 0 MKSTREAM"), "OK");
    }
    cluster.check(client, &format!("XNACK {key} g FAIL FORCE IDS 1 {}", id.trim_matches('"')), "(1)");
    cluster.fail_over(1);
    cluster.run(Duration::from_secs(2));
    assert_ne!(cluster.primary_of(&key), 1);
    cluster.check(client, &add, &id);
    cluster.check(client, &format!("XPENDING {key} g - + 9"), &format!("[[{id} \"\" (-1) (0)]]"));
    for key in [&key, &other] {
        let info = text(&cluster.call(client, &format!("XINFO STREAM {key}")));
        assert!(info.contains("\"idmp-duration\" (777)"), "{info}");
    }
}
