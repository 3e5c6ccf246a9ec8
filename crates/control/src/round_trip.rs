//! Measures the round trip to other nodes, and says which timings are too short for it.

use config::Config;
use process::logging::RateLimit;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::core::Core;
use super::rpc::Request;

const PERIOD: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Nodes that are measured: ids are random, so in a larger cluster these are a fair sample.
const PEERS_MAX: usize = 8;
/// The shortest of this many probes counts: the others may have waited for a link or a processor.
const SAMPLES: usize = 4;
/// The round trip that the default timings are made for, and the one from which they get a warning.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(150);
const WARN_ABOVE: Duration = Duration::from_millis(170);

/// Runs for as long as the node does.
pub(super) async fn watch(core: Arc<Core>, config: Config) {
    let mut samples: BTreeMap<NodeId, VecDeque<Duration>> = BTreeMap::new();
    let mut warnings = RateLimit::default();
    loop {
        sleep(core.until_next(PERIOD)).await;
        let peers = peers(&core);
        let sent = core.clock.mono();
        let mut probes = JoinSet::new();
        samples.retain(|node, _| peers.iter().any(|(peer, _)| peer == node));
        for (node, http) in peers {
            let answer = core.peers.ask(core.target_of(node, http), &Request::Probe, PROBE_TIMEOUT);
            probes.spawn(async move { answer.await.map(|_| node) });
        }
        while let Some(answered) = probes.join_next().await {
            // A node that does not answer is the failure detector's business.
            let Ok(Ok(node)) = answered else { continue };
            let times = samples.entry(node).or_default();
            times.push_front(core.clock.mono().since(sent));
            times.truncate(SAMPLES);
        }
        let measured = samples.iter().filter(|(_, times)| times.len() == SAMPLES);
        let Some((time, node)) =
            measured.filter_map(|(node, times)| Some((*times.iter().min()?, *node))).max()
        else {
            continue;
        };
        *core.links.paths.round_trip.lock() = time;
        core.off_thread(move |plane| plane.set_round_trip(time)).await;
        if let Some(advice) = advice(&config, time).filter(|_| warnings.allows(core.clock.mono())) {
            let name = core.name_of(&core.raft.map(), node);
            let ms = time.as_millis();
            core.events.warn(format!(
                "the round trip to {name} takes {ms} ms, too long for the timings: on all nodes set {advice}"
            ));
        }
    }
}

/// Members, and nodes that gossip has found: on a slow network they may never become members.
fn peers(core: &Core) -> Vec<(NodeId, SocketAddr)> {
    let map = core.raft.map();
    let members =
        map.members.values().filter(|member| member.is_alive()).map(|member| (member.node, member.http));
    let all: BTreeMap<NodeId, SocketAddr> = members.chain(core.gossip.reachable()).collect();
    let others =
        all.range(core.me.node..).chain(all.range(..core.me.node)).filter(|(node, _)| **node != core.me.node);
    others.take(PEERS_MAX).map(|(node, http)| (*node, *http)).collect()
}

/// The directives that are too short for `round_trip`, each with a value that is long enough.
fn advice(config: &Config, round_trip: Duration) -> Option<String> {
    let factor = round_trip.as_millis().div_ceil(ROUND_TRIP_MAX.as_millis());
    let timings = [
        ("raft-election-max-ms", config.raft_election_max),
        ("lease-ms", config.lease),
        ("lease-renew-ms", config.lease_renew),
        ("gossip-probe-interval-ms", config.gossip_probe_interval),
        ("gossip-suspicion-ms", config.gossip_suspicion),
    ];
    let raise = |(name, value): (&str, Duration)| {
        let default: u128 = config::DIRECTIVES.iter().find(|it| it.name == name)?.default.parse().ok()?;
        let is_short = value.as_millis() * WARN_ABOVE.as_millis() < default * round_trip.as_millis();
        is_short.then(|| format!("{name} {}", default * factor))
    };
    Some(timings.into_iter().filter_map(raise).collect::<Vec<_>>().join(", "))
        .filter(|advice| !advice.is_empty())
}
