//! Stopping a node that stays a member: the wait for copies before, and the notice afterwards.
//!
//! The leader's side of both is in `leader::stopping`.

use cluster::planner::{drained, hand_overs_at_stop};
use cluster::{Assignment, FeatureLevel, MapCommand};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::core::Core;
use super::rpc::{Answer, Request};
use crate::{leave, relay, status};

/// How long an exiting process waits for the next of its last copies to be replicated.
const LAST_COPIES_TIMEOUT: Duration = Duration::from_secs(5);
const LAST_COPIES_PERIOD: Duration = Duration::from_millis(20);
/// Longest wait of a stopping node for the others to take over.
const GOODBYE_MAX: Duration = Duration::from_millis(700);
/// Longest wait for the leader's permission to stop: another may have to be elected first.
const LET_GO_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between a stopping node's notices to the leader, and the longest wait for an answer.
const NOTICE_PERIOD: Duration = Duration::from_millis(100);
/// Timeout for a stopping node's hand-over of its primaries, and the polling interval.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);
const HAND_OVER_PERIOD: Duration = Duration::from_millis(2);
/// How long a stopping leader waits for its last commit to propagate: two heartbeats at the default rate.
const LAST_NEWS_TIME: Duration = Duration::from_millis(100);

/// Waits, while there is progress, until other nodes have what only this process holds.
pub(super) async fn hand_on_last_copies(core: &Arc<Core>) {
    let mut is_told = false;
    let mut fewest = usize::MAX;
    let mut deadline = core.clock.mono() + LAST_COPIES_TIMEOUT;
    if timeout(LAST_COPIES_TIMEOUT, recall_drained(core)).await.is_err() {
        tracing::warn!("timed out asking drained nodes to take over partitions");
    }
    while !may_stop(core).await {
        // If another is stopping too, copies are made once it is gone.
        let left = awaited_copies(core);
        if (1..fewest).contains(&left) {
            (fewest, deadline) = (left, core.clock.mono() + LAST_COPIES_TIMEOUT);
        }
        if core.clock.mono() >= deadline {
            return report_last_copies(core).await;
        }
        if !std::mem::replace(&mut is_told, true) {
            core.events.info("shutdown waits for partitions that only this node holds to move");
        }
        if fewest != usize::MAX {
            core.plane.ask_for_copies();
        }
        sleep(LAST_COPIES_PERIOD).await;
    }
}

/// How many partitions a stop waits for: this node's last copies, and those of other nodes, which a
/// stop that ends the quorum would leave to one disk.
fn awaited_copies(core: &Core) -> usize {
    let own = status::last_copies(core);
    if !may_stay_in_sync(core) {
        return own;
    }
    let map = core.raft.map();
    let is_elsewhere = |held: &&Assignment| held.in_sync.len() == 1 && held.in_sync != [core.me.node];
    own + map.assignments.iter().filter(is_elsewhere).count()
}

/// Before this node stops: undrains members if no other node could take its last copies.
async fn recall_drained(core: &Arc<Core>) {
    let map = core.raft.map();
    if core.keeps_log() || map.holders().iter().any(|member| member.node != core.me.node) {
        return;
    }
    for node in map.draining.iter().filter(|node| map.is_alive(**node)) {
        let name = core.name_of(&map, *node);
        match leave::change_members(core, MapCommand::Drain { node: *node, undo: true }).await {
            Ok(()) => {
                core.events.warn(format!("{name} is no longer drained: no other node can take over"));
            }
            Err(obstacle) => {
                tracing::warn!(
                    obstacle = obstacle.to_string(),
                    "{name} stays drained; no node can take over"
                );
            }
        }
    }
}

/// Whether this process may exit without losing data that others count on.
async fn may_stop(core: &Arc<Core>) -> bool {
    let request = if may_stay_in_sync(core) { Request::StopWithData } else { Request::Stop };
    if status::last_copies(core) > 0 {
        return false;
    }
    let answer = relay::ask_leader(core, request, LET_GO_TIMEOUT).await;
    core.are_all_stopping.store(matches!(answer, Ok(Answer::AllAreStopping)), Ordering::Relaxed);
    match answer {
        Ok(answer) => !matches!(answer, Answer::Refused(_)),
        // The next leader may commit a change that this node has not seen, and need its vote for new copies.
        Err(_) => !may_stay_in_sync(core) || !can_elect(core).await,
    }
}

