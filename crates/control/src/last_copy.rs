//! `on-last-copy-lost`: records each node's setting in the map; the leader finds older copies of lost data.

use cluster::{ClusterMap, FeatureLevel, LastCopyPolicy, MapCommand, Member, PartitionChange, PartitionOp};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Epoch, MapVersion, Mono, NodeId, PartitionId, Seq, planted};
use tokio::time::sleep;

use super::core::Core;
use super::error::RoundError;
use super::rpc::{Answer, OlderCopy, Request};
use crate::{relay, settings};

/// Interval between checks of the setting and of lost partitions.
const PERIOD: Duration = Duration::from_millis(100);
/// Longest wait for a proposal, or for a member's answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a partition of which no living member has a copy waits for members that are down.
const ABSENT_MAX: Duration = Duration::from_secs(30);

/// The newest older copy of a partition, and the process that has it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct NewestCopy {
    /// Epoch and counter of its last record. It comes first, to order copies by it.
    last: (Epoch, u64),
    pub(super) node: NodeId,
    incarnation: u64,
}

impl NewestCopy {
    /// Whether it has records after this one.
    pub(super) fn is_beyond(&self, end: Seq) -> bool {
        self.last > (end.epoch, end.counter)
    }

    /// Whether its process is a living member.
    pub(super) fn is_registered(&self, map: &ClusterMap) -> bool {
        map.member(self.node)
            .is_some_and(|member| member.is_alive() && member.incarnation == self.incarnation)
    }

    /// The change that makes its partition continue with it.
    pub(super) fn adoption(&self, map: &ClusterMap) -> PartitionOp {
        let (epoch, counter) = self.last;
        let end = (map.feature_level() >= FeatureLevel::V0_3).then_some(Seq { epoch, counter });
        PartitionOp::Adopt { primary: self.node, incarnation: self.incarnation, end }
    }
}

/// What the living members have told of their older copies.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) newest: BTreeMap<PartitionId, NewestCopy>,
    /// The partitions that a member has told of which the last save counts on for them.
    saved: BTreeSet<PartitionId>,
    /// Why a member has not told its copies, if one has not.
    pub(super) obstacle: Option<RoundError>,
}

impl Survey {
    /// Takes the copies of one process, but for those of a partition that has begun anew since.
    pub(super) fn add(&mut self, map: &ClusterMap, node: NodeId, incarnation: u64, copies: &[OlderCopy]) {
        let is_current =
            |copy: &&OlderCopy| map.assignment(copy.partition).is_some_and(|it| it.born == copy.born);
        for copy in copies.iter().filter(is_current) {
            let offer = NewestCopy { last: copy.last, node, incarnation };
            let best = self.newest.entry(copy.partition).or_insert(offer);
            *best = offer.max(*best);
            if map.saves().part_of(node).is_some_and(|part| part.partitions.contains(&copy.partition)) {
                self.saved.insert(copy.partition);
            }
        }
    }

    /// Whether only members that are down have the partition as it was last saved.
    fn awaits_snapshot(&self, map: &ClusterMap, partition: PartitionId) -> bool {
        let is_down = |node| map.member(node).is_some_and(|member| !member.is_alive());
        !self.saved.contains(&partition)
            && map.saves().holders_of(partition).any(is_down)
            && !planted("do-without-the-saved-copy")
    }
}

/// The event for partitions that begin empty.
pub(super) fn begin_empty(partitions: usize) -> String {
    format!("the last copy of {partitions} partitions is lost; they restart empty")
}

/// Reports what has become of partitions without an in-sync copy since the map `before`.
pub(super) fn tell(core: &Core, before: &ClusterMap, map: &ClusterMap) {
    let mut lost = 0;
    let mut adopted = 0;
    let mut emptied = 0;
    for (old, new) in before.assignments.iter().zip(&map.assignments) {
        lost += usize::from(new.is_lost && !old.is_lost);
        adopted += usize::from(old.is_lost && !new.is_lost && new.born == old.born);
        emptied += usize::from((old.primary.is_some() || old.is_lost) && new.born != old.born);
    }
    tell_lost(core, map, lost);
    if adopted > 0 {
        core.events
            .error(format!("{adopted} partitions continue from an older copy: their latest writes are lost"));
    }
    if emptied > 0 {
        core.events.error(begin_empty(emptied));
    }
}

/// Reports what happens next to so many lost partitions, if there are any.
pub(super) fn tell_lost(core: &Core, map: &ClusterMap, lost: usize) {
    if lost > 0 {
        let next = match map.last_copy_policy() {
            LastCopyPolicy::Wait => {
                "they are not served until on-last-copy-lost is older-copy or empty on every node"
            }
            _ if map.saves().has_parts() => {
                "they continue from the last save, once a node that has it is up. To do without such a node, forget it"
            }
            _ => "searching for older copies",
        };
        core.events.error(format!("the last in-sync copy of {lost} partitions is lost; {next}"));
    }
}

/// Runs for as long as the node does.
pub(super) async fn run(core: Arc<Core>) {
    let mut lost_since: Option<Mono> = None;
    loop {
        sleep(core.until_next(PERIOD)).await;
        let map = core.raft.map();
        if !core.is_registered(&map) {
            continue;
        }
        let node = core.me.node;
        let policy = core.plane.last_copy_policy();
        if policy != map.last_copy_policy_of(node)
            && let Err(obstacle) = relay::ask_leader(
                &core,
                Request::Propose(MapCommand::SetLastCopyPolicy { node, policy }),
                PATIENCE,
            )
            .await
        {
            tracing::debug!(%obstacle, "on-last-copy-lost is not recorded yet");
        }
        let looks = map.last_copy_policy() == LastCopyPolicy::OlderCopy
            && map.assignments.iter().any(|assignment| assignment.is_lost);
        if !looks || core.raft.leadership().is_none() {
            lost_since = None;
            continue;
        }
        let now = core.clock.mono();
        let has_waited = now.since(*lost_since.get_or_insert(now)) > ABSENT_MAX;
        if map.known_desired().is_some()
            && let Err(obstacle) = adopt_older_copies(&core, &map, has_waited).await
        {
            tracing::debug!(%obstacle, "older copies are not known yet");
        }
    }
}

