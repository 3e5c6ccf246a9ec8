//! Three unequal nodes, with a third of the keys under one hash tag, beside one node that holds as many keys.

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Options};
use harness::report::Report;
use harness::servers::Target;

use super::connection::Connection;
use super::contender::Contender;
use super::figures::{Row, Unit};
use super::limit::Limit;
use super::replay::{replay, window_for};
use super::{CHECKED_POLICY, Settings};
use crate::trace::{self, Request};

/// Each node's limit, in percent of one copy of the data, and what it gets on top for its overhead.
const LIMIT_PERCENTS: [u64; 3] = [50, 65, 85];
const OVERHEAD_BYTES: u64 = 2 << 20;
/// The size of one copy.
const DATA_BYTES: u64 = 32 << 20;
/// In a smaller cache, one key is more than the margins between the nodes.
const KEYS_MIN: u64 = 500;
const POINTS_LOST_MAX: f64 = 1.0;

/// Whether the cluster keeps up on all rows that were asked for.
pub(super) fn compare(settings: &Settings, ours: &Target, rows: &[Row]) -> Result<bool> {
    let policies = if settings.policies.is_empty() { vec![CHECKED_POLICY] } else { settings.columns() };
    let mut report = Report::default();
    for row in
        rows.iter().filter(|row| settings.wants_row(row) && row.unit == Unit::Objects && row.size >= KEYS_MIN)
    {
        let requests = trace::read(&settings.traces_dir.join(format!("{}.trc.zst", row.trace)))?;
        for (policy, restarts) in policies.iter().flat_map(|policy| [(policy, false), (policy, true)]) {
            let (ratio, keys) = through_cluster(settings, policy, row.size, &requests, restarts)?;
            let alone = Contender::new(policy, ours, None)
                .ok_or("Redis has no such cluster")?
                .by_objects(keys, &requests)?
                .hit_ratio;
            let name = format!("{} {policy}{}", row.label(), if restarts { ", rolling restart" } else { "" });
            println!("  {name}: {ratio:.2}% against {alone:.2}% with {keys} keys");
            report.at_most(&format!("{name}: lost"), alone - ratio, POINTS_LOST_MAX, "points");
        }
    }
    report.rows().into_iter().for_each(|line| println!("{line}"));
    Ok(report.passed())
}

/// The hit ratio, and the mean number of keys once it was full. It `restarts` after half of the trace.
fn through_cluster(
    settings: &Settings,
    policy: &str,
    keys: u64,
    requests: &[Request],
    restarts: bool,
) -> Result<(f64, u64)> {
    let [first, others @ ..] = LIMIT_PERCENTS.map(|percent| {
        Options::nodes(1)
            .flag("--maxmemory-policy", policy)
            .flag("--maxmemory", &(DATA_BYTES * percent / 100 + OVERHEAD_BYTES).to_string())
    });
    let mut cluster = Cluster::formed(&settings.binary, &first)?;
    for options in others {
        cluster.add_node_with(options.flags)?;
    }
    let nodes = cluster.nodes.len();
    cluster.wait_settled(nodes, FORM_TIMEOUT)?;
    let mut found = Vec::new();
    for half in requests.chunks(requests.len().div_ceil(2)) {
        for node in (0..nodes).filter(|_| restarts && !found.is_empty()) {
            cluster.nodes[node].terminate()?;
            cluster.nodes[node].start()?;
            cluster.wait_settled(nodes, FORM_TIMEOUT)?;
        }
        let mut connection = Connection::open(cluster.nodes[0].address.resp)?;
        connection.is_skewed = true;
        let of_half = replay(
            &mut connection,
            half,
            Some((DATA_BYTES / keys) as usize),
            window_for(keys),
            &mut Limit::fixed(0),
        )?;
        found.push((
            of_half.hit_ratio,
            if of_half.held > 0.0 { of_half.held as u64 } else { connection.keys()? },
        ));
    }
    Ok((found.iter().map(|it| it.0).sum::<f64>() / 2.0, found.iter().map(|it| it.1).sum::<u64>() / 2))
}
