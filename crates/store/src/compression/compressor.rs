//! What the partitions of a node share. The node sets it, and writes only read it.

use super::dictionary::{Codec, DictionaryTotals};
use super::{Families, Pending};
use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// What becomes of a value that is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writes {
    /// The store does not compress.
    Ignored,
    /// It stays plain, until a pass finds it among the coldest.
    Plain,
    /// No older value is left to compress. It is compressed at once, unless it is hot or only a part was written: then
    /// it stays plain until later such writes push it out of a queue.
    Queued,
    /// It is compressed at once, unless it is hot.
    Compressed,
}

/// Why a hot value is plain. Each reason has memory of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reuse {
    /// It is read or replaced again and again. Compression would add about the time of such a command.
    Whole,
    /// It is large, and commands read or change parts of it. Compression would make them a hundred times as slow.
    Part,
}

impl Reuse {
    /// Both.
    pub const ALL: [Reuse; 2] = [Reuse::Whole, Reuse::Part];
}

/// The state of one database.
#[derive(Debug)]
pub struct StoreCompressor {
    pub(crate) db: u8,
    writes: AtomicU8,
    uses_lz4: AtomicBool,
    /// Shorter values stay plain. With 0, values are compressed even if they grow.
    pub value_bytes_min: AtomicUsize,
    /// The node may be rolled back, so what the previous release would keep plain stays plain: it must fit there too.
    pub is_upgrading: AtomicBool,
    /// By [`Reuse`]: the memory of the hot values, and its limit.
    hot_bytes: CachePadded<[AtomicU64; 2]>,
    hot_bytes_max: [AtomicU64; 2],
    families: Mutex<Arc<Families>>,
    /// That of the families, so that a partition can keep them.
    version: AtomicU64,
    pub(crate) pending: Arc<Pending>,
}

impl StoreCompressor {
    /// What becomes of written values.
    #[inline]
    pub fn writes(&self) -> Writes {
        const ALL: [Writes; 4] = [Writes::Ignored, Writes::Plain, Writes::Queued, Writes::Compressed];
        ALL[usize::from(self.writes.load(Relaxed)) % ALL.len()]
    }

    /// Changes that.
    pub fn set_writes(&self, writes: Writes) {
        if self.writes() != writes {
            self.writes.store(writes as u8, Relaxed);
        }
    }

    /// Whether the store compresses.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.writes() != Writes::Ignored
    }

    /// The memory of the values that are plain for this reason.
    pub fn hot_bytes(&self, reuse: Reuse) -> u64 {
        self.hot_bytes[reuse as usize].load(Relaxed)
    }

    /// The same for both reasons.
    pub fn all_hot_bytes(&self) -> u64 {
        Reuse::ALL.map(|reuse| self.hot_bytes(reuse)).iter().sum()
    }

    /// Sets the limit of [`StoreCompressor::hot_bytes`].
    pub fn set_hot_bytes_max(&self, reuse: Reuse, bytes: u64) {
        self.hot_bytes_max[reuse as usize].store(bytes, Relaxed);
    }

    /// Whether so many more bytes are within that limit.
    pub fn has_hot_room(&self, reuse: Reuse, bytes: u64) -> bool {
        self.hot_bytes(reuse) + bytes <= self.hot_bytes_max[reuse as usize].load(Relaxed)
    }

    /// A change of size, in two's complement.
    pub(crate) fn count_hot(&self, reuse: Reuse, bytes: u64) {
        self.hot_bytes[reuse as usize].fetch_add(bytes, Relaxed);
    }

    /// Drops the dictionaries, and voids a training in progress. Each is freed with the last of its values.
    pub fn drop_dictionaries(&self) {
        self.change_families(|old| Some(Families { generation: old.generation + 1, ..Families::default() }));
    }

    /// The memory of the dictionaries that new values get.
    pub fn dictionary_bytes(&self) -> u64 {
        self.families.lock().dictionaries.values().map(|it| it.memory_bytes()).sum()
    }

    /// The codec that new values get.
    #[inline]
    pub fn codec(&self) -> Codec {
        if self.uses_lz4.load(Relaxed) { Codec::Lz4 } else { Codec::Zstd }
    }

    /// Changes that.
    pub fn set_codec(&self, codec: Codec) {
        if self.codec() != codec {
            self.uses_lz4.store(codec == Codec::Lz4, Relaxed);
        }
    }

    /// How often the dictionaries were dropped.
    pub fn generation(&self) -> u64 {
        self.families.lock().generation
    }

    pub(crate) fn families(&self) -> Arc<Families> {
        Arc::clone(&self.families.lock())
    }

    #[inline]
    pub(crate) fn is_current(&self, families: &Families) -> bool {
        families.version == self.version.load(Relaxed)
    }

    pub(super) fn change_families(&self, change: impl FnOnce(&Families) -> Option<Families>) {
        let mut families = self.families.lock();
        if let Some(changed) = change(&families) {
            *families = Arc::new(Families { version: families.version + 1, ..changed });
            self.version.store(families.version, Relaxed);
            self.pending.note_use();
        }
    }

    pub(crate) fn is_forced(&self) -> bool {
        self.value_bytes_min.load(Relaxed) == 0
    }
}

