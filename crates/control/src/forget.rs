//! Forgetting a member that is gone for good, which may have had the last in-sync copy of partitions.
//!
//! Such a partition begins empty, which voids the older copies of all other members. So the operator is told
//! what is at stake, and has to choose if a running node has keys that would be discarded.

use cluster::planner::drained;
use cluster::{ClusterMap, FeatureLevel, LastCopyPolicy, MapCommand, PartitionChange};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, PartitionId};
use tokio::time::sleep;

use super::core::Core;
use super::error::{MembershipError, RoundError, refused};
use super::last_copy::{NewestCopy, Survey};
use super::leave::find_member;
use super::rpc::{Answer, Request};
use crate::{last_copy, leave};

/// How long a member that does not tell its copies is asked again. One that has failed is failed over by then.
const SURVEY_PATIENCE: Duration = Duration::from_secs(3);
const SURVEY_PAUSE: Duration = Duration::from_millis(100);

/// What becomes of older copies of the partitions whose last in-sync copy is forgotten.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OlderCopies {
    /// Nothing is changed if keys on a running node would be discarded; the error describes them.
    #[default]
    Ask,
    /// Each partition continues with the newest.
    KeepNewest,
    /// `on-last-copy-lost` decides; by default they are discarded.
    Discard,
}

/// What forgetting a member puts at stake.
struct Stakes {
    /// Partitions that are in sync on that member alone.
    orphans: usize,
    /// The newest other copy of each of them that has one.
    copies: BTreeMap<PartitionId, NewestCopy>,
    /// The keys in those copies, and an estimate of those in the other orphans; `None` if not known.
    keys_in_copies: Option<u64>,
    keys_without_copy: Option<u64>,
    /// Why a living member has not told its copies, if one has not.
    obstacle: Option<RoundError>,
}

impl Stakes {
    fn has_keys_to_keep(&self) -> bool {
        !self.copies.is_empty() && self.keys_in_copies != Some(0)
    }

    /// Why the member called `name` is not forgotten without a choice.
    fn offer(&self, name: &str) -> String {
        format!(
            "nothing was changed: {name} has the last in-sync copy of {} partitions. Other nodes have older \
             copies of {}, which may lack the latest writes. Add --keep-newest to continue with the newest of \
             them, or --discard to start these partitions empty (over HTTP: ?older_copies=keep-newest or discard)",
            self.orphans,
            self.with_copy()
        )
    }

    /// The sentences that follow "Forgot NAME".
    fn consequences(&self, choice: OlderCopies, policy: LastCopyPolicy) -> String {
        let mut said = String::new();
        if !self.copies.is_empty() {
            let fate = match (choice, policy) {
                (OlderCopies::KeepNewest, _) | (_, LastCopyPolicy::OlderCopy) => {
                    "continue from the newest copy that was left"
                }
                (_, LastCopyPolicy::Wait) => {
                    "have older copies, and wait for on-last-copy-lost to be changed"
                }
                (_, LastCopyPolicy::Empty) => "had older copies, which are discarded",
            };
            said.push_str(&format!(". {} {fate}", self.with_copy()));
        }
        if self.orphans > self.copies.len() {
            let fate = match policy {
                LastCopyPolicy::Empty => "start empty",
                LastCopyPolicy::OlderCopy | LastCopyPolicy::Wait => "follow on-last-copy-lost",
            };
            said.push_str(&format!(
                ". {} have no known copy on a running node, and {fate}",
                self.without_copy()
            ));
        }
        if let Some(obstacle) = &self.obstacle {
            said.push_str(&format!(". A member has not told its copies ({obstacle})"));
        }
        said
    }

    fn with_copy(&self) -> String {
        let keys = self.keys_in_copies.map(|keys| format!(" with {keys} keys")).unwrap_or_default();
        format!("{} partitions{keys}", self.copies.len())
    }

    fn without_copy(&self) -> String {
        let keys = self.keys_without_copy.map(|keys| format!(" (about {keys} keys, judging by the others)"));
        format!("{} partitions{}", self.orphans - self.copies.len(), keys.unwrap_or_default())
    }
}

