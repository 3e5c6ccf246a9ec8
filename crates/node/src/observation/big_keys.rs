//! Which keys take most memory, and how much those of one prefix take together.
//!
//! A repeated scan covers all partitions that this node is primary of, a few keys at a time. Reports show the
//! last complete scan or, before there is one, what the first has found so far.

use crate::observation::Telemetry;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::time::Duration;
use stdx::{Mono, PartitionId};

/// Pauses between two steps, and between two scans.
const BETWEEN_STEPS: Duration = Duration::from_millis(100);
const BETWEEN_WALKS: Duration = Duration::from_secs(10);
/// Pause after a scan that found no key, and while nothing has changed since the last began.
const WITHOUT_KEYS: Duration = Duration::from_secs(1);
/// Keys of one step, and those that take some 10 us under the lock of their partition.
const STEP_KEYS: usize = 320;
const LOCKED_KEYS: usize = 64;
/// Most empty positions that a step skips.
const STEP_PLACES_MAX: usize = 1_024;
/// How many largest keys and prefixes are kept; keys of further prefixes count to the empty one.
const KEYS_MAX: usize = 128;
const PREFIXES_MAX: usize = 4_096;
/// Longer keys are not listed, and longer prefixes count as the empty one.
const KEY_BYTES_MAX: usize = 1_024;
/// A prefix ends with the first of these.
const SEPARATOR: u8 = b':';

/// What a scan has found.
#[derive(Default)]
struct Found {
    largest: BinaryHeap<Reverse<(u64, Vec<u8>)>>,
    prefixes: HashMap<Vec<u8>, u64>,
}

impl Found {
    fn add(&mut self, key: &[u8], bytes: u64) {
        let end = key.iter().take(KEY_BYTES_MAX).position(|byte| *byte == SEPARATOR).map_or(0, |at| at + 1);
        match self.prefixes.get_mut(&key[..end]) {
            Some(sum) => *sum += bytes,
            None => {
                let prefix = if self.prefixes.len() < PREFIXES_MAX { &key[..end] } else { &[] };
                *self.prefixes.entry(prefix.to_vec()).or_default() += bytes;
            }
        }
        let is_full = self.largest.len() >= KEYS_MAX;
        let is_large = !is_full || self.largest.peek().is_some_and(|Reverse((least, _))| *least < bytes);
        // While its table grows, a key may be met twice.
        let is_known = || self.largest.iter().any(|Reverse((_, known))| known == key);
        if !is_large || key.len() > KEY_BYTES_MAX || is_known() {
            return;
        }
        if is_full {
            self.largest.pop();
        }
        self.largest.push(Reverse((bytes, key.to_vec())));
    }
}

/// The scan and its results.
#[derive(Default)]
pub(crate) struct BigKeys {
    /// Partition, database and cursor at which it resumes.
    next: (u16, u8, u64),
    began: Mono,
    finding: Found,
    found: Option<Found>,
}

impl BigKeys {
    fn latest(&self) -> &Found {
        self.found.as_ref().unwrap_or(&self.finding)
    }
}

impl Telemetry {
    /// Scans the next few keys and returns how long to pause. Call it for as long as the node runs.
    pub(crate) fn look_for_big_keys(&self) -> Duration {
        let partition_locks = self.node.partition_locks();
        let now = self.node.clock.wall();
        let mut walk = self.big_keys.lock();
        if walk.next == (0, 0, 0) {
            if self.node.worked_at() < walk.began {
                return WITHOUT_KEYS;
            }
            walk.began = self.node.clock.mono();
        }
        let BigKeys { next: (partition, db, cursor), finding, .. } = &mut *walk;
        let mut seen = 0;
        for _ in 0..STEP_PLACES_MAX {
            let Some(handle) = partition_locks.get(PartitionId(*partition)) else {
                let whole = std::mem::take(finding);
                let rest = if whole.prefixes.is_empty() { WITHOUT_KEYS } else { BETWEEN_WALKS };
                (walk.next, walk.found) = ((0, 0, 0), Some(whole));
                return rest;
            };
            let mut state = handle.state.lock();
            if state.primary().is_some() {
                let mut visit = |key: &[u8], entry: store::EntryRef<'_>| {
                    seen += 1;
                    finding.add(key, entry.memory_bytes());
                };
                *cursor = state.store.scan(*db, *cursor, LOCKED_KEYS, now, &mut visit);
            } else {
                *cursor = 0;
            }
            if *cursor == 0 {
                let next = state.store.used_databases().find(|next| next > db);
                (*partition, *db) = next.map_or((*partition + 1, 0), |next| (*partition, next));
            }
            if seen >= STEP_KEYS {
                break;
            }
        }
        BETWEEN_STEPS
    }

    /// The keys of this node that take most memory, with their bytes.
    pub(crate) fn big_keys(&self, count: usize) -> Vec<(Vec<u8>, u64)> {
        let walk = self.big_keys.lock();
        greatest(walk.latest().largest.iter().map(|Reverse((bytes, key))| (key.clone(), *bytes)), count)
    }

    /// The prefixes whose keys take most memory on this node.
    pub(crate) fn big_prefixes(&self, count: usize) -> Vec<(Vec<u8>, u64)> {
        let walk = self.big_keys.lock();
        greatest(walk.latest().prefixes.iter().map(|(prefix, bytes)| (prefix.clone(), *bytes)), count)
    }
}

fn greatest(all: impl Iterator<Item = (Vec<u8>, u64)>, count: usize) -> Vec<(Vec<u8>, u64)> {
    let mut all: Vec<(Vec<u8>, u64)> = all.collect();
    all.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
    all.truncate(count);
    all
}
