//! The target server. A snapshot's keys need no order, so they are loaded over several connections.
//!
//! Each connection has one batch of commands in flight. While it executes, the next connections are filled,
//! so one thread keeps all of them busy without a lock. A batch is kept until it is answered: commands that
//! failed temporarily are resent, and rejected ones are reported.

use super::address::Address;
use super::link::{Link, LinkError, arguments_of, error_in};
use super::stores::{Census, database_in};
use anyhow::{Context, Result, anyhow, bail};
use commands::attributes::Attributes;
use protocol::Value;
use rdb::{Part, options_for, payload_of, replay_parts};
pub(crate) use site::resp::encoded;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Write;
use std::thread::sleep;
use std::time::Duration;
use stdx::{Clock, Random};

/// A batch is sent when it reaches this many bytes or commands.
const BATCH_BYTES: usize = 256 * 1024;
pub(super) const BATCH_COMMANDS: usize = 1_000;
/// Larger values are sent in place, without being copied into a batch.
const COPIED_BYTES_MAX: usize = 64 * 1024;
/// Random keys tried to find one that a node of a Redis Cluster serves: enough for a thousand primaries.
const KEYS_TRIED_MAX: usize = 16_384;
/// Keys asked for to find out whether a node redirects.
const KEYS_PROBED: usize = 64;
/// How long a server may be unavailable, and the interval between retries.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of rejections that are listed; the others are only counted.
pub(super) const NAMED_MAX: usize = 100;
/// Bytes of a key or an error that are shown.
const SHOWN_BYTES_MAX: usize = 200;

const NO_CONNECTION: &str = "there is no connection to the target";

/// Errors that every further command would get as well, and advice for each.
const FATAL_ERRORS: &[(&str, &str)] = &[
    ("OOM", "it has too little memory: raise its maxmemory"),
    (
        "MOVED",
        "it redirects clients to other nodes: use its `port`, not its `shard-port`, with `redirect no`",
    ),
    ("NOAUTH", "it requires a password: use --requirepass"),
    ("NOPERM", "this user lacks the ACL permission"),
    ("READONLY", "it is a replica"),
    ("MISCONF", "it cannot write to its disk"),
];

/// What could not be imported.
#[derive(Default)]
pub(crate) struct Refusals {
    /// The number of rejections.
    pub(crate) count: u64,
    /// The first rejections, as report lines.
    pub(crate) named: Vec<String>,
    /// Keys that were left as they are. They are no rejections.
    pub(crate) existing: u64,
    pub(crate) keeps_existing: bool,
}

impl Refusals {
    /// Adds one: `what` is a key or the arguments of a command.
    pub(crate) fn add(&mut self, what: &[&[u8]], why: impl Display) {
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(refusal_line(what, why));
        }
    }
}

/// How a rejection is reported.
pub(super) fn refusal_line(what: &[&[u8]], why: impl Display) -> String {
    let shown = |word: &&[u8]| word.get(..SHOWN_BYTES_MAX).unwrap_or(word).escape_ascii().to_string();
    let what: Vec<_> = what.iter().map(shown).collect();
    format!("{}: {why:#}", what.join(" "))
}

/// A command that the server has answered with an error.
pub(crate) struct Failed {
    /// As it was sent.
    pub(crate) command: Vec<u8>,
    /// The answer.
    pub(crate) error: String,
}

impl Failed {
    /// Whether a retry may succeed.
    pub(crate) fn is_temporary(&self) -> bool {
        site::resp::is_temporary(&self.error)
    }

    /// Records the command as rejected.
    /// Fails when every further command would fail as well.
    pub(crate) fn note(&self, server: &str, refusals: &mut Refusals) -> Result<()> {
        if let Some((_, advice)) = FATAL_ERRORS.iter().find(|(word, _)| self.error.starts_with(word)) {
            bail!("{server} answers {}: {advice}", self.error);
        }
        if self.error.starts_with("BUSYKEY") && refusals.keeps_existing {
            refusals.existing += 1;
            return Ok(());
        }
        let words = arguments_of(&self.command);
        refusals.add(words.get(..2).unwrap_or(&words), &self.error);
        Ok(())
    }
}

/// A connection with a batch of commands.
pub(crate) struct TargetConnection {
    /// The connection.
    pub(crate) link: Link,
    batch: Vec<u8>,
    commands: usize,
    db: usize,
}

impl TargetConnection {
    /// A new connection.
    pub(crate) fn connect(address: &Address) -> Result<TargetConnection> {
        Ok(TargetConnection { link: Link::connect(address)?, batch: Vec::new(), commands: 0, db: 0 })
    }

