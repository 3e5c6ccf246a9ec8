//! Single-writer registers: the model behind the scenarios that kill and pause nodes.
//!
//! A register is a key that one writer writes with increasing numbers. Every step reads the key and writes
//! the next number, pipelined on one connection to a random node, so the next step checks each acknowledged
//! number: the value read must be exactly the last acknowledged one. A write with an unknown outcome may
//! legally take effect at any later time, so its key is closed: it is never written again, both values are
//! allowed, and the register continues with a fresh key. The check stays exact: a value below the
//! acknowledged one is a lost write, and a value that was refused or never sent is a phantom.
//!
//! One register in four is a member of a JSON document, whose writes depend on all earlier ones having
//! arrived.

use super::lock;
use harness::cluster::NodeAddress;
use harness::resp_client::{Outcome, Reply, RespClient, encode, outcome_of};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::sleep;
use std::time::{Duration, Instant};
use stdx::Random;

/// Far longer than any run, and than a clock is ever set ahead: no key may expire.
const LIFETIME_SECONDS: &str = "86400";
/// What the keys of JSON documents begin with.
const JSON_PREFIX: &str = "json:";
const SAMPLES_MAX: usize = 10;
const WRITE_TIMEOUT: Duration = Duration::from_secs(4);
const READ_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(2);
const VERIFY_PATIENCE: Duration = Duration::from_secs(15);

/// The state of a register's current key.
#[derive(Clone)]
struct Register {
    key: String,
    acknowledged: u64,
    issued: u64,
}

/// A key whose last write is in doubt: it may hold either number for ever.
struct Closed {
    key: String,
    acknowledged: u64,
    in_doubt: u64,
}

/// All registers and their counters.
pub(crate) struct Registers {
    prefix: String,
    /// Hash tags that the registers' keys have in turn; none if the keys may lie anywhere.
    tags: Vec<String>,
    /// Registers that a writer pipelines in one step.
    batch: usize,
    registers: Vec<Mutex<Register>>,
    closed: Mutex<Vec<Closed>>,
    /// Writes that were acknowledged.
    pub(crate) acknowledged: AtomicU64,
    /// Writes that were refused as not executed.
    pub(crate) refused: AtomicU64,
    /// Writes whose outcome is unknown.
    pub(crate) in_doubt: AtomicU64,
    /// Reads that were answered and compared.
    pub(crate) reads: AtomicU64,
    /// Of these, answered to the readers of one node.
    pub(crate) answered: AtomicU64,
    /// Answers to those readers that were older than what was acknowledged when they asked.
    pub(crate) stale: AtomicU64,
    /// Acknowledged writes that a later read did not show.
    pub(crate) lost: AtomicU64,
    /// Values read that were refused or never written.
    pub(crate) phantoms: AtomicU64,
    /// The error replies to writers and readers, each with its count. A broken connection is no reply.
    errors: Mutex<BTreeMap<String, u64>>,
    serial: AtomicU64,
    samples: Mutex<Vec<String>>,
}

impl Registers {
    /// `count` empty registers whose keys begin with `prefix`.
    pub(crate) fn new(prefix: &str, count: usize) -> Registers {
        Registers::tagged(prefix, count, Vec::new(), 1)
    }

    /// Like `new`, with keys in the slots of `tags`. A writer pipelines `batch` registers and has no fewer.
    pub(crate) fn tagged(prefix: &str, count: usize, tags: Vec<String>, batch: usize) -> Registers {
        let registers = Registers {
            prefix: prefix.to_owned(),
            tags,
            batch,
            registers: Vec::new(),
            closed: Mutex::default(),
            acknowledged: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            in_doubt: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            stale: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            phantoms: AtomicU64::new(0),
            errors: Mutex::default(),
            serial: AtomicU64::new(0),
            samples: Mutex::default(),
        };
        let fresh = (0..count).map(|index| Mutex::new(registers.fresh_register(index))).collect();
        Registers { registers: fresh, ..registers }
    }

    /// The first few violations, for the report.
    pub(crate) fn samples(&self) -> Vec<String> {
        lock(&self.samples).clone()
    }

