//! Coordinators number their [publications](crate::transaction::publication), so that each node shows one only once.

use crate::wire::publications::{Progress, PublicationId};
use std::collections::{BTreeSet, HashMap};
use stdx::{Mono, planted};

/// Most publishers that a node remembers: one for each worker that the cluster has had, and for each transaction with
/// messages that one has left to its participants. Past that, it forgets the one that has been silent for longest.
const PUBLISHERS_MAX: usize = 16_384;

/// The numbers of one coordinator's publications.
pub(crate) struct Numbers {
    publisher: u64,
    next: u64,
    /// Those that have not been published, and still may be.
    open: BTreeSet<u64>,
}

impl Numbers {
    pub(crate) fn new(publisher: u64) -> Numbers {
        Numbers { publisher, next: 0, open: BTreeSet::new() }
    }

    pub(crate) fn open(&mut self) -> PublicationId {
        self.open.insert(self.next);
        self.next += 1;
        PublicationId { publisher: self.publisher, number: self.next - 1 }
    }

    /// Its transaction has aborted, or each node has shown it or is told that it has missed it.
    pub(crate) fn close(&mut self, id: PublicationId) {
        if id.publisher == self.publisher {
            self.open.remove(&id.number);
        }
    }

    /// Its participants may publish it at any time, so it stays open for good. Later ones get another publisher, and so
    /// need not list it.
    pub(crate) fn abandon(&mut self, id: PublicationId) {
        if id.publisher == self.publisher {
            *self = Numbers::new(stdx::hash::hash64(self.publisher, b""));
        }
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress { publisher: self.publisher, next: self.next, open: self.open.iter().copied().collect() }
    }
}

/// The publications that a node has shown, by publisher.
#[derive(Default)]
pub(crate) struct Shown(HashMap<u64, OfPublisher>);

/// Below `next`, only the `awaited` numbers may be shown; from there on, all but the `early` ones.
#[derive(Default)]
struct OfPublisher {
    next: u64,
    awaited: BTreeSet<u64>,
    early: BTreeSet<u64>,
    heard_at: Mono,
}

impl Shown {
    /// Forgets what a publisher has closed. An older report that comes late opens nothing again.
    pub(crate) fn follow(&mut self, progress: &Progress, now: Mono) {
        let known = self.of(progress.publisher, now);
        known
            .awaited
            .retain(|number| *number >= progress.next || progress.open.binary_search(number).is_ok());
        let new =
            progress.open.iter().filter(|number| **number >= known.next && !known.early.contains(number));
        known.awaited.extend(new);
        known.next = known.next.max(progress.next);
        known.early.retain(|number| *number >= known.next);
    }

    /// Whether a publication is to be shown now. It never is again.
    pub(crate) fn take(&mut self, id: PublicationId, now: Mono) -> bool {
        let known = self.of(id.publisher, now);
        let is_new = if id.number < known.next {
            known.awaited.remove(&id.number)
        } else {
            known.early.insert(id.number)
        };
        is_new || planted("show-messages-again")
    }

    fn of(&mut self, publisher: u64, now: Mono) -> &mut OfPublisher {
        if self.0.len() >= PUBLISHERS_MAX
            && !self.0.contains_key(&publisher)
            && let Some((_, oldest)) = self.0.iter().map(|(id, it)| (it.heard_at, *id)).min()
        {
            self.0.remove(&oldest);
        }
        let known = self.0.entry(publisher).or_default();
        known.heard_at = now;
        known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Mono = Mono(0);

    #[test]
    fn a_publication_is_shown_once_whoever_sends_it_first() {
        let (mut numbers, mut shown) = (Numbers::new(7), Shown::default());
        let [recovered, sent, aborted] = [0; 3].map(|_| numbers.open());
        assert!(shown.take(recovered, NOW));
        let older = numbers.progress();
        shown.follow(&older, NOW);
        assert_eq!([recovered, sent, sent].map(|id| shown.take(id, NOW)), [false, true, false]);

        [recovered, sent, aborted].into_iter().for_each(|id| numbers.close(id));
        shown.follow(&numbers.progress(), NOW);
        shown.follow(&older, NOW);
        assert_eq!([recovered, sent, aborted].map(|id| shown.take(id, NOW)), [false; 3]);
        assert!(shown.0[&7].awaited.is_empty() && shown.0[&7].early.is_empty());
    }

    #[test]
    fn an_abandoned_publication_stays_open_and_takes_no_room_in_reports() {
        let (mut numbers, mut shown) = (Numbers::new(7), Shown::default());
        let abandoned = numbers.open();
        shown.follow(&numbers.progress(), NOW);
        numbers.abandon(abandoned);
        let later = numbers.open();
        numbers.close(later);
        assert!(numbers.progress().open.is_empty());
        shown.follow(&numbers.progress(), NOW);
        assert_eq!([later, abandoned].map(|id| shown.take(id, NOW)), [false, true]);
    }
}