    /// Adds an encoded command.
    pub(crate) fn push(&mut self, command: &[u8]) {
        self.batch.extend_from_slice(command);
        self.commands += 1;
    }

    /// Whether the batch is full.
    pub(crate) fn is_full(&self) -> bool {
        self.batch.len() >= BATCH_BYTES || self.commands >= BATCH_COMMANDS
    }

    /// Sends the batch.
    pub(crate) fn send(&mut self) -> Result<()> {
        Ok(self.link.send(&self.batch)?)
    }

    /// Waits for all replies to the sent batch and returns the errors. The batch is empty afterwards.
    pub(crate) fn collect(&mut self) -> Result<Vec<Failed>> {
        let mut failed = Vec::new();
        let mut rest = self.batch.as_slice();
        let mut passed = 0;
        for nth in 0..self.commands {
            let Some(error) = error_in(self.link.frame()?) else { continue };
            while passed < nth {
                rest = rest.get(command_len(rest)..).unwrap_or_default();
                passed += 1;
            }
            let command = rest.get(..command_len(rest)).unwrap_or_default().to_vec();
            failed.push(Failed { command, error });
        }
        self.batch.clear();
        self.commands = 0;
        Ok(failed)
    }

    /// Sends the batch, waits, and retries temporary failures. Only for idempotent commands.
    fn finish(&mut self, refusals: &mut Refusals) -> Result<()> {
        if self.commands > 0 {
            self.send()?;
        }
        self.settle(refusals)
    }

    /// Like `finish`, for a batch that was already sent.
    fn settle(&mut self, refusals: &mut Refusals) -> Result<()> {
        let clock = Clock::system();
        let name = self.link.name().to_owned();
        let began = clock.mono();
        loop {
            let (again, refused): (Vec<_>, Vec<_>) =
                self.collect()?.into_iter().partition(Failed::is_temporary);
            refused.iter().try_for_each(|failed| failed.note(&name, refusals))?;
            let Some(first) = again.first() else { return Ok(()) };
            if clock.mono().since(began) > UNAVAILABLE_MAX {
                bail!("{name} has been unable to serve for {UNAVAILABLE_MAX:?}: {}", first.error);
            }
            sleep(PAUSE);
            again.iter().for_each(|failed| self.push(&failed.command));
            self.send()?;
        }
    }

    /// Runs a command that must not run twice. The batch has to be empty.
    fn run_once(&mut self, command: &[u8], refusals: &mut Refusals) -> Result<()> {
        let clock = Clock::system();
        let began = clock.mono();
        loop {
            self.push(command);
            self.send()?;
            let Some(failed) = self.collect()?.pop() else { return Ok(()) };
            let has_not_run = failed.is_temporary() && !failed.error.starts_with("INDOUBT");
            if !has_not_run || clock.mono().since(began) > UNAVAILABLE_MAX {
                failed.note(self.link.name(), refusals)?;
                bail!("{} answers {}", self.link.name(), failed.error);
            }
            sleep(PAUSE);
        }
    }

    /// Before a value that comes in parts; false if the present one stays.
    fn make_way(&mut self, key: &[u8], refusals: &mut Refusals) -> Result<bool> {
        if !refusals.keeps_existing {
            self.push(&encoded(&[b"UNLINK", key]));
        }
        self.finish(refusals)?;
        let stays = refusals.keeps_existing && self.link.ask(&[b"EXISTS", key])?.as_integer() == Some(1);
        refusals.existing += u64::from(stays);
        Ok(!stays)
    }

    /// Writes a value that is too large for RESTORE.
    fn restore_in_parts(
        &mut self,
        key: &[u8],
        deadline: u64,
        parts: Option<impl Iterator<Item = Vec<u8>>>,
        refusals: &mut Refusals,
    ) -> Result<()> {
        let mut parts = parts.with_context(|| format!("the value of {} is damaged", key.escape_ascii()))?;
        if self.make_way(key, refusals)? {
            parts
                .try_for_each(|part| self.run_once(&encoded(&[b"REPLAY", key, b"PART", &part]), refusals))?;
            if deadline > 0 {
                self.push(&encoded(&[b"PEXPIREAT", key, deadline.to_string().as_bytes()]));
            }
        }
        Ok(())
    }

    /// Selects the database for the following commands.
    fn select(&mut self, db: usize, refusals: &mut Refusals) -> Result<()> {
        if self.db != db {
            self.finish(refusals)?;
            self.link.ask(&["SELECT", &db.to_string()])?;
            self.db = db;
        }
        Ok(())
    }
}

