//! Single-key clients: each pipelines a few commands to a random node, waits for all replies, and repeats.
//! Now and then one watches a key, reads it, and changes it in a transaction. Some send rarely, so their node
//! may have been stopped and replaced since their last request. *Readers* never write and soon give up on a node,
//! so they keep asking replicas while the others wait for a write.
//!
//! A client knows only what it sees: a reply, an error, a broken connection, or nothing. Keys are used for a
//! while and then replaced, so that the history of each is short enough to search.

use crate::world::connection::Connection;
use crate::world::{Event, Place, World};
use history::{Action, End, Entry, History, OPERATIONS_PER_KEY_MAX, Seen};
use node::SlabId;
use protocol::Value;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use stdx::{Mono, Random};

/// Keys that are only incremented.
const COUNTERS: usize = 2;
/// Operations on a key, and how many may be in doubt, before it is replaced; leaves some for final reads.
const KEY_OPERATIONS_MAX: usize = OPERATIONS_PER_KEY_MAX - 20;
const KEY_DOUBTS_MAX: usize = 5;
/// Most commands in one pipeline.
const PIPELINE_MAX: u64 = 3;
/// The length of a long one, and their share in a run that has them.
const LONG_PIPELINE: u64 = 12;
const LONG_PIPELINES: f64 = 0.1;
/// Share of commands on keys that are written once, and perhaps deleted or persisted.
const WRITTEN_ONCE: f64 = 0.15;
/// TTL of expiring keys in milliseconds: the minimum, and the most that is added at random.
const TTL_MS: (u64, u64) = (200, 1_500);
/// Most expiring keys that are remembered for a later `PERSIST`.
const TTL_KEYS_KNOWN_MAX: usize = 20;
/// Share of reads that begin a transaction.
const TRANSACTIONS: f64 = 0.08;
/// How long a client waits for replies, and how often it checks whether it can write.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(2_500);
const LOOKS_AGAIN: Duration = Duration::from_millis(5);
/// The number of slow clients, and their longest think time.
const SLOW_CLIENTS: usize = 2;
const THINKS_SLOWLY_MAX: Duration = Duration::from_millis(1_500);
/// The longest think time of a reader, which is also how long it waits for a reply.
const READER_TIMEOUT: Duration = Duration::from_millis(15);

/// What a reply belongs to.
#[derive(Clone, Copy)]
enum Question {
    /// An operation of the history.
    Of(Entry, Action),
    /// A `WATCH`.
    Watch,
    /// The read after a `WATCH`.
    Watched(Entry),
    /// A command around operations, whose reply says nothing about a key.
    Aside,
}

#[derive(Default)]
struct Session {
    connection: Option<Connection>,
    /// Its requests in flight, in the order of their replies.
    waits_for: VecDeque<Question>,
    /// Its last `WATCH` was accepted.
    is_watching: bool,
    /// A key that it watches on this connection, and its value.
    watched: Option<(usize, Option<i64>)>,
    asked_at: Mono,
}

/// All clients and what they have seen.
pub(crate) struct Clients {
    sessions: Vec<Session>,
    pub(crate) history: History,
    /// The keys in use; the number says which, and how many there have been.
    in_use: Vec<usize>,
    keys_made: usize,
    /// Keys that were written once and may be deleted; no later write can hide a lost one.
    settled: Vec<usize>,
    /// Keys that were written with a TTL.
    with_ttl: Vec<usize>,
    doubts: BTreeMap<usize, usize>,
    written: i64,
    /// No client starts a new operation.
    pub(crate) are_idle: bool,
    pub(crate) answered: usize,
    pub(crate) in_doubt: usize,
    /// Replies that no client should ever see.
    pub(crate) unexpected: Vec<String>,
}

impl Clients {
    pub(crate) fn new(sessions: usize, keys: usize) -> Clients {
        Clients {
            sessions: (0..sessions + SLOW_CLIENTS).map(|_| Session::default()).collect(),
            history: History::default(),
            in_use: (0..COUNTERS + keys).collect(),
            keys_made: COUNTERS + keys,
            settled: Vec::new(),
            with_ttl: Vec::new(),
            doubts: BTreeMap::new(),
            written: 0,
            are_idle: true,
            answered: 0,
            in_doubt: 0,
            unexpected: Vec::new(),
        }
    }

