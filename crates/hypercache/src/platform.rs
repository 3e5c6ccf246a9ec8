//! The process around the node: directives, secrets and its use of memory and CPU time.

mod cluster_facts;

use crate::background::BackgroundThread;
use crate::lazy_free::LazyFreeThread;
use crate::server::redis_data;
use crate::shutdown::Shutdown;
use cluster::{LastCopyPolicy, MapCommand};
use commands::acl::Users;
use commands::dialect::Dialect;
use commands::host::{ConfigError, NodeHealth, SaveError, ShutdownMode};
use commands::info::InfoData;
use commands::stores::definition::StoreLine;
use commands::stream::idempotence::IdempotenceLimits;
use config::redis_only::{self, Verdict};
use config::{BufferLimit, Directives, SetError, acl_file, redis_names};
use durability::{Persistence, SaveScope};
use net::io::{self, Backend};
use net::tls::Tls;
use node::{Ended, Fragmentation, Limits, Platform, ProposalAnswer, ProposalOutcome, SoftLimit};
use process::{logging, memory_limit};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use stdx::NodeId;
use store::Garbage;

pub use self::cluster_facts::ClusterFacts;
pub use process::usage::{Allocator, processor_time, resident_bytes};

/// Addresses in force after binding.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// RESP.
    pub resp: u16,
    /// HTTP.
    pub http: u16,
    /// Gossip.
    pub gossip: u16,
}

/// The platform of a server process.
pub struct ServerPlatform {
    directives: Arc<Directives>,
    allow_insecure_bind: bool,
    first_users: Users,
    dialect: Dialect,
    stores: Vec<StoreLine>,
    users_file: Option<PathBuf>,
    config_file: String,
    ports: Ports,
    bind: String,
    zone: String,
    run_id: String,
    /// `Linux 6.8.0 x86_64`
    os: String,
    /// Path of the binary.
    executable: String,
    shutdown: Arc<Shutdown>,
    control: OnceLock<Box<dyn ClusterFacts>>,
    io: OnceLock<(Backend, io::Handle)>,
    persistence: OnceLock<Arc<Persistence>>,
    redis_data: OnceLock<Option<Arc<redis_data::Load>>>,
    tls: OnceLock<Option<Arc<Tls>>>,
    allocator: Allocator,
    memory_peak: AtomicU64,
    /// The allocator slot of the thread whose memory is not counted, or [`NO_THREAD`]. Every write reads it.
    apart: AtomicUsize,
    /// What that thread held when this began, in bytes.
    apart_before: AtomicI64,
    memory_at_start: u64,
    system_memory: u64,
    /// The thread that frees large values.
    discarded: LazyFreeThread,
    background: BackgroundThread,
}

/// In `apart`: the memory of every thread is counted.
const NO_THREAD: usize = usize::MAX;

impl ServerPlatform {
    /// The platform of a process that listens on `ports`; clients ask for its end at `shutdown`.
    pub fn new(
        config: &config::Config,
        ports: Ports,
        shutdown: Arc<Shutdown>,
        allocator: Allocator,
    ) -> Result<ServerPlatform, String> {
        let mut id = [0; 20];
        stdx::random::entropy(&mut id);
        let users_file = config.directives.aclfile();
        let first_users = first_users(config)?;
        let uname = rustix::system::uname();
        Ok(ServerPlatform {
            allow_insecure_bind: config.allow_insecure_bind,
            first_users,
            dialect: config.directives.dialect()?,
            stores: if config.is_witness() { Vec::new() } else { config.directives.store_lines()? },
            users_file,
            directives: Arc::clone(&config.directives),
            config_file: config
                .config_file
                .as_ref()
                .map(|path| path.display().to_string())
                .unwrap_or_default(),
            ports,
            bind: config.bind.to_string(),
            zone: config.zone.clone(),
            run_id: hex::encode(id),
            os: format!(
                "{} {} {}",
                uname.sysname().to_string_lossy(),
                uname.release().to_string_lossy(),
                uname.machine().to_string_lossy()
            ),
            executable: std::env::current_exe().map(|path| path.display().to_string()).unwrap_or_default(),
            shutdown,
            control: OnceLock::new(),
            io: OnceLock::new(),
            persistence: OnceLock::new(),
            redis_data: OnceLock::new(),
            tls: OnceLock::new(),
            system_memory: memory_limit::bytes(),
            memory_peak: AtomicU64::new(0),
            apart: AtomicUsize::new(NO_THREAD),
            apart_before: AtomicI64::new(0),
            memory_at_start: allocator.used_bytes(),
            discarded: LazyFreeThread::start(allocator),
            background: BackgroundThread::default(),
            allocator,
        })
    }

