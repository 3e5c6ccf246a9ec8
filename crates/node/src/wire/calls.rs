//! The commands that a script or MULTI has run, for the statistics and MONITOR clients of its client's node.
//!
//! Encoded as pairs of arguments: a command's name and `calls u64 | nanoseconds u64 | failed u64`, or an
//! empty name and a line for MONITOR.

use crate::base::{Argv, ArgvIter};
use commands::server::monitor;
use commands::{Args, Command};
use stdx::Wall;

/// The calls of one command.
pub(crate) struct Tally {
    pub(crate) command: &'static Command,
    pub(crate) calls: u64,
    pub(crate) nanos: u64,
    pub(crate) failed: u64,
}

/// Calls that have not been reported yet.
#[derive(Default)]
pub(crate) struct Calls {
    pub(crate) tallies: Vec<Tally>,
    pub(crate) lines: Vec<Vec<u8>>,
    /// Whether the client's node has MONITOR clients.
    pub(crate) is_monitored: bool,
}

impl Calls {
    pub(crate) fn is_empty(&self) -> bool {
        self.tallies.is_empty() && self.lines.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.tallies.clear();
        self.lines = Vec::new();
    }

    /// Counts a call that gave `reply`.
    pub(crate) fn count(&mut self, command: &'static Command, nanos: u64, reply: &[u8]) {
        let failed = u64::from(reply.starts_with(b"-"));
        match self.tallies.iter_mut().find(|it| std::ptr::eq(it.command, command)) {
            Some(it) => {
                (it.calls, it.nanos, it.failed) = (it.calls + 1, it.nanos + nanos, it.failed + failed);
            }
            None => self.tallies.push(Tally { command, calls: 1, nanos, failed }),
        }
    }

    /// Notes a script's call for MONITOR.
    pub(crate) fn show(&mut self, now: Wall, db: u8, command: &Command, args: Args<'_>) {
        if self.is_monitored && monitor::shows(command) {
            self.lines.push(monitor::line(now, db, monitor::SCRIPT, args));
        }
    }

    pub(crate) fn encode(&self) -> Argv {
        let mut argv = Argv::default();
        for Tally { command, calls, nanos, failed } in &self.tallies {
            argv.push(command.name.as_bytes());
            argv.push([*calls, *nanos, *failed].map(u64::to_le_bytes).as_flattened());
        }
        for line in &self.lines {
            argv.push(b"");
            argv.push(line);
        }
        argv
    }

    /// Adds encoded calls, except those of commands that only a later release knows.
    pub(crate) fn add_encoded(&mut self, bytes: &[u8]) {
        let mut arguments = ArgvIter { bytes };
        while let (Some(name), Some(value)) = (arguments.next(), arguments.next()) {
            if name.is_empty() {
                self.lines.push(value.to_vec());
            } else if let (Some(command), &[calls, nanos, failed]) = (row_of(name), value.as_chunks().0) {
                let [calls, nanos, failed] = [calls, nanos, failed].map(u64::from_le_bytes);
                self.tallies.push(Tally { command, calls, nanos, failed });
            }
        }
    }
}

/// The row with this full name.
fn row_of(name: &[u8]) -> Option<&'static Command> {
    let subcommand = || commands::table::all().iter().find(|row| row.name.as_bytes() == name);
    commands::table::lookup(name).or_else(subcommand)
}
