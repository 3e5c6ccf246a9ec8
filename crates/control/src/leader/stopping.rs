//! Members that stop on purpose, one after the other or at the same moment.
//!
//! Each may go once others have a copy of all that it has. Two that hold the same partition would count on
//! each other, and it would end with them: so the leader lets one go and the other wait for new copies.
//!
//! A stop that ends the quorum ends the service too. Taking that member out of the in-sync sets would gain
//! nothing, and leave all data to one disk. So if it keeps its data it stays in sync, as after a power
//! failure, and so do all that stop after it. It first waits until every partition has two copies.
//!
//! Such members exit one after the other, so the quorum outlasts the first of them. The leader fails no member
//! over meanwhile. Each repeats that it is stopping, so that a new leader knows it too.

use cluster::{Assignment, ClusterMap, Member};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId, planted};

/// A member that may stop but is still running after this long is assumed to stay.
const GOES_WITHIN: Duration = Duration::from_secs(20);
/// A member that an earlier leader has allowed to stop has said goodbye, or is overdue, after this long.
const EARLIER_STOPS_END_WITHIN: Duration = Duration::from_secs(2);
/// After this long a new leader has heard from all members that are stopping, and misses those that have exited.
const NOTICES_ARRIVE_WITHIN: Duration = Duration::from_millis(700);
/// A member that waits for permission repeats its request well within this time.
const ASKS_WITHIN: Duration = Duration::from_millis(200);
/// A member that has not repeated for this long that it is stopping has exited.
const EXITS_WITHIN: Duration = Duration::from_secs(1);

/// The members that stop.
#[derive(Default)]
pub(super) struct Stopping {
    /// Those that may, with incarnation and time.
    allowed: BTreeMap<NodeId, (u64, Mono)>,
    /// When those that keep their data have last asked.
    asked_at: BTreeMap<NodeId, Mono>,
    /// The incarnations whose copies go with them: they have no log, or are being marked down.
    departed: BTreeMap<NodeId, u64>,
}

/// The members as the leader sees them.
pub(super) struct Presence<'a> {
    pub(super) map: &'a ClusterMap,
    pub(super) voters: &'a [NodeId],
    /// Members whose renewal is overdue.
    pub(super) silent: &'a [NodeId],
    /// How long the leader has led.
    pub(super) led_for: Duration,
}

impl Presence<'_> {
    /// Whether the members that an earlier leader has allowed to stop have had time to say so.
    pub(super) fn knows_all_stops(&self) -> bool {
        self.led_for >= NOTICES_ARRIVE_WITHIN
    }
}

impl Stopping {
    /// Whether a member that is stopping may still be running.
    pub(super) fn has_recent(&self, now: Mono) -> bool {
        self.allowed.values().any(|(_, at)| now.since(*at) < EXITS_WITHIN)
    }

    /// Like [`Stopping::may_go`], for a member that keeps its data on disk.
    pub(super) fn may_go_with_data(&mut self, presence: &Presence<'_>, node: NodeId, now: Mono) -> bool {
        self.asked_at.insert(node, now);
        if self.may_go_together(presence, now) {
            return true;
        }
        let map = presence.map;
        let staying = self.staying(presence, now);
        let holders = map.holders().iter().filter(|member| staying.contains(&member.node)).count();
        let wanted = holders.min(usize::from(map.replication_factor)).min(2);
        let is_short = |held: &Assignment| {
            let copies = held.in_sync.iter().filter(|holder| staying.contains(holder)).count();
            // Nothing can be copied from members that are down.
            copies < wanted && held.primary.is_some_and(|primary| map.is_alive(primary))
        };
        let must_wait = map.assignments.iter().any(is_short);
        if has_quorum(presence.voters, |voter| *voter != node && staying.contains(voter)) {
            // A new leader does not know who else was allowed to stop, so this stop may end the quorum too.
            let is_certain = presence.led_for >= EARLIER_STOPS_END_WITHIN;
            return (is_certain || !must_wait) && self.may_go(map, node, now);
        }
        // Once the quorum is going, no copy can be completed.
        let may_go = !must_wait || !self.leaves_a_quorum(presence, now);
        if may_go {
            self.note(map, node, now);
        }
        may_go
    }

