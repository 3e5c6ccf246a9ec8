//! Puts the replies to a pull together: all changes from one cut to a later one, with whole transactions.

use crate::wire::feed::{Entry, OVERRUN, Pull, Pulled};
use effect::{Effect, STORES_VERSION_ID};
use std::collections::{BTreeMap, BTreeSet, HashMap};

#[derive(Default)]
pub(super) struct Batch {
    /// The databases to empty first.
    pub(super) flushed: BTreeSet<u8>,
    /// Encoded effects, each on a key.
    pub(super) effects: Vec<u8>,
}

pub(super) enum Outcome {
    /// With the cut to ask for next.
    Whole(Batch, u64),
    /// A node has not answered, or a partition has no primary that is so far.
    Incomplete,
    /// A store is being emptied, which is no transaction. The batch has to reach further: to this cut.
    Torn(u64),
    Overrun,
}

type Partitions<'a> = BTreeMap<u64, Vec<Entry<&'a [u8]>>>;

pub(super) fn assemble(pull: &Pull, replies: &[Vec<u8>], partition_count: u16) -> Outcome {
    if replies.iter().any(|reply| reply == OVERRUN) {
        return Outcome::Overrun;
    }
    let (mut partitions, mut next) = (Partitions::new(), u64::MAX);
    for reply in replies {
        let Some(pulled) = Pulled::decode(reply) else { return Outcome::Incomplete };
        partitions.extend(pulled.partitions);
        next = next.min(pulled.next.max(pull.through));
    }
    if partitions.len() < partition_count.into() {
        return Outcome::Incomplete;
    }
    keep_whole_transactions(&mut partitions, pull);
    let (mut batch, mut stores_versions) = (Batch::default(), BTreeSet::new());
    for entries in partitions.values() {
        let Ok(version) = batch.add(entries) else { return Outcome::Overrun };
        stores_versions.insert(version);
    }
    if stores_versions.len() > 1 { Outcome::Torn(next) } else { Outcome::Whole(batch, next) }
}

/// A transaction belongs to the cut of its last prepare record, as it does for a recovery.
fn keep_whole_transactions(partitions: &mut Partitions<'_>, pull: &Pull) {
    let mut found = HashMap::<[u8; 16], (u64, bool)>::new();
    for (id, entries) in &*partitions {
        for entry in entries.iter().filter(|it| it.participants > 0) {
            let (count, is_new) = found.entry(entry.transaction).or_default();
            *count += 1;
            *is_new |= entry.prepared_in > pull.after(stdx::PartitionId(*id as u16));
        }
    }
    for entries in partitions.values_mut() {
        entries.retain(|it| it.participants == 0 || found[&it.transaction] == (it.participants, true));
    }
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.flushed.is_empty() && self.effects.is_empty()
    }

    /// Adds one partition. Returns the last version of the stores for which that has emptied databases.
    fn add<'a>(&mut self, entries: &[Entry<&'a [u8]>]) -> Result<Option<&'a [u8]>, effect::Corrupt> {
        let (mut effects, mut version) = (Vec::<Effect<'_>>::new(), None);
        for effect in entries.iter().flat_map(|entry| effect::decode(entry.effects)) {
            match effect? {
                Effect::Transaction { id: STORES_VERSION_ID, record } => version = Some(record),
                Effect::Flush { db } => {
                    self.flushed.insert(db);
                    effects.retain(|earlier| earlier.db() != db);
                }
                Effect::Remove { db, key, .. } => {
                    effects.push(Effect::Remove { db, key, cause: effect::Cause::Deleted });
                }
                effect => effects.push(effect),
            }
        }
        // The changes of one key then follow each other, in their order.
        effects.sort_by_key(|effect| (effect.db(), effect.key()));
        let mut out = effect::RecordBuilder::new();
        for of_key in effects.chunk_by(|a, b| (a.db(), a.key()) == (b.db(), b.key())) {
            let first = of_key.iter().rposition(Effect::replaces_key).unwrap_or(0);
            of_key[first..].iter().for_each(|effect| out.push(effect));
        }
        self.effects.extend_from_slice(out.bytes());
        Ok(version)
    }
}
