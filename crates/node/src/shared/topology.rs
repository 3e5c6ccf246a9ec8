//! What a new version of the map means for the partitions of a node.

use crate::base::ReleasedBy;
use crate::base::{Counter, Delivery, ReplyTo};
use crate::partition::{Kept, PartitionLocks, RoleChange};
use crate::shared::{Mail, NodeConfig, Routing, Shared};
use cluster::{Assignment, ClusterMap, FeatureLevel, MemberState};
use commands::{Args, Command};
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use stdx::{Epoch, NodeId, PartitionId, Seq};

/// Deliveries for the clients of each worker.
type Deliveries = [Vec<(ReplyTo, Delivery)>];

/// The partitions, and what the map applied last says of them.
pub(crate) struct Topology {
    pub(super) partitions: RwLock<Arc<PartitionLocks>>,
    /// Id of the cluster that the partitions belong to.
    cluster_id: AtomicU64,
    pub(super) routing: RwLock<Arc<Routing>>,
    routing_version: AtomicU64,
    /// By partition: whether it was last told to keep its data if it has no role.
    keeps: Mutex<Vec<bool>>,
    /// Held while a map is applied.
    applying: Mutex<()>,
    /// Some member may run the previous release. False until this node knows its cluster.
    is_upgrading: AtomicBool,
}

impl Topology {
    pub(super) fn new(config: &NodeConfig) -> Topology {
        Topology {
            partitions: RwLock::new(Arc::new(PartitionLocks::new(0, 0, config.workers))),
            cluster_id: AtomicU64::new(0),
            routing: RwLock::new(Arc::new(Routing::new(Arc::default(), config.node))),
            routing_version: AtomicU64::new(0),
            keeps: Mutex::default(),
            applying: Mutex::default(),
            is_upgrading: AtomicBool::new(false),
        }
    }

    pub(crate) fn routing_version(&self) -> u64 {
        self.routing_version.load(Ordering::Acquire)
    }

    pub(crate) fn cluster_id(&self) -> u64 {
        self.cluster_id.load(Ordering::Acquire)
    }

    /// Whether some member may not understand this call. A node that does not know its cluster yet lets the
    /// call pass, so the primary checks writes again.
    #[inline]
    pub(crate) fn is_too_new(&self, command: &Command, args: Args<'_>) -> bool {
        self.is_upgrading.load(Ordering::Relaxed) && (command.is_new)(args)
    }
}

impl Shared {
    /// Applies a newer map: every partition whose epoch changed takes its new role, then routing follows.
    /// This does not compute the ring. Apply the map again when that is known, to drop unwanted data.
    pub fn apply_map(&self, map: Arc<ClusterMap>) {
        let _applying = self.node.topology.applying.lock();
        if map.version.0 <= self.node.topology.routing_version.load(Ordering::Acquire) {
            return self.drop_unwanted(&self.node.map());
        }
        self.follow_settings(&map);
        match self.node.topology.routing_version.load(Ordering::Acquire) {
            0 => self.users.follow_first(&map.users),
            _ => drop(self.users.follow(&map.users)),
        }
        self.libraries.follow(&map.libraries);
        self.make_partitions(map.cluster_id, map.partitions);
        self.follow_stores(&map);
        let before = self.node.map();
        if !self.set_losing_copies_aside(&before, &map) {
            return;
        }
        self.cuts.rewind(self, &before, &map);
        self.cuts.follow_map(&map);
        self.clients.note_return(&before, &map);
        let mut mail: Vec<Vec<(ReplyTo, Delivery)>> =
            (0..self.node.config.workers).map(|_| Vec::new()).collect();
        // A lease is needed as soon as there is another node that could take over.
        let is_sole = map.is_sole_member(self.node.me());
        if !is_sole {
            self.node.serving.is_sole_member.store(false, Ordering::Release);
        }
        let is_upgrading = map.is_bootstrapped() && map.feature_level() < FeatureLevel::LATEST;
        self.node.topology.is_upgrading.store(is_upgrading, Ordering::Relaxed);
        self.node.count(self.node.config.workers, Counter::LastCopiesLost, map.lost_since(&before) as u64);
        if self.sites.follow_map(&map) {
            self.settings.limits_version.fetch_add(1, Ordering::Release);
        }
        self.memory.store_limits.follow_map(&map, || {
            self.apply_store_rules(&map);
            self.take_roles(&before, &map, is_sole, &mut mail);
            self.drop_unwanted(&map);
        });
        // Only now, so that a request that is routed by this map finds the roles that it names.
        *self.node.topology.routing.write() = Arc::new(Routing::new(Arc::clone(&map), self.node.me()));
        // Before workers see the new version: it may leave a partition short of replicas.
        self.settings.reload_limits();
        self.memory.eviction.choose_what_copies_carry();
        self.node.serving.is_sole_member.store(is_sole, Ordering::SeqCst);
        if self.is_fenced() {
            // Checked after the store, since the node may have been fenced concurrently.
            self.node.serving.is_sole_member.store(false, Ordering::SeqCst);
        }
        self.node.topology.routing_version.store(map.version.0, Ordering::Release);
        super::sentinel::announce_lost_nodes(self, &before, &map);
        // What a new role waits for may be durable already.
        if self.durability.journal.read().is_some() {
            self.journal_is_durable(0);
        }
        for (worker, deliveries) in mail.into_iter().enumerate() {
            if !deliveries.is_empty() {
                self.node.post(worker, Mail::Deliver(deliveries));
            }
            for (node, member) in &before.members {
                if map
                    .members
                    .get(node)
                    .is_none_or(|now| now.incarnation != member.incarnation || !now.is_alive())
                {
                    self.node.post(worker, Mail::Forget(*node));
                }
            }
            self.node.post(worker, Mail::Changed);
        }
    }