    /// Whether no client waits for a reply.
    pub(crate) fn are_done(&self) -> bool {
        self.sessions.iter().all(|session| session.waits_for.is_empty())
    }

    /// Whether a key is one of those that are only incremented.
    pub(crate) fn is_counter(key: usize) -> bool {
        key < COUNTERS
    }

    /// A node has evicted this key, which may be one of theirs. That is a `DEL` in doubt, since a failover may undo it.
    pub(super) fn note_eviction(&mut self, evicted: &str, now: Mono) {
        let number = evicted.trim_start_matches(char::is_alphabetic).parse().ok();
        if let Some(key) = number.filter(|key| *key < self.keys_made && name(*key) == evicted) {
            self.history.begin(key, self.sessions.len(), Action::Del, now);
            *self.doubts.entry(key).or_default() += 1;
        }
    }

    fn choose(&mut self, random: &mut Random) -> (usize, Action) {
        if random.chance(WRITTEN_ONCE) {
            return self.choose_once(random);
        }
        let place = random.below(self.in_use.len() as u64) as usize;
        if Clients::is_counter(place) {
            return (place, Action::Incr);
        }
        // Far apart, so that increments in between never make two values equal.
        self.written += 1_000;
        (self.key_at(place), Action::any(random, self.written))
    }

    /// One of the keys in use, which is replaced first if its history is long.
    fn key_at(&mut self, place: usize) -> usize {
        let key = self.in_use[place];
        let is_spent = self.history.of(key).len() >= KEY_OPERATIONS_MAX
            || self.doubts.get(&key).is_some_and(|doubts| *doubts >= KEY_DOUBTS_MAX);
        if is_spent {
            self.in_use[place] = self.keys_made;
            self.keys_made += 1;
        }
        self.in_use[place]
    }

    /// Writes a new key, or deletes or persists an old one.
    fn choose_once(&mut self, random: &mut Random) -> (usize, Action) {
        let has_ttl = random.chance(0.5);
        let (old, last) =
            if has_ttl { (&mut self.with_ttl, Action::Persist) } else { (&mut self.settled, Action::Del) };
        let drawn = random.below(3 * old.len() as u64 + 1) as usize;
        if drawn < old.len() {
            return (old.swap_remove(drawn), last);
        }
        if has_ttl && old.len() == TTL_KEYS_KNOWN_MAX {
            // It has expired by now.
            old.remove(0);
        }
        old.push(self.keys_made);
        self.keys_made += 1;
        self.written += 1_000;
        let ms = TTL_MS.0 + random.below(TTL_MS.1);
        let first = if has_ttl { Action::SetWithTtl(self.written, ms) } else { Action::Set(self.written) };
        (self.keys_made - 1, first)
    }

    /// A session's connection is gone: its requests in flight are in doubt.
    fn give_up(&mut self, session: usize) {
        let session = &mut self.sessions[session];
        (session.connection, session.watched) = (None, None);
        for question in session.waits_for.drain(..) {
            if let Question::Of(entry, action) = question
                && action.writes()
            {
                self.in_doubt += 1;
                *self.doubts.entry(entry.key).or_default() += 1;
            }
        }
    }
}

/// The name of a key.
pub(crate) fn name(key: usize) -> String {
    format!("{}{key}", if Clients::is_counter(key) { "counter" } else { "key" })
}

impl World {
    /// Starts all clients.
    pub(crate) fn begin_clients(&mut self) {
        self.clients.are_idle = false;
        for session in 0..self.clients.sessions.len() {
            self.plan(self.now, Event::Client(session));
        }
    }

    /// A client's turn: it sends a request or the rest of its pipeline, or times out.
    pub(crate) fn client(&mut self, number: usize) {
        let session = &self.clients.sessions[number];
        let (mut next, is_reader) = (LOOKS_AGAIN, number >= self.setup.clients + SLOW_CLIENTS);
        if !session.waits_for.is_empty() {
            if self.now.since(session.asked_at) > if is_reader { READER_TIMEOUT } else { TIMEOUT } {
                self.hang_up(number);
            }
        } else if self.clients.are_idle {
            return;
        } else if is_reader {
            self.read_anywhere(number);
            next = Duration::from_nanos(self.random.below(READER_TIMEOUT.as_nanos() as u64));
        } else {
            self.ask(number);
            let is_slow = number >= self.setup.clients;
            let longest = if is_slow { THINKS_SLOWLY_MAX } else { self.setup.think_time_max };
            next = Duration::from_nanos(self.random.below(longest.as_nanos() as u64));
        }
        self.write(number);
        self.plan(self.now + next, Event::Client(number));
    }

