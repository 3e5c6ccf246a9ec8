//! Which invalidations tracking clients get, and when; see [`crate::worker::notify::tracking`].

use crate::base::invalidation::{Change, Heard};
use crate::base::{Invalidation, Owner, ReplyTo, SlabId};
use crate::shared::{Mail, Routing};
use crate::wire::changes;
use crate::wire::changes::Form;
use crate::worker::notify::Notifier;
use crate::worker::notify::tracking::{Part, Tracker};
use crate::worker::notify::tracking_table::Table;
use cluster::FeatureLevel;
use commands::acl::Users;
use commands::client::tracking::Mode;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, PartitionId};

/// Most keys listed when a partition is invalidated; above that, the client is told to flush its cache.
const NAMED_KEYS_MAX: usize = 1_000;
/// FLUSHALL is many changes: within this time, a client that has sent nothing gets only one flush message.
const FLUSH_MAX: Duration = Duration::from_millis(100);

/// A change, with the client that made it if that is known (for NOLOOP).
type ClientChange<'a> = Heard<'a, Option<SlabId>>;

impl Notifier<'_> {
    /// Handles changes on another node; false if the frame is malformed.
    pub(crate) fn hear_frame(&mut self, body: &[u8]) -> bool {
        let Ok(changes) = changes::decode(body) else { return false };
        let own = &self.notify.trackers.own;
        let of_client = |Heard { by, db, key }| Heard { by: own.get(&Part::Request(by)).copied(), db, key };
        let changes: Vec<_> = changes.into_iter().map(of_client).collect();
        self.hear_changes(&changes);
        true
    }

    /// Sends invalidations.
    fn hear_changes(&mut self, changes: &[ClientChange<'_>]) {
        let users = self.env.shared.users.users();
        for Heard { by, db, key } in changes {
            let Some(key) = key else {
                self.empty_all();
                continue;
            };
            let partition = self.env.routing.layout().spread_partition_of(key);
            let readers = self.notify.trackers.table.forget(partition, key);
            let invalidated: Invalidation = (!readers.is_empty()).then(|| Arc::from([key.to_vec()]));
            // Keys are tracked by name. A reader must not learn that a database closed to it has one too.
            let is_hidden = |tracker: &Tracker| {
                tracker.limited_user(&users).zip(*db).is_some_and(|(user, db)| !user.may_use_database(db))
            };
            for reader in readers {
                match self.notify.trackers.clients.get(&reader) {
                    Some(Tracker { mode: Mode::Broadcast(_), .. }) | None => {}
                    // A NOLOOP writer knows the value that it wrote, and keeps tracking the key.
                    Some(tracker) if (tracker.no_loop && *by == Some(reader)) || is_hidden(tracker) => {
                        self.notify.trackers.table.remember(partition, key, reader);
                    }
                    Some(_) => self.tell_client(reader, invalidated.clone()),
                }
            }
        }
        self.broadcast(changes, &users);
        self.notify.note_trackers(self.env);
    }

    /// Notifies BCAST clients: one message per prefix, with the keys sorted and deduplicated.
    fn broadcast(&mut self, changes: &[ClientChange<'_>], users: &Users) {
        if self.notify.trackers.prefixes.is_empty() {
            return;
        }
        let changed: BTreeMap<(&[u8], Option<u8>), Option<SlabId>> =
            changes.iter().filter_map(|change| Some(((change.key?, change.db), change.by))).collect();
        let mut messages: Vec<(SlabId, Invalidation)> = Vec::new();
        for (prefix, clients) in &self.notify.trackers.prefixes {
            let matching =
                || changed.range((&prefix[..], None)..).take_while(|((key, _), _)| key.starts_with(prefix));
            let all = distinct_keys(matching().map(|((key, _), _)| *key));
            if all.is_empty() {
                continue;
            }
            for client in clients {
                let Some(tracker) = self.notify.trackers.clients.get(client) else { continue };
                let limited = tracker.limited_user(users);
                if limited.is_some() && matching().any(|((_, db), _)| db.is_none()) {
                    // The keys may be of any database, so the client drops its cache without their names.
                    messages.push((*client, None));
                    continue;
                }
                let is_left_out = |db: Option<u8>, by: Option<SlabId>| {
                    (tracker.no_loop && by == Some(*client))
                        || limited.zip(db).is_some_and(|(user, db)| !user.may_use_database(db))
                };
                let may_differ = tracker.no_loop || limited.is_some();
                let keys = if may_differ && matching().any(|((_, db), by)| is_left_out(*db, *by)) {
                    let kept = matching().filter(|((_, db), by)| !is_left_out(*db, **by));
                    distinct_keys(kept.map(|((key, _), _)| *key))
                } else {
                    Arc::clone(&all)
                };
                if !keys.is_empty() {
                    messages.push((*client, Some(keys)));
                }
            }
        }
        for (client, keys) in messages {
            match keys {
                Some(_) => self.tell_client(client, keys),
                None => self.empty(client),
            }
        }
    }

    /// Flushes the caches of all tracking clients, because any key may have changed.
    fn empty_all(&mut self) {
        self.notify.trackers.table = Table::default();
        for client in self.notify.trackers.clients.keys().copied().collect::<Vec<_>>() {
            self.empty(client);
        }
        self.notify.note_trackers(self.env);
    }

    fn empty(&mut self, client: SlabId) {
        let Some(tracker) = self.notify.trackers.clients.get_mut(&client) else { return };
        if tracker.emptied_at.is_none_or(|at| self.env.now.since(at) > FLUSH_MAX) {
            tracker.emptied_at = Some(self.env.now);
            self.tell_client(client, None);
        }
    }

    /// Invalidates these partitions, because changes in them may have been missed.
    fn invalidate_partitions(&mut self, partitions: &[PartitionId]) {
        // Keys are tracked by slot, whatever their database, and a store's home has keys of all slots.
        if self.env.routing.map.stores().iter().filter_map(|it| it.home).any(|it| partitions.contains(&it)) {
            return self.empty_all();
        }
        let mut by_reader: HashMap<SlabId, Vec<Vec<u8>>> = HashMap::new();
        for partition in partitions {
            for (key, readers) in self.notify.trackers.table.forget_all(*partition) {
                readers.iter().for_each(|reader| by_reader.entry(*reader).or_default().push(key.to_vec()));
            }
        }
        for (reader, keys) in by_reader {
            if keys.len() > NAMED_KEYS_MAX {
                self.empty(reader);
            } else if self.notify.trackers.clients.contains_key(&reader) {
                self.tell_client(reader, Some(keys.into()));
            }
        }
        let listeners = self.notify.trackers.prefixes.values().flatten().copied().collect::<Vec<_>>();
        if !partitions.is_empty() {
            listeners.into_iter().for_each(|client| self.empty(client));
        }
        self.notify.note_trackers(self.env);
    }

    /// Invalidates a node's partitions: its link is gone, and with it any changes in flight.
    pub(crate) fn invalidate_node(&mut self, node: NodeId) {
        if self.notify.trackers.clients.is_empty() {
            return;
        }
        // Even if the node is marked down by now.
        let assignments = self.env.routing.map.iter();
        let partitions: Vec<PartitionId> = assignments
            .filter(|(_, assignment)| assignment.primary == Some(node))
            .map(|(id, _)| id)
            .collect();
        self.invalidate_partitions(&partitions);
    }

    /// Invalidates the partitions that moved since `before`: the old primary's last changes may be lost.
    pub(crate) fn invalidate_moved(&mut self, before: &Routing) {
        if self.notify.trackers.clients.is_empty() {
            return;
        }
        let placing = |it: &Routing| (it.partitions(), it.map.stores().prefix_rules_changed_at());
        if placing(before) != placing(&self.env.routing) {
            return self.empty_all();
        }
        let is_moved = |id: &PartitionId| before.route(*id) != self.env.routing.route(*id);
        let partitions: Vec<_> = (0..before.partitions()).map(PartitionId).filter(is_moved).collect();
        self.invalidate_partitions(&partitions);
    }

    /// Flushes client caches when the lease is lost: the node may be isolated while its links still seem up.
    /// Flushes again on regaining it, since no primary will invalidate stale reads served meanwhile.
    pub(crate) fn invalidate_without_lease(&mut self) {
        if self.notify.trackers.clients.is_empty() {
            return;
        }
        let has_lease = self.env.node.may_serve(self.env.now);
        let had_lease = std::mem::replace(&mut self.notify.trackers.had_lease, has_lease);
        if had_lease != has_lease && (had_lease || self.env.limits.stale_reads) {
            self.empty_all();
        }
    }

    /// Sends a client an invalidation, after any outstanding replies that it may concern.
    pub(crate) fn tell_client(&mut self, client: SlabId, invalidated: Invalidation) {
        let is_open = self.clients.is_open(client);
        match self.clients.get_mut(client) {
            None if is_open => self.notify.trackers.untold.push((client, invalidated)),
            None => {}
            Some(connection) if connection.has_open_reads() => {
                connection.invalidated.push((connection.reads_until, invalidated));
            }
            Some(_) => self.clients.tell_now(self.env, self.queues, client, invalidated),
        }
    }

    /// Distributes the key changes that have waited for `commit`, ahead of the reply to their writer.
    pub(crate) fn spread_confirmed(&mut self, partition: PartitionId, commit: ReplyTo) {
        if let Some(handle) = self.env.partition_locks.get(partition) {
            handle.state.lock().release_invalidations(commit, &mut self.notify.changes);
        }
        self.spread_changes();
    }

    /// Distributes the key changes of the partitions that this worker replicates.
    pub(crate) fn spread_changes(&mut self) {
        if !self.notify.changes.is_empty() {
            let changes: Arc<[Change]> = std::mem::take(&mut self.notify.changes).into();
            for listener in self.env.shared.listeners.all() {
                if usize::from(listener.worker) == self.env.index {
                    self.take_changes(listener.link, &changes);
                } else {
                    let mail = Mail::Changes(listener.link, Arc::clone(&changes));
                    self.env.node.post(usize::from(listener.worker), mail);
                }
            }
        }
        for (key, invalidated) in std::mem::take(&mut self.notify.trackers.untold) {
            self.tell_client(key, invalidated);
        }
    }

    /// Handles changes on this node, for the clients of this worker or of the node at `link`.
    pub(crate) fn take_changes(&mut self, link: Option<SlabId>, changes: &[Change]) {
        if let Some(key) = link {
            if let Some(link) = self.peers.link_mut(key) {
                let is_upgraded = self.env.routing.map.feature_level() >= FeatureLevel::V0_2;
                let form = if is_upgraded { Form::WithDatabases } else { Form::KeysOnly };
                changes::encode(&mut link.output, self.env.worker(), key, changes, form);
                self.peers.queue_link_flush(self.queues, key);
            }
            return;
        }
        let whose = |change: &Change| match change.by()? {
            ReplyTo { worker, .. } if usize::from(worker) != self.env.index => None,
            ReplyTo { owner: Owner::Connection(key), .. } => Some(key),
            ReplyTo { owner: Owner::FanOut(key), .. } => {
                self.notify.trackers.own.get(&Part::FanOut(key)).copied()
            }
            _ => None,
        };
        let changes: Vec<_> =
            changes.iter().map(|it| Heard { by: whose(it), db: Some(it.db), key: it.key() }).collect();
        self.hear_changes(&changes);
    }
}

/// Copies sorted keys, each once.
fn distinct_keys<'a>(sorted: impl Iterator<Item = &'a [u8]>) -> Arc<[Vec<u8>]> {
    let mut last = None;
    sorted.filter(|key| last.replace(*key) != Some(*key)).map(<[u8]>::to_vec).collect()
}
