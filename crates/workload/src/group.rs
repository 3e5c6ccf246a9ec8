//! A few keys that one workload uses for a while, and the history of all operations on them.

use crate::generic::{self, Generic};
use crate::operation::{Form, Outcome, line, writes};
use crate::{CommandLine, Operation, Violation, append, bank};
use stdx::{Mono, Random};

/// Operations of a group at most, refused ones included.
const HISTORY_MAX: usize = 1_000;

/// A kind of workload; see the list in the crate's documentation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Workload {
    /// List-append transactions.
    Append,
    /// Bank transfers.
    Bank,
    /// Commands derived from the command table.
    Generic,
}

impl Workload {
    /// Any of them. The generic workload has the most commands to cover and gets half of the turns.
    pub fn any(random: &mut Random) -> Workload {
        *crate::pick(random, &[Workload::Append, Workload::Bank, Workload::Generic, Workload::Generic])
    }
}

enum Generator {
    Append,
    Bank,
    Generic(Generic),
}

/// Keys that are checked together, and their history.
pub struct KeyGroup {
    name: String,
    keys: Vec<String>,
    generator: Generator,
    /// The last number that was written: no two writes use the same one.
    written: u64,
    /// Operations that have ended.
    pub(crate) history: Vec<Operation>,
    /// Its keys that nodes have evicted, and when, in that order.
    evictions: Vec<(String, Mono)>,
    /// Operations in flight.
    pub(crate) open: usize,
    /// The final read has been acknowledged.
    pub(crate) is_finished: bool,
}

impl KeyGroup {
    /// A group whose keys begin with `name` and do not exist yet.
    pub(crate) fn new(workload: Workload, name: String, random: &mut Random) -> KeyGroup {
        let (generator, keys) = match workload {
            Workload::Append => (Generator::Append, 3 + random.below(3)),
            Workload::Bank => (Generator::Bank, 3 + random.below(6)),
            Workload::Generic => (Generator::Generic(Generic::new(&name, random)), 2 + random.below(3)),
        };
        let keys =
            (b'a'..).take(keys as usize).map(|letter| format!("{name}:{}", char::from(letter))).collect();
        KeyGroup {
            name,
            keys,
            generator,
            written: 0,
            history: Vec::new(),
            evictions: Vec::new(),
            open: 0,
            is_finished: false,
        }
    }

    /// The operations that have ended.
    pub fn history(&self) -> &[Operation] {
        &self.history
    }

    /// Runs the checker of the group's workload; at most one violation of each kind.
    pub fn check(&self) -> Vec<Violation> {
        self.check_with([])
    }

    /// Like [`KeyGroup::check`], while these operations are still in flight.
    pub(crate) fn check_with(&self, open: impl IntoIterator<Item = Operation>) -> Vec<Violation> {
        let mut history: Vec<Operation> = self.history.iter().cloned().chain(open).collect();
        self.evictions.iter().for_each(|(key, at)| self.allow_for_eviction(&mut history, key, *at));
        let mut violations = match &self.generator {
            Generator::Append => append::check(&history),
            Generator::Bank => bank::check(&history),
            Generator::Generic(_) => {
                generic::check(&history, &self.read_all(), generic::STEPS_MAX).into_iter().collect()
            }
        };
        violations.sort_by_key(|violation| violation.anomaly);
        violations.dedup_by_key(|violation| violation.anomaly);
        for violation in &mut violations {
            violation.witness.insert_str(0, &format!("{}: ", self.name));
        }
        violations
    }

    /// A node has evicted this key, which may be one of the group.
    pub(crate) fn note_eviction(&mut self, key: &str, now: Mono) {
        if key.split_once(':').is_some_and(|(name, _)| name == self.name) {
            self.evictions.push((key.to_owned(), now));
        }
    }

    /// An eviction is a `DEL` in doubt, since a failover may undo it. The checkers that know no `DEL` do
    /// without the reads that it may have changed.
    fn allow_for_eviction(&self, history: &mut Vec<Operation>, key: &str, at: Mono) {
        match self.generator {
            Generator::Generic(_) => history.push(Operation {
                outcome: Outcome::InDoubt("evicted".to_owned()),
                begun: at,
                ended: at,
                ..Operation::new(Form::Plain, vec![line(&format!("DEL {key}"))])
            }),
            Generator::Bank => history.retain(|operation| operation.ended < at),
            Generator::Append => {
                for operation in history.iter_mut().filter(|operation| operation.ended >= at) {
                    operation.remove_answered(|command, _| command[1] == key && !writes(command));
                }
            }
        }
    }

    /// Whether the history is as long as its checker can take, or has an eviction.
    pub(crate) fn is_full(&self) -> bool {
        let (operations_max, in_doubt_max) = match self.generator {
            Generator::Append => (append::OPERATIONS_MAX, usize::MAX),
            Generator::Bank => (bank::OPERATIONS_MAX, usize::MAX),
            Generator::Generic(_) => (generic::OPERATIONS_MAX, generic::IN_DOUBT_MAX),
        };
        // Operations in flight may end in doubt too.
        let in_doubt =
            self.history.iter().filter(|operation| operation.is_write_in_doubt()).count() + self.open;
        self.history.len() + self.open >= HISTORY_MAX
            || self.not_refused() >= operations_max
            || in_doubt >= in_doubt_max
            || !self.evictions.is_empty()
    }

