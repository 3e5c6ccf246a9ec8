//! Stream ids and stream changes. Every change is idempotent, so it can be replayed.
//!
//! An entry is appended unless the stream is past its id; every other change sets absolute state.

use crate::items::Item;
use crate::varint::{Reader, write_varint};
use crate::{Corrupt, Elements, Items};
use std::fmt;
use stdx::Wall;

/// The id of an entry: milliseconds, and a number among the entries of one millisecond.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct StreamId {
    /// Milliseconds, of the Unix time unless the client has chosen otherwise.
    pub ms: u64,
    /// Number within the millisecond.
    pub seq: u64,
}

impl StreamId {
    /// The least id, which no entry has.
    pub const MIN: StreamId = StreamId { ms: 0, seq: 0 };
    /// The greatest id.
    pub const MAX: StreamId = StreamId { ms: u64::MAX, seq: u64::MAX };

    /// The id that follows; `None` after the greatest.
    pub fn next(self) -> Option<StreamId> {
        match (self.ms, self.seq) {
            (u64::MAX, u64::MAX) => None,
            (ms, u64::MAX) => Some(StreamId { ms: ms + 1, seq: 0 }),
            (ms, seq) => Some(StreamId { ms, seq: seq + 1 }),
        }
    }

    /// The id before; `None` before the least.
    pub fn previous(self) -> Option<StreamId> {
        match (self.ms, self.seq) {
            (0, 0) => None,
            (ms, 0) => Some(StreamId { ms: ms - 1, seq: u64::MAX }),
            (ms, seq) => Some(StreamId { ms, seq: seq - 1 }),
        }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.ms, self.seq)
    }
}

impl fmt::Debug for StreamId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

impl Item for StreamId {
    fn write(&self, out: &mut Vec<u8>) {
        write_varint(out, self.ms);
        write_varint(out, self.seq);
    }

    fn read(reader: &mut Reader<'_>) -> Result<StreamId, Corrupt> {
        Ok(StreamId { ms: reader.varint()?, seq: reader.varint()? })
    }
}

/// A message that was delivered to a consumer and not acknowledged yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The entry.
    pub id: StreamId,
    /// When it was delivered last.
    pub at: Wall,
    /// How often it was delivered.
    pub count: u64,
}

impl Item for Delivery {
    fn write(&self, out: &mut Vec<u8>) {
        self.id.write(out);
        write_varint(out, self.at.0);
        write_varint(out, self.count);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Delivery, Corrupt> {
        Ok(Delivery { id: StreamId::read(reader)?, at: Wall(reader.varint()?), count: reader.varint()? })
    }
}

/// A pending entry that belongs to no consumer (XNACK).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Release {
    /// The entry.
    pub id: StreamId,
    /// Released entries are claimed in ascending order of rank.
    pub rank: u64,
    /// How often it was delivered.
    pub count: u64,
}

impl Item for Release {
    fn write(&self, out: &mut Vec<u8>) {
        self.id.write(out);
        write_varint(out, self.rank);
        write_varint(out, self.count);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Release, Corrupt> {
        Ok(Release { id: StreamId::read(reader)?, rank: reader.varint()?, count: reader.varint()? })
    }
}

/// How long a stream remembers the idempotent ids (iids) of its producers' messages, and how many.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IdempotenceLimits {
    /// Seconds from the time in the entry's id.
    pub seconds: u64,
    /// Most iids of one producer.
    pub iids: u64,
}

impl IdempotenceLimits {
    /// Those of a stream for which no effect has set any: part of the format.
    pub const INITIAL: IdempotenceLimits = IdempotenceLimits { seconds: 100, iids: 100 };
    /// The greatest that may be set.
    pub const MAX: IdempotenceLimits = IdempotenceLimits { seconds: 86_400, iids: 10_000 };
}

/// A stream's limits and counters for idempotent producers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Idempotence {
    /// What XCFGSET sets.
    pub limits: IdempotenceLimits,
    /// How many iids were ever recorded.
    pub added: u64,
    /// How many messages were recognised as duplicates.
    pub duplicates: u64,
}

