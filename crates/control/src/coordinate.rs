//! Sends this primary's proposals to the leader: promotions, hand-overs, replicas to drop.

use cluster::MapCommand;
use cluster::planner::is_known_settled;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

use super::core::Core;
use super::rpc::{Answer, Request};
use crate::relay;

/// Polling interval while partitions move.
const BUSY_PERIOD: Duration = Duration::from_millis(5);
/// Polling interval while every partition is in place.
const QUIET_PERIOD: Duration = Duration::from_millis(50);
/// Polling interval at rest and in a single-node cluster, unless the map changes.
const IDLE_PERIOD: Duration = Duration::from_millis(250);
/// Timeout for one batch. After it, the map shows the outcome.
const PATIENCE: Duration = Duration::from_secs(1);
/// Longest wait for the map in which the changes are.
const MAP_TIMEOUT: Duration = Duration::from_millis(200);

/// Runs for as long as the node does.
pub(super) async fn run(core: Arc<Core>) {
    let mut settled = (core.raft.map().version, false);
    loop {
        let now = core.clock.mono();
        let changes = core.off_thread(move |plane| plane.next_changes(now)).await;
        if changes.is_empty() {
            let map = core.raft.map();
            if map.version != settled.0 && map.known_desired().is_some() {
                settled = (map.version, is_known_settled(&map));
            }
            let pause = match settled.1 {
                true if map.is_sole_member(core.me.node) || core.plane.is_at_rest(now) => IDLE_PERIOD,
                true => QUIET_PERIOD,
                false => BUSY_PERIOD,
            };
            // An error is only the timeout: nothing has changed.
            let _ = timeout(core.until_next(pause), core.in_force.subscribe().changed()).await;
            continue;
        }
        let request = Request::Propose(MapCommand::Changes(changes));
        let result = match relay::ask_leader(&core, request, PATIENCE).await {
            Ok(Answer::Applied(applied)) => {
                // The answer may overtake the map; judged by the old one, everything would look undecided.
                let mut versions = core.in_force.subscribe();
                let arrived = versions.wait_for(|version| *version >= applied.version);
                if timeout(MAP_TIMEOUT, arrived).await.is_err() {
                    tracing::debug!("the map lags behind its changes");
                }
                Ok(applied)
            }
            Ok(other) => {
                tracing::warn!(?other, "changes of partitions were not accepted");
                Err(())
            }
            Err(obstacle) => {
                tracing::debug!(%obstacle, "changes of partitions are in doubt");
                Err(())
            }
        };
        core.off_thread(move |plane| plane.resolved(result)).await;
    }
}
