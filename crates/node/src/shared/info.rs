//! A node's statistics and its view of the cluster, as INFO and CLUSTER show them.

use crate::base::Counter;
use crate::observation::totals::Totals;
use crate::shared::{Routing, Shared};
use cluster::MemberState;
use commands::host::{ClientInfo, ClusterNode, ClusterView, NodeHealth, SlotRange};
use commands::info::{InfoData, KeyspaceInfo, ReplicaInfo, ReplicationInfo, SyncInfo};
use commands::session::ChannelKind;
use stdx::{Mono, NodeId};

impl Shared {
    /// The facts of INFO that the node knows, completed by the platform.
    pub fn info(&self) -> InfoData {
        let mut figures = Totals::default();
        self.node.partition_locks().iter().for_each(|handle| figures.add(&mut handle.state.lock()));
        self.info_with(figures)
    }

    /// Only its figures of clients, commands and memory, and the keys that this node is primary of. That takes a
    /// fraction of the time where there are many stores.
    pub fn brief_info(&self) -> (InfoData, u64) {
        let (mut info, mut keys) = (InfoData::default(), 0);
        for handle in self.node.partition_locks().iter() {
            let mut state = handle.state.lock();
            keys += if state.primary().is_some() { state.store.len_all() } else { 0 };
            info.persistence.record_counters.push(state.last().counter);
            info.memory.dataset += state.store.memory_bytes();
            for db in state.store.used_databases() {
                info.memory.compression.values += state.store.compressed_totals(db);
            }
        }
        self.fill_clients(&mut info);
        self.fill_stats(&mut info);
        self.node.platform.complete_info(&mut info);
        (info, keys)
    }

    pub(crate) fn info_with(&self, figures: Totals) -> InfoData {
        let mut info = InfoData::default();
        let routing = self.node.routing();
        let now = self.node.clock.mono();
        info.server.uptime = now.since(self.started);
        info.server.now = self.node.clock.wall();
        info.server.tcp_port = self.node.config.resp_port;
        info.server.zone = self.node.platform.zone();
        info.server.io_threads_active = self.node.config.workers > 1;
        info.memory.dataset = figures.data_bytes;
        info.memory.compression =
            self.memory.compression.info(figures.compressed, self.node.limits().compression);
        info.memory.in_transit =
            self.memory.usage.transit_bytes_beside(figures.data_bytes) + self.memory.usage.exempt_bytes();
        info.memory.is_defragmenting = self.memory.defrag.lock().is_under_way();
        info.memory.scripts = self.scripts.lock().len() as u64;
        info.memory.script_bytes = self.scripts.lock().bytes;
        info.memory.index_bytes.clone_from(&figures.index_bytes);
        (0..self.node.config.workers)
            .for_each(|worker| self.memory.usage.of_worker(worker).add_to(&mut info.memory));
        let (libraries, functions) = self.libraries.current().counts();
        (info.memory.libraries, info.memory.functions) = (libraries as u64, functions as u64);
        self.fill_clients(&mut info);
        (info.clients.blocking_keys, info.clients.blocking_keys_on_nokey) = figures.blocking_keys;
        self.fill_stats(&mut info);
        info.transactions = commands::info::TransactionsInfo {
            total: self.node.stats.total(Counter::Transactions),
            rounds: self.node.stats.total(Counter::TransactionRounds),
            waits: self.node.stats.total(Counter::TransactionWaits),
            retries: self.node.stats.total(Counter::TransactionRetries),
            recoveries: self.node.stats.total(Counter::TransactionRecoveries),
            ..figures.transactions
        };
        info.requests = self.telemetry.requests_info();
        info.hot_keys = self.telemetry.hot_keys_info();
        self.fill_hypercache(&mut info, &routing, now);
        info.replication = self.replication(&figures);
        info.replication.replicas_per_write = self.node.fewest_replicas() as usize;
        for (&db, &(keys, expires)) in &figures.keys {
            if keys > 0 {
                let mean = figures.expiry_time_sums.get(&db).and_then(|sum| sum.checked_div(expires.into()));
                let avg_ttl_ms = mean.map_or(0, |mean| (mean as u64).saturating_sub(info.server.now.0));
                info.keyspace.push(KeyspaceInfo { db, keys, expires, avg_ttl_ms, cluster_keys: None });
            }
        }
        self.telemetry.add_cluster_keys(&mut info.keyspace, &figures, &routing);
        info.stores = self.telemetry.store_infos(&figures);
        info.persistence.record_counters = figures.record_counters;
        self.node.platform.complete_info(&mut info);
        info
    }