    /// The error replies so far, each with its count.
    pub(crate) fn errors(&self) -> BTreeMap<String, u64> {
        lock(&self.errors).clone()
    }

    fn count_error(&self, reply: &Reply) {
        if let Reply::Error(text) = reply {
            *lock(&self.errors).entry(text.clone()).or_default() += 1;
        }
    }

    /// What became of the writes so far, for the report.
    pub(crate) fn counts(&self) -> String {
        let [acknowledged, refused, in_doubt, reads] =
            [&self.acknowledged, &self.refused, &self.in_doubt, &self.reads].map(|count| count.load(Relaxed));
        format!("acknowledged {acknowledged}, refused {refused}, in doubt {in_doubt}, reads compared {reads}")
    }

    /// Writes to its own share of the registers through random nodes until told to stop.
    pub(crate) fn write_until(
        &self,
        own: Range<usize>,
        nodes: &[NodeAddress],
        stop: &AtomicBool,
        pace: Duration,
        mut random: Random,
    ) {
        let mut clients = Clients::new(nodes, WRITE_TIMEOUT);
        while !stop.load(Relaxed) {
            let first = random.below(own.len() as u64) as usize;
            let chosen: Vec<usize> =
                (first..first + self.batch).map(|register| own.start + register % own.len()).collect();
            let node = random.below(nodes.len() as u64) as usize;
            self.step(&chosen, &mut clients, node);
            sleep(pace);
        }
    }

    /// Runs `play` while `writers` threads write through random `nodes`, each to its share of the keys.
    pub(crate) fn under_writes<T>(
        &self,
        nodes: &[NodeAddress],
        writers: usize,
        pace: Duration,
        random: &mut Random,
        play: impl FnOnce(&mut Random) -> T,
    ) -> T {
        let (stop, share) = (AtomicBool::new(false), self.registers.len() / writers);
        std::thread::scope(|scope| {
            for writer in 0..writers {
                let own = writer * share..(writer + 1) * share;
                let (random, stop) = (Random::seeded(random.next_u64()), &stop);
                scope.spawn(move || self.write_until(own, nodes, stop, pace, random));
            }
            let played = play(random);
            stop.store(true, Relaxed);
            played
        })
    }

    /// Reads random registers through one node until told to stop.
    ///
    /// What a read may return is fixed before it is sent: nothing older than what was acknowledged by then.
    pub(crate) fn read_until(
        &self,
        node: &NodeAddress,
        stop: &AtomicBool,
        pace: Duration,
        mut random: Random,
    ) {
        let nodes = [node.clone()];
        let mut clients = Clients::new(&nodes, READ_TIMEOUT);
        while !stop.load(Relaxed) {
            let index = random.below(self.registers.len() as u64) as usize;
            let register = lock(&self.registers[index]).clone();
            let reply = clients.command(0, &read_of(&register.key)).inspect(|reply| self.count_error(reply));
            if let Some(value) = number(&reply) {
                self.reads.fetch_add(1, Relaxed);
                self.answered.fetch_add(1, Relaxed);
                if value < register.acknowledged {
                    self.violation(&self.stale, &register.key, value, register.acknowledged, &node.name);
                }
            }
            sleep(pace);
        }
    }

    /// Reads every key ever used through every one of `nodes`. No writer may run meanwhile.
    pub(crate) fn verify_all(&self, nodes: &[NodeAddress]) {
        let active: Vec<(String, u64, u64)> = self
            .registers
            .iter()
            .map(|register| lock(register).clone())
            .map(|register| (register.key, register.acknowledged, register.acknowledged))
            .collect();
        self.verify(nodes, &active);
        self.verify_closed(nodes);
    }

    /// Reads every closed key through every one of `nodes`; writers may continue with the open keys.
    pub(crate) fn verify_closed(&self, nodes: &[NodeAddress]) {
        let closed: Vec<(String, u64, u64)> = lock(&self.closed)
            .iter()
            .map(|register| (register.key.clone(), register.acknowledged, register.in_doubt))
            .collect();
        self.verify(nodes, &closed);
    }

