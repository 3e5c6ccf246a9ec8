//! Finds out what became of forwarded requests whose answers were lost (`docs/internals/design/0030-exactly-once.md`).

use std::collections::BTreeSet;
use std::time::Duration;

use stdx::{PartitionId, planted};

use crate::base::completion::Verdict;
use crate::base::{Completion, Counter, Delivery, Owner, RequestSet, TRY_AGAIN};
use crate::transaction::message::Response;
use crate::worker::Worker;
use crate::worker::peer::Forward;
use crate::worker::peer::request_ids::Tracking;
use crate::worker::route::reroute::{handle_lost, observe_response, reroute};

/// Asks about the requests in doubt whose partitions all have a primary within reach.
pub(crate) fn ask_about_doubts(worker: &mut Worker) {
    let peers = &mut worker.peers;
    // The others have timed out, or their answers have come after all.
    peers.ids.in_doubt.retain(|_, doubt| peers.forwards.get(doubt.forward).is_some());
    if worker.env.node.serving.is_cut_off() {
        for doubt in std::mem::take(&mut peers.ids.in_doubt).into_values() {
            if let Some(forward) = worker.peers.take_forward(doubt.forward) {
                handle_lost(worker, forward, true);
            }
        }
        return;
    }
    if peers.ids.in_doubt.is_empty() || peers.ids.asked_at.is_some() {
        return;
    }
    let me = worker.env.routing.me;
    let mut reachable = worker.env.routing.all();
    reachable.retain(|id| {
        worker.env.routing.primary(*id).is_some_and(|node| node == me || worker.peers.link_to(node).is_some())
    });
    let reaches_all = reachable.len() == usize::from(worker.env.routing.partitions());
    let mut asked = Vec::new();
    let mut partitions = BTreeSet::<PartitionId>::new();
    let mut needs_all = false;
    for (sequence, doubt) in &worker.peers.ids.in_doubt {
        let routes = worker.peers.forwards.get(doubt.forward).into_iter().flat_map(|it| &it.routes);
        if reaches_all
            || !doubt.is_anywhere && routes.clone().all(|it| reachable.binary_search(&it.partition).is_ok())
        {
            asked.push(*sequence);
            partitions.extend(routes.map(|it| it.partition));
            needs_all |= doubt.is_anywhere;
        }
    }
    if !asked.is_empty() {
        partitions.extend(reachable.into_iter().filter(|_| needs_all));
        let ids = &mut worker.peers.ids;
        ids.asked_at = Some(worker.env.now);
        // All are fenced, so that none overtakes one that is sent again.
        let requests = RequestSet { sender: ids.sender, sequences: ids.in_doubt.keys().copied().collect() };
        worker.transaction_runner().ask_for_completions(&requests, partitions, asked);
    }
}

/// Answers the requests that were `asked` about, or routes them again. Without all responses it asks again.
pub(crate) fn resolve_doubts(worker: &mut Worker, asked: &[u64], responses: &[Vec<u8>]) {
    let asked_at = worker.peers.ids.asked_at.take().unwrap_or(worker.env.now);
    let mut found = Vec::new();
    let mut complete_for = Duration::MAX;
    for response in responses {
        let Response::Completions(time, encoded) = Response::decode(response) else { return };
        complete_for = complete_for.min(time);
        found.extend(Completion::all_in(encoded));
    }
    found.sort_by_key(|it| (it.id.sequence, it.attempt));
    let now = worker.env.node.clock.mono();
    for sequence in asked {
        let Some(key) = worker.peers.ids.in_doubt.get(sequence).map(|it| it.forward) else { continue };
        let Some(&Forward { tracking: Tracking::Own { sent_at, .. }, .. }) = worker.peers.forwards.get(key)
        else {
            continue;
        };
        let later = &found[found.partition_point(|it| it.id.sequence < *sequence)..];
        let verdict = Verdict::of(&later[..later.partition_point(|it| it.id.sequence == *sequence)]);
        let is_known = matches!(verdict, Verdict::Executed(_)) || now.since(sent_at) <= complete_for;
        if !is_known && asked_at.since(sent_at) <= complete_for {
            // A quicker answer may show that the copies are old enough.
            continue;
        }
        worker.peers.ids.in_doubt.remove(sequence);
        let Some(forward) = worker.peers.take_forward(key) else { continue };
        if is_known || planted("trust-a-restarted-copy") {
            worker.env.stat(Counter::DoubtsResolved, 1);
            carry_out(worker, forward, verdict);
        } else {
            handle_lost(worker, forward, true);
        }
    }
    worker.queues.should_retry = true;
}

fn carry_out(worker: &mut Worker, forward: Forward, verdict: Verdict<'_>) {
    let reply = match verdict {
        Verdict::Executed(reply) => Some(reply),
        Verdict::Unanswered if has_later_commands(worker, &forward) => Some(TRY_AGAIN),
        _ => None,
    };
    observe_response(worker, &forward, reply);
    match reply {
        Some(reply) => {
            worker.queues.deliveries.push_back((forward.reply_to, Delivery::Bytes(reply.to_vec())));
        }
        None => {
            // A pass of an invalidation leaves no record, since it may run twice.
            if forward.message.as_command().is_some_and(|request| request.scope.is_share()) {
                worker.peers.ids.lost_pass_at = Some(worker.env.now);
            }
            reroute(worker, forward);
        }
    }
}

fn has_later_commands(worker: &Worker, forward: &Forward) -> bool {
    let root = worker.fan_outs.root(forward.reply_to);
    matches!(root.owner, Owner::Connection(key) if worker.clients.get(key).is_some_and(|it| it.next_slot() > root.slot + 1))
}
