//! Messages between the node that feeds a follower and the primaries, from feature level 8. Numbers are `u64`.

use crate::base::argv::ArgvIter;
use stdx::PartitionId;

/// Asks a node for the changes of the partitions that it is primary of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Pull {
    pub(crate) follower: u64,
    /// The follower needs nothing up to this cut any more.
    pub(crate) acknowledged: u64,
    pub(crate) through: u64,
    /// The cut behind which they begin: one for all partitions, or one for each.
    pub(crate) after: Vec<u64>,
}

impl Pull {
    pub(crate) fn after(&self, partition: PartitionId) -> u64 {
        self.after.get(usize::from(partition.0)).or(self.after.first()).copied().unwrap_or(self.through)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        [self.follower, self.acknowledged, self.through]
            .iter()
            .chain(&self.after)
            .flat_map(|it| it.to_le_bytes())
            .collect()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Pull> {
        let ([follower, acknowledged, through], rest) = split_words(bytes)?;
        let (after, []) = rest.as_chunks() else { return None };
        Some(Pull {
            follower,
            acknowledged,
            through,
            after: after.iter().copied().map(u64::from_le_bytes).collect(),
        })
    }
}

/// The reply of a node whose backlog does not reach back that far.
pub(crate) const OVERRUN: &[u8] = b"!";

/// Any other reply: the cut to ask for next, then for each partition that it can answer for, a length (`u32`),
/// the partition and its entries.
pub(crate) struct Pulled<'a> {
    pub(crate) next: u64,
    pub(crate) partitions: Vec<(u64, Vec<Entry<&'a [u8]>>)>,
}

impl Pulled<'_> {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Pulled<'_>> {
        let ([next], bytes) = split_words(bytes)?;
        let partition =
            |bytes| split_words(bytes).and_then(|([id], rest)| Some((id, Entry::decode_all(rest)?)));
        Some(Pulled { next, partitions: ArgvIter { bytes }.map(partition).collect::<Option<_>>()? })
    }
}

/// Exported effects of one partition: plain writes of one cut, or its share of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Entry<Effects> {
    /// The cut in which they were logged.
    pub(crate) cut: u64,
    /// That of the prepare record, or else the same.
    pub(crate) prepared_in: u64,
    /// The partitions of the transaction; 0 for plain writes.
    pub(crate) participants: u64,
    pub(crate) transaction: [u8; 16],
    pub(crate) effects: Effects,
}

impl<'a> Entry<&'a [u8]> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let words = [self.cut, self.prepared_in, self.participants, self.effects.len() as u64];
        out.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
        out.extend_from_slice(&self.transaction);
        out.extend_from_slice(self.effects);
    }

    pub(crate) fn decode_all(mut bytes: &'a [u8]) -> Option<Vec<Self>> {
        let mut entries = Vec::new();
        while !bytes.is_empty() {
            let ([cut, prepared_in, participants, len], rest) = split_words(bytes)?;
            let (&transaction, rest) = rest.split_first_chunk()?;
            let (effects, rest) = rest.split_at_checked(usize::try_from(len).ok()?)?;
            entries.push(Entry { cut, prepared_in, participants, transaction, effects });
            bytes = rest;
        }
        Some(entries)
    }
}

impl<Effects> Entry<Effects> {
    pub(crate) fn with<Other>(&self, effects: Other) -> Entry<Other> {
        let Entry { cut, prepared_in, participants, transaction, .. } = *self;
        Entry { cut, prepared_in, participants, transaction, effects }
    }
}

pub(crate) fn split_words<const N: usize>(bytes: &[u8]) -> Option<([u64; N], &[u8])> {
    let (head, rest) = bytes.split_at_checked(8 * N)?;
    Some((effect::words(head)?, rest))
}
