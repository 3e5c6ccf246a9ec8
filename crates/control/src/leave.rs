//! Removing members: leaving or drained ones hand everything over first. Dead ones: see `forget`.

use cluster::planner::drained;
use cluster::{ChangeOutcome, ClusterMap, MapCommand, Member, Refusal};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::NodeId;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::core::Core;
use super::error::{MembershipError, refused};
use super::rpc::{Answer, Request};
use super::{gossip, hex};
use crate::relay;

/// Longest wait for a change of membership to be accepted.
const PATIENCE: Duration = Duration::from_secs(5);
const QUORUM_LOOK_PERIOD: Duration = Duration::from_millis(50);
/// How often a node logs that it is waiting for its partitions to move away.
const TELLS_EVERY: Duration = Duration::from_secs(30);
/// Longest wait for the leave announcement to spread.
const FAREWELL_MAX: Duration = Duration::from_secs(2);

/// Begins to leave; the rest happens by itself.
pub(super) async fn leave(core: &Arc<Core>) -> Result<(), MembershipError> {
    needs_quorum(core).await?;
    let map = core.raft.map();
    let can_take = |member: &Member| member.node != core.me.node && member.stays();
    if !core.me.is_witness() && !map.members.values().any(can_take) {
        return refused(
            "no other member could take this node's data: it would be lost. Stop the process instead",
        );
    }
    if !core.is_registered(&map) {
        return refused("this node is not a member at present");
    }
    needs_room(core, &map, core.me.node).await?;
    change_members(core, MapCommand::Leave { node: core.me.node }).await?;
    if !core.leaving.swap(true, Ordering::AcqRel) {
        core.tasks.spawn(finish_leave(Arc::clone(core)));
    }
    Ok(())
}

/// Moves all partitions off a member, which remains a member and keeps serving clients; or, with `undo`,
/// gives it its share again.
pub(super) async fn drain(core: &Arc<Core>, node: &str, undo: bool) -> Result<(), MembershipError> {
    needs_quorum(core).await?;
    let map = core.raft.map();
    let id = find_member(&map, node, true)?;
    let can_take = |member: &&Member| member.node != id && !map.draining.contains(&member.node);
    if !undo && !map.holders().iter().any(can_take) {
        return refused(format!("no other member could take the data of {}", core.name_of(&map, id)));
    }
    if !undo {
        needs_room(core, &map, id).await?;
    }
    change_members(core, MapCommand::Drain { node: id, undo }).await
}

/// Refuses to empty a node whose data would fill the others.
async fn needs_room(core: &Core, map: &ClusterMap, node: NodeId) -> Result<(), MembershipError> {
    match crate::balance::excess_without(core, map, node).await {
        None | Some(0) => Ok(()),
        Some(bytes) => refused(format!(
            "without {}, {bytes} bytes that cannot be evicted would not fit: add a node, raise maxmemory or delete keys",
            core.name_of(map, node)
        )),
    }
}

/// Without a quorum nothing about the members can change, and what this node knows of them may be out of
/// date. An election may be in progress.
pub(super) async fn needs_quorum(core: &Core) -> Result<(), MembershipError> {
    let deadline = core.clock.mono() + PATIENCE;
    while !core.plane.may_serve(core.clock.mono()) {
        if core.clock.mono() >= deadline {
            return Err(MembershipError::NoQuorum);
        }
        sleep(QUORUM_LOOK_PERIOD).await;
    }
    Ok(())
}

pub(super) async fn change_members(core: &Arc<Core>, command: MapCommand) -> Result<(), MembershipError> {
    match relay::ask_leader(core, Request::Propose(command), PATIENCE).await? {
        Answer::Applied(applied) => match applied.refused {
            None if applied.outcomes.iter().any(|it| matches!(it, ChangeOutcome::Refused { .. })) => {
                refused("the owners of some partitions have changed meanwhile: try again")
            }
            None => Ok(()),
            Some(Refusal::NotServing) => refused("the node is down"),
            Some(Refusal::StillHolds) => refused("the node still holds partitions"),
            Some(Refusal::WrongRole) => refused("a witness holds no partitions"),
            Some(Refusal::UnknownMember) => refused("there is no such member"),
            Some(other) => refused(format!("refused: {other:?}")),
        },
        Answer::Refused(reason) => refused(reason),
        other => refused(format!("unexpected answer {other:?}")),
    }
}

async fn finish_leave(core: Arc<Core>) {
    let me = core.me.node;
    let mut maps = core.raft.watch();
    // However long it takes: what it holds may be the last copy.
    loop {
        match timeout(TELLS_EVERY, maps.wait_for(|map| drained(map, me))).await {
            Ok(Ok(_)) => break,
            Ok(Err(_closed)) => {
                return tracing::warn!("the raft group has stopped; this node does not leave");
            }
            Err(_elapsed) => {
                let left = core.raft.map().partitions_of(me).count();
                core.events.error(format!("this node stays until {left} partitions are moved away from it"));
            }
        }
    }
    // Without its vote the others might have no quorum.
    let mut tell_at = core.clock.mono() + TELLS_EVERY;
    while core.raft.status().voters.contains(&me) {
        if let Some(fault) = core.raft.status().fault {
            return tracing::warn!(%fault, "the raft group has stopped; this node does not leave");
        }
        if core.clock.mono() >= tell_at {
            tell_at = core.clock.mono() + TELLS_EVERY;
            core.events.error("this node stays until others can vote without it");
        }
        sleep(QUORUM_LOOK_PERIOD).await;
    }
    core.events.info("all partitions have moved off this node; it is leaving");
    // The other nodes no longer route here; forwarded commands in flight find their new primaries.
    core.retire();
    let (done, spread) = oneshot::channel();
    if core.gossip_commands.send(gossip::Command::Leave(done)).await.is_ok()
        && timeout(FAREWELL_MAX, spread).await.is_err()
    {
        tracing::warn!("the leave announcement timed out");
    }
    core.exit.notify_one();
}

/// The member with this name or hexadecimal id. If several share the name, prefers those whose liveness
/// matches `is_alive`: a node that lost its disk comes back as another member.
pub(super) fn find_member(map: &ClusterMap, node: &str, is_alive: bool) -> Result<NodeId, MembershipError> {
    let mut named: Vec<NodeId> =
        map.members.values().filter(|member| member.name == node).map(|member| member.node).collect();
    if named.iter().any(|id| map.is_alive(*id) == is_alive) {
        named.retain(|id| map.is_alive(*id) == is_alive);
    }
    match named[..] {
        [] => hex::parse_number(node)
            .map(NodeId)
            .filter(|id| map.member(*id).is_some())
            .ok_or_else(|| MembershipError::Refused(format!("no member is called {node}"))),
        [one] => Ok(one),
        _ => {
            let ids: Vec<String> = named.iter().map(|id| hex::number(id.0)).collect();
            refused(format!(
                "{} members are called {node}; specify one by id: {}",
                ids.len(),
                ids.join(" or ")
            ))
        }
    }
}