    /// The replicas of this node's partitions, for INFO.
    pub(crate) fn replication(&self, figures: &Totals) -> ReplicationInfo {
        let routing = self.node.routing();
        let offset = figures.offset;
        let replica = |(node, (lag, detached)): (&NodeId, &(u64, usize))| {
            let member = routing.map.member(*node)?;
            Some(ReplicaInfo {
                host: member.resp.ip().to_string(),
                port: member.resp.port(),
                online: *detached == 0,
                offset: offset.saturating_sub(*lag),
                lag_seconds: 0,
            })
        };
        let replicas = figures.lags.iter().filter_map(replica).collect();
        let good =
            |it: &cluster::Assignment| it.replicas().count().saturating_sub(usize::from(it.slow.is_some()));
        let fewest = || routing.map.assignments.iter().map(good).min().unwrap_or(0);
        let good_replicas = (self.node.limits().replicas_min > 0).then(fewest);
        ReplicationInfo {
            offset,
            site: self.site_info(),
            replicas,
            good_replicas,
            syncs: self.syncs(),
            ..ReplicationInfo::default()
        }
    }

    fn fill_clients(&self, info: &mut InfoData) {
        let clients = self.clients.records.lock();
        info.clients.connected = clients.len() as u64;
        info.clients.blocked = self.clients.waiting_clients().len() as u64;
        info.clients.maxclients = self.node.platform.limits().clients_max as u64;
        for ClientInfo { buffers, flags, watching, .. } in clients.values().map(|record| &record.info) {
            info.clients.input_buffer_max = info.clients.input_buffer_max.max(buffers.query as u64);
            info.clients.output_buffer_max = info.clients.output_buffer_max.max(buffers.reply as u64);
            info.clients.pubsub += u64::from(flags.pubsub);
            info.clients.watching += u64::from(*watching > 0);
            info.clients.watched_keys += *watching as u64;
            info.memory.clients += (buffers.query + buffers.query_free + buffers.reply_capacity) as u64;
        }
    }

    fn fill_stats(&self, info: &mut InfoData) {
        let stats = &mut info.stats;
        let total = |counter| self.node.stats.total(counter);
        stats.connections_received = total(Counter::Connections);
        stats.rejected_connections = total(Counter::RejectedConnections);
        stats.commands_processed = total(Counter::Commands);
        stats.net_input_bytes = total(Counter::InputBytes);
        stats.net_output_bytes = total(Counter::OutputBytes);
        stats.net_repl_input_bytes = total(Counter::LinkInputBytes);
        stats.net_repl_output_bytes = total(Counter::LinkOutputBytes);
        stats.link_writes = total(Counter::LinkWrites);
        stats.link_frames_received = total(Counter::LinkFrames);
        stats.eventloop_cycles = total(Counter::Turns);
        stats.eventloop_wakeups = total(Counter::WakeUps);
        stats.keyspace_hits = total(Counter::Hits);
        stats.keyspace_misses = total(Counter::Misses);
        stats.expired_keys = total(Counter::Expired);
        stats.defragmented_keys = total(Counter::Defragmented);
        stats.evicted_keys = total(Counter::Evicted);
        stats.evicted_clients = total(Counter::EvictedClients);
        stats.error_replies = total(Counter::Errors);
        stats.acl_access_denied_auth = total(Counter::DeniedAuthentications);
        stats.acl_access_denied_cmd = total(Counter::DeniedCommands);
        stats.acl_access_denied_key = total(Counter::DeniedKeys);
        stats.acl_access_denied_channel = total(Counter::DeniedChannels);
        stats.sync_full = total(Counter::FullSyncs);
        stats.sync_partial_ok = total(Counter::BacklogSyncs);
        stats.reads_processed = total(Counter::Reads);
        stats.writes_processed = total(Counter::Writes);
        stats.output_buffer_limit_disconnections = total(Counter::OutputLimitCloses);
        stats.cache_leases = self.cache_leases.figures();
        stats.tracking = self.listeners.info();
        stats.pubsub_channels = self.registry.len(ChannelKind::Channel);
        stats.pubsub_patterns = self.registry.len(ChannelKind::Pattern);
        stats.pubsub_shard_channels = self.registry.len(ChannelKind::Shard);
    }

    /// Statistics of the syncs that this node has sent.
    pub fn syncs(&self) -> SyncInfo {
        let total = |counter| self.node.stats.total(counter);
        SyncInfo {
            by_backlog: total(Counter::BacklogSyncs),
            by_difference: total(Counter::DifferenceSyncs),
            whole: total(Counter::FullSyncs),
            bytes_sent: total(Counter::SyncBytes),
            bytes_spared: total(Counter::SyncBytesSpared),
        }
    }

