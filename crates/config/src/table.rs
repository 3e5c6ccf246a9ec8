//! The table of directives: the name, kind, default, unit and documentation of every setting.
//!
//! The TOML file, the environment, flags, CONFIG GET/SET, `hypercache config show` and
//! `docs/reference/configuration.md` all derive from these rows, so they cannot disagree. A new directive is one row
//! here, plus a field of [`Config`](super::Config) or a getter of [`Directives`](super::Directives);
//! [`index_of`] makes a misspelt name there a compile-time error.

// long file: one table, with a row for each directive.

mod secrets;

use super::value::{Kind, Refusal, Value};
use store::eviction::Policy;

/// Redis lowers a greater `hz` to this.
const HZ_MAX: i64 = 500;

/// Where a directive belongs; the order in which the documentation shows them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Section {
    /// The node's identity, and where it keeps its files.
    Node,
    /// Addresses, ports and access control.
    Network,
    /// How data is spread and made safe over nodes.
    Cluster,
    /// Timings of leases, Raft and gossip: change them together or not at all.
    Timing,
    /// Limits per client and per request.
    Clients,
    /// Memory.
    Memory,
    /// What is kept on disk.
    Persistence,
    /// Logs and diagnostics.
    Diagnostics,
}

impl Section {
    /// Every section, in the order of the documentation.
    pub const ALL: [Section; 8] = [
        Section::Node,
        Section::Network,
        Section::Cluster,
        Section::Timing,
        Section::Clients,
        Section::Memory,
        Section::Persistence,
        Section::Diagnostics,
    ];

    /// The heading in the documentation.
    pub const fn title(self) -> &'static str {
        match self {
            Section::Node => "Node",
            Section::Network => "Network and access",
            Section::Cluster => "Cluster",
            Section::Timing => "Timings of the cluster",
            Section::Clients => "Clients and requests",
            Section::Memory => "Memory",
            Section::Persistence => "Persistence",
            Section::Diagnostics => "Logs and diagnostics",
        }
    }
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Directive {
    /// The name, in kebab case: the TOML key, the flag, the name CONFIG GET knows.
    pub name: &'static str,
    /// What values are accepted.
    pub kind: Kind,
    /// The default, as a user would write it.
    pub default: &'static str,
    /// The unit of a bare number; empty where there is none.
    pub unit: &'static str,
    /// Whether CONFIG SET may change it while the server runs.
    pub live: bool,
    /// Whether Redis has a directive of this name.
    pub redis: bool,
    /// Whether a configuration file may set it (all but `config` itself).
    pub in_file: bool,
    /// The chapter of the documentation.
    pub section: Section,
    /// What it does, in sentences with Markdown code and links. `--help` shows only the first.
    pub doc: &'static str,
}

impl Directive {
    const fn new(
        section: Section,
        name: &'static str,
        kind: Kind,
        default: &'static str,
        doc: &'static str,
    ) -> Directive {
        Directive { name, kind, default, unit: "", live: false, redis: false, in_file: true, section, doc }
    }

    const fn unit(mut self, unit: &'static str) -> Directive {
        self.unit = unit;
        self
    }

    const fn live(mut self) -> Directive {
        self.live = true;
        self
    }

    const fn redis(mut self) -> Directive {
        self.redis = true;
        self
    }

    const fn not_in_file(mut self) -> Directive {
        self.in_file = false;
        self
    }

    /// The directive with this name or alias, in any case.
    pub fn find(name: &str) -> Option<&'static Directive> {
        find(name).map(|index| &DIRECTIVES[index])
    }

    /// Whether its value may be several words without quotes, in Redis's format and as a flag.
    pub fn takes_several_words(&self) -> bool {
        matches!(self.kind, Kind::Address | Kind::HostPorts | Kind::BufferLimits | Kind::SavePoints)
            || self.name == crate::origins::NAME
            || matches!(self.name, "replicaof" | "backup-schedule")
            || self.has_lines()
    }

    /// Whether its value has a line for each time that it is given.
    pub(crate) fn has_lines(&self) -> bool {
        matches!(self.name, "user" | "rename-command" | "store")
    }

    /// Like [`Kind::parse`], but takes words of Redis and Valkey for the nearest that this server has.
    pub(crate) fn parse(&self, text: &str, current: Option<&Value>) -> Result<Value, Refusal> {
        let text = match self.name {
            crate::origins::NAME => return crate::origins::parse(text),
            "backup-location" if text.starts_with('~') => &crate::value::path(text)?.display().to_string(),
            "hz" => {
                let hz = self.kind.parse(text, current)?.bits().cast_signed();
                return Ok(Value::Number(hz.clamp(1, HZ_MAX)));
            }
            "loglevel" if text.eq_ignore_ascii_case("nothing") => "warning",
            "log-format" if text.eq_ignore_ascii_case("legacy") => "text",
            _ => text,
        };
        self.kind.parse(text, current)
    }

    /// [`Directive::doc`] without its Markdown, for terminals and comments.
    pub fn plain_doc(&self) -> String {
        let mut text = self.doc.replace('`', "");
        while let Some((before, after)) = text.split_once("](")
            && let Some((before, label)) = before.rsplit_once('[')
            && let Some((_target, after)) = after.split_once(')')
        {
            text = format!("{before}{label}{after}");
        }
        text
    }

    /// The environment variable of this directive.
    pub fn environment(&self) -> String {
        format!("HYPERCACHE_{}", self.name.to_uppercase().replace('-', "_"))
    }
}

