//! The node as commands see it: implements [`Host`] over the shared state and the platform.

use crate::base::platform::Ended;
use crate::base::{Delivery, Outgoing, ReplyTo, SlabId, Subscriber, denied};
use crate::observation::totals::Totals;
use crate::partition::mutexes::LockedStates;
use crate::partition::{Role, State};
use crate::shared::clients::pause::PauseScope;
use crate::shared::notifications::follow_subscribers;
use crate::shared::remote_subscriptions::RemoteSubscriptions;
use crate::shared::{ClientRecord, Mail, Shared, libraries};
use crate::wire::query::{CommandQuery, SubscriptionChange};
use cluster::Role as MapRole;
use commands::acl::{AclLog, Refused, Users};
use commands::dialect::Dialect;
use commands::events::Audience;
use commands::host::{
    ClientInfo, ClusterView, CommandLog, ConfigError, Host, LatencyEvent, LibraryInfo, LibraryText, Pause,
    Restore, RunningScript, SaveError, ShutdownMode, SlowlogEntry, Unblock,
};
use commands::info::{CommandStats, InfoData, ReplicationInfo};
use commands::other_nodes::{Answers, Asked, Question};
use commands::session::ChannelKind;
use commands::site::Greeting;
use commands::top_keys::tracking;
use commands::{Args, Command, Properties, Run};
use parking_lot::RwLockReadGuard;
use protocol::{Reply, Version};
use scripting::{Engine, Script, ScriptError, Settings};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, PartitionId, Slot, Wall};

/// A worker's view of the node for the duration of one command.
pub(crate) struct NodeHost<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) worker: u16,
    /// The calling connection; `None` for a request from another node or over HTTP.
    pub(crate) connection: Option<SlabId>,
    /// The node is one shard to that connection.
    pub(crate) is_shard: bool,
    /// Messages published by the command, for the worker to hand on.
    pub(crate) outgoing: &'a mut Vec<Outgoing>,
    pub(crate) now: Mono,
    /// What another thread needs to answer the client later, and whether it will.
    pub(crate) later: Option<(&'a Arc<Shared>, ReplyTo, Version)>,
    pub(crate) is_late: bool,
    /// The partitions that the calling script has locked.
    pub(crate) held: Option<RefCell<&'a mut dyn LockedStates>>,
    /// What TIME returns in the calling script.
    pub(crate) script_time_us: Option<u64>,
    /// The libraries as earlier commands of a MULTI will leave them; overrides the cluster's.
    pub(crate) libraries: Option<Arc<scripting::Libraries>>,
    /// What the command asks the other nodes in its first run, and their answers in its second.
    pub(crate) query: Option<CommandQuery>,
    pub(crate) answers: Option<Answers>,
    /// Where subscriptions that begin or end are noted for the other nodes.
    pub(crate) subscription_changes: Option<&'a mut Vec<SubscriptionChange>>,
    /// The command runs on this node only, but counts the subscribers of all.
    pub(crate) counts_all_subscribers: bool,
}

impl<'a> NodeHost<'a> {
    /// One for a command without a connection, which is answered at once.
    pub(crate) fn new(
        shared: &'a Shared,
        worker: u16,
        outgoing: &'a mut Vec<Outgoing>,
        now: Mono,
    ) -> NodeHost<'a> {
        let connection = None;
        let later = None;
        let held = None;
        let script_time_us = None;
        let libraries = None;
        NodeHost {
            shared,
            worker,
            connection,
            outgoing,
            now,
            later,
            is_late: false,
            is_shard: false,
            held,
            script_time_us,
            libraries,
            query: None,
            answers: None,
            subscription_changes: None,
            counts_all_subscribers: false,
        }
    }

    fn current_libraries(&self) -> Arc<scripting::Libraries> {
        self.libraries.clone().unwrap_or_else(|| self.shared.libraries.current())
    }
}

