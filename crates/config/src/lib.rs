//! Configuration: from one table of directives to a typed [`Config`], reporting each error with its source.
//!
//! Sources, each overriding the one before: defaults, a file, `HYPERCACHE_*` variables, flags. Loading
//! reads them all before any port opens, so that a user can fix all errors in one round. Settings that can
//! change at run time are not fields of [`Config`] but getters of [`Directives`].
//!
//! Must not know sockets or the node.

pub mod acl_file;
mod advertise;
mod bind;
mod convert;
mod dialect;
mod document;
mod io_threads;
mod limits;
mod live;
mod origins;
mod redis_conf;
pub mod redis_names;
pub mod redis_only;
mod relations;
mod rewrite;
pub mod s3;
mod save_points;
pub mod schedule;
mod source;
mod stores;
mod table;
mod text_file;
mod value;
mod warnings;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use advertise::is_local_address;
pub use bind::BindAddress;
pub use convert::convert;
pub use document::{markdown, toml_document};
pub use limits::{BufferLimit, BufferLimits};
pub use live::{Directives, SetError};
pub use redis_conf::split as split_words;
pub use save_points::{SavePoint, SavePoints};
pub use source::{Mistake, Place, Settings};
pub use table::{DIRECTIVES, Directive, Section};
pub use value::{HostPort, Kind, NAME_LEN_MAX, Refusal, Secret, Value};

use table::index_of;

/// Number of databases that SELECT can choose unless the directive `databases` is set.
pub const DATABASES: u16 = 16;

/// What a witness is started with, whatever file and environment say for nodes with data.
pub const WITNESS_FLAGS: &[(&str, &str)] = &[
    ("port", "0"),
    ("tls-port", "0"),
    ("shard-port", "-1"),
    ("io-threads", "1"),
    ("appendonly", "no"),
    ("save", ""),
    ("unixsocket", ""),
];

/// When a write is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// Once every in-sync replica has it.
    Insync,
    /// At once.
    Primary,
}

/// When the log is synced to the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fsync {
    /// Before a write is acknowledged.
    Always,
    /// Once a second.
    EverySecond,
    /// When the operating system flushes it.
    No,
}

/// How the threads that serve RESP connections wait for the network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IoBackend {
    /// The first of the others that works here.
    Auto,
    /// io_uring, or an error.
    Uring,
    /// epoll.
    Epoll,
    /// The portable event loop.
    Mio,
}

/// What TLS connections are made with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsFiles {
    /// Certificates of this node, its own first.
    pub certificates: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CAs for client certificates; `None` if clients are not asked for one.
    pub authorities: Option<PathBuf>,
    /// Whether clients without a certificate are let in.
    pub admits_anyone: bool,
}

/// What a server needs to start. Fields are named as their directives, durations without the unit.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of this node, never empty.
    pub node_id: String,
    /// Directory of this node's files.
    pub dir: PathBuf,
    /// Threads that run commands, at least 1.
    pub io_threads: usize,
    /// How they wait for the network.
    pub io_backend: IoBackend,
    /// Address that all ports listen on; see also [`Directives::further_addresses`].
    pub bind: IpAddr,
    /// RESP port; 0 for any free one, or for none if there is one for TLS.
    pub port: u16,
    /// RESP port for TLS, if any.
    pub tls_port: Option<u16>,
    /// HTTP port for TLS, if any.
    pub https_port: Option<u16>,
    /// Certificates of these two; `None` without them.
    pub tls: Option<TlsFiles>,
    /// HTTP port; 0 for any free one.
    pub http_port: u16,
    /// Gossip port; 0 for any free one.
    pub gossip_port: u16,
    /// Address advertised to others, if one was given; see [`Config::advertised_address`].
    pub advertise_address: Option<IpAddr>,
    /// Whether listening beyond loopback without secrets was allowed by name.
    pub allow_insecure_bind: bool,
    /// Whether the users of this configuration become those of the cluster.
    pub reset_users: bool,
    /// Members of the cluster to join.
    pub join: Vec<HostPort>,
    /// What the nodes of a cluster share; empty is none.
    pub cluster_secret: Secret,
    /// Whether links between nodes have to be encrypted.
    pub tls_cluster: bool,
    /// Number of partitions, a power of two.
    pub partitions: u16,
    /// Copies of every partition.
    pub replication_factor: u8,
    /// When a write is acknowledged.
    pub acks: Acks,
    /// Failure domain; empty is none.
    pub zone: String,
    /// Share of the partitions; 0 for a witness.
    pub weight: u32,
    /// Longest a forwarded request may take.
    pub forward_timeout: Duration,
    /// Length of a primary's lease.
    pub lease: Duration,
    /// How often a lease is renewed.
    pub lease_renew: Duration,
    /// Wait beyond the end of a lease.
    pub failover_margin: Duration,
    /// Heartbeat of the Raft leader.
    pub raft_heartbeat: Duration,
    /// Shortest silence before an election.
    pub raft_election_min: Duration,
    /// Longest silence before an election.
    pub raft_election_max: Duration,
    /// How often membership updates are gossiped.
    pub gossip_interval: Duration,
    /// How often a member is probed.
    pub gossip_probe_interval: Duration,
    /// How long a direct probe may take.
    pub gossip_probe_timeout: Duration,
    /// How long a member stays suspect.
    pub gossip_suspicion: Duration,
    /// Largest HTTP body, in bytes.
    pub http_max_body: usize,
    /// Whether writes go to the append-only log.
    pub appendonly: bool,
    /// Whether data stays in small pages.
    pub disable_thp: bool,
    /// When the append-only log is synced.
    pub appendfsync: Fsync,
    /// Directory of log and snapshots, within `dir`.
    pub appenddirname: String,
    /// The file that was read, for INFO.
    pub config_file: Option<PathBuf>,
    /// Every directive as text, and the live ones.
    pub directives: Arc<Directives>,
}

