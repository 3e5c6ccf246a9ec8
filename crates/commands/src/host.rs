//! What a command may ask of the node it runs on, and the plain data the answers are made of.
//!
//! One object-safe trait, so that handlers need no type parameter and tests can use a small double. It is
//! kept narrow: methods return facts, and the handlers do all parsing, matching and rendering. For commands
//! that span nodes (`PUBLISH`, `PUBSUB CHANNELS`) each node answers for itself and the dispatcher merges.

use crate::acl::{AclLog, Refused, Users};
use crate::dialect::{self, Dialect};
use crate::info::{CommandStats, InfoData, ReplicationInfo};
use crate::other_nodes::{Asked, Question};
use crate::session::{Buffers, ChannelKind, Traffic};
use crate::top_keys::tracking;
use protocol::Version;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, Slot, Wall};

/// The node, as seen by commands.
pub trait Host {
    /// The command names and databases that this node offers.
    fn dialect(&self) -> &Dialect {
        &dialect::DEFAULT
    }
    /// The stores of the cluster.
    fn stores(&self) -> Arc<stdx::stores::Stores> {
        Arc::default()
    }
    /// The wall clock.
    fn wall(&self) -> Wall;
    /// The wall clock in microseconds since the epoch. It stands still while a script runs.
    fn wall_us(&self) -> u64;
    /// The monotonic clock.
    fn mono(&self) -> Mono;

    /// The users as they are now.
    fn users(&self) -> Arc<Users>;
    /// Whether new users and selectors may use all channels (`acl-pubsub-default`).
    fn all_channels_by_default(&self) -> bool;
    /// The file of users (`aclfile`), if there is one.
    fn users_file(&self) -> Option<String>;
    /// Reads the ACL file; the error is the operating system's.
    fn read_users(&self) -> Result<Vec<u8>, String>;
    /// Replaces the content of the ACL file atomically; a failure is logged.
    fn save_users(&mut self, text: &[u8]) -> Result<(), String>;
    /// Notes a failed authentication: counted, and kept for `ACL LOG`.
    fn refused(&mut self, refused: Refused);
    /// Calls `with` on the ACL log.
    fn acl_log(&mut self, with: &mut dyn FnMut(&mut AclLog));

    /// Every directive as (name, value), in the order of the directive table.
    fn config(&self) -> Vec<(String, String)>;
    /// Changes all directives or none. Names are lowercase and known to be distinct.
    fn config_set(&mut self, pairs: &[(&str, &[u8])]) -> Result<(), ConfigError>;
    /// Returns directives to the values that each node was started with: all or none.
    fn config_unset(&mut self, names: &[String]) -> Result<(), ConfigError> {
        names.first().map_or(Ok(()), |name| Err(ConfigError::Unknown { name: name.clone() }))
    }
    /// Writes the live configuration back to the file it came from; the text of a failure follows `ERR `.
    fn config_rewrite(&mut self) -> Result<(), String>;
    /// Resets the counters of `INFO` (`CONFIG RESETSTAT`).
    fn reset_statistics(&mut self);

    /// The facts of `INFO`, except statistics by command.
    fn info(&self) -> InfoData;