    /// Sets what the control plane knows, once it runs.
    pub fn set_facts(&self, control: Box<dyn ClusterFacts>) {
        if self.control.set(control).is_err() {
            tracing::error!("the control plane was set twice");
        }
    }

    /// Sets what keeps data on disk, if anything does.
    pub fn set_persistence(&self, persistence: Arc<Persistence>) {
        if self.persistence.set(persistence).is_err() {
            tracing::error!("persistence was set twice");
        }
    }

    /// Sets the load of Redis's files that INFO reports.
    pub(crate) fn set_redis_data(&self, load: Option<Arc<redis_data::Load>>) {
        self.redis_data.get_or_init(|| load);
    }

    /// Sets the certificates that CONFIG SET reloads.
    pub(crate) fn set_tls(&self, tls: Option<Arc<Tls>>) {
        self.tls.get_or_init(|| tls);
    }

    /// Renewal hooks written for Redis set a TLS file to the path that it has, to have it read again.
    fn reload_tls(&self, pairs: &[(&str, &str)]) -> Result<(), ConfigError> {
        let is_file = |name: &str| matches!(name, "tls-cert-file" | "tls-key-file" | "tls-ca-cert-file");
        match (self.tls.get(), pairs.iter().find(|(name, _)| is_file(name))) {
            (Some(Some(tls)), Some((name, _))) => tls.reload().map_err(|error| ConfigError::Refused {
                name: (*name).to_owned(),
                reason: format!("Unable to update TLS configuration: {error}"),
            }),
            _ => Ok(()),
        }
    }

    /// Sets the I/O threads' backend and handle, once they run.
    pub fn set_io(&self, threads: &io::Threads) {
        if self.io.set((threads.backend(), threads.handle())).is_err() {
            tracing::error!("the io threads were set twice");
        }
    }

    fn request_save(&self, scope: SaveScope, ended: Option<Ended>) -> Result<(), SaveError> {
        match self.persistence.get() {
            Some(persistence) => persistence.save(scope, ended),
            None => Err(SaveError::Failed("this node keeps nothing on disk".to_owned())),
        }
    }
}

/// The users that a node begins with. Fails if they would leave it open to other machines.
pub(crate) fn first_users(config: &config::Config) -> Result<Users, String> {
    let users = acl_file::first_users(&config.directives, config.directives.aclfile().as_deref())
        .map_err(|error| error.to_string())?;
    if config.is_exposed() && !config.allow_insecure_bind && users.default_user().is_open() {
        let further = config.directives.further_addresses();
        let bind = further.iter().fold(config.bind.to_string(), |all, address| format!("{all} {address}"));
        return Err(format!(
            "bind {bind} is open to other machines but the default user needs no password: give it one, or \
             allow-insecure-bind yes"
        ));
    }
    Ok(users)
}

impl Platform for ServerPlatform {
    fn config(&self) -> Vec<(String, String)> {
        let fixed = redis_names::all().map(|(name, value)| (name, value.to_owned()));
        let all = self.directives.get(["*"]).into_iter().chain(fixed);
        all.map(|(name, value)| (name.to_owned(), value)).collect()
    }

    fn config_set(&self, pairs: &[(&str, &[u8])]) -> Result<(), ConfigError> {
        let mut texts = Vec::new();
        let mut ignored = Vec::new();
        for &(name, value) in pairs {
            let refused = |reason| ConfigError::Refused { name: name.to_owned(), reason };
            match redis_only::judge(name, &String::from_utf8_lossy(value)) {
                Some(Verdict::Satisfied) => {}
                Some(Verdict::Ignored(name)) => ignored.push(name),
                Some(Verdict::Refused(reason)) => return Err(refused(reason)),
                // Release 0.2 accepted this, so it must not fail.
                None if name.eq_ignore_ascii_case("availability-zone") => {
                    tracing::warn!(
                        "CONFIG SET availability-zone has no effect: a node's zone is fixed when it starts"
                    );
                }
                None if config::Directive::find(name).is_none() => {
                    return Err(ConfigError::Unknown { name: name.to_owned() });
                }
                None => {
                    let text = std::str::from_utf8(value);
                    texts.push((name, text.map_err(|_| refused("argument must be text".to_owned()))?));
                }
            }
        }
        self.reload_tls(&texts)?;
        self.directives.apply(&texts).map_err(refusal)?;
        if let Some(warning) = self.directives.note_ignored(&ignored) {
            tracing::warn!("{warning}");
        }
        if texts.iter().any(|(name, _)| *name == "loglevel" || name.starts_with("syslog-")) {
            configure_log(&self.directives);
        }
        Ok(())
    }

