//! The clients that run the multi-key workloads of the crate `workload`.
//!
//! A transaction takes about a millisecond, so clients that pause at random would seldom meet each other or a
//! fault, and never pausing would be expensive. So they work in bursts, at random times and just before every
//! fault: all begin within one network delay, on the same keys, and send a few operations back to back.

use crate::Setup;
use crate::world::clients::TIMEOUT;
use crate::world::connection::Connection;
use crate::world::{Event, Place, World};
use node::SlabId;
use protocol::Value;
use std::time::Duration;
use stdx::Mono;
use workload::{Client, CommandLine, Documents, Timed, Violation, Workload, Workloads};

const CLIENTS: usize = 7;
/// Further clients in a run with documents.
const DOCUMENT_CLIENTS: usize = 2;
/// Clients from this one on run the cache-aside workload.
const FIRST_CACHE_ASIDE: usize = 5;
/// Their numbers in a trace begin here, after those of the single-key clients.
const FIRST_NUMBER: usize = 10;
/// Operations of one client in one burst, and the time from one burst to the next.
const BURST_OPERATIONS_MAX: u64 = 4;
const BURST_PERIOD_MAX: Duration = Duration::from_millis(250);
/// Operations of a cache-aside client in one burst: they are cheap, and one race takes four.
const CACHE_OPERATIONS_MAX: u64 = 20;
/// Operations of a client in one burst of the time workload: a burst has to outlast a TTL.
const TIMED_OPERATIONS_MAX: u64 = 24;
/// Share of those bursts before which a clock is set.
const SKEWS: f64 = 0.3;
/// A burst begins up to this many network delays before a fault.
const DELAYS_BEFORE_FAULT_MAX: u64 = 8;
/// Share of bursts in which a client of the documents takes part while the others are idle.
const DOCUMENT_BURSTS: f64 = 0.25;
/// Share of bursts before which a client connects anew.
const RECONNECTS: f64 = 0.1;
/// How often nodes are asked for their locks, and a final read is tried.
const ASKS_AGAIN: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Session {
    connection: Option<Connection>,
    /// Commands of the pipeline in flight; 0 if there is none.
    awaited: usize,
    replies: Vec<Value>,
    sent_at: Mono,
    /// Operations that it has yet to begin in this burst.
    operations_left: u64,
    /// The simulator itself has sent the pipeline, and takes the replies.
    is_outside_workloads: bool,
}

/// These clients and what they have seen.
pub(crate) struct MultiKeyClients {
    sessions: Vec<Session>,
    pub(crate) workloads: Workloads,
    /// The workload of the current burst.
    workload: Workload,
    /// All clients run the time workload, whether or not the others are idle.
    pub(crate) runs_timed: bool,
    /// The clients of the documents work, whether or not the others are idle.
    pub(crate) runs_documents: bool,
    pub(crate) timed: Timed,
    pub(crate) documents: Documents,
    /// Of the time workload and the documents.
    pub(crate) violations: Vec<Violation>,
    /// How often a clock was set for it.
    pub(crate) skews: u64,
}

impl MultiKeyClients {
    pub(crate) fn new(setup: &Setup) -> MultiKeyClients {
        MultiKeyClients {
            sessions: (0..CLIENTS + setup.documents.map_or(0, |_| DOCUMENT_CLIENTS))
                .map(|_| Session::default())
                .collect(),
            workloads: Workloads::new(!setup.seed, setup.one_slot_share, setup.changes_prefix_rules),
            workload: Workload::Generic,
            runs_timed: false,
            runs_documents: false,
            timed: Timed::new(setup.seed),
            documents: Documents::new(setup.seed, setup.documents.unwrap_or_default()),
            violations: Vec::new(),
            skews: 0,
        }
    }

    /// Whether no client waits for a reply.
    pub(crate) fn are_done(&self) -> bool {
        self.sessions.iter().all(|session| session.awaited == 0)
    }

    /// What clients have written to a worker that has not read it yet.
    pub(crate) fn take_written(&mut self, place: Place) -> Vec<(SlabId, Vec<u8>)> {
        let connections = self.sessions.iter_mut().filter_map(|session| session.connection.as_mut());
        let there = connections.filter(|connection| connection.place == place);
        there.map(|connection| (connection.key, std::mem::take(&mut connection.outgoing))).collect()
    }

    /// The client as the workloads know it, if it is connected.
    fn client(&self, number: usize) -> Option<Client> {
        let node = self.sessions[number].connection.as_ref()?.place.node;
        Some(Client { number: FIRST_NUMBER + number, node })
    }

    fn write(&mut self, number: usize, pipeline: &[CommandLine], now: Mono) {
        let session = &mut self.sessions[number];
        let connection = session.connection.as_mut().expect("connected before it sends");
        pipeline.iter().for_each(|command| protocol::encode_command(&mut connection.outgoing, command));
        (session.awaited, session.sent_at) = (pipeline.len(), now);
    }

