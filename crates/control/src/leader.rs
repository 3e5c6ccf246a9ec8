//! The Raft leader's duties: granting leases, failing over dead members, planning moves, choosing voters.
//!
//! Decisions are made in [`LeaderTerm`], one per term; this carries them out. Everything it wants goes
//! through Raft, so a leader that has been replaced without knowing can change nothing.

pub(super) mod admission;
mod last_copies;
mod leader_term;
mod returning;
mod stopping;

use cluster::map::{PartitionChange, PartitionOp};
use cluster::raft::{Leadership, ProposeError, VoterStep};
use cluster::{MapCommand, MemberState};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, planted};
use tokio::time::sleep;

use super::core::Core;
use super::rpc::{Answer, Asker, Request};
use crate::{relay, upgrade};
use leader_term::Action;
pub(super) use leader_term::LeaderTerm;
#[cfg(test)]
pub(super) use leader_term::tests::member;
use stopping::{Presence, Stopping};

/// Time between steps, unless there is a new map to plan for first.
const STEP_PERIOD: Duration = Duration::from_millis(25);
/// The same in a single-node cluster, and on a node that does not lead.
const IDLE_PERIOD: Duration = Duration::from_millis(200);
/// A leader without a quorum acknowledgement for this long decides nothing: it may be the one that is cut
/// off, and its proposals would take effect once the network heals.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(400);
/// Longest wait for the answer to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);
/// Pause before a proposal whose outcome is not known is repeated.
const REPEAT_PAUSE: Duration = Duration::from_millis(50);

/// Acts as leader whenever this node leads.
pub(super) async fn run(core: Arc<Core>) {
    let maps = core.raft.watch();
    let mut placed = core.placed.subscribe();
    loop {
        let is_alone = core.raft.map().is_sole_member(core.me.node);
        let leads = core.raft.is_leader();
        let period = if leads && !is_alone { STEP_PERIOD } else { IDLE_PERIOD };
        tokio::select! {
            () = sleep(core.until_next(period)) => {}
            _ = placed.changed() => {}
            () = core.raft.elected(), if !leads => {}
        }
        if maps.has_changed().is_err() {
            return;
        }
        step(&core);
    }
}

fn step(core: &Arc<Core>) {
    let Some(leadership) = core.raft.leadership() else {
        *core.leader_term.lock() = None;
        return;
    };
    let map = core.raft.map();
    let is_cut_off = check_quorum(core, leadership);
    if !map.is_bootstrapped() || (is_cut_off && !planted("decide-without-quorum")) {
        return;
    }
    let are_all_up = map.members.values().all(|member| member.state == MemberState::Up);
    let has_stops =
        with_leader_term(core, leadership, |leader_term| leader_term.stopping.has_recent(core.clock.mono()));
    let voters = if are_all_up && !has_stops { Vec::new() } else { core.raft.status().voters };
    let is_serving = !core.is_retired() && !relay::is_stuck(core);
    let expects_founder = map.assignments.iter().all(|it| it.primary.is_none() && !it.is_lost)
        && core.gossip.there().iter().any(|other| other.resp.port() != 0 && map.member(other.node).is_none());
    let actions = with_leader_term(core, leadership, |leader_term| {
        leader_term.expects_founder = expects_founder;
        (leader_term.is_serving, leader_term.voters) = (is_serving, voters);
        (leader_term.forget_after, leader_term.keeps_log) = (core.settings.forget_after, core.keeps_log());
        leader_term.step(&map, core.me.node, core.clock.mono())
    });
    for action in actions {
        match action {
            Action::Condemned(node) => {
                let name = core.name_of(&map, node);
                core.events.warn(format!("{name} neither renews its lease nor responds: failing it over"));
            }
            Action::GivenUp(node) => {
                let name = core.name_of(&map, node);
                core.events
                    .warn(format!("{name} acknowledges no writes and cannot be replaced: failing it over"));
            }
            other => {
                let acting = Arc::clone(core);
                let term = leadership.term;
                core.tasks.spawn(async move { perform(&acting, term, other).await });
            }
        }
    }
}

/// Returns whether this leader is cut off, or has just been stopped. It cannot have heard from absent members then,
/// so returning nodes wait for those again.
fn check_quorum(core: &Core, leadership: Leadership) -> bool {
    let now = core.clock.mono();
    let is_cut_off = leadership.quorum_acked_ago(now) > QUORUM_TIMEOUT + core.round_trip() * 2;
    if is_cut_off && !planted("wait-for-a-holder-without-a-quorum") {
        report(core, leadership.term, |leader_term| leader_term.returning.restart_waits(now));
    }
    is_cut_off
}

