//! When and how often keys were used, for other copies and for the disk (`docs/internals/formats/effects.md`).
//!
//! It is a hint for eviction and no content: digests leave it out, and what does not fit is ignored.

use std::ops::{ControlFlow, Range};

use effect::{Effect, Metadata, RecordBuilder};
use stdx::{Cursor, Wall};

use super::Partition;
use super::hash_range::{PLACE_END, place, place_of};
use crate::access::{Access, seconds_of};
use crate::segment::mark_of;
use crate::table::POSITIONS;

/// How far [`Partition::copy_uses`] has come.
#[derive(Clone, Copy, Debug)]
pub struct CopiedUses {
    /// Where to go on, if anywhere.
    pub next: Option<u64>,
    /// How many keys it has looked at.
    pub keys: usize,
}

impl Partition {
    /// Looks at about `keys_max` keys in `places`, and pushes the access data of those that were used `during` this
    /// time, which ends now; or of all.
    pub fn copy_uses(
        &self,
        places: Range<u64>,
        keys_max: usize,
        during: Option<Range<Wall>>,
        out: &mut RecordBuilder,
    ) -> CopiedUses {
        let during = during.map(|it| seconds_of(it.start)..seconds_of(it.end));
        let (mut at, mut keys) = (places.start, 0);
        while keys < keys_max {
            let Some((db, database, from)) = self.database_from(at).filter(|it| it.2 < places.end) else {
                return CopiedUses { next: None, keys };
            };
            let mut uses = [&self.order().to_le_bytes()[..], &[db]].concat();
            let header_len = uses.len();
            let next =
                database.table().walk(from % POSITIONS..POSITIONS.min(places.end - place(db, 0)), |record| {
                    let access = record.access();
                    if during.as_ref().is_none_or(|it| access.idle_seconds(it.end) as usize <= it.len()) {
                        uses.extend(mark_of(self.hash(record.key())).to_le_bytes());
                        uses.extend(access.bits().to_le_bytes());
                    }
                    keys += 1;
                    if keys < keys_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                });
            if uses.len() > header_len {
                out.push(&Effect::Metadata { kind: Metadata::KeyUses, record: &uses });
            }
            at = place(db, next);
        }
        CopiedUses { next: (at < PLACE_END).then_some(at), keys }
    }

    /// Pushes the access data for a piece of [`Partition::copy_piece`] that has reached place `to`.
    pub fn copy_uses_of_piece(&self, from: Cursor, to: u64, out: &mut RecordBuilder) {
        let from = from.part.map_or(from.place, |part| place_of(part.db, part.hash));
        self.copy_uses(from..to, usize::MAX, None, out);
    }

    #[cold]
    pub(super) fn take_uses(&self, uses: &[u8]) {
        let Some([db, entries @ ..]) = uses.strip_prefix(&self.order().to_le_bytes()) else { return };
        let Some(database) = self.database(*db).filter(|_| !stdx::planted("forget-the-use-of-keys")) else {
            return;
        };
        for entry in entries.as_chunks().0.iter().copied().map(u64::from_le_bytes) {
            let mark = entry as u32;
            let records =
                database.table().with_tag_of(mark).filter(|record| mark_of(self.hash(record.key())) == mark);
            records.for_each(|record| record.set_access(Access::from_bits((entry >> u32::BITS) as u32)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Key `k` under the seed 1, new in the second 1,000.
    const STORED: &[u8] =
        b"\x18\x00hypercache:usage\x11o\x95Y\xfd\xa6\x91C \x03\xaaJ\xb7\xd2\x05\xe8\x03\x00";

    #[test]
    fn stored_uses_reach_the_same_key_under_the_same_seed() {
        let with_key = |seed, at| {
            let mut partition = Partition::new(seed);
            partition.apply(
                &Effect::SetString { db: 3, key: b"k", value: b"v", expire_at: None },
                partition.hash(b"k"),
                Wall(at),
            );
            partition
        };
        let uses = |partition: &Partition| {
            let mut out = RecordBuilder::new();
            partition.copy_uses_of_piece(Cursor::default(), PLACE_END, &mut out);
            out.take().escape_ascii().to_string()
        };
        assert_eq!(uses(&with_key(1, 1_000_000)), STORED.escape_ascii().to_string());
        for (seed, used_at) in [(1, 1_000_000), (2, 5_000_000)] {
            let mut copy = with_key(seed, 5_000_000);
            effect::decode(STORED).for_each(|effect| assert!(copy.apply(&effect.unwrap(), 0, Wall(0))));
            assert_eq!(uses(&copy), uses(&with_key(seed, used_at)));
            assert_eq!(copy.records().count(), 0);
        }
    }
}
