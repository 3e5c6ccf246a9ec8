//! Stopping a node that stays a member: the wait for copies before, and the notice afterwards.
//!
//! The leader's side of both is in `leader::stopping`.

use cluster::planner::drained;
use cluster::{Assignment, FeatureLevel, MapCommand};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::core::Core;
use super::rpc::{Answer, Request};

/// How long an exiting process waits for the next of its last copies to be replicated.
const LAST_COPIES_TIMEOUT: Duration = Duration::from_secs(5);
const LAST_COPIES_PERIOD: Duration = Duration::from_millis(20);
/// Longest wait of a stopping node for the others to take over.
const GOODBYE_MAX: Duration = Duration::from_millis(700);
/// Longest wait for the leader's permission to stop: another may have to be elected first.
const LET_GO_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between a stopping node's notices to the leader, and the longest wait for an answer.
const NOTICE_PERIOD: Duration = Duration::from_millis(100);
/// How long a stopping leader waits for its last commit to propagate: two heartbeats at the default rate.
const LAST_NEWS_TIME: Duration = Duration::from_millis(100);

impl Core {
    /// Waits, while there is progress, until other nodes have what only this process holds.
    pub(super) async fn hand_on_last_copies(self: &Arc<Self>) {
        let (mut is_told, mut fewest) = (false, usize::MAX);
        let mut deadline = self.clock.mono() + LAST_COPIES_TIMEOUT;
        if timeout(LAST_COPIES_TIMEOUT, self.recall_drained()).await.is_err() {
            tracing::warn!("timed out asking drained nodes to take over partitions");
        }
        while !self.may_stop().await {
            // If another is stopping too, copies are made once it is gone.
            let left = self.awaited_copies();
            if (1..fewest).contains(&left) {
                (fewest, deadline) = (left, self.clock.mono() + LAST_COPIES_TIMEOUT);
            }
            if self.clock.mono() >= deadline {
                return self.report_last_copies().await;
            }
            if !std::mem::replace(&mut is_told, true) {
                self.events.info("shutdown waits for partitions that only this node holds to move");
            }
            if fewest != usize::MAX {
                self.plane.ask_for_copies();
            }
            sleep(LAST_COPIES_PERIOD).await;
        }
    }

    /// How many partitions a stop waits for: this node's last copies, and those of other nodes, which a
    /// stop that ends the quorum would leave to one disk.
    fn awaited_copies(&self) -> usize {
        let own = self.last_copies();
        if !self.may_stay_in_sync() {
            return own;
        }
        let map = self.raft.map();
        let is_elsewhere = |held: &&Assignment| held.in_sync.len() == 1 && held.in_sync != [self.me.node];
        own + map.assignments.iter().filter(is_elsewhere).count()
    }

    /// Before this node stops: undrains members if no other node could take its last copies.
    async fn recall_drained(self: &Arc<Self>) {
        let map = self.raft.map();
        if self.settings.keeps_log || map.holders().iter().any(|member| member.node != self.me.node) {
            return;
        }
        for node in map.draining.iter().filter(|node| map.is_alive(**node)) {
            let name = self.name_of(&map, *node);
            match self.change_members(MapCommand::Drain { node: *node, undo: true }).await {
                Ok(()) => {
                    self.events.warn(format!("{name} is no longer drained: no other node can take over"));
                }
                Err(obstacle) => tracing::warn!(
                    obstacle = obstacle.to_string(),
                    "{name} stays drained; no node can take over"
                ),
            }
        }
    }

    /// Whether this process may exit without losing data that others count on.
    async fn may_stop(self: &Arc<Self>) -> bool {
        let request = if self.may_stay_in_sync() { Request::StopWithData } else { Request::Stop };
        if self.last_copies() > 0 {
            return false;
        }
        let answer = self.ask_leader(request, LET_GO_TIMEOUT).await;
        self.are_all_stopping.store(matches!(answer, Ok(Answer::AllAreStopping)), Ordering::Relaxed);
        match answer {
            Ok(answer) => !matches!(answer, Answer::Refused(_)),
            // The next leader may commit a change that this node has not seen, and need its vote for new copies.
            Err(_) => !self.may_stay_in_sync() || !self.can_elect().await,
        }
    }

    /// Whether a majority of the voters is still running.
    async fn can_elect(&self) -> bool {
        let (map, voters) = (self.raft.map(), self.raft.status().voters);
        let mut probes = JoinSet::new();
        for member in voters.iter().filter(|node| **node != self.me.node).filter_map(|node| map.member(*node))
        {
            let target = self.target_of(member.node, member.http);
            probes.spawn(self.peers.ask(target, &Request::Probe, NOTICE_PERIOD + self.round_trip()));
        }
        let others = probes.join_all().await.iter().filter(|answer| answer.is_ok()).count();
        2 * (others + usize::from(voters.contains(&self.me.node))) > voters.len()
    }

    /// Tells every leader from now on that this node is stopping.
    pub(super) fn announce_stop(self: &Arc<Self>) {
        if !self.may_stay_in_sync() {
            return;
        }
        let core = Arc::clone(self);
        self.tasks.spawn(async move {
            loop {
                // Without an answer it has waited already.
                if core.ask_leader(Request::Stopping, NOTICE_PERIOD + core.round_trip()).await.is_ok() {
                    sleep(NOTICE_PERIOD).await;
                }
            }
        });
    }

    /// Reports what a stop leaves with too few copies, once it has given up waiting for more.
    async fn report_last_copies(&self) {
        let counts = self.off_thread(|plane| plane.key_counts()).await;
        let map = self.raft.map();
        let is_last =
            |partition| map.assignment(partition).is_some_and(|held| held.in_sync == [self.me.node]);
        let last: Vec<u64> =
            counts.into_iter().filter(|(id, _)| is_last(*id)).map(|(_, keys)| keys).collect();
        if last.is_empty() {
            return self
                .events
                .warn("stopping although some partitions have only one copy on the nodes that stay");
        }
        let what = match self.settings.keeps_log {
            true => "cannot be served until this node is back",
            false => "are lost on exit",
        };
        let (partitions, keys) = (last.len(), last.iter().sum::<u64>());
        self.events.error(format!("{partitions} partitions {what}: no other node has their {keys} keys yet"));
    }

    /// Whether this node's copies outlast its process, and every leader can take that into account.
    fn may_stay_in_sync(&self) -> bool {
        self.settings.keeps_log && self.feature_level() >= FeatureLevel::V0_2
    }

    /// Announces that this process has stopped serving, so that failover need not wait for its lease.
    pub(super) async fn say_goodbye(self: &Arc<Self>) {
        self.retire();
        let map = self.raft.map();
        let has_left = self.leaving.load(Ordering::Acquire) && drained(&map, self.me.node);
        if map.is_sole_member(self.me.node) || !self.is_registered(&map) || has_left {
            return;
        }
        let down = MapCommand::NodesDown(vec![(self.me.node, self.me.incarnation)]);
        let notice = if self.may_stay_in_sync() { Request::Goodbye } else { Request::Propose(down) };
        match self.ask_leader(notice, GOODBYE_MAX + self.round_trip() * 4).await {
            // Let the leader's last commit propagate: the next leader would deliver it half a second later,
            // and until then writes would wait for this node's replicas.
            Ok(_) if self.raft.is_leader() => sleep(LAST_NEWS_TIME).await,
            Ok(_) => {}
            Err(obstacle) => {
                tracing::info!(%obstacle, "shutdown notice failed; peers will detect the failure");
            }
        }
    }
}
