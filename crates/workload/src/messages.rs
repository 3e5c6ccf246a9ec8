//! Transactions that increment a counter and publish, and what subscribers must then get.
//!
//! The numbers of one counter give the order of its transactions. Each message has a token of its own, and its number
//! if a script knows it. A subscriber gets each once, in that order, and only if its transaction has committed. One that
//! stays connected misses none.

use crate::operation::{Form, Outcome, Script, line, number, show};
use crate::{Anomaly, CommandLine, Violation, request};
use protocol::Value;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Mono, Random};

const CHANNEL: &str = "numbers";
/// Counters in use at a time, and the transactions after which they are replaced.
const COUNTERS: usize = 2;
const TRANSACTIONS_PER_COUNTER: usize = 50;
/// Increments the first of its keys and arguments, and writes the others. The last argument is the token.
const SCRIPT: &str = "local token, names = table.remove(ARGV), {unpack(KEYS)} \
    for _, name in ipairs(ARGV) do names[#names + 1] = name end \
    local number = redis.call('INCR', names[1]) \
    for at = 2, #names do redis.call('SET', names[at], number) end \
    redis.call('PUBLISH', 'numbers', token .. ' ' .. number) return {number}";

struct Transaction {
    counter: usize,
    form: Form,
    begun: Mono,
    /// `None` while it is in flight, and if that is unknown.
    ended: Option<(Mono, Outcome)>,
    /// By its reply or its message.
    number: Option<i64>,
}

#[derive(Default)]
struct Subscriber {
    asked_at: Mono,
    confirmed_at: Option<Mono>,
    /// It has been disconnected, or may miss messages without that.
    is_excused: bool,
    tokens: Vec<usize>,
}

/// The workload and its checker.
pub struct Messages {
    random: Random,
    /// By their tokens.
    transactions: Vec<Transaction>,
    /// The token that each client waits for.
    in_flight: BTreeMap<usize, usize>,
    subscribers: Vec<Subscriber>,
    /// Counters that have been evicted, and so have begun again.
    evicted: BTreeSet<usize>,
    unexpected: Vec<String>,
}

impl Messages {
    /// A workload on keys that begin with `numbers:`.
    pub fn new(seed: u64) -> Messages {
        Messages {
            random: Random::seeded(seed),
            transactions: Vec::new(),
            in_flight: BTreeMap::new(),
            subscribers: Vec::new(),
            evicted: BTreeSet::new(),
            unexpected: Vec::new(),
        }
    }

    /// A new subscriber's number, and the command that it sends.
    pub fn subscribe(&mut self, now: Mono) -> (usize, CommandLine) {
        self.subscribers.push(Subscriber { asked_at: now, ..Subscriber::default() });
        (self.subscribers.len() - 1, line(&format!("SUBSCRIBE {CHANNEL}")))
    }

    /// Takes what a subscriber has got.
    pub fn hear(&mut self, subscriber: usize, value: &Value, now: Mono) {
        let subscriber = &mut self.subscribers[subscriber];
        let payload = match value {
            Value::Array(parts) if subscriber.confirmed_at.is_none() && number(&parts[2]) == Some(1) => {
                subscriber.confirmed_at = Some(now);
                return;
            }
            Value::Array(parts) => parts.get(2).and_then(Value::as_bytes).map(String::from_utf8_lossy),
            // A node that is loading takes no subscription.
            _ if subscriber.confirmed_at.is_none() && request::cluster_error(value).is_some() => return,
            _ => None,
        };
        let mut words = payload.iter().flat_map(|payload| payload.split(' ')).map(str::parse::<usize>);
        let Some(Ok(token)) =
            words.next().filter(|it| it.as_ref().is_ok_and(|it| *it < self.transactions.len()))
        else {
            return self.unexpected.push(format!("a subscriber has got {}", show(value)));
        };
        subscriber.tokens.push(token);
        if let Some(Ok(number)) = words.next() {
            self.note_number(token, number as i64);
        }
    }

    /// From now on, a subscriber may miss messages.
    pub fn excuse(&mut self, subscriber: usize) {
        self.subscribers[subscriber].is_excused = true;
    }

    /// The next pipeline of a client that has none in flight.
    pub fn begin(&mut self, client: usize, now: Mono) -> Vec<CommandLine> {
        let token = self.transactions.len();
        let counter = token / (COUNTERS * TRANSACTIONS_PER_COUNTER) * COUNTERS
            + self.random.below(COUNTERS as u64) as usize;
        let mut keys = vec![format!("numbers:{counter}")];
        keys.extend((0..self.random.below(3)).map(|_| format!("numbers:other:{}", self.random.below(8))));
        let (form, pipeline) = if self.random.chance(0.5) {
            let mut commands = vec![line(&format!("INCR {}", keys[0]))];
            commands.push(line(&format!("PUBLISH {CHANNEL} {token}")));
            commands.extend(keys[1..].iter().map(|key| line(&format!("SET {key} {token}"))));
            (Form::Multi, request::multi(&commands))
        } else {
            let declared_max = self.random.below(keys.len() as u64 + 1) as usize;
            let head = vec!["EVAL".to_owned(), SCRIPT.to_owned(), declared_max.to_string()];
            let script = Script { command: "EVAL", declared_max, stops_at_error: true };
            (Form::Script(script), vec![[head, keys, vec![token.to_string()]].concat()])
        };
        self.transactions.push(Transaction { counter, form, begun: now, ended: None, number: None });
        self.in_flight.insert(client, token);
        pipeline
    }

