//! Whether a command has the right number of arguments for its row.

use super::{Command, Run};
use crate::lookup::FindError;

impl Command {
    /// Checks the number of arguments.
    #[inline]
    pub fn check_words(&self, argc: usize) -> Result<(), FindError> {
        match (self.is_complete(argc), self.run) {
            (true, _) => Ok(()),
            (false, Run::Fanout { .. }) if self.accepts(argc) => Err(FindError::Uneven(self.name)),
            (false, _) => Err(FindError::Arity(self.name)),
        }
    }

    pub(crate) fn is_complete(&self, argc: usize) -> bool {
        let divides = match self.run {
            Run::Fanout { group, .. } if group > 1 => (argc - 1).is_multiple_of(usize::from(group)),
            Run::Container => false,
            _ => true,
        };
        self.accepts(argc) && divides
    }
}
