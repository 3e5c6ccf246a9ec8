//! Undo records for large lists: the elements that a splice removed, and the other state that it changes.

use super::Splice;
use super::copies::{Copies, PART};
use super::{List, place};
use crate::remains::Remains;
use effect::ElementsBuilder;

/// A list before a splice.
#[derive(Debug)]
pub(crate) struct ListUndo {
    index: usize,
    removed: ElementsBuilder,
    /// Elements that the splice leaves; what the list has more afterwards was added at `index`.
    kept: usize,
    revision: u64,
    is_quicklist: bool,
    is_part: bool,
    copies: Copies,
}

impl List {
    /// The inverse of a splice about to be applied; `None` if the list will skip it.
    pub(crate) fn before(&self, splice: Splice<'_>) -> Option<ListUndo> {
        let index = match splice.revision {
            revision if revision & PART != 0 => self.len(),
            revision if revision == self.revision => place(splice.index).min(self.len()),
            _ => return None,
        };
        let count = place(splice.removed).min(self.len() - index);
        let mut removed = ElementsBuilder::new();
        if count > 0 {
            self.iter_from(index).take(count).for_each(|element| removed.push(element));
        }
        let List { revision, is_quicklist, is_part, .. } = *self;
        let kept = self.len() - count;
        let copies = self.copies.clone();
        Some(ListUndo { index, removed, kept, revision, is_quicklist, is_part, copies })
    }

    /// Restores what was there before the last splice that is not rolled back yet.
    pub(crate) fn roll_back(&mut self, undo: ListUndo, remains: &mut Vec<Remains>) {
        let ListUndo { index, removed, kept, revision, is_quicklist, is_part, copies } = undo;
        self.splice(index, self.len() - kept, removed.elements(), remains);
        (self.revision, self.is_quicklist, self.is_part, self.copies) =
            (revision, is_quicklist, is_part, copies);
    }
}
