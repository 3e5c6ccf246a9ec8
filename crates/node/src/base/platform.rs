//! What a node asks of the process around it: configuration, secrets, process facts.
//!
//! The node has no files, sockets or threads. The `hypercache` crate implements this trait with the directive
//! table and the operating system; the simulator and tests have their own small implementations.

use super::proposal::ProposalAnswer;
use crate::base::SlabId;
use cluster::{LastCopyPolicy, MapCommand};
use commands::acl::Users;
use commands::dialect::Dialect;
use commands::events::Events;
use commands::host::{ConfigError, NodeHealth, SaveError, ShutdownMode};
use commands::info::InfoData;
use commands::server::debug::DebugAccess;
use effect::IdempotenceLimits;
use std::time::Duration;
use stdx::NodeId;
use stdx::stores::Compression;
use store::Garbage;
use store::eviction::Policy;

/// The process services that a node uses. The defaults are those of a process without directives or files.
pub trait Platform: Send + Sync {
    /// Every directive as (name, value).
    fn config(&self) -> Vec<(String, String)> {
        Vec::new()
    }
    /// Changes all directives or none.
    fn config_set(&self, pairs: &[(&str, &[u8])]) -> Result<(), ConfigError> {
        let name = pairs.first().map_or(String::new(), |(name, _)| (*name).to_owned());
        Err(ConfigError::Unknown { name })
    }
    /// Returns all directives or none to the values that the node was started with; gives their proper names.
    fn config_unset(&self, names: &[String]) -> Result<Vec<String>, ConfigError> {
        names.first().map_or(Ok(Vec::new()), |name| Err(ConfigError::Unknown { name: name.clone() }))
    }
    /// The local port on which the node answers as one shard, if there is one.
    fn shard_port(&self) -> Option<u16> {
        None
    }
    /// That port as clients reach it.
    fn advertised_shard_port(&self) -> Option<u16> {
        self.shard_port()
    }
    /// Whether a change of this directive is passed between this node and the others.
    fn is_cluster_wide(&self, _name: &str) -> bool {
        false
    }
    /// Name and value for the other nodes of a directive that was just set, if it is cluster-wide.
    fn config_for_other_nodes(&self, _name: &str, _value: &[u8]) -> Option<(String, String)> {
        None
    }
    /// Applies values that were set at other nodes; `None` restores this node's own.
    fn config_adopt(&self, _values: &[(&str, Option<&str>)]) {}
    /// Writes the configuration back to its file.
    fn config_rewrite(&self) -> Result<(), String> {
        Err("The server is running without a config file".to_owned())
    }
    /// The command names and databases that this node offers; read once.
    fn dialect(&self) -> Dialect {
        Dialect::default()
    }
    /// The stores of this node's configuration.
    fn stores(&self) -> Vec<commands::stores::definition::StoreLine> {
        Vec::new()
    }
    /// The initial users, from this node's configuration.
    fn first_users(&self) -> Users {
        Users::default()
    }
    /// Whether new users and selectors may use all channels (`acl-pubsub-default`).
    fn all_channels_by_default(&self) -> bool {
        false
    }
    /// The ACL file (`aclfile`), if there is one.
    fn users_file(&self) -> Option<String> {
        None
    }
    /// Reads the ACL file; the error is the operating system's.
    fn read_users(&self) -> Result<Vec<u8>, String> {
        Err("there is no file".to_owned())
    }
    /// Replaces the content of the ACL file atomically.
    fn save_users(&self, _text: &[u8]) -> Result<(), String> {
        Err("there is no file".to_owned())
    }
    /// Proposes a change of users, libraries or settings to the cluster. Must not block.
    fn propose(&self, command: MapCommand, answer: ProposalAnswer);
    /// The limits in force now.
    fn limits(&self) -> Limits;
    /// What tells this run of the operating system from others; 0 if that is not known.
    fn boot_id(&self) -> u64 {
        0
    }
    /// Bytes allocated beyond what the process began with; `None` if it does not count them.
    fn memory_used(&self) -> Option<u64> {
        None
    }
    /// What the calling thread has allocated, less what it has freed.
    fn thread_bytes(&self) -> i64 {
        0
    }
    /// What the container or machine lets the process use, in bytes; 0 if that is not known.
    fn system_memory(&self) -> u64 {
        0
    }
    /// Excludes the calling thread's allocations from `memory_used`, or includes them again: snapshot buffers
    /// are short-lived and must not cause evictions.
    fn set_apart(&self, _is_apart: bool) {}
    /// Adds what only the process knows: its memory, processor time, ports, Raft and gossip state.
    fn complete_info(&self, _info: &mut InfoData) {}
    /// What gossip thinks of a member.
    fn health(&self, _node: NodeId) -> NodeHealth {
        NodeHealth::Up
    }
    /// Starts saving all data to disk. Another thread calls `ended` when the save has finished.
    fn save(&self, _ended: Option<Ended>) -> Result<(), SaveError> {
        Err(SaveError::Failed("nothing is kept on disk".to_owned()))
    }
    /// Abandons the save in progress; false if there is none, or if a client waits for it.
    fn cancel_save(&self) -> bool {
        false
    }
    /// Starts a shutdown, perhaps after a save; `asker` is called if the process does not stop after all.
    fn shutdown(&self, _mode: ShutdownMode, _asker: Option<Ended>) {}
    /// Aborts a shutdown; false if none is in progress.
    fn abort_shutdown(&self) -> bool {
        false
    }
    /// Frees a large value, on the lazy-free thread if there is one.
    fn discard(&self, garbage: Garbage) {
        drop(garbage);
    }
    /// Runs a job of many milliseconds, on another thread if there is one. No lock is held.
    fn run_in_background(&self, job: Job) {
        job();
    }
    /// Bytes discarded but not freed yet.
    fn discarded_bytes(&self) -> u64 {
        0
    }
    /// Like [`Platform::discarded_bytes`], but a value counts whole until its last block is freed. Until then its
    /// pages may all be resident.
    fn discarded_whole_bytes(&self) -> u64 {
        self.discarded_bytes()
    }
    /// Briefly yields the processor to the lazy-free thread.
    fn yield_to_freeing(&self) {}
    /// This node has evicted a key. The simulator's checkers need to know, to tell that from a loss.
    fn note_eviction(&self, _db: u8, _key: &[u8]) {}
    /// Current fragmentation; `None` if defragmentation does not apply.
    fn fragmentation(&self) -> Option<Fragmentation> {
        None
    }
    /// This node's `zone`.
    fn zone(&self) -> Option<String> {
        None
    }
    /// Gives free memory back to the system.
    fn purge_memory(&self) {}
    /// Has another thread do that, if memory is short.
    fn purge_memory_soon(&self) {}
    /// Work has come after a rest, during which that thread seldom looks at the memory.
    fn end_rest(&self) {}
    /// Purges now, if a burst of allocations on top of the free pages could exceed `limit`.
    fn purge_before_burst(&self, _limit: u64) {}
    /// Hands the calling thread's free pages to the allocator, where any thread can purge them. It is quick.
    fn release_thread_memory(&self) {}
    /// Frees a block, and gives its pages back to the system without waiting for a purge.
    fn release_block(&self, _block: Vec<u8>) {}
    /// The allocator's own statistics, if it has any.
    fn memory_report(&self) -> Option<String> {
        None
    }
    /// Blocks the calling thread for the given time; may do nothing where there are no threads.
    fn stand_still(&self, _time: Duration) {}
}

