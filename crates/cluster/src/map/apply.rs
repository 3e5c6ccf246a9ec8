//! The transitions of the cluster map: deterministic, total, and never in need of anything outside the map.
//!
//! Replicas of different versions of this program may apply the same log during a rolling upgrade, so nothing
//! here depends on the ring: a fail-over takes the least loaded in-sync member that is alive, and the planner
//! tidies up afterwards by ordinary proposals.

use std::collections::BTreeMap;

use stdx::limits::{NODES_MAX, PARTITIONS_MAX};
use stdx::{Epoch, MapVersion, NodeId, PartitionId, planted};

use super::agreed::{LIBRARIES_BYTES_MAX, USERS_BYTES_MAX};
use super::command::{Applied, ChangeOutcome, MapCommand, PartitionChange, PartitionOp, Refusal};
use super::{
    Assignment, ClusterMap, DesiredCache, FeatureLevel, LastCopyPolicy, Member, MemberState, Restart,
};

/// What a command has done so far.
#[derive(Default)]
struct Effects {
    changed: bool,
    outcomes: Vec<ChangeOutcome>,
    data_lost: Vec<PartitionId>,
}

impl ClusterMap {
    /// Applies one committed command.
    pub fn apply(&mut self, command: &MapCommand) -> Applied {
        let mut effects = Effects::default();
        let before: Vec<_> = self.assignments.iter().map(|a| (a.primary, a.born)).collect();
        let store_homes = self.store_homes();
        let refused = self.dispatch(command, &mut effects).err();
        if effects.changed {
            self.version = MapVersion(self.version.0 + 1);
            self.raise_primary_epochs(&before);
            self.open_confirmed();
            self.saves.interrupt_if(|node| !self.members.get(&node).is_some_and(Member::is_alive));
            if self.store_homes() != store_homes {
                self.desired = DesiredCache::default();
            }
        }
        Applied { version: self.version, refused, outcomes: effects.outcomes, data_lost: effects.data_lost }
    }

    /// A partition whose primary changed, or that began anew, gets a new primary epoch.
    fn raise_primary_epochs(&mut self, before: &[(Option<NodeId>, Epoch)]) {
        for (assignment, (primary, born)) in self.assignments.iter_mut().zip(before) {
            if assignment.primary != *primary || assignment.born != *born {
                assignment.reign = assignment.epoch;
            }
        }
    }

    fn dispatch(&mut self, command: &MapCommand, effects: &mut Effects) -> Result<(), Refusal> {
        match command {
            &MapCommand::Bootstrap { cluster_id, partitions, replication_factor, level } => {
                self.bootstrap(cluster_id, partitions, replication_factor, level, effects)
            }
            _ if !self.is_bootstrapped() => Err(Refusal::NotBootstrapped),
            MapCommand::RaiseFeatureLevel { level, members } => {
                self.raise_feature_level(*level, members).map(|it| effects.changed |= it)
            }
            MapCommand::SetLastCopyPolicy { node, policy } => {
                self.set_last_copy_policy(*node, *policy).map(|it| effects.changed |= it)
            }
            MapCommand::SetConfig(settings) => {
                effects.changed |= self.merge_settings(settings);
                Ok(())
            }
            MapCommand::ReportConfig { node, config, hash_key } => {
                self.report_config(*node, config, *hash_key).map(|it| effects.changed |= it)
            }
            MapCommand::Stores(command) => self.change_stores(command).map(|it| effects.changed |= it),
            MapCommand::Save(command) => self.change_saves(command).map(|it| effects.changed |= it),
            MapCommand::Register { member } => self.register(member, effects),
            MapCommand::NodesDown(nodes) => self.nodes_down(nodes, effects),
            MapCommand::Leave { node } => self.leave(*node, effects),
            MapCommand::Drain { node, undo } => self.drain(*node, *undo, effects),
            MapCommand::Forget { node } => self.forget(*node, effects),
            MapCommand::SetUsers(update) => {
                self.users.change(update, USERS_BYTES_MAX).map(|it| effects.changed |= it)
            }
            MapCommand::SetSite(update) => {
                self.site.change(update, USERS_BYTES_MAX).map(|it| effects.changed |= it)
            }
            MapCommand::SetLibraries(update) => {
                self.libraries.change(update, LIBRARIES_BYTES_MAX).map(|it| effects.changed |= it)
            }
            MapCommand::Changes(changes) => {
                for change in changes {
                    let outcome = self.change(change);
                    effects.changed |= matches!(outcome, ChangeOutcome::Applied { .. });
                    effects.outcomes.push(outcome);
                }
                Ok(())
            }
            MapCommand::Settle { expected } if *expected != self.version => Err(Refusal::StaleMap),
            MapCommand::Rewind { void, newest, is_partial } => {
                effects.changed = self.rewind(*void, *newest);
                self.note_setback((effects.changed && *is_partial).into());
                Ok(())
            }
            MapCommand::Place { homes, shares } => self.place(homes, shares, effects),
            MapCommand::Settle { .. } => {
                self.shares.clear();
                self.homes = self.assignments.iter().map(Assignment::owners).collect();
                self.desired = DesiredCache { are_homes_current: true, ..DesiredCache::default() };
                effects.changed = true;
                Ok(())
            }
        }
    }

