//! An in-memory journal: what it would restore after a crash, and whether its input was consistent.

use node::{Journal, Shared};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use stdx::{Epoch, PartitionId, Seq};

/// What there is of one partition since it was last emptied or copied.
#[derive(Clone)]
struct Page {
    born: Epoch,
    last: Seq,
    is_whole: bool,
    is_partial: bool,
    effects: Vec<Vec<u8>>,
}

/// The journal of one node.
#[derive(Default)]
pub(crate) struct Book {
    pages: Mutex<BTreeMap<PartitionId, Page>>,
    given: Mutex<u64>,
    /// `appendfsync always`, and whether the disk is stuck.
    pub(crate) awaits_sync: AtomicBool,
    pub(crate) is_stuck: AtomicBool,
}

impl Book {
    /// As it is now.
    pub(crate) fn copy(&self) -> Book {
        Book { pages: Mutex::new(self.pages.lock().clone()), ..Book::default() }
    }

    /// Tells the node that all is on disk, if it waits for that.
    pub(crate) fn sync(&self, shared: &Shared) {
        if self.confirms() && !self.is_stuck.load(Ordering::Relaxed) {
            shared.journal_is_durable(self.position());
        }
    }

    /// Whether a crash now would leave a whole copy of the partition; `None` if nothing of it.
    pub(crate) fn is_whole(&self, partition: PartitionId) -> Option<bool> {
        self.pages.lock().get(&partition).map(|page| page.is_whole)
    }

    /// Whether this text is anywhere in it.
    pub(crate) fn mentions(&self, text: &str) -> bool {
        let has_it = |bytes: &Vec<u8>| bytes.windows(text.len()).any(|it| it == text.as_bytes());
        self.pages.lock().values().flat_map(|page| &page.effects).any(has_it)
    }

    /// The id of the last transaction that has logged a record in this partition.
    pub(crate) fn last_transaction(&self, partition: PartitionId) -> Option<[u8; 16]> {
        let pages = self.pages.lock();
        let effects = pages.get(&partition)?.effects.iter().flat_map(|it| effect::decode(it));
        let ids = effects.filter_map(|effect| match effect.expect("no node logs a corrupt effect") {
            effect::Effect::Transaction { id, .. } => Some(id),
            _ => None,
        });
        ids.last()
    }

    /// Whether any partition has logged metadata of this kind.
    pub(crate) fn has_metadata(&self, wanted: effect::Metadata) -> bool {
        let pages = self.pages.lock();
        let mut effects = pages.values().flat_map(|it| &it.effects).flat_map(|it| effect::decode(it));
        effects.any(|it| matches!(it, Ok(effect::Effect::Metadata { kind, .. }) if kind == wanted))
    }

    /// What a start does with it: the partitions that are whole.
    pub(crate) fn restore(&self, shared: &Shared, partitions: u16) {
        let mut pages = self.pages.lock();
        pages.retain(|_, page| page.is_whole);
        for (partition, page) in &*pages {
            shared.restore_cluster(1, partitions);
            assert!(page.effects.iter().all(|effects| shared.restore(
                *partition,
                effects,
                shared.clock().wall()
            )));
            shared.restored(*partition, page.born, page.last);
            if page.is_partial {
                shared.restored_partially(*partition);
            }
        }
    }

    fn begin(&self, partition: PartitionId, born: Epoch, last: Seq, is_whole: bool) {
        self.pages
            .lock()
            .insert(partition, Page { born, last, is_whole, is_partial: false, effects: Vec::new() });
    }

    fn with(&self, partition: PartitionId, change: impl FnOnce(&mut Page)) {
        change(self.pages.lock().get_mut(&partition).expect("it was begun first"));
    }
}

impl Journal for Book {
    fn cluster(&self, _: u64, _: u16) {}

    fn emptied(&self, partition: PartitionId, born: Epoch, at: Seq) {
        self.begin(partition, born, at, true);
    }

    fn copy_begun(&self, partition: PartitionId, born: Epoch, at: Seq) {
        self.begin(partition, born, at, false);
    }

    fn copy_piece(&self, partition: PartitionId, effects: &[u8]) {
        self.with(partition, |page| {
            assert!(!page.is_whole, "a piece of no copy");
            page.effects.push(effects.to_vec());
        });
    }

    fn copy_ended(&self, partition: PartitionId) {
        self.with(partition, |page| {
            assert!(!page.is_whole, "the end of no copy");
            page.is_whole = true;
        });
    }

    fn dropped(&self, partition: PartitionId) {
        self.pages.lock().remove(&partition);
    }

    fn record(&self, partition: PartitionId, seq: Seq, effects: &[u8]) -> u64 {
        self.with(partition, |page| {
            assert_eq!(seq.counter, page.last.counter + 1, "no record is missing or comes twice");
            page.last = seq;
            page.effects.push(effects.to_vec());
        });
        let mut given = self.given.lock();
        *given += 1;
        *given
    }

    fn amend(&self, partition: PartitionId, effects: &[u8]) {
        self.with(partition, |page| page.effects.push(effects.to_vec()));
    }

    fn set_partial(&self, partition: PartitionId, _: Epoch, is_partial: bool) {
        self.with(partition, |page| page.is_partial = is_partial);
    }

    fn position(&self) -> u64 {
        *self.given.lock()
    }

    fn confirms(&self) -> bool {
        self.awaits_sync.load(Ordering::Relaxed)
    }
}
