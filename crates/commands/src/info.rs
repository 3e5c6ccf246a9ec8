//! The data of `INFO`, typed, so that the command, the metrics endpoint and the dashboard read one source.
//!
//! Only values that vary by node or over time are here. Redis's fields for mechanisms that do not exist here
//! (forks, AOF rewriting) are constants in the renderer, `server::info`.

mod replication;

use std::time::Duration;
use stdx::Wall;

pub use self::replication::{FollowerInfo, ReplicaInfo, ReplicationInfo, SiteInfo, SyncInfo};
pub use protocol::REDIS_VERSION;

/// HyperCache's own version.
pub const HYPERCACHE_VERSION: &str = env!("CARGO_PKG_VERSION");

/// All sections.
#[derive(Clone, Debug, Default)]
pub struct InfoData {
    /// `# Server`
    pub server: ServerInfo,
    /// `# Clients`
    pub clients: ClientsInfo,
    /// `# Memory`
    pub memory: MemoryInfo,
    /// `# Persistence`
    pub persistence: PersistenceInfo,
    /// `# Stats`
    pub stats: StatsInfo,
    /// `# Replication`
    pub replication: ReplicationInfo,
    /// `# CPU`
    pub cpu: CpuInfo,
    /// `# Hotkeys`, from `HOTKEYS START` until `HOTKEYS RESET`.
    pub hot_keys: Option<HotKeysInfo>,
    /// `# Keyspace`: databases with at least one key in the cluster.
    pub keyspace: Vec<KeyspaceInfo>,
    /// `# HyperCache`
    pub hypercache: HyperCacheInfo,
    /// `# Transactions`
    pub transactions: TransactionsInfo,
    /// `# Stores`
    pub stores: Vec<StoreInfo>,
    /// `# Requests`
    pub requests: crate::latency::RequestsInfo,
}

/// The state of `HOTKEYS START`.
#[derive(Clone, Copy, Debug)]
pub struct HotKeysInfo {
    /// Whether it is still measuring.
    pub is_active: bool,
    /// The time that the measuring itself has taken.
    pub overhead: Duration,
}

/// A store on one node.
#[derive(Clone, Debug, Default)]
pub struct StoreInfo {
    /// Its name.
    pub name: String,
    /// Its database.
    pub db: u8,
    /// Its limit in the whole cluster; 0 for none.
    pub maxmemory: u64,
    /// Of the partitions that the node is primary of.
    pub figures: StoreFigures,
}

/// The size of a store, and what has happened to its keys.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreFigures {
    /// Keys.
    pub keys: u64,
    /// Keys with a TTL.
    pub expires: u64,
    /// Bytes of keys and values, one copy counted.
    pub used_memory: u64,
    /// Reads that found their key.
    pub hits: u64,
    /// Reads that did not.
    pub misses: u64,
    /// Keys evicted for the store's limit or a node's.
    pub evicted_keys: u64,
    /// Keys removed because they expired.
    pub expired_keys: u64,
    /// Keys whose value is compressed.
    pub compressed_keys: u64,
    /// What `used_memory` would be without compression.
    pub plain_memory: u64,
}

impl StoreFigures {
    /// The figures with their names in STORE INFO and INFO.
    pub fn named(&self) -> [(&'static str, u64); 9] {
        [
            ("keys", self.keys),
            ("expires", self.expires),
            ("used_memory", self.used_memory),
            ("hits", self.hits),
            ("misses", self.misses),
            ("evicted_keys", self.evicted_keys),
            ("expired_keys", self.expired_keys),
            ("compressed_keys", self.compressed_keys),
            ("plain_memory", self.plain_memory),
        ]
    }
}

/// Compression on this node, whatever its role for a key.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompressionInfo {
    /// The directive.
    pub mode: &'static str,
    /// Whether it is training dictionaries, or bringing older values up to date.
    pub is_running: bool,
    /// The compressed values.
    pub values: store::compression::CompressedTotals,
    /// Bytes of the values that are plain because they are in frequent use.
    pub hot_bytes: u64,
    /// About the bytes that compressing further values would free.
    pub reducible_bytes: u64,
    /// Dictionaries.
    pub dictionaries: u64,
    /// Their bytes.
    pub dictionary_bytes: u64,
}

