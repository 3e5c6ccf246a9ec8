//! How a full node divides its memory among primaries whose victims are about equally cold.
//!
//! Each gets so much that its keys last equally long: by Little's law, keys in proportion to its new keys. That is
//! how one evictor would leave them. The node has copies of all these partitions, so it counts them at one moment.

use std::collections::BTreeMap;

use stdx::{MapVersion, NodeId};

/// The shares follow about so many of the latest new keys.
const WINDOW_KEYS: f64 = 16_384.0;
/// The present sizes weigh as much as so many new keys, so they stand while there are none.
const PRIOR_KEYS: f64 = 64.0;
/// The most that a share changes with one measurement, as a factor: a tenth in a second. Keys in use bring no new
/// ones, and must last until their idle times tell.
const STEP_MAX: f64 = 1.005;
/// The most that it differs from what the primary has, as a factor.
const DISTANCE_MAX: f64 = 1.25;

/// What may be evicted from this node's copies of one primary's partitions.
#[derive(Clone, Copy, Default)]
pub(super) struct Held {
    pub(super) bytes: u64,
    pub(super) keys: u64,
    /// A running count of their new keys.
    pub(super) inserts: u64,
}

#[derive(Default)]
pub(super) struct Shares {
    version: MapVersion,
    by_primary: BTreeMap<NodeId, Share>,
}

struct Share {
    inserts: u64,
    recent_inserts: f64,
    fraction: f64,
    /// The mean size of its keys.
    key_bytes: u64,
}

impl Shares {
    /// Takes a measurement. Under another map, the counts are those of other partitions.
    pub(super) fn update(&mut self, version: MapVersion, held: &BTreeMap<NodeId, Held>, is_full: bool) {
        let mut before = std::mem::take(&mut self.by_primary);
        if std::mem::replace(&mut self.version, version) != version {
            before.clear();
        }
        let counted: f64 = before.values().map(|share| share.recent_inserts).sum();
        let decay = WINDOW_KEYS / counted.max(WINDOW_KEYS);
        let all_keys = held.values().map(|it| it.keys).sum::<u64>().max(1) as f64;
        for (primary, &Held { bytes, keys, inserts }) in held.iter().filter(|(_, it)| it.keys > 0) {
            let recent_inserts = before
                .get(primary)
                .map_or(0.0, |it| it.recent_inserts * decay + inserts.saturating_sub(it.inserts) as f64);
            let fraction = bytes as f64 * (recent_inserts / keys as f64 + PRIOR_KEYS / all_keys);
            self.by_primary
                .insert(*primary, Share { inserts, recent_inserts, fraction, key_bytes: bytes / keys });
        }
        let whole = self.by_primary.values().map(|share| share.fraction).sum::<f64>().max(1.0);
        let all_bytes = held.values().map(|it| it.bytes).sum::<u64>().max(1) as f64;
        let near = |wanted: f64, to: f64, factor: f64| wanted.clamp(to / factor, to * factor);
        for (primary, share) in &mut self.by_primary {
            let present = held[primary].bytes as f64 / all_bytes;
            let last = before.get(primary).filter(|_| is_full).map_or(present, |it| it.fraction);
            share.fraction = near(near(share.fraction / whole, last, STEP_MAX), present, DISTANCE_MAX);
        }
    }

    /// What one eviction by a primary frees here, on average.
    pub(super) fn key_bytes_of(&self, primary: NodeId) -> u64 {
        self.by_primary.get(&primary).map_or(0, |share| share.key_bytes)
    }

    /// A primary's part of so many bytes; `None` if it had no keys here.
    pub(super) fn of(&self, primary: NodeId, bytes: u64) -> Option<u64> {
        Some((self.by_primary.get(&primary)?.fraction * bytes as f64).round() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_slowly_follows_new_keys_and_stays_without_them() {
        let mut shares = Shares::default();
        let mut percent_of_first = |version, first, second| {
            let held = |keys, inserts| Held { bytes: keys * 100, keys, inserts };
            let both = [(NodeId(1), held(1_000, first)), (NodeId(2), held(3_000, second))];
            shares.update(MapVersion(version), &both.into(), true);
            shares.of(NodeId(1), 100)
        };
        assert_eq!(percent_of_first(1, 500, 0), Some(25));
        assert_eq!((0..99).map(|_| percent_of_first(1, 500, 0)).max(), Some(Some(25)));
        assert_eq!(percent_of_first(1, 3_500, 7_000), Some(25));
        assert_eq!((0..99).map(|_| percent_of_first(1, 3_500, 7_000)).max(), Some(Some(30)));
        assert_eq!(percent_of_first(2, 90_000, 4_000), Some(25), "a partition has moved");
    }
}
