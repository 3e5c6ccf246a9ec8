//! The last part of a run with two sites, beside scheduled backups: faults on both sides and on the line, restarts of all nodes, planned
//! switches and disasters.
//!
//! Each episode begins and ends with a source and a standby that has its keys. In between, a site may lose keys only
//! by a fault that takes all copies, within the documented window of a power loss, or on the operator's word. The
//! operator gives that word only after the site has stopped and has been seen to hold all its keys.

mod backups;
mod ledger;
mod pair;
mod run;
#[cfg(test)]
mod tests;

use self::pair::Pair;
use self::run::{Fault, Outcome, Run, THINK_TIME_MAX};
use crate::world::World;
use commands::site::Stop;
use std::time::Duration;

const EPISODES: usize = 3;
/// A fault begins within the first time, and lasts up to the second.
const ONSET_MAX: Duration = Duration::from_millis(400);
const FAULT_MAX: Duration = Duration::from_secs(5);
/// A replaced site takes writes for at most so long after both sites and the line are well.
const FENCED_WITHIN: Duration = Duration::from_secs(5);

/// Plays the episodes with the standby of `world`, and returns that world with what was found.
pub(crate) fn play(mut world: World) -> World {
    let (standby, network) = world.take_standby().expect("the run has one");
    let mut run = Run::new(Pair { sites: [world, standby], network });
    let failure = take_over(&mut run).and_then(|()| (0..EPISODES).try_for_each(|_| episode(&mut run))).err();
    let [mut world, standby] = run.pair.sites;
    world
        .event_log
        .extend(standby.event_log.into_iter().map(|line| line + " (standby)").chain(run.event_log));
    world.event_log.sort_by(|a, b| a[..10].cmp(&b[..10]));
    world.trace.note(&[standby.trace.0]);
    world.clients.answered += run.ledger.acknowledged.len();
    world.invariants.violations.extend(failure);
    world
}

/// Sets the clocks right and finishes an upgrade, which the promises of a switch need, and lets the writers begin.
fn take_over(run: &mut Run) -> Outcome {
    for site in 0..2 {
        let world = &mut run.pair.sites[site];
        (0..world.setup.nodes).for_each(|node| world.skew(node));
        run.heal(site)?;
        run.pair.sites[site].finalize(0);
        run.until("the upgrade ends", |run| {
            run.pair.sites[site].invariants.newest.feature_level() == cluster::FeatureLevel::LATEST
        })?;
    }
    run.ledger.think_time_max = Some(THINK_TIME_MAX);
    recover(run)
}

fn episode(run: &mut Run) -> Outcome {
    run.work(THINK_TIME_MAX)?;
    let (site, count) = (
        run.pair.network.random.below(2) as usize,
        [2, run.pair.nodes()][run.pair.network.random.below(2) as usize],
    );
    let (flips, needs_full_sync) =
        ([(); 2].map(|()| run.pair.network.random.chance(0.5)), run.pair.network.random.chance(0.3));
    match run.pair.network.random.below(7) {
        0 => {
            if needs_full_sync {
                force_full_sync(run)?;
            }
            plan_trouble(run, [true; 2]);
        }
        1 | 2 => {
            plan_trouble(run, [site != 0, site != 1]);
            restart(run, site, count)?;
        }
        3 | 4 => {
            plan_trouble(run, flips);
            switch(run, needs_full_sync)?;
        }
        _ => {
            if needs_full_sync {
                force_full_sync(run)?;
            }
            plan_trouble(run, [0, 1].map(|site| site == run.standby() && flips[0]));
            disaster(run, flips[1])?;
        }
    }
    recover(run)
}

/// Plans one failure of a node for each of the sites that may have one, and perhaps a fault of the line.
fn plan_trouble(run: &mut Run, may_fail: [bool; 2]) {
    for site in (0..2).filter(|site| may_fail[*site]) {
        let any = run.any_host(site);
        let host = run.runner(site).filter(|_| run.pair.network.random.chance(0.5)).unwrap_or(any);
        let fault = [Fault::Kill(host), Fault::Hang(host), Fault::Isolate(host)]
            [run.pair.network.random.below(3) as usize];
        plan(run, fault, Fault::Repair(site));
    }
    match run.pair.network.random.below(4) {
        0 => plan(run, Fault::StallLine, Fault::RepairLine),
        1 => plan(run, Fault::CutLine, Fault::RepairLine),
        _ => {}
    }
}

fn plan(run: &mut Run, fault: Fault, repair: Fault) {
    let begins = run.pair.now() + run.draw(ONSET_MAX);
    let ends = begins + run.draw(FAULT_MAX);
    run.planned.extend([(begins, fault), (ends, repair)]);
}

/// Lets the source drop its changes while the line is cut. Returns at some moment of the full sync that follows.
fn force_full_sync(run: &mut Run) -> Outcome {
    let standby = run.standby();
    run.inflict(Fault::CutLine);
    run.limit_backlog(run.source, 1);
    run.work(Duration::from_secs(1))?;
    run.limit_backlog(run.source, node::Limits::default().backlog_bytes_max);
    run.inflict(Fault::RepairLine);
    let is_loading = run.pair.network.random.chance(0.5);
    let has_begun = |run: &mut Run| {
        if is_loading { run.state(standby).is_syncing } else { run.state(standby).is_in_full_sync() }
    };
    run.within(Duration::from_secs(3), has_begun).map(drop)
}

