//! Entries of the slow log and of the logs of large commands, and the events of `LATENCY HISTORY`.

use super::Client;
use super::timeline::Times;
use crate::base::Cause;
use crate::observation::base::log_arguments;
use crate::observation::wire::calls::SlowCall;
use crate::worker::env::Env;
use commands::host::{CommandLog, LatencyEvent, SlowlogEntry};
use commands::latency::{Breakdown, Phase, PhaseNanos};
use commands::{Command, Flags};

/// Samples of one latency event, as Redis keeps them.
const LATENCY_SAMPLES_MAX: usize = 160;

/// Whether this duration reaches the threshold of the slow log or of latency events.
#[inline(always)]
pub(super) fn is_slow(env: &Env, nanos: u64) -> bool {
    env.limits.is_for_slow_log(nanos) || is_spike(env, nanos)
}

#[inline(always)]
fn is_spike(env: &Env, nanos: u64) -> bool {
    env.limits.latency_threshold_ms > 0 && nanos / 1_000_000 >= env.limits.latency_threshold_ms
}

/// How long a command took from its start. With the queue, a slow command would put all behind it in the log.
pub(super) fn duration(nanos: &PhaseNanos) -> u64 {
    nanos.iter().sum::<u64>() - nanos[Phase::Queue as usize]
}

/// Logs a command that was answered at once, as the last of so many `commands` that were timed together.
#[cold]
pub(super) fn slow_execution(
    env: &Env,
    client: &Client<'_>,
    command: &Command,
    arguments: Vec<Vec<u8>>,
    times: Times,
    commands: u64,
) {
    latency_event(env, command, times.execution);
    if !command.flags.has(Flags::SKIP_SLOWLOG) {
        slow(env, client, arguments, times.by_phase(), Cause::EXECUTION, commands);
    }
}

/// Logs a command of a script or MULTI.
pub(super) fn slow_call(env: &Env, client: &Client<'_>, call: &SlowCall) {
    let Some(arguments) = log_arguments::render(&mut &call.arguments[..]) else {
        return tracing::warn!("another node has sent a malformed entry for the slow log");
    };
    let mut nanos = PhaseNanos::default();
    nanos[Phase::Execution as usize] = call.nanos;
    slow(env, client, arguments, nanos, Cause { phase: Phase::Execution, node: call.node }, 1);
}

/// Adds an entry to the slow log, if it reaches the threshold.
pub(super) fn slow(
    env: &Env,
    client: &Client<'_>,
    arguments: Vec<Vec<u8>>,
    nanos: PhaseNanos,
    longest: Cause,
    commands: u64,
) {
    if !env.limits.is_for_slow_log(duration(&nanos)) {
        return;
    }
    let member = longest.location(env.routing.me).and_then(|node| env.routing.map.member(node));
    let breakdown = Breakdown { nanos, node: member.map(|it| it.name.clone()).unwrap_or_default(), commands };
    let entry = SlowlogEntry { breakdown, ..entry(env, client, arguments, duration(&nanos) / 1_000) };
    let has_only_waited =
        |it: &SlowlogEntry| !env.limits.is_for_slow_log(it.breakdown.nanos[Phase::Execution as usize]);
    if has_only_waited(&entry) {
        env.shared.telemetry.drop_old_wait(env.limits.slowlog_len_max, has_only_waited);
    }
    env.shared.telemetry.log(CommandLog::Slow, env.limits.slowlog_len_max, entry);
}

#[cold]
pub(super) fn large_request(env: &Env, client: &Client<'_>, arguments: Vec<Vec<u8>>, bytes: usize) {
    let entry = entry(env, client, arguments, bytes as u64);
    env.shared.telemetry.log(CommandLog::LargeRequest, env.limits.large_requests_len_max, entry);
}

#[cold]
pub(super) fn large_reply(env: &Env, client: &Client<'_>, arguments: Vec<Vec<u8>>, bytes: usize) {
    let entry = entry(env, client, arguments, bytes as u64);
    env.shared.telemetry.log(CommandLog::LargeReply, env.limits.large_replies_len_max, entry);
}

/// Adds a sample for a command that ran this long, if that reaches `latency-monitor-threshold`.
pub(super) fn latency_event(env: &Env, command: &Command, nanos: u64) {
    if !is_spike(env, nanos) {
        return;
    }
    let name = if command.flags.has(Flags::FAST) { "fast-command" } else { "command" };
    let mut events = env.shared.telemetry.latency_events.lock();
    let event = events.entry(name.to_owned()).or_insert_with(|| LatencyEvent {
        name: name.to_owned(),
        samples: Vec::new(),
        max_ms: 0,
    });
    let ms = nanos / 1_000_000;
    event.max_ms = event.max_ms.max(ms);
    event.samples.push((env.wall, ms));
    if event.samples.len() > LATENCY_SAMPLES_MAX {
        event.samples.remove(0);
    }
}

fn entry(env: &Env, client: &Client<'_>, arguments: Vec<Vec<u8>>, amount: u64) -> SlowlogEntry {
    SlowlogEntry {
        id: 0,
        at: env.wall,
        amount,
        arguments,
        addr: client.addr.to_string(),
        name: client.name.to_vec(),
        breakdown: Breakdown::default(),
    }
}
