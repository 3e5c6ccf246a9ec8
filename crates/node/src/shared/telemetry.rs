//! The slow log, latency events, and the counters of hot and big keys.

use crate::shared::Shared;
use crate::shared::big_keys::BigKeys;
use crate::shared::hot_keys::HotKeys;
use commands::host::{LatencyEvent, SlowlogEntry};
use commands::{Args, Command};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicU64;
use stdx::Wall;

/// As Redis's slow log: arguments beyond this are summed up in the last one.
const SLOWLOG_ARGUMENTS_MAX: usize = 32;

/// As Redis's slow log: longer arguments are cut.
const SLOWLOG_ARGUMENT_BYTES_MAX: usize = 128;

/// The slow log.
#[derive(Debug, Default)]
pub(crate) struct Slowlog {
    pub(crate) next_id: u64,
    pub(crate) entries: VecDeque<SlowlogEntry>,
}

/// What is recorded of slow commands, and of hot and big keys.
#[derive(Default)]
pub(crate) struct Telemetry {
    pub(crate) slowlog: Mutex<Slowlog>,
    pub(crate) latency_events: Mutex<BTreeMap<String, LatencyEvent>>,
    /// By worker; the last entry is for reads outside the workers, which `reads_outside` counts.
    pub(crate) hot_keys: Vec<Mutex<HotKeys>>,
    pub(super) reads_outside: AtomicU64,
    pub(super) big_keys: Mutex<BigKeys>,
}

impl Telemetry {
    pub(super) fn new(workers: usize) -> Telemetry {
        Telemetry { hot_keys: (0..=workers).map(|_| Mutex::default()).collect(), ..Telemetry::default() }
    }
}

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
        for (index, arg) in args.iter().enumerate() {
            if index + 1 == SLOWLOG_ARGUMENTS_MAX && args.len() > SLOWLOG_ARGUMENTS_MAX {
                let more = args.len() - SLOWLOG_ARGUMENTS_MAX + 1;
                arguments.push(format!("... ({more} more arguments)").into_bytes());
                break;
            }
            if commands::acl::is_secret(command, args, index) {
                arguments.push(b"(redacted)".to_vec());
                continue;
            }
            let cut = arg.get(..SLOWLOG_ARGUMENT_BYTES_MAX).unwrap_or(arg);
            let mut argument = cut.to_vec();
            if arg.len() > cut.len() {
                argument.extend_from_slice(format!("... ({} more bytes)", arg.len() - cut.len()).as_bytes());
            }
            arguments.push(argument);
        }
        let mut log = self.telemetry.slowlog.lock();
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