/// Requests that could not run as one step at one primary.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionsInfo {
    /// Those that this node has coordinated.
    pub total: u64,
    /// Rounds of messages that they have waited for.
    pub rounds: u64,
    /// Commands and steps of transactions that have waited here for a lock.
    pub waits: u64,
    /// Attempts that were undone.
    pub retries: u64,
    /// Transactions that this node has ended in its partitions without their coordinator.
    pub recoveries: u64,
    /// Locks that are held here now.
    pub locks: u64,
    /// Prepared and undecided transactions, once for each partition of which this node is primary.
    pub prepared: u64,
    /// Prepare and outcome records in the partitions of this node, whatever its role.
    pub records: u64,
    /// The memory of large values of which parts have yet to arrive.
    pub staged_bytes: u64,
    /// The replies of forwarded writes that are kept in case their answers are lost.
    pub completion_bytes: u64,
}

/// The process.
#[derive(Clone, Debug, Default)]
pub struct ServerInfo {
    /// `Linux 6.8.0 x86_64`
    pub os: String,
    /// Process number.
    pub process_id: u32,
    /// Forty hex digits, new at every start.
    pub run_id: String,
    /// RESP port.
    pub tcp_port: u16,
    /// Since the start.
    pub uptime: Duration,
    /// Background ticks per second.
    pub hz: u32,
    /// Path of the binary.
    pub executable: String,
    /// Path of the configuration file, empty without one.
    pub config_file: String,
    /// What the event loop is made of (`epoll`).
    pub multiplexing_api: String,
    /// More than one io thread runs.
    pub io_threads_active: bool,
    /// Name of the allocator.
    pub mem_allocator: String,
    /// Now.
    pub now: Wall,
    /// Revision the binary was built from; empty when unknown.
    pub build_id: String,
    /// What is listened on: `name=tcp,bind=127.0.0.1,port=6379`.
    pub listeners: Vec<String>,
    /// Its `zone`.
    pub zone: Option<String>,
    /// The same for all processes under one running kernel; 0 when unknown.
    pub boot_id: u64,
    /// From when and until when the TLS certificate is valid; of a chain, the one that ends first.
    pub certificate: Option<(Wall, Wall)>,
}

/// What is kept on disk.
#[derive(Clone, Debug, Default)]
pub struct PersistenceInfo {
    /// Data is being loaded: clients should wait.
    pub loading: Option<LoadingInfo>,
    /// The append-only file, if there is one.
    pub log: Option<LogInfo>,
    /// Saves of all data.
    pub saving: SavingInfo,
    /// When all data was last saved by this process.
    pub last_save: Option<Wall>,
    /// Keys found at the start.
    pub keys_loaded: u64,
    /// The counter of each partition's last record, from which a node without a log derives its changes.
    pub record_counters: Vec<u64>,
}

/// A load in progress.
#[derive(Clone, Debug, Default)]
pub struct LoadingInfo {
    /// When it began.
    pub started: Wall,
    /// Bytes to read.
    pub total_bytes: u64,
    /// Bytes read.
    pub loaded_bytes: u64,
}

/// The append-only file.
#[derive(Clone, Debug, Default)]
pub struct LogInfo {
    /// Bytes in its segments.
    pub bytes: u64,
    /// Bytes after the last save.
    pub base_bytes: u64,
    /// Bytes not yet given to the disk.
    pub buffered_bytes: u64,
    /// Why the log is no longer usable.
    pub failure: Option<String>,
}

/// Saves of all data.
#[derive(Clone, Debug, Default)]
pub struct SavingInfo {
    /// How long the save in progress has taken so far.
    pub since: Option<Duration>,
    /// Partitions that it saves.
    pub partitions: u64,
    /// Partitions that it has saved.
    pub partitions_done: u64,
    /// How long the last one took.
    pub took: Option<Duration>,
    /// Whether the last one failed.
    pub failed: bool,
    /// How many succeeded since the start.
    pub saves: u64,
    /// Records written since the last one.
    pub changes: u64,
}

/// Connections.
#[derive(Clone, Debug, Default)]
pub struct ClientsInfo {
    /// Open now.
    pub connected: u64,
    /// Limit.
    pub maxclients: u64,
    /// Largest request buffer.
    pub input_buffer_max: u64,
    /// Largest reply buffer.
    pub output_buffer_max: u64,
    /// Waiting in a blocking command.
    pub blocked: u64,
    /// Watching at least one key.
    pub watching: u64,
    /// Subscribed to something.
    pub pubsub: u64,
    /// Keys watched by all clients.
    pub watched_keys: u64,
    /// Keys with a client blocked on them.
    pub blocking_keys: u64,
    /// Those among them whose clients are unblocked when the key is deleted.
    pub blocking_keys_on_nokey: u64,
}