/// Removes a member for good, by name or id. Returns what has become of the data, in words.
pub(super) async fn forget(
    core: &Arc<Core>,
    node: &str,
    choice: OlderCopies,
) -> Result<String, MembershipError> {
    leave::needs_quorum(core).await?;
    let map = core.raft.map();
    let id = find_member(&map, node, false)?;
    let name = core.name_of(&map, id);
    if map.is_alive(id) && !drained(&map, id) {
        return refused(format!(
            "{name} is alive and holds partitions: it can leave, it cannot be forgotten"
        ));
    }
    let mut said = format!("Forgot {node}");
    if map.assignments.iter().any(|assignment| assignment.in_sync == [id]) {
        let (map, survey) = patient_survey(core).await;
        let stakes = stakes(core, &map, id, survey).await;
        let policy = map.last_copy_policy();
        match choice {
            OlderCopies::Ask if policy == LastCopyPolicy::Empty && stakes.has_keys_to_keep() => {
                return refused(stakes.offer(&name));
            }
            OlderCopies::KeepNewest => keep_newest(core, &map, &stakes).await?,
            OlderCopies::Ask | OlderCopies::Discard => {}
        }
        said.push_str(&stakes.consequences(choice, policy));
    }
    leave::change_members(core, MapCommand::Forget { node: id }).await?;
    Ok(said)
}

/// Asks for older copies until all living members answer, for a while. Returns the map that it went by.
async fn patient_survey(core: &Arc<Core>) -> (Arc<ClusterMap>, Survey) {
    let deadline = core.clock.mono() + SURVEY_PATIENCE;
    loop {
        let map = core.raft.map();
        let survey = last_copy::survey_copies(core, &map).await;
        if survey.obstacle.is_none() || core.clock.mono() >= deadline {
            return (map, survey);
        }
        sleep(SURVEY_PAUSE).await;
    }
}

async fn stakes(core: &Arc<Core>, map: &ClusterMap, gone: NodeId, survey: Survey) -> Stakes {
    let is_orphan =
        |partition: &PartitionId| map.assignment(*partition).is_some_and(|it| it.in_sync == [gone]);
    let orphans = map.iter().filter(|(partition, _)| is_orphan(partition)).count();
    let Survey { newest: mut copies, obstacle, .. } = survey;
    copies.retain(|partition, _| is_orphan(partition));
    let Some(counts) = key_counts(core, map).await else {
        return Stakes { orphans, copies, keys_in_copies: None, keys_without_copy: None, obstacle };
    };
    let keys_of = |partition: PartitionId| {
        let holder = copies.get(&partition).map(|copy| copy.node).or(map.primary_of(partition))?;
        counts.get(&(holder, partition)).copied()
    };
    let keys_in_copies = Some(copies.keys().filter_map(|partition| keys_of(*partition)).sum());
    // Keys are spread over the partitions by their hashes.
    let known: Vec<u64> = map.iter().filter_map(|(partition, _)| keys_of(partition)).collect();
    let keys_without_copy =
        (known.iter().sum::<u64>() * (orphans - copies.len()) as u64).checked_div(known.len() as u64);
    Stakes { orphans, copies, keys_in_copies, keys_without_copy, obstacle }
}

/// The keys in each copy of the living members; `None` unless all of them tell.
async fn key_counts(core: &Arc<Core>, map: &ClusterMap) -> Option<BTreeMap<(NodeId, PartitionId), u64>> {
    if map.feature_level() < FeatureLevel::V0_2 {
        return None;
    }
    let mut counts = BTreeMap::new();
    for member in map.members.values().filter(|member| member.is_alive() && !member.is_witness()) {
        let Ok(Answer::KeyCounts(copies)) = last_copy::ask_member(core, member, &Request::KeyCounts).await
        else {
            return None;
        };
        counts.extend(copies.into_iter().map(|(partition, keys)| ((member.node, partition), keys)));
    }
    Some(counts)
}

async fn keep_newest(core: &Arc<Core>, map: &ClusterMap, stakes: &Stakes) -> Result<(), MembershipError> {
    if map.feature_level() < FeatureLevel::V0_2 {
        return refused(
            "--keep-newest needs release 0.2.0 on all members. Run CONFIG SET on-last-copy-lost older-copy, \
             and forget the node without it",
        );
    }
    if let Some(obstacle) = &stakes.obstacle {
        return refused(format!(
            "nothing was changed, because a member that may have the newest copies does not answer \
             ({obstacle}). Try again"
        ));
    }
    let changes: Vec<PartitionChange> = map
        .iter()
        .filter_map(|(partition, assignment)| {
            let op = stakes.copies.get(&partition)?.adoption(map);
            Some(PartitionChange { partition, expected: assignment.epoch, op })
        })
        .collect();
    if !changes.is_empty() {
        leave::change_members(core, MapCommand::Changes(changes)).await?;
        core.events.warn(format!("{} continue from an older copy, as an operator chose", stakes.with_copy()));
    }
    Ok(())
}
