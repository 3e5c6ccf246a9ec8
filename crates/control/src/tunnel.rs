//! Links go through a third node while the direct path between two nodes is broken (`docs/internals/design/0036-tunnels.md`).
//!
//! The third node only copies bytes. The link within has its own handshake and encryption, so Raft, leases,
//! replication and forwarding notice nothing but one reconnect. Each node decides for the links that it dials.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use stdx::NodeId;
use stdx::random::entropy_u64;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::core::Core;
use crate::link::{self, Kind, LINK_PATH, Link, LinkError, Target, Tunnel};
use crate::rpc::{self, Answer, Request};

/// How long a direct dial may take before the control link moves, which must happen within a lease.
const CONTROL_PATIENCE: Duration = Duration::from_millis(150);
/// How long a second dial may take before the data links move. One lost packet must not break those.
const DATA_PATIENCE: Duration = Duration::from_millis(450);
/// Round trips of a dial and its first exchange, which are added to each patience.
const DIAL_ROUND_TRIPS: u32 = 6;
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two searches for a tunnel to one node.
const SEARCH_PAUSE: Duration = Duration::from_millis(200);
/// A tunnel ends once the direct path has worked so many times in a row, at this interval.
const GOOD_CHECKS_MIN: u32 = 3;
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// A tunnel is given up after so many unanswered probes in a row.
const FAILED_PROBES_MAX: u32 = 2;
/// Pause before each probe of a tunnel.
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// Longest time to begin the link within a tunnel.
const OPENING_MAX: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 32 * 1024;

/// Looks for a tunnel to each node that falls silent.
pub(super) async fn run(core: Arc<Core>) {
    let attended: Arc<Mutex<BTreeSet<NodeId>>> = Arc::default();
    loop {
        let node = core.links.paths.next_silent().await;
        if attended.lock().insert(node) {
            let (own, attended) = (Arc::clone(&core), Arc::clone(&attended));
            core.tasks.spawn(async move {
                if let Some(through) = find_third(&own, node).await {
                    bypass(&own, node, through).await;
                }
                sleep(SEARCH_PAUSE).await;
                attended.lock().remove(&node);
            });
        }
    }
}

/// The names of the nodes whose data links take a tunnel, each with that of the third node.
pub(super) fn by_name(core: &Core) -> BTreeMap<String, String> {
    let map = core.raft.map();
    let tunnels = core.links.paths.data_tunnels().into_iter();
    tunnels.map(|nodes| nodes.map(|it| core.name_of(&map, it)).into()).collect()
}

/// A data node that reaches `node`. A witness gets no data, not even to pass it on.
async fn find_third(core: &Core, node: NodeId) -> Option<Target> {
    let map = core.raft.map();
    let may_run = map.is_alive(node) || core.gossip.reachable().iter().any(|(other, _)| *other == node);
    let is_usable = |third: &NodeId| may_run && *third != node && !core.links.paths.has_tunnel(*third);
    let others =
        map.members.values().filter(|it| it.is_alive() && !it.is_witness() && it.node != core.me.node);
    let thirds: Vec<NodeId> = others.map(|it| it.node).filter(is_usable).collect();
    let third = target(core, thirds[(entropy_u64() as usize).checked_rem(thirds.len())?])?;
    let answer =
        core.peers.ask(third, &Request::ProbeOther(node), PROBE_TIMEOUT + core.round_trip() * 2).await;
    matches!(answer, Ok(Answer::Here)).then_some(third)
}

/// Uses a tunnel for as long as it works and the direct path does not.
async fn bypass(core: &Core, node: NodeId, through: Target) {
    if has_direct_path(core, node, CONTROL_PATIENCE).await {
        return;
    }
    core.links.paths.set_tunnel(node, Some(Tunnel { through, carries_data: false }));
    core.peers.retain(|other| other != node);
    let carries_data = !has_direct_path(core, node, DATA_PATIENCE).await && answers(core, node).await;
    if carries_data {
        let [name, third] = [node, through.node].map(|it| core.name_of(&core.raft.map(), it));
        core.events.warn(format!("{name} cannot be reached directly: links go through {third}"));
        core.links.paths.set_tunnel(node, Some(Tunnel { through, carries_data }));
        core.plane.drop_links(node);
        tokio::select! {
            () = until_mended(core, node) => {}
            () = until_broken(core, node) => {}
        }
        core.events.info(format!("links to {name} no longer go through {third}"));
    }
    core.links.paths.set_tunnel(node, None);
    core.peers.retain(|other| other != node);
    if carries_data {
        core.plane.drop_links(node);
    }
}

