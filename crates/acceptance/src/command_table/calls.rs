//! Calls each command once with trivial arguments, on a new connection: the reply type or error text must
//! match redis-server's. Commands for what HyperCache automates must be refused, naming the alternative.

use super::facts::Row;
use crate::differential::link::{Link, Words};
use crate::differential::value::Value;
use std::net::SocketAddr;

/// Commands that administer what HyperCache automates, and what their errors name.
const REFUSED: &[(&str, &str)] = &[
    ("cluster|addslots", "'hypercache cluster status'"),
    ("cluster|addslotsrange", "'hypercache cluster status'"),
    ("cluster|bumpepoch", "'hypercache cluster status'"),
    ("cluster|delslots", "'hypercache cluster status'"),
    ("cluster|delslotsrange", "'hypercache cluster status'"),
    ("cluster|failover", "'hypercache cluster leave'"),
    ("cluster|flushslots", "'hypercache cluster status'"),
    ("cluster|forget", "'hypercache cluster forget'"),
    ("cluster|meet", "'join'"),
    ("cluster|replicate", "'replication-factor'"),
    ("cluster|reset", "'hypercache cluster leave'"),
    ("cluster|set-config-epoch", "'hypercache cluster status'"),
    ("cluster|setslot", "'hypercache cluster status'"),
    ("failover", "'hypercache cluster leave'"),
    ("migrate", "DUMP and RESTORE"),
    ("module|load", "COMMAND LIST"),
    ("module|loadex", "COMMAND LIST"),
    ("module|unload", "COMMAND LIST"),
    ("psync", "'join'"),
    ("replconf", "'join'"),
    ("replicaof", "'replication-factor'"),
    ("slaveof", "'replication-factor'"),
    ("sync", "'join'"),
];

/// Arguments for commands that, with `1` for each argument, would stop the server or depend on its state.
const WORDS: &[(&str, &[&str])] =
    &[("bgrewriteaof", &[]), ("bgsave", &["schedule"]), ("save", &[]), ("shutdown", &["abort"])];

/// What a command has to do.
pub(super) enum Expected {
    /// Answer as redis-server does.
    Answered,
    /// Refuse, and name this.
    Refused(&'static str),
}

/// The servers that are called.
pub(super) struct Calls {
    /// redis-server.
    pub(super) redis: SocketAddr,
    /// redis-server as a node of a Redis Cluster, for the commands that it refuses otherwise.
    pub(super) redis_cluster: SocketAddr,
    /// HyperCache.
    pub(super) ours: SocketAddr,
}

impl Calls {
    /// What is expected of a command.
    pub(super) fn expected(&self, name: &str) -> Expected {
        let row = REFUSED.iter().find(|(refused, _)| *refused == name);
        row.map_or(Expected::Answered, |(_, advice)| Expected::Refused(advice))
    }

    /// Calls the command; the error says what is wrong.
    pub(super) fn compare(&mut self, name: &str, row: &Row) -> Result<(), String> {
        // A container without a subcommand is not a command, except COMMAND.
        if row.is_container && name != "command" {
            return Ok(());
        }
        let words = words(name, row.arity);
        let ours = call(self.ours, &words)?;
        if let Expected::Refused(advice) = self.expected(name) {
            let text = ours.error().map(|text| String::from_utf8_lossy(text).into_owned());
            return match text {
                Some(text) if text.contains(advice) => Ok(()),
                _ => Err(format!("answers {ours}, which names no {advice}")),
            };
        }
        let is_of_cluster =
            name.starts_with("cluster|") || ["asking", "readonly", "readwrite"].contains(&name);
        let theirs = call(if is_of_cluster { self.redis_cluster } else { self.redis }, &words)?;
        let is_same = match (theirs.error(), ours.error()) {
            (Some(theirs), Some(ours)) => theirs == ours,
            (None, None) => theirs.kind() == ours.kind(),
            _ => false,
        };
        if is_same { Ok(()) } else { Err(format!("redis-server answers {theirs}, HyperCache {ours}")) }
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