    fn config_unset(&self, names: &[String]) -> Result<Vec<String>, ConfigError> {
        let own = |name: &String| Ok((Directives::name_to_unset(name)?, None));
        let values = names.iter().map(own).collect::<Result<Vec<_>, _>>().map_err(refusal)?;
        self.config_adopt(&values);
        Ok(values.iter().map(|(name, _)| (*name).to_owned()).collect())
    }

    fn shard_port(&self) -> Option<u16> {
        self.directives.shard_port()
    }

    fn advertised_shard_port(&self) -> Option<u16> {
        self.directives.advertised_shard_port()
    }

    fn zone(&self) -> Option<String> {
        Some(self.zone.clone()).filter(|zone| !zone.is_empty())
    }

    fn is_cluster_wide(&self, name: &str) -> bool {
        self.directives.is_cluster_wide(name)
    }

    fn boot_id(&self) -> u64 {
        static ID: OnceLock<u64> = OnceLock::new();
        *ID.get_or_init(|| {
            std::fs::read("/proc/sys/kernel/random/boot_id").map_or(0, |id| stdx::hash::hash64(0, &id))
        })
    }

    fn config_for_other_nodes(&self, name: &str, value: &[u8]) -> Option<(String, String)> {
        let (name, value) = self.directives.for_other_nodes(name, std::str::from_utf8(value).ok()?)?;
        Some((name.to_owned(), value))
    }

    fn config_adopt(&self, values: &[(&str, Option<&str>)]) {
        for warning in self.directives.adopt(values) {
            tracing::warn!("{warning}");
        }
        configure_log(&self.directives);
    }

    fn config_rewrite(&self) -> Result<(), String> {
        self.directives.rewrite_file()
    }

    fn dialect(&self) -> Dialect {
        self.dialect.clone()
    }

    fn stores(&self) -> Vec<StoreLine> {
        self.stores.clone()
    }

    fn first_users(&self) -> Users {
        self.first_users.clone()
    }

    fn all_channels_by_default(&self) -> bool {
        self.directives.acl_pubsub_default() == "allchannels"
    }

    fn users_file(&self) -> Option<String> {
        self.users_file.as_ref().map(|path| path.display().to_string())
    }

    fn read_users(&self) -> Result<Vec<u8>, String> {
        let path = self.users_file.as_ref().ok_or("there is no file")?;
        acl_file::read(path).map_err(|error| error.to_string())
    }

    fn save_users(&self, text: &[u8]) -> Result<(), String> {
        let path = self.users_file.as_ref().ok_or("there is no file")?;
        acl_file::save(path, text).map_err(|error| {
            tracing::error!(path = %path.display(), %error, "ACL SAVE");
            error.to_string()
        })
    }

    fn propose(&self, command: MapCommand, answer: ProposalAnswer) {
        match self.control.get() {
            Some(control) => control.propose(command, answer),
            None => answer(ProposalOutcome::Failed("this node is starting".to_owned())),
        }
    }

