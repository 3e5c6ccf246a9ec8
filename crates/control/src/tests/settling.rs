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
