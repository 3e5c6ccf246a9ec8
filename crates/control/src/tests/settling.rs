//! What `settled` promises, and what goes on before it.

use super::*;

#[test]
fn the_founder_may_die_as_soon_as_the_cluster_is_settled() {
    // One partition is in place long before the voters are chosen.
    let mut first = Home { partitions: "1", ..home(None) };
    let founder = start("n1", &mut first);
    let mut homes = ["n2", "n3"].map(|name| (name, home(Some(founder.addresses.gossip))));
    let others = homes.each_mut().map(|(name, home)| start(name, home));
    wait_for("settled", 10_000, || others.iter().chain([&founder]).all(|node| is_formed(node, 3)));
    assert!(founder.control.status().members.iter().all(|member| member.voter));
    founder.kill();
    wait_for("failover", 10_000, || others.iter().all(|node| node.state_of("n1") == Some("down")));
}

#[test]
fn nodes_that_start_together_are_neither_settled_nor_ready_before_all_vote() {
    // `bootstrap-expect` needs a seed. That of the first node never answers: the others find it.
    let silent = UdpSocket::bind("127.0.0.1:0").expect("free");
    let mut first = Home { partitions: "1", bootstrap_expect: "3", ..home(silent.local_addr().ok()) };
    let seed = start("n1", &mut first);
    let like_first = || Home { partitions: "1", bootstrap_expect: "3", ..home(Some(seed.addresses.gossip)) };
    let mut homes = ["n2", "n3"].map(|name| (name, like_first()));
    let others = homes.each_mut().map(|(name, home)| start(name, home));
    wait_for("settled", 10_000, || {
        let is_done = |node: &Node| {
            let is_ready = node.control.is_ready();
            let status = node.control.status();
            let voters = status.members.iter().filter(|member| member.voter).count();
            assert!(voters == 3 || !(status.settled || is_ready), "ready: {is_ready}, {status:?}");
            status.settled && is_ready
        };
        others.iter().chain([&seed]).filter(|node| is_done(node)).count() == 3
    });
}

#[test]
fn leases_and_failover_do_not_wait_for_the_ring() {
    let (_homes, mut nodes) = cluster_of_three();
    let victim = nodes.remove(roles(&nodes).1);
    let blocked: Vec<_> = nodes.iter().map(|node| node.control.core.placement_gate.lock()).collect();
    // Two changes of the members: the computation for the first is out of date before it ends.
    let mut home = home(Some(nodes[0].addresses.gossip));
    let newcomer = start("n4", &mut home);
    wait_for("a join", 10_000, || nodes.iter().all(|node| node.state_of("n4").is_some()));
    // It may become the leader.
    let blocked = (blocked, newcomer.control.core.placement_gate.lock());
    let dead = victim.kill().me;
    for node in &nodes {
        wait_for("failover", 10_000, || !node.plane.state.lock().map.is_alive(dead));
        let beyond = node.plane.clock.mono() + node.control.core.settings.lease;
        wait_for("a new lease", 10_000, || node.plane.may_serve(beyond) && node.control.is_ready());
        assert!(!node.control.status().settled);
        assert!(node.control.core.raft.map().known_desired().is_none(), "another task computed it");
    }
    drop(blocked);
    wait_for("balance", 10_000, || nodes.iter().all(|node| is_formed(node, 4)));
    let map = nodes[0].control.core.raft.map();
    assert!((21..=22).contains(&map.counts_of(newcomer.plane.me).primary));
}