    fn verify(&self, nodes: &[NodeAddress], keys: &[(String, u64, u64)]) {
        let mut clients = Clients::new(nodes, READ_TIMEOUT);
        for (key, acknowledged, other) in keys {
            for (index, node) in nodes.iter().enumerate() {
                match clients.read_patiently(index, key) {
                    Some(value) => {
                        self.reads.fetch_add(1, Relaxed);
                        self.compare(key, value, &[*acknowledged, *other], &node.name);
                    }
                    // A key that cannot be read at all is as good as lost.
                    None => self.violation(&self.lost, key, 0, *acknowledged, &node.name),
                }
            }
        }
    }

    /// One read and one write of each chosen register, pipelined. Each register has only one writer.
    fn step(&self, chosen: &[usize], clients: &mut Clients<'_>, node: usize) {
        let name = &clients.nodes[node].name;
        let Some(client) = clients.connected(node) else {
            sleep(RETRY_PAUSE);
            return;
        };
        let mut request = Vec::new();
        let issue = |index: &usize| {
            let mut register = lock(&self.registers[*index]);
            register.issued += 1;
            encode(&read_of(&register.key), &mut request);
            encode_write(&register.key, register.issued, &mut request);
            register.clone()
        };
        let registers: Vec<Register> = chosen.iter().map(issue).collect();
        let mut broken = client.send(&request).err().map(|error| error.to_string());
        let mut receive = || match &broken {
            // What was sent may have been executed, whatever has become of its reply.
            Some(error) => Err(std::io::Error::other(error.clone())),
            None => client
                .receive()
                .inspect(|reply| self.count_error(reply))
                .inspect_err(|error| broken = Some(error.to_string())),
        };
        let (mut all_acknowledged, mut in_doubt) = (true, false);
        for (index, register) in chosen.iter().zip(&registers) {
            if let Some(value) = number(&receive()) {
                self.reads.fetch_add(1, Relaxed);
                self.compare(&register.key, value, &[register.acknowledged], name);
            }
            let outcome = outcome_of(receive());
            self.settle(*index, register, register.issued, &outcome);
            all_acknowledged &= outcome == Outcome::Acknowledged;
            in_doubt |= matches!(outcome, Outcome::InDoubt(_));
        }
        if in_doubt {
            clients.forget(node);
        }
        if !all_acknowledged {
            sleep(RETRY_PAUSE);
        }
    }

    fn settle(&self, index: usize, register: &Register, value: u64, outcome: &Outcome) {
        match outcome {
            Outcome::Acknowledged => {
                lock(&self.registers[index]).acknowledged = value;
                self.acknowledged.fetch_add(1, Relaxed);
            }
            Outcome::Refused(_) => {
                self.refused.fetch_add(1, Relaxed);
            }
            Outcome::InDoubt(_) => {
                self.in_doubt.fetch_add(1, Relaxed);
                *lock(&self.registers[index]) = self.fresh_register(index);
                let Register { key, acknowledged, .. } = register.clone();
                lock(&self.closed).push(Closed { key, acknowledged, in_doubt: value });
            }
        }
    }

    fn compare(&self, key: &str, value: u64, allowed: &[u64], node: &str) {
        if allowed.contains(&value) {
            return;
        }
        let expected = allowed.first().copied().unwrap_or_default();
        let counter = if value < expected { &self.lost } else { &self.phantoms };
        self.violation(counter, key, value, expected, node);
    }

    fn violation(&self, counter: &AtomicU64, key: &str, value: u64, expected: u64, node: &str) {
        counter.fetch_add(1, Relaxed);
        let mut samples = lock(&self.samples);
        if samples.len() < SAMPLES_MAX {
            samples.push(format!("{key} read through {node}: {value}, acknowledged was {expected}"));
        }
    }