    pub(crate) fn generate(&mut self, random: &mut Random) -> Operation {
        let is_first = self.not_refused() == 0;
        let keys = &self.keys;
        let written = &mut self.written;
        match &self.generator {
            Generator::Append => append::generate(keys, written, random),
            Generator::Bank => bank::generate(keys, random),
            Generator::Generic(generic) if is_first => generic.fill(keys, written, random),
            Generator::Generic(generic) => generic.generate(keys, written, random),
        }
    }

    /// Adds to a `WATCH` operation the commands that depend on what it has read.
    pub(crate) fn complete(&self, operation: &mut Operation, random: &mut Random) {
        if matches!(self.generator, Generator::Bank) {
            bank::complete_transfer(operation, random);
        }
    }

    pub(crate) fn final_read(&self) -> Operation {
        Operation::new(Form::Multi, self.read_all())
    }

    fn read_all(&self) -> Vec<CommandLine> {
        match &self.generator {
            Generator::Append => self.keys.iter().map(|key| append::read(key)).collect(),
            Generator::Bank => bank::read_each(&self.keys),
            Generator::Generic(generic) => generic.read_all(&self.keys),
        }
    }

    fn not_refused(&self) -> usize {
        self.history.iter().filter(|operation| !operation.is_refused()).count() + self.open
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generic::model::Model;
    use crate::operation::handmade;
    use crate::violation::Anomaly;
    use std::collections::BTreeSet;

    /// Runs the next command of an operation; false if it has none left.
    fn step(group: &KeyGroup, store: &mut Model, operation: &mut Operation, random: &mut Random) -> bool {
        let Some(command) = operation.commands.get(operation.replies.len()) else { return false };
        operation.replies.push(store.call(command));
        if operation.form == (Form::Watch { reads: operation.replies.len() }) {
            group.complete(operation, random);
        }
        true
    }

    /// The anomalies in 30 groups on one store that runs operations in pairs. In `interleaved_share` of the
    /// pairs, one runs after the first command of the other.
    fn anomalies(workload: Workload, interleaved_share: f64) -> BTreeSet<Anomaly> {
        let mut random = Random::seeded(1);
        let mut found = BTreeSet::new();
        for _ in 0..30 {
            let mut group = KeyGroup::new(workload, "group".to_owned(), &mut random);
            let mut store = Model::restore(&Vec::new());
            while !group.is_full() {
                let mut pair = [group.generate(&mut random), group.generate(&mut random)];
                if random.chance(interleaved_share) {
                    step(&group, &mut store, &mut pair[1], &mut random);
                }
                let now = Mono(group.history.len() as u64);
                for mut operation in pair {
                    while step(&group, &mut store, &mut operation, &mut random) {}
                    if let Form::Script(script) = &mut operation.form {
                        script.stops_at_error = false;
                    }
                    (operation.begun, operation.ended, operation.outcome) = (now, now, Outcome::Committed);
                    group.history.push(operation);
                }
            }
            found.extend(group.check().iter().map(|violation| violation.anomaly));
        }
        found
    }

    #[test]
    fn an_eviction_excuses_only_later_reads_of_its_key() {
        for (workload, history) in [
            (Workload::Append, ["1 2 RPUSH g:a 1 -> :1", "4 5 LRANGE g:a 0 -1 -> []"]),
            (Workload::Bank, ["1 2 DECRBY g:a 1 -> :-1; INCRBY g:b 1 -> :1", "4 5 MGET g:a g:b -> [nil 1]"]),
            (Workload::Generic, ["1 2 SET g:a 1 -> OK", "4 5 GET g:a -> nil"]),
        ] {
            let is_excused_by = |key, at| {
                let mut group = KeyGroup::new(workload, "g".to_owned(), &mut Random::seeded(1));
                group.note_eviction(key, Mono(at));
                group.check_with(handmade::history(&history)).is_empty()
            };
            assert!(is_excused_by("g:a", 3), "{workload:?}");
            assert!(!is_excused_by("g:a", 6) && !is_excused_by("g2:a", 3), "{workload:?}");
            assert_eq!(is_excused_by("g:b", 3), workload == Workload::Bank, "a total is of all accounts");
        }
    }

    #[test]
    fn every_workload_accepts_a_serial_store_and_exposes_one_without_isolation() {
        for (workload, interleaved_share, anomaly) in [
            (Workload::Append, 0.1, Anomaly::Cycle),
            (Workload::Bank, 0.1, Anomaly::WrongTotal),
            (Workload::Generic, 1.0, Anomaly::NotLinearizable),
        ] {
            assert_eq!(anomalies(workload, 0.0), BTreeSet::new(), "{workload:?}");
            let found = anomalies(workload, interleaved_share);
            assert!(found.contains(&anomaly), "{workload:?}: {found:?}");
        }
    }
}
