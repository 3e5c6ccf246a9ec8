//! Adds entries to the slow log.

use super::Shared;
use commands::host::SlowlogEntry;
use commands::{Args, Command};
use stdx::Wall;

/// As Redis's slow log: arguments beyond this are summed up in the last one.
const SLOWLOG_ARGUMENTS_MAX: usize = 32;

/// As Redis's slow log: longer arguments are cut.
const SLOWLOG_ARGUMENT_BYTES_MAX: usize = 128;

impl Shared {
    /// Adds a command, with its time, duration and client, to the slow log of at most `len_max` entries.
    pub(crate) fn log_slow(
        &self,
        (command, args): (&Command, Args<'_>),
        (at, duration_us): (Wall, u64),
        (addr, name): (&str, &[u8]),
        len_max: usize,
    ) {
        let mut arguments: Vec<Vec<u8>> = Vec::new();
        for (index, word) in args.iter().enumerate() {
            if index + 1 == SLOWLOG_ARGUMENTS_MAX && args.len() > SLOWLOG_ARGUMENTS_MAX {
                let more = args.len() - SLOWLOG_ARGUMENTS_MAX + 1;
                arguments.push(format!("... ({more} more arguments)").into_bytes());
                break;
            }
            if commands::acl::is_secret(command, args, index) {
                arguments.push(b"(redacted)".to_vec());
                continue;
            }
            let cut = word.get(..SLOWLOG_ARGUMENT_BYTES_MAX).unwrap_or(word);
            let mut argument = cut.to_vec();
            if word.len() > cut.len() {
                argument.extend_from_slice(format!("... ({} more bytes)", word.len() - cut.len()).as_bytes());
            }
            arguments.push(argument);
        }
        let mut log = self.slowlog.lock();
        let entry = SlowlogEntry {
            id: log.next_id,
            at,
            duration_us,
            arguments,
            addr: addr.to_owned(),
            name: name.to_vec(),
        };
        log.next_id += 1;
        log.entries.push_back(entry);
        while log.entries.len() > len_max {
            log.entries.pop_front();
        }
    }
}