/// Whether a majority of the voters is still running.
pub(super) async fn can_elect(core: &Core) -> bool {
    let map = core.raft.map();
    let voters = core.raft.status().voters;
    let mut probes = JoinSet::new();
    for member in voters.iter().filter(|node| **node != core.me.node).filter_map(|node| map.member(*node)) {
        let target = core.target_of(member.node, member.http);
        probes.spawn(core.peers.ask(target, &Request::Probe, NOTICE_PERIOD + core.round_trip()));
    }
    let others = probes.join_all().await.iter().filter(|answer| answer.is_ok()).count();
    2 * (others + usize::from(voters.contains(&core.me.node))) > voters.len()
}

/// Tells every leader from now on that this node is stopping.
pub(super) fn announce_stop(core: &Arc<Core>) {
    if !may_stay_in_sync(core) {
        return;
    }
    let tasks = &core.tasks;
    let core = Arc::clone(core);
    tasks.spawn(async move {
        loop {
            // Without an answer it has waited already.
            if relay::ask_leader(&core, Request::Stopping, NOTICE_PERIOD + core.round_trip()).await.is_ok() {
                sleep(NOTICE_PERIOD).await;
            }
        }
    });
}

/// Reports what a stop leaves with too few copies, once it has given up waiting for more.
async fn report_last_copies(core: &Core) {
    let counts = core.off_thread(|plane| plane.key_counts()).await;
    let map = core.raft.map();
    let is_last = |partition| map.assignment(partition).is_some_and(|held| held.in_sync == [core.me.node]);
    let last: Vec<u64> = counts.into_iter().filter(|(id, _)| is_last(*id)).map(|(_, keys)| keys).collect();
    if last.is_empty() {
        return core
            .events
            .warn("stopping although some partitions have only one copy on the nodes that stay");
    }
    let what = match core.keeps_log() {
        true => "cannot be served until this node is back",
        false => "are lost on exit",
    };
    let partitions = last.len();
    let keys = last.iter().sum::<u64>();
    core.events.error(format!("{partitions} partitions {what}: no other node has their {keys} keys yet"));
}

/// Whether this node's copies outlast its process, and every leader can take that into account.
fn may_stay_in_sync(core: &Core) -> bool {
    core.keeps_log() && core.feature_level() >= FeatureLevel::V0_2
}

/// Announces that this process has stopped serving, so that failover need not wait for its lease.
pub(super) async fn say_goodbye(core: &Arc<Core>) {
    core.retire();
    let map = core.raft.map();
    let has_left = core.leaving.load(Ordering::Acquire) && drained(&map, core.me.node);
    if map.is_sole_member(core.me.node) || !core.is_registered(&map) || has_left {
        return;
    }
    let down = MapCommand::NodesDown(vec![(core.me.node, core.me.incarnation)]);
    let notice = if may_stay_in_sync(core) { Request::Goodbye } else { Request::Propose(down) };
    match relay::ask_leader(core, notice, GOODBYE_MAX + core.round_trip() * 4).await {
        // Let the leader's last commit propagate: the next leader would deliver it half a second later,
        // and until then writes would wait for this node's replicas.
        Ok(_) if core.raft.is_leader() => sleep(LAST_NEWS_TIME).await,
        Ok(_) => {}
        Err(obstacle) => {
            tracing::info!(%obstacle, "shutdown notice failed; peers will detect the failure");
        }
    }
}

/// See [`crate::Control::hand_over_all`].
pub(super) async fn hand_over_all(core: &Arc<Core>) {
    announce_stop(core);
    if core.raft.map().is_sole_member(core.me.node) || !core.plane.may_serve(core.clock.mono()) {
        return;
    }
    // Two nodes that stop together would pass their partitions back and forth.
    if core.are_all_stopping.load(Ordering::Relaxed) {
        return;
    }
    core.plane.hand_over_all();
    // Ends the pause of the task that proposes them.
    core.in_force.send_modify(|_| {});
    let is_done = || {
        let map = core.raft.map();
        *core.in_force.borrow() >= map.version && hand_overs_at_stop(&map, core.me.node).is_empty()
    };
    let deadline = core.clock.mono() + HAND_OVER_TIMEOUT + core.round_trip() * 8;
    while !is_done() {
        if core.clock.mono() >= deadline {
            return tracing::warn!("stopping before the handover has completed");
        }
        sleep(HAND_OVER_PERIOD).await;
    }
}
