//! The one observation of requests: statistics, latency, the command logs, MONITOR and hot keys.
//!
//! A request is observed on the node of its client, whether that speaks RESP or HTTP and wherever its keys are:
//!
//! | what has happened | entry |
//! |---|---|
//! | a request has run, or was sent on | [`Observer::ran`]; on the fast path, [`Observer::ran_batch`] |
//! | it has waited for something | [`Observer::delivered`], or a [`Note`] where its client is out of reach |
//! | its reply has become known, and has left | [`late::reply`], [`Observer::finish`] |
//! | a script or MULTI has run commands | [`Observer::called`] |
//!
//! A node that runs a peer's request counts that apart, and reports long phases ahead of its response.
//! Admission counts what it refuses. Hits, misses and keyspace events arise where keys are looked up.

mod batch;
mod hot_keys;
mod kept;
pub(crate) mod late;
mod logs;
mod monitor_lines;
pub(crate) mod peer;
mod stalls;
mod timeline;

pub(crate) use self::batch::{Batch, Tally};
use self::hot_keys::Sampler;
use self::monitor_lines::MonitorLines;
pub(crate) use self::monitor_lines::{Shown, is_refusal, may_be_refused};
use self::stalls::Stalls;
pub(crate) use self::timeline::Timeline;
use self::timeline::{Open, Times};
use crate::base::{Cause, Counter, ReplyTo, Stats};
use crate::observation::base::log_arguments;
use crate::observation::wire::calls::{Calls, SlowCall};
use crate::wire::Scope;
use crate::worker::env::Env;
use commands::latency::Phase;
use commands::table::ConnectionOp;
use commands::transaction::EXEC_REFUSED;
use commands::{Args, Command, Run};
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;
use stdx::Mono;

/// What a worker keeps in order to observe its requests.
#[derive(Default)]
pub(crate) struct Observer {
    pub(crate) monitor: MonitorLines,
    pub(crate) stalls: Stalls,
    sampler: Sampler,
    notes: Vec<(ReplyTo, Note)>,
    /// Batches logged for their waits since the last tick.
    logged_batches: usize,
}

/// A connection, or a caller inside the process.
pub(crate) struct Client<'a> {
    pub(crate) addr: &'a dyn Display,
    pub(crate) name: &'a [u8],
    /// The slots of its replies that have not left yet.
    pub(crate) slots: Range<u64>,
    pub(crate) timeline: &'a mut Timeline,
}

/// A request that has just run, or was sent on.
#[derive(Clone, Copy)]
pub(crate) struct Ran<'a> {
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,

    pub(crate) started: Mono,
    pub(crate) progress: Progress,
    /// Its reply is known, and is an error.
    pub(crate) has_failed: bool,
}

/// How far a reply is. Unless it is ready, it has its client's last slot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    Ready,
    Gated,
    Unknown,
}

/// News of a request whose reply is open.
pub(crate) enum Note {
    /// All its time since the last news had this cause.
    Until(Mono, Cause),
    /// So many nanoseconds of that time had.
    Spent(u64, Cause),
    /// It has waited for data, which is no latency.
    BlockedUntil(Mono),
    /// Another node has executed it, and counts that.
    RanElsewhere,
    /// One of its commands belongs in the slow log.
    Slow(SlowCall),
}

impl Observer {
    /// Observes a request of the general path. Advances the worker's clock to its end.
    #[inline]
    pub(crate) fn ran(&mut self, env: &mut Env, mut client: Client<'_>, request: ReplyTo, ran: Ran<'_>) {
        let Ran { command, args, started, progress, has_failed } = ran;
        let times = Times::new(client.timeline.arrived, started, end_of(env, started));
        let stats = stats_of(env);
        stats.add(Counter::Commands, 1);
        match progress {
            // As in Redis, a blocked command counts once it is answered.
            Progress::Unknown if matches!(command.run, Run::Blocking(_)) => {}
            Progress::Unknown => stats.began(command.index()),
            _ => stats.ran(command.index(), 1, times.execution, u64::from(has_failed)),
        }
        if progress == Progress::Ready {
            if self.has_notes() {
                self.log_calls_of(env, &client, request);
            }
            answered(stats, &mut client, 1, times);
            if logs::is_slow(env, times.execution) {
                logs::slow_execution(env, &client, command, log_arguments::of(command, args), times, 1);
            }
        } else {
            client.timeline.open_request(request.slot, times, &ran);
        }
        self.sample(env, command, args);
    }

    /// Offers a command to the search for hot keys.
    #[inline]
    pub(crate) fn sample(&mut self, env: &mut Env, command: &Command, args: Args<'_>) {
        if self.sampler.pass(1).is_some() {
            self.sampler.take_sample(env, command, args);
        }
    }

    /// Takes the commands that the script or MULTI of a client of this worker has run.
    pub(crate) fn called(&mut self, env: &Env, request: ReplyTo, calls: &mut Calls) {
        let stats = stats_of(env);
        for tally in &calls.tallies {
            stats.ran(tally.command.index(), tally.calls, tally.nanos / tally.calls.max(1), tally.failed);
        }
        count_failures(env, calls);
        while let Some(call) = calls.slow.pop_front() {
            self.note(request, Note::Slow(call));
        }
        for line in calls.lines.drain(..) {
            self.monitor.add_call(&env.shared.telemetry, request, line);
        }
    }

    /// Queues news of a request, or of a part of one. The worker passes it on before its next delivery.
    pub(crate) fn note(&mut self, reply_to: ReplyTo, note: Note) {
        self.notes.push((reply_to, note));
    }

