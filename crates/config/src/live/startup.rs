//! Getters for the directives that shape the process when it starts.

use super::Directives;
use crate::table::index_of;
use crate::{BindAddress, Value, bind};
use commands::stores::definition::StoreLine;
use std::path::PathBuf;
use stdx::stores::{StoreDefinition, StoreRules};

impl Directives {
    /// How many directives the configuration file and its includes set.
    pub fn count_in_file(&self) -> usize {
        self.configured.notes.directives_in_file
    }

    /// The addresses for Redis clients besides [`Config::bind`](crate::Config::bind).
    pub fn further_addresses(&self) -> Vec<BindAddress> {
        bind::addresses(self.configured.value(const { index_of("bind") })).split_off(1)
    }

    /// Whether the node may choose another port than that of this directive.
    pub fn may_choose_port(&self, name: &str) -> bool {
        crate::table::find(name).is_some_and(|index| self.configured.may_choose_port(index))
    }

    /// The port for cluster clients, if there is one; 0 for any free port, until that is bound.
    pub fn shard_port(&self) -> Option<u16> {
        u16::try_from(self.number(const { index_of("shard-port") })).ok()
    }

    /// The shard port as cluster clients reach it.
    pub fn advertised_shard_port(&self) -> Option<u16> {
        let mapped = u16::try_from(self.number(const { index_of("advertise-shard-port") })).ok();
        self.shard_port().map(|own| mapped.filter(|port| *port != 0).unwrap_or(own))
    }

    /// The command names and databases that the node offers. Fails for settings that were not checked.
    pub fn dialect(&self) -> Result<commands::dialect::Dialect, String> {
        crate::dialect::of(&self.configured)
    }

    /// The stores that the node creates when it starts. Fails for settings that were not checked.
    pub fn stores(&self) -> Result<Vec<StoreDefinition>, String> {
        Ok(self.store_lines()?.iter().map(|line| line.over(StoreRules::default())).collect())
    }

    /// Like [`Directives::stores`], with only the rules that the configuration names.
    pub fn store_lines(&self) -> Result<Vec<StoreLine>, String> {
        crate::stores::of(&self.configured)
    }

    /// The name of Redis's RDB file, if any.
    pub fn dbfilename(&self) -> Option<PathBuf> {
        self.configured.path(const { index_of("dbfilename") })
    }

    /// The base name of Redis's append-only files, if any.
    pub fn appendfilename(&self) -> Option<PathBuf> {
        self.configured.path(const { index_of("appendfilename") })
    }

    /// Whether those may end within a command or a transaction.
    pub fn aof_load_truncated(&self) -> bool {
        self.number(const { index_of("aof-load-truncated") }) != 0
    }

    /// Whether Redis's snapshot is loaded without the keys that this server cannot hold.
    pub fn skip_unsupported_keys(&self) -> bool {
        self.number(const { index_of("skip-unsupported-keys") }) != 0
    }

    /// Whether nodes without a cluster secret are accepted too.
    pub fn cluster_secret_optional(&self) -> bool {
        self.number(const { index_of("cluster-secret-optional") }) != 0
    }

    /// Whether the plain HTTP port serves more than health checks and links.
    pub fn http_plaintext(&self) -> bool {
        match self.configured.value(const { index_of("http-plaintext") }) {
            // Without tls-cluster that port carries all data in plain text anyway.
            Value::Word("auto") => {
                !self.has_only_tls_ports() || self.number(const { index_of("tls-cluster") }) == 0
            }
            word => *word == Value::Word("yes"),
        }
    }

    /// Whether a node that looks TLS-only serves plain HTTP without having been told to.
    pub(crate) fn has_unexpected_plaintext(&self) -> bool {
        let is_auto = *self.configured.value(const { index_of("http-plaintext") }) == Value::Word("auto");
        is_auto && self.has_only_tls_ports() && self.http_plaintext()
    }

    fn has_only_tls_ports(&self) -> bool {
        const PORTS: [usize; 3] = [index_of("port"), index_of("tls-port"), index_of("https-port")];
        PORTS.map(|index| self.configured.number(index) != 0) == [false, true, true]
    }

    /// Whether the HTTP API marks stored JSON values.
    pub fn http_json_mark(&self) -> bool {
        self.number(const { index_of("http-json-mark") }) != 0
    }

    /// The origins whose web pages may use the HTTP API.
    pub fn http_cors_origins(&self) -> Vec<String> {
        let origins = self.configured.value(const { index_of(crate::origins::NAME) }).to_string();
        origins.split_whitespace().map(str::to_owned).collect()
    }

    /// Connections that may wait to be accepted.
    pub fn tcp_backlog(&self) -> i32 {
        i32::try_from(self.number(const { index_of("tcp-backlog") })).expect("the table's range fits i32")
    }

    /// The Unix socket for Redis clients, if any.
    pub fn unixsocket(&self) -> Option<PathBuf> {
        self.configured.path(const { index_of("unixsocket") })
    }

    /// Its permission bits; `None` leaves them to the umask.
    pub fn unixsocketperm(&self) -> Option<u32> {
        let digits = self.number(const { index_of("unixsocketperm") }).to_string();
        u32::from_str_radix(&digits, 8).ok().filter(|mode| *mode != 0)
    }

    /// The file of the log; `None` is standard error.
    pub fn logfile(&self) -> Option<PathBuf> {
        self.configured.path(const { index_of("logfile") })
    }

    /// Where the log goes besides, if `syslog-enabled` is set.
    pub fn syslog(&self) -> Option<process::logging::Syslog> {
        let settings = self.read();
        (self.number(const { index_of("syslog-enabled") }) != 0).then(|| process::logging::Syslog {
            socket: self.configured.path(const { index_of("syslog-socket") }).unwrap_or_default(),
            ident: settings.value(const { index_of("syslog-ident") }).to_string(),
            facility: settings.value(const { index_of("syslog-facility") }).to_string(),
        })
    }

    /// The file for the process id, if any.
    pub fn pidfile(&self) -> Option<PathBuf> {
        self.configured.path(const { index_of("pidfile") })
    }

    /// Whether the node is to run in the background.
    pub fn daemonizes(&self, is_under_systemd: bool) -> bool {
        let is_supervised = match self.configured.value(const { index_of("supervised") }) {
            Value::Word("auto") => is_under_systemd,
            word => *word == Value::Word("systemd"),
        };
        self.number(const { index_of("daemonize") }) != 0 && !is_supervised
    }
}
