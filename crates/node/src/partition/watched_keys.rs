//! Keys of one partition that transactions watch, and when each has changed last.
//!
//! The primary never learns that a watch has ended, so keys are dropped by age; the last [`KEYS_MAX`] always
//! stay. For a dropped key, its content decides whether it has changed.

use commands::context::{TOUCHED_ALL, Touched};
use std::collections::HashMap;

/// How many recently watched keys are always remembered; up to twice as many may be.
const KEYS_MAX: usize = 512;

/// Database and hash of a key.
type Place = (u8, u64);

/// The watched keys, each with a counter after which it has not changed.
#[derive(Default)]
pub(crate) struct Watches {
    recent: HashMap<Place, u64>,
    former: HashMap<Place, u64>,
}

impl Watches {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.recent.is_empty()
    }

    /// Starts recording changes of this key. `last` is the counter of the partition's last record, which may
    /// have changed a key that was dropped.
    pub(crate) fn add(&mut self, place: Place, last: u64) {
        if self.recent.contains_key(&place) {
            return;
        }
        if self.recent.len() >= KEYS_MAX {
            self.former = std::mem::take(&mut self.recent);
        }
        let changed = self.former.remove(&place).unwrap_or(last);
        self.recent.insert(place, changed);
    }

    /// The counter after which a key has not changed; `None` if it was dropped.
    pub(crate) fn changed(&self, place: Place) -> Option<u64> {
        self.recent.get(&place).or_else(|| self.former.get(&place)).copied()
    }

    /// Notes what the record with this counter has changed.
    pub(crate) fn note(&mut self, touched: &[Touched], counter: u64) {
        for Touched { place, .. } in touched.iter().filter(|touched| touched.ends_watches) {
            for keys in [&mut self.recent, &mut self.former] {
                if place.1 == TOUCHED_ALL {
                    keys.iter_mut().filter(|((db, _), _)| *db == place.0).for_each(|(_, at)| *at = counter);
                } else if let Some(at) = keys.get_mut(place) {
                    *at = counter;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_noted_until_many_others_are_watched() {
        let mut watches = Watches::default();
        let touched = |hash| [Touched { place: (0, hash), ends_watches: true, wakes_clients: true }];
        watches.add((0, 1), 5);
        assert_eq!((watches.changed((0, 1)), watches.changed((1, 1))), (Some(5), None));
        watches.note(&touched(1), 7);
        let others = |from: u64| (from..from + KEYS_MAX as u64).map(|hash| (0, hash));
        others(100).for_each(|place| watches.add(place, 7));
        assert_eq!(watches.changed((0, 1)), Some(7), "older keys are still known");
        watches.note(&touched(1), 8);
        watches.add((0, 1), 8);
        assert_eq!(watches.changed((0, 1)), Some(8), "and remembered if they are watched again");
        watches.note(&touched(TOUCHED_ALL), 9);
        assert_eq!((watches.changed((0, 1)), watches.changed((0, 100))), (Some(9), Some(9)));
        others(10_000).chain(others(20_000)).for_each(|place| watches.add(place, 9));
        assert_eq!(watches.changed((0, 1)), None);
        watches.add((0, 1), 12);
        assert_eq!(watches.changed((0, 1)), Some(12), "a change while it was forgotten would not be known");
        assert!(watches.recent.len() + watches.former.len() <= 2 * KEYS_MAX);
    }
}
