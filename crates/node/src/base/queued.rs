//! A command that waits for its EXEC.

use super::Argv;
use commands::{Command, Properties, Run};

/// A queued command of a transaction.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) command: &'static Command,
    pub(crate) db: u8,
    pub(crate) argv: Argv,
}

impl Queued {
    /// Whether it creates, changes or drops a store or an index.
    pub(crate) fn changes_store(&self) -> bool {
        matches!(self.command.run, Run::Agree(_)) && self.command.has(Properties::NEEDS_STORES)
            || matches!(self.command.run, Run::Search(_)) && self.command.flags.has(commands::Flags::WRITE)
    }
}
