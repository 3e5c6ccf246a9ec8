//! Calls each command once with trivial arguments, on a new connection: the reply type or error text must
//! match the reference's. Commands for what HyperCache automates must be refused, naming the alternative.

use super::facts::Row;
use crate::differential::link::{Link, Words};
use crate::differential::servers::{POLL, RedisProcess, START_TIMEOUT};
use crate::differential::value::Value;
use harness::ports::free_ports;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

/// Commands that administer what HyperCache automates, and what their errors name.
const REFUSED: &[(&str, &str)] = &[
    ("cluster|addslots", "'hypercache cluster status'"),
    ("cluster|addslotsrange", "'hypercache cluster status'"),
    ("cluster|bumpepoch", "'hypercache cluster status'"),
    ("cluster|cancelslotmigrations", "'hypercache cluster status'"),
    ("cluster|delslots", "'hypercache cluster status'"),
    ("cluster|delslotsrange", "'hypercache cluster status'"),
    ("cluster|failover", "'hypercache cluster leave'"),
    ("cluster|flushslot", "'hypercache cluster status'"),
    ("cluster|flushslots", "'hypercache cluster status'"),
    ("cluster|forget", "'hypercache cluster forget'"),
    ("cluster|getslotmigrations", "'hypercache cluster status'"),
    ("cluster|meet", "'join'"),
    ("cluster|migrateslots", "'hypercache cluster status'"),
    ("cluster|migration", "'hypercache cluster status'"),
    ("cluster|replicate", "'replication-factor'"),
    ("cluster|reset", "'hypercache cluster leave'"),
    ("cluster|set-config-epoch", "'hypercache cluster status'"),
    ("cluster|setslot", "'hypercache cluster status'"),
    ("cluster|syncslots", "'hypercache cluster status'"),
    ("failover", "'hypercache cluster leave'"),
    ("migrate", "DUMP and RESTORE"),
    ("module|load", "COMMAND LIST"),
    ("module|loadex", "COMMAND LIST"),
    ("module|unload", "COMMAND LIST"),
    ("psync", "REPLCONF capa eof"),
    ("sync", "REPLCONF capa eof"),
    ("trimslots", "'hypercache cluster status'"),
];

/// Groups of COMMAND DOCS that have no rows here, and what their errors say. The reference's only module is
/// that of vector sets.
const ABSENT: &[(&str, &str)] =
    &[("array", "arrays are not supported"), ("module", "vector sets are not supported")];

/// Arguments for commands that, with `1` for each argument, would stop the server or depend on its state.
const WORDS: &[(&str, &[&str])] = &[
    ("bgrewriteaof", &[]),
    ("bgsave", &["schedule"]),
    ("clusterscan", &["0"]),
    ("replicaof", &["no", "one"]),
    ("slaveof", &["no", "one"]),
    ("save", &[]),
    ("shutdown", &["abort"]),
];

/// What the error of a command has to name, if it is refused.
pub(super) fn refusal(name: &str, row: &Row) -> Option<&'static str> {
    let by_name = REFUSED.iter().find(|(refused, _)| *refused == name);
    by_name.or_else(|| ABSENT.iter().find(|(group, _)| *group == row.group)).map(|(_, advice)| *advice)
}

/// Whether a command belongs to a type that HyperCache lacks.
pub(super) fn is_absent(row: &Row) -> bool {
    ABSENT.iter().any(|(group, _)| *group == row.group)
}

/// The servers that are called.
pub(super) struct Calls {
    /// Redis or Valkey.
    pub(super) reference: RedisProcess,
    /// The same as a node of a cluster, for the commands that it refuses otherwise.
    in_cluster: RedisProcess,
    ours: SocketAddr,
}

impl Calls {
    /// Starts a reference.
    pub(super) fn start(program: &Path, ours: SocketAddr) -> harness::Result<Calls> {
        let reference = RedisProcess::start(program, &["--appendonly", "yes"])?;
        // By default its bus takes the port 10,000 above, which any client connection may be using.
        let [bus_port] = free_ports(1)?[..] else { return Err("one port was asked for".into()) };
        let as_cluster = ["--cluster-enabled", "yes", "--cluster-port", &bus_port.to_string()];
        let in_cluster = RedisProcess::start(program, &as_cluster)?;
        let mut link = Link::connect(in_cluster.address)?;
        link.ask(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"])?;
        let started = Instant::now();
        while let Value::Error(error) = link.ask(&["GET", "key"])? {
            if started.elapsed() > START_TIMEOUT {
                return Err(format!("{}: {}", program.display(), error.escape_ascii()).into());
            }
            std::thread::sleep(POLL);
        }
        Ok(Calls { reference, in_cluster, ours })
    }

    /// Calls the command; the error says what is wrong.
    pub(super) fn compare(&self, name: &str, row: &Row) -> Result<(), String> {
        // A container without a subcommand is not a command, except COMMAND.
        if row.is_container && name != "command" {
            return Ok(());
        }
        let words = words(name, row.arity);
        let ours = call(self.ours, &words)?;
        if let Some(advice) = refusal(name, row) {
            let text = ours.error().map(|text| String::from_utf8_lossy(text).into_owned());
            return match text {
                Some(text) if text.contains(advice) => Ok(()),
                _ => Err(format!("answers {ours}, which names no {advice}")),
            };
        }
        let is_of_cluster =
            name.starts_with("cluster") || ["asking", "readonly", "readwrite"].contains(&name);
        let theirs =
            call(if is_of_cluster { self.in_cluster.address } else { self.reference.address }, &words)?;
        let is_same = match (theirs.error(), ours.error()) {
            (Some(theirs), Some(ours)) => theirs == ours,
            (None, None) => theirs.kind() == ours.kind(),
            _ => false,
        };
        if is_same { Ok(()) } else { Err(format!("the reference answers {theirs}, HyperCache {ours}")) }
    }
}

/// The name, followed by `1` for each required argument.
fn words(name: &str, arity: i64) -> Words {
    let mut words: Words = name.split('|').map(|word| word.as_bytes().to_vec()).collect();
    match WORDS.iter().find(|(other, _)| *other == name) {
        Some((_, further)) => words.extend(further.iter().map(|word| word.as_bytes().to_vec())),
        None => words.resize(words.len().max(arity.unsigned_abs() as usize), b"1".to_vec()),
    }
    words
}

/// Sends one command to an empty server, in RESP3, which has more types to tell apart.
fn call(address: SocketAddr, words: &Words) -> Result<Value, String> {
    let asked = Link::connect(address).and_then(|mut link| {
        link.ask(&["FLUSHALL"])?;
        link.ask(&["HELLO", "3"])?;
        link.ask(words)
    });
    asked.map_err(|error| format!("{} of {address}: {error}", String::from_utf8_lossy(&words.concat())))
}
