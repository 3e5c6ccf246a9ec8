//! Observation: statistics, latency, the command logs, MONITOR, and hot and big keys.
//!
//! A request is observed once, on the node of its client, as one Redis would show it. [`worker`] follows it from its
//! arrival to its reply, and other nodes report what they have spent on it ([`wire`]).
//!
//! What every request touches is kept by worker ([`base::stats`]), and summed only when it is read. [`Telemetry`] has
//! the rest, under locks: it is written only for what is slow, large or sampled. Counts and sizes of keys are added up over the
//! partitions on demand ([`totals`]), and over the cluster by asking the other nodes.

pub(crate) mod base;
mod big_keys;
mod delays;
mod hot_key_tracking;
mod hot_keys;
mod key_counts;
mod store_figures;
pub(crate) mod totals;
pub(crate) mod wire;
pub(crate) mod worker;

use crate::base::{Subscriber, local_call};
use crate::observation::base::log_arguments;
use crate::observation::big_keys::BigKeys;
use crate::observation::delays::Delays;
use crate::observation::hot_key_tracking::Tracking;
use crate::observation::hot_keys::HotKeys;
use crate::shared::Mail;
use crate::shared::local_node::LocalNode;
use commands::Args;
use commands::host::{CommandLog, LatencyEvent, SlowlogEntry};
use commands::latency::{Breakdown, Phase, RequestsInfo};
use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use stdx::Mono;

/// Below these a read is in no log, so its thread need not fetch the limits. Lower thresholds close the shortcuts.
const UNLOGGED_NANOS_MAX: u64 = 999_999;
const UNLOGGED_BYTES_MAX: usize = 16_000;

/// The entries of one [`CommandLog`].
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) next_id: u64,
    pub(crate) entries: VecDeque<SlowlogEntry>,
}

/// What is recorded of slow commands and of hot and big keys, and what other nodes have said of their keys.
pub(crate) struct Telemetry {
    pub(crate) node: Arc<LocalNode>,
    /// By [`CommandLog`].
    pub(crate) logs: [Mutex<Log>; 3],
    pub(crate) latency_events: Mutex<BTreeMap<String, LatencyEvent>>,
    /// The clients that have run MONITOR.
    pub(crate) monitors: Mutex<Vec<Subscriber>>,
    pub(crate) delays: Mutex<Delays>,
    /// By worker; the last entry is for reads outside the workers, which `reads_outside` counts.
    pub(crate) hot_keys: Vec<CachePadded<Mutex<HotKeys>>>,
    reads_outside: CachePadded<AtomicU64>,
    tracking: Mutex<Option<Tracking>>,
    big_keys: Mutex<BigKeys>,
    key_counts: Mutex<key_counts::KeyCounts>,
    /// By database.
    store_figures: Mutex<BTreeMap<u8, store_figures::Heard>>,
}

impl Telemetry {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Telemetry {
        Telemetry {
            node: Arc::clone(node),
            latency_events: Mutex::default(),
            monitors: Mutex::default(),
            delays: Mutex::default(),
            hot_keys: (0..=node.config.workers).map(|_| CachePadded::default()).collect(),
            logs: Default::default(),
            reads_outside: CachePadded::default(),
            tracking: Mutex::default(),
            big_keys: Mutex::default(),
            key_counts: Mutex::default(),
            store_figures: Mutex::default(),
        }
    }

    /// Sends a line to all MONITOR clients.
    #[cold]
    pub(crate) fn show_to_all(&self, line: Vec<u8>) {
        let (line, monitors): (Arc<[u8]>, Vec<Subscriber>) = (line.into(), self.monitors.lock().clone());
        for Subscriber { worker, connection } in monitors {
            // By mail even to the worker that shows it, whose connection may be in use now.
            self.node.post(usize::from(worker), Mail::Monitor(connection, Arc::clone(&line)));
        }
    }

