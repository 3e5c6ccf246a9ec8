//! The budget of one command, which bounds its time and memory whatever its paths ask for.
//!
//! A step is about the work of visiting one value.

use super::regex::Regexes;
use crate::error::{CommandError, Outcome};
use store::json::{Entries, Json};

/// Most steps of one command: enough to visit every value of the largest document.
const STEPS_MAX: usize = 100_000_000;
/// Bytes that one step scans, compares or copies.
const STEP_BYTES: usize = 8;

/// What one command may still spend.
pub struct Work {
    steps: usize,
    pub(super) regexes: Regexes,
}

impl Default for Work {
    fn default() -> Work {
        Work::of(STEPS_MAX)
    }
}

impl Work {
    /// A budget other than a command's, for tests.
    pub fn of(steps: usize) -> Work {
        Work { steps, regexes: Regexes::default() }
    }

    pub(crate) fn spend(&mut self, steps: usize) -> Outcome<()> {
        self.steps = self.steps.checked_sub(steps).ok_or_else(|| {
            CommandError::Echo(format!("work limit exceeded: a JSON command takes at most {STEPS_MAX} steps"))
        })?;
        Ok(())
    }

    /// The steps that are left.
    pub fn left(&self) -> usize {
        self.steps
    }

    /// Fails if so many steps are not left.
    pub(super) fn expect(&mut self, steps: usize) -> Outcome<()> {
        self.spend(steps).map(|()| self.steps += steps)
    }

    pub(crate) fn spend_on_bytes(&mut self, bytes: usize) -> Outcome<()> {
        self.spend(1 + bytes / STEP_BYTES)
    }

    /// [`Entries::member`], paid for.
    pub(crate) fn member<'a>(
        &mut self,
        object: Entries<'a>,
        name: &[u8],
    ) -> Outcome<Option<(usize, Json<'a>)>> {
        self.spend_on_bytes(object.scanned_bytes() + name.len()).map(|()| object.member(name))
    }

    /// [`Entries::len`], paid for.
    pub(crate) fn count(&mut self, entries: Entries<'_>) -> Outcome<usize> {
        let len = entries.len();
        self.spend(1 + len.min(entries.scanned_bytes()) / 2).map(|()| len)
    }
}