    fn limits(&self) -> Limits {
        let directives = &self.directives;
        let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let buffers = directives.client_output_buffer_limit();
        let soft =
            |limit: BufferLimit| SoftLimit { bytes: size(limit.soft_bytes), seconds: limit.soft_seconds };
        let (replicas_min, lag_seconds) = directives.min_replicas();
        let (compression, compressed_bytes_min) = directives.compression();
        Limits {
            clients_max: size(directives.maxclients()),
            protected: directives.protected_mode() && !self.allow_insecure_bind,
            busy_after: directives.busy_reply_threshold(),
            slowlog_slower_than_us: directives.slowlog_log_slower_than(),
            slowlog_len_max: size(directives.slowlog_max_len()),
            large_request_bytes: size(directives.commandlog_request_larger_than()),
            large_requests_len_max: size(directives.commandlog_large_request_max_len()),
            large_reply_bytes: size(directives.commandlog_reply_larger_than()),
            large_replies_len_max: size(directives.commandlog_large_reply_max_len()),
            latency_threshold_ms: directives.latency_monitor_threshold(),
            bulk_bytes_max: size(directives.proto_max_bulk_len()),
            idempotence: IdempotenceLimits {
                seconds: directives.stream_idmp_duration(),
                iids: directives.stream_idmp_maxsize(),
            },
            query_bytes_max: size(directives.client_query_buffer_limit()),
            output_bytes_max_normal: size(buffers.normal.hard_bytes),
            output_bytes_max_pubsub: size(buffers.pubsub.hard_bytes),
            output_soft_normal: soft(buffers.normal),
            output_soft_pubsub: soft(buffers.pubsub),
            memory_bytes_max: directives.maxmemory(),
            eviction: directives.maxmemory_policy(),
            compression,
            compressed_bytes_min: size(compressed_bytes_min),
            transit_bytes_max: directives.maxmemory_clients(),
            piece_bytes: Limits::default().piece_bytes,
            replicas_min: size(replicas_min),
            replica_lag_max: Duration::from_secs(lag_seconds),
            holds_upgrade: directives.holds_upgrade(),
            on_last_copy_lost: match directives.on_last_copy_lost() {
                // After a crash, snapshots are older copies.
                LastCopyPolicy::Empty
                    if self.persistence.get().is_some_and(|it| it.relies_on_snapshots()) =>
                {
                    LastCopyPolicy::OlderCopy
                }
                policy => policy,
            },
            copy_delay: Duration::from_secs(directives.maxmemory_copy_delay()),
            backlog_bytes_max: directives.repl_backlog_size(),
            backlog_ttl: Some(Duration::from_secs(directives.repl_backlog_ttl())).filter(|it| !it.is_zero()),
            replication_timeout: Duration::from_secs(directives.repl_timeout()),
            replicates_over_tls: directives.tls_replication(),
            follows_loss: directives.follows_source_loss(),
            redis_databases: directives.repl_redis_databases() as u16,
            redis_has_json: directives.repl_redis_json(),
            batch_delay: Duration::from_micros(directives.link_batch_delay_us()),
            idle_seconds_max: directives.timeout(),
            acl_log_len_max: size(directives.acllog_max_len()),
            events: directives.notify_keyspace_events(),
            debug: directives.enable_debug_command(),
            tracked_keys_max: directives.tracking_table_max_keys(),
            stale_reads: directives.stale_reads(),
            replica_reads: directives.replica_reads(),
            redirects: directives.redirects(),
            has_strict_pipelines: directives.has_strict_pipelines(),
        }
    }

    fn memory_used(&self) -> Option<u64> {
        let held = self.allocator.used_bytes();
        let apart = match self.apart.load(Ordering::Acquire) {
            NO_THREAD => 0,
            place => {
                let grown = self.allocator.used_bytes_of(place) - self.apart_before.load(Ordering::Relaxed);
                u64::try_from(grown).unwrap_or(0)
            }
        };
        Some(held.saturating_sub(self.memory_at_start + apart))
    }

    fn thread_bytes(&self) -> i64 {
        self.allocator.used_bytes_of((self.allocator.own_place)())
    }

    fn system_memory(&self) -> u64 {
        self.system_memory
    }

    fn set_apart(&self, is_apart: bool) {
        let place = (self.allocator.own_place)();
        // The shared slot also counts other threads.
        if !is_apart || place == stdx::allocator::SHARED_PLACE {
            return self.apart.store(NO_THREAD, Ordering::Release);
        }
        self.apart_before.store(self.allocator.used_bytes_of(place), Ordering::Relaxed);
        self.apart.store(place, Ordering::Release);
    }

    fn complete_info(&self, info: &mut InfoData) {
        let server = &mut info.server;
        server.os.clone_from(&self.os);
        server.process_id = std::process::id();
        server.run_id.clone_from(&self.run_id);
        server.tcp_port = self.ports.resp;
        server.hz = u32::try_from(self.directives.hz()).unwrap_or(u32::MAX);
        server.executable.clone_from(&self.executable);
        server.config_file.clone_from(&self.config_file);
        server.multiplexing_api = self.io.get().map_or("", |(backend, _)| backend.name()).to_owned();
        server.mem_allocator = self.allocator.name.to_owned();
        let [port, tls_port] = [self.directives.port(), self.directives.tls_port()];
        let listeners = [("tcp", port), ("tls", tls_port)].into_iter().filter(|(_, port)| *port != 0);
        server.listeners =
            listeners.map(|(name, port)| format!("name={name},bind={},port={port}", self.bind)).collect();
        server.boot_id = self.boot_id();
        server.certificate = self.tls.get().and_then(|tls| tls.as_ref()?.validity());
        let rss = resident_bytes();
        let memory = &mut info.memory;
        memory.rss = rss;
        memory.startup = self.memory_at_start;
        memory.used = self.allocator.used_bytes();
        memory.peak = self.memory_peak.fetch_max(memory.used, Ordering::Relaxed).max(memory.used);
        memory.total_system = memory_limit::of_machine();
        memory.available = self.system_memory;
        memory.maxmemory = self.directives.maxmemory();
        memory.maxmemory_policy = self.directives.maxmemory_policy().name().to_owned();
        self.discarded.complete_info(memory);
        (info.cpu.user, info.cpu.system) = processor_time();
        info.replication.replid.clone_from(&self.run_id);
        info.hypercache.http_port = self.ports.http;
        info.hypercache.gossip_port = self.ports.gossip;
        if let Some(control) = self.control.get() {
            control.complete_info(info);
        }
        if let Some(persistence) = self.persistence.get() {
            persistence.complete_info(&mut info.persistence);
        }
        if let Some(Some(load)) = self.redis_data.get() {
            load.complete_info(&mut info.persistence);
        }
    }