impl NodeHost<'_> {
    /// Visits the state of a partition, locking it unless the calling script already has.
    fn with_state(&self, id: PartitionId, mut look: impl FnMut(&mut State)) {
        if let Some(held) = &self.held {
            return held.borrow_mut().visit(id, &mut look);
        }
        if let Some(handle) = self.shared.node.partition_locks().get(id) {
            look(&mut handle.state.lock());
        }
    }

    /// Holds the reply until the other nodes have these settings. In a MULTI it cannot wait.
    fn await_other_nodes(&mut self, changes: cluster::ClusterSettings) {
        if self.shared.settings.can_propose(&changes) {
            let ended = self.answer_later();
            self.is_late = ended.is_some();
            self.shared.settings.propose(changes, ended.unwrap_or_else(|| Box::new(drop)));
        }
    }

    fn pause_scope(&self) -> PauseScope {
        if self.cluster_enabled() { PauseScope::Node } else { PauseScope::Cluster }
    }

    pub(crate) fn figures(&self) -> Totals {
        let mut figures = Totals::default();
        for id in 0..self.shared.node.partition_locks().len() {
            self.with_state(PartitionId(id), |state| figures.add(state));
        }
        figures
    }

    /// Visits the keys of database 0 in a slot's partition, with the slots that place them, until `visit` returns false.
    fn scan_partition_of(&self, slot: Slot, visit: &mut dyn FnMut(Slot, &[u8]) -> bool) {
        const SCAN_STEP: usize = 256;
        let partitions = self.shared.node.partition_locks().len();
        if partitions == 0 {
            return;
        }
        let routing = self.shared.node.routing();
        let partition = routing.layout().partition_of_slot(0, slot);
        let mut cursor = 0;
        let mut more = true;
        let now = self.shared.node.clock.wall();
        while more {
            let is_ours = self.shared.node.map().role_of(self.shared.node.me(), partition) != MapRole::None;
            more = false;
            self.with_state(partition, |state| {
                if !is_ours || matches!(state.role, Role::None) {
                    return;
                }
                more = true;
                cursor = state.store.scan(0, cursor, SCAN_STEP, now, &mut |key, _| {
                    more = more && visit(routing.layout().prefix_rules().slot_of(key), key);
                });
                more &= cursor != 0;
            });
        }
    }

    fn subscriber(&self) -> Option<Subscriber> {
        Some(Subscriber { worker: self.worker, connection: self.connection? })
    }

    fn note_subscription(&mut self, kind: ChannelKind, has_begun: bool, name: &[u8]) {
        if let Some(changes) = &mut self.subscription_changes {
            changes.push(SubscriptionChange { kind, has_begun, name: name.to_vec() });
        }
    }

    /// The subscriptions on other nodes, if the command counts them.
    fn remote_subscriptions(&self) -> Option<RwLockReadGuard<'_, RemoteSubscriptions>> {
        self.counts_all_subscribers.then(|| self.shared.remote_subscriptions.read())
    }

    /// A callback that answers the command, in order, once a long operation has finished.
    fn answer_later(&self) -> Option<Ended> {
        let (shared, reply_to, version) = self.later?;
        let shared = Arc::clone(shared);
        Some(Box::new(move |outcome| {
            let mut bytes = Vec::new();
            let mut reply = Reply::new(&mut bytes, version);
            match outcome {
                Ok(()) => reply.ok(),
                Err(reason) if reason.is_empty() => {}
                Err(reason) => reply.error(&format!("ERR {reason}")),
            }
            shared
                .node
                .post(usize::from(reply_to.worker), Mail::Deliver(vec![(reply_to, Delivery::Bytes(bytes))]));
        }))
    }
}

fn text_of(error: ScriptError) -> String {
    String::from_utf8_lossy(error.text()).into_owned()
}

