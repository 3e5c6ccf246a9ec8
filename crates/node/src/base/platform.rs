//! What a node asks of the process around it: configuration, secrets, process facts.
//!
//! The node has no files, sockets or threads. The `hypercache` crate implements this trait with the directive table
//! and the operating system; the simulator and tests give a small one of their own.

use super::proposal::ProposalAnswer;
use super::slab::SlabId;
use cluster::map::{LastCopyPolicy, MapCommand};
use commands::acl::Users;
use commands::events::Events;
use commands::host::{ConfigError, NodeHealth, SaveError, ShutdownMode};
use commands::info::InfoData;
use commands::server::debug::DebugAccess;
use std::time::Duration;
use stdx::NodeId;
use store::Garbage;
use store::eviction::Policy;

/// The surroundings of a node.
pub trait Platform: Send + Sync {
    /// Every directive as (name, value).
    fn config(&self) -> Vec<(String, String)>;
    /// Changes all directives or none.
    fn config_set(&self, pairs: &[(&str, &[u8])]) -> Result<(), ConfigError>;
    /// Writes the configuration back to its file.
    fn config_rewrite(&self) -> Result<(), String>;
    /// The users of this node's configuration, which it begins with.
    fn first_users(&self) -> Users {
        Users::default()
    }
    /// Whether new users and selectors may use all channels (`acl-pubsub-default`).
    fn all_channels_by_default(&self) -> bool {
        false
    }
    /// The file of users (`aclfile`), if there is one.
    fn users_file(&self) -> Option<String> {
        None
    }
    /// Reads that file; the error is the system's.
    fn read_users(&self) -> Result<Vec<u8>, String> {
        Err("there is no file".to_owned())
    }
    /// Replaces the content of that file, all of it or nothing.
    fn save_users(&self, _text: &[u8]) -> Result<(), String> {
        Err("there is no file".to_owned())
    }
    /// Proposes a change of users or libraries to the cluster. Must not block.
    fn propose(&self, command: MapCommand, answer: ProposalAnswer);
    /// The limits in force now.
    fn limits(&self) -> Limits;
    /// Bytes allocated beyond what the process began with; `None` if it does not count them.
    fn memory_used(&self) -> Option<u64> {
        None
    }
    /// From now on `memory_used` leaves out what the calling thread allocates, or counts it again: copies for a save are
    /// gone soon, and no key is to be evicted for them.
    fn set_apart(&self, _is_apart: bool) {}
    /// Adds what only the process knows: its memory, processor time, ports, Raft and gossip state.
    fn complete_info(&self, info: &mut InfoData);
    /// What gossip thinks of a member.
    fn health(&self, node: NodeId) -> NodeHealth;
    /// Begins to save all data to disk. Whoever wants to know is told when it has ended, by another thread.
    fn save(&self, ended: Option<Ended>) -> Result<(), SaveError>;
    /// Begins to stop the process, perhaps after a save; `asker` is told if it does not stop after all.
    fn shutdown(&self, mode: ShutdownMode, asker: Option<Ended>);
    /// Takes a shutdown back; false if none is under way.
    fn abort_shutdown(&self) -> bool;
    /// Frees what is slow to free; elsewhere, if there is another thread for it.
    fn discard(&self, garbage: Garbage) {
        drop(garbage);
    }
    /// Bytes that were discarded and are not free yet.
    fn discarded_bytes(&self) -> u64 {
        0
    }
    /// Leaves the processor to whoever frees them, for a moment.
    fn yield_to_freeing(&self) {}
    /// How much memory lies idle; `None` if nothing is to be done about that.
    fn fragmentation(&self) -> Option<Fragmentation> {
        None
    }
    /// Gives free memory back to the system.
    fn purge_memory(&self);
    /// What the allocator says of itself, if it says anything.
    fn memory_report(&self) -> Option<String> {
        None
    }
    /// Keeps the calling thread from everything else; there need not be one.
    fn stand_still(&self, _time: Duration) {}
}