    fn health(&self, node: NodeId) -> NodeHealth {
        self.control.get().map_or(NodeHealth::Up, |control| control.health(node))
    }

    fn save(&self, ended: Option<Ended>) -> Result<(), SaveError> {
        self.request_save(SaveScope::Cluster, ended)
    }

    fn cancel_save(&self) -> bool {
        self.persistence.get().is_some_and(|persistence| persistence.cancel_save())
    }

    fn shutdown(&self, mode: ShutdownMode, asker: Option<Ended>) {
        self.shutdown.set_mode(mode);
        if mode.save != Some(true) {
            return self.shutdown.ask(mode.now, asker);
        }
        self.shutdown.ask_after_save(asker);
        let shutdown = Arc::clone(&self.shutdown);
        let saved = move |outcome: Result<(), String>| {
            if let Err(reason) = &outcome {
                tracing::error!(%reason, "SHUTDOWN SAVE could not save");
            }
            shutdown.saved(mode.now, outcome.is_err() && !mode.force);
        };
        match self.request_save(SaveScope::Node, Some(Box::new(saved))) {
            Ok(()) => {}
            Err(SaveError::Failed(reason)) => {
                tracing::error!(%reason, "SHUTDOWN SAVE could not save");
                self.shutdown.saved(mode.now, !mode.force);
            }
            // What another save does not have is in the log, or will be in the final snapshot.
            Err(SaveError::InProgress) => self.shutdown.saved(mode.now, false),
        }
    }

    fn abort_shutdown(&self) -> bool {
        self.shutdown.abort()
    }

    fn discard(&self, garbage: Garbage) {
        self.discarded.free(garbage);
    }

    fn run_in_background(&self, job: node::Job) {
        self.background.run(job);
    }

    fn discarded_bytes(&self) -> u64 {
        self.discarded.pending_bytes()
    }

    fn discarded_whole_bytes(&self) -> u64 {
        self.discarded.given_bytes()
    }

    fn yield_to_freeing(&self) {
        LazyFreeThread::give_way();
    }

    fn fragmentation(&self) -> Option<Fragmentation> {
        let threshold_bytes = self.directives.defrag_threshold(self.allocator.used_bytes())?;
        let [resident, files] = process::usage::resident_and_file_bytes();
        let heap = stdx::heap::Usage::now();
        Some(Fragmentation {
            heap_bytes: heap.sparse_bytes,
            other_bytes: resident.saturating_sub(files + heap.touched_bytes + (self.allocator.held_bytes)()),
            threshold_bytes,
            resident_bytes: resident,
            limit_bytes: self.directives.maxmemory(),
            selection: store::Selection::Sparse(process::allocator::is_in_sparse_page),
        })
    }

    fn purge_memory_soon(&self) {
        process::memory_thread::purge_soon();
    }

    fn end_rest(&self) {
        process::memory_thread::wake();
    }

    fn purge_memory(&self) {
        self.allocator.purge();
    }

    fn purge_before_burst(&self, limit: u64) {
        process::memory_thread::purge_before_burst(self.allocator, limit);
    }

    fn release_block(&self, block: Vec<u8>) {
        process::allocator::release_block(block);
    }

    fn release_thread_memory(&self) {
        process::allocator::release_thread_pages();
    }

    fn memory_report(&self) -> Option<String> {
        Some((self.allocator.report)())
    }

    fn stand_still(&self, time: Duration) {
        std::thread::sleep(time);
    }
}

/// Which directive a refusal of CONFIG SET is about, and why.
fn refusal(error: SetError) -> ConfigError {
    match error {
        SetError::Unknown(name) => ConfigError::Unknown { name },
        SetError::Refused(name, reason) => ConfigError::Refused { name, reason },
    }
}

fn configure_log(directives: &Directives) {
    logging::set_level(directives.loglevel());
    if let Some(syslog) = directives.syslog() {
        logging::set_syslog_identity(&syslog);
    }
}
