//! Two-key commands with a known result, and keys with a chosen primary, for scenarios that check the
//! atomicity of commands across nodes.
//!
//! Commands are written as text with spaces between arguments, so scripts here have no spaces.

use crate::Result;
use crate::cluster::NodeAddress;
use crate::placement::keys_by_primary;
use crate::resp_client::{Reply, RespClient, encode};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Two hash tags for each node, whose keys have that node as their primary.
pub struct Tags(Vec<Vec<String>>);

impl Tags {
    /// Finds them in a settled cluster.
    pub fn find(nodes: &[NodeAddress]) -> Result<Tags> {
        let tags = nodes.iter().map(|node| Ok(keys_by_primary(node, &node.name, 2)?.there));
        Ok(Tags(tags.collect::<Result<_>>()?))
    }

    /// A key that was never used, with node number `primary` (modulo the number of nodes) as its primary.
    pub fn key(&self, primary: usize) -> String {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        let (serial, tags) = (SERIAL.fetch_add(1, Relaxed), &self.0[primary % self.0.len()]);
        format!("key:{serial}{{{}}}", tags[serial as usize % tags.len()])
    }
}

/// Writes commands in one piece without waiting for replies.
pub fn send(client: &mut RespClient, commands: &[impl AsRef<str>]) -> Result<()> {
    let mut request = Vec::new();
    for command in commands {
        encode(&command.as_ref().split(' ').collect::<Vec<_>>(), &mut request);
    }
    Ok(client.send(&request)?)
}

/// Sends commands in one piece and returns their replies.
pub fn pipeline(client: &mut RespClient, commands: &[impl AsRef<str>]) -> Result<Vec<Reply>> {
    send(client, commands)?;
    commands.iter().map(|_| Ok(client.receive()?)).collect()
}

/// Sends commands that must all succeed, and returns the last reply.
pub fn execute(client: &mut RespClient, commands: &[impl AsRef<str>]) -> Result<Reply> {
    let mut replies = pipeline(client, commands)?;
    match first_error(&replies) {
        Some(error) => Err(format!("unexpected error reply: {error}").into()),
        None => Ok(replies.pop().ok_or("no command was given")?),
    }
}

/// The first error among replies, those inside the reply to EXEC included.
pub fn first_error(replies: &[Reply]) -> Option<&str> {
    replies.iter().find_map(|reply| match reply {
        Reply::Error(text) => Some(text.as_str()),
        Reply::Array(inner) => first_error(inner),
        _ => None,
    })
}

/// A reply as short text, for comparing and for messages.
pub fn show(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Nil => "nil".to_owned(),
        Reply::Array(inner) => format!("[{}]", inner.iter().map(show).collect::<Vec<_>>().join(" ")),
    }
}

/// A request over the keys `$a` and `$b`.
pub struct Case {
    /// Its name in reports.
    pub name: &'static str,
    /// Whether Redis refuses it at `maxmemory`.
    pub needs_memory: bool,
    setup: &'static [&'static str],
    request: &'static [&'static str],
    /// The last reply to the request.
    reply: &'static str,
    /// Single-key commands that show the state, and what they answer after the request.
    reads: [&'static str; 2],
    after: &'static str,
}

const STRINGS: Case = Case {
    name: "",
    needs_memory: true,
    setup: &["SET $a 1", "SET $b 2"],
    request: &[],
    reply: "OK",
    reads: ["GET $a", "GET $b"],
    after: "[1 2]",
};
const SETS: Case = Case { setup: &["SADD $a x", "SADD $b y"], reads: ["SCARD $a", "SCARD $b"], ..STRINGS };

