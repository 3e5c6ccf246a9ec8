//! What the rules of a store do to its data, and its statistics.

mod memory;
mod persist;
mod ttl;

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use protocol::Value;
use std::time::Duration;

/// Long enough for a map, or a few rounds of usage, to reach all nodes.
const SETTLE: Duration = Duration::from_millis(120);

/// Runs a subcommand of STORE, and waits until every node knows.
fn define(cluster: &mut Cluster, arguments: &str) {
    let client = cluster.connect(0);
    cluster.check(client, &format!("STORE {arguments}"), "OK");
    cluster.until("all have the map", |cluster| {
        cluster.nodes.iter().all(|it| it.paused || it.shared.map().version == cluster.control.map.version)
    });
}

fn client_of(cluster: &mut Cluster, node: usize, store: &str) -> ClientId {
    let client = cluster.connect(node);
    cluster.check(client, &format!("SELECT {store}"), "OK");
    client
}

/// A number of STORE INFO.
fn figure(cluster: &mut Cluster, client: ClientId, store: &str, name: &str) -> i64 {
    let Value::Array(items) = cluster.call(client, &format!("STORE INFO {store}")) else {
        panic!("no store")
    };
    let pair = items.chunks(2).find(|pair| pair[0].as_bytes() == Some(name.as_bytes()));
    pair.and_then(|pair| pair[1].as_integer()).expect("a number")
}

#[test]
fn every_node_reports_cluster_statistics_and_a_new_store_counts_from_zero() {
    let mut cluster = Cluster::settled(Setup::default());
    define(&mut cluster, "CREATE a DB 3");
    let (client, other) = (client_of(&mut cluster, 0, "a"), cluster.connect(0));
    for number in 0..12 {
        let ttl = ["", " EX 100", " PX 20"][number % 3];
        cluster.check(client, &format!("SET k{number} v{ttl}"), "OK");
        cluster.check(client, &format!("GET k{number}"), "\"v\"");
        cluster.check(client, &format!("MGET x{number} y{number}"), "[nil nil]");
        cluster.check(other, &format!("GET k{number}"), "nil");
    }
    cluster.run(SETTLE);
    let names = ["keys", "expires", "hits", "misses", "expired_keys", "evicted_keys"];
    for node in 0..3 {
        let client = cluster.connect(node);
        assert_eq!(names.map(|name| figure(&mut cluster, client, "a", name)), [8, 4, 12, 24, 4, 0]);
        assert_eq!(figure(&mut cluster, client, "default", "misses"), 12);
        assert!((100..1_000).contains(&figure(&mut cluster, client, "a", "used_memory")));
        let line =
            format!("store_a:db=3,maxmemory=0,keys={},", cluster.nodes[node].shared.keys_as_primary(3).0);
        assert!(text(&cluster.call(client, "INFO stores")).contains(&line));
    }
    define(&mut cluster, "DROP a");
    define(&mut cluster, "CREATE b DB 3");
    assert_eq!(names.map(|name| figure(&mut cluster, other, "b", name)), [0; 6]);
}
