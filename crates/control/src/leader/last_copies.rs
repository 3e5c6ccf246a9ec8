//! A returning node has the only in-sync copy of a partition, but its disk may be old or its log cut short.
//!
//! A member that left the in-sync set earlier may then have more. So the leader asks all members where their
//! copies end, and gives the partition to one that is further by epoch and sequence.
//!
//! A deposed primary is further too if its successor has logged nothing at all. Its extra writes were in doubt,
//! and take effect late, as they can after two failovers. A successor that has decided against them, by a vote
//! or a delete, has logged that in its own epoch.

use cluster::raft::LATE_START_MAX;
use cluster::{ClusterMap, MapCommand, Member, PartitionChange};
use std::io;
use std::time::Duration;
use stdx::{MapVersion, NodeId};
use tokio::task::JoinSet;

use super::admission::POSITIONS_TIMEOUT;
use super::report;
use crate::core::Core;
use crate::last_copy;
use crate::last_copy::{NewestCopy, Survey};
use crate::rpc::{Answer, Request};

/// Longest wait until the node is failed over and the member with the better copy has registered. Two members
/// may each have a better copy of the other's partition.
const ADOPTION_MAX: Duration = Duration::from_secs(10);

/// Takes the next step for the last copies of a returning member, if it has any.
pub(super) async fn compare_last_copies(core: &Core, term: u64, member: &Member) {
    let mut pending = None;
    report(core, term, |leader_term| pending = leader_term.returning.last_copies_of(member.node));
    let Some((ends, since)) = pending else { return };
    let map = core.raft.map();
    let (survey, is_complete) = survey_others(core, term, &map, member.node).await;
    let better = ends.iter().filter_map(|(partition, end)| {
        let assignment = map.assignment(*partition).filter(|held| held.in_sync == [member.node])?;
        let copy = survey.newest.get(partition).filter(|copy| copy.is_beyond(*end))?;
        Some((
            copy,
            PartitionChange { partition: *partition, expected: assignment.epoch, op: copy.adoption(&map) },
        ))
    });
    let (copies, changes): (Vec<&NewestCopy>, Vec<PartitionChange>) = better.unzip();
    let waited = core.clock.mono().since(since);
    if !is_complete && waited < LATE_START_MAX {
        return;
    }
    let finding =
        format!("{} is back with less of {} partitions than other nodes have", member.name, changes.len());
    if changes.is_empty() || waited > ADOPTION_MAX {
        if !changes.is_empty() {
            core.events.error(format!("{finding}, which could not take over: their latest writes are lost"));
        }
        return report(core, term, |leader_term| leader_term.returning.accept_last_copies(member.node));
    }
    if !map.is_alive(member.node) && copies.iter().all(|copy| copy.is_registered(&map)) {
        match core.raft.propose(MapCommand::Changes(changes)).await {
            Ok(_) => {
                core.events.warn(format!("{finding}: they continue there, without writes that only it had"));
            }
            Err(error) => tracing::debug!(%error, "better copies are not adopted yet"),
        }
    }
}

/// The older copies of all members but one, registered or not, and whether all of them have answered.
async fn survey_others(core: &Core, term: u64, map: &ClusterMap, except: NodeId) -> (Survey, bool) {
    let mut asked = JoinSet::new();
    let mut answers = Vec::new();
    for member in map.members.values().filter(|member| member.node != except && !member.is_witness()) {
        let node = member.node;
        if node == core.me.node {
            answers.push((node, Ok(last_copy::older_copies(core, MapVersion(0)).await)));
            continue;
        }
        let target = core.target_of(node, member.http);
        let timeout = POSITIONS_TIMEOUT + core.round_trip();
        let answer = core.peers.ask(target, &Request::OlderCopies(MapVersion(0)), timeout);
        asked.spawn(async move { (node, answer.await) });
    }
    answers.extend(asked.join_all().await);
    let mut survey = Survey::default();
    let mut is_complete = true;
    for (node, answer) in answers {
        if let Ok(Answer::OlderCopies { incarnation, copies, .. }) = &answer {
            survey.add(map, node, *incarnation, copies);
            continue;
        }
        is_complete = false;
        if answer.is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) {
            report(core, term, |leader_term| leader_term.returning.note_loading(node, core.clock.mono()));
        }
    }
    (survey, is_complete)
}