/// The server, while a snapshot is loaded.
pub(crate) struct Target {
    /// Databases that it has.
    pub(crate) databases: usize,
    /// The database of each store that it had at first.
    pub(crate) stores: BTreeMap<String, usize>,
    /// The databases that had keys at first.
    pub(crate) filled: BTreeMap<usize, stdx::stores::Placement>,
    /// Its databases for those of the snapshot that are stores.
    store_databases: BTreeMap<usize, usize>,
    /// Keys in them before anything was written.
    pub(crate) keys_before: u64,
    /// Keys that were sent.
    pub(crate) keys: u64,
    /// Bytes of their values.
    pub(crate) bytes: u64,
    /// What could not be imported.
    pub(crate) refusals: Refusals,
    connections: Vec<TargetConnection>,
    /// The connection being filled; it has nothing in flight.
    current: usize,
    /// The length that the value being written in parts should have.
    written_length: usize,
    /// That value is left out.
    skips_parts: bool,
}

impl Target {
    /// Opens `connections` connections and counts the existing keys.
    pub(crate) fn connect(address: &Address, connections: usize) -> Result<Target> {
        let mut connections: Vec<TargetConnection> =
            (0..connections).map(|_| TargetConnection::connect(address)).collect::<Result<_>>()?;
        let first = connections.first_mut().context(NO_CONNECTION)?;
        let census = Census::take(&mut first.link)?;
        Ok(Target {
            databases: census.databases,
            store_databases: census.stores.values().map(|db| (*db, *db)).collect(),
            stores: census.stores,
            filled: census.filled,
            keys_before: census.keys,
            keys: 0,
            bytes: 0,
            refusals: Refusals::default(),
            connections,
            current: 0,
            written_length: 0,
            skips_parts: false,
        })
    }