/// Runs `act` on the [`LeaderTerm`] of the current term, creating it if needed.
fn with_leader_term<R>(core: &Core, leadership: Leadership, act: impl FnOnce(&mut LeaderTerm) -> R) -> R {
    let mut held = core.leader_term.lock();
    let is_current = held.as_ref().is_some_and(|leader_term| leader_term.term == leadership.term);
    if !is_current {
        let settings = &core.settings;
        let Leadership { term, since, .. } = leadership;
        *held = Some(LeaderTerm::new(
            term,
            core.me.incarnation,
            since,
            settings.lease,
            settings.lease_renew,
            settings.failover_margin,
        ));
    }
    act(held.as_mut().expect("set above"))
}

/// Reports to the [`LeaderTerm`] of `term`, if that is still current.
fn report(core: &Core, term: u64, tell: impl FnOnce(&mut LeaderTerm)) {
    if let Some(leader_term) = core.leader_term.lock().as_mut().filter(|leader_term| leader_term.term == term)
    {
        tell(leader_term);
    }
}

async fn perform(core: &Arc<Core>, term: u64, action: Action) {
    match action {
        Action::Condemned(_) | Action::GivenUp(_) => {}
        Action::Probe { node, http, asked } => {
            let target = core.target_of(node, http);
            let answer = core.peers.ask(target, &Request::Probe, PROBE_TIMEOUT + core.round_trip()).await;
            let answered = matches!(answer, Ok(Answer::Here));
            report(core, term, |leader_term| leader_term.probed(node, asked, answered));
        }
        Action::NodesDown(nodes) => {
            if fail_over(core, term, MapCommand::NodesDown(nodes)).await {
                report(core, term, LeaderTerm::failure_decided);
            }
        }
        Action::Plan(changes) => propose_plan(core, term, MapCommand::Changes(changes)).await,
        Action::Settle(expected) => propose_plan(core, term, MapCommand::Settle { expected }).await,
        Action::Forget(node) => {
            match core.raft.propose(MapCommand::Forget { node }).await {
                Ok(applied) if applied.refused.is_none() => {}
                outcome => tracing::debug!(?outcome, "a member could not be forgotten"),
            }
            report(core, term, LeaderTerm::forget_resolved);
        }
        Action::Reconcile(down) => reconcile(core, term, &down).await,
        Action::RaiseFeatureLevel => {
            if let Err(obstacle) = upgrade::raise_feature_level(core, false).await {
                tracing::debug!(%obstacle, "feature level not raised");
            }
            report(core, term, |leader_term| leader_term.raise_resolved(core.clock.mono()));
        }
    }
}

async fn propose_plan(core: &Arc<Core>, term: u64, command: MapCommand) {
    if let Err(error) = core.raft.propose(command).await {
        tracing::debug!(%error, "plan not committed");
        sleep(REPEAT_PAUSE).await;
    }
    report(core, term, LeaderTerm::plan_resolved);
}

/// Proposes a failure until its outcome is known: true then. An entry whose answer was lost is decided once a
/// later one of the same term is.
async fn fail_over(core: &Arc<Core>, term: u64, command: MapCommand) -> bool {
    loop {
        match core.raft.propose(command.clone()).await {
            Ok(_) => return true,
            Err(ProposeError::Busy | ProposeError::Timeout) => {}
            Err(error @ (ProposeError::NotLeader { .. } | ProposeError::Stopped(_))) => {
                tracing::debug!(%error, "a failure could not be proposed");
                if core.raft.leadership().is_none_or(|leadership| leadership.term != term) {
                    return false;
                }
            }
        }
        sleep(REPEAT_PAUSE).await;
    }
}

async fn reconcile(core: &Arc<Core>, term: u64, down: &BTreeMap<NodeId, Duration>) {
    let step = core.raft.reconcile_voters(|node| down.get(&node).copied()).await;
    let mut changed = false;
    match step {
        Ok(VoterStep::None) => {}
        Ok(VoterStep::Nodes(_) | VoterStep::Removed(_)) => changed = true,
        Ok(VoterStep::Voters(voters)) => {
            changed = true;
            let map = core.raft.map();
            let names: Vec<String> = voters.iter().map(|node| core.name_of(&map, *node)).collect();
            core.events.info(format!("voters are {}", names.join(", ")));
        }
        Err(error) => tracing::debug!(%error, "voters not reconciled"),
    }
    let now: Mono = core.clock.mono();
    report(core, term, |leader_term| leader_term.reconciled(changed, now));
}