    /// A database's figures in the whole cluster, with those of other nodes as they were last heard.
    fn store_figures(&self, _db: u8) -> crate::info::StoreFigures {
        crate::info::StoreFigures::default()
    }
    /// Whom the cluster follows.
    fn site(&self) -> Arc<crate::site::Site> {
        Arc::default()
    }
    /// Answers another cluster's greeting, and proposes what follows from it. The error is the whole error reply.
    fn meet(&mut self, _other: &crate::site::Greeting) -> Result<crate::site::Greeting, &'static str> {
        Err("ERR this server is not part of a cluster")
    }
    /// What `CLIENT SETNAME` has named the calling connection.
    fn caller_name(&self) -> Option<Vec<u8>> {
        None
    }
    /// Whether a node of this cluster is known to take clients there.
    fn is_own_address(&self, _host: &str, _port: u16) -> bool {
        false
    }
    /// The replication part of [`Host::info`].
    fn replication(&self) -> ReplicationInfo {
        self.info().replication
    }
    /// Statistics of every command that was called, or refused, at least once.
    fn command_stats(&self) -> Vec<CommandStats>;
    /// Number of error replies by prefix (`ERR`, `WRONGTYPE`), sorted by prefix.
    fn error_stats(&self) -> Vec<(String, u64)>;

    /// Asks the other nodes, at most once in a command: see [`crate::other_nodes`].
    fn ask_nodes(&mut self, _question: Question<'_>) -> Asked {
        Asked::Nobody
    }
    /// This node's connections. The caller's own may be missing or stale: handlers use its session instead.
    fn clients(&self) -> Vec<ClientInfo>;
    /// Whether one of them has this id.
    fn has_client(&self, id: u64) -> bool {
        self.clients().iter().any(|client| client.id == id)
    }
    /// Closes a connection other than the caller's; false if there is none of this id.
    fn kill_client(&mut self, id: u64) -> bool;
    /// Pauses all clients until `until` or [`Host::unpause_clients`]. An active pause can only become longer
    /// and stricter.
    fn pause_clients(&mut self, until: Mono, what: Pause);
    /// Ends a pause.
    fn unpause_clients(&mut self);
    /// Ends a client's blocking command; false if the client is not there or not blocked.
    fn unblock_client(&mut self, id: u64, how: Unblock) -> bool;

    /// Subscribes the session to this name.
    fn subscribe(&mut self, session: u64, kind: ChannelKind, name: &[u8]);
    /// Undoes [`Host::subscribe`].
    fn unsubscribe(&mut self, session: u64, kind: ChannelKind, name: &[u8]);
    /// Delivers a message to the subscribers on this node (`Channel`: to channels and matching patterns;
    /// `Shard`: to shard channels); how many received it.
    fn publish(&mut self, kind: ChannelKind, channel: &[u8], message: &[u8]) -> u64;
    /// Names of this kind with at least one subscriber on this node.
    fn subscribed_names(&self, kind: ChannelKind) -> Vec<Vec<u8>>;
    /// Subscribers of one name on this node.
    fn subscriber_count(&self, kind: ChannelKind, name: &[u8]) -> u64;

    /// Caches a script and returns its digest, or the error reply if it does not compile.
    fn script_load(&mut self, body: &[u8]) -> Result<String, String>;
    /// Whether a script with this digest is cached.
    fn script_exists(&self, digest: &[u8]) -> bool;
    /// The text of the cached script with this digest.
    fn script_body(&self, digest: &[u8]) -> Option<Vec<u8>>;
    /// Empties the script cache.
    fn script_flush(&mut self);
    /// Kills the running script or function; the error reply if there is none or it cannot be killed.
    fn script_kill(&mut self, is_function: bool) -> Result<(), String>;
    /// The script or function that has been running for a while.
    fn running_script(&self) -> Option<RunningScript>;

    /// The libraries of functions, by name.
    fn libraries(&self) -> Vec<LibraryInfo>;
    /// Loads a library to get its name and the text that the cluster is to agree on. Changes nothing; the
    /// error is the whole error reply.
    fn load_library(&self, code: &[u8], replaces: bool) -> Result<LibraryText, String>;
    /// Like [`Host::load_library`], for several libraries at once.
    fn restore_libraries(&self, codes: &[Vec<u8>], policy: Restore) -> Result<Vec<LibraryText>, String>;

    /// The newest `count` entries of a log, newest first.
    fn command_log(&self, log: CommandLog, count: usize) -> Vec<SlowlogEntry>;
    /// Entries in a log.
    fn command_log_len(&self, log: CommandLog) -> usize;
    /// Empties a log.
    fn command_log_reset(&mut self, log: CommandLog);
    /// The `count` keys that this node's clients request most, each with its requests per second.
    fn hot_keys(&self, count: usize) -> Vec<(Vec<u8>, u64)>;
    /// Discards the results of `HOTKEYS START`, and starts again if given options; false while it is active.
    fn replace_hot_key_tracking(&mut self, options: Option<tracking::Options>) -> bool;
    /// Stops it; false if it was not active.
    fn stop_hot_key_tracking(&mut self) -> bool;
    /// What it has measured on this node.
    fn hot_key_report(&self) -> Option<tracking::Report>;
    /// The keys of this node that take most memory, at most `count`, each with its bytes.
    fn big_keys(&self, count: usize) -> Vec<(Vec<u8>, u64)>;
    /// Like [`Host::big_keys`], summed by prefix: the key up to its first colon.
    fn big_prefixes(&self, count: usize) -> Vec<(Vec<u8>, u64)>;
    /// Latency events by name with their samples, oldest first.
    fn latency_events(&self) -> Vec<LatencyEvent>;
    /// Forgets one event, or all of them; how many were forgotten.
    fn latency_reset(&mut self, event: Option<&[u8]>) -> usize;

    /// Whether clients are redirected as by a Redis Cluster instead of being served by any node.
    fn cluster_enabled(&self) -> bool;
    /// This node's `zone`.
    fn zone(&self) -> Option<String> {
        None
    }
    /// The cluster as this node knows it.
    fn cluster_view(&self) -> ClusterView;
    /// How many keys of database 0 this node holds in each of these slots, which ascend.
    fn count_keys_in_slots(&self, slots: &[Slot]) -> Vec<u64>;
    /// At most `count` of those keys in one slot.
    fn keys_in_slot(&self, slot: Slot, count: usize) -> Vec<Vec<u8>>;

    /// Saves this node's data to disk: `SAVE` waits for it, `BGSAVE` and `BGREWRITEAOF` do not. The host may
    /// answer the client later, in which case the handler's own reply is discarded.
    fn save(&mut self, wait: bool) -> Result<(), SaveError>;
    /// Abandons the save in progress; false if there is none, or if somebody waits for it.
    fn cancel_save(&mut self) -> bool;
    /// Starts a shutdown. The host answers the client only if the shutdown is aborted or fails.
    fn shutdown(&mut self, mode: ShutdownMode);
    /// Aborts a pending shutdown; false if there is none.
    fn abort_shutdown(&mut self) -> bool;
    /// Returns the allocator's unused memory to the system (`MEMORY PURGE`).
    fn purge_memory(&mut self);
    /// The allocator's own report, if it has one (`MEMORY MALLOC-STATS`).
    fn memory_report(&self) -> Option<String>;
    /// Blocks the thread that runs this command (`DEBUG SLEEP`).
    fn stand_still(&mut self, time: Duration);
}

