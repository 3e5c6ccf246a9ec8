//! A source below feature level 9 has no lineage, as a Redis has none. The standby judges it by its number of keys.

use super::loads::kill_the_loading_node;
use super::*;

fn linked_without_lineage() -> Outcome<Run> {
    let mut run = unstarted(Log::Off);
    run.pair.sites.iter_mut().for_each(|it| it.setup.has_previous_level = true);
    begin(&mut run)?;
    Ok(run)
}

#[test]
fn a_source_is_judged_by_the_keys_of_all_its_nodes() -> Outcome {
    let mut run = linked_without_lineage()?;
    fill(&mut run, 0..1_000, 16)?;
    await_size(&mut run)?;
    overrun(&mut run, |run| fill(run, 1_000..1_100, 16))?;
    await_size(&mut run)?;
    run.ledger.think_time_max = None;
    restart(&mut run, 0, NODES)?;
    run.until("the standby stops", |run| run.state(1).stop == Some(Stop::SourceLoss))?;
    require(size_of(&mut run, at(1, 0))? > Some(1_100), "it keeps its keys")?;
    run.order(1, "RESYNC")??;
    await_size(&mut run)
}

#[test]
fn a_load_that_breaks_off_begins_again_from_a_sound_source() -> Outcome {
    let mut run = kill_the_loading_node(linked_without_lineage()?)?;
    run.until("the load ends", |run| !run.state(1).is_syncing || run.state(1).stop.is_some())?;
    require(run.state(1).stop.is_none(), "the standby needs no operator")?;
    run.heal(1)?;
    await_size(&mut run)
}

#[test]
fn a_load_that_breaks_off_keeps_its_snapshot_if_the_source_has_lost_keys() -> Outcome {
    let mut run = kill_the_loading_node(linked_without_lineage()?)?;
    let snapshot = run.state(1).snapshot.clone();
    run.ledger.think_time_max = None;
    run.kill_together(0, NODES);
    run.heal(0)?;
    run.until("the standby stops", |run| run.state(1).stop == Some(Stop::SourceLoss))?;
    run.work(5 * SECOND)?;
    let stopped = run.state(1);
    require(stopped.snapshot == snapshot, "it keeps its snapshot")?;
    require(!run.within(5 * SECOND, |run| run.state(1).error != stopped.error)?, "it gives its reason once")
}

#[test]
fn a_source_that_is_upgraded_during_the_handshake_is_greeted_again() -> Outcome {
    let mut run = unstarted(Log::Off);
    run.pair.sites[0].setup.has_previous_level = true;
    (0..2).try_for_each(|site| run.heal(site))?;
    let address = run.address_of(0);
    run.pair.network.line.delay = SECOND / 10;
    run.order(1, &format!("REPLICAOF {address}"))??;
    run.until("the greeting is refused", |run| run.state(1).source_id.is_some())?;
    require(run.pair.sites[0].finalize(0), "the upgrade ends")?;
    run.until("the standby follows", |run| run.state(1).is_linked())?;
    require(run.state(1).origin.is_some(), "it knows the timeline of its source")
}
