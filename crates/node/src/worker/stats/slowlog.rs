//! The slow log and latency events.

use crate::base::SlabId;
use crate::shared::telemetry::logged_arguments;
use crate::wire::frame::Argv;
use crate::worker::client::connection::Connection;
use crate::worker::{Clients, Env};
use commands::host::{CommandLog, LatencyEvent};
use commands::{Args, Command, Flags};
use smallvec::SmallVec;

/// Samples of one latency event, as Redis keeps them.
const LATENCY_SAMPLES_MAX: usize = 160;

impl Env {
    /// Whether this duration reaches the slow log or latency threshold.
    #[inline]
    pub(crate) fn is_slow(&self, nanos: u64) -> bool {
        let (slow_us, latency_ms) = (self.limits.slowlog_slower_than_us, self.limits.latency_threshold_ms);
        (slow_us >= 0 && nanos / 1_000 >= slow_us.unsigned_abs())
            || (latency_ms > 0 && nanos / 1_000_000 >= latency_ms)
    }

    /// Notes a slow command in the slow log and as a latency event, as the limits say.
    #[cold]
    pub(crate) fn log_if_slow(&self, connection: &Connection, command: &Command, args: Args<'_>, nanos: u64) {
        let micros = nanos / 1_000;
        let threshold = self.limits.slowlog_slower_than_us;
        if threshold >= 0 && micros >= threshold.unsigned_abs() && !command.flags.has(Flags::SKIP_SLOWLOG) {
            let client = (connection.session.addr.as_str(), connection.session.name.as_slice());
            let log = (CommandLog::Slow, self.limits.slowlog_len_max);
            self.shared.log_command(log, &logged_arguments(command, args), (self.wall, micros), client);
        }
        let latency_ms = self.limits.latency_threshold_ms;
        if latency_ms > 0 && micros / 1_000 >= latency_ms {
            self.log_latency(command, micros / 1_000);
        }
    }

    fn log_latency(&self, command: &Command, ms: u64) {
        let name = if command.flags.has(Flags::FAST) { "fast-command" } else { "command" };
        let mut events = self.shared.telemetry.latency_events.lock();
        let event = events.entry(name.to_owned()).or_insert_with(|| LatencyEvent {
            name: name.to_owned(),
            samples: Vec::new(),
            max_ms: 0,
        });
        event.max_ms = event.max_ms.max(ms);
        event.samples.push((self.wall, ms));
        if event.samples.len() > LATENCY_SAMPLES_MAX {
            event.samples.remove(0);
        }
    }
}

impl Clients {
    /// Updates statistics and the slow log for a command that ran late: in a transaction, or after blocking.
    pub(crate) fn account_late(
        &self,
        env: &Env,
        connection: SlabId,
        (command, argv): (&Command, &Argv),
        nanos: u64,
        reply: &[u8],
    ) {
        let failed = u64::from(reply.starts_with(b"-"));
        env.shared.stats.of(env.index).ran(command.index(), 1, nanos, failed);
        if env.is_slow(nanos)
            && let Some(connection) = self.get(connection)
        {
            let list: SmallVec<[&[u8]; 16]> = argv.iter().collect();
            env.log_if_slow(connection, command, Args::new(&list), nanos);
        }
    }
}