    /// Makes room in a full slow log for an entry that has only waited, by dropping an old one of that kind.
    /// Otherwise the requests that wait behind a slow command would push that command out. The newer half is
    /// spared, so that old slow commands cannot keep all waits out.
    pub(crate) fn drop_old_wait(&self, len_max: usize, has_only_waited: impl Fn(&SlowlogEntry) -> bool) {
        let entries = &mut self.logs[CommandLog::Slow as usize].lock().entries;
        if entries.len() >= len_max
            && let Some(at) = entries.iter().take(len_max / 2 + 1).position(has_only_waited)
        {
            entries.remove(at);
        }
    }

    /// Numbers an entry, and adds it to a log of at most `len_max`.
    pub(crate) fn log(&self, log: CommandLog, len_max: usize, entry: SlowlogEntry) {
        let Log { next_id, entries } = &mut *self.logs[log as usize].lock();
        entries.push_back(SlowlogEntry { id: *next_id, ..entry });
        *next_id += 1;
        entries.drain(..entries.len().saturating_sub(len_max));
    }

    /// The latency of the requests of this node's clients.
    pub(crate) fn requests_info(&self) -> RequestsInfo {
        let routing = self.node.routing();
        self.delays.lock().info(&self.node.stats, &routing.map, self.node.me(), self.node.clock.mono())
    }

    /// Observes a GET of [`Shared::read_now`], which no worker sees.
    pub(crate) fn observe_read(
        &self,
        addr: SocketAddr,
        db: u8,
        key: &[u8],
        value: Option<&[u8]>,
        time: Range<Mono>,
    ) {
        let get = commands::table::lookup(b"get").expect("GET is in the table");
        let nanos = time.end.0 - time.start.0;
        self.node.stats.of(self.node.config.workers).ran_outside(get.index(), nanos, db, value.is_some());
        self.sample_outside(key, time.end);
        let len = value.map_or(0, <[u8]>::len);
        if nanos <= UNLOGGED_NANOS_MAX && len <= UNLOGGED_BYTES_MAX {
            return;
        }
        let entry = |amount, breakdown| SlowlogEntry {
            id: 0,
            at: self.node.clock.wall(),
            amount,
            arguments: log_arguments::of(get, Args::new(&[b"GET", key])),
            addr: addr.to_string(),
            name: local_call::NAME.to_vec(),
            breakdown,
        };
        let limits = self.node.limits();
        if limits.is_for_slow_log(nanos) {
            let mut breakdown =
                Breakdown { node: self.node.config.name.clone(), commands: 1, ..Breakdown::default() };
            breakdown.nanos[Phase::Execution as usize] = nanos;
            self.log(CommandLog::Slow, limits.slowlog_len_max, entry(nanos / 1_000, breakdown));
        }
        let reply_bytes = format!("${len}\r\n\r\n").len() + len;
        if reply_bytes >= limits.large_reply_bytes {
            self.log(
                CommandLog::LargeReply,
                limits.large_replies_len_max,
                entry(reply_bytes as u64, Breakdown::default()),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_leave_half_of_the_slow_log_to_slow_commands() {
        const RAN: u64 = 0;
        const WAITED: u64 = 1;
        let telemetry = Telemetry::new(&crate::shared::testing::node(1).node);
        for amount in [[RAN; 10], [WAITED; 10]].concat() {
            if amount == WAITED {
                telemetry.drop_old_wait(4, |entry| entry.amount == WAITED);
            }
            let entry = SlowlogEntry {
                id: 0,
                at: stdx::Wall(0),
                amount,
                arguments: Vec::new(),
                addr: String::new(),
                name: Vec::new(),
                breakdown: Default::default(),
            };
            telemetry.log(CommandLog::Slow, 4, entry);
        }
        let log = telemetry.logs[CommandLog::Slow as usize].lock();
        assert_eq!(log.entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), [8, 9, 18, 19]);
    }
}