    fn read_anywhere(&mut self, number: usize) {
        if self.connect(number) {
            let key = self.clients.key_at(COUNTERS + self.random.below(self.setup.keys as u64) as usize);
            self.ask_for(number, key, Action::Get);
        }
    }

    fn ask(&mut self, number: usize) {
        if (self.clients.sessions[number].connection.is_none() || self.random.chance(0.05))
            && !self.connect(number)
        {
            return;
        }
        if let Some((key, value)) = self.clients.sessions[number].watched.take() {
            self.clients.written += 1_000;
            let action = Action::Exchange(value, self.clients.written);
            let entry = self.clients.history.begin(key, number, action, self.now);
            self.send_question(number, &[b"MULTI".to_vec()], Question::Aside);
            self.send_question(number, &action.words(&name(key)), Question::Aside);
            return self.send_question(number, &[b"EXEC".to_vec()], Question::Of(entry, action));
        }
        let is_long = self.setup.has_strict_pipelines && self.random.chance(LONG_PIPELINES);
        let len = if is_long { LONG_PIPELINE } else { 1 + self.random.below(PIPELINE_MAX) };
        for at in 0..len {
            // Many operations at once on one key would make its history too costly to check.
            let choose = if is_long && !at.is_multiple_of(LONG_PIPELINE / PIPELINE_MAX) {
                Clients::choose_once
            } else {
                Clients::choose
            };
            let (key, action) = choose(&mut self.clients, &mut self.random);
            if action == Action::Get && self.random.chance(TRANSACTIONS) {
                let entry = self.clients.history.begin(key, number, action, self.now);
                self.send_question(number, &[b"WATCH".to_vec(), name(key).into_bytes()], Question::Watch);
                return self.send_question(number, &action.words(&name(key)), Question::Watched(entry));
            }
            self.ask_for(number, key, action);
        }
    }

    /// Sends one operation on an open connection.
    fn ask_for(&mut self, number: usize, key: usize, action: Action) {
        let entry = self.clients.history.begin(key, number, action, self.now);
        self.send_question(number, &action.words(&name(key)), Question::Of(entry, action));
    }

    fn send_question(&mut self, number: usize, words: &[Vec<u8>], question: Question) {
        let session = &mut self.clients.sessions[number];
        let connection = session.connection.as_mut().expect("connected before it asks");
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        protocol::encode_command(&mut connection.outgoing, &words);
        session.waits_for.push_back(question);
        session.asked_at = self.now;
    }

    /// Connects to a random node, or to the currently preferred one; false if it does not answer.
    fn connect(&mut self, number: usize) -> bool {
        self.hang_up(number);
        let connection = self.connect_anywhere();
        self.clients.sessions[number].connection = connection;
        self.clients.sessions[number].connection.is_some()
    }

    fn hang_up(&mut self, number: usize) {
        let connection = self.clients.sessions[number].connection.take();
        self.clients.give_up(number);
        if let Some(Connection { place, key, .. }) = connection {
            self.turn(place, |worker| worker.closed(key));
        }
    }

    /// Hands the node what the client has written; one that is stopped reads it later.
    fn write(&mut self, number: usize) {
        let Some(connection) = &mut self.clients.sessions[number].connection else { return };
        if !self.machines[connection.place.node].is_paused() {
            let (place, key, bytes) = connection.take_outgoing();
            self.deliver(place, key, bytes);
        }
    }

    /// What clients have written to a worker that has not read it yet.
    pub(crate) fn take_written(&mut self, place: Place) -> Vec<(SlabId, Vec<u8>)> {
        let connections = self.clients.sessions.iter_mut().filter_map(|session| session.connection.as_mut());
        let there = connections.filter(|connection| connection.place == place);
        there.map(|connection| (connection.key, std::mem::take(&mut connection.outgoing))).collect()
    }

