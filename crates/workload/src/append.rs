//! List-append transactions, checked as Elle does (Kingsbury and Alvaro, VLDB 2020).
//!
//! Every element is appended once, so a read of a list shows its earlier versions and their writers. The
//! longest read is the version order, which yields the dependencies between transactions ([`graph`]). A
//! history is strictly serializable if they and real time form no cycle. Simpler anomalies are checked first.
//!
//! A transaction in doubt counts as committed once a read shows one of its elements; then all must be there.

mod graph;
#[cfg(test)]
mod tests;

use crate::operation::{Form, Outcome, line, number};
use crate::{Anomaly, CommandLine, Operation, Violation};
use graph::{Dependency, Graph};
use protocol::Value;
use std::collections::{BTreeMap, BTreeSet};
use stdx::Random;

/// Operations on one group of lists. Reads grow with it, and the graph with its square.
pub(crate) const OPERATIONS_MAX: usize = 80;
const COMMANDS_MAX: u64 = 5;

pub(crate) fn generate(keys: &[String], written: &mut u64, random: &mut Random) -> Operation {
    let mut command = |random: &mut Random, append_share: f64| {
        let key = crate::pick(random, keys);
        *written += 1;
        if random.chance(append_share) { line(&format!("RPUSH {key} {written}")) } else { read(key) }
    };
    let count = 2 + random.below(COMMANDS_MAX - 1) as usize;
    match random.below(10) {
        0 => Operation::new(Form::Plain, vec![command(random, 0.5)]),
        1 | 2 => {
            let reads = 1 + random.below(count as u64 - 1) as usize;
            let commands = (0..count).map(|index| command(random, if index < reads { 0.0 } else { 0.8 }));
            Operation::new(Form::Watch { reads }, commands.collect())
        }
        kind => {
            let append_share = if kind == 3 { 0.0 } else { 0.6 };
            let commands = (0..count).map(|_| command(random, append_share)).collect();
            Operation::atomic(random, commands)
        }
    }
}

pub(crate) fn read(key: &str) -> CommandLine {
    line(&format!("LRANGE {key} 0 -1"))
}

/// One `RPUSH`. `by` is an index into the history, and `step` one into the commands of that operation.
struct Append {
    by: usize,
    step: usize,
    element: i64,
    /// The reply, if it is known.
    length: Option<i64>,
}

/// One `LRANGE` whose reply is known.
struct Read {
    by: usize,
    step: usize,
    elements: Vec<i64>,
}

/// All that was done to one key.
#[derive(Default)]
struct List {
    appends: Vec<Append>,
    reads: Vec<Read>,
}

impl List {
    fn longest_read(&self) -> Option<&Read> {
        self.reads.iter().max_by_key(|read| read.elements.len())
    }

    fn version_order(&self) -> &[i64] {
        self.longest_read().map_or(&[], |read| &read.elements)
    }

    fn append_of(&self, element: i64) -> Option<&Append> {
        self.appends.iter().find(|append| append.element == element)
    }
}

struct Checker<'a> {
    history: &'a [Operation],
    violations: Vec<Violation>,
}

/// The anomalies of a history, the first of each kind.
pub(crate) fn check(history: &[Operation]) -> Vec<Violation> {
    let mut checker = Checker { history, violations: Vec::new() };
    let lists = checker.parse();
    for (key, list) in &lists {
        checker.check_version_order(key, list);
        list.reads.iter().for_each(|read| checker.check_read(key, list, read));
    }
    let observers = observers(history, &lists);
    for (key, list) in &lists {
        checker.check_missing_appends(key, list, &observers);
    }
    // The dependencies rest on all of the above.
    if checker.violations.is_empty() {
        lists.iter().for_each(|(key, list)| checker.check_lengths(key, list));
        let is_committed = |index: usize| history[index].is_acknowledged() || observers.contains_key(&index);
        let mut graph =
            Graph::new(history, (0..history.len()).filter(|index| is_committed(*index)).collect());
        lists.iter().for_each(|(key, list)| add_dependencies(&mut graph, key, list));
        checker.violations.extend(graph.find_cycle());
    }
    checker.violations
}

impl<'a> Checker<'a> {
    fn report(&mut self, anomaly: Anomaly, summary: &str, operations: &[usize]) {
        if self.violations.iter().all(|violation| violation.anomaly != anomaly) {
            let distinct: BTreeSet<usize> = operations.iter().copied().collect();
            let shown: Vec<&Operation> = distinct.iter().map(|index| &self.history[*index]).collect();
            self.violations.push(Violation::new(anomaly, summary, &shown));
        }
    }

