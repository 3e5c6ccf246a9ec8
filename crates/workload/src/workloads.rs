//! All workloads of a run, as a driver sees them: pipelines out, replies in.

use crate::cache_aside::CacheAside;
use crate::operation::{Form, Outcome, line, show};
use crate::{Anomaly, Client, CommandLine, Figures, KeyGroup, Operation, Violation, Workload, request};
use protocol::Value;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Mono, Random};

/// Unexpected replies that are kept until the driver takes them.
const UNEXPECTED_MAX: usize = 20;
/// Share of requests that change a prefix rule, in a run that has them.
const RULE_CHANGES: f64 = 0.03;
/// The errors by which such a change is rightly refused, besides those of the cluster.
const RULE_REFUSALS: [&str; 2] = ["has keys that begin with", "there is no rule"];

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

fn group_name(workload: Workload, id: u64) -> String {
    format!("{workload:?}{id}").to_lowercase()
}

/// Generates operations for any number of clients, and records what comes of them.
pub struct Workloads {
    random: Random,
    one_slot_share: f64,
    changes_rules: bool,
    /// The clients whose request is a change of a prefix rule.
    changing_rules: BTreeSet<usize>,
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
    /// In `one_slot_share` (0 to 1) of the groups the keys share a hash tag; in the others they spread out,
    /// unless a prefix rule holds them. With `changes_rules`, clients set and remove such rules.
    pub fn new(seed: u64, one_slot_share: f64, changes_rules: bool) -> Workloads {
        Workloads {
            random: Random::seeded(seed),
            one_slot_share,
            changes_rules,
            changing_rules: BTreeSet::new(),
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
        if self.changes_rules && self.random.chance(RULE_CHANGES) {
            self.changing_rules.insert(client.number);
            return vec![self.change_of_rule(workload)];
        }
        let current = self.current.get(&workload).copied().filter(|id| !self.groups[id].is_full());
        let id = current.unwrap_or_else(|| self.add_group(workload));
        let operation = self.groups.get_mut(&id).expect("current groups exist").generate(&mut self.random);
        let stage = if matches!(operation.form, Form::Watch { .. }) { Stage::Watch } else { Stage::Execute };
        self.send(Pending { group: id, stage, operation }, client, now)
    }

    /// For the prefix of a group that has keys, of one whose first writes race with the change, or of a later one.
    fn change_of_rule(&mut self, workload: Workload) -> CommandLine {
        let id = match self.random.below(4) {
            0 => self.current.get(&workload).copied().unwrap_or(0),
            1 => self.add_group(workload),
            _ => self.groups_made + 1 + self.random.below(2),
        };
        let prefix = group_name(workload, id);
        line(&if self.random.chance(0.8) {
            format!("PLACEMENT SET {prefix}: 0")
        } else {
            format!("PLACEMENT DEL {prefix}:")
        })
    }

    fn after_change_of_rule(&mut self, reply: &Value) {
        let text = show(reply);
        self.figures.rule_changes += u64::from(!reply.is_error());
        if reply.is_error()
            && request::cluster_error(reply).is_none()
            && !RULE_REFUSALS.iter().any(|it| text.contains(it))
            && self.unexpected.len() < UNEXPECTED_MAX
        {
            self.unexpected.push(Violation::new(
                Anomaly::UnexpectedReply,
                &format!("PLACEMENT: {text}"),
                &[],
            ));
        }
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
        if self.changing_rules.remove(&client) {
            self.after_change_of_rule(&replies[0]);
            return None;
        }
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
        self.changing_rules.remove(&client);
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
        let name = group_name(workload, id);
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
