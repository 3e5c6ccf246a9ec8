//! Processes that ask to be registered after a restart, with what they have on their disks.
//!
//! A member that registers again gives up its copies where others are in sync, and continues with them where
//! all others are down. But the map may list as alive members that died with it, and any disk may have come
//! back with less than it had. So a node that has kept its copies waits until, for each of them:
//!
//! - another holder has renewed its lease; or
//! - another holder is back with a copy that is as new, by epoch and sequence, and is not giving it up; or
//! - all holders have been failed over, and the others are back with older copies or have had their time.
//!
//! It registers without the copies that another holder has newer. A copy that alone is in sync is first
//! compared with those of all other members (`last_copies`). Where it continues with a copy that no second one
//! has confirmed, the map records where that ends: a node that returns later with more sets its own aside.

mod rewind;
#[cfg(test)]
mod tests;

use cluster::map::{LogEnd, MapCommand};
use cluster::raft::{LATE_START_MAX, LOADING_MAX};
use cluster::{Assignment, ClusterMap, FeatureLevel, LastCopyPolicy, Member};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Epoch, Mono, NodeId, PartitionId, Seq, planted};

/// A waiting node repeats its request well within this time.
const ASKS_WITHIN: Duration = Duration::from_secs(1);

/// The last record of each copy that a process has loaded. A copy without any record is left out.
pub(super) type Positions = BTreeMap<PartitionId, Seq>;

/// The nodes that have asked to register.
#[derive(Default)]
pub(super) struct Returning {
    askers: BTreeMap<NodeId, Asker>,
    /// When each node last answered that it is loading its data.
    loading_at: BTreeMap<NodeId, Mono>,
}

/// The answer to a request to register.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    /// It may register now, with these of its copies.
    Granted(Vec<(PartitionId, Epoch)>),
    /// It has to ask again, once this is agreed.
    After(Box<MapCommand>),
    /// It has to ask again.
    Deferred {
        /// The leader has yet to learn its [`Positions`].
        needs_positions: bool,
        /// Other holders of its partitions that are neither serving nor back.
        absent: BTreeSet<NodeId>,
    },
}

struct Asker {
    incarnation: u64,
    copies: BTreeSet<(PartitionId, Epoch)>,
    positions: Option<Positions>,
    /// It comes with them.
    log_end: Option<LogEnd>,
    /// The partitions that had no other in-sync copy when it first asked, until they have been compared.
    last_copies: Vec<PartitionId>,
    /// Where the copies end that it would continue with on their own word, as of its last request.
    unconfirmed: Vec<(PartitionId, Seq)>,
    /// When it asked first, or the leader last lacked a quorum; and when it asked last.
    since: Mono,
    at: Mono,
    /// It has to wait.
    waits: bool,
    /// When it was last allowed to register. The map shows that only once Raft has committed it.
    granted_at: Option<Mono>,
}

/// What becomes of one copy of a returning node.
enum Verdict {
    /// The map decides: the node gives it up if another holder is alive, and else continues with it.
    Offer,
    /// The node continues with it, although no second copy agrees.
    OfferUnconfirmed,
    /// Another holder has a newer one.
    Withdraw,
    Wait,
}

/// The partitions of which only this member is in sync, if others may have older copies.
fn last_copies(map: &ClusterMap, member: &Member) -> Vec<PartitionId> {
    let has_others = map.members.values().any(|other| other.node != member.node && !other.is_witness());
    if !has_others || map.replication_factor < 2 || map.feature_level() < FeatureLevel::V0_2 {
        return Vec::new();
    }
    // An old directory lacks the partitions that its node has got since. That is the shortest of logs, and no
    // reason to discard other copies. A node without any data is a case for `on-last-copy-lost`.
    let includes_missing = !member.recovered.is_empty() && map.last_copy_policy() == LastCopyPolicy::Empty;
    let is_last = |(partition, held): &(PartitionId, &Assignment)| {
        held.in_sync == [member.node]
            && (includes_missing || member.recovered.contains(&(*partition, held.born)))
    };
    map.iter().filter(is_last).map(|(partition, _)| partition).collect()
}

