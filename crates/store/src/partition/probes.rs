//! Probes: whether a key with some tag or prefix was written between two passes of an invalidation.
//!
//! A probe has a version, which such a write raises. A probe that was forgotten starts again with a higher
//! one, so forgetting is always safe. Probes are no content: they are neither replicated nor rolled back.

use super::Partition;
use super::changes::KeyChange;
use std::collections::{BTreeMap, BTreeSet};
use stdx::Wall;
use stdx::hash::{hash64, mix64};

/// A generation of probes ends at this size or age, and the one before it is forgotten.
const GENERATION_PROBES_MAX: usize = 2 * effect::TAGS_MAX;
/// Every partition has a probe for each prefix, and a command has only one.
const GENERATION_PREFIXES_MAX: usize = 128;
const GENERATION_MS_MAX: u64 = 500;

/// The keys that a probe observes.
#[derive(Clone, Copy, Debug)]
pub enum Probed<'a> {
    /// Those with this tag.
    Tag(&'a [u8]),
    /// Those with this prefix.
    Prefix(&'a [u8]),
}

/// What a probe has seen.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// Equal in two readings only if no such key was written between them; it never falls.
    pub version: u64,
    /// No such key was written since the last reading.
    pub is_unchanged: bool,
}

#[derive(Debug, Default)]
struct Generation {
    /// By a secret hash of what they observe.
    probes: BTreeMap<u64, Reading>,
    /// The databases and lengths of the prefixes among them.
    prefix_lens: BTreeSet<(u8, usize)>,
    prefixes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Probes {
    recent: Generation,
    former: Generation,
    rotated_at: Wall,
}

impl Probes {
    fn rotate(&mut self, now: Wall) {
        (self.former, self.rotated_at) = (std::mem::take(&mut self.recent), now);
    }
}

fn id_of(hash_seed: u64, db: u8, probed: Probed<'_>) -> u64 {
    let (kind, text) = match probed {
        Probed::Tag(tag) => (0, tag),
        Probed::Prefix(prefix) => (1, prefix),
    };
    hash64(mix64(hash_seed ^ u64::from(u16::from_le_bytes([db, kind]))), text)
}

impl Partition {
    /// Reads a probe, for a caller that invalidates its keys now. An invalidation that may be rolled back
    /// leaves none, and is told of a change.
    pub fn probe(&mut self, db: u8, probed: Probed<'_>, now: Wall) -> Reading {
        self.serial += 1;
        let changed = Reading { version: self.serial, is_unchanged: false };
        if self.is_recording {
            return changed;
        }
        let probes =
            self.probes.get_or_insert_with(|| Box::new(Probes { rotated_at: now, ..Probes::default() }));
        let id = id_of(self.hash_seed, db, probed);
        let known = probes.recent.probes.remove(&id).or_else(|| probes.former.probes.remove(&id));
        let reading = known.unwrap_or(changed);
        if probes.recent.probes.len() >= GENERATION_PROBES_MAX
            || probes.recent.prefixes >= GENERATION_PREFIXES_MAX
        {
            probes.rotate(now);
        }
        probes.recent.probes.insert(id, Reading { is_unchanged: true, ..reading });
        if let Probed::Prefix(prefix) = probed {
            probes.recent.prefixes += usize::from(known.is_none());
            probes.recent.prefix_lens.insert((db, prefix.len()));
        }
        self.refresh_write_path();
        reading
    }

    /// Forgets the probes that were not read for a while.
    #[inline]
    pub fn expire_probes(&mut self, now: Wall) {
        if let Some(probes) =
            self.probes.as_mut().filter(|it| now.0.abs_diff(it.rotated_at.0) >= GENERATION_MS_MAX)
        {
            probes.rotate(now);
            self.probes.take_if(|probes| probes.former.probes.is_empty());
            self.refresh_write_path();
        }
    }

    /// Raises the probes that observe a write of this key.
    #[inline(never)]
    pub(super) fn raise_probes(&mut self, db: u8, key: &[u8], change: KeyChange<'_>) {
        let Some(probes) = &mut self.probes else { return };
        if matches!(change, KeyChange::Removal | KeyChange::Invalidation | KeyChange::Rollback) {
            return;
        }
        for Generation { probes, prefix_lens, .. } in [&mut probes.recent, &mut probes.former] {
            let mut raise = |probed| {
                if let Some(probe) = probes.get_mut(&id_of(self.hash_seed, db, probed)) {
                    self.serial += 1;
                    *probe = Reading { version: self.serial, is_unchanged: false };
                }
            };
            prefix_lens
                .range((db, 0)..=(db, key.len()))
                .for_each(|(_, len)| raise(Probed::Prefix(&key[..*len])));
            if let KeyChange::Attributes(attributes) = change {
                attributes.tags.iter().for_each(|tag| raise(Probed::Tag(tag)));
            }
        }
    }
}
