//! Limits hold for what goes through another node, too.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use node::stats::Counter;
use std::time::Duration;
use store::eviction::Policy;

#[test]
fn a_full_primary_refuses_a_transaction_that_needs_room() {
    let limited = Some((0, 100_000, Policy::NoEviction));
    let mut cluster = Cluster::settled(Setup { limited, ..Setup::default() });
    let (client, key) = (cluster.connect(1), cluster.key_on(0, "queue"));
    cluster.check(client, &format!("RPUSH {key} {}", "x".repeat(200_000)), "(1)");
    let mut transact = |command: String| {
        cluster.check(client, "MULTI", "OK");
        cluster.check(client, &command, "QUEUED");
        text(&cluster.call(client, "EXEC"))
    };
    let refused = transact(format!("RPUSH {key} more"));
    assert!(refused.contains("EXECABORT Transaction discarded because of: OOM"), "{refused}");
    for command in [format!("LLEN {key}"), format!("DEL {key}"), format!("RPUSH {key} more")] {
        assert_eq!(transact(command), "[(1)]");
    }
}

#[test]
fn a_write_over_a_full_primary_and_another_is_atomic() {
    let limited = Some((0, 100_000, Policy::NoEviction));
    let mut cluster = Cluster::settled(Setup { limited, ..Setup::default() });
    let (client, full, other) = (cluster.connect(1), cluster.key_on(0, "full"), cluster.key_on(2, "other"));
    let transact = |cluster: &mut Cluster, commands: &[String]| {
        cluster.check(client, "MULTI", "OK");
        commands.iter().for_each(|command| cluster.check(client, command, "QUEUED"));
        text(&cluster.call(client, "EXEC"))
    };
    let both = [format!("INCR {other}"), format!("RPUSH {full} more")];
    let fills = [format!("RPUSH {full} {}", "x".repeat(200_000)), both[0].clone(), both[1].clone()];
    assert_eq!(transact(&mut cluster, &fills), "[(1) (1) (2)]");
    let refused = transact(&mut cluster, &both);
    assert!(refused.contains("EXECABORT Transaction discarded because of: OOM"), "{refused}");
    let script = |first| {
        format!("EVAL redis.call('{first}',KEYS[1]);return(redis.call('rpush',KEYS[2],1)) 2 {other} {full}")
    };
    let refused = text(&cluster.call(client, &script("incr")));
    assert!(refused.contains("OOM"), "{refused}");
    assert_eq!(transact(&mut cluster, &[format!("GET {other}"), format!("LLEN {full}")]), "[\"1\" (2)]");
    // As in Redis, a script that has written goes on.
    cluster.check(client, &script("del"), "(3)");
}

#[test]
fn replies_of_other_nodes_count_against_the_output_limit() {
    let mut cluster = Cluster::settled(Setup { output_bytes_max: 100_000, ..Setup::default() });
    let (client, key) = (cluster.connect(1), cluster.key_on(0, "large"));
    cluster.check(client, &format!("SET {key} {}", "x".repeat(200_000)), "OK");
    cluster.send(client, &format!("GET {key}"));
    cluster.until("the client is cut off", |cluster| cluster.is_closed(client));
}

#[test]
fn replies_behind_an_open_one_count_against_the_output_limit() {
    let mut cluster = Cluster::settled(Setup { output_bytes_max: 100_000, ..Setup::default() });
    let (client, slow, large) = (cluster.connect(1), cluster.key_on(0, "slow"), cluster.key_on(2, "large"));
    cluster.check(client, &format!("SET {large} {}", "x".repeat(60_000)), "OK");
    cluster.net.stall(1, 0, true);
    [&slow, &large, &large].iter().for_each(|key| cluster.send(client, &format!("GET {key}")));
    cluster.run(Duration::from_millis(200));
    assert!(cluster.is_closed(client));
}

#[test]
fn a_pipeline_has_a_few_megabytes_under_way_to_a_slow_node() {
    let mut cluster = Cluster::settled(Setup::default());
    let (key, value) = (cluster.key_on(0, "large"), "x".repeat(20_000));
    for (command, reply) in
        [(format!("SET {key} {value}"), "OK".to_owned()), (format!("GET {key}"), format!("{value:?}"))]
    {
        let client = cluster.connect(1);
        (0..50).for_each(|_| cluster.check(client, &command, &reply));
        let forwarded = |cluster: &Cluster| cluster.nodes[1].shared.stats().total(Counter::Forwarded);
        let before = forwarded(&cluster);
        cluster.net.stall(1, 0, true);
        (0..500).for_each(|_| cluster.send(client, &command));
        cluster.run(Duration::from_millis(300));
        let sent = forwarded(&cluster) - before;
        assert!((100..200).contains(&sent), "{sent}");
        cluster.net.stall(1, 0, false);
        (0..500).for_each(|_| assert!(text(&cluster.wait(client)) == reply));
    }
}
