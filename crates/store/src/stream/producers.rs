//! What a stream remembers of idempotent producers: which entry each of their idempotent ids (iids) has made.
//!
//! An iid is indexed by name, to find duplicates; by the order of recording within its producer, for the limit
//! on their number; and by entry, for expiry and for the parts of a snapshot. Nothing here removes
//! an iid of its own accord. Readers pass over those that have expired, until an effect removes them.

use super::{SHARED_NAME_BYTES, root_of, share_of};
use effect::{Idempotence, StreamChange, StreamId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use stdx::Wall;

type Name = Arc<[u8]>;

/// What a producer takes besides its name and iids.
const PRODUCER_BYTES: usize = share_of::<Name, Producer>()
    + SHARED_NAME_BYTES
    + root_of::<Name, Recorded>()
    + root_of::<StreamId, Name>()
    + root_of::<u64, Name>();
/// What the two trees of all producers take before their entries.
const ROOTS_BYTES: usize = root_of::<Name, Producer>() + root_of::<StreamId, (Name, Name)>();
/// What an iid takes besides its name.
const IID_BYTES: usize = share_of::<Name, Recorded>()
    + share_of::<Name, StreamId>()
    + share_of::<u64, Name>()
    + share_of::<StreamId, (Name, Name)>()
    + SHARED_NAME_BYTES;

/// The producers of a stream that never had any.
pub(super) static NONE: Producers = Producers::new();

/// The idempotent producers of a stream, to read.
#[derive(Debug)]
pub struct Producers {
    state: Idempotence,
    /// Each has at least one iid.
    by_name: BTreeMap<Name, Producer>,
    /// Entry, producer and iid.
    by_entry: BTreeSet<(StreamId, Name, Name)>,
    bytes: usize,
    /// The sequence number of the last iid that was recorded.
    sequence: u64,
}

#[derive(Debug, Default)]
struct Producer {
    by_iid: BTreeMap<Name, Recorded>,
    by_entry: BTreeSet<(StreamId, Name)>,
    by_sequence: BTreeMap<u64, Name>,
}

#[derive(Clone, Copy, Debug)]
struct Recorded {
    id: StreamId,
    sequence: u64,
}

impl Producers {
    pub(super) const fn new() -> Producers {
        Producers {
            state: Idempotence::INITIAL,
            by_name: BTreeMap::new(),
            by_entry: BTreeSet::new(),
            bytes: 0,
            sequence: 0,
        }
    }

    /// The limits and counters.
    pub fn state(&self) -> Idempotence {
        self.state
    }

    /// Whether all is as in a new stream.
    pub fn is_initial(&self) -> bool {
        self.state == Idempotence::INITIAL && self.by_entry.is_empty()
    }

    /// The entry that this iid has made, unless the iid has expired.
    pub fn entry(&self, producer: &[u8], iid: &[u8], now: Wall) -> Option<StreamId> {
        self.stored(producer, iid).filter(|id| !self.is_expired(*id, now))
    }

    /// The iid that has to go if this one is to be stored within the limit.
    pub fn displaced_by(&self, producer: &[u8], iid: &[u8]) -> Option<&[u8]> {
        let producer = self.by_name.get(producer)?;
        let (_, oldest) = producer.by_sequence.first_key_value()?;
        let is_full = producer.by_iid.len() as u64 >= self.state.limits.iids;
        (is_full && !producer.by_iid.contains_key(iid)).then_some(&**oldest)
    }

    /// The entries of the iids that have expired, in order.
    pub fn expired(&self, now: Wall) -> impl Iterator<Item = StreamId> {
        self.by_entry.iter().map(|(id, ..)| *id).take_while(move |id| self.is_expired(*id, now))
    }

    /// How many producers have iids that have not expired, and how many such iids there are.
    pub fn tracked(&self, now: Wall) -> (usize, usize) {
        let expired = self.expired(now).count();
        let last_ones = self.by_entry.iter().take(expired).filter(|(_, producer, iid)| {
            self.by_name[producer].by_entry.last().is_some_and(|(_, last)| last == iid)
        });
        (self.by_name.len() - last_ones.count(), self.by_entry.len() - expired)
    }

    /// The producers in name order, each with its iids and their entries in the order of recording.
    pub fn all(
        &self,
    ) -> impl ExactSizeIterator<Item = (&[u8], impl ExactSizeIterator<Item = (&[u8], StreamId)>)> {
        self.by_name
            .iter()
            .map(|(name, it)| (&**name, it.by_sequence.values().map(|iid| (&**iid, it.by_iid[iid].id))))
    }

    /// Entry, producer and iid of what is stored for these entries, in order.
    pub(super) fn range(
        &self,
        ids: RangeInclusive<StreamId>,
    ) -> impl Iterator<Item = (StreamId, &[u8], &[u8])> {
        let from = self.by_entry.range((*ids.start(), Name::default(), Name::default())..);
        from.map(|(id, producer, iid)| (*id, &**producer, &**iid)).take_while(move |(id, ..)| id <= ids.end())
    }

    pub(super) fn iids_len(&self) -> usize {
        self.by_entry.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Producers>() + usize::from(!self.by_name.is_empty()) * ROOTS_BYTES + self.bytes
    }

    /// Applies a change, if it is one of producers.
    pub(super) fn change(&mut self, change: StreamChange<'_>) {
        match change {
            StreamChange::SetIdempotence(state) => self.state = state,
            StreamChange::PutIid { producer, iid, id } => self.put(producer, iid, id),
            StreamChange::RemoveIid { producer, iid } => self.remove(producer, iid),
            StreamChange::TrimIids { through } => {
                while let Some((_, producer, iid)) =
                    self.by_entry.first().filter(|it| it.0 <= through).cloned()
                {
                    self.remove(&producer, &iid);
                }
            }
            _ => {}
        }
    }

    /// Visits the changes that undo one about to be made, if it is one of producers.
    pub(super) fn before_change(&self, change: StreamChange<'_>, visit: &mut dyn FnMut(StreamChange<'_>)) {
        match change {
            StreamChange::SetIdempotence(_) => visit(StreamChange::SetIdempotence(self.state)),
            StreamChange::PutIid { producer, iid, .. } | StreamChange::RemoveIid { producer, iid } => {
                visit(match self.stored(producer, iid) {
                    Some(id) => StreamChange::PutIid { producer, iid, id },
                    None => StreamChange::RemoveIid { producer, iid },
                });
            }
            StreamChange::TrimIids { through } => self.for_each_change(StreamId::MIN..=through, visit),
            _ => {}
        }
    }

    /// The iids of these entries, as the changes that store them.
    fn for_each_change(&self, ids: RangeInclusive<StreamId>, visit: &mut dyn FnMut(StreamChange<'_>)) {
        self.range(ids).for_each(|(id, producer, iid)| visit(StreamChange::PutIid { producer, iid, id }));
    }

    /// The sequence number under which an iid was recorded.
    pub(super) fn sequence_of(&self, producer: &[u8], iid: &[u8]) -> Option<u64> {
        Some(self.by_name.get(producer)?.by_iid.get(iid)?.sequence)
    }

    /// Gives an iid back the sequence number that it had before a rollback recorded it anew.
    pub(super) fn restore_sequence(&mut self, producer: &[u8], iid: &[u8], sequence: u64) {
        let Some(producer) = self.by_name.get_mut(producer) else { return };
        let Some(recorded) = producer.by_iid.get_mut(iid) else { return };
        let name = producer.by_sequence.remove(&recorded.sequence).expect("every iid is in all indexes");
        producer.by_sequence.insert(sequence, name);
        recorded.sequence = sequence;
    }

    /// Numbers further iids after this one.
    pub(super) fn continue_after(&mut self, sequence: u64) {
        self.sequence = self.sequence.max(sequence);
    }

    fn stored(&self, producer: &[u8], iid: &[u8]) -> Option<StreamId> {
        self.by_name.get(producer)?.by_iid.get(iid).map(|recorded| recorded.id)
    }

    fn is_expired(&self, id: StreamId, now: Wall) -> bool {
        now.0.saturating_sub(id.ms) / 1_000 >= self.state.limits.seconds
    }

    fn put(&mut self, name: &[u8], iid: &[u8], id: StreamId) {
        self.remove(name, iid);
        let name = match self.by_name.get_key_value(name) {
            Some((name, _)) => Arc::clone(name),
            None => {
                self.bytes += PRODUCER_BYTES + name.len();
                name.into()
            }
        };
        self.bytes += IID_BYTES + iid.len();
        let producer = self.by_name.entry(Arc::clone(&name)).or_default();
        let iid = Name::from(iid);
        self.sequence += 1;
        producer.by_iid.insert(Arc::clone(&iid), Recorded { id, sequence: self.sequence });
        producer.by_sequence.insert(self.sequence, Arc::clone(&iid));
        producer.by_entry.insert((id, Arc::clone(&iid)));
        self.by_entry.insert((id, name, iid));
    }

    fn remove(&mut self, name: &[u8], iid: &[u8]) {
        let Some(producer) = self.by_name.get_mut(name) else { return };
        let Some((iid, Recorded { id, sequence })) = producer.by_iid.remove_entry(iid) else { return };
        producer.by_sequence.remove(&sequence);
        self.bytes -= IID_BYTES + iid.len();
        producer.by_entry.remove(&(id, Arc::clone(&iid)));
        self.by_entry.remove(&(id, name.into(), iid));
        if producer.by_iid.is_empty() {
            self.bytes -= PRODUCER_BYTES + name.len();
            self.by_name.remove(name);
        }
    }
}