/// Returns once the direct path works steadily.
async fn until_mended(core: &Core, node: NodeId) {
    let mut good_checks = 0;
    while good_checks < GOOD_CHECKS_MIN {
        let (is_direct, ()) = tokio::join!(has_direct_path(core, node, DATA_PATIENCE), sleep(CHECK_PERIOD));
        good_checks = if is_direct { good_checks + 1 } else { 0 };
    }
}

/// Returns once the tunnel has stopped working. If the direct path works by then, that is within a lease.
async fn until_broken(core: &Core, node: NodeId) {
    let mut failed_probes = 0;
    while failed_probes < FAILED_PROBES_MAX {
        sleep(PROBE_PAUSE).await;
        let probe = answers(core, node);
        tokio::pin!(probe);
        let patience = CONTROL_PATIENCE + core.round_trip() * 2 * DIAL_ROUND_TRIPS;
        let is_answered = match timeout(patience, &mut probe).await {
            Ok(is_answered) => is_answered,
            Err(_elapsed) => tokio::select! {
                biased;
                is_answered = &mut probe => is_answered,
                true = has_direct_path(core, node, CONTROL_PATIENCE) => return,
            },
        };
        failed_probes = if is_answered { 0 } else { failed_probes + 1 };
    }
}

/// Whether a new connection reaches the node's process, with large packets too.
async fn has_direct_path(core: &Core, node: NodeId, patience: Duration) -> bool {
    let Some(target) = target(core, node) else { return false };
    let check = async {
        match core.links.dial_through(None, target, Kind::Control).await {
            Ok(link) => rpc::check_path(&mut link.carrier.into_stream(), &core.clock).await.is_ok(),
            Err(error) => matches!(error, LinkError::Refused { .. }),
        }
    };
    timeout(patience + core.round_trip() * DIAL_ROUND_TRIPS, check).await.unwrap_or(false)
}

async fn answers(core: &Core, node: NodeId) -> bool {
    let Some(target) = target(core, node) else { return false };
    core.peers
        .ask(target, &Request::Probe, PROBE_TIMEOUT + core.round_trip() * 2 * DIAL_ROUND_TRIPS)
        .await
        .is_ok()
}

/// Answers [`Request::ProbeOther`].
pub(super) async fn probe_other(core: &Core, node: NodeId) -> Answer {
    match !core.links.paths.has_tunnel(node) && answers(core, node).await {
        true => Answer::Here,
        false => Answer::Refused("it does not answer this node".to_owned()),
    }
}

/// As the third node: copies bytes between a tunnel and the member that it leads to, until either ends.
pub(super) async fn serve(core: &Core, tunnel: Link, to: NodeId) -> io::Result<()> {
    let target = target(core, to).ok_or_else(|| io::Error::other("it leads to no member"))?;
    let mut near = tunnel.carrier.into_stream();
    let open = async {
        let start = read_start_of_link(&mut near).await?;
        let mut far = TcpStream::connect(target.http).await?;
        link::tune(&far)?;
        far.write_all(&start).await?;
        io::Result::Ok(far)
    };
    let mut far = timeout(OPENING_MAX, open).await??;
    copy_bidirectional_with_sizes(&mut near, &mut far, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
}

/// The member's other routes must not be reached from this node's address. A refused link is closed.
async fn read_start_of_link(near: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let expected = format!("GET {LINK_PATH} ").into_bytes();
    let mut start = vec![0; expected.len()];
    near.read_exact(&mut start).await?;
    if start != expected {
        return Err(io::Error::other("it carries no link"));
    }
    Ok(start)
}

fn target(core: &Core, node: NodeId) -> Option<Target> {
    Some(core.target_of(node, core.raft.map().member(node)?.http))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_tunnel_carries_nothing_but_a_link() {
        for (line, is_link) in [
            ("GET @", true),
            ("GET @/../metrics", false),
            ("POST @", false),
            ("GET /api/cluster/status", false),
        ] {
            let request = line.replace('@', LINK_PATH) + " HTTP/1.1\r\nhost: node\r\n\r\n";
            assert_eq!(read_start_of_link(&mut request.as_bytes()).await.is_ok(), is_link, "{line}");
        }
    }
}
