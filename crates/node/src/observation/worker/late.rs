//! Requests that are answered after their first attempt: forwarded, deferred, blocked or gated.

use super::timeline::{Charge, Open, Timeline};
use super::{Client, Note, Observer, error, logs, stats_of};
use crate::base::{Cause, Counter, Delivery, unconfirmed};
use crate::worker::env::Env;
use commands::latency::{DELAY_MIN, Phase, PhaseNanos};
use commands::{Command, ConnectionOp, Flags, Run};
use stdx::{Mono, NodeId};

const DELAY_NANOS_MIN: u64 = DELAY_MIN.as_nanos() as u64;

/// Takes the reply of a slot, which has just become known or has been replaced by an error.
#[inline(always)]
pub(crate) fn reply(env: &Env, client: Client<'_>, slot: u64, reply: &[u8]) {
    if reply.starts_with(b"-") || reply.len() >= env.limits.large_reply_bytes {
        unusual_reply(env, client, slot, reply);
    }
}

#[cold]
#[expect(clippy::needless_pass_by_value, reason = "the caller then builds it only for this rare call")]
fn unusual_reply(env: &Env, client: Client<'_>, slot: u64, reply: &[u8]) {
    let Some(open) = client.timeline.find(slot) else { return };
    let has_failed = open.failed_slot != Some(slot) && error(env, reply);
    if has_failed {
        open.failed_slot = Some(slot);
    }
    let kept = open.kept;
    let later_slots = open.slots.end - 1 - slot;
    let Some((command, arguments)) = client.timeline.kept.find(kept, later_slots) else { return };
    if has_failed && !super::refusal(env, command, reply) {
        stats_of(env).failed(command.index());
    }
    if reply.len() >= env.limits.large_reply_bytes {
        logs::large_reply(env, &client, arguments, reply.len());
    }
}

impl Observer {
    /// Observes a delivery for the request in a slot, before the slot takes it.
    #[inline(always)]
    pub(crate) fn delivered(&self, env: &Env, client: Client<'_>, slot: u64, delivery: &Delivery) {
        let Some(open) = client.timeline.find(slot) else { return };
        match delivery {
            Delivery::Released(by) => self.charge(open, slot, (*by).into(), env.now),
            Delivery::Unconfirmed { wrote } => {
                self.charge(open, slot, Cause::CLUSTER, env.now);
                reply(env, client, slot, unconfirmed(*wrote));
            }
            Delivery::Bytes(bytes) => {
                // Waits have been charged as they ended, except those for Raft and for receipts.
                let is_for_all =
                    open.untimed.is_some_and(|it| matches!(it.run, Run::Agree(_) | Run::Nodes { .. }));
                self.charge(open, slot, if is_for_all { Cause::CLUSTER } else { Cause::EXECUTION }, env.now);
                reply(env, client, slot, bytes);
            }
        }
    }

    /// Charges the request in a slot, which `node` has executed, with its time up to `now`.
    #[inline(always)]
    pub(crate) fn answered_by(&self, timeline: &mut Timeline, slot: u64, node: NodeId, now: Mono) {
        if let Some(open) = timeline.find(slot) {
            open.executed = open.executed.saturating_sub(1);
            self.charge(open, slot, Cause::node(node), now);
        }
    }

    #[inline(always)]
    fn charge(&self, open: &mut Open, slot: u64, cause: Cause, now: Mono) {
        if open.uncharged(now) >= DELAY_NANOS_MIN && cause != Cause::EXECUTION {
            // The answer may have come long ago: a node that was paused must not blame its peers.
            open.charge(Charge {
                slot,
                cause: Cause::QUEUE,
                nanos: self.stalls.within(open.charged_until, now),
            });
        }
        open.charge(Charge { slot, cause, nanos: open.uncharged(now) });
    }