/// A valid configuration, with its warnings.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The configuration.
    pub config: Config,
    /// To be logged at start.
    pub warnings: Vec<String>,
}

/// The result of checking a file alone.
#[derive(Clone, Debug)]
pub struct Checked {
    /// How many directives the file sets.
    pub directives: usize,
    /// Every mistake, in the order of the file.
    pub mistakes: Vec<Mistake>,
}

/// Loads the configuration from flags (name and value), environment and the file that either of them names.
pub fn load(
    flags: &[(String, String)],
    environment: &BTreeMap<String, String>,
) -> Result<Loaded, Vec<Mistake>> {
    // The file is named by a source that takes precedence over it, so those are read once only to find it.
    let mut finder = Settings::default();
    let mut mistakes = Vec::new();
    finder.apply_environment(environment, &mut mistakes);
    finder.apply_flags(flags, &mut mistakes);
    mistakes.clear();

    let mut settings = Settings::default();
    if let Some(path) = finder.config_file() {
        settings.apply_file(&path, &mut mistakes);
    }
    let mut warnings = settings.apply_environment(environment, &mut mistakes);
    settings.apply_flags(flags, &mut mistakes);
    redis_conf::resolve_paths(&mut settings);
    mistakes.extend(relations::contradictions(&settings));
    mistakes.extend(relations::wrong_users(&settings));
    if !mistakes.is_empty() {
        return Err(mistakes);
    }
    warnings.extend(warnings::of_sources(&settings));
    let config = Config::from_settings(settings);
    warnings.extend(warnings::all(&config));
    Ok(Loaded { config, warnings })
}

/// Checks the file at `path` alone, over the defaults.
pub fn check_file(path: &Path) -> Checked {
    let mut settings = Settings::default();
    let mut mistakes = Vec::new();
    let directives = settings.apply_file(path, &mut mistakes);
    redis_conf::resolve_paths(&mut settings);
    finish_check(&settings, directives, mistakes)
}

/// Checks TOML `text` alone, over the defaults, as if it came from `path`.
pub fn check_text(path: &Path, text: &str) -> Checked {
    let mut settings = Settings::default();
    let mut mistakes = Vec::new();
    let directives = settings.apply_toml(path, text, &mut mistakes);
    finish_check(&settings, directives, mistakes)
}

fn finish_check(settings: &Settings, directives: usize, mut mistakes: Vec<Mistake>) -> Checked {
    mistakes.extend(relations::contradictions(settings));
    mistakes.extend(relations::wrong_users(settings));
    mistakes.sort_by_key(|mistake| match mistake.place {
        Place::File { line, column, .. } => (line, column),
        _ => (usize::MAX, 0),
    });
    Checked { directives, mistakes }
}

/// The `HYPERCACHE_*` variables of this process; a value that is not UTF-8 is reported as a mistake.
pub fn process_environment() -> Result<BTreeMap<String, String>, Vec<Mistake>> {
    let mut variables = BTreeMap::new();
    let mut mistakes = Vec::new();
    for (name, value) in std::env::vars_os() {
        let Some(name) = name.to_str().filter(|name| name.starts_with("HYPERCACHE_")) else { continue };
        match value.into_string() {
            Ok(value) => {
                variables.insert(name.to_string(), value);
            }
            Err(_) => mistakes.push(Mistake {
                place: Place::Environment(name.to_string()),
                text: "the value is not UTF-8".to_string(),
            }),
        }
    }
    if mistakes.is_empty() { Ok(variables) } else { Err(mistakes) }
}