    /// Lets all members go that are asking, if they end the quorum and every partition has two copies that
    /// will then stay in sync. No new copy is needed, for which there may be no memory.
    fn may_go_together(&mut self, presence: &Presence<'_>, now: Mono) -> bool {
        let Presence { map, voters, silent, .. } = *presence;
        self.asked_at.retain(|_, at| now.since(*at) < ASKS_WITHIN);
        let staying = self.staying(presence, now);
        let is_kept = |node: &&NodeId| {
            let member = map.member(**node).filter(|member| member.is_alive() && !silent.contains(node));
            member.is_some_and(|member| self.departed.get(node) != Some(&member.incarnation))
        };
        let may_go =
            !has_quorum(voters, |voter| staying.contains(voter) && !self.asked_at.contains_key(voter))
                && map.assignments.iter().all(|held| held.in_sync.iter().filter(is_kept).count() >= 2);
        if may_go {
            std::mem::take(&mut self.asked_at).into_keys().for_each(|node| self.note(map, node, now));
        }
        may_go
    }

    /// Notes that a member's copies will not stay in sync.
    pub(super) fn note_departure(&mut self, map: &ClusterMap, node: NodeId) {
        self.departed.extend(map.member(node).map(|member| (node, member.incarnation)));
    }

    /// Notes that a member has stopped serving. Returns whether the cluster goes on without it.
    pub(super) fn goes_on_without(&mut self, presence: &Presence<'_>, node: NodeId, now: Mono) -> bool {
        self.note(presence.map, node, now);
        self.leaves_a_quorum(presence, now) || planted("leave-all-to-the-last-to-stop")
    }

    /// Whether a majority of the voters serves and has not been allowed to stop.
    pub(super) fn leaves_a_quorum(&self, presence: &Presence<'_>, now: Mono) -> bool {
        let staying = self.staying(presence, now);
        has_quorum(presence.voters, |voter| staying.contains(voter))
    }

    /// Notes that a member is stopping.
    pub(super) fn note(&mut self, map: &ClusterMap, node: NodeId, now: Mono) {
        self.allowed.extend(map.member(node).map(|member| (node, (member.incarnation, now))));
    }

    /// The members that serve and have not been allowed to stop.
    fn staying(&self, presence: &Presence<'_>, now: Mono) -> BTreeSet<NodeId> {
        let is_going = |member: &Member| {
            let allowed = self.allowed.get(&member.node);
            allowed.is_some_and(|(of, at)| *of == member.incarnation && now.since(*at) < GOES_WITHIN)
        };
        let stays = |member: &&Member| {
            member.is_alive() && !is_going(member) && !presence.silent.contains(&member.node)
        };
        presence.map.members.values().filter(stays).map(|member| member.node).collect()
    }

    /// Whether a member may stop now: it holds no last copy, or no other member could take one.
    pub(super) fn may_go(&mut self, map: &ClusterMap, node: NodeId, now: Mono) -> bool {
        if map.member(node).is_none() {
            return true;
        }
        self.allowed.retain(|_, (_, at)| now.since(*at) < GOES_WITHIN);
        let is_going =
            |other: &Member| self.allowed.get(&other.node).is_some_and(|(of, _)| *of == other.incarnation);
        let stays = |other: &NodeId| {
            *other != node && map.is_alive(*other) && map.member(*other).is_some_and(|other| !is_going(other))
        };
        let is_last = |held: &Assignment| held.in_sync.contains(&node) && !held.in_sync.iter().any(&stays);
        let takes = |other: &NodeId| stays(other) && map.may_hold(*other) && !map.draining.contains(other);
        let can_take = map.members.keys().any(takes);
        let may_go = !can_take || map.replication_factor < 2 || !map.assignments.iter().any(is_last);
        if may_go {
            self.note(map, node, now);
        }
        may_go
    }
}

