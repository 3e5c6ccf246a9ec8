//! Limits hold for what goes through another node, too.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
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
fn replies_of_other_nodes_count_against_the_output_limit() {
    let mut cluster = Cluster::settled(Setup { output_bytes_max: 100_000, ..Setup::default() });
    let (client, key) = (cluster.connect(1), cluster.key_on(0, "large"));
    cluster.check(client, &format!("SET {key} {}", "x".repeat(200_000)), "OK");
    cluster.send(client, &format!("GET {key}"));
    cluster.until("the client is cut off", |cluster| cluster.is_closed(client));
}
