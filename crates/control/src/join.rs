//! Becoming a member: creating a cluster, joining one, or coming back.
//!
//! A node with no seeds and no earlier state creates a cluster unless one claims it (`split_brain`), and so
//! does a node that others have voted for (`bootstrap`). Any other asks the leader to register it, retrying as
//! needed; it finds the leader through gossip, or through its earlier Raft group.

use cluster::Refusal;
use cluster::raft::StartError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::core::{Core, Settings};
use super::hex;
use super::rpc::{Answer, Request};
use crate::{bootstrap, relay, split_brain};

/// Longest one attempt to register may take.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest wait for the own map to show a registration that was answered.
const MAP_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Failed attempts before the first warning; the count doubles for each further one.
const WARN_AFTER_ATTEMPTS: u32 = 2;

/// Creates a cluster if this node is to: `knows_others` says whether a snapshot named members.
pub(super) async fn bootstrap_if_due(core: &Arc<Core>, knows_others: bool) -> Result<(), StartError> {
    let is_initialized = core.raft.is_initialized().await?;
    // A log with this node as the only voter: either its own cluster, or one it had begun to create.
    let is_alone = core.raft.status().voters == [core.me.node];
    let is_due = !core.settings.joins && !knows_others && !is_initialized;
    if is_due && split_brain::is_claimed_at_start(core).await {
        return Ok(());
    }
    if is_due || is_alone {
        return create_cluster(core).await;
    }
    if core.settings.bootstrap_expect > 0 && !core.me.is_witness() {
        let tasks = &core.tasks;
        let core = Arc::clone(core);
        tasks.spawn(async move {
            if bootstrap::await_bootstrap(&core).await
                && let Err(error) = create_cluster(&core).await
            {
                core.events.error(format!("the cluster could not be created: {error}"));
            }
        });
    }
    Ok(())
}

async fn create_cluster(core: &Core) -> Result<(), StartError> {
    let Settings { new_cluster_id: cluster_id, partitions, replication_factor: copies, .. } = core.settings;
    match core.raft.bootstrap(cluster_id, partitions, copies, core.me.clone()).await {
        Ok(_) => {
            core.links.set_cluster(cluster_id);
            core.events.info(format!(
                "cluster {} created with {partitions} partitions and replication factor {copies}",
                hex::number(cluster_id)
            ));
            Ok(())
        }
        Err(StartError::AlreadyMember) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Asks to be registered until the map has this process as a serving member.
pub(super) async fn register(core: &Arc<Core>) {
    let mut warn_at = WARN_AFTER_ATTEMPTS;
    for attempt in 1u32.. {
        if core.is_retired() {
            return;
        }
        let request = Request::Register(Box::new(core.me.clone()));
        let obstacle = match relay::ask_leader(core, request, REGISTER_TIMEOUT).await {
            Ok(Answer::Applied(applied)) => match applied.refused {
                None if sees_itself(core).await => return compare_settings(core),
                None => "the map has not arrived".to_owned(),
                Some(Refusal::StaleIncarnation) => {
                    "another process runs under this node's id, and was started later".to_owned()
                }
                Some(Refusal::WrongRole) => {
                    "a witness cannot become a data node, nor a data node a witness: use an empty directory"
                        .to_owned()
                }
                Some(refusal) => format!("refused: {refusal:?}"),
            },
            Ok(Answer::Refused(reason)) => reason,
            Ok(other) => format!("unexpected answer {other:?}"),
            Err(obstacle) => obstacle.to_string(),
        };
        if attempt >= warn_at {
            warn_at = attempt.saturating_mul(2);
            let hint = match core.raft.map().is_bootstrapped() || core.settings.bootstrap_expect > 0 {
                true => "",
                false => " (if the cluster is new: set bootstrap-expect, or start one node without join)",
            };
            core.events.warn(format!("this node is not registered in a cluster yet: {obstacle}{hint}"));
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Warns if this node's settings differ from the cluster's, which prevail.
fn compare_settings(core: &Core) {
    let map = core.raft.map();
    let Settings { partitions, replication_factor, .. } = core.settings;
    if map.partitions != partitions {
        core.events.warn(format!(
            "the cluster was created with partitions {}: this node's own setting, {partitions}, has no effect",
            map.partitions
        ));
    }
    if map.replication_factor != replication_factor {
        core.events.warn(format!(
            "the cluster has replication-factor {}: this node's own setting, {replication_factor}, has no effect. CONFIG SET \
             replication-factor changes it",
            map.replication_factor
        ));
    }
}

async fn sees_itself(core: &Core) -> bool {
    let mut versions = core.in_force.subscribe();
    let seen = versions.wait_for(|_| core.is_registered(&core.raft.map()));
    matches!(timeout(MAP_TIMEOUT, seen).await, Ok(Ok(_)))
}
