//! The commands that a script or MULTI has run, for the statistics and MONITOR clients of its client's node.
//!
//! Encoded as pairs of arguments: a command's name and `calls u64 | nanoseconds u64 | failed u64`, or an
//! empty name and a line for MONITOR. From feature level 8 also `!` before a command's name and `refusals u64`,
//! `-` before an error's code and `count u64`, or `~` and a slow command's `nanoseconds u64 | node u64 | short
//! form`. An empty line follows those of each script.

use crate::base::{Argv, ArgvIter, Limits};
use crate::observation::base::log_arguments;
use commands::server::monitor;
use commands::{Args, Command, FindError, Flags};
use std::collections::{BTreeMap, VecDeque};
use stdx::{NodeId, Wall};

/// Most bytes of lines for MONITOR that wait for the end of a script.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Of the slow commands of one request, the latest so many are logged.
const SLOW_CALLS_MAX: usize = 1_024;

/// A command for the slow log.
pub(crate) struct SlowCall {
    pub(crate) nanos: u64,
    /// Where it ran, unless that is here.
    pub(crate) node: Option<NodeId>,
    /// See [`log_arguments::shorten`].
    pub(crate) arguments: Vec<u8>,
}

/// The calls of one command.
pub(crate) struct Tally {
    pub(crate) command: &'static Command,
    pub(crate) calls: u64,
    pub(crate) nanos: u64,
    pub(crate) failed: u64,
}

/// What has gone wrong inside scripts, and does not show in their replies.
#[derive(Default)]
pub(crate) struct Failures {
    /// Calls that were refused before they ran, by [`Command::index`].
    pub(crate) refusals: BTreeMap<usize, u64>,
    /// Errors that the scripts caught, by their first word.
    pub(crate) errors: BTreeMap<Vec<u8>, u64>,
}

/// The latest error of a script's calls. It counts as caught once another follows or the script ends without
/// it: one that becomes the script's reply is counted as that.
#[derive(Default)]
pub(crate) struct LastError(Option<Vec<u8>>);

impl LastError {
    /// Takes the reply to a call.
    #[inline]
    pub(crate) fn note(&mut self, calls: &mut Calls, reply: &[u8]) {
        if reply.starts_with(b"-")
            && let Some(earlier) = self.0.replace(reply.trim_ascii_end().to_vec())
        {
            calls.count_error(&earlier);
        }
    }

    /// Takes the script's own reply.
    #[inline]
    pub(crate) fn end(&mut self, calls: &mut Calls, reply: &[u8]) {
        if let Some(error) = self.0.take().filter(|error| !reply.starts_with(error)) {
            calls.count_error(&error);
        }
    }
}

/// Calls that have not been reported yet.
#[derive(Default)]
pub(crate) struct Calls {
    pub(crate) tallies: Vec<Tally>,
    pub(crate) lines: Vec<Vec<u8>>,
    line_bytes: usize,
    pub(crate) slow: VecDeque<SlowCall>,
    pub(crate) failures: Option<Box<Failures>>,
    /// Whether the client's node has MONITOR clients.
    pub(crate) is_monitored: bool,
}

impl Calls {
    pub(crate) fn is_empty(&self) -> bool {
        self.tallies.is_empty() && self.lines.is_empty() && self.failures.is_none()
    }

