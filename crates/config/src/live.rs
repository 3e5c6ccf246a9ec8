//! Directives of a running server: CONFIG GET, CONFIG SET, and getters for the threads that obey them.
//!
//! Values live in one locked [`Settings`]; numbers are mirrored in one atomic each, so that a thread may ask
//! on every command. CONFIG SET of several names is all or nothing: it works on a copy, which replaces the
//! original only when every name, every value and every relation between values is right.

mod cluster_wide;
mod site;
mod startup;

use commands::events::Events;
use commands::server::debug::DebugAccess;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::RwLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::stores::Compression;
use store::eviction::Policy;

use super::source::{Place, Settings};
use super::table::{self, DIRECTIVES, index_of};
use super::value::{Secret, Value};
use super::{BufferLimits, SavePoints, relations, rewrite};
use commands::glob;

/// Shown by CONFIG GET in place of a secret that no client needs.
const HIDDEN: &str = "***";
/// Longest value of CONFIG SET: the cluster map carries them all.
const VALUE_BYTES_MAX: usize = 64 * 1024;

/// Why CONFIG SET changed nothing. The text is Redis's, without `ERR `.
#[derive(Debug, thiserror::Error)]
pub enum SetError {
    /// No directive has this name.
    #[error("Unknown option or number of arguments for CONFIG SET - '{0}'")]
    Unknown(String),
    /// The directive with this name cannot take the value, for this reason.
    #[error("CONFIG SET failed (possibly related to argument '{0}') - {1}")]
    Refused(String, String),
}

/// The values of every directive while the server runs. Shared by all threads, usually in an `Arc`.
#[derive(Debug)]
pub struct Directives {
    settings: RwLock<Settings>,
    /// As the node was started.
    configured: Settings,
    numbers: Vec<AtomicU64>,
    generation: AtomicU64,
}