    fn lose_connection(&mut self, number: usize, now: Mono) -> Option<Connection> {
        self.workloads.abandon(FIRST_NUMBER + number, now);
        self.timed.abandon(FIRST_NUMBER + number);
        std::mem::take(&mut self.sessions[number]).connection
    }
}

impl World {
    /// Creates the store and the functions that the workloads use.
    pub(crate) fn prepare_workloads(&mut self, limit: Duration) -> Result<(), String> {
        match self.call(0, workload::create_store(), limit)? {
            Value::Simple(_) => {}
            other => return Err(format!("STORE CREATE was answered {other:?}")),
        }
        match self.call(0, workload::load_library(), limit)? {
            Value::Bulk(_) => Ok(()),
            other => Err(format!("FUNCTION LOAD was answered {other:?}")),
        }
    }

    /// Plans a burst that is in progress when a fault happens at `at`.
    pub(crate) fn plan_burst_before(&mut self, at: Mono) {
        let ahead = self.delay().as_nanos() as u64 * (1 + self.random.below(DELAYS_BEFORE_FAULT_MAX));
        self.plan(Mono(at.0.saturating_sub(ahead)), Event::Burst { repeats: false });
    }

    /// Every client that does not wait begins a few operations; one that has waited too long gives up.
    pub(crate) fn burst(&mut self, repeats: bool) {
        let are_idle = self.clients.are_idle && !self.multi_key.runs_timed;
        if are_idle && !self.multi_key.runs_documents && self.multi_key.are_done() {
            return;
        }
        if self.multi_key.runs_timed && self.random.chance(SKEWS) {
            let node = self.random.below(self.machines.len() as u64) as usize;
            self.skew(node);
        }
        if self.setup.has_subscribers && !self.clients.are_idle {
            self.burst_of_messages();
        }
        self.multi_key.workload = Workload::any(&mut self.random);
        for number in 0..self.multi_key.sessions.len() {
            let session = &self.multi_key.sessions[number];
            let is_free = session.awaited == 0;
            if is_free
                && are_idle
                && !(self.multi_key.runs_documents
                    && number >= CLIENTS
                    && self.random.chance(DOCUMENT_BURSTS))
            {
                continue;
            }
            let reconnects = is_free && (session.connection.is_none() || self.random.chance(RECONNECTS));
            if reconnects || !is_free && self.now.since(session.sent_at) > TIMEOUT {
                self.disconnect(number);
                self.multi_key.sessions[number].connection = self.connect_anywhere();
            }
            let most = match number {
                CLIENTS.. => BURST_OPERATIONS_MAX,
                _ if self.multi_key.runs_timed => TIMED_OPERATIONS_MAX,
                ..FIRST_CACHE_ASIDE => BURST_OPERATIONS_MAX,
                _ => CACHE_OPERATIONS_MAX,
            };
            self.multi_key.sessions[number].operations_left = 1 + self.random.below(most);
            self.plan_multi_key_client(number);
        }
        if repeats {
            let pause = Duration::from_nanos(self.random.below(BURST_PERIOD_MAX.as_nanos() as u64));
            self.plan(self.now + pause, Event::Burst { repeats });
        }
    }

    /// A client begins its next operation if it has one, and the node reads what it has written.
    pub(crate) fn multi_key_client(&mut self, number: usize) {
        let moment = self.moment();
        let clients = &mut self.multi_key;
        let Some(client) = clients.client(number) else { return };
        let session = &mut clients.sessions[number];
        if session.awaited == 0
            && session.operations_left > 0
            && (clients.runs_timed || clients.runs_documents && number >= CLIENTS || !self.clients.are_idle)
        {
            session.operations_left -= 1;
            let pipeline = match number {
                CLIENTS.. => clients.documents.begin(client.number, self.now),
                _ if clients.runs_timed => vec![clients.timed.begin(client, moment)],
                ..FIRST_CACHE_ASIDE => clients.workloads.begin(client, clients.workload, self.now),
                _ => clients.workloads.begin_cache_aside(client, self.now),
            };
            clients.write(number, &pipeline, self.now);
        }
        if let Some(connection) = &mut clients.sessions[number].connection
            && !self.machines[client.node].is_paused()
        {
            let (place, key, bytes) = connection.take_outgoing();
            let is_request = !bytes.is_empty();
            self.deliver(place, key, bytes);
            // Publishers send far fewer requests, and would never meet that fault.
            if is_request && !self.setup.has_subscribers {
                self.kill_if_next(place.node);
            }
        }
    }

    /// A node has just taken a transaction, and is killed if that fault is waiting for one.
    pub(super) fn kill_if_next(&mut self, node: usize) {
        if std::mem::take(&mut self.kills_next) {
            self.kill(node);
            if self.machines[node].process.is_none() {
                self.note_struck(super::faults::Fault::KillShort);
            }
        }
    }

