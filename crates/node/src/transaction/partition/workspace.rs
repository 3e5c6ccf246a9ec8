//! What a branch holds of large values that are on their way (`docs/internals/design/0016-large-values-in-parts.md`).
//!
//! A staged value is replicated, and its name begins with the id of its transaction. A workspace is only in the
//! primary's memory. Neither outlives its branch.

use crate::base::TransactionId;
use crate::memory::partition::data_meter::DataMeter;
use crate::partition::State;
use crate::partition::stop::{PartitionStopped, Violation};
use effect::Effect;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::{Mono, PartitionId, Wall, planted};
use store::{Garbage, Partition};

/// The large operands that one command has from other nodes, and then its large result.
pub(crate) struct Workspace {
    name: Vec<u8>,
    pub(crate) operands: BTreeMap<PartitionId, Partition>,
    pub(crate) result: VecDeque<Box<[u8]>>,
    meter: Arc<DataMeter>,
    reserved_bytes: u64,
}

impl Workspace {
    /// Counts more memory as taken, for as long as it lives.
    pub(crate) fn reserve(&mut self, bytes: u64) {
        self.reserved_bytes += bytes;
        self.meter.workspace_bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved_bytes
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        self.meter.workspace_bytes.fetch_sub(self.reserved_bytes, Relaxed);
    }
}

impl State {
    /// The workspace of this name, which may be new; `None` without a branch.
    pub(crate) fn workspace(&mut self, id: TransactionId, name: &[u8]) -> Option<&mut Workspace> {
        let all = &mut self.branches.get_mut(id)?.workspaces;
        if all.iter().all(|it| it.name != name) {
            let meter = Arc::clone(&self.meter);
            all.push(Workspace {
                name: name.to_vec(),
                operands: BTreeMap::new(),
                result: VecDeque::new(),
                meter,
                reserved_bytes: 0,
            });
        }
        all.iter_mut().find(|it| it.name == name)
    }

    pub(crate) fn drop_workspace(&mut self, id: TransactionId, name: &[u8]) {
        let branch = self.branches.get_mut(id);
        if let Some(workspace) =
            branch.and_then(|it| it.workspaces.extract_if(.., |it| it.name == name).next())
        {
            self.discard_workspace(workspace);
        }
    }

    /// Adds a part to a staged value, and logs it.
    pub(crate) fn stage(&mut self, db: u8, effects: &[u8], now: Mono) -> Result<(), PartitionStopped> {
        let effect = Effect::Stage { db, effects };
        if !self.store.apply(&effect, 0, Wall(0)) {
            return Err(self.stop(Violation::CorruptEffects));
        }
        if !planted("stage-without-replicas") {
            self.record.push(&effect);
        }
        self.log(now);
        Ok(())
    }

    /// At the end of a branch. The effects go with the next record.
    #[inline]
    pub(super) fn drop_unfinished(&mut self, id: TransactionId, workspaces: Vec<Workspace>) {
        workspaces.into_iter().for_each(|workspace| self.discard_workspace(workspace));
        if self.store.has_staged() {
            self.store.unstage(|name| name.starts_with(&id.to_bytes()), &mut self.record);
        }
    }

    /// Removes what a former primary has staged for transactions that it never prepared.
    pub(crate) fn unstage_orphans(&mut self, now: Mono) -> Option<Garbage> {
        let is_orphan = |name: &[u8]| {
            name.first_chunk().is_none_or(|id| !self.branches.has(TransactionId::from_bytes(*id)))
        };
        if !planted("keep-what-was-staged") {
            self.store.unstage(is_orphan, &mut self.record);
        }
        (!self.record.is_empty()).then(|| {
            self.log(now);
            self.store.take_garbage()
        })
    }

    #[cold]
    fn discard_workspace(&mut self, mut workspace: Workspace) {
        std::mem::take(&mut workspace.operands).into_values().for_each(|it| self.store.discard_partition(it));
    }
}
