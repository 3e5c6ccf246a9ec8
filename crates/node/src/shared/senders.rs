//! What the workers of the cluster have said about their requests (`docs/internals/design/0030-exactly-once.md`).
//!
//! A request must not run once its sender has asked what became of it, or is done with it. That is checked under
//! the lock of a partition, and a question is noted here before it takes that lock.

use crossbeam_utils::CachePadded;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use stdx::{Mono, planted};

use crate::base::{RequestId, RequestSet};

/// How long a silent sender is remembered: no request stays in flight longer to a primary that keeps its lease.
const SILENCE_MAX: Duration = Duration::from_secs(3_600);

type Table = BTreeMap<u64, Arc<KnownSender>>;

pub(crate) struct Senders {
    all: RwLock<Table>,
    of_workers: Box<[CachePadded<OfWorker>]>,
}

/// What a worker needs, so that it takes no lock that all workers share.
#[derive(Default)]
struct OfWorker {
    used: CachePadded<Mutex<Table>>,
    /// It has heard that a sender is done with more requests.
    has_news: AtomicBool,
    /// The open requests for its next sweep.
    to_sweep: CachePadded<Mutex<Option<AllOpen>>>,
}

/// Ascending by sender.
pub(crate) type AllOpen = Vec<(u64, Open)>;

#[derive(Default)]
pub(crate) struct KnownSender {
    /// All requests from this one on may run.
    free_from: CachePadded<AtomicU64>,
    said: Mutex<Said>,
}

#[derive(Default)]
struct Said {
    open: Open,
    fenced: BTreeSet<u64>,
    at: Mono,
}

/// The requests that a sender still waits for, ascending. All beyond the last count as open too.
#[derive(Clone, Default)]
pub(crate) struct Open(Vec<u64>);

impl Open {
    #[inline]
    pub(crate) fn has(&self, sequence: u64) -> bool {
        let (Some(first), Some(last)) = (self.0.first(), self.0.last()) else { return true };
        sequence >= *first && (sequence >= *last || self.0.binary_search(&sequence).is_ok())
    }
}

impl KnownSender {
    #[inline]
    pub(crate) fn may_run(&self, sequence: u64) -> bool {
        sequence >= self.free_from.load(SeqCst) || self.is_awaited(sequence)
    }

    fn change(&self, now: Mono, change: impl FnOnce(&mut Said)) {
        let said = &mut *self.said.lock();
        change(said);
        said.at = now;
        let after_fenced = said.fenced.last().map(|last| last.saturating_add(1));
        self.free_from.store(after_fenced.max(said.open.0.last().copied()).unwrap_or(0), SeqCst);
    }

    #[cold]
    fn is_awaited(&self, sequence: u64) -> bool {
        let said = self.said.lock();
        said.open.has(sequence) && !said.fenced.contains(&sequence) || planted("run-what-was-given-up")
    }
}

impl Senders {
    pub(crate) fn new(workers: usize) -> Senders {
        Senders { all: RwLock::default(), of_workers: (0..workers).map(|_| CachePadded::default()).collect() }
    }

    pub(crate) fn get(&self, worker: u16, sender: u64) -> Arc<KnownSender> {
        Arc::clone(
            self.of_workers[usize::from(worker)]
                .used
                .lock()
                .entry(sender)
                .or_insert_with(|| self.entry(sender)),
        )
    }

    fn entry(&self, sender: u64) -> Arc<KnownSender> {
        let known = self.all.read().get(&sender).cloned();
        known.unwrap_or_else(|| Arc::clone(self.all.write().entry(sender).or_default()))
    }

    pub(crate) fn may_run(&self, worker: u16, id: RequestId) -> bool {
        self.get(worker, id.sender).may_run(id.sequence)
    }

    /// None of these requests may run from now on.
    pub(crate) fn fence(&self, requests: &RequestSet, now: Mono) {
        self.entry(requests.sender).change(now, |said| said.fenced.extend(&requests.sequences));
    }

    /// Takes the [`Open`] requests of a sender. An older list, which another link may still bring, opens none again.
    pub(crate) fn note_open(&self, worker: u16, requests: &RequestSet, now: Mono) {
        self.get(worker, requests.sender).change(now, |Said { open, fenced, .. }| {
            if requests.sequences.last() >= open.0.last() {
                *open = Open(requests.sequences.iter().copied().filter(|it| open.has(*it)).collect());
                fenced.retain(|sequence| open.has(*sequence));
            }
        });
        self.of_workers[usize::from(worker)].has_news.store(true, SeqCst);
    }

    /// The open requests, if they have changed since this worker's last sweep. The first worker collects them for all.
    pub(crate) fn take_news(&self, worker: u16) -> Option<AllOpen> {
        let has_news =
            |it: &&CachePadded<OfWorker>| it.has_news.load(SeqCst) && it.has_news.swap(false, SeqCst);
        if worker == 0 && self.of_workers.iter().filter(has_news).count() > 0 {
            let open = self.open();
            self.of_workers.iter().for_each(|it| *it.to_sweep.lock() = Some(open.clone()));
        }
        self.of_workers[usize::from(worker)].to_sweep.lock().take()
    }

    pub(crate) fn open(&self) -> AllOpen {
        self.all.read().iter().map(|(id, sender)| (*id, sender.said.lock().open.clone())).collect()
    }

    pub(crate) fn forget_silent(&self, worker: u16, now: Mono) {
        let is_recent = |sender: &KnownSender| now.since(sender.said.lock().at) < SILENCE_MAX;
        self.of_workers[usize::from(worker)].used.lock().retain(|_, it| is_recent(it));
        if worker == 0 {
            self.all.write().retain(|_, it| Arc::strong_count(it) > 1 || is_recent(it));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_asked_for_or_is_done_never_runs_again() {
        let senders = Senders::new(1);
        let set = |sequences: &[u64]| RequestSet { sender: 1, sequences: sequences.to_vec() };
        let runnable = || {
            (0..7)
                .filter(|&sequence| senders.may_run(0, RequestId { sender: 1, sequence }))
                .collect::<Vec<_>>()
        };
        senders.fence(&set(&[1, 5]), Mono(0));
        assert_eq!(runnable(), [0, 2, 3, 4, 6]);
        for open in [&[1, 2, 4][..], &[2, 4], &[1, 2, 4], &[0, 3]] {
            senders.note_open(0, &set(open), Mono(0));
            assert_eq!(runnable(), [2, 4, 6], "{open:?}");
        }
    }

    #[test]
    fn the_planted_bug_is_caught() {
        assert!(stdx::planted::fails_with(
            "run-what-was-given-up",
            what_was_asked_for_or_is_done_never_runs_again
        ));
    }
}
