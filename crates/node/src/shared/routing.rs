//! The routing table: the primary of every partition, flattened from the cluster map for the hot path.

use crate::wire::Route;
use cluster::{Assignment, ClusterMap, MemberState, Role};
use commands::{Args, Command};
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use stdx::{Epoch, Layout, MapVersion, NodeId, PartitionId};

/// Where a set of keys has to go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Destination {
    /// This node is the primary of all of them.
    Here,
    /// That node is the primary of all of them.
    There(NodeId),
    /// At least one has no primary that is alive.
    Nowhere,
    /// They have different primaries.
    Split,
}

/// A list of so many partitions is compared with the whole shares of the primaries before it is looked up one by one.
const WHOLE_SHARE_LEN_MIN: usize = 8;

/// All partitions of one primary.
#[derive(Debug)]
pub(crate) struct WholeShare {
    primary: NodeId,
    pub(crate) partitions: Vec<PartitionId>,
    pub(crate) routes: Arc<[Route]>,
}

/// One version of the map, made quick to look up.
#[derive(Debug)]
pub(crate) struct Routing {
    pub(crate) site: Arc<commands::site::Site>,
    /// From feature level 9 on.
    pub(crate) lineage: Option<commands::site::Lineage>,
    pub(crate) map: Arc<ClusterMap>,
    pub(crate) me: NodeId,
    /// Partitions in which this node has a role.
    pub(crate) held: Vec<PartitionId>,
    unheld: Vec<PartitionId>,
    awaited: OnceLock<Vec<PartitionId>>,
    whole_shares: OnceLock<Option<Vec<WholeShare>>>,
    /// Replicas and learners of the partitions that this node is primary of.
    pub(crate) followers: BTreeSet<NodeId>,
    /// Some member is down.
    pub(crate) has_absent: bool,
    /// Some partition has no live primary.
    pub(crate) has_unavailable: bool,
    /// Some partition has fewer copies than the members allow.
    pub(crate) is_under_replicated: bool,
    primaries: Vec<Option<NodeId>>,
    primary_epochs: Vec<Epoch>,
    /// The primary epoch, where this node is primary.
    own: Vec<Option<Epoch>>,
    /// The primary, where this node is an in-sync replica that may ask for a read lease.
    followed: Vec<Option<NodeId>>,
    /// Empty if this node has no zone.
    nearby: Vec<Option<NodeId>>,
    layout: Layout,
}

impl Routing {
    /// Whether all nodes keep the time of transactions in their serial order (`transaction::time`).
    #[inline]
    pub(crate) fn orders_time(&self) -> bool {
        self.map.feature_level() >= cluster::FeatureLevel::V0_2
    }

    /// Whether heartbeats tell a transaction's [`crate::transaction::locks::Activity`].
    pub(crate) fn reports_activity(&self) -> bool {
        self.map.feature_level() >= cluster::FeatureLevel::V0_3
    }

    /// Whether the messages of a transaction go into a prepare record: see [`crate::transaction::publication`].
    pub(crate) fn records_messages(&self) -> bool {
        self.map.feature_level() >= cluster::FeatureLevel::V0_3
    }

    /// The one database in which a transaction locks the keys of a command; `None` for all.
    pub(crate) fn database_to_lock(&self, command: &commands::Command, db: u8) -> Option<u8> {
        let db =
            if stdx::planted("lock-only-the-selected-database") { db } else { command.only_database(db)? };
        (self.map.feature_level() >= cluster::FeatureLevel::V0_2).then_some(db)
    }