/// The same for all databases.
#[derive(Debug)]
pub struct Compressor {
    stores: [OnceLock<Arc<StoreCompressor>>; 256],
    pending: Arc<Pending>,
    pub(super) dictionaries: Arc<DictionaryTotals>,
    pub(super) sample_bytes: AtomicU64,
    swaps: Mutex<Swaps>,
}

/// Swaps of databases.
#[derive(Debug, Default)]
struct Swaps {
    /// The most that a partition has made.
    count: u64,
    /// Since [`Compressor::take_swaps`].
    latest: Vec<(u8, u8)>,
}

impl Default for Compressor {
    fn default() -> Compressor {
        Compressor {
            stores: [const { OnceLock::new() }; _],
            pending: Arc::default(),
            dictionaries: Arc::default(),
            sample_bytes: 0.into(),
            swaps: Mutex::default(),
        }
    }
}

impl Compressor {
    /// The state of one database.
    #[inline]
    pub fn of(&self, db: u8) -> &Arc<StoreCompressor> {
        self.stores[usize::from(db)].get_or_init(|| {
            Arc::new(StoreCompressor {
                db,
                writes: AtomicU8::new(Writes::Ignored as u8),
                uses_lz4: AtomicBool::default(),
                value_bytes_min: AtomicUsize::default(),
                is_upgrading: AtomicBool::default(),
                hot_bytes: CachePadded::default(),
                hot_bytes_max: Default::default(),
                families: Mutex::default(),
                version: AtomicU64::default(),
                pending: Arc::clone(&self.pending),
            })
        })
    }

    /// Where a partition begins to count its swaps.
    pub(crate) fn swap_count(&self) -> u64 {
        self.swaps.lock().count
    }

    /// A partition has made its swap with this number. All make the same ones, and the first takes the dictionaries along.
    pub(crate) fn follow_swap(&self, number: u64, db: u8, other: u8) {
        let mut swaps = self.swaps.lock();
        if number > swaps.count {
            swaps.count = number;
            swaps.latest.push((db, other));
            let (first, second) = (self.of(db), self.of(other));
            let (of_first, of_second) = (first.families(), second.families());
            first.change_families(|_| Some(Families::clone(&of_second)));
            second.change_families(|_| Some(Families::clone(&of_first)));
        }
    }

    /// The databases that have exchanged their dictionaries since the last call, in order.
    pub fn take_swaps(&self) -> Vec<(u8, u8)> {
        std::mem::take(&mut self.swaps.lock().latest)
    }

    /// What the partitions have left to the node.
    #[inline]
    pub fn pending(&self) -> &Pending {
        &self.pending
    }

    /// The memory of the values that are plain because they are in frequent use.
    pub fn hot_bytes(&self) -> u64 {
        self.stores.iter().filter_map(OnceLock::get).map(|store| store.all_hot_bytes()).sum()
    }

    /// How many dictionaries there are, with those that only older values still have.
    pub fn dictionaries(&self) -> u64 {
        self.dictionaries.len.load(Relaxed)
    }

    /// Their memory.
    #[inline]
    pub fn dictionary_bytes(&self) -> u64 {
        self.dictionaries.bytes.load(Relaxed)
    }

    /// The most memory that the samples of a training in progress take.
    #[inline]
    pub fn sample_bytes(&self) -> u64 {
        self.sample_bytes.load(Relaxed)
    }
}