/// The password for client commands: `HYPERCACHE_REQUIREPASS`, or the file `HYPERCACHE_REQUIREPASS_FILE`.
pub fn password_from_environment() -> Result<Option<String>, Mistake> {
    let mut variables = process_environment().map_err(|mut mistakes| mistakes.remove(0))?;
    variables.retain(|name, _| name.starts_with("HYPERCACHE_REQUIREPASS"));
    let mut settings = Settings::default();
    let mut mistakes = Vec::new();
    settings.apply_environment(&variables, &mut mistakes);
    let password = settings.secret(const { index_of("requirepass") });
    mistakes.pop().map_or_else(|| Ok((!password.is_empty()).then(|| password.expose().to_owned())), Err)
}

impl Config {
    /// The defaults with `flags` applied, without file or environment; for tests and embedding.
    pub fn with(flags: &[(&str, &str)]) -> Result<Config, Vec<Mistake>> {
        let flags: Vec<_> = flags.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        load(&flags, &BTreeMap::new()).map(|loaded| loaded.config)
    }

    /// Makes a witness of a configuration loaded with [`WITNESS_FLAGS`]; it needs a seed to join.
    pub fn into_witness(mut self) -> Result<Config, Mistake> {
        if self.join.is_empty() {
            let text = "a witness needs --join HOST:GOSSIP_PORT: it joins a cluster and never creates one";
            return Err(Mistake { place: Place::Flag("join".to_owned()), text: text.to_owned() });
        }
        if self.directives.get(["node-id"]).iter().all(|(_, name)| name.is_empty()) {
            self.node_id = default_node_id(self.http_port);
        }
        self.weight = 0;
        Ok(self)
    }

    /// Whether this node only votes.
    pub fn is_witness(&self) -> bool {
        self.weight == 0
    }

    /// Whether the ports can be reached from other machines.
    pub fn is_exposed(&self) -> bool {
        relations::is_exposed(self.bind)
            || self.directives.further_addresses().iter().any(|it| relations::is_exposed(it.ip))
    }

    /// The address advertised to other nodes and clients: advertise-address, else bind, else, if bind is
    /// unspecified, the address of the default route or of the first interface, else loopback.
    pub fn advertised_address(&self) -> IpAddr {
        if let Some(address) = self.advertise_address {
            return address;
        }
        if !self.bind.is_unspecified() {
            return self.bind;
        }
        advertise::candidates(self.bind).first().copied().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }

    fn from_settings(settings: Settings) -> Config {
        let number = |index| settings.number(index);
        let millis = |index| Duration::from_millis(number(index).unsigned_abs());
        let port = |index| u16::try_from(number(index)).expect("the table's range of a port is that of u16");
        let name = |index| match settings.value(index) {
            Value::Name(name) => name.clone(),
            other => unreachable!("not a name: {other:?}"),
        };
        let address = |index| address(settings.value(index));
        let some_port = |index| Some(port(index)).filter(|port| *port != 0);
        let resp_port = port(const { index_of("port") });
        let tls_port = some_port(const { index_of("tls-port") });
        let https_port = some_port(const { index_of("https-port") });
        Config {
            node_id: Some(name(const { index_of("node-id") }))
                .filter(|name| !name.is_empty())
                .unwrap_or_else(|| default_node_id(naming_port(&settings))),
            dir: match settings.value(const { index_of("dir") }) {
                Value::Path(path) => path.clone(),
                other => unreachable!("dir is {other:?}"),
            },
            io_threads: io_threads(&settings),
            io_backend: io_backend(&settings),
            bind: bind::addresses(settings.value(const { index_of("bind") }))[0].ip,
            port: resp_port,
            tls_port,
            https_port,
            tls: (tls_port.is_some() || https_port.is_some()).then(|| tls_files(&settings)),
            http_port: port(const { index_of("http-port") }),
            gossip_port: port(const { index_of("gossip-port") }),
            advertise_address: address(const { index_of("advertise-address") }),
            allow_insecure_bind: settings.value(const { index_of("allow-insecure-bind") })
                == &Value::Bool(true),
            reset_users: settings.value(const { index_of("reset-users") }) == &Value::Bool(true),
            join: match settings.value(const { index_of("join") }) {
                Value::HostPorts(seeds) => seeds.clone(),
                other => unreachable!("join is {other:?}"),
            },
            cluster_secret: settings.secret(const { index_of("cluster-secret") }).clone(),
            tls_cluster: settings.value(const { index_of("tls-cluster") }) == &Value::Bool(true),
            partitions: u16::try_from(number(const { index_of("partitions") })).expect("at most 16384"),
            replication_factor: u8::try_from(number(const { index_of("replication-factor") }))
                .expect("at most 7"),
            acks: acks(&settings),
            zone: name(const { index_of("zone") }),
            weight: u32::try_from(number(const { index_of("weight") })).expect("at most 1000"),
            forward_timeout: millis(const { index_of("forward-timeout-ms") }),
            lease: millis(const { index_of("lease-ms") }),
            lease_renew: millis(const { index_of("lease-renew-ms") }),
            failover_margin: millis(const { index_of("failover-margin-ms") }),
            raft_heartbeat: millis(const { index_of("raft-heartbeat-ms") }),
            raft_election_min: millis(const { index_of("raft-election-min-ms") }),
            raft_election_max: millis(const { index_of("raft-election-max-ms") }),
            gossip_interval: millis(const { index_of("gossip-interval-ms") }),
            gossip_probe_interval: millis(const { index_of("gossip-probe-interval-ms") }),
            gossip_probe_timeout: millis(const { index_of("gossip-probe-timeout-ms") }),
            gossip_suspicion: millis(const { index_of("gossip-suspicion-ms") }),
            http_max_body: usize::try_from(settings.value(const { index_of("http-max-body") }).bits())
                .expect("at most 1gb"),
            disable_thp: settings.value(const { index_of("disable-thp") }) == &Value::Bool(true),
            appendonly: settings.value(const { index_of("appendonly") }) == &Value::Bool(true),
            appendfsync: appendfsync(&settings),
            appenddirname: name(const { index_of("appenddirname") }),
            config_file: settings.config_file(),
            directives: Arc::new(Directives::new(settings)),
        }
    }
}