impl Idempotence {
    /// That of a new stream.
    pub const INITIAL: Idempotence =
        Idempotence { limits: IdempotenceLimits::INITIAL, added: 0, duplicates: 0 };
}

/// One change of a stream. Changes within a group need it to exist; a pending entry creates its consumer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StreamChange<'a> {
    /// Appends this entry, creating a missing stream; does nothing unless the last id is smaller.
    Append {
        /// Id of the entry, the last id from now on.
        id: StreamId,
        /// Fields, each with its value behind it.
        fields: Elements<'a>,
    },
    /// These entries are gone.
    Delete {
        /// Their ids.
        ids: Items<'a, StreamId>,
    },
    /// All entries up to this one are gone.
    Trim {
        /// The last that is gone.
        through: StreamId,
    },
    /// What XSETID sets.
    SetId {
        /// The last id.
        last: StreamId,
        /// How many entries were ever added.
        added: u64,
        /// Greatest id among the entries that were deleted.
        deleted: StreamId,
    },
    /// Creates or updates this group, creating a missing stream.
    PutGroup {
        /// Its name.
        group: &'a [u8],
        /// The last id that was delivered.
        last: StreamId,
        /// How many entries were read, if that is known.
        read: Option<u64>,
    },
    /// The group is gone.
    RemoveGroup {
        /// Its name.
        group: &'a [u8],
    },
    /// The group has this consumer.
    PutConsumer {
        /// Name of the group.
        group: &'a [u8],
        /// Name of the consumer.
        consumer: &'a [u8],
        /// When it was seen last.
        seen: Wall,
        /// When something was delivered to it last, if ever.
        active: Option<Wall>,
    },
    /// The consumer is gone with all that is pending for it.
    RemoveConsumer {
        /// Name of the group.
        group: &'a [u8],
        /// Name of the consumer.
        consumer: &'a [u8],
    },
    /// These entries are pending for this consumer.
    PutPending {
        /// Name of the group.
        group: &'a [u8],
        /// Name of the consumer.
        consumer: &'a [u8],
        /// The entries and their deliveries.
        deliveries: Items<'a, Delivery>,
    },
    /// These entries are pending no longer.
    RemovePending {
        /// Name of the group.
        group: &'a [u8],
        /// Their ids.
        ids: Items<'a, StreamId>,
    },
    /// These entries are pending for no consumer.
    PutReleased {
        /// Name of the group.
        group: &'a [u8],
        /// The entries.
        releases: Items<'a, Release>,
    },
    /// Sets the limits and counters for idempotent producers.
    SetIdempotence(Idempotence),
    /// A producer's iid stands for this entry.
    PutIid {
        /// Name of the producer.
        producer: &'a [u8],
        /// The idempotent id of its message.
        iid: &'a [u8],
        /// The entry, which need not exist.
        id: StreamId,
    },
    /// A producer's iid is gone.
    RemoveIid {
        /// Name of the producer.
        producer: &'a [u8],
        /// The idempotent id of its message.
        iid: &'a [u8],
    },
    /// The iids of all entries up to this one are gone.
    TrimIids {
        /// The last entry whose iids are gone.
        through: StreamId,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_follow_one_another() {
        let id = |ms, seq| StreamId { ms, seq };
        for (before, after) in [
            (id(0, 0), id(0, 1)),
            (id(7, 3), id(7, 4)),
            (id(7, u64::MAX), id(8, 0)),
            (id(u64::MAX, u64::MAX - 1), StreamId::MAX),
        ] {
            assert!(before < after);
            assert_eq!((before.next(), after.previous()), (Some(after), Some(before)));
        }
        assert_eq!((StreamId::MAX.next(), StreamId::MIN.previous()), (None, None));
        assert_eq!(
            format!("{} {:?}", id(17, 2), StreamId::MAX),
            "17-2 18446744073709551615-18446744073709551615"
        );
    }
}
