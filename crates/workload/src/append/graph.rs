//! The dependencies between committed transactions, and the shortest cycle among them.

use crate::{Anomaly, Operation, Violation};
use std::collections::{BTreeMap, VecDeque};

/// Why one transaction comes before another in any serial order; with the key that shows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Dependency<'a> {
    /// The second appended after an element of the first.
    WriteWrite(&'a str),
    /// The second read an element of the first.
    WriteRead(&'a str),
    /// The first read the list without an element of the second.
    ReadWrite(&'a str),
    /// The first was acknowledged before the second was sent.
    RealTime,
}

pub(super) struct Graph<'a> {
    history: &'a [Operation],
    /// The committed transactions, as ascending indices into the history.
    committed: Vec<usize>,
    /// For each operation of the history, those that must come after it.
    edges: Vec<Vec<(usize, Dependency<'a>)>>,
}

impl<'a> Graph<'a> {
    pub(super) fn new(history: &'a [Operation], committed: Vec<usize>) -> Graph<'a> {
        Graph { history, committed, edges: vec![Vec::new(); history.len()] }
    }

    /// Adds an edge, if it is between two committed transactions.
    pub(super) fn add(&mut self, from: usize, to: usize, dependency: Dependency<'a>) {
        if from != to && [from, to].iter().all(|index| self.committed.binary_search(index).is_ok()) {
            self.edges[from].push((to, dependency));
        }
    }

    /// Adds the real-time edges and looks for a cycle.
    pub(super) fn find_cycle(mut self) -> Option<Violation> {
        for &from in &self.committed {
            let later = self.committed.iter().filter(|to| self.history[from].precedes(&self.history[**to]));
            self.edges[from].extend(later.map(|to| (*to, Dependency::RealTime)));
        }
        let cycles = self.unordered().into_iter().filter_map(|start| self.shortest_cycle(start));
        let cycle = cycles.min_by_key(Vec::len)?;
        let mut witness = format!("{} transactions, each of which must come before the next", cycle.len());
        for (index, dependency) in cycle {
            let reason = match dependency {
                Dependency::WriteWrite(key) => format!("ww: the next appends to {key} behind it"),
                Dependency::WriteRead(key) => format!("wr: the next reads its append to {key}"),
                Dependency::ReadWrite(key) => format!("rw: it reads {key} without the append of the next"),
                Dependency::RealTime => "real time: it is acknowledged before the next is sent".to_owned(),
            };
            witness.push_str(&format!("\n{}\n{:23}{reason}", self.history[index], ""));
        }
        Some(Violation { anomaly: Anomaly::Cycle, witness })
    }

    /// What a topological sort leaves over: transactions on a cycle or after one.
    fn unordered(&self) -> Vec<usize> {
        let mut incoming = vec![0_usize; self.edges.len()];
        self.edges.iter().flatten().for_each(|(to, _)| incoming[*to] += 1);
        let mut ready: Vec<usize> = (0..incoming.len()).filter(|index| incoming[*index] == 0).collect();
        while let Some(index) = ready.pop() {
            for (to, _) in &self.edges[index] {
                incoming[*to] -= 1;
                if incoming[*to] == 0 {
                    ready.push(*to);
                }
            }
        }
        (0..incoming.len()).filter(|index| incoming[*index] > 0).collect()
    }

    /// By breadth-first search: each transaction with the edge that leaves it.
    fn shortest_cycle(&self, start: usize) -> Option<Vec<(usize, Dependency<'a>)>> {
        let mut reached_by = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while !reached_by.contains_key(&start) {
            let from = queue.pop_front()?;
            for (to, dependency) in &self.edges[from] {
                reached_by.entry(*to).or_insert_with(|| {
                    queue.push_back(*to);
                    (from, *dependency)
                });
            }
        }
        let mut cycle = vec![reached_by[&start]];
        while let Some((last, _)) = cycle.last().filter(|(last, _)| *last != start) {
            cycle.push(reached_by[last]);
        }
        cycle.reverse();
        Some(cycle)
    }
}