/// Defines a lock-free getter for each directive whose value is a plain number.
macro_rules! number_getters {
    ($($(#[$doc:meta])* $getter:ident: $name:literal,)*) => {$(
        $(#[$doc])*
        pub fn $getter(&self) -> u64 {
            self.number(const { index_of($name) })
        }
    )*};
}

impl Directives {
    /// Directives that begin as `settings`.
    pub fn new(settings: Settings) -> Directives {
        let numbers = settings.values().map(|value| AtomicU64::new(value.bits())).collect();
        Directives {
            configured: settings.clone(),
            settings: RwLock::new(settings),
            numbers,
            generation: AtomicU64::new(0),
        }
    }

    /// CONFIG GET: name and value of every directive that matches one of the glob patterns, each once.
    pub fn get<'a>(&self, patterns: impl IntoIterator<Item = &'a str>) -> Vec<(&'static str, String)> {
        let patterns: Vec<&str> = patterns.into_iter().collect();
        let settings = self.read();
        let wanted = |name: &str| {
            patterns.iter().any(|pattern| glob::matches_ignoring_case(pattern.as_bytes(), name.as_bytes()))
        };
        let names = DIRECTIVES
            .iter()
            .map(|directive| directive.name)
            .chain(table::ALIASES.iter().map(|(alias, _)| *alias));
        let value = |name| Some((name, shown(name, settings.value(table::find(name)?))));
        names.filter(|name| wanted(name)).filter_map(value).collect()
    }

    /// CONFIG SET of one directive; the error is Redis's text, without the `ERR ` before it.
    pub fn set(&self, name: &str, value: &str) -> Result<(), String> {
        self.set_all(&[(name, value)])
    }

    /// CONFIG SET of several directives at once, all or nothing; the error is Redis's text, without `ERR `.
    pub fn set_all(&self, pairs: &[(&str, &str)]) -> Result<(), String> {
        self.apply(pairs).map_err(|error| error.to_string())
    }

    /// Like [`Directives::set_all`], with an error that names the directive.
    pub fn apply(&self, pairs: &[(&str, &str)]) -> Result<(), SetError> {
        let mut guard = self.settings.write().expect("no thread panics while it holds the settings");
        let candidate = changed(&guard, pairs)?;
        self.replace(&mut guard, candidate);
        Ok(())
    }

    /// Notes that CONFIG SET gave directives without effect; returns a warning about those that are new.
    pub fn note_ignored(&self, names: &[&'static str]) -> Option<String> {
        let mut guard = self.settings.write().expect("no thread panics while it holds the settings");
        crate::redis_only::notice(names.iter().filter(|name| guard.notes.ignored.insert(name)))
    }

    fn replace(&self, current: &mut Settings, candidate: Settings) {
        for (number, value) in self.numbers.iter().zip(candidate.values()) {
            number.store(value.bits(), Ordering::Relaxed);
        }
        *current = candidate;
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Replaces a port 0 by the port that the system gave, so that CONFIG GET shows the real one.
    pub fn port_bound(&self, name: &str, port: u16) {
        let index = table::find(name).expect("the caller names one of the ports");
        let mut guard = self.settings.write().expect("no thread panics while it holds the settings");
        let place = guard.place(index).clone();
        guard.set(index, Value::Number(i64::from(port)), place);
        self.numbers[index].store(u64::from(port), Ordering::Relaxed);
    }

    /// A change counter: a thread compares it to know when to reread the values that are not numbers.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    number_getters! {
        /// Memory for data in bytes; 0 is no limit.
        maxmemory: "maxmemory",
        /// Seconds that a node near `maxmemory` waits for a member that is down.
        maxmemory_copy_delay: "maxmemory-copy-delay",
        /// The most that a node keeps for followers.
        repl_backlog_size: "repl-backlog-size",
        /// Seconds for which it keeps that for an absent one; 0 is for ever.
        repl_backlog_ttl: "repl-backlog-ttl",
        /// Seconds of silence after which a follower or a source counts as lost.
        repl_timeout: "repl-timeout",
        /// The `databases` of Redis replicas.
        repl_redis_databases: "repl-redis-databases",
        /// Scheduled backups that are kept; 0 is all.
        backup_keep: "backup-keep",
        /// Nodes that create the cluster together; 0 if a node without seeds creates it.
        bootstrap_expect: "bootstrap-expect",
        /// Seconds after which a member that is down is removed; 0 is never.
        forget_member_after: "forget-member-after",
        /// Port for clients without TLS; 0 is none.
        port: "port",
        /// Port for clients over TLS; 0 is none.
        tls_port: "tls-port",
        /// The port advertised to other nodes for `http-port`; 0 is that one.
        advertise_http_port: "advertise-http-port",
        /// The port advertised to other nodes for `gossip-port`; 0 is that one.
        advertise_gossip_port: "advertise-gossip-port",
        /// The port announced to cluster clients; 0 is the one that the node listens on.
        cluster_announce_port: "cluster-announce-port",
        /// Most client connections.
        maxclients: "maxclients",
        /// Most keys tracked for client-side caching; 0: no limit.
        tracking_table_max_keys: "tracking-table-max-keys",
        /// Seconds for which a new stream remembers an idempotent id.
        stream_idmp_duration: "stream-idmp-duration",
        /// Most idempotent ids that a new stream remembers of one producer.
        stream_idmp_maxsize: "stream-idmp-maxsize",
        /// Seconds after which an idle client is disconnected; 0 is never.
        timeout: "timeout",
        /// Seconds between keep-alive probes; 0 is none.
        tcp_keepalive: "tcp-keepalive",
        /// Microseconds for which frames to other nodes may collect.
        link_batch_delay_us: "link-batch-delay-us",
        /// Most entries of the slow log.
        slowlog_max_len: "slowlog-max-len",
        /// Bytes from which a request is logged; `u64::MAX` is never.
        commandlog_request_larger_than: "commandlog-request-larger-than",
        /// Most entries in the log of large requests.
        commandlog_large_request_max_len: "commandlog-large-request-max-len",
        /// Bytes from which a reply is logged; `u64::MAX` is never.
        commandlog_reply_larger_than: "commandlog-reply-larger-than",
        /// Most entries in the log of large replies.
        commandlog_large_reply_max_len: "commandlog-large-reply-max-len",
        /// Milliseconds from which an event is kept for LATENCY; 0 is never.
        latency_monitor_threshold: "latency-monitor-threshold",
        /// Largest argument of a command, in bytes.
        proto_max_bulk_len: "proto-max-bulk-len",
        /// Most unread request bytes of one client.
        client_query_buffer_limit: "client-query-buffer-limit",
        /// Runs of background work per second.
        hz: "hz",
        /// Log growth, in percent of the last snapshot, at which a new snapshot replaces it; 0 is never.
        auto_aof_rewrite_percentage: "auto-aof-rewrite-percentage",
        /// Bytes of the log below which it is not replaced.
        auto_aof_rewrite_min_size: "auto-aof-rewrite-min-size",
        /// Bytes per second that a background save reads at most.
        save_bytes_per_second: "save-bytes-per-second",
        /// Most entries of ACL LOG.
        acllog_max_len: "acllog-max-len",
    }

    /// What happens at `maxmemory`.
    pub fn maxmemory_policy(&self) -> Policy {
        match self.read().value(const { index_of("maxmemory-policy") }) {
            Value::Word(name) => Policy::parse(name).unwrap_or_default(),
            other => unreachable!("maxmemory-policy is {other:?}"),
        }
    }

    /// Budget in bytes for requests, replies, replication and transactions; 0 if it follows from `maxmemory`.
    pub fn maxmemory_clients(&self) -> u64 {
        match *self.read().value(const { index_of("maxmemory-clients") }) {
            Value::Percent(percent) => self.maxmemory() / 100 * percent,
            ref bytes => bytes.bits(),
        }
    }

    /// Good replicas that a write needs, and for how many seconds one of them may lag.
    pub fn min_replicas(&self) -> (u64, u64) {
        match self.number(const { index_of("min-replicas-max-lag") }) {
            0 => (0, 0),
            lag => (self.number(const { index_of("min-replicas-to-write") }), lag),
        }
    }

    /// Whether only an operator ends a rolling upgrade.
    pub fn holds_upgrade(&self) -> bool {
        *self.read().value(const { index_of("finalize-upgrade") }) == Value::Word("manual")
    }

    /// What is to become of a partition whose last in-sync copy is lost.
    pub fn on_last_copy_lost(&self) -> cluster::LastCopyPolicy {
        match self.read().value(const { index_of("on-last-copy-lost") }) {
            Value::Word("older-copy") => cluster::LastCopyPolicy::OlderCopy,
            Value::Word("wait") => cluster::LastCopyPolicy::Wait,
            _ => cluster::LastCopyPolicy::Empty,
        }
    }

    /// Resident bytes beyond `used_bytes` at which active defragmentation starts; `None` if it is off.
    pub fn defrag_threshold(&self, used_bytes: u64) -> Option<u64> {
        let share = used_bytes / 100 * self.number(const { index_of("active-defrag-threshold-lower") });
        let bytes = self.number(const { index_of("active-defrag-ignore-bytes") });
        (self.number(const { index_of("activedefrag") }) != 0).then_some(bytes.max(share))
    }

    /// Whether clients of other machines are refused while the default user has no password.
    pub fn protected_mode(&self) -> bool {
        self.read().value(const { index_of("protected-mode") }) == &Value::Bool(true)
    }

    /// Whether reads are answered from any copy while there is no quorum.
    pub fn stale_reads(&self) -> bool {
        self.read().value(const { index_of("cluster-on-quorum-loss") }) == &Value::Word("stale-reads")
    }

    /// Whether in-sync replicas answer reads.
    pub fn replica_reads(&self) -> bool {
        self.read().value(const { index_of("replica-reads") }) == &Value::Bool(true)
    }

    /// Whether every command of a pipeline waits for the earlier ones.
    pub fn has_strict_pipelines(&self) -> bool {
        self.read().value(const { index_of("pipeline-order") }) == &Value::Word("strict")
    }

    /// When values are compressed, and from which size on.
    pub fn compression(&self) -> (Compression, u64) {
        let mode = match self.read().value(const { index_of("compression") }) {
            Value::Word(name) => Compression::parse(name),
            _ => None,
        };
        (mode.unwrap_or(Compression::Auto), self.number(const { index_of("compression-min-size") }))
    }

    /// Whether clients get a MOVED redirect to a key's primary instead of a forwarded reply.
    pub fn redirects(&self) -> bool {
        self.read().value(const { index_of("redirect") }) == &Value::Word("moved")
    }

    /// Which keyspace events are published.
    pub fn notify_keyspace_events(&self) -> Events {
        let bits = self.number(const { index_of("notify-keyspace-events") });
        Events::from_bits(u32::try_from(bits).unwrap_or_default())
    }

    /// Microseconds from which a command is slow; -1 is never.
    pub fn slowlog_log_slower_than(&self) -> i64 {
        self.number(const { index_of("slowlog-log-slower-than") }).cast_signed()
    }

    /// How long a script runs before commands on its keys get BUSY; `None` for ever.
    pub fn busy_reply_threshold(&self) -> Option<Duration> {
        let millis = self.number(const { index_of("busy-reply-threshold") });
        (millis.cast_signed() > 0).then(|| Duration::from_millis(millis))
    }

    /// When all data is saved.
    pub fn save(&self) -> SavePoints {
        match self.read().value(const { index_of("save") }) {
            Value::SavePoints(points) => points.clone(),
            other => unreachable!("save is {other:?}"),
        }
    }

    /// Whether the node is to keep an append-only log.
    pub fn appendonly(&self) -> bool {
        self.number(const { index_of("appendonly") }) != 0
    }

    /// Whether a failed save stops writes.
    pub fn stop_writes_on_bgsave_error(&self) -> bool {
        self.number(const { index_of("stop-writes-on-bgsave-error") }) != 0
    }

    /// Whether snapshots are compressed.
    pub fn rdbcompression(&self) -> bool {
        self.number(const { index_of("rdbcompression") }) != 0
    }

    /// Limits of unsent replies.
    pub fn client_output_buffer_limit(&self) -> BufferLimits {
        match self.read().value(const { index_of("client-output-buffer-limit") }) {
            Value::BufferLimits(limits) => *limits,
            other => unreachable!("client-output-buffer-limit is {other:?}"),
        }
    }

    /// The password of clients; empty is none.
    pub fn requirepass(&self) -> Secret {
        self.read().secret(const { index_of("requirepass") }).clone()
    }

    /// The second cluster secret; empty is none.
    pub fn cluster_secret_also(&self) -> Secret {
        self.read().secret(const { index_of("cluster-secret-also") }).clone()
    }

    /// `advertise-address`, if it has to be resolved.
    pub fn advertised_name(&self) -> Option<String> {
        match self.read().value(const { index_of("advertise-address") }) {
            Value::Name(name) if !name.eq_ignore_ascii_case("localhost") => Some(name.clone()),
            _ => None,
        }
    }

    /// The address announced to cluster clients, if it is not the one for other nodes.
    pub fn cluster_announce_ip(&self) -> Option<std::net::IpAddr> {
        match self.read().value(const { index_of("cluster-announce-ip") }) {
            Value::Address(address) => *address,
            other => unreachable!("cluster-announce-ip is {other:?}"),
        }
    }

    /// The host name announced to cluster clients; empty if they get an address.
    pub fn announced_hostname(&self) -> String {
        let name = self.read().value(const { index_of("cluster-announce-hostname") }).to_string();
        match name.is_empty() && self.cluster_announce_ip().is_none() {
            true => self.advertised_name().unwrap_or_default(),
            false => name,
        }
    }

    /// The file of users, if there is one.
    pub fn aclfile(&self) -> Option<PathBuf> {
        self.configured.path(const { index_of("aclfile") })
    }

    /// The users that the configuration describes, each as in a file but for the word `user`.
    pub fn users(&self) -> Vec<String> {
        let users = self.read().secret(const { index_of("user") }).expose().to_owned();
        users.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }

    /// Which clients may send DEBUG.
    pub fn enable_debug_command(&self) -> DebugAccess {
        match self.read().value(const { index_of("enable-debug-command") }) {
            Value::Word("yes") => DebugAccess::Everybody,
            Value::Word("local") => DebugAccess::Local,
            _ => DebugAccess::Nobody,
        }
    }

    /// CONFIG REWRITE: writes what CONFIG SET has changed to the file that the node was started with.
    /// Fails when there is none, or it cannot be written; the text follows `ERR `.
    pub fn rewrite_file(&self) -> Result<(), String> {
        let settings = self.read().clone();
        let path = settings.config_file().ok_or("The server is running without a config file")?;
        rewrite::rewrite(&path, &settings).map_err(|error| format!("Rewriting config file: {error}"))
    }

    /// Which channels new users may use: `allchannels` or `resetchannels`.
    pub fn acl_pubsub_default(&self) -> &'static str {
        match self.read().value(const { index_of("acl-pubsub-default") }) {
            Value::Word(word) => word,
            other => unreachable!("acl-pubsub-default is {other:?}"),
        }
    }

    /// One of debug, verbose, notice and warning.
    pub fn loglevel(&self) -> &'static str {
        match self.read().value(const { index_of("loglevel") }) {
            Value::Word(word) => word,
            other => unreachable!("loglevel is {other:?}"),
        }
    }

    /// How lines of the log are written.
    pub fn log_format(&self) -> process::logging::Format {
        match self.read().value(const { index_of("log-format") }) {
            Value::Word("json") => process::logging::Format::Json,
            _ => process::logging::Format::Text,
        }
    }

    fn number(&self, index: usize) -> u64 {
        self.numbers[index].load(Ordering::Relaxed)
    }

    fn read(&self) -> std::sync::RwLockReadGuard<'_, Settings> {
        self.settings.read().expect("no thread panics while it holds the settings")
    }
}

