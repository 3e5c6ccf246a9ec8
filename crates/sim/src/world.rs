//! The simulation itself: one queue of events in the order of time, and everything that they happen to.
//!
//! Nothing here runs concurrently. A worker's turn, a control plane's next three milliseconds and the arrival
//! of bytes happen one after the other, at times that the seed has chosen.

mod busy;
pub(crate) mod clients;
pub(crate) mod connection;
mod documents;
mod evictions;
pub(crate) mod faults;
mod followers;
mod invariants;
mod links;
mod loaders;
pub(crate) mod message_queue;
mod multi_key;
pub(crate) mod outage;
mod skew;
mod subscribers;
mod verdict;

use self::clients::Clients;
use self::invariants::Invariants;
use self::links::Links;
use self::message_queue::MessageQueue;
use self::multi_key::MultiKeyClients;
use crate::Setup;
use crate::conditions::NetworkConditions;
use crate::machine::{Machine, Standstill};
use crate::platform::Evicted;
use node::{Flush, SlabId, Worker};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::hash::mix64;
use stdx::{Mono, NodeId, Random};

/// The time slice of the control planes.
const QUANTUM: Duration = Duration::from_millis(3);
/// Longest usual disk sync; now and then one takes much longer.
const SYNC_MAX: Duration = Duration::from_millis(3);
const SYNC_SLOW_MAX: Duration = Duration::from_millis(100);
const SYNCS_SLOW: f64 = 0.05;
/// The mean wait of a long job, such as the training of a dictionary, for its thread of low priority.
const JOB_DELAY: Duration = Duration::from_secs(3);
/// Longest delay before a woken worker reads its mailbox.
const CALL_MAX: Duration = Duration::from_micros(40);

/// One worker of one process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    pub(crate) node: usize,
    pub(crate) worker: usize,
    pub(crate) incarnation: u64,
}

/// A client's connection, the bytes written to it, and whether it closes behind them.
type ClientOutput = (Place, SlabId, Vec<u8>, bool);

/// What happens at some time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Event {
    /// The control planes run.
    Quantum,
    /// A worker has a turn: because of its timers, or because it was woken.
    Turn { place: Place, is_call: bool },
    /// Bytes arrive at one end of a data link.
    Arrive { link: u64, side: usize },
    /// An end of a data link notices that it is gone.
    Notice { link: u64, side: usize },
    /// A dial is answered.
    Dialed { from: Place, to: NodeId },
    /// A node's log is written and synced.
    Sync { node: usize, incarnation: u64 },
    /// A client looks at what it has to do.
    Client(usize),
    /// The multi-key clients begin a few operations each; if it `repeats`, the next burst is planned.
    Burst { repeats: bool },
    /// One of them sends what it has to send.
    MultiKeyClient(usize),
    /// A publisher does the same.
    Publisher(usize),
    /// A node is amid a publisher's transaction, and dies if that fault is still waiting.
    KillShort(usize),
    /// Something breaks, or is repaired.
    Fault,
    /// The standby runs, and bytes move to it and into backups.
    Followers,
}

/// A hash over all that happens.
#[derive(Default)]
pub(crate) struct Trace(pub(crate) u64);

impl Trace {
    pub(crate) fn note(&mut self, what: &[u64]) {
        for word in what {
            self.0 = mix64(self.0 ^ word).wrapping_add(*word);
        }
    }
}

/// The whole state of a simulation.
pub(crate) struct World {
    pub(crate) setup: Setup,
    pub(crate) now: Mono,
    pub(crate) random: Random,
    pub(crate) trace: Trace,
    pub(crate) machines: Vec<Machine>,
    pub(crate) conditions: NetworkConditions,
    pub(crate) links: Links,
    pub(crate) messages: MessageQueue,
    pub(crate) clients: Clients,
    pub(crate) multi_key: MultiKeyClients,
    pub(crate) pubsub: subscribers::MessageClients,
    pub(crate) invariants: Invariants,
    /// The clients of a run that drives them itself, and the replies that they have yet to take.
    pub(crate) loaders: Vec<(connection::Connection, Vec<protocol::Value>)>,
    /// In a run that carries the bytes of its clients itself: what workers have written to them.
    pub(crate) client_output: Option<Vec<ClientOutput>>,
    followers: Option<Box<followers::Followers>>,
    evicted: Evicted,
    /// By database.
    pub(crate) evictions: BTreeMap<u8, u64>,
    /// What the checkers of histories had found before the first fault that may cost acknowledged writes.
    verdict_before_loss: Option<verdict::Verdict>,
    pub(crate) faults: usize,
    pub(crate) struck: BTreeSet<String>,
    pub(crate) crashes: usize,
    pub(crate) makes_faults: bool,
    /// A node that is to be stopped as soon as an answer is on its way to it.
    pub(crate) stops_next: Option<usize>,
    /// The next node that takes a request on several keys, or one that publishes, is killed.
    pub(crate) kills_next: bool,
    /// The old id of a node that lost its disk, which stays in the map until it is forgotten.
    pub(crate) wiped: Option<NodeId>,
    pub(crate) forgotten_at: Mono,
    pub(crate) event_log: Vec<String>,
    /// By their time, and by when they were planned.
    events: BTreeMap<(Mono, u64), Event>,
    planned: u64,
}