    fn bootstrap(
        &mut self,
        id: u64,
        partitions: u16,
        copies: u8,
        level: FeatureLevel,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        if self.is_bootstrapped() {
            return Err(Refusal::AlreadyBootstrapped);
        }
        if id == 0 || copies == 0 || !partitions.is_power_of_two() || partitions > PARTITIONS_MAX {
            return Err(Refusal::Invalid);
        }
        self.cluster_id = id;
        self.partitions = partitions;
        self.replication_factor = copies;
        self.assignments = vec![Assignment::unowned(); usize::from(partitions)];
        self.desired = DesiredCache::default();
        self.feature_level = level;
        self.begin_prefix_rules();
        effects.changed = true;
        Ok(())
    }

    fn place(
        &mut self,
        homes: &[Vec<NodeId>],
        shares: &[(NodeId, u64)],
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let has_twice = |home: &Vec<NodeId>| (1..home.len()).any(|at| home[..at].contains(&home[at]));
        if homes.len() != self.assignments.len() || homes.iter().any(has_twice) {
            return Err(Refusal::Invalid);
        }
        self.homes = homes.to_vec();
        self.shares = shares.iter().copied().collect();
        self.desired = DesiredCache::default();
        effects.changed = true;
        Ok(())
    }

    fn register(&mut self, member: &Member, effects: &mut Effects) -> Result<(), Refusal> {
        let node = member.node;
        let mut next = Member { state: MemberState::Up, ..member.clone() };
        let recovered = std::mem::take(&mut next.recovered);
        let restart = std::mem::take(&mut next.restart);
        match self.members.get(&node) {
            None if self.members.len() >= NODES_MAX => return Err(Refusal::TooManyMembers),
            None => {}
            Some(known) if member.incarnation < known.incarnation => return Err(Refusal::StaleIncarnation),
            Some(known) if member.is_witness() != known.is_witness() => return Err(Refusal::WrongRole),
            Some(known) if member.incarnation == known.incarnation => {
                // Only a decision of the map ends a leave; describing itself again does not.
                if known.state == MemberState::Leaving {
                    next.state = MemberState::Leaving;
                }
                if *known == next {
                    return Ok(());
                }
                if known.state == MemberState::Down {
                    self.reclaim(node);
                }
            }
            Some(_) if planted("keep-the-old-membership") => {}
            Some(_) => self.begin_incarnation(node, &recovered, &restart, effects),
        }
        self.members.insert(node, next);
        self.desired = DesiredCache::default();
        effects.changed = true;
        Ok(())
    }

    /// A member back with its data, so with all acknowledged writes, takes over where all in sync are down.
    fn reclaim(&mut self, node: NodeId) {
        for assignment in self.assignments.iter_mut().filter(|assignment| assignment.in_sync.contains(&node))
        {
            if assignment.in_sync.len() > 1 {
                assignment.continue_at(node);
            }
        }
    }

