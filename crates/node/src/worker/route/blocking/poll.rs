//! Polls the primaries of a blocking pop, and acts on their answers ([`crate::worker::blocked::poll`]).

use super::unblock::{answer_blocked, stop_waiting};
use super::{attempt_all, await_data, begin_round, begin_wait, send_attempt};
use crate::base::{CLUSTER_DOWN, Delivery, FENCED, Owner, SlabId};
use crate::wire::{Message, Scope};
use crate::worker::Worker;
use crate::worker::blocked::poll::{Next, Part, Situation};
use crate::worker::blocked::{Await, End, Share, State};
use cluster::FeatureLevel;

/// Whether a blocked client would need a transaction to pop, and can be queued at its keys' primaries.
pub(super) fn may_poll(worker: &Worker, key: SlabId) -> bool {
    let routing = &worker.env.routing;
    worker.blocking.blocked.get(key).is_some_and(|blocked| {
        blocked.blocking.takes.is_some()
            && routing.has_partners()
            && routing.map.feature_level() >= FeatureLevel::V0_2
            && routing.layout().closed() != Some(blocked.request.db)
            && worker.peers.are_complete(&worker.env)
            && !worker.env.node.serving.is_cut_off()
            && blocked.needs_transaction(routing)
    })
}

pub(super) fn start_poll(worker: &mut Worker, key: SlabId) {
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    let me = Some(worker.env.routing.me);
    let mut parts = Vec::new();
    let mut requests = Vec::new();
    for Share { primary, keys, routes } in blocked.shares(&worker.env.routing) {
        let is_answered = |it: &Await| {
            it.routes == routes && it.sent.is_some_and(|(_, id)| worker.peers.forwards.get(id).is_none())
        };
        let has_woken = blocked.awaits.iter().any(is_answered);
        requests.push((primary, routes, blocked.on_keys(keys.iter().copied(), Scope::Keys)));
        parts.push(Part { keys, is_local: primary == me, has_woken });
    }
    let first_round = blocked.round + 1;
    let blocked_at = blocked.since;
    blocked.round += parts.len() as u64;
    blocked.state = State::Polling;
    blocked.has_tried_all = false;
    blocked.polls.start(parts, first_round, worker.env.now);
    for (round, (primary, routes, request)) in (first_round..).zip(requests) {
        let reply_to = worker.env.reply_to(Owner::Blocked(key), round);
        if let Some(link) = primary.and_then(|node| worker.peers.link_to(node)) {
            let message = Message::Poll { request: Box::new(request), blocked_at };
            let deadline = worker.env.deadline();
            worker.sender().forward(link, routes, message, reply_to, deadline);
            continue;
        }
        // An empty reply stands for a primary that has given none.
        let mut reply = Vec::new();
        if primary == me
            && let Ok(polled) = worker.local().run_poll(&request, blocked_at, 0, &routes, reply_to)
        {
            polled.encode(&mut reply);
        }
        worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
    }
}

pub(super) fn take_polled(worker: &mut Worker, key: SlabId, round: u64, reply: &[u8]) {
    let attempts = worker.blocking.count_attempts();
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    worker.env.now = worker.env.node.clock.mono();
    let now = worker.env.now;
    if !blocked.polls.take(round, reply, now) {
        return;
    }
    let is_over = blocked.is_over(now);
    let next = blocked.polls.next(Situation {
        now,
        is_over,
        attempts,
        patience: worker.env.node.config.forward_timeout,
    });
    if matches!(next, Some(Next::Attempt | Next::AttemptUpTo(1..))) {
        worker.blocking.attempts.push((key, blocked.round + 1));
    }
    match next {
        None => {}
        Some(Next::Attempt) => attempt_all(worker, key),
        Some(Next::Claim(_)) if blocked.moves() => attempt_all(worker, key),
        Some(Next::AttemptUpTo(last)) => {
            let request = blocked.on_keys(0..=last, Scope::Attempt);
            send_attempt(worker, key, &request);
        }
        Some(Next::Claim(at)) => {
            let request = blocked.on_keys(at..=at, Scope::Claim);
            send_attempt(worker, key, &request);
        }
        Some(Next::Await) => await_data(worker, key),
        Some(Next::PollAgain) => begin_round(worker, key),
        Some(Next::PollAfter(pause)) => {
            if let Some(reply_to) = begin_wait(worker, key) {
                worker.blocking.wake_later(reply_to, now + pause);
            }
        }
        Some(Next::Unavailable) => {
            let error = if worker.env.shared.is_fenced() { FENCED } else { CLUSTER_DOWN };
            answer_blocked(worker, key, error.to_vec());
        }
        Some(Next::Nothing) => {
            let end = blocked.end.unwrap_or(End::Nothing);
            stop_waiting(worker, key, end);
        }
    }
}