impl World {
    pub(crate) fn new(setup: Setup) -> World {
        let start = Mono(1_000_000_000);
        let evicted = Evicted::default();
        let mut world = World {
            now: start,
            random: Random::seeded(setup.seed ^ setup.variation.rotate_left(32)),
            trace: Trace::default(),
            machines: (0..setup.nodes).map(|index| Machine::new(index, &setup, &evicted, start)).collect(),
            conditions: NetworkConditions::fair(setup.nodes),
            links: Links::default(),
            messages: MessageQueue::default(),
            clients: Clients::new(setup.clients + setup.readers, setup.keys),
            multi_key: MultiKeyClients::new(&setup),
            pubsub: subscribers::MessageClients::new(setup.seed),
            invariants: Invariants::default(),
            loaders: Vec::new(),
            client_output: None,
            followers: None,
            evicted,
            evictions: BTreeMap::new(),
            verdict_before_loss: None,
            faults: 0,
            struck: BTreeSet::new(),
            crashes: 0,
            makes_faults: false,
            stops_next: None,
            kills_next: false,
            wiped: None,
            forgotten_at: start,
            event_log: Vec::new(),
            events: BTreeMap::new(),
            planned: 0,
            setup,
        };
        world.plan(start, Event::Quantum);
        world
    }

    /// Adds a line to the event log, for debugging a violation.
    pub(crate) fn log_event(&mut self, what: &str) {
        self.event_log.push(format!("{:>10.3} {what}", self.now.0 as f64 / 1e6));
    }

    /// Schedules `event` at `at`, after any events already planned for that time.
    pub(crate) fn plan(&mut self, at: Mono, event: Event) {
        self.planned += 1;
        self.events.insert((at.max(self.now), self.planned), event);
    }

    /// Lets the next event happen.
    pub(crate) fn step(&mut self) {
        let ((at, _), event) = self.events.pop_first().expect("control planes always run again");
        self.now = at;
        match event {
            Event::Quantum => self.run_control(),
            Event::Turn { place, is_call } => {
                let process = self.machines[place.node].awake();
                let planned = process.filter(|process| process.incarnation == place.incarnation);
                let Some(process) = planned else { return };
                if is_call || process.turns[place.worker] == Some(at) {
                    self.turn(place, |_| {});
                }
            }
            Event::Arrive { link, side } => self.arrive(link, side),
            Event::Notice { link, side } => self.notice(link, side),
            Event::Dialed { from, to } => self.dialed(from, to),
            Event::Sync { node, incarnation } => self.sync(node, incarnation),
            Event::Client(session) => self.client(session),
            Event::Burst { repeats } => self.burst(repeats),
            Event::MultiKeyClient(number) => self.multi_key_client(number),
            Event::Publisher(number) => self.publish(number),
            Event::KillShort(node) => self.kill_if_next(node),
            Event::Fault => self.fault(),
            Event::Followers => self.step_followers(),
        }
    }

    /// Lets all happen that is planned up to this time.
    pub(crate) fn advance_to(&mut self, time: Mono) {
        while self.events.first_key_value().is_some_and(|((at, _), _)| *at <= time) {
            self.step();
        }
        self.now = time;
    }

    /// Lets things happen until `done`; false if it is not within `limit`.
    pub(crate) fn until(&mut self, limit: Duration, mut done: impl FnMut(&mut World) -> bool) -> bool {
        let (deadline, mut look) = (self.now + limit, self.now);
        while self.now < deadline {
            if self.now >= look {
                if done(self) {
                    return true;
                }
                look = self.now + Duration::from_millis(10);
            }
            self.step();
        }
        false
    }

    /// A time shorter than `most`.
    pub(crate) fn draw(&mut self, most: Duration) -> Duration {
        Duration::from_nanos(self.random.below(most.as_nanos() as u64))
    }

    /// A one-way delay.
    pub(crate) fn delay(&mut self) -> Duration {
        let longest = self.conditions.delay_max.as_nanos() as u64;
        self.setup.distance + Duration::from_nanos(self.random.below(longest))
    }