    pub(crate) fn new(map: Arc<ClusterMap>, me: NodeId) -> Routing {
        let alive =
            |node: &NodeId| map.members.get(node).is_some_and(|member| member.state != MemberState::Down);
        let own = |a: &Assignment| (a.primary.filter(alive) == Some(me)).then_some(a.primary_epoch());
        // A map from an old directory is below this level until every member is back. Meanwhile a node of 0.1.0
        // would drop a replica without waiting for its read lease.
        let reads = map.feature_level() >= cluster::FeatureLevel::REPLICA_READS;
        let followed =
            |a: &Assignment| a.primary.filter(|_| reads && a.role_of(me) == Role::InSync).filter(alive);
        let copies = map.holders().len().min(map.replication_factor.into());
        let has_unavailable = map.unavailable().next().is_some();
        let led = map.assignments.iter().filter(|a| a.primary == Some(me));
        let site = Arc::new(crate::base::proposal::site_of(&map));
        Routing {
            lineage: (map.feature_level() >= cluster::FeatureLevel::V0_3)
                .then(|| site.lineage(map.cluster_id, map.history())),
            site,
            unheld: map.iter().filter(|(_, a)| a.role_of(me) == Role::None).map(|(id, _)| id).collect(),
            awaited: OnceLock::new(),
            whole_shares: OnceLock::new(),
            held: map.partitions_of(me).map(|(id, _)| id).collect(),
            followers: led.flat_map(|a| a.replicas().chain(a.learners.iter().copied())).collect(),
            has_absent: map.members.values().any(|member| !member.is_alive()) || map.has_full_disks(),
            has_unavailable,
            is_under_replicated: map.assignments.iter().any(|a| a.in_sync.len() < copies),
            own: map.assignments.iter().map(own).collect(),
            followed: map.assignments.iter().map(followed).collect(),
            nearby: nearby_replicas(&map, me),
            primaries: map.assignments.iter().map(|a| a.primary.filter(alive)).collect(),
            primary_epochs: map.assignments.iter().map(|a| a.primary_epoch()).collect(),
            layout: map.layout(),
            map,
            me,
        }
    }

    pub(crate) fn is_primary_of_any(&self) -> bool {
        self.own.iter().any(Option::is_some)
    }

    /// Partitions in which this node has no role yet, although the ring may want it there.
    pub(crate) fn awaited(&self) -> &[PartitionId] {
        let Some(desired) = self.map.known_desired() else { return &self.unheld };
        let is_wanted = |id: &PartitionId| desired[usize::from(id.0)].contains(&self.me);
        self.awaited.get_or_init(|| self.unheld.iter().copied().filter(is_wanted).collect())
    }

    /// Whether a copy here would replace one that is missing, on top of this node's own share.
    pub(crate) fn stands_in(&self, partition: PartitionId) -> bool {
        let map = &self.map;
        let is_extra =
            |home: &Vec<NodeId>| !home.contains(&self.me) && map.homes.iter().any(|it| it.contains(&self.me));
        self.lacks_copy(partition)
            && map.homes.get(usize::from(partition.0)).map_or(self.has_absent, is_extra)
    }

    /// Whether a partition has fewer copies in sync than it should.
    pub(crate) fn lacks_copy(&self, partition: PartitionId) -> bool {
        self.map
            .assignment(partition)
            .is_some_and(|it| it.in_sync.len() < usize::from(self.map.replication_factor))
    }

    pub(crate) fn version(&self) -> MapVersion {
        self.map.version
    }

    /// Whether there are other nodes to query.
    pub(crate) fn has_partners(&self) -> bool {
        self.map.partners_of(self.me).next().is_some()
    }

    /// Number of partitions; 0 before the cluster exists.
    pub(crate) fn partitions(&self) -> u16 {
        self.map.partitions
    }

    /// Which partition has a key.
    #[inline(always)]
    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The database whose store is being dropped.
    pub(crate) fn dropped(&self) -> Option<u8> {
        self.map.closed_database().filter(|closed| closed.next.is_none()).map(|closed| closed.db)
    }

    /// All partitions.
    pub(crate) fn all(&self) -> Vec<PartitionId> {
        (0..self.partitions()).map(PartitionId).collect()
    }

    pub(crate) fn primary(&self, partition: PartitionId) -> Option<NodeId> {
        self.primaries.get(usize::from(partition.0)).copied().flatten()
    }

    pub(crate) fn route(&self, partition: PartitionId) -> Route {
        Route {
            partition,
            primary_epoch: self.primary_epochs.get(usize::from(partition.0)).copied().unwrap_or_default(),
        }
    }

    /// The primary epoch of a partition that this node is primary of.
    #[inline]
    pub(crate) fn own_primary_epoch(&self, partition: PartitionId) -> Option<Epoch> {
        self.own.get(usize::from(partition.0)).copied().flatten()
    }

    /// The primary of a partition whose reads this node may answer as a replica.
    #[inline]
    pub(crate) fn followed(&self, partition: PartitionId) -> Option<NodeId> {
        self.followed.get(usize::from(partition.0)).copied().flatten()
    }