    /// Removes every role from a node that has lost its memory, except in partitions that it `recovered` from
    /// disk and that no other live member has: those continue there, under a new primary epoch.
    fn begin_incarnation(
        &mut self,
        node: NodeId,
        recovered: &[(PartitionId, Epoch)],
        restart: &Restart,
        effects: &mut Effects,
    ) {
        let mut primaries = self.primaries();
        let unconfirmed: BTreeMap<_, _> = restart.unconfirmed.iter().copied().collect();
        self.saves.interrupt_if(|awaited| awaited == node);
        if restart.is_behind && self.feature_level >= FeatureLevel::V0_3 {
            // Its snapshot is an older copy, although the process may have ended before it could say so.
            self.last_copy_policies.entry(node).or_insert(LastCopyPolicy::OlderCopy);
        }
        let policy = self.last_copy_policy().max(self.last_copy_policy_of(node));
        for index in 0..self.assignments.len() {
            let assignment = &self.assignments[index];
            if !assignment.holds(node) {
                continue;
            }
            let is_recovered = recovered.contains(&(partition_id(index), assignment.born));
            let others_live = assignment.in_sync.iter().any(|other| *other != node && self.is_alive(*other));
            if assignment.in_sync.contains(&node) && !others_live && is_recovered {
                self.assignments[index].continue_at(node);
                self.assignments[index].reign = self.assignments[index].epoch;
                self.note_setback(self.is_set_back_by(restart).into());
                if let Some(end) = unconfirmed.get(&partition_id(index)) {
                    self.note_branch(partition_id(index), *end);
                }
            } else if assignment.in_sync == [node] && policy != LastCopyPolicy::Empty {
                self.assignments[index].lose();
            } else if assignment.in_sync == [node] {
                // No other node has the data. The returning node restarts the partition empty; learners are
                // dropped because what they have copied so far is void too.
                self.assignments[index].begin_empty(Some(node));
                effects.data_lost.push(partition_id(index));
            } else {
                self.remove_from(index, node, &mut primaries);
            }
        }
    }

    fn nodes_down(&mut self, nodes: &[(NodeId, u64)], effects: &mut Effects) -> Result<(), Refusal> {
        let mut refused = None;
        let mut fallen = Vec::new();
        for (node, incarnation) in nodes {
            match self.members.get_mut(node) {
                None => refused = Some(Refusal::UnknownMember),
                Some(member) if member.incarnation != *incarnation => {
                    refused = Some(Refusal::StaleIncarnation);
                }
                Some(member) if member.is_alive() => {
                    member.state = MemberState::Down;
                    fallen.push(*node);
                }
                Some(_) => {}
            }
        }
        if fallen.is_empty() {
            return refused.map_or(Ok(()), Err);
        }
        self.desired = DesiredCache::default();
        effects.changed = true;
        let mut primaries = self.primaries();
        for index in 0..self.assignments.len() {
            self.take_out(index, &fallen, &mut primaries);
        }
        Ok(())
    }

    /// Removes members that are down from one partition, unless no member with its data would remain.
    fn take_out(&mut self, index: usize, fallen: &[NodeId], primaries: &mut BTreeMap<NodeId, usize>) {
        let survives = self.assignments[index].in_sync.iter().any(|other| self.is_alive(*other));
        for node in fallen.iter().copied() {
            let assignment = &mut self.assignments[index];
            if !assignment.holds(node) {
                continue;
            }
            if planted("void-the-last-copy") || survives || assignment.learners.contains(&node) {
                self.remove_from(index, node, primaries);
            } else {
                // The last copies are never void. The epoch still rises, so that a promotion or hand-over
                // this node proposed before it went down cannot be applied after it.
                assignment.raise();
            }
        }
    }

    fn leave(&mut self, node: NodeId, effects: &mut Effects) -> Result<(), Refusal> {
        let member = self.members.get_mut(&node).ok_or(Refusal::UnknownMember)?;
        match member.state {
            MemberState::Down => return Err(Refusal::NotServing),
            MemberState::Leaving => return Ok(()),
            MemberState::Up => member.state = MemberState::Leaving,
        }
        self.desired = DesiredCache::default();
        effects.changed = true;
        Ok(())
    }

    fn drain(&mut self, node: NodeId, undo: bool, effects: &mut Effects) -> Result<(), Refusal> {
        if self.members.get(&node).ok_or(Refusal::UnknownMember)?.is_witness() {
            return Err(Refusal::WrongRole);
        }
        effects.changed = if undo { self.draining.remove(&node) } else { self.draining.insert(node) };
        if effects.changed {
            self.desired = DesiredCache::default();
        }
        Ok(())
    }

    fn forget(&mut self, node: NodeId, effects: &mut Effects) -> Result<(), Refusal> {
        let member = self.members.get(&node).ok_or(Refusal::UnknownMember)?;
        if member.is_alive() && self.assignments.iter().any(|assignment| assignment.holds(node)) {
            return Err(Refusal::StillHolds);
        }
        self.members.remove(&node);
        self.draining.remove(&node);
        self.last_copy_policies.remove(&node);
        self.member_configs.remove(&node);
        self.desired = DesiredCache::default();
        effects.changed = true;
        let mut primaries = self.primaries();
        for index in 0..self.assignments.len() {
            if !self.assignments[index].holds(node) {
                continue;
            }
            if self.assignments[index].in_sync == [node] && self.last_copy_policy() != LastCopyPolicy::Empty {
                self.assignments[index].lose();
            } else if self.assignments[index].in_sync == [node] {
                let holders: Vec<NodeId> = self.holders().iter().map(|member| member.node).collect();
                let heir = least_loaded(self, &holders, &primaries);
                self.assignments[index].begin_empty(heir);
                if let Some(heir) = heir {
                    *primaries.entry(heir).or_default() += 1;
                }
                effects.data_lost.push(partition_id(index));
            } else {
                self.remove_from(index, node, &mut primaries);
            }
        }
        Ok(())
    }

