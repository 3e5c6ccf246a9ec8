//! Which node ends a full sync after the one that was loading has died.

use super::*;

/// The standby's node that is loading a snapshot dies, so that another takes over the link.
pub(super) fn kill_the_loading_node(mut run: Run) -> Outcome<Run> {
    // Long enough for the other nodes to count as healthy.
    run.work(2 * SECOND)?;
    run.pair.network.load_bytes_per_step = 512;
    overrun(&mut run, |run| fill(run, 0..1_000, 64))?;
    run.until("all nodes know that a load has begun", |run| {
        (0..NODES).all(|node| run.pair.shared(at(1, node)).is_some_and(|it| it.site().snapshot.is_some()))
    })?;
    run.inflict(Fault::Kill(run.runner(1).ok_or("no node loads")?));
    run.pair.network.load_bytes_per_step = 1 << 16;
    Ok(run)
}

/// The node that was loading returns while another is receiving a newer snapshot. Returns the run and that other node.
fn return_during_a_download() -> Outcome<(Run, Host)> {
    let mut run = kill_the_loading_node(linked(Log::Off))?;
    run.ledger.think_time_max = None;
    run.pair.network.line.bytes_per_step = 16;
    let snapshot = run.state(1).snapshot.clone().ok_or("no snapshot")?;
    run.until("another node is receiving", |run| run.state(1).receiver.is_some())?;
    run.work(SECOND / 10)?;
    let receiver = run.runner(1).ok_or("no node has the link")?;
    run.inflict(Fault::Repair(1));
    run.until("the first node is back", |run| {
        let map = run.pair.shared(receiver).map(|it| it.map());
        map.is_some_and(|map| map.members.values().any(|it| it.node.0 == snapshot.node && it.is_alive()))
    })?;
    require(run.state(1).snapshot == Some(snapshot), "the download is still under way")?;
    Ok((run, receiver))
}

#[test]
fn a_node_that_returns_with_an_older_snapshot_leaves_the_link_where_it_is() -> Outcome {
    let (mut run, receiver) = return_during_a_download()?;
    run.pair.network.line.bytes_per_step = 1 << 16;
    let node = run.pair.shared(receiver).ok_or("the node has ended")?.clone();
    run.until("the load ends", |_| !node.site().is_syncing || !node.runs_site_tasks())?;
    require(!node.site().is_syncing, "the link stays on its node")?;
    await_size(&mut run)
}

#[test]
fn the_older_snapshot_is_loaded_if_the_newer_one_breaks_off() -> Outcome {
    let (mut run, receiver) = return_during_a_download()?;
    run.inflict(Fault::CutLine);
    run.until("the load ends", |run| !run.state(1).is_syncing)?;
    require(size_of(&mut run, receiver)? >= Some(1_000), "it has the keys")
}

#[test]
fn a_promotion_takes_the_older_snapshot_while_the_newer_one_is_arriving() -> Outcome {
    let (mut run, receiver) = return_during_a_download()?;
    run.order(1, "REPLICAOF NO ONE")??;
    require(size_of(&mut run, receiver)? >= Some(1_000), "it has the keys")
}