/// Answers [`Request::OlderCopies`].
pub(super) async fn older_copies(core: &Core, version: MapVersion) -> Answer {
    if !settings::await_map(core, version).await {
        return Answer::Busy;
    }
    // A process that asks to register is asked for version 0, and has no map to search by.
    if version > MapVersion(0) && !core.off_thread(|plane| plane.restore_unavailable()).await {
        return Answer::Busy;
    }
    let (copies, log_end) = core.off_thread(|plane| (plane.older_copies(), plane.log_end())).await;
    let map = core.raft.map();
    let is_in_sync = |id| map.assignment(id).is_some_and(|it| it.in_sync.contains(&core.me.node));
    let copies =
        copies.into_iter().filter(|(id, ..)| is_in_sync(*id) || !core.plane.begins_in_void_cut(*id, &map));
    let copies =
        copies.map(|(partition, born, last)| OlderCopy { partition, born, last: (last.epoch, last.counter) });
    Answer::OlderCopies { incarnation: core.me.incarnation, copies: copies.collect(), log_end }
}

/// Asks a member, which may be this node.
pub(super) async fn ask_member(core: &Arc<Core>, member: &Member, request: &Request) -> io::Result<Answer> {
    match member.node == core.me.node {
        true => Ok(relay::serve(core, core.myself(), request.clone()).await),
        false => core.peers.ask(core.target_of(member.node, member.http), request, PATIENCE).await,
    }
}

/// Asks all living members for their older copies.
pub(super) async fn survey_copies(core: &Arc<Core>, map: &ClusterMap) -> Survey {
    let mut survey = Survey::default();
    let request = Request::OlderCopies(map.version);
    for member in map.members.values().filter(|member| member.is_alive() && !member.is_witness()) {
        let (incarnation, copies) = match ask_member(core, member, &request).await {
            Ok(Answer::OlderCopies { incarnation, copies, .. }) => (incarnation, copies),
            Ok(_) => {
                survey.obstacle = Some(RoundError::MapLags(member.name.clone()));
                continue;
            }
            Err(error) => {
                survey.obstacle = Some(RoundError::Unreachable(member.name.clone(), error));
                continue;
            }
        };
        survey.add(map, member.node, incarnation, &copies);
    }
    survey
}

/// As the leader: gives each lost partition to the living member with its newest copy. If there is none
/// it begins empty, once no member is down or the leader `has_waited` for them. Members that alone have it as
/// it was last saved are waited for until they are back or forgotten.
async fn adopt_older_copies(core: &Arc<Core>, map: &ClusterMap, has_waited: bool) -> Result<(), RoundError> {
    let mut survey = survey_copies(core, map).await;
    if let Some(obstacle) = survey.obstacle.take() {
        return Err(obstacle);
    }
    let may_begin_empty =
        has_waited || map.members.values().all(|member| member.is_alive() || member.is_witness());
    let desired = map.desired();
    let mut changes = Vec::new();
    for ((partition, assignment), owners) in
        map.iter().zip(desired.iter()).filter(|((_, assignment), _)| assignment.is_lost)
    {
        if survey.awaits_snapshot(map, partition) {
            continue;
        }
        let adopt = survey.newest.get(&partition).map(|copy| copy.adoption(map));
        let assign =
            owners.first().filter(|_| may_begin_empty).map(|&primary| PartitionOp::Assign { primary });
        changes.extend(adopt.or(assign).map(|op| PartitionChange {
            partition,
            expected: assignment.epoch,
            op,
        }));
    }
    if changes.is_empty() {
        return Err(RoundError::MemberDown);
    }
    core.raft.propose(MapCommand::Changes(changes)).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::member;
    use cluster::map::SaveCommand;

    const PARTITION: PartitionId = PartitionId(0);

    /// Node 1 has saved the partition and is down; node 2 offers an older copy.
    fn waits(change: impl FnOnce(&mut ClusterMap, &mut Survey, &[OlderCopy])) -> bool {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(7, 1, 2));
        map.apply(&MapCommand::Register { member: member(NodeId(1)) });
        map.apply(&MapCommand::Save(SaveCommand::SavedAlone { node: NodeId(1) }));
        map.apply(&MapCommand::Register { member: member(NodeId(2)) });
        map.apply(&MapCommand::NodesDown(vec![(NodeId(1), 1)]));
        let copies = [OlderCopy { partition: PARTITION, born: map.assignments[0].born, last: (Epoch(1), 1) }];
        let mut survey = Survey::default();
        survey.add(&map, NodeId(2), 1, &copies);
        change(&mut map, &mut survey, &copies);
        survey.awaits_snapshot(&map, PARTITION)
    }

    #[test]
    fn a_lost_partition_waits_until_the_node_that_has_saved_it_is_back_or_forgotten() {
        assert!(waits(|_, _, _| {}));
        assert!(!waits(|map, survey, copies| survey.add(map, NodeId(1), 2, copies)));
        assert!(!waits(|map, _, _| drop(map.apply(&MapCommand::Forget { node: NodeId(1) }))));
        assert!(stdx::planted::fails_with("do-without-the-saved-copy", || assert!(waits(|_, _, _| {}))));
    }
}