    /// Gives every partition its role by `map`, which follows on `before`.
    fn take_roles(&self, before: &ClusterMap, map: &ClusterMap, is_alone: bool, mail: &mut Deliveries) {
        let partition_locks = self.node.partition_locks();
        let now = self.node.clock.mono();
        let replicas_min = self.node.platform.limits().replicas_min;
        debug_assert_eq!(
            usize::from(partition_locks.len()),
            map.assignments.len(),
            "every partition has an assignment"
        );
        let mut keeps = self.node.topology.keeps.lock();
        keeps.resize(map.assignments.len(), true);
        for (handle, assignment) in partition_locks.iter().zip(&map.assignments) {
            let is_same = |was: &Assignment| was.epoch == assignment.epoch;
            if before.assignment(handle.id).is_some_and(is_same) {
                // Skip the lock: a script may hold it for long, and the lease needs the newest map.
                continue;
            }
            let mut state = handle.state.lock();
            if state.epoch == assignment.epoch {
                continue;
            }
            let keep = may_be_wanted(map, self.node.me(), handle.id) || state.store.has_checkpoints();
            keeps[usize::from(handle.id.0)] = keep;
            // They would be acknowledged with fewer replicas than they were accepted for.
            let is_short = assignment.replicas().count() < replicas_min;
            let given_up: Vec<_> = if is_short { state.give_up_replies().collect() } else { Vec::new() };
            let is_discarded =
                state.born() != assignment.born && state.is_whole().is_some() && !state.store.is_empty();
            state.abandon_restore();
            self.cuts.observe(state.store.cut());
            self.sites.note_lost_keys(&mut state, before.assignment(handle.id), assignment);
            let mut change =
                state.assign(self.node.me(), assignment, keep, is_alone, now, self.node.clock.wall());
            change.unconfirmed.extend(given_up);
            self.read_leases.inherit_readers(
                &self.node,
                &mut state,
                before.assignment(handle.id),
                assignment,
            );
            let has_emptied = state.empty_databases(map, handle.id, now, self.node.clock.wall());
            let void = has_emptied.then(|| state.store.take_garbage());
            self.node.count(self.node.config.workers, Counter::OlderCopiesDiscarded, u64::from(is_discarded));
            if let Some(primary) = state.primary().filter(|_| self.node.config.wait_for_in_sync) {
                primary.keep_unconfirmed();
            }
            state.credits = self.memory.credits.of(assignment, self.node.me());
            state.count_data();
            if state.store.transaction_records().next().is_some() {
                self.transactions.note_active(handle.id);
            }
            let to_replicate =
                change.to_replicate && !std::mem::replace(&mut state.is_replication_queued, true);
            drop(state);
            void.into_iter().for_each(|garbage| self.node.free(garbage));
            self.memory.eviction.watch_by_role(handle.id);
            self.settle(change, released_by(before.assignment(handle.id), assignment), mail);
            if to_replicate {
                self.node.post(self.node.owner_of(handle.id), Mail::Replicate(handle.id));
            }
        }
    }

    /// Drops the data that was kept without a role, where `map` gives no more reason to.
    fn drop_unwanted(&self, map: &ClusterMap) {
        for (handle, keeps) in
            self.node.partition_locks().iter().zip(self.node.topology.keeps.lock().iter_mut())
        {
            if *keeps
                && map.role_of(self.node.me(), handle.id) == cluster::Role::None
                && (!may_be_wanted(map, self.node.me(), handle.id)
                    || self.sites.is_full_standby()
                        && map.is_alive(self.node.me())
                        && is_served(map, handle.id))
            {
                let mut state = handle.state.lock();
                // A backup has yet to read it.
                if state.store.has_checkpoints() {
                    continue;
                }
                *keeps = false;
                let garbage = state.drop_unowned();
                state.count_data();
                drop(state);
                garbage.into_iter().for_each(|garbage| self.node.free(garbage));
            }
        }
    }