    fn parse(&mut self) -> BTreeMap<&'a str, List> {
        let mut lists: BTreeMap<&str, List> = BTreeMap::new();
        for (by, operation) in self.history.iter().enumerate() {
            let mut is_expected = !matches!(operation.outcome, Outcome::Stopped(_));
            for (step, command) in operation.commands.iter().enumerate() {
                let list = lists.entry(&command[1]).or_default();
                let reply = operation.replies.get(step);
                if command[0] == "RPUSH" {
                    let element = command[2].parse().expect("generated");
                    let length = reply.and_then(number);
                    is_expected &= length.is_some() == reply.is_some();
                    list.appends.push(Append { by, step, element, length });
                } else if let Some(reply) = reply {
                    let elements = elements(reply);
                    is_expected &= elements.is_some();
                    list.reads.extend(elements.map(|elements| Read { by, step, elements }));
                }
            }
            if !is_expected {
                self.report(Anomaly::UnexpectedReply, "not the reply of a list of numbers", &[by]);
            }
        }
        lists
    }

    /// Every read is a prefix of the longest, whose elements each come from one possibly committed append.
    fn check_version_order(&mut self, key: &str, list: &List) {
        let Some(longest) = list.longest_read() else { return };
        let diverging = list.reads.iter().filter(|read| !longest.elements.starts_with(&read.elements));
        for read in diverging.clone() {
            let summary = format!("neither read of {key} is a prefix of the other");
            self.report(Anomaly::IncompatibleOrder, &summary, &[read.by, longest.by]);
        }
        for read in diverging.chain([longest]) {
            for (position, element) in read.elements.iter().enumerate() {
                let writer = list.append_of(*element).map(|append| append.by);
                let anomaly = match writer {
                    None => Anomaly::UnknownElement,
                    Some(_) if read.elements[..position].contains(element) => Anomaly::Duplicate,
                    Some(writer) if self.history[writer].is_refused() => Anomaly::AbortedRead,
                    Some(_) => continue,
                };
                self.report(anomaly, &format!("{element} in {key}"), &[writer.unwrap_or(read.by), read.by]);
            }
        }
    }

    /// A read ends with exactly its own transaction's earlier appends, preceded by another's last append.
    fn check_read(&mut self, key: &str, list: &List, read: &Read) {
        let own = list.appends.iter().filter(|append| append.by == read.by);
        let earlier: Vec<i64> =
            own.clone().filter(|append| append.step < read.step).map(|append| append.element).collect();
        let of_others = read.elements.strip_suffix(earlier.as_slice());
        let of_others =
            of_others.filter(|others| !own.clone().any(|append| others.contains(&append.element)));
        let Some(of_others) = of_others else {
            let summary = format!("a read of {key} does not end with the transaction's own appends");
            return self.report(Anomaly::Internal, &summary, &[read.by]);
        };
        let Some(last) = of_others.last().and_then(|element| list.append_of(*element)) else { return };
        if list.appends.iter().any(|append| append.by == last.by && append.step > last.step) {
            let summary =
                format!("{key} ends with {}, not with that transaction's last append", last.element);
            self.report(Anomaly::IntermediateRead, &summary, &[last.by, read.by]);
        }
    }

    /// An element that no read shows, although a read came after its transaction had taken effect.
    fn check_missing_appends(
        &mut self,
        key: &str,
        list: &List,
        observers: &BTreeMap<usize, BTreeSet<usize>>,
    ) {
        let history = self.history;
        let is_missing =
            |append: &&Append| !list.reads.iter().rev().any(|read| read.elements.contains(&append.element));
        for append in list.appends.iter().filter(|append| !history[append.by].is_refused()).filter(is_missing)
        {
            let reads = list.reads.iter().rev();
            for read in reads.filter(|read| read.by != append.by && history[read.by].is_acknowledged()) {
                let is_before =
                    |seer: &&usize| **seer == read.by || history[**seer].precedes(&history[read.by]);
                let observer = observers.get(&append.by).and_then(|all| all.iter().find(is_before));
                let anomaly = match observer {
                    Some(_) => Anomaly::HalfApplied,
                    None if history[append.by].precedes(&history[read.by]) => Anomaly::LostAppend,
                    None => continue,
                };
                let shown = [append.by, *observer.unwrap_or(&read.by), read.by];
                self.report(anomaly, &format!("{} is missing from {key}", append.element), &shown);
                break;
            }
        }
    }

    /// `RPUSH` replies with the position of its element.
    fn check_lengths(&mut self, key: &str, list: &List) {
        let Some(longest) = list.longest_read() else { return };
        for (position, element) in (1..).zip(&longest.elements) {
            let append = list.append_of(*element).expect("checked with the version order");
            if let Some(length) = append.length.filter(|length| *length != position) {
                let summary = format!("{element} is element {position} of {key}, but RPUSH replied {length}");
                self.report(Anomaly::IncompatibleOrder, &summary, &[append.by, longest.by]);
            }
        }
    }
}

fn elements(reply: &Value) -> Option<Vec<i64>> {
    let Value::Array(items) = reply else { return None };
    items.iter().map(number).collect()
}

/// For each transaction that a read shows an element of: the operations with such a read.
fn observers(history: &[Operation], lists: &BTreeMap<&str, List>) -> BTreeMap<usize, BTreeSet<usize>> {
    let mut observers: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
    for list in lists.values() {
        for append in list.appends.iter().filter(|append| !history[append.by].is_refused()) {
            let reads = list.reads.iter().filter(|read| read.by != append.by);
            for read in reads.filter(|read| read.elements.contains(&append.element)) {
                observers.entry(append.by).or_default().insert(read.by);
            }
        }
    }
    observers
}

fn add_dependencies<'a>(graph: &mut Graph<'a>, key: &'a str, list: &List) {
    let order = list.version_order();
    let writers: Vec<usize> =
        order.iter().filter_map(|element| list.append_of(*element)).map(|append| append.by).collect();
    // What no read shows was appended after all that any read shows.
    let unread = list.appends.iter().filter(|append| !order.contains(&append.element));
    let unread: Vec<usize> = unread.map(|append| append.by).collect();
    let writers_after = |length: usize| writers.get(length..=length).unwrap_or(&unread);
    for (position, writer) in writers.iter().enumerate() {
        for next in writers_after(position + 1) {
            graph.add(*writer, *next, Dependency::WriteWrite(key));
        }
    }
    for read in &list.reads {
        if let Some(writer) = writers[..read.elements.len()].last() {
            graph.add(*writer, read.by, Dependency::WriteRead(key));
        }
        for next in writers_after(read.elements.len()) {
            graph.add(read.by, *next, Dependency::ReadWrite(key));
        }
    }
}