/// Callback for the result of a long operation. An error's text follows `ERR `; an empty one leaves the
/// client without a reply.
pub type Ended = Box<dyn FnOnce(Result<(), String>) + Send>;

/// Work for [`Platform::run_in_background`].
pub type Job = Box<dyn FnOnce() + Send>;

/// Input from a client or another node that no worker has read yet.
#[derive(Clone, Copy, Debug)]
pub struct Unread<'a> {
    /// The worker that will read it.
    pub worker: usize,
    /// The client's connection there; `None` for another node.
    pub connection: Option<SlabId>,
    /// The first bytes.
    pub bytes: &'a [u8],
}

/// Memory that is resident and not allocated.
#[derive(Clone, Copy, Debug)]
pub struct Fragmentation {
    /// Holes in the sparse spans of the data heap.
    pub heap_bytes: u64,
    /// All outside the data heap. Some of it, like stacks, no defragmentation reclaims.
    pub other_bytes: u64,
    /// The size from which a pass over all keys pays off, however far the limit is.
    pub threshold_bytes: u64,
    /// Of the whole process, with the program's code.
    pub resident_bytes: u64,
    /// `maxmemory`, or 0.
    pub limit_bytes: u64,
    /// What a pass moves.
    pub selection: store::Selection,
}

/// A soft limit on a client's output buffer.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SoftLimit {
    /// Size that may be exceeded only temporarily; 0: no limit.
    pub bytes: usize,
    /// How long it may be exceeded.
    pub seconds: u64,
}