impl Host for NodeHost<'_> {
    fn dialect(&self) -> &Dialect {
        &self.shared.dialect
    }

    fn stores(&self) -> Arc<stdx::stores::Stores> {
        self.shared.stores()
    }

    fn wall(&self) -> Wall {
        self.shared.node.clock.wall()
    }

    fn wall_us(&self) -> u64 {
        self.script_time_us.unwrap_or_else(|| self.shared.node.clock.wall_us())
    }

    fn mono(&self) -> Mono {
        self.shared.node.clock.mono()
    }

    fn users(&self) -> Arc<Users> {
        self.shared.users.users()
    }

    fn all_channels_by_default(&self) -> bool {
        self.shared.node.platform.all_channels_by_default()
    }

    fn users_file(&self) -> Option<String> {
        self.shared.node.platform.users_file()
    }

    fn read_users(&self) -> Result<Vec<u8>, String> {
        self.shared.node.platform.read_users()
    }

    fn save_users(&mut self, text: &[u8]) -> Result<(), String> {
        self.shared.node.platform.save_users(text)
    }

    fn refused(&mut self, refused: Refused) {
        self.shared.node.count(usize::from(self.worker), denied(refused.reason), 1);
        self.shared.users.note_refused(refused);
    }

    fn acl_log(&mut self, with: &mut dyn FnMut(&mut AclLog)) {
        with(&mut self.shared.users.log.lock());
    }

    fn zone(&self) -> Option<String> {
        self.shared.node.platform.zone()
    }

    fn cluster_enabled(&self) -> bool {
        // Clients see a standalone server unless redirects are on; CLUSTER SLOTS works either way.
        self.is_shard || self.shared.node.platform.limits().redirects
    }

    fn config(&self) -> Vec<(String, String)> {
        self.shared.settings.get()
    }

    fn config_set(&mut self, pairs: &[(&str, &[u8])]) -> Result<(), ConfigError> {
        self.shared.settings.set(pairs).map(|changes| self.await_other_nodes(changes))
    }

    fn config_unset(&mut self, names: &[String]) -> Result<(), ConfigError> {
        self.shared.settings.unset(names).map(|changes| self.await_other_nodes(changes))
    }

    fn config_rewrite(&mut self) -> Result<(), String> {
        self.shared.node.platform.config_rewrite()
    }

    fn reset_statistics(&mut self) {
        self.shared.node.stats.reset();
        self.shared.cache_leases.reset();
    }

    fn info(&self) -> InfoData {
        self.shared.info_with(self.figures())
    }

    fn store_figures(&self, db: u8) -> commands::info::StoreFigures {
        self.shared.telemetry.cluster_store_figures(db, &self.figures())
    }

    fn site(&self) -> std::sync::Arc<commands::site::Site> {
        self.shared.site()
    }

    fn meet(&mut self, other: &Greeting) -> Result<Greeting, &'static str> {
        self.shared.sites.meet(other)
    }

    fn caller_name(&self) -> Option<Vec<u8>> {
        self.shared.clients.name_of(self.worker, self.connection?)
    }

    fn is_own_address(&self, host: &str, port: u16) -> bool {
        self.shared.sites.is_own_address(host, port)
    }

    fn replication(&self) -> ReplicationInfo {
        self.shared.replication(&self.figures())
    }

    fn command_stats(&self) -> Vec<CommandStats> {
        self.shared.node.stats.commands()
    }

    fn error_stats(&self) -> Vec<(String, u64)> {
        self.shared.node.stats.errors()
    }

    fn ask_nodes(&mut self, question: Question<'_>) -> Asked {
        if let Some(answers) = self.answers.take() {
            Asked::Answered(answers)
        } else if self.connection.is_some() && self.shared.node.routing().has_partners() {
            self.query = Some(question.into());
            Asked::Pending
        } else {
            Asked::Nobody
        }
    }

    fn has_client(&self, id: u64) -> bool {
        self.shared.clients.records.lock().contains_key(&id)
    }

    fn clients(&self) -> Vec<ClientInfo> {
        let waiting = self.shared.clients.waiting_clients();
        let as_of_now = |record: &ClientRecord| {
            let since = self.now.since(record.described).as_secs();
            let mut info = record.info.clone();
            info.age_seconds += since;
            info.idle_seconds += since;
            info.flags.blocked = waiting.contains(&(record.worker, record.connection));
            info
        };
        self.shared.clients.records.lock().values().map(as_of_now).collect()
    }

    fn kill_client(&mut self, id: u64) -> bool {
        let place =
            self.shared.clients.records.lock().get(&id).map(|record| (record.worker, record.connection));
        match place {
            Some((worker, connection)) => {
                self.shared.node.post(usize::from(worker), Mail::Kill(connection));
                true
            }
            None => false,
        }
    }

    fn pause_clients(&mut self, until: Mono, what: Pause) {
        self.shared.clients.pause(self.pause_scope(), until, what, self.now);
    }

    fn unpause_clients(&mut self) {
        self.shared.clients.unpause(self.pause_scope(), self.now);
    }

    fn unblock_client(&mut self, id: u64, how: Unblock) -> bool {
        let place =
            self.shared.clients.records.lock().get(&id).map(|record| (record.worker, record.connection));
        let Some((worker, connection)) = place else { return false };
        let is_blocked = self.shared.clients.blocked.lock().contains(&(worker, connection));
        if is_blocked {
            self.shared.node.post(usize::from(worker), Mail::Unblock(connection, how));
        }
        is_blocked
    }

    fn subscribe(&mut self, _session: u64, kind: ChannelKind, name: &[u8]) {
        if let Some(who) = self.subscriber() {
            self.shared.registry.subscribe(kind, name, who);
            if Audience::of(kind, name) != Audience::Nobody {
                follow_subscribers(self.shared);
            }
            self.note_subscription(kind, true, name);
        }
    }

    fn unsubscribe(&mut self, _session: u64, kind: ChannelKind, name: &[u8]) {
        if let Some(who) = self.subscriber() {
            self.shared.registry.unsubscribe(kind, name, who);
            self.note_subscription(kind, false, name);
        }
    }

    fn publish(&mut self, kind: ChannelKind, channel: &[u8], message: &[u8]) -> u64 {
        let outgoing = self.shared.registry.receivers(kind, channel, message);
        let receivers = outgoing.len() as u64;
        self.outgoing.extend(outgoing);
        receivers
    }

    fn subscribed_names(&self, kind: ChannelKind) -> Vec<Vec<u8>> {
        let mut names = self.shared.registry.subscribed(kind);
        if let Some(remote) = self.remote_subscriptions() {
            names.extend(remote.names(kind));
            names.sort_unstable();
            names.dedup();
        }
        names
    }

    fn subscriber_count(&self, kind: ChannelKind, name: &[u8]) -> u64 {
        self.shared.registry.count(kind, name)
            + self.remote_subscriptions().map_or(0, |remote| remote.count(kind, name))
    }

    fn script_load(&mut self, body: &[u8]) -> Result<String, String> {
        let script = Script::new(body).map_err(text_of)?;
        Engine::new(Settings::default()).check(&script).map_err(text_of)?;
        let script = self.shared.scripts.load(body).map_err(text_of)?;
        Ok(String::from_utf8_lossy(script.sha()).into_owned())
    }

    fn script_exists(&self, digest: &[u8]) -> bool {
        self.shared.scripts.lock().get(digest).is_some()
    }

    fn script_body(&self, digest: &[u8]) -> Option<Vec<u8>> {
        self.shared.scripts.lock().get(digest).map(|script| script.body().to_vec())
    }

    fn script_flush(&mut self) {
        self.shared.scripts.flush();
    }

    fn running_script(&self) -> Option<RunningScript> {
        let now = self.shared.node.clock.mono();
        self.shared.running_scripts.iter().filter_map(|it| it.running(now)).max_by_key(|it| it.duration)
    }

    fn libraries(&self) -> Vec<LibraryInfo> {
        libraries::describe(&self.current_libraries())
    }

    fn load_library(&self, code: &[u8], replaces: bool) -> Result<LibraryText, String> {
        let current = self.current_libraries();
        let loaded = libraries::load(&current, code, replaces, &self.shared.node.clock);
        loaded.map(|library| (library.name().to_vec(), library.to_text())).map_err(text_of)
    }

    fn restore_libraries(&self, codes: &[Vec<u8>], policy: Restore) -> Result<Vec<LibraryText>, String> {
        let current = self.current_libraries();
        let restored =
            libraries::restore(&current, codes, policy, &self.shared.node.clock).map_err(text_of)?;
        Ok(restored.iter().map(|library| (library.name().to_vec(), library.to_text())).collect())
    }

    fn script_kill(&mut self, is_function: bool) -> Result<(), String> {
        let ranked =
            self.shared.running_scripts.iter().filter_map(|it| Some((it.kill_rank(is_function)?, it)));
        let first = ranked.min_by_key(|(rank, _)| *rank).ok_or(::scripting::Refusal::NotBusy);
        first.and_then(|(_, scripts)| scripts.kill(is_function)).map_err(|refusal| refusal.text().to_owned())
    }

    fn command_log(&self, log: CommandLog, count: usize) -> Vec<SlowlogEntry> {
        self.shared.telemetry.logs[log as usize].lock().entries.iter().rev().take(count).cloned().collect()
    }

    fn replace_hot_key_tracking(&mut self, options: Option<tracking::Options>) -> bool {
        self.shared.telemetry.replace_hot_key_tracking(options)
    }

    fn stop_hot_key_tracking(&mut self) -> bool {
        self.shared.telemetry.stop_hot_key_tracking()
    }

    fn hot_key_report(&self) -> Option<tracking::Report> {
        self.shared.telemetry.hot_key_report()
    }

    fn hot_keys(&self, count: usize) -> Vec<(Vec<u8>, u64)> {
        self.shared.telemetry.hot_keys(count)
    }

    fn big_keys(&self, count: usize) -> Vec<(Vec<u8>, u64)> {
        self.shared.telemetry.big_keys(count)
    }

    fn big_prefixes(&self, count: usize) -> Vec<(Vec<u8>, u64)> {
        self.shared.telemetry.big_prefixes(count)
    }

    fn command_log_len(&self, log: CommandLog) -> usize {
        self.shared.telemetry.logs[log as usize].lock().entries.len()
    }

    fn command_log_reset(&mut self, log: CommandLog) {
        self.shared.telemetry.logs[log as usize].lock().entries.clear();
    }

    fn latency_events(&self) -> Vec<LatencyEvent> {
        self.shared.telemetry.latency_events.lock().values().cloned().collect()
    }

    fn latency_reset(&mut self, event: Option<&[u8]>) -> usize {
        let mut events = self.shared.telemetry.latency_events.lock();
        let before = events.len();
        match event {
            None => {
                events.clear();
                self.shared.telemetry.delays.lock().clear();
            }
            Some(name) => events.retain(|event, _| event.as_bytes() != name),
        }
        before - events.len()
    }

    fn cluster_view(&self) -> ClusterView {
        self.shared.cluster_view(self.figures().offset)
    }

    fn count_keys_in_slots(&self, slots: &[Slot]) -> Vec<u64> {
        let mut counts = vec![0; slots.len()];
        let routing = self.shared.node.routing();
        let partition_of = |slot: &Slot| routing.layout().partition_of_slot(0, *slot);
        for together in slots.chunk_by(|a, b| partition_of(a) == partition_of(b)) {
            self.scan_partition_of(together[0], &mut |slot, _| {
                if let Ok(at) = slots.binary_search_by_key(&slot.0, |slot| slot.0) {
                    counts[at] += 1;
                }
                true
            });
        }
        counts
    }

    fn keys_in_slot(&self, slot: Slot, count: usize) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        self.scan_partition_of(slot, &mut |found, key| {
            if found == slot && keys.len() < count {
                keys.push(key.to_vec());
            }
            keys.len() < count
        });
        keys
    }

    fn save(&mut self, wait: bool) -> Result<(), SaveError> {
        let ended = if wait { self.answer_later() } else { None };
        let is_late = ended.is_some();
        self.shared.node.platform.save(ended)?;
        self.is_late = is_late;
        Ok(())
    }

    fn cancel_save(&mut self) -> bool {
        self.shared.node.platform.cancel_save()
    }

    fn shutdown(&mut self, mode: ShutdownMode) {
        let asker = self.answer_later();
        self.is_late = asker.is_some();
        self.shared.node.platform.shutdown(mode, asker);
    }

    fn abort_shutdown(&mut self) -> bool {
        self.shared.node.platform.abort_shutdown()
    }

    fn purge_memory(&mut self) {
        self.shared.node.platform.purge_memory();
        // A thread cannot reach the free pages of another.
        let others =
            (0..self.shared.node.config.workers).filter(|worker| *worker != usize::from(self.worker));
        others.for_each(|worker| self.shared.node.post(worker, Mail::PurgeMemory));
    }

    fn memory_report(&self) -> Option<String> {
        self.shared.node.platform.memory_report()
    }

    fn stand_still(&mut self, time: Duration) {
        self.shared.node.platform.stand_still(time);
    }
}

impl NodeHost<'_> {
    /// Runs a command for all nodes, within a script, from what this node knows of the others.
    pub(crate) fn run_for_all_nodes(&mut self, command: &Command, args: Args<'_>, reply: &mut Reply<'_>) {
        let Run::Nodes { local, .. } = command.run else { unreachable!("the caller has checked its kind") };
        // As outside scripts, a cluster client gets PUBSUB of one node.
        self.counts_all_subscribers = !(command.has(Properties::PER_SHARD) && self.cluster_enabled());
        local(self, args, reply);
    }
}