    /// Adds the counts and rejections of another source's import.
    pub(super) fn absorb(&mut self, other: Target) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.refusals.count += other.refusals.count;
        self.refusals.named.extend(other.refusals.named);
        self.refusals.named.truncate(NAMED_MAX);
    }

    /// Sends the keys of the snapshot's database `db` to the store of this name.
    pub(crate) fn load_into_store(&mut self, db: usize, name: &str) -> Result<()> {
        let own = database_in(&self.ask(&[b"STORE", b"INFO", name.as_bytes()])?)?;
        self.store_databases.insert(db, own);
        Ok(())
    }

    /// Sends a command to where the snapshot's database `db` goes.
    pub(crate) fn ask_in(&mut self, db: usize, command: &[&[u8]]) -> Result<Value> {
        let connection = self.connections.get_mut(self.current).context(NO_CONNECTION)?;
        connection.select(*self.store_databases.get(&db).unwrap_or(&db), &mut self.refusals)?;
        self.ask(command)
    }

    /// Deletes all keys of all databases.
    pub(crate) fn flush(&mut self) -> Result<()> {
        self.ask(&[b"FLUSHALL"]).map(drop)
    }

    /// Checks that `source` is not the target: its data would be flushed, or replicated in a loop.
    /// Fails if it is, or if the check fails.
    pub(crate) fn must_differ_from(&mut self, source: &mut Link) -> Result<()> {
        let mark = key_served_by(source)?;
        self.ask(&[b"SET", mark.as_bytes(), b"is the source the target?", b"EX", b"60"])?;
        let seen = source.ask(&["EXISTS", &mark]);
        self.ask(&[b"DEL", mark.as_bytes()])?;
        match seen? {
            Value::Integer(0) => Ok(()),
            _ => Err(anyhow!("{} and the target share the same data", source.name())),
        }
    }

    /// Fails if the target redirects keys to other nodes.
    pub(crate) fn must_serve_all_keys(&mut self) -> Result<()> {
        let connection = self.connections.get_mut(self.current).context(NO_CONNECTION)?;
        (0..KEYS_PROBED).for_each(|key| connection.push(&encoded(&["EXISTS", &key.to_string()])));
        connection.send()?;
        // Other errors say nothing about the real keys: a user may be limited to those.
        let moved = connection.collect()?.into_iter().find(|failed| failed.error.starts_with("MOVED"));
        moved.map_or(Ok(()), |failed| failed.note(connection.link.name(), &mut self.refusals))
    }

    /// The number of keys in all databases.
    pub(crate) fn count_keys(&mut self) -> Result<u64> {
        let connection = self.connections.get_mut(self.current).context(NO_CONNECTION)?;
        connection.finish(&mut self.refusals)?;
        connection.db = 0;
        Ok(Census::take(&mut connection.link)?.keys)
    }

    /// Whether a database holds no keys.
    pub(super) fn is_empty(&mut self, db: usize) -> Result<bool> {
        let connection = self.connections.get_mut(self.current).context(NO_CONNECTION)?;
        connection.select(db, &mut self.refusals)?;
        Ok(self.ask(&[b"DBSIZE"])?.as_integer() == Some(0))
    }

    /// Sends a command and waits for its reply.
    pub(crate) fn ask(&mut self, words: &[&[u8]]) -> Result<Value> {
        let connection = self.connections.get_mut(self.current).context(NO_CONNECTION)?;
        connection.finish(&mut self.refusals)?;
        Ok(connection.link.ask(words)?)
    }

    /// Loads a function library, replacing one with the same name.
    pub(crate) fn load_library(&mut self, code: &[u8]) {
        let keeps = self.refusals.keeps_existing;
        let words: &[&[u8]] =
            if keeps { &[b"FUNCTION", b"LOAD", code] } else { &[b"FUNCTION", b"LOAD", b"REPLACE", code] };
        if let Err(error) = self.ask(words)
            && !(keeps && error.to_string().contains("already exists"))
        {
            let name = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
            self.refusals.add(&[b"the library", name], &error);
        }
    }

    /// Writes a key with an encoded value, replacing any existing one. A `deadline` of 0 means no expiry.
    pub(crate) fn restore(
        &mut self,
        db: usize,
        key: &[u8],
        deadline: u64,
        code: u8,
        value: &[u8],
        attributes: Option<Attributes<'_>>,
    ) -> Result<()> {
        if db >= self.databases && !self.store_databases.contains_key(&db) {
            let why = format!("it is in database {db}, and the target has `databases {}`", self.databases);
            self.refusals.add(&[key], &why);
            return Ok(());
        }
        self.keys += 1;
        self.bytes += value.len() as u64;
        let connection = self.connections.get_mut(self.current).context(NO_CONNECTION)?;
        connection.select(*self.store_databases.get(&db).unwrap_or(&db), &mut self.refusals)?;
        let (head, tail) = payload_of(code, value);
        let length = head.len() + value.len() + tail.len();
        if length > stdx::limits::BULK_BYTES_MAX {
            let parts = replay_parts(connection.db as u8, key, code, value, attributes);
            return connection.restore_in_parts(key, deadline, parts, &mut self.refusals);
        }
        let deadline = deadline.to_string();
        let mut before =
            if value.len() > COPIED_BYTES_MAX { Vec::new() } else { std::mem::take(&mut connection.batch) };
        let options = attributes.map(options_for).unwrap_or_default();
        let _ = write!(
            before,
            "*{}\r\n$7\r\nRESTORE\r\n${}\r\n",
            5 + usize::from(!self.refusals.keeps_existing) + options.len(),
            key.len()
        );
        before.extend_from_slice(key);
        let _ = write!(before, "\r\n${}\r\n{deadline}\r\n${length}\r\n", deadline.len());
        before.extend_from_slice(&head);
        let replace = if self.refusals.keeps_existing { &b""[..] } else { b"\r\n$7\r\nREPLACE" };
        let mut after = [&tail[..], replace, b"\r\n$6\r\nABSTTL\r\n"].concat();
        options.iter().for_each(|word| protocol::Reply::new(&mut after, protocol::Version::Resp2).bulk(word));
        if value.len() > COPIED_BYTES_MAX {
            return self.restore_large(key, [&before, value, &after]);
        }
        before.extend_from_slice(value);
        before.extend_from_slice(&after);
        connection.batch = before;
        connection.commands += 1;
        if connection.is_full() { self.next_connection() } else { Ok(()) }
    }

    /// Writes a part of a large value. The first replaces any existing key, and the last sets the TTL.
    pub(crate) fn restore_part(&mut self, part: &Part<'_>, attributes: Option<Attributes<'_>>) -> Result<()> {
        let connection = self.connections.get_mut(self.current).context(NO_CONNECTION)?;
        connection.select(*self.store_databases.get(&part.db).unwrap_or(&part.db), &mut self.refusals)?;
        if part.is_first {
            self.keys += 1;
            self.written_length = 0;
            self.skips_parts = !connection.make_way(part.key, &mut self.refusals)?;
        }
        if self.skips_parts {
            return Ok(());
        }
        let commands = match attributes {
            Some(attributes) => part.commands_with(attributes),
            None => part.command().map(|command| vec![command]),
        };
        for words in commands.context("a part of a large value is damaged")? {
            let command = encoded(&words);
            self.bytes += command.len() as u64;
            connection.run_once(&command, &mut self.refusals)?;
        }
        self.written_length += part.length;
        if !part.is_last {
            return Ok(());
        }
        // A key that was evicted between two parts holds only the later ones.
        if connection.link.ask(&part.length_command())?.as_integer()
            != i64::try_from(self.written_length).ok()
        {
            connection.link.ask(&[b"UNLINK", part.key])?;
            bail!(
                "parts of {} were evicted or changed meanwhile: raise maxmemory, and keep clients away",
                part.key.escape_ascii()
            );
        }
        if let Some(deadline) = part.expire_at {
            connection.push(&encoded(&[b"PEXPIREAT", part.key, deadline.to_string().as_bytes()]));
        }
        Ok(())
    }

    /// Sends a command that is in pieces, and waits for its reply.
    fn restore_large(&mut self, key: &[u8], pieces: [&[u8]; 3]) -> Result<()> {
        let connection = self.connections.get_mut(self.current).context(NO_CONNECTION)?;
        connection.finish(&mut self.refusals)?;
        let clock = Clock::system();
        let began = clock.mono();
        loop {
            pieces.iter().try_for_each(|piece| connection.link.send(piece))?;
            let Some(error) = error_in(connection.link.frame()?) else { return Ok(()) };
            let failed = Failed { command: encoded(&[b"RESTORE", key]), error };
            if !failed.is_temporary() || clock.mono().since(began) > UNAVAILABLE_MAX {
                return failed.note(connection.link.name(), &mut self.refusals);
            }
            sleep(PAUSE);
        }
    }

    /// Sends the current batch and switches to the connection with the oldest batch in flight.
    fn next_connection(&mut self) -> Result<()> {
        let count = self.connections.len();
        if let Some(connection) = self.connections.get_mut(self.current) {
            connection.send()?;
        }
        self.current = (self.current + 1) % count;
        match self.connections.get_mut(self.current) {
            Some(connection) => connection.settle(&mut self.refusals),
            None => Ok(()),
        }
    }

    /// Waits until everything sent is applied.
    pub(crate) fn finish(&mut self) -> Result<()> {
        for _ in 0..self.connections.len() {
            self.next_connection()?;
        }
        Ok(())
    }
}