/// Bytes.
#[derive(Clone, Debug, Default)]
pub struct MemoryInfo {
    /// Counted by us, data and overhead.
    pub used: u64,
    /// Highest `used`.
    pub peak: u64,
    /// Resident set of the process.
    pub rss: u64,
    /// `used` right after the start.
    pub startup: u64,
    /// Keys, values and their tables.
    pub dataset: u64,
    /// Buffers of clients.
    pub clients: u64,
    /// Buffers of the links to other nodes.
    pub links: u64,
    /// The Lua interpreters of EVAL.
    pub lua_of_scripts: u64,
    /// The Lua interpreters of functions.
    pub lua_of_functions: u64,
    /// Memory in transit, for which no key is evicted.
    pub in_transit: u64,
    /// Replication logs kept for replicas.
    pub replication_log: u64,
    /// Append-only file buffers.
    pub aof_buffer: u64,
    /// The machine's memory.
    pub total_system: u64,
    /// That, or the limit of the container if it is lower.
    pub available: u64,
    /// Limit, 0 for none.
    pub maxmemory: u64,
    /// What happens at the limit.
    pub maxmemory_policy: String,
    /// Whether defragmentation is running.
    pub is_defragmenting: bool,
    /// Its compressed values.
    pub compression: CompressionInfo,
    /// Values waiting to be freed in the background.
    pub lazyfree_pending: u64,
    /// Those that have been freed there since the start.
    pub lazyfreed: u64,
    /// Scripts that are known by their digests.
    pub scripts: u64,
    /// Bytes of their texts.
    pub script_bytes: u64,
    /// By database: bytes of the tables of keys, and of the indexes of expiry times; replicas included.
    pub index_bytes: std::collections::BTreeMap<u8, (u64, u64)>,
    /// Functions of all libraries.
    pub functions: u64,
    /// Libraries of functions.
    pub libraries: u64,
}

/// The state of client-side caching.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TrackingInfo {
    /// Clients with `CLIENT TRACKING ON`.
    pub clients: u64,
    /// Keys that they have read.
    pub keys: u64,
    /// Tracked pairs of key and client.
    pub items: u64,
    /// Prefixes tracked in broadcast mode.
    pub prefixes: u64,
}

/// Counters since the start or `CONFIG RESETSTAT`.
#[derive(Clone, Debug, Default)]
pub struct StatsInfo {
    /// Client-side caching, as it is now.
    pub tracking: TrackingInfo,
    /// Connections accepted.
    pub connections_received: u64,
    /// Commands executed.
    pub commands_processed: u64,
    /// Commands per second, lately.
    pub ops_per_sec: u64,
    /// Bytes read from clients.
    pub net_input_bytes: u64,
    /// Bytes written to clients.
    pub net_output_bytes: u64,
    /// Bytes received from other nodes.
    pub net_repl_input_bytes: u64,
    /// Bytes sent to other nodes.
    pub net_repl_output_bytes: u64,
    /// Writes to the sockets of links to other nodes.
    pub link_writes: u64,
    /// Frames received from other nodes.
    pub link_frames_received: u64,
    /// Turns of the event loops.
    pub eventloop_cycles: u64,
    /// Times that an event loop was given work by another thread.
    pub eventloop_wakeups: u64,
    /// Bytes read from clients per second, lately.
    pub input_bytes_per_sec: f64,
    /// Bytes written to clients per second, lately.
    pub output_bytes_per_sec: f64,
    /// Connections refused at `maxclients`.
    pub rejected_connections: u64,
    /// Full syncs of replicas.
    pub sync_full: u64,
    /// Partial syncs, served from the backlog.
    pub sync_partial_ok: u64,
    /// Partial syncs refused because the backlog no longer had the records.
    pub sync_partial_err: u64,
    /// Keys that expired.
    pub expired_keys: u64,
    /// Keys evicted.
    pub evicted_keys: u64,
    /// Keys moved to another place in memory.
    pub defragmented_keys: u64,
    /// Clients closed to free memory.
    pub evicted_clients: u64,
    /// Reads that found their key.
    pub keyspace_hits: u64,
    /// Reads that did not.
    pub keyspace_misses: u64,
    /// Cache leases and fills.
    pub cache_leases: store::CacheLeaseFigures,
    /// Channels with subscribers.
    pub pubsub_channels: u64,
    /// Patterns with subscribers.
    pub pubsub_patterns: u64,
    /// Shard channels with subscribers.
    pub pubsub_shard_channels: u64,
    /// Attempts to authenticate that were refused.
    pub acl_access_denied_auth: u64,
    /// Commands that were refused to their users.
    pub acl_access_denied_cmd: u64,
    /// Commands that were refused because of a key.
    pub acl_access_denied_key: u64,
    /// Commands that were refused because of a channel.
    pub acl_access_denied_channel: u64,
    /// Error replies.
    pub error_replies: u64,
    /// Read events of the event loop.
    pub reads_processed: u64,
    /// Write events of the event loop.
    pub writes_processed: u64,
    /// Clients disconnected for a reply buffer beyond its limit.
    pub output_buffer_limit_disconnections: u64,
}