    fn fresh_register(&self, index: usize) -> Register {
        let serial = self.serial.fetch_add(1, Relaxed);
        let tag = self.tags.get(index % self.tags.len().max(1)).map(|tag| format!("{{{tag}}}"));
        let tag = tag.unwrap_or_default();
        let kind = if serial % 4 == 3 { JSON_PREFIX } else { "" };
        Register { key: format!("{kind}{}:{serial}{tag}", self.prefix), acknowledged: 0, issued: 0 }
    }
}

/// One connection per node, made when first needed.
struct Clients<'a> {
    nodes: &'a [NodeAddress],
    timeout: Duration,
    connections: Vec<Option<RespClient>>,
}

impl<'a> Clients<'a> {
    fn new(nodes: &'a [NodeAddress], timeout: Duration) -> Clients<'a> {
        Clients { nodes, timeout, connections: nodes.iter().map(|_| None).collect() }
    }

    fn connected(&mut self, node: usize) -> Option<&mut RespClient> {
        if self.connections[node].is_none() {
            self.connections[node] = RespClient::connect(self.nodes[node].resp, self.timeout).ok();
        }
        self.connections[node].as_mut()
    }

    fn forget(&mut self, node: usize) {
        self.connections[node] = None;
    }

    fn command(&mut self, node: usize, arguments: &[&str]) -> std::io::Result<Reply> {
        let Some(client) = self.connected(node) else { return Err(std::io::ErrorKind::NotConnected.into()) };
        let reply = client.command(arguments);
        if reply.is_err() {
            self.forget(node);
        }
        reply
    }

    fn read_patiently(&mut self, node: usize, key: &str) -> Option<u64> {
        let started = Instant::now();
        while started.elapsed() < VERIFY_PATIENCE {
            if let Some(value) = number(&self.command(node, &read_of(key))) {
                return Some(value);
            }
            sleep(RETRY_PAUSE);
        }
        None
    }
}

fn read_of(key: &str) -> Vec<&str> {
    if key.starts_with(JSON_PREFIX) { vec!["JSON.GET", key, ".n"] } else { vec!["GET", key] }
}

fn encode_write(key: &str, number: u64, request: &mut Vec<u8>) {
    if key.starts_with(JSON_PREFIX) {
        encode(&["JSON.MERGE", key, "$", &format!(r#"{{"n":{number}}}"#)], request);
    } else {
        encode(&["SET", key, &number.to_string(), "EX", LIFETIME_SECONDS], request);
    }
}

/// The number a read returned: a missing key is 0, an error or a failed read is nothing to compare.
fn number(reply: &std::io::Result<Reply>) -> Option<u64> {
    match reply {
        Ok(Reply::Nil) => Some(0),
        // A non-numeric value was never written: larger than anything issued, so it counts as a phantom.
        Ok(Reply::Bulk(bytes)) => {
            Some(std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok()).unwrap_or(u64::MAX))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_below_and_above_what_was_acknowledged_are_told_apart() {
        let registers = Registers::new("test", 1);
        registers.compare("k", 5, &[5], "node-1");
        assert_eq!((registers.lost.load(Relaxed), registers.phantoms.load(Relaxed)), (0, 0));
        registers.compare("k", 4, &[5, 7], "node-1");
        registers.compare("k", 6, &[5, 7], "node-1");
        registers.compare("k", 7, &[5, 7], "node-1");
        assert_eq!((registers.lost.load(Relaxed), registers.phantoms.load(Relaxed)), (1, 1));
        assert_eq!(registers.samples().len(), 2);
    }

    #[test]
    fn an_unknown_outcome_closes_the_key() {
        let registers = Registers::new("test", 1);
        let register = lock(&registers.registers[0]).clone();
        registers.settle(0, &register, 1, &Outcome::Acknowledged);
        let register = lock(&registers.registers[0]).clone();
        assert_eq!(register.acknowledged, 1);
        registers.settle(0, &register, 2, &Outcome::InDoubt("timed out".into()));
        assert_ne!(lock(&registers.registers[0]).key, register.key);
        let closed = lock(&registers.closed);
        assert_eq!((closed[0].acknowledged, closed[0].in_doubt), (1, 2));
    }
}
