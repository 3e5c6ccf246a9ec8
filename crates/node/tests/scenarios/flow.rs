//! Long requests and replies travel in pieces, which others may pass and their own client may not.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, fails_with};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Many pieces.
const LONG_BYTES: usize = 8 << 20;
const A_WHILE: Duration = Duration::from_millis(100);

fn one_link() -> Cluster {
    Cluster::settled(Setup { workers: 1, ..Setup::default() })
}

#[test]
fn a_request_does_not_pass_a_long_one_of_its_client() {
    let test = || {
        let mut cluster = one_link();
        let (client, key) = (cluster.connect(0), cluster.key_on(1, "k"));
        cluster.send_words(client, &[b"SET", key.as_bytes(), &vec![b'v'; LONG_BYTES / 4]]);
        cluster.send(client, &format!("SET {key} short"));
        assert_eq!([(); 2].map(|()| text(&cluster.wait(client))), ["OK"; 2]);
        cluster.check(client, &format!("STRLEN {key}"), "(5)");
    };
    test();
    assert!(fails_with("overtake-a-long-request", test));
}

#[test]
fn a_long_reply_does_not_hold_up_its_link() {
    let mut cluster = one_link();
    let ([reader, other], [long, short]) =
        ([(); 2].map(|()| cluster.connect(0)), ["long", "short"].map(|name| cluster.key_on(1, name)));
    cluster.check(reader, &format!("SETRANGE {long} {} v", LONG_BYTES - 1), &format!("({LONG_BYTES})"));
    cluster.check(other, &format!("SET {short} v"), "OK");
    let before = cluster.net.bytes_sent;
    cluster.send(reader, &format!("GET {long}"));
    cluster.until("the reply is on its way", |cluster| cluster.net.bytes_sent > before + LONG_BYTES / 64);
    cluster.check(other, &format!("GET {short}"), "\"v\"");
    assert!(cluster.net.bytes_sent < before + LONG_BYTES, "the short reply has waited for the long one");
    assert!(matches!(cluster.wait(reader), protocol::Value::Bulk(value) if value.len() == LONG_BYTES));
}

/// Every node has memory for one large request or reply at a time.
fn little_room(nodes: usize) -> Cluster {
    Cluster::settled(Setup { nodes, workers: 1, transit_bytes_max: 1 << 20, ..Setup::default() })
}

fn set_long(cluster: &mut Cluster, node: usize, key: &str) -> ClientId {
    let client = cluster.connect(node);
    cluster.send_words(client, &[b"SET", key.as_bytes(), &vec![b'v'; LONG_BYTES / 4]]);
    client
}

#[test]
fn a_long_request_stays_with_its_sender_until_the_primary_has_room() {
    let test = || {
        let mut cluster = little_room(4);
        let key = cluster.key_on(0, "k");
        let (replica, second_key) = (cluster.replicas_of(&key)[0], format!("{{{key}}}2"));
        let senders: Vec<usize> = (1..4).filter(|node| *node != replica).collect();
        cluster.net.stall(0, replica, true);
        let first = set_long(&mut cluster, senders[0], &key);
        cluster.until("the first is executed", |cluster| cluster.nodes[0].shared.keys_held() == 1);
        let second = set_long(&mut cluster, senders[1], &second_key);
        cluster.run(5 * A_WHILE);
        assert_eq!(cluster.nodes[0].shared.keys_held(), 1);
        cluster.net.stall(0, replica, false);
        assert_eq!([first, second].map(|client| text(&cluster.wait(client))), ["OK"; 2]);
    };
    test();
    assert!(fails_with("admit-without-room", test));
}

#[test]
fn nodes_that_forward_long_requests_to_each_other_do_not_deadlock() {
    let mut cluster = little_room(3);
    let ways = (0..3).flat_map(|from| [(from, (from + 1) % 3), (from, (from + 2) % 3)]);
    let clients: Vec<_> = ways
        .map(|(from, to)| {
            let key = cluster.key_on(to, &format!("from{from}"));
            set_long(&mut cluster, from, &key)
        })
        .collect();
    for client in clients {
        assert_eq!(text(&cluster.wait(client)), "OK");
    }
}

#[test]
fn reads_of_an_unconfirmed_large_value_wait_for_room() {
    let mut cluster = little_room(3);
    let key = cluster.key_on(0, "k");
    let replica = cluster.replicas_of(&key)[0];
    cluster.net.stall(0, replica, true);
    let writer = cluster.connect(0);
    cluster.send(writer, &format!("SETRANGE {key} {} v", LONG_BYTES / 8 - 1));
    cluster.until("it is executed", |cluster| cluster.nodes[0].shared.keys_held() == 1);
    cluster.nodes[0].allocated.store(1 << 30, Relaxed);
    let readers = [0, 0, 0, 3 - replica, 3 - replica].map(|node| cluster.connect(node));
    for reader in readers {
        cluster.send(reader, &format!("GET {key}"));
        cluster.send(reader, "PING");
    }
    cluster.run(A_WHILE);
    assert!(readers.iter().all(|reader| cluster.reply(*reader).is_none()));
    // One has a reservation and keeps its reply. The others run again, and see this.
    cluster.send(writer, &format!("SET {key} short"));
    cluster.nodes[0].allocated.store(0, Relaxed);
    cluster.run(A_WHILE);
    cluster.net.stall(0, replica, false);
    let lengths = readers.map(|reader| match [cluster.wait(reader), cluster.wait(reader)] {
        [protocol::Value::Bulk(value), pong] if text(&pong) == "PONG" => value.len(),
        other => panic!("{other:?}"),
    });
    assert!(
        lengths[..3].contains(&5) && lengths.iter().all(|len| [5, LONG_BYTES / 8].contains(len)),
        "{lengths:?}"
    );
}
