//! Latency between nodes: round trips, and what a peer's request has spent its time on here.
//!
//! Only long phases are reported, so most requests cost no further frame. The client's node counts the time
//! that is not reported as a wait for this node.

use crate::base::{Cause, SlabId};
use crate::observation::wire::timing::Message;
use crate::observation::worker::{Note, Observer};
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::peer::links::Link;
use crate::worker::queues::Queues;
use cluster::FeatureLevel;
use std::time::Duration;
use stdx::Mono;

/// Shorter waits and batches are not reported: a saturated node has them for every request.
pub(crate) const REPORTED_NANOS_MIN: u64 = 5_000_000;
/// Beside the execution of one command that takes this long, a frame costs little.
pub(crate) const EXECUTION_NANOS_MIN: u64 = 100_000;
/// A node probes one peer this often, whatever the size of its cluster.
const PROBE_PERIOD: Duration = Duration::from_millis(100);

/// When the next peer is probed, and how many have been.
#[derive(Default)]
pub(crate) struct Probes {
    due_at: Mono,
    sent: usize,
    /// The longest round trip since the last tick, which tells the other workers.
    answered_nanos: Option<u64>,
}

impl PeerLinks {
    /// Like [`report`], for a link by its id.
    #[inline]
    pub(crate) fn report_time(
        &mut self,
        env: &Env,
        observer: &Observer,
        link_id: SlabId,
        request: u64,
        cause: Cause,
        since: Mono,
    ) -> bool {
        self.links
            .get_mut(link_id)
            .is_some_and(|link| report(env, observer, &mut link.output, request, cause, since))
    }

    /// Reports news of a peer's request.
    pub(crate) fn pass_note(
        &mut self,
        env: &Env,
        observer: &Observer,
        link_id: SlabId,
        request: u64,
        note: &Note,
    ) {
        let Some(Link { output, reported_until, .. }) = self.links.get_mut(link_id) else { return };
        let (nanos, cause) = match (note, reported_until.get_mut(&request)) {
            (&Note::Until(at, cause), Some(until)) => {
                let since = std::mem::replace(until, at.max(*until));
                let stalled = if cause == Cause::EXECUTION { 0 } else { observer.stalls.within(since, at) };
                (at.0.saturating_sub(since.0) - stalled, cause)
            }
            (&Note::Spent(nanos, cause), until) => {
                until.into_iter().for_each(|until| until.0 = until.0.saturating_add(nanos).min(env.now.0));
                (nanos, cause)
            }
            _ => return,
        };
        if nanos >= nanos_min(cause) {
            send(env, output, request, cause, nanos);
        }
    }

    /// Measures the round trip to the next peer, if that is due.
    pub(crate) fn probe(&mut self, env: &Env, queues: &mut Queues) {
        if let Some(nanos) = self.probes.answered_nanos.take() {
            env.node.note_round_trip(nanos);
        }
        if env.index != 0
            || env.now < self.probes.due_at
            || self.outbound.is_empty()
            || env.routing.map.feature_level() < FeatureLevel::V0_2
        {
            return;
        }
        env.shared.telemetry.delays.lock().keep_members(&env.routing.map);
        (self.probes.due_at, self.probes.sent) = (env.now + PROBE_PERIOD, self.probes.sent + 1);
        if let Some(&link_id) = self.outbound.values().nth(self.probes.sent % self.outbound.len())
            && let Some(link) = self.links.get_mut(link_id)
            && !std::mem::replace(&mut link.is_probed, true)
        {
            Message::Ping(env.now).encode(&mut link.output);
            self.queue_link_flush(queues, link_id);
        }
    }

    /// Handles such a frame.
    pub(crate) fn take_timing(
        &mut self,
        env: &Env,
        observer: &mut Observer,
        link_id: SlabId,
        message: Message,
    ) {
        let Some(link) = self.links.get_mut(link_id) else { return };
        match message {
            Message::Ping(sent_at) => Message::Pong(sent_at).encode(&mut link.output),
            Message::Pong(sent_at) => {
                link.is_probed = false;
                let nanos = env.now.0.saturating_sub(sent_at.0);
                self.probes.answered_nanos = self.probes.answered_nanos.max(Some(nanos));
                if observer.stalls.within(sent_at, env.now) == 0 {
                    env.shared.telemetry.delays.lock().add_round_trip(link.peer.node, nanos);
                }
            }
            Message::Spent { request, nanos, cause } => {
                if let Some(forward) = self.forwards.get(SlabId::from_bits(request)) {
                    observer.note(forward.reply_to, Note::Spent(nanos, cause));
                }
            }
        }
    }
}

/// Appends to a link's output that a request has spent the time from `since` on `cause`; false if that is too
/// short to report. The frame leaves with the response.
#[inline(always)]
pub(crate) fn report(
    env: &Env,
    observer: &Observer,
    output: &mut Vec<u8>,
    request: u64,
    cause: Cause,
    since: Mono,
) -> bool {
    let nanos = env.now.0.saturating_sub(since.0);
    let is_long = nanos >= nanos_min(cause);
    if is_long {
        // A stall of this node is not the fault of its replica or disk.
        let stalled = if cause == Cause::EXECUTION { 0 } else { observer.stalls.within(since, env.now) };
        send(env, output, request, cause, nanos - stalled);
    }
    is_long
}

#[inline(always)]
fn nanos_min(cause: Cause) -> u64 {
    if cause == Cause::EXECUTION { EXECUTION_NANOS_MIN } else { REPORTED_NANOS_MIN }
}

#[cold]
fn send(env: &Env, output: &mut Vec<u8>, request: u64, cause: Cause, nanos: u64) {
    if env.routing.map.feature_level() >= FeatureLevel::V0_2 {
        let cause = Cause { node: cause.location(env.routing.me), ..cause };
        Message::Spent { request, nanos, cause }.encode(output);
    }
}
