//! The command logs, latency events, and the counters of hot and big keys.

use crate::base::argv::Argv;
use crate::shared::Shared;
use crate::shared::big_keys::BigKeys;
use crate::shared::hot_key_tracking::Tracking;
use crate::shared::hot_keys::HotKeys;
use commands::host::{CommandLog, LatencyEvent, SlowlogEntry};
use commands::{Args, Command};
use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicU64;
use stdx::Wall;

/// As in Redis's slow log: arguments beyond this are summed up in the last one.
const LOGGED_ARGUMENTS_MAX: usize = 32;

/// As in Redis's slow log: longer arguments are cut.
const LOGGED_ARGUMENT_BYTES_MAX: usize = 128;

/// The entries of one [`CommandLog`].
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) next_id: u64,
    pub(crate) entries: VecDeque<SlowlogEntry>,
}

/// What is recorded of slow commands, and of hot and big keys.
#[derive(Default)]
pub(crate) struct Telemetry {
    /// By [`CommandLog`].
    pub(crate) logs: [Mutex<Log>; 3],
    pub(crate) latency_events: Mutex<BTreeMap<String, LatencyEvent>>,
    /// By worker; the last entry is for reads outside the workers, which `reads_outside` counts.
    pub(crate) hot_keys: Vec<CachePadded<Mutex<HotKeys>>>,
    pub(super) reads_outside: CachePadded<AtomicU64>,
    pub(super) tracking: Mutex<Option<Tracking>>,
    pub(super) big_keys: Mutex<BigKeys>,
}

impl Telemetry {
    pub(super) fn new(workers: usize) -> Telemetry {
        Telemetry {
            hot_keys: (0..=workers).map(|_| CachePadded::default()).collect(),
            ..Telemetry::default()
        }
    }
}

/// The arguments as a log shows them: shortened, and without secrets.
pub(crate) fn logged_arguments(command: &Command, args: Args<'_>) -> Argv {
    let mut logged = Argv::default();
    let kept = args.iter().take(LOGGED_ARGUMENTS_MAX).map(|arg| arg.len().min(LOGGED_ARGUMENT_BYTES_MAX));
    logged.bytes.reserve(kept.map(|len| len + size_of::<u32>()).sum());
    for (index, arg) in args.iter().enumerate().take(LOGGED_ARGUMENTS_MAX) {
        if index + 1 == LOGGED_ARGUMENTS_MAX && args.len() > LOGGED_ARGUMENTS_MAX {
            logged.push(format!("... ({} more arguments)", args.len() - index).as_bytes());
        } else if commands::acl::is_secret(command, args, index) {
            logged.push(b"(redacted)");
        } else if arg.len() > LOGGED_ARGUMENT_BYTES_MAX {
            let (kept, rest) = arg.split_at(LOGGED_ARGUMENT_BYTES_MAX);
            logged.push(&[kept, format!("... ({} more bytes)", rest.len()).as_bytes()].concat());
        } else {
            logged.push(arg);
        }
    }
    logged
}

impl Shared {
    /// Adds [`logged_arguments`], with their time, amount and client, to a log of at most `len_max` entries.
    pub(crate) fn log_command(
        &self,
        (log, len_max): (CommandLog, usize),
        logged: &Argv,
        (at, amount): (Wall, u64),
        (addr, name): (&str, &[u8]),
    ) {
        let arguments = logged.iter().map(<[u8]>::to_vec).collect();
        let mut log = self.telemetry.logs[log as usize].lock();
        let entry = SlowlogEntry {
            id: log.next_id,
            at,
            amount,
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
