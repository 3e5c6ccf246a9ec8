//! A dry run: a script works on copies of its keys, so that it is seen whether it ends before it is given the keys themselves.
//!
//! Nobody must see a part of what a script does, so one that writes has its partitions for itself, and an endless one would have them
//! until its time is over. On copies it is in nobody's way, and can be killed whatever it has written. Nothing of a dry run is kept: its
//! copies are of different moments.

use super::undo::VALUE_BYTES_MAX;
use crate::cells::Cells;
use crate::routing::Routing;
use commands::{Access, Args, Command, ReadCtx, Run, WriteCtx};
use effect::RecordBuilder;
use protocol::Reply;
use std::collections::HashSet;
use stdx::{PartitionId, Wall};
use store::Partition;

/// Most memory of the copies, and most keys: a script that needs more does real work, or there is no room to find out.
const BYTES_MAX: u64 = 4 * 1024 * 1024;
const KEYS_MAX: usize = 16 * 1024;

/// The copies of one script.
pub(crate) struct DryRun {
    copies: Partition,
    /// Hashes of the keys that were copied, or were not there.
    known: HashSet<u64>,
    db: u8,
    /// Time stands still for a script.
    now: Wall,
}

impl DryRun {
    /// One that has no copies yet, of keys in `db`.
    pub(crate) fn new(hash_seed: u64, db: u8, now: Wall) -> DryRun {
        DryRun { copies: Partition::new(hash_seed), known: HashSet::new(), db, now }
    }

    /// Runs a command on the keys that it names; `None` if that cannot be done on copies.
    pub(crate) fn call(
        &mut self,
        node: (&Cells, &Routing),
        command: &Command,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Option<()> {
        command.key_positions(args).filter_map(|at| args.get(at)).try_for_each(|key| self.copy(node, key))?;
        let (record, touched) = (&mut RecordBuilder::new(), &mut Vec::new());
        let accesses =
            &mut [Access { id: PartitionId(0), store: &mut self.copies, record, touched, log: false }];
        let run = if let Run::Fanout { local, .. } = command.run { *local } else { command.run };
        match run {
            Run::Read(read) => read(&mut ReadCtx::new(self.db, self.now, 1, accesses), args, reply),
            Run::Write(write) => write(&mut WriteCtx::new(self.db, self.now, 1, accesses), args, reply),
            _ => return None,
        }
        drop(self.copies.take_garbage());
        self.has_room().then_some(())
    }

    /// Copies a key when it is named for the first time; `None` if it is another node's, or too large.
    fn copy(&mut self, (cells, routing): (&Cells, &Routing), key: &[u8]) -> Option<()> {
        let hash = self.copies.hash(key);
        if !self.known.insert(hash) {
            return Some(());
        }
        let id = PartitionId::of_key(key, cells.len());
        routing.own_reign(id).filter(|_| self.has_room())?;
        let state = cells.get(id)?.state.lock();
        let Some(entry) = state.store.peek(self.db, key, state.store.hash(key), self.now) else {
            return Some(());
        };
        (entry.memory_bytes() <= VALUE_BYTES_MAX).then(|| {
            entry.with_effect(self.db, &mut |effect| {
                self.copies.apply(&effect, hash, self.now);
            });
        })
    }

    fn has_room(&self) -> bool {
        self.known.len() <= KEYS_MAX && self.copies.memory_bytes() <= BYTES_MAX
    }
}