/// The name of a library, and the text on which the cluster agrees.
pub type LibraryText = (Vec<u8>, Vec<u8>);

/// A library of functions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LibraryInfo {
    /// Its name.
    pub name: Vec<u8>,
    /// The whole code, its first line included.
    pub code: Arc<[u8]>,
    /// What it has registered.
    pub functions: Vec<FunctionInfo>,
}

/// A function of a library.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FunctionInfo {
    /// Its name.
    pub name: Vec<u8>,
    /// Its description.
    pub description: Option<Vec<u8>>,
    /// Names of the flags that it declares.
    pub flags: Vec<&'static str>,
}

/// What `FUNCTION RESTORE` does with existing libraries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Restore {
    /// Adds to them; a name that already exists is an error.
    Append,
    /// Replaces those with the same names.
    Replace,
    /// Replaces all of them.
    Flush,
}

/// A script or function that runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RunningScript {
    /// Name of the function, or digest of the script.
    pub name: Vec<u8>,
    /// The command that runs it.
    pub words: Vec<Vec<u8>>,
    /// How long it has been running.
    pub duration: Duration,
}

/// Why a `CONFIG SET` changed nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigError {
    /// No directive of this name.
    Unknown {
        /// As the client wrote it.
        name: String,
    },
    /// A directive that cannot be changed while running, or a value that is refused.
    Refused {
        /// The directive.
        name: String,
        /// The reason, in Redis's wording (`can't set immutable config`).
        reason: String,
    },
}