    #[inline]
    pub(crate) fn has_notes(&self) -> bool {
        !self.notes.is_empty()
    }

    pub(crate) fn take_notes(&mut self) -> Vec<(ReplyTo, Note)> {
        std::mem::take(&mut self.notes)
    }

    /// Logs the slow commands of a script or MULTI that was answered at once, while its client is at hand.
    #[cold]
    fn log_calls_of(&mut self, env: &Env, client: &Client<'_>, request: ReplyTo) {
        for (_, note) in self.notes.extract_if(.., |(reply_to, _)| *reply_to == request) {
            if let Note::Slow(call) = note {
                logs::slow_call(env, client, &call);
            }
        }
    }

    /// Call at each tick of the worker. One that has peers says how soon it will tick again.
    pub(crate) fn tick(&mut self, env: &Env, period: Option<Duration>) {
        self.logged_batches = 0;
        self.stalls.tick(env, period);
    }
}

/// Offers a request, and its reply as far as that is known, to the logs of large commands.
#[inline]
pub(crate) fn sizes(
    env: &Env,
    client: &Client<'_>,
    command: &Command,
    args: Args<'_>,
    request_bytes: usize,
    reply_bytes: Option<usize>,
) {
    if request_bytes >= env.limits.large_request_bytes {
        logs::large_request(env, client, log_arguments::of(command, args), request_bytes);
    }
    if let Some(bytes) = reply_bytes.filter(|bytes| *bytes >= env.limits.large_reply_bytes) {
        logs::large_reply(env, client, log_arguments::of(command, args), bytes);
    }
}

/// Counts a reply if it is an error, and says whether it is.
#[inline]
pub(crate) fn error(env: &Env, reply: &[u8]) -> bool {
    reply.strip_prefix(b"-").inspect(|text| stats_of(env).error(text)).is_some()
}

/// Like [`error`], for the reply of a command that has been routed. A [`refusal`] is no failure.
#[inline]
pub(crate) fn routed_error(env: &Env, command: &Command, reply: &[u8]) -> bool {
    error(env, reply) && !refusal(env, command, reply)
}

/// Counts a call as rejected if it has met a rule that only its primary can apply: that node's memory,
/// a store's limit, or the lag of replicas. Says whether it has.
#[cold]
fn refusal(env: &Env, command: &Command, reply: &[u8]) -> bool {
    let text = &reply[1..];
    let cause = match command.run {
        Run::Connection(ConnectionOp::Exec) => text.strip_prefix(EXEC_REFUSED.as_bytes()),
        // A script has run, and passes on the refusal of one of its calls.
        run => run.is_keyed().then_some(text),
    };
    let is_refusal = cause.is_some_and(|cause| {
        ["OOM ", "NOREPLICAS ", "MISCONF "].iter().any(|code| cause.starts_with(code.as_bytes()))
    });
    if is_refusal {
        stats_of(env).refused(command.index());
    }
    is_refusal
}

/// Counts what has gone wrong inside a script or MULTI.
pub(crate) fn count_failures(env: &Env, calls: &mut Calls) {
    if let Some(failures) = calls.failures.take() {
        let stats = stats_of(env);
        failures.refusals.into_iter().for_each(|(command, count)| stats.rejected_times(command, count));
        failures.errors.into_iter().for_each(|(code, count)| stats.error_times(&code, count));
    }
}

/// Logs the slow commands of a peer's script or MULTI on this node.
pub(crate) fn log_without_client(env: &Env, calls: &mut Calls) {
    let client = Client { addr: &"", name: b"", slots: 0..0, timeline: &mut Timeline::default() };
    calls.slow.drain(..).for_each(|call| logs::slow_call(env, &client, &call));
}

/// Counts a peer's request that has run here and has given `reply` so far.
pub(crate) fn ran_for_peer(env: &mut Env, command: &Command, scope: Scope, started: Mono, reply: &[u8]) {
    let nanos = end_of(env, started).0 - started.0;
    stats_of(env).ran_for_peer(command.index(), u64::from(is_whole(scope, reply)), nanos);
}

/// Whether a peer's request is all of a client's. One that is split over nodes counts where it is split.
pub(crate) fn is_whole(scope: Scope, reply: &[u8]) -> bool {
    matches!(scope, Scope::Keys | Scope::Multi | Scope::Copy | Scope::Replica)
        || scope.is_attempt() && !reply.is_empty()
}

/// Counts the reply of a command in a MULTI, if that has come after the command was counted and is an error.
pub(crate) fn queued_reply(env: &Env, command: &Command, reply: &[u8]) {
    if error(env, reply) {
        stats_of(env).failed(command.index());
    }
}

/// Records the latency of requests whose replies are ready. Behind an open reply, they wait for that.
#[inline(always)]
fn answered(stats: &Stats, client: &mut Client<'_>, requests: u64, times: Times) {
    stats.add(Counter::Executed, requests);
    if client.slots.is_empty() {
        stats.latencies.count(requests, times.queue + times.execution);
        stats.latencies.spend(requests, Phase::Queue, times.queue);
        stats.latencies.spend(requests, Phase::Execution, times.execution);
    } else {
        client.timeline.follow(Open::new(client.slots.end..client.slots.end, requests, times));
    }
}

/// When a command has ended. One that ran on partitions has read the clock already, for the lease.
#[inline]
fn end_of(env: &mut Env, started: Mono) -> Mono {
    if env.now == started {
        env.now = env.node.clock.mono();
    }
    env.now
}

#[inline(always)]
fn stats_of(env: &Env) -> &Stats {
    env.node.stats.of(env.index)
}