/// A copy of `current` with `pairs` applied.
fn changed(current: &Settings, pairs: &[(&str, &str)]) -> Result<Settings, SetError> {
    let mut indices = Vec::with_capacity(pairs.len());
    for (name, _) in pairs {
        let index = table::find(name).filter(|index| DIRECTIVES[*index].in_file);
        indices.push(index.ok_or_else(|| SetError::Unknown((*name).to_owned()))?);
    }
    let failed = |name: &str, why: &str| SetError::Refused(name.to_owned(), why.to_owned());
    let mut seen = BTreeSet::new();
    for (index, (name, text)) in indices.iter().zip(pairs) {
        let directive = &DIRECTIVES[*index];
        let is_same = || directive.parse(text, None).is_ok_and(|value| value == *current.value(*index));
        if !directive.live && !is_same() {
            return Err(failed(name, "can't set immutable config"));
        }
        if directive.name == "appendonly"
            && !is_same()
            && let Some(why) = keeps_appendonly(current)
        {
            return Err(failed(name, why));
        }
        if text.len() > VALUE_BYTES_MAX {
            return Err(failed(name, &format!("argument is longer than {VALUE_BYTES_MAX} bytes")));
        }
        if !seen.insert(*index) {
            return Err(failed(name, "duplicate parameter"));
        }
    }
    let mut candidate = current.clone();
    for (index, (name, text)) in indices.iter().zip(pairs) {
        let value = DIRECTIVES[*index].parse(text, Some(candidate.value(*index)));
        candidate.set(*index, value.map_err(|refusal| failed(name, &refusal.redis))?, Place::Command);
    }
    match (relations::contradictions(&candidate).first(), pairs.first()) {
        (Some(mistake), Some((name, _))) => Err(failed(name, &mistake.text)),
        _ => Ok(candidate),
    }
}

/// Why a running node cannot change `appendonly`, if so.
fn keeps_appendonly(current: &Settings) -> Option<&'static str> {
    if *current.value(const { index_of("appendonly") }) == Value::Bool(true) {
        return Some("only a restart turns the log off");
    }
    (*current.value(const { index_of("acks") }) == Value::Word("primary")
        && *current.value(const { index_of("appendfsync") }) == Value::Word("always"))
    .then_some("with acks primary and appendfsync always, only a restart turns the log on")
}

fn shown(name: &str, value: &Value) -> String {
    // Redis shows `requirepass` to those who may change it, and tools read it.
    let is_hidden = name != "requirepass" && table::Directive::find(name).is_some_and(|it| it.is_secret());
    match value {
        Value::Secret(secret) if is_hidden && !secret.is_empty() => HIDDEN.to_string(),
        value => value.to_string(),
    }
}