    pub(crate) fn clear(&mut self) {
        self.tallies.clear();
        self.lines = Vec::new();
        self.line_bytes = 0;
        self.slow.clear();
        self.failures = None;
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

    /// Keeps a call, which has been counted, for the slow log if it took long enough.
    #[inline]
    pub(crate) fn log_if_slow(&mut self, limits: &Limits, command: &Command, args: Args<'_>, nanos: u64) {
        if limits.is_for_slow_log(nanos) {
            self.log(command, args, nanos, None);
        }
    }

    /// Keeps a slow call, which ran on `node` or here.
    pub(crate) fn log(&mut self, command: &Command, args: Args<'_>, nanos: u64, node: Option<NodeId>) {
        if !command.flags.has(Flags::SKIP_SLOWLOG) {
            let mut arguments = Vec::new();
            log_arguments::shorten(command, args, &mut arguments);
            if self.slow.len() == SLOW_CALLS_MAX {
                self.slow.pop_front();
            }
            self.slow.push_back(SlowCall { nanos, node, arguments });
        }
    }

    /// Counts a part of the reply of EXEC, if it is an error.
    #[inline]
    pub(crate) fn count_nested(&mut self, reply: &[u8]) {
        if reply.starts_with(b"-") {
            self.count_error(reply.trim_ascii_end());
        }
    }

    /// Counts a script's call that was refused before it ran, if it names a command.
    #[cold]
    pub(crate) fn count_refusal(&mut self, args: Args<'_>) {
        let command = match commands::find(args) {
            Ok(command) => Some(command),
            Err(FindError::Arity(name) | FindError::Uneven(name)) => row_of(name.as_bytes()),
            Err(FindError::UnknownCommand(_) | FindError::UnknownSubcommand(_)) => None,
        };
        if let Some(command) = command {
            *self.failures.get_or_insert_default().refusals.entry(command.index()).or_default() += 1;
        }
    }

    #[cold]
    fn count_error(&mut self, reply: &[u8]) {
        let code = reply[1..].split(|byte| *byte == b' ').next().unwrap_or_default();
        *self.failures.get_or_insert_default().errors.entry(code.to_vec()).or_default() += 1;
    }

    /// Notes a script's call for MONITOR.
    pub(crate) fn show(&mut self, now: Wall, db: u8, command: &Command, args: Args<'_>) {
        if self.is_monitored && monitor::shows(command) {
            let line = monitor::line(now, db, monitor::SCRIPT, args);
            self.line_bytes += line.len();
            self.lines.push(line);
        }
    }

    /// Separates the lines of a script from those of the next in its MULTI.
    pub(crate) fn end_script(&mut self) {
        if self.is_monitored {
            self.lines.push(Vec::new());
        }
    }

    /// Whether they have to be reported although their script may still be restarted.
    pub(crate) fn is_full(&self) -> bool {
        self.line_bytes > LINE_BYTES_MAX
    }

    pub(crate) fn encode(&self, me: NodeId) -> Argv {
        let mut argv = Argv::default();
        for Tally { command, calls, nanos, failed } in &self.tallies {
            argv.push(command.name.as_bytes());
            argv.push([*calls, *nanos, *failed].map(u64::to_le_bytes).as_flattened());
        }
        for line in &self.lines {
            argv.push(b"");
            argv.push(line);
        }
        for SlowCall { nanos, node, arguments } in &self.slow {
            argv.push(b"~");
            argv.push(&[&nanos.to_le_bytes()[..], &node.unwrap_or(me).0.to_le_bytes(), arguments].concat());
        }
        if let Some(Failures { refusals, errors }) = self.failures.as_deref() {
            let name_of = |index: usize| commands::table::all()[index].name.as_bytes();
            let refusals = refusals.iter().map(|(index, count)| ([b"!", name_of(*index)].concat(), count));
            let errors = errors.iter().map(|(code, count)| ([b"-", &code[..]].concat(), count));
            for (name, count) in refusals.chain(errors) {
                argv.push(&name);
                argv.push(&count.to_le_bytes());
            }
        }
        argv
    }

    /// Adds encoded calls, except those of commands that only a later release knows.
    pub(crate) fn add_encoded(&mut self, bytes: &[u8]) {
        let mut arguments = ArgvIter { bytes };
        while let (Some(name), Some(value)) = (arguments.next(), arguments.next()) {
            if name.is_empty() {
                self.lines.push(value.to_vec());
            } else if name == b"~"
                && let Some((nanos, rest)) = value.split_first_chunk()
                && let Some((node, arguments)) = rest.split_first_chunk()
            {
                let node = Some(NodeId(u64::from_le_bytes(*node)));
                self.slow.push_back(SlowCall {
                    nanos: u64::from_le_bytes(*nanos),
                    node,
                    arguments: arguments.to_vec(),
                });
            } else if let Ok(count) = value.try_into().map(u64::from_le_bytes) {
                let failures = self.failures.get_or_insert_default();
                if let Some(code) = name.strip_prefix(b"-") {
                    failures.errors.insert(code.to_vec(), count);
                } else if let Some(command) = name.strip_prefix(b"!").and_then(row_of) {
                    failures.refusals.insert(command.index(), count);
                }
            } else if let (Some(command), &[calls, nanos, failed]) = (row_of(name), value.as_chunks().0) {
                let [calls, nanos, failed] = [calls, nanos, failed].map(u64::from_le_bytes);
                self.tallies.push(Tally { command, calls, nanos, failed });
            }
        }
    }
}

/// The row with this full name.
pub(crate) fn row_of(name: &[u8]) -> Option<&'static Command> {
    let subcommand = || commands::table::all().iter().find(|row| row.name.as_bytes() == name);
    commands::table::lookup(name).or_else(subcommand)
}
