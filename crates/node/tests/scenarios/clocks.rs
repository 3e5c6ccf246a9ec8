//! Rule 10: a command that runs on copies of other primaries' keys leaves their expiry to those primaries.

use crate::harness::{Cluster, Setup};
use std::time::Duration;

#[test]
fn rule_10_commands_on_several_primaries_ignore_the_coordinators_clock() {
    for ahead_ms in [[0, 0, 60_000], [60_000, 60_000, 0]] {
        let mut cluster = Cluster::skewed(Setup::default(), &ahead_ms);
        let (a, b, client) = (cluster.key_on(0, "a"), cluster.key_on(1, "b"), cluster.connect(2));
        let expect_ttl = |cluster: &mut Cluster, key: &str, after: &str| {
            let left = cluster.call(client, &format!("PTTL {key}")).as_integer();
            assert!((Some(8_000)..=Some(9_000)).contains(&left), "{key} has {left:?} ms after {after}");
        };
        for command in
            [format!("MSETEX 2 {a} 1 {b} 1 NX PX 9000"), format!("MSETEX 2 {a} 2 {b} 2 XX PX 9000")]
        {
            cluster.check(client, &command, "(1)");
            [&a, &b].into_iter().for_each(|key| expect_ttl(&mut cluster, key, &command));
        }
        cluster.check(client, &format!("MSETNX {a} 3 {b} 3"), "(0)");
        cluster.check(client, &format!("RENAME {a} {b}"), "OK");
        expect_ttl(&mut cluster, &b, "RENAME");
        cluster.check(client, &format!("BITOP NOT {a} {b}"), "(1)");

        cluster.check(client, "STORE CREATE brief TTL 9", "OK");
        cluster.run(Duration::from_millis(120));
        cluster.check(client, "SELECT brief", "OK");
        cluster.check(client, &format!("MSETNX {a} 1 {b} 1"), "(1)");
        [&a, &b].into_iter().for_each(|key| expect_ttl(&mut cluster, key, "MSETNX in a store with a TTL"));
    }
}

#[test]
fn rule_10_a_large_operand_does_not_subject_copies_to_its_primarys_clock() {
    let mut cluster = Cluster::skewed(Setup::default(), &[60_000, 0, 0]);
    let (large, small, client) = (cluster.key_on(0, "large"), cluster.key_on(1, "small"), cluster.connect(2));
    cluster.check(client, &format!("SETRANGE {large} 20000 abc"), "(20003)");
    cluster.check(client, &format!("SET {small} abc PX 9000"), "OK");
    cluster.check(client, &format!("LCS {large} {small}"), "\"abc\"");
}