/// One request of each kind.
pub const CASES: &[Case] = &[
    Case { name: "MGET", needs_memory: false, request: &["MGET $a $b"], reply: "[1 2]", ..STRINGS },
    Case { name: "EXISTS", needs_memory: false, request: &["EXISTS $a $b"], reply: "2", ..STRINGS },
    Case { name: "MSET", request: &["MSET $a 3 $b 4"], after: "[3 4]", ..STRINGS },
    Case {
        name: "DEL",
        needs_memory: false,
        request: &["DEL $a $b"],
        reply: "2",
        after: "[nil nil]",
        ..STRINGS
    },
    Case {
        name: "MULTI",
        request: &["MULTI", "DECR $a", "INCR $b", "EXEC"],
        reply: "[0 3]",
        after: "[0 3]",
        ..STRINGS
    },
    Case {
        name: "EVAL",
        request: &["EVAL redis.call('decr',KEYS[1]);return(redis.call('incr',KEYS[2])) 2 $a $b"],
        reply: "3",
        after: "[0 3]",
        ..STRINGS
    },
    Case {
        name: "EVAL with an undeclared key",
        request: &["EVAL redis.call('decr',KEYS[1]);return(redis.call('incr',ARGV[1])) 1 $a $b"],
        reply: "3",
        after: "[0 3]",
        ..STRINGS
    },
    Case { name: "MSETNX", setup: &["DEL $a"], request: &["MSETNX $a 1 $b 2"], reply: "1", ..STRINGS },
    Case { name: "RENAME", needs_memory: false, request: &["RENAME $a $b"], after: "[nil 1]", ..STRINGS },
    Case { name: "COPY", request: &["COPY $a $b REPLACE"], reply: "1", after: "[1 1]", ..STRINGS },
    Case { name: "SUNIONSTORE", request: &["SUNIONSTORE $b $a $b"], reply: "2", after: "[1 2]", ..SETS },
    Case {
        name: "SMOVE",
        needs_memory: false,
        request: &["SMOVE $a $b x"],
        reply: "1",
        after: "[0 2]",
        ..SETS
    },
    Case {
        name: "LMOVE",
        needs_memory: true,
        setup: &["RPUSH $a x y"],
        request: &["LMOVE $a $b LEFT LEFT"],
        reply: "x",
        reads: ["LRANGE $a 0 -1", "LRANGE $b 0 -1"],
        after: "[[y] [x]]",
    },
];

/// The outcome of a request.
#[derive(PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The reply and the keys match a single Redis server.
    Executed,
    /// This error was answered, and the keys are unchanged.
    Refused(String),
    /// Anything else, described.
    Wrong(String),
}

/// A case whose keys are set up.
pub struct Prepared {
    /// The case.
    pub case: &'static Case,
    keys: [String; 2],
    before: String,
}

impl Prepared {
    /// Sets up `keys` as `$a` and `$b`.
    pub fn new(case: &'static Case, keys: [String; 2], client: &mut RespClient) -> Result<Prepared> {
        let prepared = Prepared { case, keys, before: String::new() };
        execute(client, &prepared.with_keys(case.setup))?;
        Ok(Prepared { before: prepared.state(client)?, ..prepared })
    }

    /// Sends the request and judges its outcome.
    pub fn run(&self, client: &mut RespClient) -> Result<Verdict> {
        let replies = pipeline(client, &self.with_keys(self.case.request))?;
        let (reply, state) = (replies.last().map(show).unwrap_or_default(), self.state(client)?);
        Ok(match first_error(&replies) {
            None if reply == self.case.reply && state == self.case.after => Verdict::Executed,
            Some(error) if state == self.before => Verdict::Refused(error.to_owned()),
            _ => Verdict::Wrong(format!("answered {reply}; the keys went from {} to {state}", self.before)),
        })
    }

    fn state(&self, client: &mut RespClient) -> Result<String> {
        let reads = self.with_keys(&self.case.reads).into_iter().map(|read| execute(client, &[read]));
        Ok(show(&Reply::Array(reads.collect::<Result<_>>()?)))
    }

    fn with_keys(&self, commands: &[&str]) -> Vec<String> {
        let [a, b] = &self.keys;
        commands.iter().map(|command| command.replace("$a", a).replace("$b", b)).collect()
    }
}