/// Processor time.
#[derive(Clone, Debug, Default)]
pub struct CpuInfo {
    /// Of the process in the kernel.
    pub system: Duration,
    /// Of the process in user space.
    pub user: Duration,
}

/// One `dbN` line.
#[derive(Clone, Debug, Default)]
pub struct KeyspaceInfo {
    /// Database.
    pub db: u8,
    /// Keys.
    pub keys: u64,
    /// Keys with a TTL.
    pub expires: u64,
    /// Mean time to live of those, in milliseconds; 0 if unknown.
    pub avg_ttl_ms: u64,
    /// Keys in the whole cluster, if that is known.
    pub cluster_keys: Option<u64>,
}

/// What only HyperCache has.
#[derive(Clone, Debug, Default)]
pub struct HyperCacheInfo {
    /// The node's number.
    pub node_id: u64,
    /// The node's name.
    pub node_name: String,
    /// HTTP port.
    pub http_port: u16,
    /// Gossip port.
    pub gossip_port: u16,
    /// Version of the cluster map.
    pub epoch: u64,
    /// Members of the cluster.
    pub nodes: u64,
    /// Members that answer.
    pub nodes_up: u64,
    /// Partitions of the cluster.
    pub partitions: u64,
    /// Partitions this node is primary of.
    pub partitions_primary: u64,
    /// Partitions this node is an in-sync replica of.
    pub partitions_replica: u64,
    /// Partitions this node is catching up on.
    pub partitions_learner: u64,
    /// Partitions that lost their last in-sync replica and wait for an older one or for an operator.
    pub partitions_lost: u64,
    /// Those and the partitions whose primary is down.
    pub partitions_unavailable: u64,
    /// How often this node has seen a partition lose its last in-sync replica.
    pub last_copies_lost: u64,
    /// Stale replicas that this node has discarded because their partitions restarted empty.
    pub older_copies_discarded: u64,
    /// Replicas wanted of every partition, the primary included.
    pub replication_factor: u64,
    /// `insync` or `primary`.
    pub acks: String,
    /// Holds its lease: it may serve as a primary.
    pub lease_held: bool,
    /// Time left of it.
    pub lease_remaining_ms: u64,
    /// The quorum is lost, or out of this node's reach.
    pub quorum_lost: bool,
    /// Stale reads served from local data while the quorum was lost.
    pub stale_reads: u64,
    /// Keys that it has read from its in-sync replicas.
    pub replica_reads: u64,
    /// Reads that it has forwarded although it has an in-sync replica of the key.
    pub replica_reads_forwarded: u64,
    /// Times that a request has waited for a confirmation because replicas answer reads.
    pub replica_read_waits: u64,
    /// Forwarded requests whose answer was lost, and whose outcome was found out.
    pub doubts_resolved: u64,
    /// Name of the Raft leader, empty if unknown.
    pub raft_leader: String,
    /// Raft term.
    pub raft_term: u64,
    /// The feature level of the cluster.
    pub feature_level: u64,
    /// Commands forwarded to another node.
    pub forwarded_commands: u64,
}

/// Statistics of one command.
#[derive(Clone, Debug, Default)]
pub struct CommandStats {
    /// Full name (`get`, `client|list`).
    pub name: &'static str,
    /// Times it ran.
    pub calls: u64,
    /// Times it ran here for a client of another node, whose `calls` include them.
    pub calls_for_peers: u64,
    /// Time it took in all, in microseconds.
    pub usec: u64,
    /// Refused before it ran.
    pub rejected_calls: u64,
    /// Ran and answered with an error.
    pub failed_calls: u64,
    /// 50th, 99th and 99.9th percentile in microseconds.
    pub percentiles_us: [f64; 3],
    /// Cumulative (upper bound in microseconds, calls) pairs. Bounds ascend by powers of two; only those at
    /// which the count grows are listed.
    pub histogram: Vec<(u64, u64)>,
}

impl CommandStats {
    /// Whether clients of this node have sent it. Only then do `commandstats` and the metrics list it.
    pub fn is_used_here(&self) -> bool {
        self.calls + self.rejected_calls > 0
    }
}
