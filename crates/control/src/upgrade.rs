//! The end of a rolling upgrade: the leader raises the feature level once every member supports the new one.
//!
//! 1. The leader asks every member, witnesses included, which level it supports. Nothing is written, so
//!    any node can still be downgraded. With `finalize-upgrade manual` it ends here, until an operator asks.
//! 2. If all support a higher level, the leader has each record that level in its Raft log. An older release
//!    does not start on such a log, so no member can be downgraded between its answer and the next step.
//! 3. The leader proposes the level, if the members and their incarnations are still those of step 1.
//!
//! If a step fails, the leader, or a new one, starts again a moment later. Left out: lowering the level.

use cluster::{ClusterMap, FeatureLevel};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

use super::core::Core;
use super::error::RoundError;
use super::rpc::{Answer, Request};
use crate::relay;

/// Longest wait for a member's answer, which may include a sync of its disk.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes one attempt to raise the level, as the leader; the error says what prevents it.
pub(super) async fn raise_feature_level(core: &Arc<Core>, is_ordered: bool) -> Result<(), RoundError> {
    let map = core.raft.map();
    let level = common_level(core, &map, is_ordered).await?;
    for (name, answer) in ask_members(core, &map, &Request::RequireFeatureLevel(level)).await? {
        if answer != Answer::Here {
            return Err(RoundError::LevelNotRecorded(name, level, Box::new(answer)));
        }
    }
    let raised = core.raft.raise_feature_level(level, map.incarnations()).await;
    match raised?.refused {
        None => Ok(()),
        Some(refusal) => Err(RoundError::MembersChanged(refusal)),
    }
}

/// Step 1.
async fn common_level(
    core: &Arc<Core>,
    map: &ClusterMap,
    is_ordered: bool,
) -> Result<FeatureLevel, RoundError> {
    let mut level = FeatureLevel::LATEST;
    for (name, answer) in ask_members(core, map, &Request::FeatureLevel).await? {
        match answer {
            Answer::HeldFeatureLevel(_) if !is_ordered => return Err(RoundError::Held(name)),
            Answer::FeatureLevel(supported) | Answer::HeldFeatureLevel(supported)
                if supported > map.feature_level() =>
            {
                level = level.min(supported);
            }
            other => return Err(RoundError::NoHigherLevel(name, Box::new(other))),
        }
    }
    Ok(level)
}

/// `hypercache cluster finalize`, at any node. Returns the level in force afterwards.
pub(super) async fn finalize(core: &Arc<Core>) -> Result<FeatureLevel, String> {
    let map = core.raft.map();
    if !core.is_registered(&map) {
        return Err("this node is not a member of a cluster yet".to_owned());
    }
    if map.feature_level() >= FeatureLevel::LATEST {
        return Ok(map.feature_level());
    }
    // A leader of the old release would not know the request.
    let level = common_level(core, &map, true)
        .await
        .map_err(|it| format!("every member must be up with the new release: {it}"))?;
    match relay::ask_leader(core, Request::Finalize, 3 * ANSWER_TIMEOUT).await.map_err(|it| it.to_string())? {
        Answer::Here => Ok(level),
        Answer::Refused(reason) => Err(reason),
        other => Err(format!("the leader has answered {other:?}")),
    }
}

pub(super) async fn finalize_as_leader(core: &Arc<Core>) -> Answer {
    if core.raft.leadership().is_none() {
        return relay::not_leader(core);
    }
    match raise_feature_level(core, true).await {
        Err(obstacle) if core.feature_level() < FeatureLevel::LATEST => Answer::Refused(obstacle.to_string()),
        _ => Answer::Here,
    }
}

/// Answers step 2.
pub(super) async fn require_feature_level(core: &Core, level: FeatureLevel) -> Answer {
    match core.raft.require_feature_level(level).await {
        Ok(()) => Answer::Here,
        Err(error) => {
            core.events.error(format!("feature level {level} cannot be recorded in the raft log: {error}"));
            Answer::Refused(error.to_string())
        }
    }
}

/// The name and answer of every member, this node included; an error if one does not answer.
async fn ask_members(
    core: &Arc<Core>,
    map: &ClusterMap,
    request: &Request,
) -> Result<Vec<(String, Answer)>, RoundError> {
    let mut asked = JoinSet::new();
    for member in map.members.values().filter(|member| member.node != core.me.node) {
        let answer = core.peers.ask(core.target_of(member.node, member.http), request, ANSWER_TIMEOUT);
        let name = member.name.clone();
        asked.spawn(async move { (name, answer.await) });
    }
    let mut answers = Vec::with_capacity(map.members.len());
    while let Some(joined) = asked.join_next().await {
        let (name, answer) = joined?;
        let answer = answer.map_err(|error| RoundError::Unreachable(name.clone(), error))?;
        answers.push((name, answer));
    }
    answers.push((core.me.name.clone(), relay::serve(core, core.myself(), request.clone()).await));
    Ok(answers)
}