    /// Applies a note to the request in a slot.
    pub(crate) fn apply(&self, env: &Env, client: &mut Client<'_>, slot: u64, note: &Note) {
        if let Note::Slow(call) = note {
            logs::slow_call(env, client, call);
        }
        let Some(open) = client.timeline.find(slot) else { return };
        match *note {
            Note::Until(at, cause) => self.charge(open, slot, cause, at),
            Note::Spent(nanos, cause) => {
                // It may overlap what another participant has reported.
                let nanos = nanos.min(open.uncharged(env.now));
                open.charge(Charge { slot, cause, nanos });
                if cause.phase == Phase::Execution && cause.node.is_some() {
                    open.remote_nanos += nanos;
                }
            }
            Note::BlockedUntil(at) => {
                open.excuse_waits(at);
                client.timeline.excuse_backlog();
            }
            Note::RanElsewhere => open.executed = 0,
            Note::Slow(_) => open.has_logged_call = true,
        }
    }

    /// Records the requests whose replies have left their slots.
    #[inline(always)]
    pub(crate) fn finish(&mut self, env: &Env, client: &mut Client<'_>) {
        while let Some(open) =
            client.timeline.open.front_mut().filter(|it| it.slots.end <= client.slots.start)
        {
            // Since its own last event, it has waited for earlier replies.
            open.nanos[Phase::Queue as usize] += open.uncharged(env.now);
            let is_excused = open.untimed.is_some_and(|command| record_duration(env, open, command));
            let stats = stats_of(env);
            let total = open.nanos.iter().sum();
            stats.add(Counter::Executed, open.executed);
            stats.latencies.count(open.requests, total);
            for phase in Phase::ALL {
                if open.nanos[phase as usize] > 0 {
                    stats.latencies.spend(open.requests, phase, open.nanos[phase as usize]);
                }
            }
            if total >= DELAY_NANOS_MIN || logs::is_slow(env, total) {
                self.report_slow(env, client);
            }
            if is_excused {
                client.timeline.excuse_backlog();
            }
            client.timeline.close_first();
        }
    }

    /// Offers the client's oldest record to `LATENCY DOCTOR` and the slow log.
    #[cold]
    fn report_slow(&mut self, env: &Env, client: &Client<'_>) {
        let open = &client.timeline.open[0];
        let Charge { slot, cause, nanos } = open.longest;
        if nanos >= DELAY_NANOS_MIN && ![Cause::EXECUTION, Cause::QUEUE].contains(&cause) {
            env.shared.telemetry.delays.lock().add(cause, open.requests, nanos, env.now);
        }
        if !logs::is_slow(env, logs::duration(&open.nanos)) {
            return;
        }
        if open.kept.is_verbatim {
            // Under overload every batch is slow. More entries than this would only push each other out.
            self.logged_batches += 1;
            if self.logged_batches > env.limits.slowlog_len_max {
                return;
            }
        }
        let Some((command, arguments)) = client.timeline.kept.find(open.kept, open.slots.end - 1 - slot)
        else {
            return;
        };
        logs::latency_event(env, command, open.nanos[Phase::Execution as usize]);
        // Redis logs the commands of a MULTI in place of EXEC, but none of them accounts for a wait.
        let is_unexplained =
            command.is(ConnectionOp::Exec) && !open.has_logged_call && env.limits.slowlog_slower_than_us > 0;
        if is_unexplained || !command.flags.has(Flags::SKIP_SLOWLOG) {
            logs::slow(env, client, arguments, open.nanos, cause, open.kept.commands.into());
        }
    }
}

/// Completes the statistics of a command whose reply was not known at once. True if waiting is its purpose;
/// its time is then dropped.
#[inline(never)]
fn record_duration(env: &Env, open: &mut Open, command: &Command) -> bool {
    let is_excused = matches!(
        command.run,
        Run::Connection(
            ConnectionOp::Wait | ConnectionOp::WaitAof | ConnectionOp::Sync | ConnectionOp::Psync
        )
    );
    if is_excused {
        open.nanos = PhaseNanos::default();
        open.longest.nanos = 0;
    }
    let stats = stats_of(env);
    if matches!(command.run, Run::Blocking(_)) {
        stats.began(command.index());
    }
    let nanos = open.nanos[Phase::Execution as usize];
    stats.ended(command.index(), nanos, nanos.saturating_sub(open.remote_nanos));
    is_excused
}