    /// Takes all replies to a client's pipeline. Without them, its transaction stays in doubt.
    pub fn receive(&mut self, client: usize, replies: &[Value], now: Mono) {
        let Some(token) = self.in_flight.remove(&client) else { return };
        match request::interpret(self.transactions[token].form, replies) {
            Ok((outcome, inner)) => {
                self.transactions[token].ended = Some((now, outcome));
                inner.first().and_then(number).into_iter().for_each(|number| self.note_number(token, number));
            }
            Err(unexpected) => self.unexpected.push(unexpected),
        }
    }

    fn note_number(&mut self, token: usize, number: i64) {
        if let Some(other) = self.transactions[token].number.replace(number).filter(|other| *other != number)
        {
            self.unexpected.push(format!("transaction {token} has drawn both {other} and {number}"));
        }
    }

    /// A node has evicted this key, which may be a counter.
    pub fn note_eviction(&mut self, key: &str) {
        self.evicted.extend(key.strip_prefix("numbers:").and_then(|counter| counter.parse::<usize>().ok()));
    }

    /// How many messages have arrived. A run without any has not tested them.
    pub fn heard(&self) -> u64 {
        self.subscribers.iter().map(|it| it.tokens.len() as u64).sum()
    }

    /// Checks the messages that have arrived.
    pub fn check(&self) -> Vec<Violation> {
        let unexpected = self.unexpected.iter().map(|it| Violation::new(Anomaly::UnexpectedReply, it, &[]));
        let wrong = self.subscribers.iter().enumerate().filter_map(|(at, subscriber)| {
            let what = self.first_wrong_message(subscriber)?;
            Some(Violation::new(Anomaly::WrongMessage, &format!("subscriber {at} has got {what}"), &[]))
        });
        unexpected.chain(wrong).collect()
    }

    fn first_wrong_message(&self, subscriber: &Subscriber) -> Option<String> {
        let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
        subscriber.tokens.iter().find_map(|token| {
            let Transaction { counter, ended, number, .. } = &self.transactions[*token];
            let before = number.and_then(|number| last.insert(*counter, number));
            let what = match ended {
                _ if !seen.insert(token) => "twice".to_owned(),
                Some((_, Outcome::Refused(error))) => format!("in spite of {error}"),
                Some((at, Outcome::Committed)) if *at < subscriber.asked_at => {
                    "from before it subscribed".to_owned()
                }
                _ if before >= *number && before.is_some() && !self.evicted.contains(counter) => {
                    format!("after number {before:?}")
                }
                _ => return None,
            };
            Some(format!("{} {what}", self.describe(*token)))
        })
    }

    /// Messages that a connected subscriber still lacks. They must come, or it must be disconnected.
    pub fn missing(&self) -> Vec<Violation> {
        let lacks = |(at, subscriber): (usize, &Subscriber)| {
            let since = subscriber.confirmed_at.filter(|_| !subscriber.is_excused)?;
            let tokens: BTreeSet<&usize> = subscriber.tokens.iter().collect();
            let (token, _) =
                self.transactions.iter().enumerate().find(|(token, it)| {
                    it.begun > since && self.has_committed(it) && !tokens.contains(token)
                })?;
            let what = format!("subscriber {at} is connected, and lacks {}", self.describe(token));
            Some(Violation::new(Anomaly::LostMessage, &what, &[]))
        };
        self.subscribers.iter().enumerate().filter_map(lacks).collect()
    }

    /// Whether its client, or any subscriber, has seen that.
    fn has_committed(&self, transaction: &Transaction) -> bool {
        transaction.number.is_some() || matches!(transaction.ended, Some((_, Outcome::Committed)))
    }

    fn describe(&self, token: usize) -> String {
        let Transaction { counter, form, begun, number, .. } = &self.transactions[token];
        format!(
            "message {token} (number {number:?} of counter {counter}, {form:?}, sent at {} ms)",
            begun.as_millis()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::handmade::reply;

    /// Scripts on one counter get these replies, and a subscriber these messages.
    fn anomalies(replies: &[&str], payloads: &[&str]) -> Vec<Anomaly> {
        let mut messages = Messages::new(1);
        let (subscriber, _) = messages.subscribe(Mono(0));
        messages.hear(subscriber, &reply("[subscribe numbers :1]"), Mono(1));
        for (token, text) in replies.iter().enumerate() {
            messages.begin(0, Mono(2));
            let form = Form::Script(Script { command: "EVAL", declared_max: 0, stops_at_error: true });
            (messages.transactions[token].counter, messages.transactions[token].form) = (0, form);
            messages.receive(0, &[reply(text)], Mono(3));
        }
        for payload in payloads {
            let parts = ["message", CHANNEL, payload].map(|part| Value::Bulk(part.into()));
            messages.hear(subscriber, &Value::Array(parts.into()), Mono(4));
        }
        messages.check().into_iter().chain(messages.missing()).map(|it| it.anomaly).collect()
    }

    #[test]
    fn a_message_that_is_late_repeated_refused_or_missing_is_found() {
        assert_eq!(anomalies(&["[:1]", "-INDOUBT", "[:3]", "-INDOUBT"], &["0 1", "1 2", "2 3"]), []);
        assert_eq!(anomalies(&["[:1]", "[:2]"], &["1 2", "0 1"]), [Anomaly::WrongMessage]);
        assert_eq!(anomalies(&["[:1]"], &["0", "0"]), [Anomaly::WrongMessage]);
        assert_eq!(anomalies(&["-TRYAGAIN"], &["0 1"]), [Anomaly::WrongMessage]);
        assert_eq!(anomalies(&["-INDOUBT", "[:1]"], &["0 1", "1 1"]), [Anomaly::WrongMessage]);
        assert_eq!(anomalies(&["[:1]", "[:2]"], &["1 2"]), [Anomaly::LostMessage]);
    }
}
