//! Undo records for filters: every bit and slot that was written, so that rollback restores the exact bytes.
//!
//! Deleting the added items would not do: a Bloom filter cannot, and cuckoo fingerprints may have moved.

use super::{Filter, Loading};

use crate::remains::{Remains, SlowToFree};
use crate::{bloom, cuckoo};

/// The steps by which a filter has changed, oldest first.
#[derive(Debug, Default)]
pub(crate) struct FilterUndo(Vec<Step>);

/// One write to a filter.
#[derive(Debug)]
pub(super) enum Step {
    Bloom(bloom::Step),
    Cuckoo(cuckoo::Step),
    /// A piece was appended to so many bytes.
    Loaded {
        len: usize,
    },
}

impl FilterUndo {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes a step if there is a log.
    #[inline]
    pub(super) fn note(undo: &mut Option<&mut FilterUndo>, step: Step, remains: &mut Vec<Remains>) {
        match undo {
            Some(undo) => undo.0.push(step),
            None => step.discard(remains),
        }
    }

    /// Undoes the steps.
    pub(crate) fn roll_back(self, filter: &mut Filter, remains: &mut Vec<Remains>) {
        for step in self.0.into_iter().rev() {
            match (&mut *filter, step) {
                (Filter::Bloom(filter), Step::Bloom(step)) => filter.roll_back(step),
                (Filter::Cuckoo(filter), Step::Cuckoo(step)) => {
                    remains.extend(filter.roll_back(step).map(|part| Box::new(part) as Remains));
                }
                (Filter::Loading(loading), Step::Loaded { len }) => loading.truncate(len),
                (whole, Step::Loaded { len }) => *whole = Filter::Loading(Loading::of_filter(whole, len)),
                _ => unreachable!("the key holds what the change left"),
            }
        }
    }

    /// Leaves what may take long to free in `remains`.
    pub(crate) fn discard(self, remains: &mut Vec<Remains>) {
        self.0.into_iter().for_each(|step| step.discard(remains));
    }
}

impl Step {
    #[inline]
    fn discard(self, remains: &mut Vec<Remains>) {
        if let Step::Cuckoo(cuckoo::Step::Shrunk(sub_filter)) = self {
            remains.push(sub_filter);
        }
    }
}

impl SlowToFree for cuckoo::SubFilter {
    fn memory_bytes(&self) -> usize {
        cuckoo::SubFilter::memory_bytes(self)
    }
}