    /// Removes `node` from one partition in which another in-sync member remains, or in which it only learns.
    fn remove_from(&mut self, index: usize, node: NodeId, primaries: &mut BTreeMap<NodeId, usize>) {
        let mut others: Vec<NodeId> =
            self.assignments[index].in_sync.iter().copied().filter(|other| *other != node).collect();
        let assignment = &mut self.assignments[index];
        if planted("promote-a-learner") && assignment.primary == Some(node) && !assignment.learners.is_empty()
        {
            others = std::mem::take(&mut assignment.learners);
        }
        let heir = least_loaded(self, &others, primaries);
        let assignment = &mut self.assignments[index];
        assignment.slow.take_if(|_| assignment.in_sync != others);
        assignment.in_sync = others;
        assignment.learners.retain(|other| *other != node);
        if assignment.primary == Some(node) {
            assignment.primary = heir;
            if let Some(heir) = heir {
                *primaries.entry(heir).or_default() += 1;
            }
        }
        assignment.raise();
    }

    fn change(&mut self, change: &PartitionChange) -> ChangeOutcome {
        let index = usize::from(change.partition.0);
        let Some(assignment) = self.assignments.get(index) else {
            return ChangeOutcome::Refused { reason: Refusal::UnknownPartition, epoch: Epoch(0) };
        };
        let epoch = assignment.epoch;
        if epoch != change.expected && !planted("change-without-comparing") {
            return ChangeOutcome::Refused { reason: Refusal::StaleEpoch, epoch };
        }
        if let Err(reason) = self.permits(assignment, change.op) {
            return ChangeOutcome::Refused { reason, epoch };
        }
        self.assignments[index].perform(change.op);
        if let PartitionOp::Adopt { end, .. } = change.op {
            self.note_setback(1);
            end.into_iter().for_each(|end| self.note_branch(change.partition, end));
        }
        ChangeOutcome::Applied { epoch: self.assignments[index].epoch }
    }

    fn permits(&self, assignment: &Assignment, op: PartitionOp) -> Result<(), Refusal> {
        let require = |holds: bool, refusal: Refusal| if holds { Ok(()) } else { Err(refusal) };
        let subject = match op {
            PartitionOp::AddLearner(node)
            | PartitionOp::RemoveLearner(node)
            | PartitionOp::Promote(node)
            | PartitionOp::DropInSync(node)
            | PartitionOp::HandOver { to: node }
            | PartitionOp::Assign { primary: node }
            | PartitionOp::Adopt { primary: node, .. } => Some(node),
            PartitionOp::Assert | PartitionOp::ReportReplica(_) => None,
        };
        if subject.is_some_and(|node| !self.members.contains_key(&node)) {
            return Err(Refusal::UnknownMember);
        }
        if let PartitionOp::Assign { primary } = op {
            require(assignment.primary.is_none(), Refusal::WrongRole)?;
            return require(self.may_hold(primary), Refusal::NotServing);
        }
        if let PartitionOp::Adopt { primary, incarnation, .. } = op {
            let is_given_up = self.feature_level >= FeatureLevel::V0_2
                && assignment.primary.is_some_and(|holder| !self.is_alive(holder));
            require(assignment.is_lost || is_given_up, Refusal::WrongRole)?;
            require(self.members[&primary].incarnation == incarnation, Refusal::StaleIncarnation)?;
            return require(self.is_alive(primary), Refusal::NotServing);
        }
        // Everything else is about data that a living primary holds.
        let primary = assignment.primary.ok_or(Refusal::WrongRole)?;
        require(self.is_alive(primary), Refusal::NotServing)?;
        match op {
            PartitionOp::AddLearner(node) => {
                require(!assignment.holds(node), Refusal::WrongRole)?;
                require(self.may_hold(node), Refusal::NotServing)
            }
            PartitionOp::RemoveLearner(node) => {
                require(assignment.learners.contains(&node), Refusal::WrongRole)
            }
            PartitionOp::Promote(node) => {
                require(assignment.learners.contains(&node), Refusal::WrongRole)?;
                require(self.is_alive(node), Refusal::NotServing)
            }
            PartitionOp::DropInSync(node) => {
                require(primary != node && assignment.in_sync.contains(&node), Refusal::WrongRole)
            }
            PartitionOp::HandOver { to } => {
                require(primary != to && assignment.in_sync.contains(&to), Refusal::WrongRole)?;
                require(self.may_hold(to), Refusal::NotServing)
            }
            PartitionOp::ReportReplica(Some(slow)) => {
                require(assignment.replicas().eq([slow.node]), Refusal::WrongRole)
            }
            PartitionOp::ReportReplica(None)
            | PartitionOp::Assert
            | PartitionOp::Assign { .. }
            | PartitionOp::Adopt { .. } => Ok(()),
        }
    }