/// What `CLIENT PAUSE` holds back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Pause {
    /// Commands that may write.
    Write,
    /// Every command.
    All,
}

/// How `CLIENT UNBLOCK` ends a blocking command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unblock {
    /// As if its timeout had passed.
    Timeout,
    /// With an `UNBLOCKED` error.
    Error,
}

/// Why nothing was saved.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SaveError {
    /// A save is already in progress.
    InProgress,
    /// It failed, or this node cannot save.
    Failed(String),
}

/// How to stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShutdownMode {
    /// Do not wait for replicas to have everything (`NOW`).
    pub now: bool,
    /// Stop even if saving fails (`FORCE`).
    pub force: bool,
    /// `Some(true)` after `SAVE`, `Some(false)` after `NOSAVE`, otherwise as configured.
    pub save: Option<bool>,
}

/// The classes of clients that `CLIENT LIST TYPE` and `CLIENT KILL TYPE` know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientKind {
    /// An ordinary connection.
    Normal,
    /// Subscribed to at least one channel or pattern.
    Pubsub,
    /// A Redis replica or a standby.
    Replica,
}

/// The letters of `flags=` in `CLIENT LIST`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClientFlags {
    /// `b`
    pub blocked: bool,
    /// `B`
    pub broadcast: bool,
    /// `c`
    pub closing: bool,
    /// `O`
    pub monitoring: bool,
    /// `e`
    pub no_evict: bool,
    /// `T`
    pub no_touch: bool,
    /// `P`
    pub pubsub: bool,
    /// `r`
    pub readonly: bool,
    /// `R`
    pub redirect_broken: bool,
    /// `t`
    pub tracking: bool,
    /// `x`
    pub transaction: bool,
    /// `U`
    pub unix_socket: bool,
}

/// One line of `CLIENT LIST`.
#[derive(Clone, Debug)]
pub struct ClientInfo {
    /// Number of the connection.
    pub id: u64,
    /// The peer, `host:port`.
    pub addr: String,
    /// Our end, `host:port`.
    pub laddr: String,
    /// File descriptor, -1 if none.
    pub fd: i32,
    /// `CLIENT SETNAME`.
    pub name: Vec<u8>,
    /// Seconds since it connected.
    pub age_seconds: u64,
    /// Seconds since its last command.
    pub idle_seconds: u64,
    /// Its class.
    pub kind: ClientKind,
    /// Its flags.
    pub flags: ClientFlags,
    /// `CLIENT GETREDIR`.
    pub redirect: i64,
    /// Selected database.
    pub db: u8,
    /// Channels subscribed to.
    pub channels: usize,
    /// Patterns subscribed to.
    pub patterns: usize,
    /// Shard channels subscribed to.
    pub shard_channels: usize,
    /// Commands queued in a transaction, if there is one.
    pub multi_len: Option<usize>,
    /// Keys that it watches.
    pub watching: usize,
    /// Its buffers.
    pub buffers: Buffers,
    /// What it has sent and received.
    pub traffic: Traffic,
    /// The worker that serves it.
    pub worker: u16,
    /// Full name of the last command; empty if none.
    pub command: &'static str,
    /// Its user.
    pub user: String,
    /// Its protocol version.
    pub version: Version,
    /// `CLIENT SETINFO LIB-NAME`.
    pub lib_name: Vec<u8>,
    /// `CLIENT SETINFO LIB-VER`.
    pub lib_ver: Vec<u8>,
    /// `CLIENT CAPA redirect`.
    pub follows_redirects: bool,
}