/// Limits that may change while the server runs; read once a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Most client connections.
    pub clients_max: usize,
    /// Whether remote clients are refused while the default user needs no password.
    pub protected: bool,
    /// Commands slower than this many microseconds are logged; negative: none.
    pub slowlog_slower_than_us: i64,
    /// `busy-reply-threshold`: commands get BUSY once the script that holds their key has run so long.
    pub busy_after: Option<Duration>,
    /// Entries of the slow log.
    pub slowlog_len_max: usize,
    /// Requests of at least this many bytes are logged; `usize::MAX`: none.
    pub large_request_bytes: usize,
    /// Entries of the log of large requests.
    pub large_requests_len_max: usize,
    /// Commands with a reply of at least this many bytes are logged; `usize::MAX`: none.
    pub large_reply_bytes: usize,
    /// Entries of the log of large replies.
    pub large_replies_len_max: usize,
    /// Commands slower than this many milliseconds are latency events; 0: none.
    pub latency_threshold_ms: u64,
    /// Longest bulk string of a request, in bytes.
    pub bulk_bytes_max: usize,
    /// Most unparsed request bytes of one client.
    pub query_bytes_max: usize,
    /// Most unsent reply bytes of a normal client; 0: no limit.
    pub output_bytes_max_normal: usize,
    /// Most unsent bytes of a subscriber; 0: no limit.
    pub output_bytes_max_pubsub: usize,
    /// Soft output limit of a normal client.
    pub output_soft_normal: SoftLimit,
    /// Soft output limit of a subscriber.
    pub output_soft_pubsub: SoftLimit,
    /// Most bytes of data and overhead; 0: no limit.
    pub memory_bytes_max: u64,
    /// The eviction policy at that limit.
    pub eviction: Policy,
    /// `compression`. It is off unless a platform sets it.
    pub compression: Compression,
    /// `compression-min-size`.
    pub compressed_bytes_min: usize,
    /// Most bytes in transit (`maxmemory-clients`); 0: it follows from `memory_bytes_max`.
    pub transit_bytes_max: u64,
    /// Long frames and records are sent between nodes in pieces of this size.
    pub piece_bytes: usize,
    /// Writes to a partition with fewer good replicas are refused.
    pub replicas_min: usize,
    /// A replica that has held up writes for longer is not a good one.
    pub replica_lag_max: Duration,
    /// This node's policy for a partition whose last in-sync replica is lost.
    pub on_last_copy_lost: LastCopyPolicy,
    /// `finalize-upgrade manual`.
    pub holds_upgrade: bool,
    /// How long a node near its memory limit waits for a down member before replacing its replicas.
    pub copy_delay: Duration,
    /// `repl-backlog-size`.
    pub backlog_bytes_max: u64,
    /// `repl-backlog-ttl`.
    pub backlog_ttl: Option<Duration>,
    /// `repl-timeout`.
    pub replication_timeout: Duration,
    /// `tls-replication`.
    pub replicates_over_tls: bool,
    /// `on-source-loss follow`.
    pub follows_loss: bool,
    /// `repl-redis-databases`.
    pub redis_databases: u16,
    /// `repl-redis-json`.
    pub redis_has_json: bool,
    /// Longest that frames for other nodes wait for the answers to the batch before them.
    pub batch_delay: Duration,
    /// Idle clients are closed after this many seconds; 0: never.
    pub idle_seconds_max: u64,
    /// Entries of the ACL log.
    pub acl_log_len_max: usize,
    /// Which keyspace events are published.
    pub events: Events,
    /// Which clients may send DEBUG.
    pub debug: DebugAccess,
    /// Most keys tracked for client-side caching; 0: no limit.
    pub tracked_keys_max: u64,
    /// How long a new stream remembers idempotent ids, and how many.
    pub idempotence: IdempotenceLimits,
    /// Whether any replica may answer reads while there is no quorum.
    pub stale_reads: bool,
    /// In-sync replicas answer reads (`replica-reads`).
    pub replica_reads: bool,
    /// Whether clients are redirected to a key's primary instead of having commands forwarded.
    pub redirects: bool,
    /// Each command takes effect only after its connection's earlier ones (`pipeline-order strict`).
    pub has_strict_pipelines: bool,
}