    fn fill_hypercache(&self, info: &mut InfoData, routing: &Routing, now: Mono) {
        let own = &mut info.hypercache;
        own.feature_level = routing.map.feature_level().number().into();
        let map = &routing.map;
        let counts = map.counts_of(self.node.me());
        own.node_id = self.node.me().0;
        own.node_name.clone_from(&self.node.config.name);
        own.epoch = map.version.0;
        own.nodes = map.members.len() as u64;
        own.nodes_up = map.members.values().filter(|member| member.is_alive()).count() as u64;
        own.partitions = u64::from(map.partitions);
        own.partitions_primary = counts.primary as u64;
        own.partitions_replica = (counts.in_sync - counts.primary) as u64;
        own.partitions_learner = counts.learner as u64;
        own.partitions_lost = map.assignments.iter().filter(|assignment| assignment.is_lost).count() as u64;
        own.partitions_unavailable = map.unavailable().count() as u64;
        own.last_copies_lost = self.node.stats.total(Counter::LastCopiesLost);
        own.older_copies_discarded = self.node.stats.total(Counter::OlderCopiesDiscarded);
        own.replication_factor = u64::from(map.replication_factor);
        own.acks = if self.node.config.wait_for_in_sync { "insync" } else { "primary" }.to_owned();
        own.lease_held = self.node.may_serve(now);
        own.lease_remaining_ms =
            self.node.lease.until().since(now).as_millis().try_into().unwrap_or(u64::MAX);
        own.quorum_lost = self.node.serving.is_cut_off() && !own.lease_held;
        own.stale_reads = self.node.stats.total(Counter::StaleReads);
        own.replica_reads = self.node.stats.total(Counter::ReplicaReads);
        own.replica_reads_forwarded = self.node.stats.total(Counter::ReplicaReadsForwarded);
        own.replica_read_waits = self.node.stats.total(Counter::ReplicaReadWaits);
        own.doubts_resolved = self.node.stats.total(Counter::DoubtsResolved);
        own.forwarded_commands = self.node.stats.total(Counter::Forwarded);
    }

    pub(crate) fn cluster_view(&self, offset: u64) -> ClusterView {
        let routing = self.node.routing();
        let map = &routing.map;
        // Witnesses are hidden from clients.
        let members: Vec<_> = map.members.values().filter(|member| !member.is_witness()).collect();
        let index_of = |node: NodeId| members.iter().position(|other| other.node == node);
        // A node knows its own port a moment before the map does.
        let shard_port_of = |node| match node == self.node.me() {
            true => self.node.platform.advertised_shard_port(),
            false => map.shard_port_of(node),
        };
        let nodes = members.iter().map(|member| {
            let mut health = self.node.platform.health(member.node);
            if member.state == MemberState::Down {
                health = NodeHealth::Down;
            }
            ClusterNode {
                id: format!("{:040x}", member.node.0),
                name: member.name.clone(),
                zone: member.zone.clone(),
                host: map
                    .hostname_of(member.node)
                    .map_or_else(|| member.resp.ip().to_string(), str::to_owned),
                port: shard_port_of(member.node).unwrap_or(member.resp.port()),
                usual_port: member.resp.port(),
                tls_port: map.config_of(member.node).and_then(|config| config.tls_port),
                bus_port: member.gossip.port(),
                http_port: member.http.port(),
                health,
                epoch: map.version.0,
                replication_offset: if member.node == self.node.me() { offset } else { 0 },
                ..ClusterNode::default()
            }
        });
        let ranges = map.iter().filter_map(|(partition, assignment)| {
            let (first, last) = partition.slots(map.partitions);
            let primary = index_of(routing.primary(partition)?)?;
            // A cluster client gives each node one role: it would take a primary for a mere replica if it
            // were listed as a replica of other slots. So only nodes that own nothing are listed as replicas.
            let is_primary = |node: &NodeId| map.assignments.iter().any(|a| a.primary == Some(*node));
            let replicas =
                assignment.replicas().filter(|node| !is_primary(node)).filter_map(index_of).collect();
            Some(SlotRange { first, last, primary, replicas })
        });
        ClusterView {
            nodes: nodes.collect(),
            myself: index_of(self.node.me()).unwrap_or(0),
            ranges: ranges.collect(),
            epoch: map.version.0,
            ok: map.is_bootstrapped()
                && map.unavailable().next().is_none()
                && self.node.may_serve(self.node.clock.mono()),
            is_serving: map.is_alive(self.node.me()) && !self.node.serving.is_cut_off() && !self.is_fenced(),
            ..ClusterView::default()
        }
    }
}
