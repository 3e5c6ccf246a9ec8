//! All workloads of a run, as a driver sees them: pipelines out, replies in.

use crate::cache_aside::CacheAside;
use crate::operation::{Form, Outcome, line, show};
use crate::{Anomaly, Client, CommandLine, Figures, KeyGroup, Operation, Violation, Workload, request};
use protocol::Value;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Mono, Random};

/// Unexpected replies that are kept until the driver takes them.
const UNEXPECTED_MAX: usize = 20;

/// Which replies a client waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// To `WATCH` and the reads after it.
    Watch,
    /// To `UNWATCH`, after one of those failed.
    Unwatch,
    /// To the pipeline that executes the operation.
    Execute,
    /// To the final read of a group.
    FinalRead,
}

struct Pending {
    group: u64,
    stage: Stage,
    operation: Operation,
}

/// Generates operations for any number of clients, and records what comes of them.
pub struct Workloads {
    random: Random,
    one_slot_share: f64,
    groups: BTreeMap<u64, KeyGroup>,
    groups_made: u64,
    /// The group that takes the new operations of each workload.
    current: BTreeMap<Workload, u64>,
    /// Retired groups whose final read is due and not acknowledged yet.
    unread: BTreeSet<u64>,
    /// By the number of the client.
    pending: BTreeMap<usize, Pending>,
    unexpected: Vec<Violation>,
    figures: Figures,
    cache_aside: CacheAside,
}

impl Workloads {
    /// In `one_slot_share` (0 to 1) of the groups the keys share a hash tag; in the others they spread out.
    pub fn new(seed: u64, one_slot_share: f64) -> Workloads {
        Workloads {
            random: Random::seeded(seed),
            one_slot_share,
            groups: BTreeMap::new(),
            groups_made: 0,
            current: BTreeMap::new(),
            unread: BTreeSet::new(),
            pending: BTreeMap::new(),
            unexpected: Vec::new(),
            figures: Figures::default(),
            cache_aside: CacheAside::new(!seed),
        }
    }

    /// Begins an operation for a client that has none in flight; returns the pipeline to send.
    pub fn begin(&mut self, client: Client, workload: Workload, now: Mono) -> Vec<CommandLine> {
        let current = self.current.get(&workload).copied().filter(|id| !self.groups[id].is_full());
        let id = current.unwrap_or_else(|| self.add_group(workload));
        let operation = self.groups.get_mut(&id).expect("current groups exist").generate(&mut self.random);
        let stage = if matches!(operation.form, Form::Watch { .. }) { Stage::Watch } else { Stage::Execute };
        self.send(Pending { group: id, stage, operation }, client, now)
    }

    /// Like [`Workloads::begin`], for the cache-aside workload.
    pub fn begin_cache_aside(&mut self, client: Client, now: Mono) -> Vec<CommandLine> {
        self.cache_aside.begin(client, now)
    }

    /// Takes one reply for each command of the client's last pipeline. If the operation goes on, returns the
    /// pipeline to send next on the same connection.
    ///
    /// # Panics
    /// If the client has no operation in flight.
    pub fn receive(&mut self, client: usize, replies: &[Value], now: Mono) -> Option<Vec<CommandLine>> {
        if self.cache_aside.awaits(client) {
            let checked = self.cache_aside.receive(client, now, replies, &mut self.figures.cache);
            self.unexpected.extend(checked.err().filter(|_| self.unexpected.len() < UNEXPECTED_MAX));
            return None;
        }
        let mut pending = self.pending.remove(&client).expect("replies follow a request");
        pending.operation.ended = now;
        match pending.stage {
            Stage::Watch => {
                let next = self.after_watch(&mut pending, replies);
                self.pending.insert(client, pending);
                return Some(next);
            }
            Stage::Unwatch => {}
            Stage::Execute | Stage::FinalRead => self.after_execute(&mut pending.operation, replies),
        }
        self.end(pending);
        None
    }

    /// The client's connection broke or timed out. Does nothing if it has no operation in flight.
    pub fn abandon(&mut self, client: usize, now: Mono) {
        self.cache_aside.abandon(client);
        let Some(mut pending) = self.pending.remove(&client) else { return };
        pending.operation.ended = now;
        pending.operation.outcome = match pending.stage {
            Stage::Watch | Stage::Unwatch => Outcome::Refused("EXEC was not sent".to_owned()),
            Stage::Execute | Stage::FinalRead => Outcome::InDoubt("no reply".to_owned()),
        };
        self.end(pending);
    }

    /// A node has evicted this key, which may be one of a group.
    pub fn note_eviction(&mut self, key: &str, now: Mono) {
        self.groups.values_mut().for_each(|group| group.note_eviction(key, now));
    }

    /// Checks all groups as they are now. Operations in flight count as in doubt.
    pub fn check_so_far(&self) -> Vec<Violation> {
        let open =
            |id: u64| self.pending.values().filter(move |it| it.group == id).map(|it| it.operation.clone());
        self.groups.iter().flat_map(|(id, group)| group.check_with(open(*id))).collect()
    }

