//! Evictions: the checkers learn of each before any client can, and each must be one that a policy allows.

use crate::world::World;
use store::eviction::{Policy, Scope};

impl World {
    /// Takes the evictions of the turn that a node has just had.
    pub(super) fn learn_of_evictions(&mut self, node: usize) {
        let evicted = std::mem::take(&mut *self.evicted.lock());
        for (db, key) in evicted {
            let name = key.escape_ascii().to_string();
            if self.setup.traces {
                self.log_event(&format!("node {node} evicts {name}"));
            }
            if !self.may_evict(node, db, &name) {
                self.invariants.report(format!("node {node} has evicted {name} from database {db}"));
            }
            *self.evictions.entry(db).or_default() += 1;
            self.clients.note_eviction(&name, self.now);
            self.multi_key.workloads.note_eviction(&name, self.now);
            self.multi_key.documents.note_eviction(&key);
            self.multi_key.timed.note_eviction(&name);
            self.pubsub.checker.note_eviction(&name);
        }
    }

    fn may_evict(&self, node: usize, db: u8, key: &str) -> bool {
        let documents = &self.multi_key.documents;
        let is_standby = self.machines[node].process.iter().any(|it| it.shared.site().source.is_some());
        !is_standby
            && db != super::loaders::UNEVICTED_DB
            && match (documents.rules_of(db), self.machines[node].memory.1) {
                (Some(rules), _) => !rules.contains("noeviction"),
                (None, Policy::Evict(Scope::Volatile, _)) => {
                    !workload::Documents::is_without_ttl(key.as_bytes())
                }
                (None, policy) => policy != Policy::NoEviction,
            }
    }
}