/// One of the logs of `COMMANDLOG`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandLog {
    /// Commands that took long; also `SLOWLOG`.
    Slow,
    /// Large requests.
    LargeRequest,
    /// Commands with a large reply.
    LargeReply,
}

/// An entry of the slow log, or of another [`CommandLog`].
#[derive(Clone, Debug)]
pub struct SlowlogEntry {
    /// Running number.
    pub id: u64,
    /// When it ran.
    pub at: Wall,
    /// Its microseconds, or the bytes of its request or reply.
    pub amount: u64,
    /// Its arguments. The node truncates long or numerous ones, with Redis's markers.
    pub arguments: Vec<Vec<u8>>,
    /// Address of the client.
    pub addr: String,
    /// Name of the client.
    pub name: Vec<u8>,
    /// In the slow log, where its time went.
    pub breakdown: crate::latency::Breakdown,
}

/// Samples of one latency event (`latency-monitor-threshold`).
#[derive(Clone, Debug)]
pub struct LatencyEvent {
    /// `command`, `fork`, ...
    pub name: String,
    /// (when, milliseconds), oldest first.
    pub samples: Vec<(Wall, u64)>,
    /// The longest ever seen, in milliseconds.
    pub max_ms: u64,
}

/// The cluster map and the members' addresses, as far as clients can use them.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// Every member, the same order on every node.
    pub nodes: Vec<ClusterNode>,
    /// Index of this node in `nodes`.
    pub myself: usize,
    /// Owners by slot range, ascending and without overlap; neighbours need not be merged. A slot in no range
    /// has no primary now.
    pub ranges: Vec<SlotRange>,
    /// Version of the map.
    pub epoch: u64,
    /// Whether this node believes that requests can be served (quorum and lease).
    pub ok: bool,
    /// Whether this node is a live member in touch with a quorum, even if some slots have no primary.
    pub is_serving: bool,
    /// Messages of the control plane sent and received since the start.
    pub messages_sent: u64,
    /// See `messages_sent`.
    pub messages_received: u64,
}

/// One member.
#[derive(Clone, Debug, Default)]
pub struct ClusterNode {
    /// Forty lowercase hex digits, stable over restarts.
    pub id: String,
    /// Its name in configuration and logs.
    pub name: String,
    /// Its `zone`.
    pub zone: Option<String>,
    /// Where clients reach it.
    pub host: String,
    /// The port for cluster clients.
    pub port: u16,
    /// The port for other Redis clients.
    pub usual_port: u16,
    /// The port for those over TLS, if it is another one.
    pub tls_port: Option<u16>,
    /// Gossip port (Redis's bus port).
    pub bus_port: u16,
    /// HTTP port.
    pub http_port: u16,
    /// Its health according to gossip.
    pub health: NodeHealth,
    /// Its incarnation or the highest epoch of a partition it owns: Redis's config epoch.
    pub epoch: u64,
    /// Records it has written or applied: the replication offset `CLUSTER SHARDS` prints.
    pub replication_offset: u64,
    /// When a probe was last sent to it, 0 if none is outstanding.
    pub ping_sent: Wall,
    /// When it last answered.
    pub pong_received: Wall,
}

/// Health of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum NodeHealth {
    /// Answers.
    #[default]
    Up,
    /// Suspected (`fail?`).
    Suspect,
    /// Declared dead (`fail`).
    Down,
    /// Not yet in the map (`handshake`).
    Joining,
}

/// Slots with the same owners.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotRange {
    /// First slot.
    pub first: Slot,
    /// Last slot.
    pub last: Slot,
    /// Index of the primary in [`ClusterView::nodes`].
    pub primary: usize,
    /// Indices of the in-sync replicas.
    pub replicas: Vec<usize>,
}