/// Position of `name` in [`DIRECTIVES`]; meant for `const { index_of("port") }`.
///
/// # Panics
/// If there is no such directive; in a const block that is a compile-time error.
pub(super) const fn index_of(name: &str) -> usize {
    let mut index = 0;
    while index < DIRECTIVES.len() {
        if same(DIRECTIVES[index].name.as_bytes(), name.as_bytes()) {
            return index;
        }
        index += 1;
    }
    panic!("no such directive")
}

pub(super) const fn same(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }
    let mut index = 0;
    while index < left.len() {
        if left[index] != right[index] {
            return false;
        }
        index += 1;
    }
    true
}

/// Other names in Redis and Valkey, with the directives that they stand for.
pub(super) const ALIASES: &[(&str, &str)] = &[
    ("primaryauth", "masterauth"),
    ("primaryuser", "masteruser"),
    ("slaveof", "replicaof"),
    ("min-slaves-to-write", "min-replicas-to-write"),
    ("min-slaves-max-lag", "min-replicas-max-lag"),
    ("commandlog-execution-slower-than", "slowlog-log-slower-than"),
    ("commandlog-slow-execution-max-len", "slowlog-max-len"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("availability-zone", "zone"),
];

/// Finds a directive by name, ignoring case as Redis does.
pub(super) fn find(name: &str) -> Option<usize> {
    let alias = ALIASES.iter().find(|(alias, _)| alias.eq_ignore_ascii_case(name));
    let name = alias.map_or(name, |(_, name)| name);
    DIRECTIVES.iter().position(|directive| directive.name.eq_ignore_ascii_case(name))
}

/// The directive whose name is most like `name`, if one is near enough to be what was meant.
pub(super) fn nearest(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let allowed = (name.len() / 4).clamp(1, 3);
    DIRECTIVES
        .iter()
        .map(|directive| (strsim::osa_distance(directive.name, &name), directive.name))
        .filter(|(distance, _)| *distance <= allowed)
        .min()
        .map(|(_, name)| name)
}

const DAY_MS: i64 = 86_400_000;
const MIN_MS: i64 = 60_000;
const I32_MAX: i64 = i32::MAX as i64;
const MB: u64 = 1 << 20;
const GB: u64 = 1 << 30;

use Section::{Clients, Cluster, Diagnostics, Memory, Network, Node, Persistence, Timing};

/// The table.
#[rustfmt::skip]
pub const DIRECTIVES: &[Directive] = &[
    Directive::new(Node, "config", Kind::Path, "",
        "File to read directives from, in TOML or as redis.conf. \
         Environment and flags take precedence over it.").not_in_file(),
    Directive::new(Node, "node-id", Kind::Name, "",
        "Name of this node, unique in its cluster and the same after a restart. Empty means host name, dash, port."),
    Directive::new(Node, "dir", Kind::Path, "hypercache-data",
        "Directory for the files of this node: its identity, its Raft vote and log. No two nodes may share one.").redis(),
    Directive::new(Node, "io-threads", Kind::Threads { max: 64 }, "auto",
        "Threads that serve RESP connections and run commands. `auto` is one for each core that the \
         affinity mask and the CPU quota allow; beyond 4, at most one per 128 MB of memory or \
         maxmemory.").redis(),
    Directive::new(Node, "io-backend", Kind::Enum(&["auto", "uring", "epoll", "mio"]), "auto",
        "Network event loop of the I/O threads. `uring` is io_uring (Linux 6.0 and later, unless a container \
         forbids it), `epoll` works on every Linux, and `mio` also on macOS. `auto` picks the first that \
         works."),
    Directive::new(Node, "databases", Kind::Number { min: 1, max: 256 }, "16",
        "Number of databases that this node's clients and scripts can select. Keys in higher ones are still \
         kept, replicated and backed up, until FLUSHALL.").redis(),
    Directive::new(Node, "store", Kind::Secret, "",
        "[Stores](../use/stores.md#in-the-configuration-file) that the node creates when it starts, each as the \
         arguments of STORE CREATE: an array in the file, repeatable as a flag. STORE INFO shows what is in \
         force."),
    Directive::new(Node, "daemonize", Kind::Bool, "no",
        "Whether the node runs in the background. The command returns once the node listens, or fails with \
         its error. Without logfile, the rest of the log is lost.").redis(),
    Directive::new(Node, "supervised", Kind::Enum(&["no", "auto", "systemd"]), "no",
        "Service manager that runs the node. With `systemd`, or `auto` under systemd, daemonize has no \
         effect. Readiness is always reported to NOTIFY_SOCKET, if that is set.").redis(),
    Directive::new(Node, "pidfile", Kind::Path, "",
        "File that holds the process id while the node runs. Failing to write it is a warning.").redis(),

    Directive::new(Network, "bind", Kind::Address, "127.0.0.1",
        "Addresses to listen on; one with a leading `-` is skipped if this machine lacks it. Redis clients \
         may use all of them. HTTP and gossip use one: the first without `-`, preferring non-loopback and \
         then IPv4. Anything but loopback needs requirepass, and cluster-secret if the node joins \
         others.").redis(),
    Directive::new(Network, "port", Kind::Port, "6379",
        "TCP port for Redis clients (RESP2 and RESP3). 0 takes any free port; with tls-port or unixsocket \
         it opens none, as in Redis.").redis(),
    Directive::new(Network, "http-port", Kind::Port, "8080",
        "TCP port for the HTTP API, the dashboard, metrics and the links between nodes. 0 takes any free port. \
         If it is not set and the default is taken, the node [chooses another](../operate/deployment.md#several-nodes-on-one-host)."),
    Directive::new(Network, "gossip-port", Kind::Port, "7946",
        "UDP port for membership gossip. 0 takes any free port. If it is not set and the default is taken, the node chooses another."),
    Directive::new(Network, "tls-port", Kind::Port, "0",
        "TCP port for Redis clients over TLS. 0 opens none.").redis(),
    Directive::new(Network, "shard-port", Kind::Number { min: -1, max: 65_535 }, "-1",
        "TCP port for cluster clients, on which the node answers as one shard of a Redis Cluster. It uses \
         TLS if tls-port is set and port is 0. 0 takes any free port, and -1 opens none."),
    Directive::new(Network, "https-port", Kind::Port, "0",
        "TCP port for the HTTP API and the dashboard over TLS. 0 opens none."),
    Directive::new(Network, "http-plaintext", Kind::Enum(&["auto", "yes", "no"]), "auto",
        "Whether http-port serves the API, the dashboard and metrics; health checks and links between nodes \
         always work. `auto` means `no` on a node with port 0, tls-port, https-port and tls-cluster."),
    Directive::new(Network, "tls-cert-file", Kind::Path, "",
        "Certificate chain for tls-port and https-port, in PEM, with this node's certificate first. Changed \
         files are reloaded within ten seconds, and apply to new connections.").redis(),
    Directive::new(Network, "tls-key-file", Kind::Path, "",
        "Private key of tls-cert-file, in PEM and without a passphrase.").redis(),
    Directive::new(Network, "tls-ca-cert-file", Kind::Path, "",
        "CA certificates that verify client certificates, in PEM.").redis(),
    Directive::new(Network, "tls-auth-clients", Kind::Enum(&["yes", "no", "optional"]), "yes",
        "Whether TLS clients need a certificate signed by tls-ca-cert-file. `optional` verifies one only if \
         the client sends it.").redis(),
    Directive::new(Network, "advertise-address", Kind::Host, "",
        "Address or host name that other nodes and cluster clients are told to use. Empty means the address of bind or, when \
         that is 0.0.0.0 or ::, the address of the interface with the default route, or of the only interface."),
    Directive::new(Network, "advertise-http-port", Kind::Port, "0",
        "TCP port at which other nodes reach http-port, if that is mapped. 0 means http-port."),
    Directive::new(Network, "advertise-gossip-port", Kind::Port, "0",
        "UDP port at which other nodes reach gossip-port, if that is mapped. 0 means gossip-port."),
    Directive::new(Network, "advertise-shard-port", Kind::Port, "0",
        "TCP port at which cluster clients reach shard-port, if that is mapped. 0 means shard-port."),
    Directive::new(Network, "cluster-announce-hostname", Kind::Host, "",
        "Host name that CLUSTER SLOTS, SHARDS, NODES, MOVED and SENTINEL give for this node, in place of its address.").redis(),
    Directive::new(Network, "cluster-announce-ip", Kind::AddressOrNone, "",
        "Address that cluster clients are told to use, if it is not advertise-address.").redis(),
    Directive::new(Network, "cluster-announce-port", Kind::Port, "0",
        "Port that cluster clients are told to use, if this node's is mapped. 0 means port.").redis(),
    Directive::new(Network, "requirepass", Kind::Secret, "",
        "Password of the default user, for Redis clients (AUTH) and for HTTP (Authorization: Bearer). Empty means none.").live().redis(),
    Directive::new(Network, "user", Kind::Secret, "",
        "Initial ACL users, each as `NAME RULE ...` of ACL SETUSER. An array in the file, repeatable as a \
         flag. Cannot be combined with aclfile. CONFIG GET never shows it."),
    Directive::new(Network, "rename-command", Kind::Secret, "",
        "Commands with [other names](../operate/security.md#rename-or-disable-commands), each as `COMMAND NAME`; an \
         empty name disables it. An array in the file, repeatable as a flag. CONFIG GET never shows it."),
    Directive::new(Network, "aclfile", Kind::Path, "",
        "File of initial ACL users, in Redis's format. ACL LOAD reads it again and ACL SAVE writes it. The \
         cluster stores changes made by ACL SETUSER and DELUSER, and they override the file.").redis(),
    Directive::new(Network, "reset-users", Kind::Bool, "no",
        "Replaces the cluster's ACL users with this node's configured ones. Use it for one start if you are \
         locked out."),
    Directive::new(Network, "acl-pubsub-default", Kind::Enum(&["allchannels", "resetchannels"]), "resetchannels",
        "Channel permissions that a new user starts with.").live().redis(),
    Directive::new(Network, "acllog-max-len", Kind::Number { min: 0, max: 1_000_000 }, "128",
        "Maximum number of entries of ACL LOG.").live().redis(),
    Directive::new(Network, "protected-mode", Kind::Bool, "yes",
        "Refuses remote clients while the default user has no password, for example after ACL SETUSER. It \
         has no effect with allow-insecure-bind, which such a node needs to start beyond loopback.").live().redis(),
    Directive::new(Network, "allow-insecure-bind", Kind::Bool, "no",
        "Allows listening beyond loopback without requirepass or cluster-secret."),
    Directive::new(Network, "unixsocket", Kind::Path, "",
        "Unix socket for Redis clients. Empty opens none.").redis(),
    Directive::new(Network, "unixsocketperm", Kind::Number { min: 0, max: 777 }, "0",
        "Permissions of unixsocket in octal, such as 770. 0 leaves them to the umask.").redis(),
    Directive::new(Network, "tcp-backlog", Kind::Number { min: 0, max: I32_MAX }, "511",
        "Connections that may wait to be accepted, per port. The kernel caps it at somaxconn.").redis(),
    Directive::new(Network, "tcp-keepalive", Kind::Number { min: 0, max: I32_MAX }, "300",
        "Seconds between keep-alive probes on idle client connections. 0 sends none.").unit("seconds").redis(),

    Directive::new(Cluster, "join", Kind::HostPorts, "",
        "HOST:GOSSIP_PORT of any member of the cluster to join; repeatable, and a DNS name may have several addresses. \
         Empty means that this node creates a cluster, or returns to the one it was in."),
    Directive::new(Cluster, "bootstrap-expect", Kind::Number { min: 0, max: 1_000 }, "0",
        "How many data nodes start together. Once that many have found each other through `join` and none belongs to a cluster, they \
         create one; otherwise they join it. So all nodes can have the same flags. 0 means that only a node without `join` creates one."),
    Directive::new(Cluster, "forget-member-after", Kind::Number { min: 0, max: I32_MAX }, "3600",
        "Seconds after which a member that is down is removed. It stays if it is drained, votes or has the \
         last copy of a partition. A removed member may join again. 0 means never.").unit("seconds"),
    Directive::new(Cluster, "cluster-secret", Kind::Secret, "",
        "Secret that nodes of one cluster share: it encrypts gossip and authenticates links. CONFIG GET never shows it."),
    Directive::new(Cluster, "cluster-secret-also", Kind::Secret, "",
        "A second secret that this node accepts, and uses with nodes that have only that one: for changing cluster-secret node by node."),
    Directive::new(Cluster, "cluster-secret-optional", Kind::Bool, "no",
        "Whether this node also accepts nodes without a secret: for giving a running cluster its first \
         cluster-secret node by node. While it is on, anyone who reaches the node may join."),
    Directive::new(Cluster, "tls-cluster", Kind::Bool, "no",
        "Whether traffic between this node and the others is encrypted with TLS 1.3. It needs no \
         certificates: nodes authenticate with cluster-secret, which is required. A link is encrypted if \
         either end has `yes`, so nodes can be switched one by one.").redis(),
    Directive::new(Cluster, "partitions", Kind::Number { min: 1, max: 16_384 }, "256",
        "Number of partitions of the keyspace, a power of two. It is fixed when the cluster is created; \
         nodes that join ignore their own value."),
    Directive::new(Cluster, "replication-factor", Kind::Number { min: 1, max: 7 }, "2",
        "Copies of every partition, the primary's included. A cluster with fewer nodes keeps as many as it has nodes. The node \
         that creates the cluster decides it; after that only CONFIG SET changes it, always for all nodes.").live(),
    Directive::new(Cluster, "config-scope", Kind::Enum(&["cluster", "node"]), "cluster",
        "Whether CONFIG SET changes all nodes, also those that restart or join later, until CONFIG UNSET. With `node` it changes only this \
         process, and this node ignores what is set at others.").live(),
    Directive::new(Cluster, "acks", Kind::Enum(&["insync", "primary"]), "insync",
        "When a write is acknowledged: `insync` once every in-sync replica has it, `primary` at once, which may lose the \
         last writes when a node fails. Under `appendfsync always` both wait for the replicas."),
    Directive::new(Cluster, "min-replicas-to-write", Kind::Number { min: 0, max: I32_MAX }, "0",
        "Writes to a partition with fewer good in-sync replicas are refused with `NOREPLICAS`. 0 refuses none.").live().redis(),
    Directive::new(Cluster, "min-replicas-max-lag", Kind::Number { min: 0, max: I32_MAX }, "10",
        "Seconds without a confirmed write after which a replica no longer counts for min-replicas-to-write. \
         0 turns that check off, as in Redis.").unit("seconds").live().redis(),
    Directive::new(Cluster, "finalize-upgrade", Kind::Enum(&["auto", "manual"]), "auto",
        "When a rolling upgrade becomes final: once all members run the new release, or only with \
         `hypercache cluster finalize`. One node with `manual` holds it back."),
    Directive::new(Cluster, "on-last-copy-lost", Kind::Enum(&["empty", "older-copy", "wait"]), "empty",
        "What happens to a partition whose last in-sync copy is lost. `empty` restarts it without keys, \
         `older-copy` continues from the newest copy that a node has kept, and `wait` leaves it unavailable \
         until this setting changes. The most cautious setting among live nodes applies.").live(),
    Directive::new(Cluster, "cluster-on-quorum-loss", Kind::Enum(&["stop", "stale-reads"]), "stop",
        "What a node does after two seconds without a quorum. `stop` refuses all commands on data. \
         `stale-reads` answers reads from the remaining copies, which may be out of date.").live(),
    Directive::new(Cluster, "redirect", Kind::Enum(&["no", "moved"]), "no",
        "Whether a request for another node's key is forwarded or gets MOVED, as in Redis Cluster. `moved` \
         is only for cluster clients: it saves a hop after every change of the map, and INFO says \
         `cluster_enabled:1`.").live(),
    Directive::new(Cluster, "replicaof", Kind::Text, "",
        "`HOST PORT` of a HyperCache or Redis that the whole cluster follows as a standby. That replaces its keys. \
         Each value is obeyed once, so a restart does not undo REPLICAOF NO ONE.").redis(),
    Directive::new(Cluster, "on-source-loss", Kind::Enum(&["stop", "follow"]), "stop",
        "What a standby does when its source has lost keys that it still has, or another server answers in its place. `stop` keeps \
         the keys until an operator decides. `follow` replaces them, as suits a pure cache. At a source, it decides the same for Redis replicas.").live(),
    Directive::new(Cluster, "repl-timeout", Kind::Number { min: 1, max: i32::MAX as i64 }, "60",
        "The silence after which a standby connects to its source again, and a source drops a follower. A standby of a cluster \
         tries another node after at most 3 s.").unit("seconds").live().redis(),
    Directive::new(Cluster, "masteruser", Kind::Secret, "",
        "The user with which a standby logs in at its source. Empty means default.").live().redis(),
    Directive::new(Cluster, "masterauth", Kind::Secret, "",
        "The password for that. CONFIG SET stores it in the Raft log of every node.").live().redis(),
    Directive::new(Cluster, "tls-replication", Kind::Bool, "no",
        "Whether a standby reaches its source over TLS. It trusts tls-ca-cert-file, or else the system, and shows \
         tls-cert-file. For traffic between the nodes of one cluster, see tls-cluster.").live().redis(),
    Directive::new(Cluster, "repl-backlog-size", Kind::Bytes { min: 1, max: 1 << 40 }, "256mb",
        "The most changes that a node keeps for Redis replicas and standbys that lag. It takes only what data leaves \
         free below maxmemory, and an eighth of maxmemory on top.").unit("bytes").live().redis(),
    Directive::new(Cluster, "repl-backlog-ttl", Kind::Number { min: 0, max: i32::MAX as i64 }, "3600",
        "How long they are kept for one that is not connected. 0 means until they reach that size.").unit("seconds").live().redis(),
    Directive::new(Cluster, "repl-redis-databases", Kind::Number { min: 1, max: 256 }, "16",
        "The `databases` of Redis replicas. They are refused while a database beyond that has keys.").live(),
    Directive::new(Cluster, "repl-redis-json", Kind::Bool, "no",
        "Whether Redis replicas have the JSON module. Otherwise they are refused while there are documents.").live(),
    Directive::new(Cluster, "sentinel-master-name", Kind::Name, "mymaster",
        "The name that SENTINEL MASTERS lists, in which redis-py looks for its service. The other SENTINEL \
         commands accept any name. Empty turns them all off.").live(),
    Directive::new(Cluster, "pipeline-order", Kind::Enum(&["relaxed", "strict"]), "relaxed",
        "Which commands of a pipeline wait until the earlier ones have taken effect on other nodes. `relaxed`: those with several keys, \
         scripts, and those that can wake or notify another client. `strict`: all, at the price of a transaction or a round trip where a key is on \
         another node.").live(),
    Directive::new(Cluster, "link-batch-delay-us", Kind::Number { min: 0, max: 40_000 }, "4000",
        "Maximum microseconds for which requests and records for other nodes are batched, to save CPU time. \
         They are batched only while a thread has many active clients and load delays the replies of those \
         nodes. Without pipelines, a quarter of it applies. 0 turns batching off.").live(),
    Directive::new(Cluster, "replica-reads", Kind::Bool, "yes",
        "Whether in-sync replicas answer reads, with the same guarantees as primaries. With `no`, this node forwards all reads of other \
         primaries' keys, and its own replicas forward to it.").live(),
    Directive::new(Cluster, "zone", Kind::Name, "",
        "Failure domain of this node, also named `availability-zone` as in Valkey. Copies of a partition are kept in different zones \
         where there are several, and reads go to a copy in the node's own."),
    Directive::new(Cluster, "weight", Kind::Number { min: 1, max: 1_000 }, "100",
        "This node's share relative to the others. While all weights are equal, shares follow `maxmemory`."),
    Directive::new(Cluster, "forward-timeout-ms", Kind::Number { min: 10, max: MIN_MS * 10 }, "5000",
        "How long a request forwarded to its primary may take before it is reported as in doubt.").unit("milliseconds"),

    Directive::new(Timing, "lease-ms", Kind::Number { min: 50, max: MIN_MS }, "1000",
        "How long a primary may serve on one lease from the Raft leader.").unit("milliseconds"),
    Directive::new(Timing, "lease-renew-ms", Kind::Number { min: 10, max: MIN_MS }, "250",
        "How often a lease is renewed; at most a third of lease-ms.").unit("milliseconds"),
    Directive::new(Timing, "failover-margin-ms", Kind::Number { min: 1, max: MIN_MS }, "150",
        "How long the leader waits after a lease has expired before a failover, to cover clock drift.").unit("milliseconds"),
    Directive::new(Timing, "raft-heartbeat-ms", Kind::Number { min: 5, max: MIN_MS }, "50",
        "Interval of the Raft leader's heartbeats; less than half of raft-election-min-ms.").unit("milliseconds"),
    Directive::new(Timing, "raft-election-min-ms", Kind::Number { min: 10, max: MIN_MS }, "150",
        "Minimum time without a heartbeat before a voter starts an election.").unit("milliseconds"),
    Directive::new(Timing, "raft-election-max-ms", Kind::Number { min: 10, max: MIN_MS }, "300",
        "Maximum time without a heartbeat before a voter starts an election. Each voter picks a random time \
         between the two. It is also the timeout of Raft requests, so allow at least two round trips.").unit("milliseconds"),
    Directive::new(Timing, "gossip-interval-ms", Kind::Number { min: 5, max: MIN_MS }, "50",
        "How often membership changes are gossiped.").unit("milliseconds"),
    Directive::new(Timing, "gossip-probe-interval-ms", Kind::Number { min: 20, max: MIN_MS }, "200",
        "How often a random member is probed.").unit("milliseconds"),
    Directive::new(Timing, "gossip-probe-timeout-ms", Kind::Number { min: 5, max: MIN_MS }, "70",
        "How long a direct probe may take before others are asked to probe; less than half of gossip-probe-interval-ms.").unit("milliseconds"),
    Directive::new(Timing, "gossip-suspicion-ms", Kind::Number { min: 50, max: MIN_MS }, "800",
        "How long a member stays suspect before gossip calls it down; at least gossip-probe-interval-ms.").unit("milliseconds"),

    Directive::new(Clients, "maxclients", Kind::Number { min: 1, max: 1_000_000 }, "10000",
        "Maximum number of Redis client connections. The limit on open files (ulimit -n) may lower it.").live().redis(),
    Directive::new(Clients, "timeout", Kind::Number { min: 0, max: I32_MAX }, "0",
        "Seconds after which an idle client is disconnected. 0 means never.").unit("seconds").live().redis(),
    Directive::new(Clients, "busy-reply-threshold", Kind::Number { min: -1, max: i64::MAX }, "5000",
        "Once a script has run so long, commands on its keys get BUSY and no longer wait. 0 means never.").unit("milliseconds").live().redis(),
    Directive::new(Clients, "proto-max-bulk-len", Kind::Bytes { min: MB, max: GB }, "512mb",
        "Largest single argument of a command.").unit("bytes").live().redis(),
    Directive::new(Clients, "client-query-buffer-limit", Kind::Bytes { min: MB, max: 2 * GB }, "1gb",
        "Maximum bytes of one client's pending requests, including those queued in MULTI.").unit("bytes").live().redis(),
    Directive::new(Clients, "client-output-buffer-limit", Kind::BufferLimits, "normal 0 0 0 pubsub 32mb 8mb 60",
        "Limits on a client's unsent replies, by class (normal, replica, pubsub). A client is disconnected \
         above the hard limit, or after that many seconds above the soft limit; 0 means no limit. No client \
         has the class replica. Classes that are not named keep their values.").live().redis(),
    Directive::new(Clients, "notify-keyspace-events", Kind::Events, "",
        "Which keyspace events are published, in Redis's letters. Empty means none. CONFIG SET applies to \
         all nodes, including those that start later without this setting.").live().redis(),
    Directive::new(Clients, "tracking-table-max-keys", Kind::Number { min: 0, max: I32_MAX }, "1000000",
        "Maximum number of keys that this node tracks for CLIENT TRACKING. Beyond it, tracked keys are \
         invalidated as if they had changed. 0 means no limit.").live().redis(),
    Directive::new(Clients, "stream-idmp-duration", Kind::Number { min: 1, max: 86_400 }, "100",
        "How long a new stream remembers an idempotent ID of XADD. XCFGSET changes it for one stream.").unit("seconds").live().redis(),
    Directive::new(Clients, "stream-idmp-maxsize", Kind::Number { min: 1, max: 10_000 }, "100",
        "Maximum number of idempotent IDs that a new stream remembers of one producer. XCFGSET changes it for one stream.").live().redis(),
    Directive::new(Clients, "http-max-body", Kind::Bytes { min: 1024, max: GB }, "64mb",
        "Largest body of an HTTP request.").unit("bytes"),
    Directive::new(Clients, "http-cors-origins", Kind::Name, "",
        "Origins whose web pages may use the HTTP API (CORS), such as `https://app.example.com`. Any number, \
         separated by blanks or commas."),
    Directive::new(Clients, "http-json-mark", Kind::Bool, "yes",
        "Whether `/api/cache` marks stored JSON values other than strings, so that they keep their type. \
         With `no`, Redis clients can parse them, and HTTP reads them as strings."),

    Directive::new(Memory, "maxmemory", Kind::Memory, "0",
        "Memory limit of this node for data, replicas and overhead, beyond what it uses at startup. At the \
         limit it evicts keys or refuses writes, according to `maxmemory-policy`. A percentage such as `75%` \
         refers to the limit of its container or service, or else to the machine's memory. 0 means no limit.").unit("bytes").live().redis(),
    Directive::new(Memory, "maxmemory-policy", Kind::Enum(&Policy::NAMES), "noeviction",
        "Eviction policy at maxmemory. `noeviction` refuses writes, `allkeys-` policies evict any key, and \
         `volatile-` policies only keys with a TTL. Besides Redis's there are `s3fifo`, `gdsf` (large and \
         rarely used keys first) and `adaptive` (the better of LRU and S3-FIFO at the time).").live().redis(),
    Directive::new(Memory, "maxmemory-clients", Kind::BytesOrPercent, "0",
        "Budget for memory in transit: requests, replies, records for replicas, transactions. When it is used up, the clients that cause it \
         wait or are disconnected; no key is evicted for it. A percentage is of maxmemory. 0 means 2% of maxmemory (at least 2mb), and up to \
         an eighth more while data leaves that free; without maxmemory, no limit.").unit("bytes").live().redis(),
    Directive::new(Memory, "maxmemory-copy-delay", Kind::Number { min: 0, max: DAY_MS / 1_000 }, "60",
        "Seconds that a nearly full node waits before it replaces the replicas of a member that is down. It \
         applies above seven eighths of maxmemory, so that a restart evicts no keys. Until then those \
         partitions have one copy less. 0 never waits.").unit("seconds").live(),
    Directive::new(Memory, "maxmemory-samples", Kind::Number { min: 1, max: 64 }, "5",
        "Accepted for compatibility with Redis, and has no effect.").live().redis(),
    Directive::new(Memory, "compression", Kind::Enum(&["auto", "always", "no"]), "auto",
        "When strings, small hashes and JSON documents are compressed, with dictionaries that the node trains. `auto` compresses \
         the coldest values once the node or a store is 95% full. The rule `COMPRESSION` of a store overrides it.").live(),
    Directive::new(Memory, "compression-min-size", Kind::Bytes { min: 0, max: 128 << 10 }, "48",
        "Shorter values stay plain. 0 is for tests: it compresses values even if that makes them larger.").unit("bytes").live(),
    Directive::new(Memory, "activedefrag", Kind::Bool, "yes",
        "Whether fragmented memory is compacted in the background. Without it, maxmemory does not bound \
         resident memory. Redis defaults to `no`.").live().redis(),
    Directive::new(Memory, "active-defrag-ignore-bytes", Kind::Bytes { min: 1, max: u64::MAX / 2 }, "16mb",
        "Minimum reclaimable memory to start defragmentation. active-defrag-threshold-lower must be reached \
         too. Once resident memory has reached maxmemory, 3% of maxmemory is enough, but at least 4 MB.").unit("bytes").live().redis(),
    Directive::new(Memory, "active-defrag-threshold-lower", Kind::Number { min: 0, max: 1_000 }, "10",
        "Minimum reclaimable memory to start defragmentation, in percent of used_memory.").unit("percent").live().redis(),
    Directive::new(Memory, "disable-thp", Kind::Bool, "no",
        "Disables transparent huge pages. They speed up lookups among many keys, but a command may wait some \
         milliseconds while one is assembled. Redis defaults to `yes`, because it forks.").redis(),

    Directive::new(Persistence, "appendonly", Kind::Bool, "no",
        "Whether every write goes to the append-only log, from which a node recovers its data at startup. \
         CONFIG SET can turn it on, but not off.").live().redis(),
    Directive::new(Persistence, "appendfsync", Kind::Enum(&["always", "everysec", "no"]), "everysec",
        "When the log is synced to disk. `always` syncs before a write is acknowledged (concurrent writes \
         share one sync), `everysec` once a second, and `no` leaves it to the kernel. That decides [what a \
         crash can lose](../operate/persistence.md).").redis(),
    Directive::new(Persistence, "appenddirname", Kind::Name, "appendonlydir",
        "Directory of the log and of its snapshots, within `dir`.").redis(),
    Directive::new(Persistence, "dbfilename", Kind::Path, "dump.rdb",
        "Redis's RDB file in `dir`, which a new node loads. It is never written.").redis(),
    Directive::new(Persistence, "appendfilename", Kind::Path, "appendonly.aof",
        "Base name of Redis's append-only files, which a new node loads. They are never written.").redis(),
    Directive::new(Persistence, "aof-load-truncated", Kind::Bool, "yes",
        "Whether Redis's append-only files are loaded if their last command is cut short.").live().redis(),
    Directive::new(Persistence, "skip-unsupported-keys", Kind::Bool, "no",
        "Whether a node loads Redis's files without the keys that it cannot hold, such as RedisBloom's filters. \
         The log names each. With `no`, the node does not start."),
    Directive::new(Persistence, "save", Kind::SavePoints, "",
        "When all data is saved to a snapshot: pairs of seconds since the last save and records written \
         since. Without `appendonly`, also at shutdown. Empty means never; SAVE and BGSAVE \
         still work.").live().redis(),
    Directive::new(Persistence, "auto-aof-rewrite-percentage", Kind::Number { min: 0, max: 1_000_000 }, "100",
        "A snapshot replaces the log once it has grown by this share of the data saved last. 0 means never.").unit("percent").live().redis(),
    Directive::new(Persistence, "auto-aof-rewrite-min-size", Kind::Bytes { min: 0, max: u64::MAX / 2 }, "64mb",
        "Minimum size of the log before a snapshot replaces it automatically.").unit("bytes").live().redis(),
    Directive::new(Persistence, "stop-writes-on-bgsave-error", Kind::Bool, "yes",
        "Whether a node with save points refuses writes with `MISCONF` while its saves fail.").live().redis(),
    Directive::new(Persistence, "rdbcompression", Kind::Bool, "yes",
        "Whether snapshots are compressed (LZ4).").live().redis(),
    Directive::new(Persistence, "save-bytes-per-second", Kind::Bytes { min: MB, max: u64::MAX / 2 }, "256mb",
        "Maximum rate at which a background save reads data.").unit("bytes per second").live(),

    Directive::new(Persistence, "backup-schedule", Kind::Text, "",
        "When the cluster takes a backup, in the syntax of cron and in UTC: `0 3 * * *`, `@hourly`. Empty means never.").live(),
    Directive::new(Persistence, "backup-location", Kind::Text, "",
        "Where scheduled backups go: `s3://BUCKET/PREFIX`, or a directory that all nodes share, beginning with `/` or `~/`."),
    Directive::new(Persistence, "backup-keep", Kind::Number { min: 0, max: 100_000 }, "7",
        "How many scheduled backups stay, beside [the last before a loss](../operate/backups.md#retention). 0 keeps all.").live(),
    Directive::new(Persistence, "backup-s3-endpoint", Kind::Text, "", "The URL of the S3 server. Empty means AWS."),
    Directive::new(Persistence, "backup-s3-region", Kind::Name, "us-east-1", "The region of the bucket."),
    Directive::new(Persistence, "backup-s3-credentials", Kind::Enum(crate::s3::CREDENTIALS), "keys",
        "Whether requests to S3 are signed with the given keys, or with those of [a role](../operate/backups.md#s3)."),
    Directive::new(Persistence, "backup-s3-access-key", Kind::Secret, "", "The access key id for S3."),
    Directive::new(Persistence, "backup-s3-secret-key", Kind::Secret, "", "The secret key for S3. CONFIG GET never shows it."),
    Directive::new(Persistence, "backup-s3-session-token", Kind::Secret, "", "The session token, if the keys for S3 are temporary."),
    Directive::new(Persistence, "backup-s3-virtual-hosted", Kind::Bool, "no",
        "Whether the bucket is named in the host, as `BUCKET.ENDPOINT`, instead of the path."),
    Directive::new(Persistence, "backup-s3-kms-key-id", Kind::Text, "",
        "The id, ARN or alias of the key for SSE-KMS. Empty means the bucket's default encryption."),
    Directive::new(Persistence, "backup-s3-checksums", Kind::Bool, "yes",
        "Whether each part of an upload carries a SHA-256 checksum, which Object Lock needs."),
    Directive::new(Diagnostics, "loglevel", Kind::Enum(&["debug", "verbose", "notice", "warning"]), "notice",
        "Verbosity of the log.").live().redis(),
    Directive::new(Diagnostics, "logfile", Kind::Path, "",
        "File that the log is appended to; empty means standard error. Rotation needs no signal.").redis(),
    Directive::new(Diagnostics, "log-format", Kind::Enum(&["text", "json"]), "text",
        "Whether a line of the log is text, or a JSON object with `time`, `level`, `node`, `message` and further fields."),
    Directive::new(Diagnostics, "syslog-enabled", Kind::Bool, "no", "Whether the log also goes to syslog.").redis(),
    Directive::new(Diagnostics, "syslog-ident", Kind::Text, "redis", "The name of the program in syslog.").live().redis(),
    Directive::new(Diagnostics, "syslog-facility", Kind::Enum(process::logging::FACILITIES), "local0",
        "The facility of the messages to syslog.").live().redis(),
    Directive::new(Diagnostics, "syslog-socket", Kind::Path, "/dev/log", "The Unix datagram socket of syslog."),
    Directive::new(Diagnostics, "slowlog-log-slower-than", Kind::Number { min: -1, max: DAY_MS * 1_000 }, "10000",
        "Commands that take longer are kept in the slow log. 0 keeps all, -1 none.").unit("microseconds").live().redis(),
    Directive::new(Diagnostics, "slowlog-max-len", Kind::Number { min: 0, max: 1_000_000 }, "128",
        "Maximum number of entries in the slow log.").live().redis(),
    Directive::new(Diagnostics, "commandlog-request-larger-than", Kind::Number { min: -1, max: i64::MAX }, "1048576",
        "Requests of at least this size are kept for COMMANDLOG. -1 keeps none; 16384 or less slows the node.").unit("bytes").live(),
    Directive::new(Diagnostics, "commandlog-large-request-max-len", Kind::Number { min: 0, max: 1_000_000 }, "128",
        "Maximum number of entries in the log of large requests.").live(),
    Directive::new(Diagnostics, "commandlog-reply-larger-than", Kind::Number { min: -1, max: i64::MAX }, "1048576",
        "Commands with a reply of at least this size are kept for COMMANDLOG. -1 keeps none; 16384 or less slows the node.").unit("bytes").live(),
    Directive::new(Diagnostics, "commandlog-large-reply-max-len", Kind::Number { min: 0, max: 1_000_000 }, "128",
        "Maximum number of entries in the log of large replies.").live(),
    Directive::new(Diagnostics, "latency-monitor-threshold", Kind::Number { min: 0, max: DAY_MS }, "0",
        "Events that take at least this long are kept for LATENCY. 0 means none.").unit("milliseconds").live().redis(),
    Directive::new(Diagnostics, "hz", Kind::Number { min: 0, max: I32_MAX }, "10",
        "Accepted for compatibility with Redis, and has no effect. Background work such as expiry runs when \
         it is due. As in Redis, it is brought into the range from 1 to 500.").live().redis(),
    Directive::new(Diagnostics, "enable-debug-command", Kind::Enum(&["no", "local", "yes"]), "no",
        "Whether clients may run DEBUG. `local` allows only those on the same machine.").redis(),
];