impl Limits {
    /// A standby evicts nothing. It may take an eighth more, so that it holds a full source of its own size.
    pub(crate) fn of_standby(self) -> Limits {
        Limits {
            memory_bytes_max: self.memory_bytes_max.saturating_add(self.memory_bytes_max / 8),
            eviction: Policy::NoEviction,
            ..self
        }
    }

    /// Whether a command that took this long belongs in the slow log.
    #[inline(always)]
    pub(crate) fn is_for_slow_log(&self, nanos: u64) -> bool {
        // -1 becomes a threshold that nothing reaches.
        nanos / 1_000 >= self.slowlog_slower_than_us.cast_unsigned()
    }

    /// Whether memory in transit has a budget.
    #[inline]
    pub(crate) fn has_budget(&self) -> bool {
        self.memory_bytes_max | self.transit_bytes_max != 0
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            clients_max: 10_000,
            protected: true,
            slowlog_slower_than_us: 10_000,
            busy_after: Some(Duration::from_secs(5)),
            slowlog_len_max: 128,
            large_request_bytes: 1024 * 1024,
            large_requests_len_max: 128,
            large_reply_bytes: 1024 * 1024,
            large_replies_len_max: 128,
            latency_threshold_ms: 0,
            bulk_bytes_max: stdx::limits::BULK_BYTES_MAX,
            query_bytes_max: 1024 * 1024 * 1024,
            output_bytes_max_normal: 0,
            output_bytes_max_pubsub: 32 * 1024 * 1024,
            output_soft_normal: SoftLimit::default(),
            output_soft_pubsub: SoftLimit { bytes: 8 * 1024 * 1024, seconds: 60 },
            memory_bytes_max: 0,
            eviction: Policy::NoEviction,
            compression: Compression::No,
            compressed_bytes_min: 48,
            transit_bytes_max: 0,
            piece_bytes: 256 * 1024,
            replicas_min: 0,
            replica_lag_max: Duration::from_secs(10),
            on_last_copy_lost: LastCopyPolicy::Empty,
            holds_upgrade: false,
            copy_delay: Duration::from_secs(60),
            replication_timeout: Duration::from_secs(60),
            replicates_over_tls: false,
            follows_loss: false,
            backlog_bytes_max: 256 << 20,
            backlog_ttl: Some(Duration::from_secs(3_600)),
            redis_databases: 16,
            redis_has_json: false,
            batch_delay: Duration::from_millis(4),
            idle_seconds_max: 0,
            acl_log_len_max: 128,
            events: Events::NONE,
            debug: DebugAccess::Nobody,
            tracked_keys_max: 1_000_000,
            idempotence: IdempotenceLimits::INITIAL,
            stale_reads: false,
            replica_reads: true,
            redirects: false,
            has_strict_pipelines: false,
        }
    }
}