    /// Whether [`Routing::nearby`] may find a replica.
    #[inline]
    pub(crate) fn has_zone(&self) -> bool {
        !self.nearby.is_empty()
    }

    /// An in-sync replica in this node's zone, if this node has no copy of the partition and its primary is in another.
    #[inline]
    pub(crate) fn nearby(&self, partition: PartitionId) -> Option<NodeId> {
        self.nearby.get(usize::from(partition.0)).copied().flatten()
    }

    /// Partitions by their primaries, in their order; `None` if one has none.
    pub(crate) fn shares_of(&self, partitions: &[PartitionId]) -> Option<Vec<Vec<PartitionId>>> {
        let mut shares: Vec<(NodeId, Vec<PartitionId>)> = Vec::new();
        for &partition in partitions {
            let primary = self.primary(partition)?;
            let at = shares.iter().position(|(node, _)| *node == primary).unwrap_or_else(|| {
                shares.push((primary, Vec::with_capacity(partitions.len() / (shares.len() + 1))));
                shares.len() - 1
            });
            shares[at].1.push(partition);
        }
        shares.sort_unstable_by_key(|(node, _)| *node);
        Some(shares.into_iter().map(|(_, share)| share).collect())
    }

    /// The same for all partitions, as every search needs them.
    pub(crate) fn whole_shares(&self) -> Option<&[WholeShare]> {
        let share = |partitions: Vec<PartitionId>| {
            let routes = partitions.iter().map(|id| self.route(*id)).collect();
            Some(WholeShare { primary: self.primary(partitions[0])?, partitions, routes })
        };
        self.whole_shares
            .get_or_init(|| self.shares_of(&self.all())?.into_iter().map(share).collect())
            .as_deref()
    }

    /// The one that has just these partitions, unless they are few.
    #[inline]
    pub(crate) fn whole_share(&self, partitions: &[PartitionId]) -> Option<&WholeShare> {
        if partitions.len() < WHOLE_SHARE_LEN_MIN {
            return None;
        }
        // Without an early end, the comparison is vectorised.
        let is_it = |own: &[PartitionId]| {
            (own.len(), own[0]) == (partitions.len(), partitions[0])
                && own.iter().zip(partitions).fold(true, |is_same, (a, b)| is_same & (a == b))
        };
        self.whole_shares()?.iter().find(|share| is_it(&share.partitions))
    }

    /// Where a command on these partitions has to go.
    pub(crate) fn destination(&self, partitions: &[PartitionId]) -> Destination {
        let mut found = self.whole_share(partitions).map(|share| share.primary);
        for &partition in if found.is_some() { &[] } else { partitions } {
            let Some(primary) = self.primary(partition) else { return Destination::Nowhere };
            match found {
                None => found = Some(primary),
                Some(other) if other != primary => return Destination::Split,
                Some(_) => {}
            }
        }
        match found {
            None => Destination::Nowhere,
            Some(node) if node == self.me => Destination::Here,
            Some(node) => Destination::There(node),
        }
    }

    /// The partitions of a command's keys; empty if it may access other keys.
    pub(crate) fn partitions_named(
        &self,
        db: u8,
        command: &Command,
        args: Args<'_>,
    ) -> SmallVec<PartitionId, 4> {
        let keys =
            command.key_positions(args).filter_map(|at| args.get(at)).filter(|_| !command.derives_keys());
        keys.map(|key| self.layout().partition_of(db, key)).collect()
    }
}

fn nearby_replicas(map: &ClusterMap, me: NodeId) -> Vec<Option<NodeId>> {
    let zone_of = |node: NodeId| map.member(node).filter(|it| it.is_alive())?.zone.as_ref();
    let Some(zone) = zone_of(me).filter(|_| map.feature_level() >= cluster::FeatureLevel::V0_3) else {
        return Vec::new();
    };
    let nearby = |held: &Assignment| {
        held.primary.filter(|node| map.is_alive(*node) && zone_of(*node) != Some(zone))?;
        held.replicas().find(|node| zone_of(*node) == Some(zone)).filter(|_| !held.in_sync.contains(&me))
    };
    map.assignments.iter().map(nearby).collect()
}
