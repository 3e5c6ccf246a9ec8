//! Before the faults, documents fill the cluster. After them, all are read and searched.

use crate::machine::{Machine, index_of};
use crate::run::{ANSWERS_WITHIN, state};
use crate::world::World;
use protocol::Value;
use workload::CommandLine;

/// Documents that fill a store.
const STORE_DOCUMENTS: u64 = 300;
/// Nodes are full long before so many pipelines of writes.
const PIPELINES_MAX: usize = 1_000;
const TOP_UP_PIPELINES_MAX: usize = 20;
/// What a node may hold of its limit once the cluster is quiet.
const PERCENT_MAX: u64 = 105;
/// The index of a new copy is built after it, and may take a node a sixteenth above its limit (`docs/use/search.md`).
const INDEXED_PERCENT_MAX: u64 = 107;

impl World {
    /// Creates the store and the indexes, and writes until a node is full, or else the store.
    pub(crate) fn fill_with_documents(&mut self) -> Result<(), String> {
        let preparation = self.multi_key.documents.preparation();
        refuse_errors(&self.call_all(0, &preparation, ANSWERS_WITHIN)?)?;
        let has_store = self.setup.documents.is_some_and(|it| it.store_rules.is_some());
        for _ in 0..PIPELINES_MAX {
            let writes = self.multi_key.documents.begin_writes(0, self.now);
            let is_refused = self.call_for_documents(0, &writes)?.iter().any(Value::is_error);
            let figures = self.multi_key.documents.figures;
            let is_full = match self.setup.eviction {
                // Database 0 has no limit but that of the nodes.
                Some(_) => self.evictions.contains_key(&0) || is_refused && writes[0] == ["SELECT", "0"],
                None => !has_store || figures.written >= STORE_DOCUMENTS,
            };
            if is_full {
                self.log_event(&format!("filled: {figures:?}"));
                return Ok(());
            }
        }
        Err("the nodes do not become full".to_owned())
    }

    /// Writes until one more key is evicted. Gives up on a cluster that is far from full.
    pub(super) fn write_until_eviction(&mut self) -> Result<(), String> {
        let before = self.evictions.clone();
        for _ in 0..TOP_UP_PIPELINES_MAX {
            if self.evictions != before {
                break;
            }
            let writes = self.multi_key.documents.begin_writes(0, self.now);
            self.call_for_documents(0, &writes)?;
        }
        Ok(())
    }

    /// Reads and searches all documents of a healthy cluster twice, so that both ways must agree.
    pub(crate) fn audit_documents(&mut self) -> Result<(), String> {
        if self.may_have_lost() {
            self.multi_key.documents.note_loss();
        }
        let shelves = self.multi_key.documents.shelves();
        for turn in 0..2 * shelves {
            let reads = self.multi_key.documents.begin_audit(0, turn % shelves, self.now);
            refuse_errors(&self.call_for_documents(turn % self.machines.len(), &reads)?)?;
        }
        Ok(())
    }

    /// A healthy cluster keeps its limits, and takes writes if it may evict any key.
    pub(crate) fn audit_memory(&mut self) -> Result<(), String> {
        let Some(policy) = self.setup.eviction else { return Ok(()) };
        let has_index = self.setup.documents.is_some_and(|it| it.are_indexed);
        let evicts_any = policy.name().starts_with("allkeys");
        let percent = if has_index && !evicts_any { INDEXED_PERCENT_MAX } else { PERCENT_MAX };
        let is_within = |it: &Machine| {
            it.process.iter().all(|process| 100 * process.shared.data_bytes() <= percent * it.memory.0)
        };
        if !self.until(ANSWERS_WITHIN, |world| world.machines.iter().all(is_within)) {
            return Err(format!("a node stays above its limit: {}", state(self)));
        }
        for node in (0..self.machines.len()).filter(|_| evicts_any) {
            let write = ["SET".to_owned(), format!("room{node}"), "v".repeat(1_000)];
            refuse_errors(&self.call_all(node, &[write.to_vec()], ANSWERS_WITHIN)?)?;
        }
        Ok(())
    }

    /// Doubles `maxmemory`, as an operator would, if all that keeps the cluster from settling is copies that cannot fit.
    /// Writes may have taken their room while they were missing. Returns whether it did.
    pub(crate) fn add_memory_for_copies(&mut self) -> bool {
        let map = &self.invariants.newest;
        let shared = |node| Some(&self.machines[index_of(node)].process.as_ref()?.shared);
        let bytes =
            |node, id| Some(shared(node)?.memory_report()?.partitions.iter().find(|it| it.0 == id)?.1);
        let lacks_room = |id, primary: Option<_>, learner| {
            let (limit, used) = shared(learner)?.memory_limit_and_use();
            let is_standby = shared(learner)?.site().source.is_some();
            let evicts = !is_standby && self.setup.eviction?.name().starts_with("allkeys");
            let limit = if is_standby { limit - limit / 16 } else { limit };
            Some(!evicts && used + bytes(primary?, id)?.bytes > limit + bytes(learner, id)?.bytes)
        };
        let learners =
            map.iter().flat_map(|(id, held)| held.learners.iter().map(move |it| (id, held.primary, *it)));
        let is_full =
            learners.map(|(id, primary, learner)| lacks_room(id, primary, learner)).min() == Some(Some(true));
        if is_full {
            self.log_event("copies do not fit");
            self.double_memory();
        }
        is_full
    }

    /// Doubles `maxmemory`, also at the standby.
    pub(super) fn double_memory(&mut self) {
        self.log_event("maxmemory is doubled");
        self.machines.iter_mut().for_each(|machine| machine.limit_memory(2 * machine.memory.0));
        self.followers.iter_mut().flat_map(|it| &mut it.standby).for_each(World::double_memory);
    }

    /// Whether the nodes have no limit, or may evict any key of database 0.
    pub(crate) fn takes_any_write(&self) -> bool {
        self.setup.eviction.is_none_or(|it| it.name().starts_with("allkeys"))
    }

    fn call_for_documents(&mut self, node: usize, pipeline: &[CommandLine]) -> Result<Vec<Value>, String> {
        let replies = self.call_all(node, pipeline, ANSWERS_WITHIN)?;
        self.multi_key.documents.receive(0, &replies, self.now).map_err(|it| it.to_string())?;
        Ok(replies)
    }
}

pub(super) fn refuse_errors(replies: &[Value]) -> Result<(), String> {
    replies.iter().try_for_each(|reply| match reply {
        Value::Error(text) => Err(format!("a healthy cluster has answered {}", text.escape_ascii())),
        _ => Ok(()),
    })
}
