//! A subscriber gets each message once, or is disconnected.

use crate::harness::client::ClientId;
use crate::harness::{Cluster, Setup, fails_with};
use std::time::Duration;

const A_WHILE: Duration = Duration::from_millis(300);

fn subscriber(cluster: &mut Cluster, node: usize) -> ClientId {
    let client = cluster.connect(node);
    cluster.call(client, "SUBSCRIBE news");
    client
}

#[test]
fn a_message_does_not_come_twice_when_another_node_loses_it() {
    let test = || {
        let mut cluster = Cluster::settled(Setup::default());
        let (subscriber, publisher) = (subscriber(&mut cluster, 0), cluster.connect(0));
        let now = cluster.now();
        // The message is passed to the second node, which gives it back.
        (0..2).for_each(|node| cluster.net.sever(node, 2, now, &mut cluster.random));
        cluster.run(5 * A_WHILE);
        cluster.call(publisher, "PUBLISH news once");
        cluster.run(A_WHILE);
        assert_eq!(std::iter::from_fn(|| cluster.reply(subscriber)).count(), 1);
    };
    test();
    assert!(fails_with("publish-again-at-home", test));
}

#[test]
fn a_subscriber_whose_node_has_missed_a_message_is_disconnected() {
    let test = || {
        let mut cluster = Cluster::settled(Setup::default());
        let [near, far] = [0, 2].map(|node| subscriber(&mut cluster, node));
        cluster.nodes[2].paused = true;
        cluster.fail_over(2);
        cluster.run(A_WHILE);
        let publisher = cluster.connect(0);
        cluster.check(publisher, "PUBLISH news missed", "(1)");
        cluster.nodes[2].paused = false;
        cluster.take_back(2);
        cluster.run(5 * A_WHILE);
        assert_eq!([near, far].map(|client| cluster.is_closed(client)), [false, true]);
    };
    test();
    assert!(fails_with("keep-who-has-missed-messages", test));
}