    /// The worker at `place`, if that process runs and is not stopped; its clock shows the present.
    pub(crate) fn worker(&mut self, place: Place) -> Option<&mut Worker> {
        self.machines[place.node].update_clock(self.now);
        let process = self.machines[place.node].awake()?;
        (process.incarnation == place.incarnation).then(|| &mut process.workers[place.worker])
    }

    /// One turn of a worker: `act`, then its timers and mailbox, then its output.
    pub(crate) fn turn(&mut self, place: Place, act: impl FnOnce(&mut Worker)) {
        let Some(worker) = self.worker(place) else { return };
        worker.begin_turn();
        self.go_on_with_turn(place, act);
    }

    /// The rest of a turn, after its clock reading.
    fn go_on_with_turn(&mut self, place: Place, act: impl FnOnce(&mut Worker)) {
        let Some(worker) = self.worker(place) else { return };
        act(worker);
        worker.end_turn();
        worker.receive_mail();
        let machine = &mut self.machines[place.node];
        let local = machine.update_clock(self.now);
        let process = machine.process.as_mut().expect("it has just had a turn");
        let worker = &mut process.workers[place.worker];
        let mut wanted = Vec::new();
        if local >= worker.next_tick() {
            worker.tick();
            wanted = worker.wanted_links();
        }
        worker.run_background_script();
        let (sent, replied) = take_output(worker);
        // A server never waits with work left. Plain runs do, which delays pieces and long pipelines.
        let goes_on = if self.setup.documents.is_some() {
            worker.has_unfinished()
        } else {
            worker.has_background_scripts()
        };
        let next = if goes_on { local } else { worker.next_tick() };
        let next = machine.when(next, self.now);
        let process = machine.process.as_mut().expect("it has just had a turn");
        let planned = &mut process.turns[place.worker];
        if planned.is_none_or(|planned| planned <= self.now || planned > next) {
            *planned = Some(next);
            self.plan(next, Event::Turn { place, is_call: false });
        }
        self.learn_of_evictions(place.node);
        for (key, bytes, closes) in sent {
            self.trace.note(&[2, place.node as u64, bytes.len() as u64]);
            self.send_bytes(place, key, bytes, closes);
        }
        for (key, bytes, closes) in replied {
            if let Some((connection, replies)) =
                self.loaders.iter_mut().find(|(it, _)| (it.place, it.key) == (place, key))
            {
                replies.extend(connection.receive(&bytes));
            }
            self.answered(place, key, &bytes, closes);
            self.multi_key_answered(place, key, &bytes, closes);
            self.pubsub_answered(place, key, &bytes, closes);
            if let Some(output) = &mut self.client_output {
                output.push((place, key, bytes, closes));
            }
        }
        self.dial(place, wanted);
        self.call_workers(place.node);
    }

    /// Plans turns for the workers that were woken.
    pub(crate) fn call_workers(&mut self, node: usize) {
        let Some(process) = &self.machines[node].process else { return };
        let incarnation = process.incarnation;
        let called: Vec<usize> = process.take_calls().collect();
        for worker in called {
            let at = self.now + Duration::from_nanos(1_000 + self.random.below(CALL_MAX.as_nanos() as u64));
            self.plan(at, Event::Turn { place: Place { node, worker, incarnation }, is_call: true });
        }
    }

    /// All control planes run for a quantum.
    fn run_control(&mut self) {
        self.deliver_messages();
        for node in 0..self.machines.len() {
            let local = self.machines[node].update_clock(self.now);
            let machine = &self.machines[node];
            let Some(process) = machine.process.as_ref().filter(|_| machine.runs_control()) else { continue };
            machine.raft_log.allow_crash(machine.raft_log.is_crash_planned() && self.is_safe_elsewhere(node));
            process.run(local);
            if !process.platform.jobs.lock().is_empty()
                && self.random.chance(QUANTUM.div_duration_f64(JOB_DELAY))
            {
                let jobs = std::mem::take(&mut *process.platform.jobs.lock());
                jobs.into_iter().for_each(|job| job());
            }
            let (has_exited, has_crashed) = (process.has_exited(), machine.raft_log.has_crashed());
            self.collect_messages();
            self.call_workers(node);
            if has_crashed {
                self.trouble(node);
                self.crashes += 1;
            }
            if has_exited || has_crashed {
                self.end_process(node);
            }
        }
        self.observe();
        self.plan(self.now + QUANTUM, Event::Quantum);
    }

