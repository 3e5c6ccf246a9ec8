//! Clients that never retry: they must see no error, and each of their writes must take effect once.
//!
//! A client has counters of its own, so every reply about them is known beforehand. Counters that all clients
//! share must give each number once, and every job must be delivered once.

use std::collections::{BTreeMap, BTreeSet};

use protocol::Value;
use stdx::Random;

use crate::operation::CommandLine;

const COUNTERS: u64 = 6;
const SHARED_COUNTERS: u64 = 3;
const QUEUES: u64 = 4;
const PIPELINE_MAX: u64 = 8;
/// One client in so many pops jobs.
const CONSUMER_SHARE: usize = 3;
/// Increments its declared keys, and then those of its arguments.
const SCRIPT: &str = "local all = {} \
    for _, keys in ipairs({KEYS, ARGV}) do for _, key in ipairs(keys) do all[#all + 1] = redis.call('INCR', key) end end \
    return all";

#[derive(Debug)]
enum Expected {
    Value(Value),
    /// A number that this shared counter has not given before.
    Next(String),
    Length,
    /// A queue and its job, or nothing.
    Popped,
    Jobs,
    Array(Vec<Expected>),
}

/// The workload and its checker.
pub struct ExactlyOnce {
    random: Random,
    /// The increments that were sent, by key.
    counts: BTreeMap<String, i64>,
    given: BTreeSet<(String, i64)>,
    undelivered: BTreeSet<Vec<u8>>,
    in_flight: BTreeMap<usize, Vec<(CommandLine, Expected)>>,
    /// The pipeline that is being made.
    next: Vec<(CommandLine, Expected)>,
    /// Commands that were answered.
    pub answered: usize,
    /// Jobs that were pushed.
    pub jobs: u64,
    /// Errors, wrong replies and lost jobs.
    pub violations: Vec<String>,
}

impl ExactlyOnce {
    /// A workload on keys that begin with `once:`, and do not exist.
    pub fn new(seed: u64) -> ExactlyOnce {
        ExactlyOnce {
            random: Random::seeded(seed),
            counts: BTreeMap::new(),
            given: BTreeSet::new(),
            undelivered: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            next: Vec::new(),
            answered: 0,
            jobs: 0,
            violations: Vec::new(),
        }
    }

    /// A client's next pipeline.
    pub fn begin(&mut self, client: usize) -> Vec<CommandLine> {
        if client.is_multiple_of(CONSUMER_SHARE) {
            let queues = [self.queue(), self.queue()];
            let named = queues.iter().take(1 + self.random.below(2) as usize).map(String::as_str);
            self.add(
                &["BRPOP"].into_iter().chain(named).chain(["0.02"]).collect::<Vec<_>>(),
                Expected::Popped,
            );
        } else {
            let length = if self.random.chance(0.5) { 1 } else { 1 + self.random.below(PIPELINE_MAX) };
            (0..length).for_each(|_| self.add_any(client));
        }
        self.send(client)
    }

    /// The last pipeline, once no other is in flight. It reads all counters, and the jobs that are left.
    pub fn begin_audit(&mut self, client: usize) -> Vec<CommandLine> {
        for key in self.counts.keys().cloned().collect::<Vec<_>>() {
            self.add(&["GET", &key], self.value_of(&key));
        }
        (0..QUEUES).for_each(|queue| {
            self.add(&["LRANGE", &format!("once:queue:{queue}"), "0", "-1"], Expected::Jobs);
        });
        self.send(client)
    }

    /// How many replies a client waits for.
    pub fn awaited(&self, client: usize) -> usize {
        self.in_flight.get(&client).map_or(0, Vec::len)
    }

    /// Checks all replies to a client's pipeline.
    pub fn receive(&mut self, client: usize, replies: &[Value]) {
        let sent = self.in_flight.remove(&client).unwrap_or_default();
        assert_eq!(sent.len(), replies.len(), "a pipeline is answered as a whole");
        self.answered += replies.len();
        for ((command, expected), reply) in sent.iter().zip(replies) {
            if !self.fits(expected, reply) {
                let command = command.join(" ").replace(SCRIPT, "script");
                let reply = match reply {
                    Value::Error(text) => String::from_utf8_lossy(text).into_owned(),
                    other => format!("{other:?}"),
                };
                self.violations.push(format!("{command}: {reply} instead of {expected:?}"));
            }
        }
        if matches!(sent.last(), Some((_, Expected::Jobs))) && !self.undelivered.is_empty() {
            self.violations.push(format!("{} jobs are lost", self.undelivered.len()));
        }
    }