/// `None` for a host name, which the server resolves.
fn address(value: &Value) -> Option<IpAddr> {
    match value {
        Value::Address(address) => *address,
        Value::Name(name) => name.eq_ignore_ascii_case("localhost").then_some(Ipv4Addr::LOCALHOST.into()),
        other => unreachable!("not an address: {other:?}"),
    }
}

fn acks(settings: &Settings) -> Acks {
    match settings.value(const { index_of("acks") }) {
        Value::Word("primary") => Acks::Primary,
        _ => Acks::Insync,
    }
}

fn io_backend(settings: &Settings) -> IoBackend {
    match settings.value(const { index_of("io-backend") }) {
        Value::Word("uring") => IoBackend::Uring,
        Value::Word("epoll") => IoBackend::Epoll,
        Value::Word("mio") => IoBackend::Mio,
        _ => IoBackend::Auto,
    }
}

fn tls_files(settings: &Settings) -> TlsFiles {
    let path = |index| match settings.value(index) {
        Value::Path(path) => path.clone(),
        other => unreachable!("not a path: {other:?}"),
    };
    let asked = settings.value(const { index_of("tls-auth-clients") });
    TlsFiles {
        certificates: path(const { index_of("tls-cert-file") }),
        key: path(const { index_of("tls-key-file") }),
        authorities: (asked != &Value::Word("no")).then(|| path(const { index_of("tls-ca-cert-file") })),
        admits_anyone: asked != &Value::Word("yes"),
    }
}

fn appendfsync(settings: &Settings) -> Fsync {
    match settings.value(const { index_of("appendfsync") }) {
        Value::Word("always") => Fsync::Always,
        Value::Word("no") => Fsync::No,
        _ => Fsync::EverySecond,
    }
}

fn io_threads(settings: &Settings) -> usize {
    match settings.value(const { index_of("io-threads") }) {
        Value::Threads(Some(threads)) => usize::try_from(*threads).expect("the table's range is 1 to 64"),
        _ => io_threads::auto(settings.value(const { index_of("maxmemory") }).bits()),
    }
}

/// The port in the default name: that of Redis clients, or the HTTP port if they have only a Unix socket.
fn naming_port(settings: &Settings) -> u16 {
    let http = settings.path(const { index_of("unixsocket") }).map(|_| const { index_of("http-port") });
    let ports = const { [index_of("port"), index_of("tls-port")] }.into_iter().chain(http);
    ports.filter_map(|index| u16::try_from(settings.number(index)).ok()).find(|port| *port != 0).unwrap_or(0)
}

/// Host name, dash, port: unique on a network, and the same after a restart unless the port is "any".
fn default_node_id(port: u16) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let host: String =
        host.chars().filter(|c| c.is_ascii_alphanumeric() || "-_.".contains(*c)).take(48).collect();
    let host = if host.is_empty() { "node".to_string() } else { host };
    let suffix = if port == 0 { std::process::id() } else { u32::from(port) };
    format!("{host}-{suffix}")
}