    /// The process of a node has ended, and its connections with it.
    pub(crate) fn lose_clients(&mut self, node: usize) {
        for number in 0..self.clients.sessions.len() {
            let connection = &self.clients.sessions[number].connection;
            if connection.as_ref().is_some_and(|connection| connection.place.node == node) {
                self.clients.give_up(number);
            }
        }
    }

    /// Bytes have come back on a connection, and it may have been closed.
    pub(crate) fn answered(&mut self, place: Place, key: SlabId, bytes: &[u8], closes: bool) {
        let now = self.now;
        let is_its = |session: &Session| {
            session
                .connection
                .as_ref()
                .is_some_and(|connection| connection.place == place && connection.key == key)
        };
        let Some(number) = self.clients.sessions.iter().position(is_its) else { return };
        let session = &mut self.clients.sessions[number];
        let connection = session.connection.as_mut().expect("found by it");
        let values = connection.receive(bytes);
        assert!(values.len() <= session.waits_for.len(), "one reply for each question");
        let answers: Vec<(Question, Value)> = session.waits_for.drain(..values.len()).zip(values).collect();
        for (question, value) in answers {
            self.trace.note(&[3, number as u64, now.0]);
            match question {
                Question::Of(entry, action) => self.note_answer(entry, action, &value),
                Question::Watch => self.clients.sessions[number].is_watching = seen(&value) == Ok(Seen::Done),
                Question::Watched(entry) => {
                    self.note_answer(entry, Action::Get, &value);
                    if let (true, Ok(Seen::Value(seen))) =
                        (self.clients.sessions[number].is_watching, seen(&value))
                    {
                        self.clients.sessions[number].watched = Some((entry.key, seen));
                    }
                }
                Question::Aside => {}
            }
        }
        if closes {
            self.clients.give_up(number);
        }
    }

    fn note_answer(&mut self, entry: Entry, action: Action, value: &Value) {
        let clients = &mut self.clients;
        let end = match seen(value) {
            // Something has changed the key since it was watched, or may have.
            Ok(Seen::Aborted) => End::Refused,
            Ok(seen) => {
                clients.answered += 1;
                End::Answered(self.now, seen)
            }
            Err(error) => match error.split(' ').next() {
                // A script that invalidates locks all keys, so these clients can get BUSY too.
                Some("TRYAGAIN" | "CLUSTERDOWN" | "EXECABORT" | "BUSY") => End::Refused,
                Some("OOM") if self.setup.eviction.is_some() => End::Refused,
                Some("INDOUBT") => {
                    clients.in_doubt += 1;
                    *clients.doubts.entry(entry.key).or_default() += 1;
                    End::Unknown
                }
                _ => {
                    clients
                        .unexpected
                        .push(format!("{action:?} of {} was answered {error}", name(entry.key)));
                    End::Unknown
                }
            },
        };
        clients.history.end(entry, end);
    }

    /// Reads every key that was ever used once more, through one node; false if it does not answer.
    pub(crate) fn read_all(&mut self, limit: Duration) -> bool {
        let keys: Vec<usize> = self.clients.history.keys().collect();
        for key in keys {
            if self.clients.sessions[0].connection.is_none() && !self.connect(0) {
                return false;
            }
            self.ask_for(0, key, Action::Get);
            self.write(0);
            if !self.until(limit, |world| world.clients.are_done()) {
                return false;
            }
        }
        true
    }
}

/// What a reply says, or the text of an error.
fn seen(value: &Value) -> Result<Seen, String> {
    match value {
        Value::Simple(text) if text == b"OK" => Ok(Seen::Done),
        Value::Array(answers) if answers.len() == 1 => seen(&answers[0]),
        Value::NullArray => Ok(Seen::Aborted),
        Value::Integer(number) => Ok(Seen::Number(*number)),
        Value::Null => Ok(Seen::Value(None)),
        Value::Bulk(bytes) => {
            let text = String::from_utf8_lossy(bytes);
            text.parse().map(|number| Seen::Value(Some(number))).map_err(|_| format!("the value {text:?}"))
        }
        Value::Error(text) => Err(String::from_utf8_lossy(text).into_owned()),
        other => Err(format!("{other:?}")),
    }
}
