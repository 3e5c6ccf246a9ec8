//! `on-last-copy-lost`: records each node's setting in the map; the leader finds older copies of lost data.

use cluster::{ClusterMap, FeatureLevel, LastCopyPolicy, MapCommand, Member, PartitionChange, PartitionOp};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Epoch, MapVersion, Mono, NodeId, PartitionId, Seq};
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
        }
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
    if lost > 0 {
        let next = match map.last_copy_policy() {
            LastCopyPolicy::Wait => {
                "they are not served until on-last-copy-lost is older-copy or empty on every node"
            }
            _ => "searching for older copies",
        };
        core.events.error(format!("the last in-sync copy of {lost} partitions is lost; {next}"));
    }
    if adopted > 0 {
        core.events
            .error(format!("{adopted} partitions continue from an older copy: their latest writes are lost"));
    }
    if emptied > 0 {
        core.events.error(begin_empty(emptied));
    }
}

/// Runs for as long as the node does.
pub(super) async fn run(core: Arc<Core>) {
    let mut lost_since: Option<Mono> = None;
    loop {
        sleep(PERIOD).await;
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
/// it begins empty, once no member is down or the leader `has_waited` for them.
async fn adopt_older_copies(core: &Arc<Core>, map: &ClusterMap, has_waited: bool) -> Result<(), RoundError> {
    let Survey { newest, obstacle } = survey_copies(core, map).await;
    if let Some(obstacle) = obstacle {
        return Err(obstacle);
    }
    let may_begin_empty =
        has_waited || map.members.values().all(|member| member.is_alive() || member.is_witness());
    let desired = map.desired();
    let mut changes = Vec::new();
    for ((partition, assignment), owners) in
        map.iter().zip(desired.iter()).filter(|((_, assignment), _)| assignment.is_lost)
    {
        let adopt = newest.get(&partition).map(|copy| copy.adoption(map));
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