impl Asker {
    /// Longest wait for the comparison of its last copies, which cannot begin without its positions.
    fn patience(&self) -> Duration {
        if self.positions.is_some() { LOADING_MAX } else { LATE_START_MAX }
    }

    /// Whether its registration may be on its way, which gives its copies up.
    fn is_registering(&self, now: Mono) -> bool {
        self.granted_at.is_some_and(|at| now.since(at) < ASKS_WITHIN)
    }

    fn position(&self, partition: PartitionId) -> Option<Seq> {
        Some(self.positions.as_ref()?.get(&partition).copied().unwrap_or_default())
    }
}

impl Returning {
    /// Whether a newer incarnation is waiting: the registered one has then ended and can be failed over.
    pub(super) fn has_successor(&self, known: &Member, now: Mono) -> bool {
        self.successor(known, now).is_some_and(|asker| asker.waits)
    }

    /// Notes where the copies of the process that `member` describes end.
    pub(super) fn note_positions(&mut self, member: &Member, positions: Positions) {
        let asker = self.askers.get_mut(&member.node);
        if let Some(asker) = asker.filter(|asker| asker.incarnation == member.incarnation) {
            asker.positions = Some(positions);
        }
    }

    pub(super) fn note_log_end(&mut self, node: NodeId, end: Option<LogEnd>) {
        self.askers.entry(node).and_modify(|asker| asker.log_end = end);
    }

    /// Where a node's last copies end, if they are still to be compared; and since when all nodes could have
    /// told theirs.
    pub(super) fn last_copies_of(&self, node: NodeId) -> Option<(Positions, Mono)> {
        let asker = self.askers.get(&node).filter(|asker| !asker.last_copies.is_empty())?;
        let ends = asker.last_copies.iter().map(|partition| Some((*partition, asker.position(*partition)?)));
        Some((ends.collect::<Option<_>>()?, self.loading_at.values().copied().fold(asker.since, Mono::max)))
    }

    /// Lets a node continue with its last copies.
    pub(super) fn accept_last_copies(&mut self, node: NodeId) {
        self.askers.entry(node).and_modify(|asker| asker.last_copies.clear());
    }

    /// Where the copies of a node end that it may register with, although no second copy agrees.
    pub(super) fn unconfirmed_of(&self, member: &Member) -> Vec<(PartitionId, Seq)> {
        let asker = self.askers.get(&member.node).filter(|asker| asker.incarnation == member.incarnation);
        asker.map(|asker| asker.unconfirmed.clone()).unwrap_or_default()
    }

    /// Notes that a node is loading its data, so that it will ask soon.
    pub(super) fn note_loading(&mut self, node: NodeId, now: Mono) {
        self.loading_at.insert(node, now);
    }

    /// The other holders get their time again.
    pub(super) fn restart_waits(&mut self, now: Mono) {
        self.askers.values_mut().for_each(|asker| asker.since = now);
    }

