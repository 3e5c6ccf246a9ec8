//! A command that waits for its EXEC.

use super::Argv;
use commands::table::SearchOp;
use commands::{Command, Properties, Run};

/// A queued command of a transaction.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) command: &'static Command,
    pub(crate) db: u8,
    pub(crate) argv: Argv,
}

impl Queued {
    /// Whether it creates, changes or drops a store.
    pub(crate) fn changes_store(&self) -> bool {
        matches!(self.command.run, Run::Agree(_)) && self.command.has(Properties::NEEDS_STORES)
    }

    /// Whether it may need the locks of any key.
    pub(crate) fn waits_for_transactions(&self) -> bool {
        self.changes_store() || self.deletes_documents()
    }

    /// Whether it is `FT.DROPINDEX ... DD`.
    pub(crate) fn deletes_documents(&self) -> bool {
        matches!(self.command.run, Run::Search(SearchOp::Drop))
            && self.argv.iter().nth(2).is_some_and(|it| !it.is_empty())
    }
}