/// Kills several nodes of a site at once, and starts them again.
fn restart(run: &mut Run, site: usize, count: usize) -> Outcome {
    let pause = run.draw(ONSET_MAX);
    run.work(pause)?;
    run.kill_together(site, count);
    let pause = run.draw(FAULT_MAX / 2);
    run.work(pause)?;
    run.heal(site)
}

/// The two commands of a planned switch, or `FAILOVER`, while clients write fast. Either may be given up.
fn switch(run: &mut Run, is_failover: bool) -> Outcome {
    let (old, new) = (run.source, run.standby());
    run.ledger.think_time_max = Some(THINK_TIME_MAX / 20);
    let pause = run.draw(ONSET_MAX);
    run.work(pause)?;
    let (address, began) = (run.address_of(new), run.pair.now());
    let line = if is_failover {
        format!("FAILOVER TO {address} TIMEOUT 4000")
    } else {
        format!("REPLICAOF {address}")
    };
    let is_confirmed = run.order(old, &line)?.is_ok() && !is_failover;
    run.ledger.think_time_max = Some(THINK_TIME_MAX);
    if is_confirmed {
        run.ledger.hand_over(old, new);
        promote(run, new)?;
    }
    // The reply may have been lost with its node, and the command may still take effect.
    run.until("the faults end", |run| run.planned.is_empty())?;
    (0..2).try_for_each(|site| run.heal(site))?;
    run.until("the switch ends", |run| run.state(old).failover_state() == "no-failover")?;
    if run.state(old).source.is_none() {
        return Ok(());
    }
    promote(run, new)?;
    run.ledger.hand_over(old, new);
    let writes_at = |site| run.ledger.acknowledged.values().filter(move |it| it.0 == site && it.2 > began);
    if writes_at(old)
        .map(|it| it.1)
        .max()
        .zip(writes_at(new).map(|it| it.2).min())
        .is_some_and(|(sent, acked)| sent > acked)
    {
        return Err("both sites have taken writes during a planned switch".to_owned());
    }
    run.until("the former source follows", |run| run.state(old).is_linked())
}

/// Promotes a site. It insists only on a node that does not answer, never on one that lacks keys.
fn promote(run: &mut Run, site: usize) -> Outcome {
    for _ in 0..10 {
        run.until("a refusal is lifted", |run| !run.state(site).has_refused_promotion)?;
        if run.order(site, "REPLICAOF NO ONE")?.is_ok() {
            run.source = site;
            return Ok(());
        }
        run.until("the faults end", |run| run.planned.is_empty())?;
        run.heal(site)?;
    }
    Err(format!("site {site} cannot be promoted"))
}

/// The source dies or is cut off, its standby takes over, and the source returns.
fn disaster(run: &mut Run, dies: bool) -> Outcome {
    let (old, new) = (run.source, run.standby());
    let pause = run.draw(ONSET_MAX / 4);
    run.work(pause)?;
    if dies {
        run.kill_together(old, run.pair.nodes());
    } else {
        run.planned.retain(|it| !matches!(it.1, Fault::RepairLine));
        run.inflict(Fault::CutLine);
    }
    promote(run, new)?;
    let pause = run.draw(FAULT_MAX / 2);
    run.work(pause)?;
    run.until("the faults end", |run| run.planned.is_empty())?;
    run.inflict(Fault::RepairLine);
    (0..2).try_for_each(|site| run.heal(site))?;
    if !run.within(FENCED_WITHIN, |run| run.state(old).source.is_some())? {
        return Err("the replaced site goes on taking writes".to_owned());
    }
    Ok(())
}

/// Repairs all. If the standby has stopped, the operator looks at its keys, and then chooses a site.
fn recover(run: &mut Run) -> Outcome {
    run.until("the faults end", |run| run.planned.is_empty())?;
    run.inflict(Fault::RepairLine);
    (0..2).try_for_each(|site| run.heal(site))?;
    for _ in 0..2 {
        let standby = run.standby();
        // The link may not have noticed yet that it is down.
        run.work(Duration::from_millis(3_500))?;
        run.until("the standby follows or stops", |run| {
            run.state(standby).is_linked() || run.state(standby).stop.is_some()
        })?;
        let Some(stop) = run.state(standby).stop else { break };
        if !matches!(stop, Stop::SourceLoss | Stop::Replaced) {
            return Err(format!("the standby has stopped: {:?}", run.state(standby).error));
        }
        let is_whole = run.audit(standby)?.is_some();
        if stop == Stop::SourceLoss && is_whole && run.pair.network.random.chance(0.5) {
            promote(run, standby)?;
            run.until("the replaced site is fenced", |run| run.state(1 - standby).source.is_some())?;
        } else {
            run.replace_keys(standby, "RESYNC")?;
        }
    }
    run.await_equal()
}