    /// Decides on a request of `member`. `is_heard`: whether a node has renewed its lease a moment ago.
    pub(super) fn ask(
        &mut self,
        map: &ClusterMap,
        member: &Member,
        now: Mono,
        is_heard: impl Fn(NodeId) -> bool,
    ) -> Admission {
        if map.member(member.node).is_none_or(|known| known.incarnation >= member.incarnation) {
            return Admission::Granted(member.recovered.clone());
        }
        let earlier =
            self.askers.remove(&member.node).filter(|asker| asker.incarnation == member.incarnation);
        let mut asker = earlier.unwrap_or_else(|| Asker {
            incarnation: member.incarnation,
            copies: member.recovered.iter().copied().collect(),
            positions: None,
            log_end: None,
            last_copies: last_copies(map, member),
            unconfirmed: Vec::new(),
            since: now,
            at: now,
            waits: false,
            granted_at: None,
        });
        let mut offered = asker.copies.clone();
        let mut absent = BTreeSet::new();
        asker.unconfirmed.clear();
        let mut waits = !asker.last_copies.is_empty() && now.since(asker.since) < asker.patience();
        for (partition, assignment) in map.iter() {
            let copy = (partition, assignment.born);
            if !assignment.in_sync.contains(&member.node) || !asker.copies.contains(&copy) {
                continue;
            }
            let others = assignment.in_sync.iter().filter(|node| **node != member.node);
            let others: Vec<&Member> = others.filter_map(|node| map.member(*node)).collect();
            // A renewal proves nothing once the next process of that node has asked.
            let serves = |other: &&Member| {
                other.is_alive() && is_heard(other.node) && self.successor(other, now).is_none()
            };
            if others.iter().any(serves) {
                continue;
            }
            match self.compare(&asker, partition, assignment, &others, now) {
                Verdict::Offer => {}
                Verdict::OfferUnconfirmed => {
                    let end = asker.position(partition).map(|end| (partition, end));
                    asker.unconfirmed.extend(end);
                }
                Verdict::Withdraw => drop(offered.remove(&copy)),
                Verdict::Wait => {
                    waits = true;
                    let away = others.iter().filter(|other| self.successor(other, now).is_none());
                    absent.extend(away.map(|other| other.node));
                }
            }
        }
        let needs_positions = asker.positions.is_none();
        (asker.at, asker.waits) = (now, waits);
        if !waits {
            asker.granted_at = Some(now);
        }
        self.askers.insert(member.node, asker);
        match waits {
            true => Admission::Deferred { needs_positions, absent },
            false => Admission::Granted(offered.into_iter().collect()),
        }
    }

    /// Compares a copy with those of the `others` that are in sync, none of which serves.
    fn compare(
        &self,
        asker: &Asker,
        partition: PartitionId,
        assignment: &Assignment,
        others: &[&Member],
        now: Mono,
    ) -> Verdict {
        let back = others.iter().filter_map(|other| self.successor(other, now));
        let rivals: Vec<&Asker> =
            back.filter(|it| it.copies.contains(&(partition, assignment.born))).collect();
        let own = asker.position(partition);
        let waited = now.since(asker.since);
        // A node that does not tell its positions in time counts as equal.
        let is_unknown = |rival: &&Asker| own.is_none() || rival.positions.is_none();
        if rivals.iter().any(is_unknown) && waited < LATE_START_MAX {
            return Verdict::Wait;
        }
        let order = |rival: &&Asker| match own.zip(rival.position(partition)) {
            Some((own, theirs)) if planted("trust-the-shorter-log") => own.cmp(&theirs),
            Some((own, theirs)) => theirs.cmp(&own),
            None => std::cmp::Ordering::Equal,
        };
        let best = rivals.iter().map(order).max();
        if best.is_some_and(|best| best.is_gt()) {
            return Verdict::Withdraw;
        }
        if others.iter().any(|other| other.is_alive()) {
            // Registering gives the copy up. If it is the best, the others have to register or fail first.
            let is_kept = rivals.iter().any(|rival| order(rival).is_eq() && !rival.is_registering(now));
            return if is_kept { Verdict::Offer } else { Verdict::Wait };
        }
        // Registering continues with this copy, and voids the others. Two that agree are proof enough.
        let is_expected = |other: &&Member| {
            let loading_at = self.loading_at.get(&other.node);
            let is_loading = loading_at.is_some_and(|at| now.since(*at) < LATE_START_MAX);
            self.successor(other, now).is_none()
                && waited < if is_loading { LOADING_MAX } else { LATE_START_MAX }
        };
        match best.is_some_and(|best| best.is_eq()) {
            true if !rivals.iter().any(is_unknown) => Verdict::Offer,
            false if others.iter().any(is_expected) => Verdict::Wait,
            _ => Verdict::OfferUnconfirmed,
        }
    }

    /// The process that has replaced the registered one, if it has asked a moment ago.
    fn successor(&self, known: &Member, now: Mono) -> Option<&Asker> {
        let asker = self.askers.get(&known.node)?;
        (asker.incarnation > known.incarnation && now.since(asker.at) < ASKS_WITHIN).then_some(asker)
    }
}