    /// Starts a node's process.
    pub(crate) fn start(&mut self, node: usize) {
        let outbox = std::sync::Arc::clone(&self.messages.outbox);
        self.machines[node].start(&self.setup, &outbox, self.now);
        self.log_event(&format!("node {node} starts"));
        // A machine that has lost its disk has a new id. The former one would look like a node about to join.
        let running = || self.machines.iter().enumerate().filter(|(_, machine)| machine.process.is_some());
        for process in self.machines.iter().filter_map(|machine| machine.process.as_ref()) {
            for (index, machine) in running().filter(|(index, it)| it.id.0 != *index as u64 + 1) {
                process.control.see_node(machine.id, crate::machine::addresses(index).http);
            }
        }
        let process = self.machines[node].process.as_ref().expect("just started");
        let (workers, incarnation) = (process.workers.len(), process.incarnation);
        for worker in 0..workers {
            self.plan(self.now, Event::Turn { place: Place { node, worker, incarnation }, is_call: true });
        }
        if self.setup.is_persistent || self.setup.takes_snapshots {
            self.plan(self.now, Event::Sync { node, incarnation });
        }
    }

    /// A node's disk has done what was asked of it, and is asked for more.
    fn sync(&mut self, node: usize, incarnation: u64) {
        let machine = &mut self.machines[node];
        machine.update_clock(self.now);
        if machine.process.as_ref().is_none_or(|process| process.incarnation != incarnation) {
            return;
        }
        if let Some(log) = machine.awake().and_then(|process| process.log.as_mut()) {
            log.turn().expect("simulated disks do not fail here");
        }
        if let Some(saver) = machine.awake().and_then(|process| process.saver.as_mut()) {
            saver.turn();
        }
        self.call_workers(node);
        let longest = if self.random.chance(SYNCS_SLOW) { SYNC_SLOW_MAX } else { SYNC_MAX };
        let took = Duration::from_nanos(100_000 + self.random.below(longest.as_nanos() as u64));
        self.plan(self.now + took, Event::Sync { node, incarnation });
    }

    /// A node's process is gone, and all that was in its memory.
    pub(crate) fn end_process(&mut self, node: usize) {
        self.log_event(&format!("the process of node {node} ends"));
        if !self.setup.waits_for_replicas {
            self.allow_loss();
        }
        self.machines[node].crash(&mut self.random);
        self.lose_links(node);
        self.lose_clients(node);
        self.lose_multi_key_clients(node);
        self.pubsub.lose_node(node);
    }

    /// Stops a node's workers. Some have just read the clock, and will then read what arrives meanwhile.
    pub(crate) fn pause(&mut self, node: usize, why: Standstill) {
        self.machines[node].update_clock(self.now);
        if let Some(process) = self.machines[node].awake() {
            for (worker, mid_turn) in process.workers.iter_mut().zip(&mut process.mid_turn) {
                *mid_turn = self.random.chance(0.5);
                if *mid_turn {
                    worker.begin_turn();
                }
            }
        }
        self.machines[node].pause(why, self.now);
    }

    /// Lets a node's process go on where it was stopped.
    pub(crate) fn resume(&mut self, node: usize) {
        self.machines[node].resume(self.now);
        let Some(process) = &mut self.machines[node].process else { return };
        let (incarnation, mid_turn) = (process.incarnation, std::mem::take(&mut process.mid_turn));
        process.mid_turn = vec![false; mid_turn.len()];
        for (worker, is_mid_turn) in mid_turn.into_iter().enumerate() {
            let place = Place { node, worker, incarnation };
            if is_mid_turn {
                let mut written = self.take_written(place);
                written.extend(self.multi_key.take_written(place));
                self.go_on_with_turn(place, |worker| {
                    for (key, bytes) in written {
                        if let Some(input) = worker.input(key) {
                            input.extend(bytes);
                            worker.process(key);
                        }
                    }
                });
            }
            self.plan(self.now, Event::Turn { place, is_call: true });
        }
    }
}

type Output = Vec<(SlabId, Vec<u8>, bool)>;

/// What a worker has written to links and to clients, and whether each is to be closed.
fn take_output(worker: &mut Worker) -> (Output, Output) {
    let (mut flushes, mut sent, mut replied) = (Vec::new(), Output::new(), Output::new());
    worker.take_flush(&mut flushes);
    for flush in flushes {
        match flush {
            Flush::Link(key) => {
                let bytes = worker.link_output(key).map(std::mem::take).unwrap_or_default();
                worker.trim_link(key);
                let closes = worker.is_link_closing(key);
                if closes {
                    worker.link_closed(key);
                }
                sent.push((key, bytes, closes));
            }
            Flush::Connection(key) => {
                let bytes = worker.output(key).map(std::mem::take).unwrap_or_default();
                worker.trim(key);
                let closes = worker.is_closing(key);
                if closes {
                    worker.closed(key);
                }
                replied.push((key, bytes, closes));
            }
        }
    }
    (sent, replied)
}
