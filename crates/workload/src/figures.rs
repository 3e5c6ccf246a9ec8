//! Counts of what the workloads did: a run without violations proves little if nothing succeeded.

use crate::Operation;
use crate::operation::{Form, Outcome, keys_of, row};
use protocol::Value;
use std::collections::BTreeMap;

/// Counts of operations that have ended.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    /// Operations that were executed and acknowledged.
    pub acknowledged: u64,
    /// Those among them that name at least two keys.
    pub multi_key: u64,
    /// Operations that were refused, or aborted by `WATCH`.
    pub refused: u64,
    /// Operations whose outcome the client does not know.
    pub in_doubt: u64,
    /// For each command by name: how often its reply was not an error, nil, empty or 0.
    pub successes: BTreeMap<&'static str, u64>,
    /// Changes of prefix rules that were accepted.
    pub rule_changes: u64,
    /// The cache-aside workload, which the other counts leave out.
    pub cache: CacheFigures,
}

/// Counts of the cache-aside workload's answered operations.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheFigures {
    pub(crate) hits: u64,
    pub(crate) stale_hits: u64,
    pub(crate) fills: u64,
    pub(crate) refused_fills: u64,
    pub(crate) invalidations: u64,
}

impl CacheFigures {
    /// Each count with its name. A run in which one is 0 has not tested the cache.
    pub fn named(&self) -> [(&'static str, u64); 5] {
        [
            ("hits", self.hits),
            ("stale hits", self.stale_hits),
            ("fills", self.fills),
            ("refused fills", self.refused_fills),
            ("invalidations", self.invalidations),
        ]
    }
}

impl Figures {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Figures) {
        self.acknowledged += other.acknowledged;
        self.multi_key += other.multi_key;
        self.refused += other.refused;
        self.in_doubt += other.in_doubt;
        self.rule_changes += other.rule_changes;
        self.cache.hits += other.cache.hits;
        self.cache.stale_hits += other.cache.stale_hits;
        self.cache.fills += other.cache.fills;
        self.cache.refused_fills += other.cache.refused_fills;
        self.cache.invalidations += other.cache.invalidations;
        for (name, count) in &other.successes {
            *self.successes.entry(name).or_default() += count;
        }
    }

    /// The multi-key commands of the table that never succeeded.
    pub fn never_succeeded(&self) -> Vec<&'static str> {
        let names = crate::multi_key_commands().map(|command| command.name);
        names.filter(|name| !self.successes.contains_key(name)).collect()
    }

    pub(crate) fn count(&mut self, operation: &Operation) {
        match operation.outcome {
            Outcome::Refused(_) => self.refused += 1,
            Outcome::InDoubt(_) => self.in_doubt += 1,
            Outcome::Committed | Outcome::Stopped(_) => {
                self.acknowledged += 1;
                self.multi_key += u64::from(keys_of(&operation.commands).len() > 1);
            }
        }
        if operation.outcome != Outcome::Committed {
            return;
        }
        let wrapper = match operation.form {
            Form::Watch { .. } => commands::lookup::lookup(b"watch"),
            Form::Script(script) => commands::lookup::lookup(script.command.as_bytes()),
            Form::Plain | Form::Multi => None,
        };
        let steps = operation.commands.iter().zip(&operation.replies);
        let succeeded = steps.filter(|(_, reply)| is_success(reply)).map(|(line, _)| row(line));
        for command in succeeded.chain(wrapper) {
            *self.successes.entry(command.name).or_default() += 1;
        }
    }
}

fn is_success(reply: &Value) -> bool {
    match reply {
        Value::Error(_) | Value::Null | Value::NullArray | Value::Integer(0) => false,
        Value::Array(items) => !items.is_empty(),
        _ => true,
    }
}

/// The lines of `INFO transactions` that show a lock or a transaction record. An absent field counts as 0.
pub fn held_by_transactions(info: &[u8]) -> Vec<String> {
    let is_held = |line: &&str| matches!(line.split_once(':'), Some(("transaction_locks" | "transactions_prepared" | "transaction_records" | "transaction_staged_bytes", count)) if count != "0");
    String::from_utf8_lossy(info).lines().filter(is_held).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::handmade::history;

    #[test]
    fn locks_and_prepared_transactions_are_read_from_info() {
        assert!(held_by_transactions(b"").is_empty());
        let info = b"# Transactions\r\ntransaction_locks:0\r\ntransactions_prepared:2\r\nother:7\r\n";
        assert_eq!(held_by_transactions(info), ["transactions_prepared:2"]);
        assert_eq!(held_by_transactions(b"transaction_locks:10\r\n"), ["transaction_locks:10"]);
    }

    #[test]
    fn a_command_that_only_fails_has_not_succeeded() {
        let mut figures = Figures::default();
        let operations = ["1 2 RENAME a b -> -ERR; COPY a b -> :1", "3 ? MSET a 1 b 2", "4 5 GET a -> 1"];
        history(&operations).iter().for_each(|operation| figures.count(operation));
        let missing = figures.never_succeeded();
        assert!(missing.contains(&"rename") && missing.contains(&"mset") && !missing.contains(&"copy"));
        assert_eq!((figures.acknowledged, figures.multi_key, figures.in_doubt), (2, 1, 1));
    }
}