/// Told how something has ended that took long; an error's text follows `ERR `, and one without
/// text leaves the client without a reply.
pub type Ended = Box<dyn FnOnce(Result<(), String>) + Send>;

/// What a client or another node has sent and nobody has read yet.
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
    /// So much.
    pub bytes: u64,
    /// So much is worth moving all keys for.
    pub threshold_bytes: u64,
}

/// More bytes than these may wait for a client only for so many seconds; 0 bytes: no limit.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SoftLimit {
    /// So many bytes.
    pub bytes: usize,
    /// So long.
    pub seconds: u64,
}

/// Limits that may change while the server runs; read once a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Most client connections.
    pub clients_max: usize,
    /// Whether clients of other machines are refused as long as the default user needs no password.
    pub protected: bool,
    /// Commands slower than this many microseconds are logged; negative: none.
    pub slowlog_slower_than_us: i64,
    /// Entries of the slow log.
    pub slowlog_len_max: usize,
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
    /// What a normal client may have unsent for a while.
    pub output_soft_normal: SoftLimit,
    /// The same of a subscriber.
    pub output_soft_pubsub: SoftLimit,
    /// Most bytes of data and overhead; 0: no limit.
    pub memory_bytes_max: u64,
    /// What happens there.
    pub eviction: Policy,
    /// Most bytes in transit (`maxmemory-clients`); 0: it follows from `memory_bytes_max`.
    pub transit_bytes_max: u64,
    /// Long frames and records travel between nodes in pieces of this size.
    pub piece_bytes: usize,
    /// Writes to a partition with fewer good replicas are refused.
    pub replicas_min: usize,
    /// A replica that has held up writes for longer is not a good one.
    pub replica_lag_max: Duration,
    /// What this node wants to become of a partition whose last in-sync copy is lost.
    pub on_last_copy_lost: LastCopyPolicy,
    /// How long a node near that limit waits for a member that is down, before it makes up for its copies.
    pub copy_delay: Duration,
    /// Idle clients are closed after so many seconds; 0: never.
    pub idle_seconds_max: u64,
    /// Entries of the log of what was refused.
    pub acl_log_len_max: usize,
    /// Which keyspace events are published.
    pub events: Events,
    /// Who may send DEBUG.
    pub debug: DebugAccess,
    /// Most keys remembered for clients that keep copies of values; 0: no limit.
    pub tracked_keys_max: u64,
    /// Whether reads are answered from any copy while there is no quorum.
    pub stale_reads: bool,
    /// Whether clients are sent to the primary of a key, in place of its answer.
    pub redirects: bool,
    /// Every command takes effect only after the earlier ones of its connection (`pipeline-order strict`).
    pub has_strict_pipelines: bool,
}

impl Limits {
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
            slowlog_len_max: 128,
            latency_threshold_ms: 0,
            bulk_bytes_max: stdx::limits::BULK_BYTES_MAX,
            query_bytes_max: 1024 * 1024 * 1024,
            output_bytes_max_normal: 0,
            output_bytes_max_pubsub: 32 * 1024 * 1024,
            output_soft_normal: SoftLimit::default(),
            output_soft_pubsub: SoftLimit { bytes: 8 * 1024 * 1024, seconds: 60 },
            memory_bytes_max: 0,
            eviction: Policy::NoEviction,
            transit_bytes_max: 0,
            piece_bytes: 256 * 1024,
            replicas_min: 0,
            replica_lag_max: Duration::from_secs(10),
            on_last_copy_lost: LastCopyPolicy::Empty,
            copy_delay: Duration::from_secs(60),
            idle_seconds_max: 0,
            acl_log_len_max: 128,
            events: Events::NONE,
            debug: DebugAccess::Nobody,
            tracked_keys_max: 1_000_000,
            stale_reads: false,
            redirects: false,
            has_strict_pipelines: false,
        }
    }
}
