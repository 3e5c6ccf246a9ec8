//! Chooses the voters: one voter in a cluster of one or two, three from three members on, five from five.
//!
//! Voters change far more slowly than partition owners. A voter that is down keeps its vote for half a
//! minute: it usually returns, and each change is itself a risk. One that leaves is replaced at once. So is
//! one whose name or address another member has taken, as soon as another can vote: it has lost its disk and
//! will not return under its old id. The count stays odd, as an even one needs a larger quorum and survives
//! no more failures. Five become three once only three members are up, so that one more may fail. A witness
//! is preferred to any other candidate, but is never left as the only voter.

use crate::{ClusterMap, Member, MemberState};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::NodeId;

/// What the choice is made from.
pub(super) struct Situation<'a, F> {
    /// The latest map.
    pub(super) map: &'a ClusterMap,
    /// The current leader.
    pub(super) leader: u64,
    /// The current voters.
    pub(super) voters: &'a BTreeSet<u64>,
    /// Nodes that have nearly all of the log.
    pub(super) caught_up: &'a BTreeSet<u64>,
    /// How long a member has been down or silent; `None` if it is there.
    pub(super) down_for: F,
    /// How long a voter may be down before it is replaced.
    pub(super) replace_after: Duration,
}

/// Voters wanted in a cluster of this many members.
fn voters_wanted(members: usize) -> usize {
    match members {
        0..=2 => 1,
        3..=4 => 3,
        _ => 5,
    }
}

/// The voters that there should be.
pub(super) fn choose<F: Fn(NodeId) -> Option<Duration>>(situation: &Situation<'_, F>) -> BTreeSet<u64> {
    let Situation { map, leader, voters, caught_up, .. } = situation;
    let state = |id: u64| map.member(NodeId(id)).map(|member| member.state);
    let is_expected = |member: &&Member| member.state != MemberState::Leaving && !has_successor(map, member);
    let expected = || map.members.values().filter(is_expected);
    // Members that are down count, as they may return; but five voters need four of them to survive a failure.
    let size = match expected().filter(|member| member.is_alive()).count() {
        0..=3 => voters_wanted(expected().count()).min(3),
        _ => voters_wanted(expected().count()),
    };
    let stays = |id: &&u64| matches!(state(**id), Some(MemberState::Up | MemberState::Down));
    let mut chosen: BTreeSet<u64> = voters.iter().filter(stays).copied().collect();
    let down_for = |id: &u64| (situation.down_for)(NodeId(*id));
    let is_down = |id: &u64| state(*id) == Some(MemberState::Down) || down_for(id).is_some();
    let can_vote = |id: &&u64| state(**id) == Some(MemberState::Up) && !is_down(id) && !voters.contains(*id);
    let mut candidates: Vec<u64> = caught_up.iter().filter(can_vote).copied().collect();

    let is_overdue = |id: &u64| {
        down_for(id).is_some_and(|down| down >= situation.replace_after)
            || map.member(NodeId(*id)).is_some_and(|member| has_successor(map, member))
    };
    for overdue in chosen.clone().into_iter().filter(is_overdue) {
        if let Some(candidate) = take_best(map, &chosen, &mut candidates) {
            chosen.remove(&overdue);
            chosen.insert(candidate);
        }
    }
    let kept = chosen.len();
    while chosen.len() < size {
        let Some(candidate) = take_best(map, &chosen, &mut candidates) else { break };
        chosen.insert(candidate);
    }
    let excess = |chosen: &BTreeSet<u64>| chosen.len() > size || chosen.len().is_multiple_of(2);
    while chosen.len() > 1 && excess(&chosen) {
        let added = |id: &u64| !voters.contains(id) && chosen.len() > kept;
        let misfit = |id: &u64| is_witness(map, *id) == (size == 1);
        let rank =
            |id: &u64| (added(id), is_down(id), (size == 1 || added(id)) && misfit(id), id != leader, *id);
        let worst = chosen.iter().copied().max_by_key(rank);
        chosen.remove(&worst.expect("more than one is chosen"));
    }
    // Without a live majority, the new voters could never commit another change.
    let present = chosen.iter().filter(|id| !is_down(id)).count();
    if 2 * present > chosen.len() { chosen } else { (*voters).clone() }
}

/// Whether the member is down and another one has its name, or listens where it did.
fn has_successor(map: &ClusterMap, gone: &Member) -> bool {
    let succeeds = |member: &Member| member.is_alive() && member.gossip == gone.gossip;
    map.is_replaced(gone) || (!gone.is_alive() && map.members.values().any(succeeds))
}

fn is_witness(map: &ClusterMap, id: u64) -> bool {
    map.member(NodeId(id)).is_some_and(Member::is_witness)
}

