//! The founder, which has no `join`, returns without its directory.

use super::*;

/// Kills `founder`, and starts it at the same addresses with an empty directory.
fn restart_empty(founder: Node) -> (Home, Node) {
    let at = founder.addresses;
    founder.kill();
    wait_for("free ports", 5_000, || {
        UdpSocket::bind(at.gossip).is_ok() && std::net::TcpListener::bind(at.http).is_ok()
    });
    let mut home = Home { at: Some(at), ..home(None) };
    let node = start("n1", &mut home);
    (home, node)
}

#[test]
fn it_joins_its_cluster_instead_of_creating_one() {
    let (_homes, mut nodes) = cluster_of_three();
    let cluster = nodes[1].control.core.raft.map().cluster_id;
    let (_home, founder) = restart_empty(nodes.remove(0));
    wait_for("its return", 20_000, || {
        assert!([0, cluster].contains(&founder.control.core.raft.map().cluster_id), "a second cluster");
        is_formed(&founder, 3)
    });
}

#[test]
fn it_serves_nothing_if_its_cluster_has_lost_the_quorum_with_it() {
    let mut first = home(None);
    let founder = start("n1", &mut first);
    let mut second = home(Some(founder.addresses.gossip));
    let other = start("n2", &mut second);
    wait_for("two members", 10_000, || is_formed(&founder, 2) && is_formed(&other, 2));
    let (_home, founder) = restart_empty(founder);
    wait_for("a claim", 20_000, || {
        founder.control.recent_events().iter().any(|event| event.text.contains("has lost its dir"))
    });
    assert!(!founder.control.core.raft.map().is_bootstrapped() && !founder.control.is_ready());
}