/// Answers a request to stop. Members already allowed to stop do not count as holders of its data.
pub(super) fn let_stop(core: &Core, asker: Asker, keeps_data: bool) -> Answer {
    let answer = with_stopping(core, |stopping, presence, now| {
        let are_all_stopping = keeps_data && !stopping.leaves_a_quorum(presence, now);
        let may_go = match keeps_data {
            true => stopping.may_go_with_data(presence, asker.node, now),
            false => stopping.may_go(presence.map, asker.node, now),
        };
        if may_go && !keeps_data {
            stopping.note_departure(presence.map, asker.node);
        }
        match (may_go, are_all_stopping) {
            (true, true) => Answer::AllAreStopping,
            (true, false) => Answer::Here,
            (false, _) => Answer::Refused("it has the last copy of something".to_owned()),
        }
    });
    answer.unwrap_or_else(|| relay::not_leader(core))
}

/// Answers [`Request::Stopping`].
pub(super) fn note_stopping(core: &Core, asker: Asker) -> Answer {
    let noted = with_stopping(core, |stopping, presence, now| stopping.note(presence.map, asker.node, now));
    noted.map_or_else(|| relay::not_leader(core), |()| Answer::Here)
}

/// Answers [`Request::Goodbye`]: the member is marked down, unless the quorum ends with it.
pub(super) async fn take_goodbye(core: &Arc<Core>, asker: Asker) -> Answer {
    let answer = with_stopping(core, |stopping, presence, now| {
        match stopping.goes_on_without(presence, asker.node, now) {
            true if presence.knows_all_stops() => {
                stopping.note_departure(presence.map, asker.node);
                None
            }
            true => Some(Answer::Busy),
            false => Some(Answer::Here),
        }
    });
    let down = MapCommand::NodesDown(vec![(asker.node, asker.incarnation)]);
    match answer {
        None => relay::not_leader(core),
        Some(None) => relay::answer(core, core.raft.propose(down).await),
        Some(Some(answer)) => answer,
    }
}

/// While the quorum is ending, no primary may drop its only replica: there would be no time for a new copy. The change
/// only raises the epoch instead, which tells the primary that it is settled.
pub(super) fn keep_second_copies(core: &Core, changes: &mut [PartitionChange]) {
    let (Some(leadership), map) = (core.raft.leadership(), core.raft.map()) else { return };
    for change in changes.iter_mut().filter(|it| matches!(it.op, PartitionOp::DropInSync(_))) {
        if map.assignment(change.partition).is_some_and(|held| held.in_sync.len() == 2)
            && with_leader_term(core, leadership, |term| term.is_quorum_ending(&map, core.clock.mono()))
        {
            change.op = PartitionOp::Assert;
        }
    }
}

/// Decides on a member that stops; `None` unless this node leads.
fn with_stopping<R>(core: &Core, decide: impl FnOnce(&mut Stopping, &Presence<'_>, Mono) -> R) -> Option<R> {
    let leadership = core.raft.leadership()?;
    let now = core.clock.mono();
    let map = core.raft.map();
    let voters = core.raft.status().voters;
    Some(with_leader_term(core, leadership, |leader_term| {
        let silent = leader_term.overdue(&map, now);
        let led_for = now.since(leadership.since);
        let presence = Presence { map: &map, voters: &voters, silent: &silent, led_for };
        decide(&mut leader_term.stopping, &presence, now)
    }))
}

/// Answers a request for a lease.
pub(super) fn grant(core: &Core, asker: Asker) -> Answer {
    let Some(leadership) = core.raft.leadership() else { return relay::not_leader(core) };
    let now = core.clock.mono();
    let map = core.raft.map();
    let (granted, pardoned) = with_leader_term(core, leadership, |leader_term| {
        let member = map.member(asker.node).filter(|member| member.incarnation == asker.incarnation);
        let pardoned = member.is_some_and(|member| leader_term.pardon(member));
        let granted =
            leader_term.granter.renew(asker.node, asker.incarnation, now, leadership.quorum_acked, &map);
        (granted, pardoned)
    });
    if pardoned {
        core.events
            .info(format!("{} is back in time: failover is cancelled", core.name_of(&map, asker.node)));
    }
    Answer::Lease(granted)
}