    fn fits(&mut self, expected: &Expected, reply: &Value) -> bool {
        match (expected, reply) {
            (Expected::Value(value), _) => value == reply,
            (Expected::Next(key), Value::Integer(number)) => {
                (1..=self.counts[key]).contains(number) && self.given.insert((key.clone(), *number))
            }
            (Expected::Length, Value::Integer(1..)) | (Expected::Popped, Value::Null | Value::NullArray) => {
                true
            }
            (Expected::Popped, Value::Array(pair)) => matches!(&pair[..], [_, job] if self.deliver(job)),
            (Expected::Jobs, Value::Array(jobs)) => jobs.iter().all(|job| self.deliver(job)),
            (Expected::Array(all), Value::Array(replies)) => {
                all.len() == replies.len() && all.iter().zip(replies).all(|(it, reply)| self.fits(it, reply))
            }
            _ => false,
        }
    }

    fn deliver(&mut self, job: &Value) -> bool {
        matches!(job, Value::Bulk(job) if self.undelivered.remove(job))
    }

    fn add_any(&mut self, client: usize) {
        let [own, other] = [(); 2].map(|()| format!("once:{client}:{}", self.random.below(COUNTERS)));
        let shared = format!("once:shared:{}", self.random.below(SHARED_COUNTERS));
        let first = if self.random.chance(0.3) { &shared } else { &other };
        let status = |text: &str| Expected::Value(Value::Simple(text.into()));
        let choice = self.random.below(10);
        match choice {
            0..=2 => {
                // Each is overtaken by the write that follows it.
                match choice {
                    0 => self.add(&["GET", &own], self.value_of(&own)),
                    1 => self.add(
                        &["MGET", &own, &other],
                        Expected::Array(vec![self.value_of(&own), self.value_of(&other)]),
                    ),
                    _ => self.add(&["GETEX", &own], self.value_of(&own)),
                }
                let expected = self.increment(&own);
                self.add(&["INCR", &own], expected);
            }
            3 | 4 => {
                let expected = self.increment(first);
                self.add(&["INCR", first], expected);
            }
            5 | 6 => {
                self.jobs += 1;
                let (queue, job) = (self.queue(), self.jobs.to_string());
                self.add(&["LPUSH", &queue, &job], Expected::Length);
                self.undelivered.insert(job.into_bytes());
            }
            7 => {
                let expected = Expected::Array(vec![self.increment(first), self.increment(&own)]);
                self.add(&["MULTI"], status("OK"));
                self.add(&["INCR", first], status("QUEUED"));
                self.add(&["INCR", &own], status("QUEUED"));
                self.add(&["EXEC"], expected);
            }
            _ => {
                let expected = Expected::Array(vec![self.increment(first), self.increment(&own)]);
                self.add(&["EVAL", SCRIPT, if choice == 8 { "1" } else { "2" }, first, &own], expected);
            }
        }
    }

    fn increment(&mut self, key: &str) -> Expected {
        let count = self.counts.entry(key.to_owned()).or_default();
        *count += 1;
        if key.contains("shared") {
            Expected::Next(key.to_owned())
        } else {
            Expected::Value(Value::Integer(*count))
        }
    }

    fn value_of(&self, key: &str) -> Expected {
        Expected::Value(
            self.counts.get(key).map_or(Value::Null, |count| Value::Bulk(count.to_string().into())),
        )
    }

    fn queue(&mut self) -> String {
        format!("once:queue:{}", self.random.below(QUEUES))
    }

    fn add(&mut self, words: &[&str], expected: Expected) {
        self.next.push((words.iter().map(|word| (*word).to_owned()).collect(), expected));
    }

    fn send(&mut self, client: usize) -> Vec<CommandLine> {
        let commands = self.next.iter().map(|(command, _)| command.clone()).collect();
        self.in_flight.insert(client, std::mem::take(&mut self.next));
        commands
    }
}