    /// Bytes have come back on a connection, perhaps of one of these clients, and it may have been closed.
    pub(crate) fn multi_key_answered(&mut self, place: Place, key: SlabId, bytes: &[u8], closes: bool) {
        let moment = self.moment();
        let clients = &mut self.multi_key;
        let is_it = |connection: &Connection| connection.place == place && connection.key == key;
        let found =
            clients.sessions.iter().position(|session| session.connection.as_ref().is_some_and(is_it));
        let Some(number) = found else { return };
        let session = &mut clients.sessions[number];
        session.replies.extend(session.connection.as_mut().expect("found by it").receive(bytes));
        assert!(session.replies.len() <= session.awaited, "one reply for each command");
        if session.awaited > 0 && session.replies.len() == session.awaited && !session.is_outside_workloads {
            session.awaited = 0;
            let replies = std::mem::take(&mut session.replies);
            if number >= CLIENTS {
                clients
                    .violations
                    .extend(clients.documents.receive(FIRST_NUMBER + number, &replies, self.now).err());
            } else if clients.timed.awaits(FIRST_NUMBER + number) {
                clients
                    .violations
                    .extend(clients.timed.receive(FIRST_NUMBER + number, &replies[0], moment).err());
            } else if let Some(next) = clients.workloads.receive(FIRST_NUMBER + number, &replies, self.now) {
                clients.write(number, &next, self.now);
            }
            self.trace.note(&[4, number as u64, self.now.0]);
            self.plan_multi_key_client(number);
        }
        if closes {
            self.multi_key.lose_connection(number, self.now);
        }
    }

    /// The process of a node has ended, and its connections with it.
    pub(crate) fn lose_multi_key_clients(&mut self, node: usize) {
        for number in 0..self.multi_key.sessions.len() {
            if self.multi_key.client(number).is_some_and(|client| client.node == node) {
                self.multi_key.lose_connection(number, self.now);
            }
        }
    }

    /// Waits until no node reports a lock or a prepared transaction.
    pub(crate) fn await_no_locks(&mut self, limit: Duration) -> Result<(), String> {
        let deadline = self.now + limit;
        loop {
            let mut held = Vec::new();
            for node in 0..self.machines.len() {
                let info = match self.call(node, vec!["INFO".to_owned(), "transactions".to_owned()], limit)? {
                    Value::Bulk(info) => info,
                    other => return Err(format!("node {node} answered INFO with {other:?}")),
                };
                let lines = workload::held_by_transactions(&info);
                held.extend(lines.iter().map(|line| format!("node {node} has {line}")));
            }
            if held.is_empty() {
                return Ok(());
            }
            if self.now >= deadline {
                return Err(format!("locks are held {limit:?} after healing: {}", held.join(", ")));
            }
            self.until(ASKS_AGAIN, |_| false);
        }
    }

    /// Reads every key group a last time; each read has to succeed within `limit`.
    pub(crate) fn read_all_groups(&mut self, limit: Duration) -> Result<(), String> {
        self.multi_key.workloads.retire_all();
        let mut deadline = self.now + limit;
        while let due @ 1.. = self.multi_key.workloads.final_reads_due() {
            if self.now >= deadline {
                return Err(format!("{due} key groups cannot be read after healing"));
            }
            self.disconnect(0);
            self.multi_key.sessions[0].connection = self.connect_anywhere();
            if let Some(client) = self.multi_key.client(0)
                && let Some(pipeline) = self.multi_key.workloads.begin_final_read(client, self.now)
            {
                self.multi_key.write(0, &pipeline, self.now);
                self.multi_key_client(0);
                while !self.multi_key.are_done() && self.now < deadline {
                    self.step();
                }
            }
            if self.multi_key.workloads.final_reads_due() < due {
                deadline = self.now + limit;
            } else {
                self.until(ASKS_AGAIN, |_| false);
            }
        }
        Ok(())
    }

    /// Sends one command to a node and waits for the reply. No client may have an operation in flight.
    fn call(&mut self, node: usize, command: CommandLine, limit: Duration) -> Result<Value, String> {
        Ok(self.call_all(node, &[command], limit)?.remove(0))
    }

    /// Like [`World::call`], for a pipeline.
    pub(super) fn call_all(
        &mut self,
        node: usize,
        pipeline: &[CommandLine],
        limit: Duration,
    ) -> Result<Vec<Value>, String> {
        let silent = format!("node {node} does not answer {:.200}", pipeline.concat().join(" "));
        self.disconnect(0);
        let connection = Some(self.connect_to(node).ok_or(&silent)?);
        self.multi_key.sessions[0] = Session { connection, is_outside_workloads: true, ..Session::default() };
        self.multi_key.write(0, pipeline, self.now);
        self.multi_key_client(0);
        let is_answered =
            self.until(limit, |world| world.multi_key.sessions[0].replies.len() == pipeline.len());
        let replies = std::mem::take(&mut self.multi_key.sessions[0].replies);
        self.disconnect(0);
        is_answered.then_some(replies).ok_or(silent)
    }

    fn plan_multi_key_client(&mut self, number: usize) {
        let at = self.now + self.delay();
        self.plan(at, Event::MultiKeyClient(number));
    }

    fn disconnect(&mut self, number: usize) {
        if let Some(Connection { place, key, .. }) = self.multi_key.lose_connection(number, self.now) {
            self.turn(place, |worker| worker.closed(key));
        }
    }
}