    fn primaries(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        for primary in self.assignments.iter().filter_map(|assignment| assignment.primary) {
            *counts.entry(primary).or_default() += 1;
        }
        counts
    }
}

impl Assignment {
    /// The in-sync members, primary first.
    fn owners(&self) -> Vec<NodeId> {
        let replicas = self.in_sync.iter().copied().filter(|node| Some(*node) != self.primary);
        self.primary.into_iter().chain(replicas).collect()
    }

    fn holds(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node) || self.learners.contains(&node)
    }

    fn raise(&mut self) {
        self.epoch = Epoch(self.epoch.0 + 1);
    }

    /// Only this member has the data from now on.
    fn continue_at(&mut self, node: NodeId) {
        self.raise();
        self.primary = Some(node);
        self.in_sync = vec![node];
        (self.slow, self.is_lost) = (None, false);
    }

    /// Marks the partition lost: all roles are cleared, but the data that members have kept stays valid.
    fn lose(&mut self) {
        self.raise();
        (self.primary, self.is_lost) = (None, true);
        self.in_sync.clear();
        self.learners.clear();
    }

    fn begin_empty(&mut self, primary: Option<NodeId>) {
        self.raise();
        self.born = self.epoch;
        (self.primary, self.is_lost) = (primary, false);
        self.in_sync = primary.into_iter().collect();
        self.learners.clear();
    }

    /// Performs a change that has been found permitted.
    fn perform(&mut self, op: PartitionOp) {
        match op {
            PartitionOp::Assign { primary } => return self.begin_empty(Some(primary)),
            PartitionOp::Adopt { primary, .. } => {
                self.learners.clear();
                return self.continue_at(primary);
            }
            PartitionOp::ReportReplica(slow) => self.slow = slow,
            PartitionOp::AddLearner(node) => self.learners.push(node),
            PartitionOp::RemoveLearner(node) => self.learners.retain(|other| *other != node),
            PartitionOp::Promote(node) => {
                self.learners.retain(|other| *other != node);
                // Atomically: the learner may have writes that the slow replica lacks, so drop that one.
                if let Some(slow) = self.slow.take().filter(|_| !planted("keep-the-replaced-replica")) {
                    self.in_sync.retain(|other| *other != slow.node);
                }
                self.in_sync.push(node);
            }
            PartitionOp::DropInSync(node) => {
                self.in_sync.retain(|other| *other != node);
                self.slow = None;
            }
            PartitionOp::HandOver { to } => (self.primary, self.slow) = (Some(to), None),
            PartitionOp::Assert => {}
        }
        self.raise();
    }
}

/// The best candidate: up, then drained or leaving, then down; then fewest primaries per weight; then id.
fn least_loaded(
    map: &ClusterMap,
    candidates: &[NodeId],
    primaries: &BTreeMap<NodeId, usize>,
) -> Option<NodeId> {
    candidates.iter().copied().min_by_key(|node| {
        let member = map.members.get(node);
        let rank = match member.map(|member| member.state) {
            Some(MemberState::Up) if !map.draining.contains(node) => 0,
            Some(MemberState::Up | MemberState::Leaving) => 1,
            Some(MemberState::Down) | None => 2,
        };
        let weight = u64::from(member.map_or(1, |member| member.weight.max(1)));
        let load = primaries.get(node).copied().unwrap_or(0) as u64 * 1_000_000 / weight;
        (rank, load, *node)
    })
}

fn partition_id(index: usize) -> PartitionId {
    PartitionId(u16::try_from(index).expect("a cluster has at most 16384 partitions"))
}