    /// The same between two maps; false if one is being applied.
    pub(crate) fn drop_unwanted_now(&self) -> bool {
        self.node.topology.applying.try_lock().map(|_applying| self.drop_unwanted(&self.node.map())).is_some()
    }

    /// Complete data that this node has without being in sync: partition, epoch of birth, and last record.
    pub fn older_copies(&self) -> Vec<(PartitionId, Epoch, Seq)> {
        let partition_locks = self.node.partition_locks();
        let map = self.node.map();
        let copy = |handle: crate::partition::mutexes::PartitionHandle<'_>| {
            let state = handle.state.lock();
            let is_behind = matches!(state.role, crate::partition::Role::None)
                || map.role_of(self.node.me(), handle.id) == cluster::Role::Learner;
            let is_kept = is_behind && state.is_whole() == Some(true) && state.last() != Seq::default();
            is_kept.then(|| (handle.id, state.born(), state.last()))
        };
        partition_locks.iter().filter_map(copy).collect()
    }

    fn settle(&self, change: RoleChange, by: ReleasedBy, mail: &mut Deliveries) {
        for (reply_to, wrote) in change.unconfirmed {
            mail[usize::from(reply_to.worker)].push((reply_to, Delivery::Unconfirmed { wrote }));
        }
        for reply_to in change.released {
            mail[usize::from(reply_to.worker)].push((reply_to, Delivery::Released(by)));
        }
        for (reply_to, delivery) in change.woken.into_iter().map(crate::base::wakes) {
            mail[usize::from(reply_to.worker)].push((reply_to, delivery));
        }
        change.garbage.into_iter().for_each(|garbage| self.node.free(garbage));
    }

    pub(crate) fn make_partitions(&self, cluster_id: u64, partitions: u16) {
        let mut partition_locks = self.node.topology.partitions.write();
        if self.node.topology.cluster_id.swap(cluster_id, Ordering::AcqRel) == cluster_id
            && partition_locks.len() == partitions
        {
            return;
        }
        debug_assert!(
            partition_locks.len() == 0,
            "a node stays with its cluster, whose number of partitions never changes"
        );
        let seed = stdx::hash::mix64(self.hash_key() ^ stdx::hash::mix64(cluster_id));
        self.node.hash_seed.store(seed, Ordering::Release);
        let made = PartitionLocks::new(partitions, seed, self.node.config.workers);
        for handle in made.iter() {
            let mut state = handle.state.lock();
            (state.invalidations, state.meter) =
                (self.listeners.invalidations(), Arc::clone(&self.memory.usage.data));
            state.store.cache_leases.count_in(Arc::clone(&self.cache_leases));
            state.store.tag_writes = Arc::clone(&self.tag_writes);
            state.store.room = Some(Arc::clone(&self.memory.usage.data) as _);
        }
        if let Some(journal) = &*self.durability.journal.read() {
            journal.cluster(cluster_id, partitions);
            for handle in made.iter() {
                handle.state.lock().kept =
                    Some(Kept::new(journal, &self.durability.awaiting, handle.id, partitions));
            }
        }
        *partition_locks = Arc::new(made);
        self.memory.usage.forget_measurements();
        self.memory.compression.review_soon();
    }
}

/// Whether this node is likely to regain a role in a partition, so that its data is worth keeping: the ring
/// wants it there or is not known yet, it is marked down and will register again, or the partition is lost
/// or may be: its primary is down, and nothing has taken over.
fn may_be_wanted(map: &ClusterMap, me: NodeId, partition: PartitionId) -> bool {
    match map.member(me).map(|member| member.state) {
        None | Some(MemberState::Down) => true,
        Some(MemberState::Up | MemberState::Leaving) => {
            let is_down = |primary| !map.is_alive(primary);
            map.assignment(partition).is_some_and(|held| held.is_lost || held.primary.is_some_and(is_down))
                || map.known_desired().is_none_or(|owners| owners[usize::from(partition.0)].contains(&me))
        }
    }
}

/// Whether a living primary has all of a partition.
fn is_served(map: &ClusterMap, partition: PartitionId) -> bool {
    map.assignment(partition).and_then(|it| it.primary).is_some_and(|it| map.is_alive(it))
}

/// What the replies have waited for that a new assignment lets go: the replica that it drops.
fn released_by(before: Option<&Assignment>, now: &Assignment) -> ReleasedBy {
    let dropped = before.and_then(|before| before.replicas().find(|node| !now.in_sync.contains(node)));
    dropped.map_or(ReleasedBy::Cluster, ReleasedBy::Replica)
}
