//! Puts the replies to a pull together: all changes from one cut to a later one, with whole transactions.

use crate::followers::wire::feed::{Entry, OVERRUN, Pull, Pulled};
use effect::{Effect, Metadata};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// About what the name of a command and the lengths of its arguments take.
const FRAMING_BYTES: usize = 48;

/// Changes in their order.
#[derive(Default)]
pub(super) struct Batch<'a> {
    pub(super) phases: Vec<Phase<'a>>,
}

/// The changes between two swaps of databases, which all partitions make together.
#[derive(Default)]
pub(super) struct Phase<'a> {
    /// The databases to swap at its start; `None` in the first.
    pub(super) swapped: Option<(u8, u8)>,
    /// The databases to empty first.
    pub(super) flushed: BTreeSet<u8>,
    /// Those of one key follow each other, in their order.
    changes: Vec<Change<'a>>,
}

/// An effect on a key.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) db: u8,
    pub(super) key: &'a [u8],
    /// The effect within its reply. `None` for a removal, which is a deletion to a follower, whatever its cause.
    pub(super) encoded: Option<&'a [u8]>,
    replaces_key: bool,
    /// A hash of the database and the key, which is quicker to sort by.
    hash: u64,
}

impl<'a> Change<'a> {
    fn new(db: u8, key: &'a [u8], encoded: Option<&'a [u8]>, replaces_key: bool) -> Change<'a> {
        Change { db, key, encoded, replaces_key, hash: stdx::hash::hash64(db.into(), key) }
    }

    pub(super) fn effect(&self) -> Effect<'a> {
        match self.encoded {
            Some(bytes) => effect::decode(bytes).flatten().next().expect("it was decoded for the batch"),
            None => Effect::Remove { db: self.db, key: self.key, cause: effect::Cause::Deleted },
        }
    }
}

pub(super) enum Outcome<'a> {
    /// With the cut to ask for next.
    Whole(Batch<'a>, u64),
    /// A node has not answered, or a partition has no primary that is so far.
    Incomplete,
    /// A store is being emptied, which is no transaction. The batch has to reach further: to this cut.
    Torn(u64),
    Overrun,
}

type Partitions<'a> = BTreeMap<u64, Vec<Entry<&'a [u8]>>>;

pub(super) fn assemble<'a>(pull: &Pull, replies: &'a [Vec<u8>], partition_count: u16) -> Outcome<'a> {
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
        let Some(version) = batch.add(entries) else { return Outcome::Overrun };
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

impl<'a> Phase<'a> {
    /// The changes of each key, without those that a later one replaces.
    pub(super) fn by_key(&self) -> impl Iterator<Item = &[Change<'a>]> {
        self.changes
            .chunk_by(|a, b| (a.hash, a.db, a.key) == (b.hash, b.db, b.key))
            .map(|of_key| &of_key[of_key.iter().rposition(|it| it.replaces_key).unwrap_or(0)..])
    }
}

impl<'a> Batch<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.phases.iter().all(|it| it.swapped.is_none() && it.flushed.is_empty() && it.changes.is_empty())
    }

    /// About the length of its commands.
    pub(super) fn command_bytes(&self) -> usize {
        let changes = self.phases.iter().flat_map(|phase| &phase.changes);
        changes.map(|it| FRAMING_BYTES + it.key.len() + it.encoded.unwrap_or(it.key).len()).sum()
    }

    /// Adds one partition. Returns the last version of the stores for which that has emptied databases. `None` if
    /// its effects are corrupt, or it has not made the same swaps as the others.
    fn add(&mut self, entries: &[Entry<&'a [u8]>]) -> Option<Option<&'a [u8]>> {
        let (mut own, mut version) = (vec![Phase::default()], None);
        for mut effects in entries.iter().map(|entry| effect::decode(entry.effects)) {
            loop {
                let Phase { flushed, changes, .. } = own.last_mut()?;
                let start = effects.rest();
                let up_to = |rest: &[u8]| Some(&start[..start.len() - rest.len()]);
                if let Some((db, key)) = effects.skip_set_string() {
                    changes.push(Change::new(db, key, up_to(effects.rest()), true));
                    continue;
                }
                match effects.next().transpose().ok()? {
                    None => break,
                    Some(Effect::Metadata { kind: Metadata::StoresVersion, record }) => {
                        version = Some(record);
                    }
                    Some(Effect::Flush { db }) => {
                        flushed.insert(db);
                        changes.retain(|earlier| earlier.db != db);
                    }
                    Some(Effect::Swap { db, other }) => {
                        own.extend(
                            (db < other).then(|| Phase { swapped: Some((db, other)), ..Phase::default() }),
                        );
                    }
                    Some(Effect::Remove { cause: effect::Cause::Evicted, .. })
                        if stdx::planted("hide-evictions-from-followers") => {}
                    Some(Effect::Remove { db, key, .. }) => changes.push(Change::new(db, key, None, true)),
                    Some(it) => {
                        let key = it.key().unwrap_or_default();
                        changes.push(Change::new(it.db(), key, up_to(effects.rest()), it.replaces_key()));
                    }
                }
            }
        }
        if self.phases.is_empty() {
            self.phases.extend(own.iter().map(|it| Phase { swapped: it.swapped, ..Phase::default() }));
        }
        own.iter().map(|it| it.swapped).eq(self.phases.iter().map(|it| it.swapped)).then_some(())?;
        for (phase, mut own) in self.phases.iter_mut().zip(own) {
            own.changes.sort_by_key(|it| (it.db, it.hash));
            phase.flushed.append(&mut own.flushed);
            phase.changes.append(&mut own.changes);
        }
        Some(version)
    }
}
