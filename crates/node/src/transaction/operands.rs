//! Commands that run on copies of keys which other nodes have.
//!
//! A copy is the effect that would set the key ([`commands::cross_shard::fetch`]), taken under a lock that the
//! transaction still holds. A command's changes to the copies go back to their primaries as effects.
//!
//! Only a key's primary decides whether it has expired. So the command runs at a time at which every copy
//! is alive, and leaves it to the primaries to count a store's TTL from their own clocks.

use crate::shared::store_rules::marks_default_ttls;
use cluster::ClusterMap;
use commands::context::Touched;
use commands::cross_shard::{DEFAULT_DEADLINE, replace_deadline};
use commands::{Access, Args, ReadCtx, Run, WriteCtx};
use effect::RecordBuilder;
use protocol::Reply;
use stdx::{PartitionId, Wall};
use store::Partition;

/// A stand-in for a partition of another node.
pub(crate) struct Scratch {
    pub(crate) id: PartitionId,
    pub(crate) store: Partition,
    record: RecordBuilder,
    touched: Vec<Touched>,
}

impl Scratch {
    /// One for each of the `stores`, by ascending id, filled with the copies that belong to it. `None` if the copies
    /// are corrupt, or belong to none of them.
    pub(crate) fn filled(
        stores: impl Iterator<Item = (PartitionId, Partition)>,
        copies: &[u8],
        partition_of: impl Fn(&[u8]) -> PartitionId,
        now: Wall,
    ) -> Option<Vec<Scratch>> {
        let of = |(id, store)| Scratch { id, store, record: RecordBuilder::new(), touched: Vec::new() };
        let mut all: Vec<Scratch> = stores.map(of).collect();
        for effect in effect::decode(copies) {
            let effect = effect.ok()?;
            let key = effect.key()?;
            let at = all.binary_search_by_key(&partition_of(key), |it| it.id).ok()?;
            let store = &mut all[at].store;
            store.apply(&effect, store.hash(key), now).then_some(())?;
        }
        Some(all)
    }

    /// One that has all copies.
    pub(crate) fn single(copies: &[u8], hash_seed: u64, now: Wall) -> Option<Scratch> {
        Scratch::filled(
            [(PartitionId(0), Partition::new(hash_seed))].into_iter(),
            copies,
            |_| PartitionId(0),
            now,
        )?
        .pop()
    }

    /// Gives it the TTLs of the stores, as a primary has them.
    pub(crate) fn set_default_ttls(&mut self, map: &ClusterMap) {
        self.store.set_default_ttls(map.stores(), marks_default_ttls(map));
    }

    pub(crate) fn access(&mut self) -> Access<'_> {
        let Scratch { id, store, record, touched } = self;
        Access { id: *id, store, record, touched, log: true }
    }

    /// `now`, or the last moment before that at which none of its copies had expired.
    pub(crate) fn time_before_expiry(&self, now: Wall) -> Wall {
        let deadlines = self.store.used_databases().filter_map(|db| self.store.next_due(db));
        deadlines.map(|at| Wall(at.0.saturating_sub(1))).fold(now, Wall::min)
    }

    /// Marks the expiry times that a command which ran at `now` has taken from a store's TTL.
    pub(crate) fn mark_default_deadlines(&mut self, now: Wall) {
        if !self.store.has_default_ttls() {
            return;
        }
        let effects = self.record.take();
        for effect in effect::decode(&effects) {
            let effect = effect.expect("it was encoded a moment ago");
            self.record.push(&match self.store.default_deadline(effect.db(), now) {
                Some(default) => replace_deadline(effect, default, Some(DEFAULT_DEADLINE)),
                None => effect,
            });
        }
    }

    /// What has been changed in it.
    pub(crate) fn effects(&self) -> &[u8] {
        self.record.bytes()
    }

    /// Drops what it has noted of its changes, and the values that they have replaced.
    pub(crate) fn forget_effects(&mut self) {
        self.record.clear();
        self.touched.clear();
        drop(self.store.take_garbage());
    }

    /// Runs a command all of whose keys are here. A blocking one that finds nothing writes no reply.
    pub(crate) fn run(&mut self, run: Run, args: Args<'_>, db: u8, now: Wall, reply: &mut Reply<'_>) {
        let run = match run {
            Run::Blocking(blocking) => blocking.attempt,
            Run::Fanout { local, .. } => *local,
            run => run,
        };
        let accesses = &mut [self.access()];
        match run {
            Run::Read(read) => read(&mut ReadCtx::new(db, now, 1, accesses), args, reply),
            Run::Write(write) => write(&mut WriteCtx::new(db, now, 1, accesses), args, reply),
            _ => unreachable!("only commands on keys have operands"),
        }
    }
}

/// Splits the result of a command that ran with copies. Its layout: reply, effects, length of the effects.
pub(crate) fn split_result(result: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, len) = result.split_last_chunk()?;
    rest.split_at_checked(rest.len().checked_sub(usize::try_from(u64::from_le_bytes(*len)).ok()?)?)
}

/// Appends the effects to the reply.
pub(crate) fn append_effects(scratches: &[Scratch], out: &mut Vec<u8>) {
    let start = out.len();
    scratches.iter().for_each(|scratch| out.extend_from_slice(scratch.effects()));
    let len = (out.len() - start) as u64;
    out.extend_from_slice(&len.to_le_bytes());
}