/// A witness, or else the candidate whose zone has the fewest voters.
fn take_best(map: &ClusterMap, chosen: &BTreeSet<u64>, candidates: &mut Vec<u64>) -> Option<u64> {
    let zone = |id: u64| map.member(NodeId(id)).and_then(|member| member.zone.as_deref());
    let mut taken: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    for id in chosen {
        *taken.entry(zone(*id)).or_default() += 1;
    }
    let count = |id: u64| taken.get(&zone(id)).copied().unwrap_or(0);
    let rank = |id: u64| (!is_witness(map, id), count(id), id);
    let best = (0..candidates.len()).min_by_key(|index| rank(candidates[*index]))?;
    Some(candidates.remove(best))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::MapCommand;
    use std::net::SocketAddr;

    /// Members by state: `u` up, `w` a witness that is up, `s` up and silent, `d` down, `D` down for long,
    /// `g` and `n` down and the last one has its address or name, `l` leaving; numbered from 1.
    fn check(states: &str, voters: &[u64], caught_up: &[u64], leader: u64, expect: &[u64]) {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 1, 1));
        for (id, state) in (1..).zip(states.chars()).filter(|(_, state)| *state != '-') {
            let port = if state == 'g' { states.len() } else { id as usize };
            let address = SocketAddr::from(([127, 0, 0, 1], port as u16));
            let member = Member {
                node: NodeId(id),
                incarnation: 1,
                name: format!("n{}", if state == 'n' { states.len() } else { id as usize }),
                zone: None,
                weight: u32::from(state != 'w'),
                resp: address,
                http: address,
                gossip: address,
                state: MemberState::Up,
                recovered: Vec::new(),
                restart: crate::map::Restart::default(),
            };
            map.apply(&MapCommand::Register { member });
            match state {
                'u' | 'w' | 's' => continue,
                'l' => map.apply(&MapCommand::Leave { node: NodeId(id) }),
                _ => map.apply(&MapCommand::NodesDown(vec![(NodeId(id), 1)])),
            };
        }
        let down_for = |node: NodeId| {
            let state = states.chars().nth(node.0 as usize - 1).filter(|state| "sdDgn".contains(*state));
            state.map(|state| Duration::from_secs(if state == 'D' { 60 } else { 1 }))
        };
        let chosen = choose(&Situation {
            map: &map,
            leader,
            voters: &voters.iter().copied().collect(),
            caught_up: &caught_up.iter().copied().collect(),
            down_for,
            replace_after: Duration::from_secs(30),
        });
        assert_eq!(chosen.into_iter().collect::<Vec<_>>(), expect, "{states} {voters:?} {caught_up:?}");
    }

    #[test]
    fn grows_to_odd_numbers_only() {
        check("u", &[1], &[1], 1, &[1]);
        check("uu", &[1], &[1, 2], 1, &[1]);
        check("uuu", &[1], &[1, 2], 1, &[1]);
        check("uuu", &[1], &[1, 2, 3], 1, &[1, 2, 3]);
        check("uud", &[1], &[1, 2], 1, &[1]);
        check("uuuuu", &[1, 2, 3], &[1, 2, 3, 4], 1, &[1, 2, 3]);
        check("uuuuu", &[1, 2, 3], &[1, 2, 3, 4, 5], 1, &[1, 2, 3, 4, 5]);
        check("uuuuuuu", &[1], &[1, 2, 3, 4, 5, 6, 7], 1, &[1, 2, 3, 4, 5]);
    }

    #[test]
    fn a_voter_that_is_down_is_replaced_slowly() {
        check("uduu", &[1, 2, 3], &[1, 3, 4], 1, &[1, 2, 3]);
        check("uDuu", &[1, 2, 3], &[1, 3, 4], 1, &[1, 3, 4]);
        check("uDuu", &[1, 2, 3], &[1, 3], 1, &[1, 2, 3]);
        check("uDu", &[1, 2, 3], &[1, 3], 1, &[1, 2, 3]);
        check("DDuuu", &[1, 2, 3], &[3, 4, 5], 3, &[3, 4, 5]);
    }

    #[test]
    fn one_that_has_lost_its_disk_is_replaced_at_once() {
        check("uguu", &[1, 2, 3], &[1, 3, 4], 1, &[1, 3, 4]);
        check("uguu", &[1, 2, 3], &[1, 3], 1, &[1, 2, 3]);
        check("gugguuu", &[1, 2, 5], &[2, 5, 6, 7], 2, &[2, 5, 6]);
    }

    #[test]
    fn a_namesake_takes_the_vote_at_once() {
        check("unuu", &[1, 2, 3], &[1, 3, 4], 1, &[1, 3, 4]);
        check("unuu", &[1, 2, 3], &[1, 3], 1, &[1, 2, 3]);
    }

    #[test]
    fn five_become_three_when_two_are_down() {
        check("uuuud", &[1, 2, 3, 4, 5], &[1, 2, 3, 4], 1, &[1, 2, 3, 4, 5]);
        check("uduud", &[1, 2, 3, 4, 5], &[1, 3, 4], 1, &[1, 3, 4]);
        check("uDuDD", &[1, 3, 4], &[1, 3], 1, &[1, 3, 4]);
    }

    #[test]
    fn votes_are_not_left_to_absent_members() {
        check("sulu", &[1, 3, 4], &[1, 2, 3, 4], 4, &[1, 2, 4]);
        check("sluul", &[1, 4, 5], &[1, 4, 5], 5, &[4]);
        check("sll", &[1, 2, 3], &[2, 3], 3, &[1, 2, 3]);
    }

    #[test]
    fn a_witness_is_taken_first() {
        check("uuw", &[1], &[1, 2, 3], 1, &[1, 2, 3]);
        check("uuuw", &[1], &[1, 2, 3, 4], 1, &[1, 2, 4]);
        check("uDuuw", &[1, 2, 3], &[1, 3, 4, 5], 1, &[1, 3, 5]);
        check("uwl", &[1, 2, 3], &[1, 2, 3], 2, &[1]);
    }

    #[test]
    fn one_that_leaves_is_replaced_at_once() {
        check("luuu", &[1, 2, 3], &[1, 2, 3, 4], 1, &[2, 3, 4]);
        check("-uuu", &[1, 2, 3], &[1, 2, 3, 4], 1, &[2, 3, 4]);
        check("luu", &[1, 2, 3], &[1, 2, 3], 1, &[2]);
        check("uul", &[1, 2, 3], &[1, 2, 3], 2, &[2]);
        check("l", &[1], &[1], 1, &[1]);
        check("lu", &[1], &[1, 2], 1, &[2]);
        check("lu", &[1], &[1], 1, &[1]);
        check("uuuul", &[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], 4, &[1, 2, 4]);
    }
}