    /// Retires every group and makes its final read due. Later operations use new groups.
    pub fn retire_all(&mut self) {
        self.current.clear();
        self.unread.extend(self.groups.iter().filter(|(_, group)| !group.is_finished).map(|(id, _)| *id));
    }

    /// Begins a final read, if one is due on a group without an operation in flight; the pipeline to send. A
    /// final read that fails is due again.
    pub fn begin_final_read(&mut self, client: Client, now: Mono) -> Option<Vec<CommandLine>> {
        let id = *self.unread.iter().find(|id| self.groups[id].open == 0)?;
        let operation = self.groups[&id].final_read();
        Some(self.send(Pending { group: id, stage: Stage::FinalRead, operation }, client, now))
    }

    /// How many retired groups still lack their final read.
    pub fn final_reads_due(&self) -> usize {
        self.unread.len()
    }

    /// Hands over the groups that have had their final read, to be checked.
    pub fn take_finished(&mut self) -> Vec<KeyGroup> {
        let groups = std::mem::take(&mut self.groups).into_iter();
        let (finished, others): (BTreeMap<_, _>, _) = groups.partition(|(_, group)| group.is_finished);
        self.groups = others;
        finished.into_values().collect()
    }

    /// Ends the run: abandons operations in flight, and returns all groups, with or without a final read.
    pub fn take_all(&mut self, now: Mono) -> Vec<KeyGroup> {
        let clients: Vec<usize> = self.pending.keys().copied().collect();
        clients.into_iter().for_each(|client| self.abandon(client, now));
        self.current.clear();
        self.unread.clear();
        std::mem::take(&mut self.groups).into_values().collect()
    }

    /// Hands over the violations that one reply shows: it is impossible, or has invalidated data.
    pub fn take_unexpected(&mut self) -> Vec<Violation> {
        std::mem::take(&mut self.unexpected)
    }

    /// Counts of all operations that have ended.
    pub fn figures(&self) -> &Figures {
        &self.figures
    }

    fn add_group(&mut self, workload: Workload) -> u64 {
        self.groups_made += 1;
        let id = self.groups_made;
        let name = format!("{workload:?}{id}").to_lowercase();
        let name = if self.random.chance(self.one_slot_share) { format!("{{{name}}}") } else { name };
        self.groups.insert(id, KeyGroup::new(workload, name, &mut self.random));
        self.current.insert(workload, id);
        id
    }

    fn send(&mut self, mut pending: Pending, client: Client, now: Mono) -> Vec<CommandLine> {
        (pending.operation.client, pending.operation.begun) = (client, now);
        self.groups.get_mut(&pending.group).expect("chosen among them").open += 1;
        let request = request::first_request(&pending.operation);
        let earlier = self.pending.insert(client.number, pending);
        assert!(earlier.is_none(), "client {} has two operations under way", client.number);
        request
    }

    fn after_watch(&mut self, pending: &mut Pending, replies: &[Value]) -> Vec<CommandLine> {
        let operation = &mut pending.operation;
        let failed = replies.iter().find(|reply| request::cluster_error(reply).is_some());
        if let Some(error) = failed.or(replies.first().filter(|watch| watch.is_error())) {
            operation.outcome = Outcome::Refused(show(error));
            if failed.is_none() {
                self.note_unexpected(&show(error), operation);
            }
            pending.stage = Stage::Unwatch;
            return vec![line("UNWATCH")];
        }
        // If EXEC commits, the watched keys have not changed: these reads are part of its atomic step.
        operation.replies = replies[1..].to_vec();
        self.groups[&pending.group].complete(operation, &mut self.random);
        pending.stage = Stage::Execute;
        request::multi(&operation.commands[operation.replies.len()..])
    }

    fn after_execute(&mut self, operation: &mut Operation, replies: &[Value]) {
        let wanted = operation.commands.len() - operation.replies.len();
        let unexpected = match request::interpret(operation.form, replies) {
            Ok((Outcome::Committed, replies)) if replies.len() != wanted => show(&Value::Array(replies)),
            Ok((outcome, replies)) => {
                operation.outcome = outcome;
                operation.replies.extend(replies);
                return operation.remove_answered(|_, reply| request::is_refused_write(reply));
            }
            Err(unexpected) => unexpected,
        };
        operation.outcome = Outcome::InDoubt("unexpected reply".to_owned());
        self.note_unexpected(&unexpected, operation);
    }

    fn note_unexpected(&mut self, replies: &str, operation: &Operation) {
        if self.unexpected.len() < UNEXPECTED_MAX {
            self.unexpected.push(Violation::new(Anomaly::UnexpectedReply, replies, &[operation]));
        }
    }

    fn end(&mut self, Pending { group: id, stage, operation }: Pending) {
        self.figures.count(&operation);
        let group = self.groups.get_mut(&id).expect("a group stays while an operation is under way");
        group.open -= 1;
        if stage == Stage::FinalRead {
            if operation.outcome != Outcome::Committed {
                return;
            }
            group.is_finished = true;
            self.unread.remove(&id);
        }
        group.history.push(operation);
    }
}