fn has_quorum(voters: &[NodeId], is_there: impl Fn(&NodeId) -> bool) -> bool {
    2 * voters.iter().filter(|voter| is_there(voter)).count() > voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::leader_term::tests::member;
    use cluster::MapCommand;

    #[test]
    fn the_stop_that_ends_the_quorum_waits_for_two_copies_and_stays_in_sync() {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 1, 2));
        let voters = [1, 2, 3, 4, 5].map(NodeId);
        let [one, two, three, four, five] = voters;
        for node in voters {
            map.apply(&MapCommand::Register { member: member(node) });
        }
        (map.assignments[0].primary, map.assignments[0].in_sync) = (Some(four), vec![four, one]);
        let (mut stopping, now) = (Stopping::default(), Mono::default());
        let led_for = EARLIER_STOPS_END_WITHIN;
        let presence = Presence { map: &map, voters: &voters, silent: &[], led_for };
        for node in [one, two] {
            assert!(stopping.may_go_with_data(&presence, node, now));
            assert!(stopping.goes_on_without(&presence, node, now));
            stopping.note_departure(&map, node);
        }
        assert!(!stopping.may_go_with_data(&presence, three, now), "only one copy would be in sync");
        map.assignments[0].in_sync = vec![four, five];
        let presence = Presence { map: &map, voters: &voters, silent: &[], led_for };
        for node in [three, four, five] {
            assert!(stopping.may_go_with_data(&presence, node, now));
            assert!(!stopping.goes_on_without(&presence, node, now));
        }
        let presence = Presence { map: &map, voters: &voters, silent: &[four, five], led_for };
        assert!(!Stopping::default().goes_on_without(&presence, one, now), "two have crashed");

        map.assignments[0].in_sync = vec![four];
        let presence = Presence { map: &map, voters: &voters, silent: &[], led_for };
        assert!(Stopping::default().may_go_with_data(&presence, one, now), "the quorum goes on");
        let presence = Presence { led_for: Duration::ZERO, ..presence };
        assert!(!Stopping::default().may_go_with_data(&presence, one, now), "others may be going");
    }

    #[test]
    fn members_that_end_the_quorum_together_need_no_new_copies() {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 2, 2));
        let voters = [1, 2, 3, 4, 5].map(NodeId);
        let [one, two, three, ..] = voters;
        for node in voters {
            map.apply(&MapCommand::Register { member: member(node) });
        }
        for (held, replica) in map.assignments.iter_mut().zip([two, three]) {
            (held.primary, held.in_sync) = (Some(one), vec![one, replica]);
        }
        let (mut stopping, now) = (Stopping::default(), Mono::default());
        let presence =
            Presence { map: &map, voters: &voters, silent: &[], led_for: EARLIER_STOPS_END_WITHIN };
        let answers = [one, two, three, two].map(|node| stopping.may_go_with_data(&presence, node, now));
        assert_eq!(answers, [true, false, true, true]);
        assert!(!stopping.goes_on_without(&presence, one, now), "the first stays in sync too");
    }

    #[test]
    fn two_that_count_on_each_other_do_not_go_together() {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 2, 2));
        let [one, two, three, four] = [1, 2, 3, 4].map(NodeId);
        for node in [one, two, three, four] {
            map.apply(&MapCommand::Register { member: member(node) });
        }
        (map.assignments[0].in_sync, map.assignments[1].in_sync) = (vec![one, two], vec![two, three]);
        let (mut stopping, now) = (Stopping::default(), Mono::default());
        assert!(stopping.may_go(&map, one, now) && stopping.may_go(&map, one, now));
        assert!(!stopping.may_go(&map, two, now), "it has the last copy that stays");
        assert!(stopping.may_go(&map, three, now) && stopping.may_go(&map, four, now));
        assert!(stopping.may_go(&map, two, now), "no member could take it");
        let later = now + GOES_WITHIN;
        assert!(stopping.may_go(&map, two, later), "the first is still there");
        assert!(!stopping.may_go(&map, one, later));
        map.apply(&MapCommand::Register { member: Member { incarnation: 2, ..member(two) } });
        map.assignments[0].in_sync = vec![one, two];
        assert!(stopping.may_go(&map, one, later), "the other was started again");
    }

    #[test]
    fn planted_bugs_are_caught() {
        assert!(stdx::planted::fails_with(
            "leave-all-to-the-last-to-stop",
            the_stop_that_ends_the_quorum_waits_for_two_copies_and_stays_in_sync
        ));
    }
}