/// Bytes of the first of these commands.
fn command_len(commands: &[u8]) -> usize {
    protocol::frame_len(commands).ok().flatten().unwrap_or(commands.len())
}

/// The number of keys in each database.
pub(crate) fn sizes(link: &mut Link) -> Result<Vec<u64>> {
    let mut sizes = Vec::new();
    // The first database that is not there answers with an error.
    while link.ask(&["SELECT", &sizes.len().to_string()]).is_ok() {
        let size = link.ask(&["DBSIZE"])?.as_integer().unwrap_or_default();
        sizes.push(size.unsigned_abs());
    }
    link.ask(&["SELECT", "0"])?;
    Ok(sizes)
}

/// A random key that `source` answers for. A node of a Redis Cluster redirects the keys of other nodes.
fn key_served_by(source: &mut Link) -> Result<String> {
    let mut random = Random::system();
    for _ in 0..KEYS_TRIED_MAX {
        let key = format!("hypercache:import:{:016x}", random.next_u64());
        match source.ask(&["EXISTS", &key]) {
            Ok(_) => return Ok(key),
            Err(LinkError::Rejected { reply, .. })
                if reply.starts_with("MOVED ") || reply.starts_with("ASK ") => {}
            Err(error) => return Err(error.into()),
        }
    }
    bail!("{} redirects every key: import from the primaries of its cluster", source.name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::net::TcpListener;

    /// What is found at a server that gives these replies after PING.
    fn key_after(replies: &[&str]) -> Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = Address::of_authority(&listener.local_addr()?.to_string())?;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().expect("the test connects");
                for reply in ["+PONG"].iter().chain(replies) {
                    assert!(stream.read(&mut [0; 256]).expect("a request") > 0);
                    stream.write_all(format!("{reply}\r\n").as_bytes()).expect("it is read");
                }
            });
            key_served_by(&mut Link::connect(&address)?)
        })
    }

    #[test]
    fn keys_of_other_nodes_are_skipped_and_other_errors_are_not() {
        key_after(&["-MOVED 1 127.0.0.1:1", "-ASK 2 127.0.0.1:1", ":0"]).expect("the third is served");
        let error = key_after(&["-NOPERM no"]).expect_err("it is refused");
        assert!(error.to_string().contains("NOPERM"), "{error}");
    }
}
